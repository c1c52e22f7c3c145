//! The API view of a cluster's latest preflight checks.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::{
    base::{id::ClusterName, time::Time},
    cell::suitability::{describe_etcd_repairs, second_source_warning},
    etcd::health::preflight::{Capability, Finding},
    inventory::Cluster,
    rules::{Rules, action::Catalogue},
};
use quorate_engine::state::EngineState;

/// The results of the preflight checks.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DoctorView {
    /// The cluster.
    pub cluster: String,
    /// When the checks ran.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Whether all checks passed.
    pub ok: bool,
    /// The individual checks.
    pub findings: Vec<PreflightCheckView>,
}

/// One preflight check.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Tried)]
pub struct PreflightCheckView {
    /// The kind of check, such as `host`, `tools` or `backups`.
    pub what: String,
    /// The host, member, certificate or API.
    pub of: String,
    /// Whether a repair can rely on it.
    pub ok: bool,
    /// The result, with advice if the check failed.
    pub text: String,
}

impl PreflightCheckView {
    /// The rows that say which etcd repairs the cluster's platform allows, and what limits them. They never fail.
    #[doc(hidden)]
    pub fn for_repairs(cluster: &Cluster, rules: &Rules, catalogue: &Catalogue) -> Vec<Self> {
        let row = |what: &str, text: String| Self {
            what: what.into(),
            of: cluster.name.to_string(),
            ok: true,
            text,
        };
        let warning = second_source_warning(cluster)
            .map(|text| row(Capability::Prometheus.label(), text.to_owned()));
        let repairs =
            describe_etcd_repairs(cluster, rules, catalogue).map(|text| row("repairs", text));
        warning.into_iter().chain(repairs).collect()
    }
}

impl DoctorView {
    /// Adds a failed check if the last reload failed. `why` is its error.
    pub(crate) fn with_reload_error(mut self, why: Option<String>) -> Self {
        if let Some(why) = why {
            let text = format!(
                "The last reload failed, so the previous configuration still applies: {why}"
            );
            let (what, of) = (Capability::Rules.label().to_owned(), self.cluster.clone());
            self.findings.push(PreflightCheckView { what, of, ok: false, text });
            self.ok = false;
        }
        self
    }

    /// The results of a cluster's latest preflight checks, or `None` if none have run.
    pub(crate) fn for_cluster(state: &EngineState, cluster: &ClusterName) -> Option<Self> {
        let cell = state.cell(cluster.as_str())?;
        let (at, found) = cell.preflight_findings()?;
        let tried = |found: &Finding| PreflightCheckView {
            what: found.what.label().to_owned(),
            of: found.of.clone(),
            ok: found.ok,
            text: found.text.clone(),
        };
        let setup = &cell.setup;
        let repairs =
            PreflightCheckView::for_repairs(&setup.cluster, &setup.rules, &setup.catalogue);
        Some(Self {
            cluster: cluster.to_string(),
            at,
            ok: found.iter().all(|found| found.ok),
            findings: found.iter().map(tried).chain(repairs).collect(),
        })
    }
}
