//! The metrics that are read from the engine's state at scrape time.
//!
//! The declared series start at zero, and the engine writes its values over them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, PoisonError, RwLock},
};

use prometheus_client::{collector::Collector, encoding::DescriptorEncoder};
use strum::VariantNames;

use super::{
    labels::SeriesLabels,
    lists::{
        ATTEMPT_OUTCOMES, FOLLOW_UP_KINDS, INCIDENT_PHASES, LOSS_BOUNDS, NODE_VERDICTS, RUN_STATES,
        VERDICTS,
    },
    table::Scrape,
};
use crate::labels;
use quorate_domain::{
    base::id::{ClusterName, PlaybookName, ResponseName},
    etcd::health::warnings::WarningKind,
};

/// The callback that writes the current values.
pub type ScrapeCallback = Box<dyn Fn(&mut Scrape) + Send + Sync>;

/// The clusters and responses whose series exist even when they are 0.
#[derive(Debug, Default)]
pub(super) struct DeclaredSeries {
    pub(super) clusters: BTreeMap<ClusterName, DeclaredCluster>,
    /// The playbooks of each response.
    pub(super) ladders: BTreeMap<ResponseName, Vec<PlaybookName>>,
}

#[derive(Debug)]
pub(super) struct DeclaredCluster {
    pub(super) has_etcd: bool,
    /// The responses that have had an incident in this cluster.
    pub(super) responses: BTreeSet<ResponseName>,
}

/// The collector of the engine's counts.
#[derive(Default)]
pub(super) struct ScrapeCollector {
    pub(super) source: RwLock<Option<ScrapeCallback>>,
    pub(super) declared: RwLock<DeclaredSeries>,
    pub(super) build: RwLock<SeriesLabels>,
}

impl Collector for ScrapeCollector {
    fn encode(&self, mut to: DescriptorEncoder<'_>) -> fmt::Result {
        let mut scraped = Scrape::default();
        let build = self.build.read().unwrap_or_else(PoisonError::into_inner).clone();
        scraped.build_info.set(build, 1.0);
        let source = self.source.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(source) = &*source {
            insert_declared_zeros(
                &mut scraped,
                &self.declared.read().unwrap_or_else(PoisonError::into_inner),
            );
            source(&mut scraped);
        }
        scraped.encode(&mut to)
    }
}

impl fmt::Debug for ScrapeCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Counts").field("declared", &self.declared).finish_non_exhaustive()
    }
}

fn insert_declared_zeros(to: &mut Scrape, declared: &DeclaredSeries) {
    for state in RUN_STATES {
        to.runs_in_state.set(labels!(state: *state), 0.0);
    }
    for (cluster, &DeclaredCluster { has_etcd, ref responses }) in &declared.clusters {
        if has_etcd {
            to.data_loss_possible.set(labels!(cluster: cluster), 0.0);
            to.data_loss_events.set(labels!(cluster: cluster), 0.0);
            to.data_loss_window_seconds.set(labels!(cluster: cluster), 0.0);
        }
        to.cluster_stopped.set(labels!(cluster: cluster), 0.0);
        to.repair_leftovers.set(labels!(cluster: cluster), 0.0);
        for state in ["awaiting_approval", "parked"] {
            to.runs_waiting.set(labels!(cluster: cluster, state: state), 0.0);
        }
        for bound in LOSS_BOUNDS.iter().filter(|_| has_etcd) {
            to.data_loss_revisions.set(labels!(cluster: cluster, bound: *bound), 0.0);
        }
        for about in WarningKind::VARIANTS {
            to.cluster_warnings.set(labels!(cluster: cluster, about: about), 0.0);
        }
        for kind in FOLLOW_UP_KINDS {
            to.watch_findings.set(labels!(cluster: cluster, kind: *kind), 0.0);
        }
        for (subject, verdicts) in VERDICTS.iter().filter(|(of, _)| has_etcd || *of != "etcd") {
            for verdict in *verdicts {
                let labels = labels!(cluster: cluster, subject: *subject, verdict: *verdict);
                to.cluster_verdict.set(labels, 0.0);
            }
        }
        for verdict in NODE_VERDICTS {
            to.nodes.set(labels!(cluster: cluster, verdict: *verdict), 0.0);
        }
        for (response, playbooks) in
            responses.iter().filter_map(|name| declared.ladders.get_key_value(name))
        {
            let of = || labels!(cluster: cluster, response: response);
            to.repair_backoff_until_timestamp_seconds.set(of(), 0.0);
            to.grace_remaining_seconds.set(of(), 0.0);
            to.incidents_escalated.set(of(), 0.0);
            for phase in INCIDENT_PHASES {
                let labels = labels!(cluster: cluster, response: response, phase: *phase);
                to.incidents_open.set(labels, 0.0);
            }
            for (playbook, outcome) in
                playbooks.iter().flat_map(|p| ATTEMPT_OUTCOMES.iter().map(move |o| (p, *o)))
            {
                let labels = labels!(cluster: cluster, playbook: playbook, outcome: outcome);
                to.repair_attempts.set(labels, 0.0);
            }
        }
    }
}

/// A shared reference to the collector, needed because the registry takes ownership.
pub(super) type SharedScrapeCollector = Arc<ScrapeCollector>;
