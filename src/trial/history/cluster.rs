//! Drives one cluster's cell from event to event.
//!
//! A cell waits for the result of a probe before it requests another. So while no incident needs probes, the request is
//! left unanswered, and idle time costs nothing.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use super::{
    HistoryReport, HistoryRequest, ReplayError,
    model::{AssumedCluster, firing_subjects, needs_probes},
    prometheus::PrometheusHistory,
    report::IncidentLog,
};
use crate::trial::TrialError;
use quorate_domain::{
    alert::{Alert, AlertBatch, Alerts, Incoming, OwnerId, labels::Labels},
    base::{id::ClusterName, time::Time},
    cell::{
        Cell, CellConfig, CommandRenderer,
        effect::{Effect, NodeProbeRequest},
        input::Input,
    },
    incident::{backoff::Subject, correlation::subject_of_alert},
    inventory::Cluster,
    journal::cluster::ClusterState,
    rules::{
        Rules,
        action::Call,
        response::{RepairComponent, Response},
    },
    run::listing::ListedCommand,
};
use quorate_targets::{
    dispatch::catalogue::catalogue,
    monitoring::history::{FiringPeriods, TimeGrid},
};

/// How long the cluster is probed before the period begins, so that the cell has seen it healthy.
const WARM_UP_TIME: Duration = Duration::from_mins(5);
/// The interval between probes that no grace period depends on.
const PROBE_INTERVAL: Duration = Duration::from_mins(1);
/// The longest interval between attempts to open an incident for an alert that has none.
const RECHECK_INTERVAL_MAX: Duration = Duration::from_hours(1);
/// The most steps at one instant, far more than any cell needs.
const STEPS_AT_ONCE_MAX: usize = 100_000;

/// No step is executed, so there are no commands to show.
#[derive(Debug)]
struct NoCommands;

impl CommandRenderer for NoCommands {
    fn commands(&self, _: &Call) -> Vec<ListedCommand> {
        Vec::new()
    }
}

/// The replay of one cluster.
pub(super) struct ClusterReplay {
    cell: Cell,
    is_started: bool,
    cluster: AssumedCluster,
    alerts: Alerts,
    /// The starts and ends of alerts that are still to come, in time order.
    changes: VecDeque<(Time, Incoming)>,
    /// The times in the current window at which each subject's alerts change, in order.
    changes_by_subject: BTreeMap<Subject, Vec<Time>>,
    is_etcd_probe_requested: bool,
    node_probe: Option<NodeProbeRequest>,
    /// Every probe is answered before this time.
    warm_until: Time,
    /// When an alert last changed or an incident last closed.
    changed_at: Time,
    /// When to check whether an alert without an incident needs a probe, which would evaluate `when` again.
    recheck_at: Option<Time>,
    log: IncidentLog,
}

impl ClusterReplay {
    pub(super) fn new(
        entry: &Cluster,
        is_configured: bool,
        alerts: &FiringPeriods,
        request: &HistoryRequest,
    ) -> Self {
        let rules = request.rules.applicable_to(entry);
        let subjects: BTreeMap<Subject, RepairComponent> = alerts
            .keys()
            .flat_map(|labels| subjects_of(&entry.name, &rules, labels))
            .map(|(subject, response)| (subject, response.about))
            .collect();
        let has_unlisted_hosts = !is_configured || entry.node_template.is_some();
        let (cluster, inventory) =
            AssumedCluster::new(entry, has_unlisted_hosts, &subjects, request.assumed);
        let has_probes = inventory.has_etcd() || inventory.kubernetes.is_some();
        let setup = Arc::new(CellConfig {
            cluster: inventory,
            rules,
            catalogue: catalogue(),
            commands: Arc::new(NoCommands),
            probe_interval: PROBE_INTERVAL,
            store_on_target: false,
            is_removed_from_inventory: false,
        });
        let (from, start) = (request.grid.from, request.grid.from.before(WARM_UP_TIME));
        let cell = Cell::new(setup, ClusterState::default(), None, 0, start);
        Self {
            cell,
            is_started: false,
            cluster,
            alerts: Alerts::default(),
            changes: alert_changes(alerts),
            changes_by_subject: BTreeMap::new(),
            is_etcd_probe_requested: false,
            node_probe: None,
            warm_until: if has_probes { from } else { start },
            changed_at: start,
            recheck_at: None,
            log: IncidentLog::default(),
        }
    }

