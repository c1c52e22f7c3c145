//! The metrics that are read from the engine's state at scrape time.
//!
//! The engine supplies only non-zero values. The other declared series are filled in with zeros.

use std::{
    collections::BTreeSet,
    fmt,
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use prometheus_client::{collector::Collector, encoding::DescriptorEncoder};

use super::{
    labels::labels,
    lists::{
        ATTEMPT_OUTCOMES, FOLLOW_UP_KINDS, INCIDENT_PHASES, LOSS_BOUNDS, NODE_VERDICTS, RUN_STATES,
        VERDICTS,
    },
    table::{Scraped, ScrapedSeries, SeriesLabels},
};
use quorate_domain::{
    base::{
        id::{ClusterName, MemberName, PlaybookName, ResponseName},
        time::Time,
    },
    etcd::health::warnings::WarningKind,
    journal::routine::PlaybookRunHistory,
};

/// The engine's current values. Declared series that are missing here are 0.
#[derive(Clone, Debug, Default)]
pub struct Scrape {
    /// Alerts that fire, matched or not.
    pub alerts_active: u64,
    /// Open incidents by cluster, response and phase.
    pub incidents_open: Vec<(ClusterName, ResponseName, &'static str, u64)>,
    /// The number of recorded repair attempts, by cluster, playbook and outcome.
    pub repair_attempts: Vec<(ClusterName, PlaybookName, &'static str, u64)>,
    /// When each response's repair backoff ends.
    pub backoff_until: Vec<(ClusterName, ResponseName, Time)>,
    /// Clusters with a loss that nobody has acknowledged.
    pub data_loss_possible: Vec<ClusterName>,
    /// The revisions lost in unacknowledged losses, by bound (`lower`, `upper`). `None` is unknown, and exposed as
    /// `+Inf`.
    pub data_loss_revisions: Vec<(ClusterName, &'static str, Option<u64>)>,
    /// The total time window of unacknowledged losses. `None` is unknown, and exposed as `+Inf`.
    pub data_loss_window: Vec<(ClusterName, Option<Duration>)>,
    /// The number of losses ever recorded, except those proven to be zero.
    pub data_loss_events: Vec<(ClusterName, u64)>,
    /// The number of problems found by the checks that continue after a run, by kind: `proof` (members' data differs),
    /// `zombies` (old members have returned) or `marks` (something was left on Kubernetes objects).
    pub watch_findings: Vec<(ClusterName, &'static str, u64)>,
    /// Clusters that the engine has stopped managing after an internal error.
    pub cluster_stopped: Vec<ClusterName>,
    /// Clusters whose only etcd voter is down.
    pub sole_voter_down: Vec<ClusterName>,
    /// The number of members that serve a certificate that is due for renewal.
    pub certificates_due: Vec<(ClusterName, u64)>,
    /// The number of manual cleanup tasks that abandoned repairs left.
    pub repair_leftovers: Vec<(ClusterName, u64)>,
    /// The severity of each cluster's worst problem.
    pub cluster_severity: Vec<(ClusterName, &'static str)>,
    /// The severities that a cluster's open pages cover.
    pub paged: Vec<(ClusterName, &'static str)>,
    /// The number of current problems, by cluster, kind and impact.
    pub problems: Vec<(ClusterName, &'static str, &'static str, u64)>,
    /// The number of warnings about each cluster, by topic.
    pub cluster_warnings: Vec<(ClusterName, &'static str, u64)>,
    /// Whether each prerequisite for repairs passed its last check.
    pub capability_ok: Vec<(ClusterName, &'static str, bool)>,
    /// Scheduled playbooks, with their interval and the results of their last runs.
    pub schedule: Vec<(ClusterName, PlaybookName, Duration, PlaybookRunHistory)>,
    /// The current verdict, by cluster and component (`etcd`, `api`).
    pub cluster_verdict: Vec<(ClusterName, &'static str, &'static str)>,
    /// Nodes by verdict.
    pub nodes: Vec<(ClusterName, &'static str, u64)>,
    /// Node problems by remedy.
    pub node_problems: Vec<(ClusterName, &'static str, u64)>,
    /// Hosts that do not answer, by the state that their power controller reports.
    pub unreachable_hosts_power: Vec<(ClusterName, &'static str, u64)>,
    /// Stored runs by state.
    pub runs_in_state: Vec<(&'static str, u64)>,
    /// Runs that wait for an operator, one entry each, with the state.
    pub runs_waiting: Vec<(ClusterName, &'static str)>,
    /// Firing alerts that match a response but cannot be assigned to a cluster: each alert's name, and the label that
    /// it lacks.
    pub alerts_missing_label: Vec<(String, String)>,
    /// Open incidents that were escalated, one entry each.
    pub escalated: Vec<(ClusterName, ResponseName)>,
    /// Open incidents that only a person can unblock, one entry each, with the reason.
    pub blocked: Vec<(ClusterName, ResponseName, &'static str)>,
    /// Failed member probes, by cluster, member, probe and cause.
    pub probes_failed: Vec<(ClusterName, MemberName, &'static str, &'static str)>,
    /// The size, used bytes and quota of each member's database, where they are known.
    pub databases: Vec<(ClusterName, MemberName, [Option<i64>; 3])>,
    /// When the last heartbeat alert was received, for each cluster that has had one.
    pub heartbeats: Vec<(ClusterName, Time)>,
    /// The time left in each incident's grace period.
    pub grace_remaining: Vec<(ClusterName, ResponseName, Duration)>,
    /// When the last alert arrived. The series is omitted if none has.
    pub last_alert: Option<Time>,
    /// Whether the store accepts writes.
    pub store_healthy: bool,
    /// The store's size.
    pub store_bytes: u64,
    /// Clusters that this process owns.
    pub store_owned_clusters: u64,
    /// Set if the store is shared with other replicas.
    pub replica: Option<super::ReplicaScrape>,
    /// The open runs, queue and disruption budget of each cluster.
    pub concurrency: Vec<super::ConcurrencyScrape>,
}

/// The callback that supplies the current values.
pub(super) type ScrapeCallback = Box<dyn Fn() -> Scrape + Send + Sync>;

/// The clusters and responses whose series exist even when they are 0.
#[derive(Clone, Debug, Default)]
pub(super) struct DeclaredSeries {
    pub(super) clusters: Vec<ClusterName>,
    pub(super) responses: Vec<(ResponseName, Vec<PlaybookName>)>,
    pub(super) omitted: WithoutEtcd,
}

/// The clusters that have no etcd, and the responses that therefore do not apply to them.
#[derive(Clone, Debug, Default)]
pub struct WithoutEtcd {
    pub clusters: BTreeSet<ClusterName>,
    pub responses: BTreeSet<ResponseName>,
}

impl WithoutEtcd {
    pub(super) fn contains(&self, cluster: &ClusterName, response: &ResponseName) -> bool {
        self.clusters.contains(cluster) && self.responses.contains(response)
    }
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
        let mut scraped = Scraped::default();
        let build = self.build.read().unwrap_or_else(PoisonError::into_inner).clone();
        scraped.build_info.insert(build, 1.0);
        let source = self.source.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(source) = &*source {
            insert_declared_zeros(
                &mut scraped,
                &self.declared.read().unwrap_or_else(PoisonError::into_inner),
            );
            let scrape = source();
            if let Some(replica) = &scrape.replica {
                replica.fill_series(&mut scraped);
            }
            for cluster in &scrape.concurrency {
                cluster.fill_series(&mut scraped);
            }
            fill_all_series(&mut scraped, scrape);
        }
        scraped.encode(&mut to)
    }
}

impl fmt::Debug for ScrapeCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Counts").field("declared", &self.declared).finish_non_exhaustive()
    }
}

fn insert_declared_zeros(to: &mut Scraped, declared: &DeclaredSeries) {
    for state in RUN_STATES {
        insert_zero(&mut to.runs_in_state, labels!(state: *state));
    }
    for cluster in &declared.clusters {
        let has_etcd = !declared.omitted.clusters.contains(cluster);
        if has_etcd {
            insert_zero(&mut to.data_loss_possible, labels!(cluster: cluster));
            insert_zero(&mut to.data_loss_events, labels!(cluster: cluster));
            insert_zero(&mut to.data_loss_window_seconds, labels!(cluster: cluster));
        }
        insert_zero(&mut to.cluster_stopped, labels!(cluster: cluster));
        insert_zero(&mut to.repair_leftovers, labels!(cluster: cluster));
        for state in ["awaiting_approval", "parked"] {
            insert_zero(&mut to.runs_waiting, labels!(cluster: cluster, state: state));
        }
        for bound in LOSS_BOUNDS.iter().filter(|_| has_etcd) {
            insert_zero(&mut to.data_loss_revisions, labels!(cluster: cluster, bound: *bound));
        }
        for about in WarningKind::ALL.map(WarningKind::label) {
            insert_zero(&mut to.cluster_warnings, labels!(cluster: cluster, about: about));
        }
        for kind in FOLLOW_UP_KINDS {
            insert_zero(&mut to.watch_findings, labels!(cluster: cluster, kind: *kind));
        }
        for (subject, verdicts) in VERDICTS.iter().filter(|(of, _)| has_etcd || *of != "etcd") {
            for verdict in *verdicts {
                let labels = labels!(cluster: cluster, subject: *subject, verdict: *verdict);
                insert_zero(&mut to.cluster_verdict, labels);
            }
        }
        for verdict in NODE_VERDICTS {
            insert_zero(&mut to.nodes, labels!(cluster: cluster, verdict: *verdict));
        }
        for (response, playbooks) in &declared.responses {
            if declared.omitted.contains(cluster, response) {
                continue;
            }
            let of = || labels!(cluster: cluster, response: response);
            insert_zero(&mut to.repair_backoff_until_timestamp_seconds, of());
            insert_zero(&mut to.grace_remaining_seconds, of());
            insert_zero(&mut to.incidents_escalated, of());
            for phase in INCIDENT_PHASES {
                let labels = labels!(cluster: cluster, response: response, phase: *phase);
                insert_zero(&mut to.incidents_open, labels);
            }
            for (playbook, outcome) in
                playbooks.iter().flat_map(|p| ATTEMPT_OUTCOMES.iter().map(move |o| (p, *o)))
            {
                let labels = labels!(cluster: cluster, playbook: playbook, outcome: outcome);
                insert_zero(&mut to.repair_attempts, labels);
            }
        }
    }
}

fn insert_zero(series: &mut ScrapedSeries, labels: SeriesLabels) {
    series.insert(labels, 0.0);
}

fn fill_schedule(to: &mut Scraped, from: &Scrape) {
    for (cluster, playbook, every, last) in &from.schedule {
        let of = || labels!(cluster: cluster, playbook: playbook);
        to.schedule_interval_seconds.insert(of(), every.as_secs_f64());
        let succeeded = last.succeeded_at.map_or(0.0, unix_seconds);
        to.schedule_last_success_timestamp_seconds.insert(of(), succeeded);
        if let Some(step) = &last.failed_at {
            let labels = labels!(cluster: cluster, playbook: playbook, step: *step);
            to.schedule_failed.insert(labels, 1.0);
        }
        let figures = [
            (&mut to.backup_bytes, last.figures.backup_bytes.map(count_as_f64)),
            (
                &mut to.drill_recovery_seconds,
                last.figures.recovery_ms.map(|ms| count_as_f64(ms) / 1e3),
            ),
            (&mut to.drill_loss_revisions, last.figures.loss_revisions.map(count_as_f64)),
        ];
        for (series, figure) in figures {
            series.extend(figure.map(|figure| (labels!(cluster: cluster), figure)));
        }
    }
}

/// Fills in the series that are used to page an operator.
fn fill_paging_series(to: &mut Scraped, from: &Scrape) {
    for (cluster, severity) in &from.cluster_severity {
        to.cluster_severity.insert(labels!(cluster: cluster, severity: *severity), 1.0);
    }
    for (cluster, severity) in &from.paged {
        to.paged.insert(labels!(cluster: cluster, severity: *severity), 1.0);
    }
    for (cluster, state) in &from.runs_waiting {
        to.runs_waiting.increment(labels!(cluster: cluster, state: *state));
    }
    for (alert, label) in &from.alerts_missing_label {
        to.alerts_missing_label.insert(labels!(alert: *alert, label: *label), 1.0);
    }
    for (cluster, response) in &from.escalated {
        to.incidents_escalated.increment(labels!(cluster: cluster, response: response));
    }
    for (cluster, response, reason) in &from.blocked {
        let labels = labels!(cluster: cluster, response: response, reason: *reason);
        to.incidents_blocked.increment(labels);
    }
    for (cluster, count) in &from.certificates_due {
        to.certificates_due.insert(labels!(cluster: cluster), count_as_f64(*count));
    }
    for (cluster, at) in &from.heartbeats {
        to.last_heartbeat_timestamp_seconds.insert(labels!(cluster: cluster), unix_seconds(*at));
    }
}

fn fill_losses(to: &mut Scraped, from: &Scrape) {
    for cluster in &from.data_loss_possible {
        to.data_loss_possible.insert(labels!(cluster: cluster), 1.0);
    }
    for (cluster, bound, revisions) in &from.data_loss_revisions {
        let labels = labels!(cluster: cluster, bound: *bound);
        to.data_loss_revisions.insert(labels, revisions.map_or(f64::INFINITY, count_as_f64));
    }
    for (cluster, window) in &from.data_loss_window {
        let seconds = window.map_or(f64::INFINITY, |window| window.as_secs_f64());
        to.data_loss_window_seconds.insert(labels!(cluster: cluster), seconds);
    }
    for (cluster, count) in &from.data_loss_events {
        to.data_loss_events.insert(labels!(cluster: cluster), count_as_f64(*count));
    }
}

fn fill_nodes(to: &mut Scraped, from: &Scrape) {
    for (cluster, verdict, count) in &from.nodes {
        to.nodes.insert(labels!(cluster: cluster, verdict: *verdict), count_as_f64(*count));
    }
    for (cluster, remedy, count) in &from.node_problems {
        to.node_problems.insert(labels!(cluster: cluster, remedy: *remedy), count_as_f64(*count));
    }
    for (cluster, state, count) in &from.unreachable_hosts_power {
        let labels = labels!(cluster: cluster, state: *state);
        to.unreachable_hosts_power.insert(labels, count_as_f64(*count));
    }
}

fn fill_databases(to: &mut Scraped, from: &Scrape) {
    let families = [
        &mut to.member_database_size_bytes,
        &mut to.member_database_used_bytes,
        &mut to.member_database_quota_bytes,
    ];
    for (index, series) in families.into_iter().enumerate() {
        series.add_lazily(from.databases.clone().into_iter().filter_map(
            move |(cluster, member, sizes)| {
                let bytes = count_as_f64(sizes[index]?.unsigned_abs());
                Some((labels!(cluster: cluster, member: member.to_string()), bytes))
            },
        ));
    }
}

fn fill_all_series(to: &mut Scraped, from: Scrape) {
    fill_schedule(to, &from);
    fill_paging_series(to, &from);
    fill_losses(to, &from);
    fill_nodes(to, &from);
    fill_databases(to, &from);
    to.alerts_active.insert(Vec::new(), count_as_f64(from.alerts_active));
    for (cluster, response, phase, count) in from.incidents_open {
        let labels = labels!(cluster: cluster, response: response, phase: phase);
        to.incidents_open.insert(labels, count_as_f64(count));
    }
    for (cluster, playbook, outcome, count) in from.repair_attempts {
        let labels = labels!(cluster: cluster, playbook: playbook, outcome: outcome);
        to.repair_attempts.insert(labels, count_as_f64(count));
    }
    for (cluster, response, until) in from.backoff_until {
        let labels = labels!(cluster: cluster, response: response);
        to.repair_backoff_until_timestamp_seconds.insert(labels, unix_seconds(until));
    }
    for (cluster, kind, count) in from.watch_findings {
        to.watch_findings.insert(labels!(cluster: cluster, kind: kind), count_as_f64(count));
    }
    for cluster in from.cluster_stopped {
        to.cluster_stopped.insert(labels!(cluster: cluster), 1.0);
    }
    for cluster in from.sole_voter_down {
        to.sole_voter_down.insert(labels!(cluster: cluster), 1.0);
    }
    for (cluster, count) in from.repair_leftovers {
        to.repair_leftovers.insert(labels!(cluster: cluster), count_as_f64(count));
    }
    for (cluster, kind, impact, count) in from.problems {
        to.problems
            .insert(labels!(cluster: cluster, kind: kind, impact: impact), count_as_f64(count));
    }
    for (cluster, about, count) in from.cluster_warnings {
        to.cluster_warnings.insert(labels!(cluster: cluster, about: about), count_as_f64(count));
    }
    to.capability_ok.add_lazily(from.capability_ok.into_iter().map(|(cluster, what, ok)| {
        (labels!(cluster: cluster, what: what), count_as_f64(u64::from(ok)))
    }));
    to.probe_failed.add_lazily(from.probes_failed.into_iter().map(
        |(cluster, member, probe, cause)| {
            (labels!(cluster: cluster, member: member.to_string(), probe: probe, cause: cause), 1.0)
        },
    ));
    for (cluster, subject, verdict) in from.cluster_verdict {
        let labels = labels!(cluster: cluster, subject: subject, verdict: verdict);
        to.cluster_verdict.insert(labels, 1.0);
    }
    for (state, count) in from.runs_in_state {
        to.runs_in_state.insert(labels!(state: state), count_as_f64(count));
    }
    for (cluster, response, left) in from.grace_remaining {
        let labels = labels!(cluster: cluster, response: response);
        to.grace_remaining_seconds.insert(labels, left.as_secs_f64());
    }
    if let Some(at) = from.last_alert {
        to.last_alert_timestamp_seconds.insert(Vec::new(), unix_seconds(at));
    }
    to.store_healthy.insert(Vec::new(), f64::from(u8::from(from.store_healthy)));
    to.store_bytes.insert(Vec::new(), count_as_f64(from.store_bytes));
    to.store_owned_clusters.insert(Vec::new(), count_as_f64(from.store_owned_clusters));
}

#[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^53")]
fn count_as_f64(count: u64) -> f64 {
    count as f64
}

#[expect(clippy::cast_precision_loss, reason = "milliseconds stay below 2^53 for 285,000 years")]
fn unix_seconds(at: Time) -> f64 {
    at.0 as f64 / 1000.0
}

/// A shared reference to the collector, needed because the registry takes ownership.
pub(super) type SharedScrapeCollector = Arc<ScrapeCollector>;
