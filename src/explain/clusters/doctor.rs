//! The API view of a cluster's latest preflight checks.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::{
    base::{id::ClusterName, time::Time},
    cell::{
        Cell,
        admit::{
            coverage::{CoverageGap, configuration_gaps},
            policy::lints::override_notes,
            suitability::describe_etcd_repairs,
        },
        problems::{Command, ProblemKind},
    },
    etcd::{
        backups::unscheduled_warning,
        health::preflight::{Capability, Finding},
    },
    inventory::Cluster,
    rules::{Rules, action::Catalogue},
};
use quorate_engine::state::EngineState;

/// The kind of warning that reports a current problem.
const PROBLEM: &str = "problem";
/// The most problems that a report lists.
const PROBLEMS_MAX: usize = 10;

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

/// The results of the preflight checks, and the warnings.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DoctorReport {
    /// The checks.
    #[serde(flatten)]
    pub checks: DoctorView,
    /// The first ten current problems, then the gaps that leave some faults unrepaired. They do not affect `ok`.
    pub warnings: Vec<DoctorWarningView>,
}

/// A current problem, or a gap that leaves some faults unrepaired. No check fails because of it.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DoctorWarningView {
    /// `problem`, or the kind of gap, such as `triggers`, `prometheus` or `metrics`.
    pub what: String,
    /// The cluster, member or API.
    pub of: String,
    /// The gap, its effect and the remedy.
    pub text: String,
}

impl DoctorWarningView {
    /// Creates a warning of the kind `what` about `of`.
    pub fn new(what: &str, of: &(impl ToString + ?Sized), text: impl Into<String>) -> Self {
        Self { what: what.into(), of: of.to_string(), text: text.into() }
    }

    /// The warning for a server without a notification channel.
    pub fn no_channel() -> Self {
        let text = "No notification channel is configured, so quorate pages nobody. Add one under `notify`.";
        Self::new("notify", "quorate", text)
    }

    /// The warning for a cluster in which every notification channel runs.
    pub fn channels_inside(cluster: &ClusterName) -> Self {
        let text = "Every notification channel runs inside the cluster, so nobody is paged if its node dies. Add \
                    PagerDuty, Slack or an outside webhook under `notify`.";
        Self::new("notify", cluster, text)
    }

    /// The warnings about a cluster that a server watches.
    pub fn for_cell(cell: &Cell) -> Vec<Self> {
        let (cluster, rules) = (cell.inventory(), (&*cell.setup.rules, &cell.setup.catalogue));
        let nodes = cell.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
        let selectors = cluster.policy.iter().filter_map(|entry| entry.nodes.as_ref());
        let unmatched = selectors.filter(|it| {
            nodes.is_some_and(|all| {
                all.read_error.is_none() && crate::policy::count_matching(all, it) == 0
            })
        });
        let unmatched = unmatched.map(|selector| {
            let text = format!("No node matches the policy's selector `{selector}`. Check its spelling and the nodes' labels.");
            Self::new("policy", &cluster.name, text)
        });
        Self::for_entry(cluster, rules, cell.monitoring_gaps())
            .into_iter()
            .chain(unmatched)
            .collect()
    }

    /// The warnings that follow from an inventory entry, and those that its checks have found.
    fn for_entry(
        cluster: &Cluster,
        (rules, catalogue): (&Rules, &Catalogue),
        found: &[CoverageGap],
    ) -> Vec<Self> {
        let configured = configuration_gaps(cluster, rules);
        let overrides = override_notes(Some(cluster), rules, catalogue).into_iter();
        let overrides = overrides.filter(|note| note.is_implicit);
        let backups = unscheduled_warning(cluster, rules);
        configured
            .iter()
            .chain(found)
            .map(|gap| Self::new(gap.kind, &cluster.name, gap.text.as_str()))
            .chain(backups.map(|text| Self::new(Capability::Backups.label(), &cluster.name, text)))
            .chain(overrides.map(|note| Self::new("policy", &cluster.name, note.text)))
            .collect()
    }

    /// Whether this is one of the cluster's current problems, and not a gap in its repairs.
    pub fn is_problem(&self) -> bool {
        self.what == PROBLEM
    }
}

impl DoctorReport {
    /// The report on checks that ran without a server.
    pub fn without_server(
        checks: DoctorView,
        cluster: &Cluster,
        rules: (&Rules, &Catalogue),
        gaps: &[CoverageGap],
    ) -> Self {
        Self { checks, warnings: DoctorWarningView::for_entry(cluster, rules, gaps) }
    }

    /// The results of a cluster's latest preflight checks, or `None` if none have run.
    pub fn for_cluster(state: &EngineState, cluster: &ClusterName) -> Option<Self> {
        let cell = state.cell(cluster.as_str())?;
        let (at, found) = cell.preflight_findings()?;
        let setup = &cell.setup;
        let mut checks = DoctorView::new(&setup.cluster, &setup.rules, &setup.catalogue, at, found);
        // The checks and gaps have rows of their own.
        let problems = state
            .problems(&cell)
            .into_iter()
            .filter(|it| !matches!(it.kind, ProblemKind::CheckFailed | ProblemKind::NoChannel));
        let problems = problems.take(PROBLEMS_MAX).map(|problem| {
            let text = format!(
                "{} See `{}`.",
                problem.summary,
                Command::ReviewCluster(cluster.clone()).line()
            );
            DoctorWarningView::new(PROBLEM, cluster, text)
        });
        let mut warnings: Vec<_> = problems.chain(DoctorWarningView::for_cell(&cell)).collect();
        let notifier = state.notifier_status();
        let nodes = cell.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
        let is_inside = notifier.destinations.are_all_inside(&setup.cluster, nodes);
        warnings.extend(notifier.lacks_channel.then(DoctorWarningView::no_channel));
        warnings.extend(is_inside.then(|| DoctorWarningView::channels_inside(cluster)));
        let what = Capability::Backups.label();
        match cell.describe_newest_backup(state.now()) {
            Some(Ok(text)) => {
                let (what, of) = (what.to_owned(), cluster.to_string());
                checks.findings.push(PreflightCheckView { what, of, ok: true, text });
            }
            Some(Err(text)) => warnings.push(DoctorWarningView::new(what, cluster, text)),
            None => {}
        }
        Some(Self { checks, warnings })
    }
}

impl DoctorView {
    /// Adds a failed check if the last reload failed. `why` is its error.
    #[must_use]
    pub fn with_reload_error(mut self, why: Option<String>) -> Self {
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

    /// The findings, and a row that says which etcd repairs the cluster's platform allows.
    pub fn new(
        cluster: &Cluster,
        rules: &Rules,
        catalogue: &Catalogue,
        at: Time,
        found: Vec<Finding>,
    ) -> Self {
        let (name, ok) = (cluster.name.to_string(), found.iter().all(|found| found.ok));
        let checks = found.into_iter().map(|Finding { capability: what, target: of, ok, text }| {
            PreflightCheckView { what: what.label().into(), of, ok, text }
        });
        let repairs = describe_etcd_repairs(cluster, rules, catalogue).map(|text| {
            PreflightCheckView { what: "repairs".into(), of: name.clone(), ok: true, text }
        });
        Self { cluster: name, at, ok, findings: checks.chain(repairs).collect() }
    }
}