    /// Notes when each subject's alerts change in the window, and returns the queries that it can need.
    pub(super) fn begin_window(&mut self, window: TimeGrid) -> Vec<String> {
        let cell = &self.cell;
        self.changes_by_subject.clear();
        for (at, alert) in self.changes.iter().take_while(|(at, _)| *at < window.end()) {
            for (subject, _) in subjects_of(cell.name(), &cell.setup.rules, &alert.labels) {
                self.changes_by_subject.entry(subject).or_default().push(*at);
            }
        }
        let open = cell.state.open_incidents().map(|incident| &incident.subject);
        let subjects: BTreeSet<&Subject> = open.chain(self.changes_by_subject.keys()).collect();
        let queries = subjects.into_iter().filter_map(|subject| {
            let response = cell.response(subject.response.as_str())?;
            (!response.queries.is_empty())
                .then(|| cell.fill_queries(subject, response, window.from).0)
        });
        queries.flatten().map(|query| query.text).collect()
    }

    /// Processes every event before the end of the window.
    pub(super) fn run_window(
        &mut self,
        window: TimeGrid,
        prometheus: &mut PrometheusHistory,
    ) -> Result<(), ReplayError> {
        let (end, mut is_first) = (window.end(), true);
        while let Some(now) = self.next_event_time().filter(|at| *at < end) {
            let mut inputs = Vec::new();
            if std::mem::take(&mut is_first) {
                inputs.extend(self.forget_resolved_alerts(now));
            }
            if !std::mem::replace(&mut self.is_started, true) {
                inputs.push(Input::Started);
            }
            inputs.extend(self.deliver_alerts(now));
            self.settle(inputs, now, prometheus)?;
            let limit = |subject: &Subject| {
                let mut times = self.changes_by_subject.get(subject).into_iter().flatten();
                times.find(|at| **at > now).copied().unwrap_or(end)
            };
            let lookup = |query: &str, at: Time| prometheus.loaded_result(query, at);
            self.cell.skip_quiet_samples(now, limit, &lookup);
        }
        Ok(())
    }

    pub(super) fn add_to_report(self, report: &mut HistoryReport) {
        self.log.add_to(report);
    }

    fn next_event_time(&self) -> Option<Time> {
        let change = self.changes.front().map(|(at, _)| *at);
        [self.cell.wake_at, change, self.recheck_at].into_iter().flatten().min()
    }

    /// The inputs that drop the alerts and subjects that no response remembers.
    fn forget_resolved_alerts(&mut self, now: Time) -> [Input; 2] {
        let memory = self.cell.setup.rules.responses.values().map(|one| one.memory).max();
        let (expired, _) = self.alerts.expired(None, usize::MAX, now, memory.unwrap_or_default());
        let forgotten: Vec<i64> = expired
            .into_iter()
            .filter(|id| self.alerts.get(*id).is_some_and(|alert| !alert.firing))
            .collect();
        for id in &forgotten {
            self.alerts.forget(*id);
        }
        [Input::Alerts { alerts: Vec::new(), forgotten, arrived: now }, Input::Sweep(Time::MIN)]
    }

    fn deliver_alerts(&mut self, now: Time) -> Option<Input> {
        let due = self.changes.iter().take_while(|(at, _)| *at <= now).count();
        if due == 0 {
            return None;
        }
        self.note_change(now);
        let (mut batch, mut alerts) = (AlertBatch::at(now), Vec::new());
        for (_, incoming) in self.changes.drain(..due) {
            if let Ok(update) = self.alerts.observe(&mut batch, incoming, |_| OwnerId(0)) {
                // Alertmanager repeats a firing alert, so it never becomes stale.
                let mut alert = Alert::clone(&update.alert);
                alert.seen_at = Time::MAX;
                alerts.push(Arc::new(alert));
            }
        }
        Some(Input::Alerts { alerts, forgotten: Vec::new(), arrived: now })
    }

    fn note_change(&mut self, now: Time) {
        let soon = now.after(PROBE_INTERVAL);
        self.changed_at = now;
        self.recheck_at = Some(self.recheck_at.map_or(soon, |at| at.min(soon)));
    }

    /// Steps the cell until it waits for a later time.
    fn settle(
        &mut self,
        mut inputs: Vec<Input>,
        now: Time,
        prometheus: &mut PrometheusHistory,
    ) -> Result<(), ReplayError> {
        for _ in 0..STEPS_AT_ONCE_MAX {
            let step = self.cell.step_without_acting(&inputs, now);
            self.cell = step.next;
            self.log.note_refusals(&step.telemetry);
            if self.log.apply(&step.records, now) {
                self.note_change(now);
            }
            inputs.clear();
            for effect in step.effects {
                match effect {
                    Effect::Query { incident, began, queries } => {
                        let mut results = Vec::new();
                        for query in queries {
                            let result = prometheus.result(&query.text, now)?;
                            results.push((query, result));
                        }
                        inputs.push(Input::Queried { incident, began, results });
                    }
                    Effect::ProbeEtcd(_) => self.is_etcd_probe_requested = true,
                    Effect::ProbeNodes(request) => self.node_probe = Some(request),
                    _ => {} // Preflight checks and power probes stay unanswered.
                }
            }
            if self.recheck(now) || now < self.warm_until || self.has_probed_incident() {
                inputs.extend(self.answer_probes(now));
            }
            if inputs.is_empty() {
                return Ok(());
            }
        }
        Err(TrialError::Engine(format!("{} makes no progress at {now}", self.cell.name())).into())
    }

    /// Whether a recheck is due and needs a probe. Rechecks become rarer the longer nothing changes.
    fn recheck(&mut self, now: Time) -> bool {
        if self.recheck_at.is_none_or(|at| at > now) {
            return false;
        }
        let is_needed = self.cluster.has_fault()
            || firing_subjects(&self.cell)
                .any(|it| self.cell.state.open_incident_for(it).is_none());
        let wait = (now.since(self.changed_at) / 10).clamp(PROBE_INTERVAL, RECHECK_INTERVAL_MAX);
        self.recheck_at = is_needed.then(|| now.after(wait));
        is_needed
    }

    fn has_probed_incident(&self) -> bool {
        self.cell.state.open_incidents().any(|one| needs_probes(&self.cell, &one.subject))
    }

    fn answer_probes(&mut self, now: Time) -> Vec<Input> {
        let mut results = Vec::new();
        if std::mem::take(&mut self.is_etcd_probe_requested) {
            results.push(self.cluster.probe_etcd(&self.cell, now));
        }
        if let Some(request) = self.node_probe.take() {
            results.push(self.cluster.probe_nodes(&self.cell, &request, now));
        }
        results
    }
}

/// The subject of an alert in each response that matches it.
fn subjects_of<'r>(
    cluster: &ClusterName,
    rules: &'r Rules,
    labels: &Labels,
) -> Vec<(Subject, &'r Arc<Response>)> {
    let responses = rules.responses.values();
    let matching = responses.filter(|response| response.matching_signals(labels).next().is_some());
    matching.map(|response| (subject_of_alert(cluster, response, labels), response)).collect()
}

fn alert_changes(alerts: &FiringPeriods) -> VecDeque<(Time, Incoming)> {
    let mut changes = Vec::new();
    for (labels, periods) in alerts {
        for period in periods {
            for (at, is_firing) in [(period.start, true), (period.end, false)] {
                let alert = Incoming::new(labels.clone(), Some(is_firing), period.start, None, at);
                changes.push((at, alert));
            }
        }
    }
    changes.sort_by_key(|(at, _)| *at);
    changes.into()
}
