//! Logs and counts records after they are committed.
//!
//! An operator command whose commit failed is therefore never logged as done.

use std::{sync::Arc, time::Duration};

use tracing::Level;

use crate::shell::slot::PROBE_NOT_STORED_REASON;
use quorate_domain::{
    api_server::{evidence::ApiServerEvidence, verdict as servers},
    base::{
        id::{ClusterName, RunId},
        text,
        time::Time,
    },
    cell::{Cell, effect::TelemetryEvent},
    etcd::{
        health::warnings::WarningKind,
        probe::{
            evidence::EtcdEvidence,
            reading::{Reading, SourceKind, UnknownReadingCause},
        },
        recovery::loss::Loss,
    },
    host::{
        machines::{BootRiskChange, PowerMapping},
        power::MappingCheck,
    },
    incident::{
        Incident, IncidentEvent, IncidentOutcome, IncidentRecord,
        bounds::{INCIDENTS_MAX, SUBJECTS_MAX},
        reason::Reason,
        stages::stage_durations,
    },
    inventory::discovery::DiscoveredMembers,
    journal::{
        disruptions::DisruptionEvent,
        doubts::DoubtEvent,
        kept::{RetainedFilesChanged, RetainedFilesEvent},
        record::Record,
    },
    node::{evidence::NodesEvidence, verdict as node},
    run::{
        event::{CleanupList, Outcome, RunEvent, RunRecord},
        state::StepStatus,
    },
};
use quorate_telemetry::metrics::Metrics;

/// Advice for a member that still belongs to the cluster from before a rebuild.
const OLD_MEMBER_ADVICE: &str = "It belongs to the cluster from before the rebuild, and does not harm the new one. Stop \
                           it, move its data aside and keep that data: it may hold the lost writes.";
/// Advice for a member of an unknown cluster, which clients may be using.
const OTHER_CLUSTER_ADVICE: &str = "Either the cluster was restored outside quorate, or the member belongs to another \
                             cluster. Find out which before you stop anything.";

/// Logs at a level that is known only at run time. `tracing` needs a constant level for each call site.
macro_rules! log_at {
    ($level:expr, $($fields:tt)+) => {
        match $level {
            Level::ERROR => tracing::error!($($fields)+),
            Level::WARN => tracing::warn!($($fields)+),
            _ => tracing::info!($($fields)+),
        }
    };
}

/// Adds a caution to advice that is logged while a repair works on the cluster.
fn with_repair_caution(cell: &Cell, advice: &str) -> String {
    match cell.active_repair_run() {
        None => advice.into(),
        Some(run) => format!(
            "Repair {} is in progress, so change nothing until it ends. If this persists afterwards: {advice}",
            run.id.short()
        ),
    }
}

/// Whether a record repeats a step's final failure. A rollback writes that failure again when it need not check whether
/// the step took effect. The failure should be logged only once.
fn is_repeated_failure(before: &Cell, earlier: &[Record], record: &RunRecord) -> bool {
    let RunEvent::StepFailed { step, failure, last: true } = &record.event else { return false };
    let run = before.state.runs.get(&record.run).filter(|run| run.parked.is_none());
    let stage = run.and_then(|run| run.steps.get(step)).map(|row| &row.status);
    matches!(stage, Some(StepStatus::Failed { failure: known, last: true }) if known == failure)
        || earlier.iter().any(|one| matches!(one, Record::Run(one) if one == record))
}

/// Writes the log lines and metrics for committed records.
#[derive(Debug)]
pub(crate) struct RecordReporter {
    metrics: Arc<Metrics>,
}

impl RecordReporter {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Self {
        Self { metrics }
    }

    /// Logs the runs that were in progress when the previous process ended.
    #[expect(clippy::unused_self, reason = "all that is told goes through the narrator")]
    pub(crate) fn log_resumed_runs<'a>(&self, cells: impl Iterator<Item = &'a Cell>) {
        for cell in cells {
            for run in cell.state.open_runs().filter(|run| run.is_active()) {
                tracing::warn!(run.id = %run.id, cluster = %cell.name(), "resuming run from the journal");
            }
        }
    }

    /// Logs and counts the records, notes and verdict changes of one cell step.
    pub(crate) fn report(
        &self,
        before: &Cell,
        after: &Cell,
        records: &[Record],
        notes: &[TelemetryEvent],
        at: Time,
    ) {
        for (place, record) in records.iter().enumerate() {
            match record {
                Record::Run(record) if is_repeated_failure(before, &records[..place], record) => {}
                Record::Incident(record) => self.report_incident_record(after, record, at),
                Record::Run(record) => self.report_run_record(after, record),
                other => log_cluster_record(after.name(), other),
            }
        }
        for note in notes {
            self.log_note(after, note);
        }
        log_verdict(before, after);
        log_node_verdicts(before, after);
        let looked = |cell: &Cell| cell.last_observation().map(|look| look.evidence.at);
        if let Some(look) = after.last_observation().filter(|_| looked(before) != looked(after)) {
            count_discarded_readings(&self.metrics, &look.evidence);
        }
    }

    fn report_incident_record(&self, cell: &Cell, record: &IncidentRecord, at: Time) {
        let (id, cluster) = (record.incident, cell.name());
        // Any event will do, since the incident may have opened before a restart.
        if let Some(incident) = cell.state.incidents.get(&id) {
            self.metrics.declare_response(cluster, &incident.subject.response);
        }
        match &record.event {
            IncidentEvent::IncidentOpened { subject, alert } => {
                tracing::info!(incident.id = %id, cluster = %cluster, response = %subject.response,
                    subject = %subject, alert = %alert, "incident opened");
            }
            IncidentEvent::IncidentConfirmed { verdict, .. } => {
                tracing::warn!(incident.id = %id, cluster = %cluster, verdict,
                    "incident confirmed: the verdict held for the whole grace period");
            }
            IncidentEvent::IncidentContradicted { verdict } => {
                tracing::info!(incident.id = %id, cluster = %cluster, verdict, "incident is no longer confirmed");
            }
            IncidentEvent::IncidentLinked { cause } => {
                tracing::debug!(incident.id = %record.incident, cause = ?cause.map(|id| id.to_string()), "incident linked");
            }
            IncidentEvent::IncidentSnoozed { by, reason, until } => {
                tracing::info!(cluster = %cluster, incident.id = %id, by, reason, %until, "incident snoozed");
            }
            IncidentEvent::IncidentRetried { by, reason } => {
                tracing::info!(cluster = %cluster, incident.id = %id, by, reason, "incident retried");
            }
            IncidentEvent::QuarantineDue => {
                tracing::info!(cluster = %cluster, incident.id = %id, "the problem has returned during quarantine");
            }
            IncidentEvent::QuarantineBegan => {
                tracing::info!(cluster = %cluster, incident.id = %id, "incident is in quarantine");
            }
            IncidentEvent::QuarantineEnded { why } => {
                tracing::info!(cluster = %cluster, incident.id = %id, "quarantine ended: {why}");
            }
            IncidentEvent::Decided { action, reason, text, .. } => {
                let response =
                    cell.state.incidents.get(&id).map(|i| i.subject.response.to_string());
                let level = match action.as_str() {
                    "escalate" => Level::ERROR,
                    "ask" => Level::WARN,
                    _ => Level::INFO,
                };
                log_at!(level, incident.id = %id, cluster = %cluster,
                    response = response.as_deref().unwrap_or_default(), decision = action,
                    reason = reason.as_deref().unwrap_or_default(), "{text}");
            }
            IncidentEvent::Dispatched { run, playbook, .. } => {
                // Log the run's mode: a rung may run without approval even if the cluster is in `propose` mode.
                let found = cell.state.runs.get(run);
                let mode = found.map_or(cell.inventory().mode, |run| run.mode.into());
                tracing::info!(incident.id = %id, run.id = %run, cluster = %cluster,
                    playbook = %playbook, mode = mode.label(), "starting playbook");
            }
            IncidentEvent::DiagnosticStarted { run, playbook, .. } => {
                tracing::info!(incident.id = %id, run.id = %run, cluster = %cluster,
                    playbook = %playbook, "starting diagnostic");
            }
            IncidentEvent::IncidentObserved(_)
            | IncidentEvent::RungEnded { .. }
            | IncidentEvent::DiagnosticEnded { .. } => {}
            IncidentEvent::IncidentClosed { outcome, why } => {
                if let Some(incident) = cell.state.incidents.get(&id) {
                    self.count_closed(cell, incident, *outcome, at);
                }
                tracing::info!(incident.id = %id, cluster = %cluster, outcome = outcome.label(),
                    why = why.as_deref().unwrap_or_default(), "incident closed");
            }
        }
    }

    fn count_closed(&self, cell: &Cell, incident: &Incident, outcome: IncidentOutcome, at: Time) {
        let response = &incident.subject.response;
        self.metrics.incident_closed(response, outcome.label(), at.since(incident.opened_at));
        if outcome == IncidentOutcome::Recovered {
            for (stage, took) in stage_durations(&cell.state, incident, at) {
                self.metrics.repair_stage(response, stage.label(), took);
            }
        }
    }

    fn report_run_record(&self, cell: &Cell, record: &RunRecord) {
        let (id, cluster) = (record.run, cell.name());
        match &record.event {
            RunEvent::StepStarted { step, attempt, .. } => {
                tracing::info!(run.id = %id, cluster = %cluster, step = %step, attempt, "step started");
            }
            RunEvent::StepDone { step, changed, output, .. } => {
                tracing::info!(run.id = %id, cluster = %cluster, step = %step, changed, "step done");
                let plan = cell.state.runs.get(&id).map(|run| &run.plan);
                let kind = plan.and_then(|plan| Some(&plan.step(step)?.kind));
                if let Some(note) = kind.and_then(|kind| kind.recorded_note(output)) {
                    tracing::warn!(run.id = %id, cluster = %cluster, step = %step, "{note}");
                }
            }
            RunEvent::StepFailed { step, failure, last } => {
                tracing::warn!(run.id = %id, cluster = %cluster, step = %step, last,
                    kind = failure.kind.label(), "step failed: {}", failure.message);
            }
            RunEvent::EntryStarted { entry, .. } => {
                tracing::info!(run.id = %id, cluster = %cluster, step = %entry.step, "rollback or cleanup step started");
            }
            RunEvent::EntryDone { entry, .. } => self.count_undo(entry.list, "undone"),
            RunEvent::EntrySkipped { entry, why } => {
                tracing::info!(run.id = %id, cluster = %cluster, step = %entry.step,
                    "rollback or cleanup step skipped: {why}");
                self.count_undo(entry.list, "skipped");
            }
            RunEvent::EntryFailed { entry, failure, .. } => {
                tracing::warn!(run.id = %id, cluster = %cluster, step = %entry.step,
                    kind = failure.kind.label(), "rollback or cleanup step failed: {}", failure.message);
                self.count_undo(entry.list, "undo_failed");
            }
            RunEvent::ApprovalAsked { ask, .. } => {
                let loss = ask.loss.as_ref().map_or_else(String::new, Loss::describe);
                tracing::warn!(run.id = %id, cluster = %cluster, loss, why = ask.why(),
                    "approval needed by {}; review the request with `quorate runs {}`",
                    text::time(ask.until), id.short());
            }
            RunEvent::Approved { by, reason, .. } => {
                tracing::info!(run.id = %id, cluster = %cluster, by, reason, "run approved");
            }
            RunEvent::Denied { by, reason } => {
                tracing::info!(run.id = %id, cluster = %cluster, by, reason, "run denied");
            }
            RunEvent::RunResumed { by, reason, .. } => {
                tracing::info!(run.id = %id, cluster = %cluster, by, reason, "run resumed");
            }
            RunEvent::UnwindStarted { outcome, failure, undo, .. } => {
                tracing::warn!(run.id = %id, cluster = %cluster, outcome = outcome.label(), undo,
                    "{}: {}", if *undo { "rolling back" } else { "cleaning up" }, failure.message);
            }
            RunEvent::RunParked { why, pending_cleanup: armed } => {
                tracing::error!(run.id = %id, cluster = %cluster, armed = armed.join("; "),
                    "run parked: {} Review it with `quorate why {}`.", text::sentence(why), id.short());
            }
            RunEvent::RunFinished { outcome, failure } => {
                self.count_finished(cell, id, *outcome);
                let failure =
                    failure.as_ref().map_or(String::new(), |f| format!(": {}", f.message));
                let level = match outcome {
                    Outcome::Succeeded | Outcome::Cancelled => Level::INFO,
                    Outcome::Abandoned => Level::WARN,
                    Outcome::Failed | Outcome::Undone => Level::ERROR,
                };
                log_at!(level, run.id = %id, cluster = %cluster, outcome = outcome.label(),
                    "run ended{failure}");
            }
            other => {
                tracing::debug!(run.id = %id, cluster = %cluster, record = other.kind(), "run");
            }
        }
    }

    fn count_finished(&self, cell: &Cell, id: RunId, outcome: Outcome) {
        if let Some(run) = cell.state.runs.get(&id) {
            self.metrics.run_finished(cell.name(), &run.plan.playbook, outcome.label());
        }
    }

    fn count_undo(&self, list: CleanupList, outcome: &'static str) {
        if list == CleanupList::Undo {
            self.metrics.count_rollback_step(outcome);
        }
    }

    fn log_note(&self, cell: &Cell, note: &TelemetryEvent) {
        let cluster = cell.name();
        match note {
            TelemetryEvent::Skipped { response, reason } => {
                self.metrics.repair_skip(cluster, response, reason.label());
                if matches!(reason, Reason::Cooldown | Reason::Tolerance | Reason::Backoff) {
                    self.metrics.backoff_skip(cluster, response, reason.label());
                }
            }
            TelemetryEvent::DecisionLatency(took) => self.metrics.record_decision_latency(*took),
            TelemetryEvent::SubjectRefused { subject, alert, is_first } => {
                self.metrics.subject_refused(cluster, &subject.response);
                if *is_first {
                    tracing::error!(cluster = %cluster, response = %subject.response, alert = %alert,
                        max = SUBJECTS_MAX, "{}", limit_reached_message("subjects", "are ignored"));
                }
            }
            TelemetryEvent::IncidentRefused { subject, is_first } => {
                self.metrics.subject_refused(cluster, &subject.response);
                if *is_first {
                    tracing::error!(cluster = %cluster, response = %subject.response,
                        subject = %subject, max = INCIDENTS_MAX,
                        "{}", limit_reached_message("open incidents", "open no incident"));
                }
            }
            TelemetryEvent::BelowLimit { response, incidents, held } => {
                let what = if *incidents { "incidents" } else { "subjects" };
                tracing::warn!(cluster = %cluster, response = %response, held,
                    "the response is below its limit of {what} again; refused alerts are accepted on their next \
                     repeat");
            }
            TelemetryEvent::ForeignMember { member, found, ours, is_old } => {
                let advice = with_repair_caution(
                    cell,
                    if *is_old { OLD_MEMBER_ADVICE } else { OTHER_CLUSTER_ADVICE },
                );
                tracing::warn!(cluster = %cluster, member = %member, foreign.cluster_id = %found,
                    cluster.id = %ours, "{member} reports another cluster ID. {advice}");
            }
            TelemetryEvent::Warned(warning) if warning.kind == WarningKind::Split => {
                tracing::error!(cluster = %cluster, about = warning.kind.label(), "{}", warning.text);
            }
            TelemetryEvent::Warned(warning) => {
                let advice = with_repair_caution(cell, &warning.text);
                tracing::warn!(cluster = %cluster, about = warning.kind.label(), "{advice}");
            }
            TelemetryEvent::WarningCleared(warning) => {
                tracing::info!(cluster = %cluster, about = warning.kind.label(),
                    "warning cleared: {}", warning.text);
            }
            // The main loop has already logged the store failure, once for all clusters.
            TelemetryEvent::ProbeFailed(why) if &**why == PROBE_NOT_STORED_REASON => {}
            TelemetryEvent::ProbeFailed(why) => {
                tracing::error!(cluster = %cluster, "probe failed: {why}");
            }
        }
    }
}

fn log_cluster_record(cluster: &ClusterName, record: &Record) {
    match record {
        Record::LossRecorded(loss) => {
            let restart =
                loss.client_restart_advice().map_or_default(|restart| format!(" {restart}"));
            let (level, label, next) = if loss.needs_acknowledgement() {
                let next = format!(" Review it with `quorate why {}`.", loss.id.short());
                (Level::WARN, "possible data loss", next)
            } else {
                (Level::INFO, "recovery recorded", String::new())
            };
            log_at!(level, run.id = %loss.run, loss.id = %loss.id, cluster = %cluster,
                survivor = %loss.survivor, revision = loss.retained_revision,
                lower = loss.loss.lower, upper = ?loss.loss.upper.max_revisions(),
                "{label}: {}.{restart}{next}", loss.loss.describe());
        }
        Record::LossAcknowledged(ack) => {
            tracing::info!(cluster = %cluster, loss.id = %ack.loss, by = ack.attribution.by,
                reason = ack.attribution.reason, "loss acknowledged");
        }
        Record::Attested(attested) => {
            let said = &attested.attestation;
            tracing::info!(cluster = %cluster, member = %attested.member, by = said.by,
                reason = said.reason, "{} is attested permanently lost until {}", attested.member,
                text::time(said.until));
        }
        Record::AttestationEnded(ended) => {
            tracing::info!(cluster = %cluster, member = %ended.member,
                "the attestation of {} ended: {}", ended.member, ended.why);
        }
        Record::Paused(paused) => {
            let until = paused.until.map_or("unpaused".into(), text::time);
            tracing::info!(cluster = %cluster, by = paused.attribution.by, reason = paused.attribution.reason,
                "paused until {until}");
        }
        Record::Unpaused(said) => {
            tracing::info!(cluster = %cluster, by = said.by, reason = said.reason, "no longer paused");
        }
        Record::RetainedFilesChanged(RetainedFilesChanged { run, event }) => {
            log_retained_data_event(cluster, *run, event);
        }
        Record::DisruptionChanged(event) => log_disruption_event(cluster, event),
        Record::PowerMappingChecked(mapping) => log_power_mapping(cluster, mapping),
        Record::BootRiskChanged(change) => log_boot_risk(cluster, change),
        Record::DoubtChanged(event) => log_doubt_event(cluster, event),
        Record::MembersDiscovered(found) => log_discovered_members(cluster, found),
        Record::FollowUpReported(report) if !report.is_healthy => {
            tracing::error!(cluster = %cluster, run.id = %report.run, "{}", report.text);
        }
        Record::Incident(_)
        | Record::Run(_)
        | Record::AttemptEnded(_)
        | Record::FollowUpSet(_)
        | Record::FollowUpReported(_)
        | Record::HealthChanged(_) => {} // `log_verdict` logs a changed verdict.
    }
}

fn log_disruption_event(cluster: &ClusterName, event: &DisruptionEvent) {
    match event {
        DisruptionEvent::NodeDisrupted { node, disruption, .. } => {
            tracing::info!(%cluster, run.id = %disruption.run, %node, "the node counts against the disruption budget");
        }
        DisruptionEvent::NodeReleased { node } => {
            tracing::info!(%cluster, %node, "the node no longer counts against the disruption budget");
        }
        DisruptionEvent::BreakerTripped { limit } => {
            tracing::warn!(%cluster, limit, "the circuit breaker tripped, so disruptions need approval");
        }
        DisruptionEvent::BreakerReset(said) => {
            tracing::info!(%cluster, by = said.by, reason = said.reason, "the circuit breaker was reset");
        }
    }
}

fn log_doubt_event(cluster: &ClusterName, event: &DoubtEvent) {
    match event {
        DoubtEvent::Raised(doubt) => {
            tracing::warn!(%cluster, "etcd has a different history: {}", doubt.sign.describe());
        }
        DoubtEvent::Cleared => tracing::info!(%cluster, "etcd has its known history again"),
        DoubtEvent::Accepted { loss, attribution: said } => {
            tracing::info!(%cluster, loss.id = %loss, by = said.by, reason = said.reason, "the new history was accepted");
        }
    }
}

fn log_discovered_members(cluster: &ClusterName, found: &DiscoveredMembers) {
    let members = found.members.iter().map(|one| format!("{} at {}", one.name, one.client));
    tracing::info!(%cluster, "the etcd members are {}", text::list(members));
}

fn log_power_mapping(
    cluster: &ClusterName,
    PowerMapping { host, controller, check }: &PowerMapping,
) {
    match check {
        MappingCheck::Matched { system_uuid } => {
            tracing::info!(%cluster, %host, controller, %system_uuid, "the power controller belongs to the host");
        }
        MappingCheck::Unidentified => {
            tracing::info!(%cluster, %host, controller, "the power controller does not identify its machine");
        }
        MappingCheck::Mismatched { why } => {
            tracing::warn!(%cluster, %host, controller, "the host will not be switched off: {why}");
        }
    }
}

fn log_boot_risk(cluster: &ClusterName, BootRiskChange { member, risk }: &BootRiskChange) {
    if let Some(risk) = risk {
        tracing::info!(%cluster, %member, "the member's host will not be switched on, because the member {}", risk.describe());
    } else {
        tracing::info!(%cluster, %member, "the member's host may be switched on again");
    }
}

fn log_retained_data_event(cluster: &ClusterName, run: RunId, event: &RetainedFilesEvent) {
    match event {
        RetainedFilesEvent::Retained { .. } => {} // The end of the run is already logged.
        RetainedFilesEvent::RemovalRequested { by, reason } => {
            tracing::info!(%cluster, run.id = %run, by, reason, "removing the data that the run kept");
        }
        RetainedFilesEvent::Removed { member, bytes } => {
            tracing::info!(%cluster, run.id = %run, %member, bytes, "removed the data that the run kept");
        }
        RetainedFilesEvent::Stopped { why } => {
            tracing::warn!(%cluster, run.id = %run, "cannot remove the data that the run kept: {why}");
        }
    }
}

const NOT_PROBED: &str = "not probed";

/// Logs a change of the etcd verdict on its own line, since operators search for that first.
fn log_verdict(before: &Cell, after: &Cell) {
    let verdict = |cell: &Cell| cell.last_observation().map(|look| look.judgement.quorum.label());
    // The verdict `single` stays the same when its member stops or returns.
    let serves = |cell: &Cell| cell.last_observation().map(|look| look.judgement.has_quorum());
    if let (was, Some(is)) = (verdict(before), verdict(after))
        && after.inventory().has_etcd()
        && (was != Some(is) || serves(before) != serves(after))
        && (was.is_some() || is != "healthy")
    {
        let Some(judgement) = after.last_observation().map(|look| &look.judgement) else { return };
        let level = match is {
            _ if judgement.lacks_quorum() => Level::ERROR,
            // A cluster that cannot be read has a warning of its own.
            "healthy" | "forming" => Level::INFO,
            // A repair passes through these states by design.
            "single" | "degraded" if after.active_repair_run().is_some() => Level::INFO,
            _ => Level::WARN,
        };
        let change = match is {
            "lost" => "etcd has lost quorum".into(),
            "single" if !judgement.has_quorum() => "etcd's only member does not serve".into(),
            _ => format!("etcd verdict is {is}"),
        };
        log_at!(level, cluster = %after.name(), verdict = is, before = was.unwrap_or(NOT_PROBED),
            "{change}: {}", judgement.reason);
    }
}

/// The most node verdict changes that are logged individually. One more line counts the rest.
const LOGGED_NODE_CHANGES_MAX: usize = 5;

/// Logs changes in the verdicts of the API servers and nodes. After the first probe, only unhealthy ones are logged.
fn log_node_verdicts(before: &Cell, after: &Cell) {
    let (was, Some(is)) =
        (before.last_kubernetes_observation(), after.last_kubernetes_observation())
    else {
        return;
    };
    if was.is_some_and(|was| was.at == is.at) {
        return;
    }
    let (name, verdict) = (after.name(), is.servers.verdict);
    let before = was.map(|was| was.servers.verdict);
    if before.map_or(verdict != servers::ApiServerVerdict::Up, |before| before != verdict) {
        let level = match verdict {
            servers::ApiServerVerdict::Up => Level::INFO,
            servers::ApiServerVerdict::Degraded | servers::ApiServerVerdict::Unknown => Level::WARN,
            servers::ApiServerVerdict::Down => Level::ERROR,
        };
        log_at!(level, cluster = %name, verdict = verdict.label(),
            before = before.map_or(NOT_PROBED, servers::ApiServerVerdict::label),
            "API servers {}: {}", verdict.label(), is.servers.reason);
    }
    let Some(nodes) = is.nodes.as_ref().filter(|nodes| nodes.read_error.is_none()) else { return };
    let known = was.and_then(|was| was.nodes.as_ref());
    let changed = nodes.nodes.iter().filter(|(node, state)| {
        let before = known.and_then(|known| known.nodes.get(*node)).map(|state| state.verdict);
        before.map_or(state.verdict != node::NodeVerdict::Ready, |before| before != state.verdict)
    });
    for (node, state) in changed.clone().take(LOGGED_NODE_CHANGES_MAX) {
        let is_expected =
            matches!(state.verdict, node::NodeVerdict::Ready | node::NodeVerdict::Excluded);
        let level = if is_expected { Level::INFO } else { Level::WARN };
        log_at!(level, cluster = %name, node = %node, verdict = state.verdict.label(),
            "node {}: {}", state.verdict.label(), state.why);
    }
    let more = changed.count().saturating_sub(LOGGED_NODE_CHANGES_MAX);
    if more > 0 {
        tracing::info!(cluster = %name, nodes.more = more, "the verdict of {more} more nodes changed");
    }
}

/// The message that is logged once when a response reaches a limit.
fn limit_reached_message(what: &str, effect: &str) -> String {
    format!(
        "The response has too many {what} in this cluster. Until some resolve, further alerts {effect}, except \
         those about the whole cluster. Check the response's `signals` for a label with unbounded values."
    )
}

/// Records the probe metrics for each member's readings.
pub(crate) fn count_readings(metrics: &Metrics, evidence: &EtcdEvidence) {
    for member in evidence.members.values() {
        count_reading(metrics, "etcd", SourceKind::Network, &member.client);
        count_reading(metrics, "etcd_peer", SourceKind::Network, &member.peer);
        count_reading(metrics, "etcd_metrics", SourceKind::Network, &member.metrics);
        count_reading(metrics, "process", SourceKind::Host, &member.process);
        count_reading(metrics, "data", SourceKind::Host, &member.data);
        count_reading(metrics, "prometheus", SourceKind::Prometheus, &member.up);
    }
}

/// Records the probe metrics for the API servers, nodes and leases.
pub(crate) fn count_node_readings(
    metrics: &Metrics,
    servers: &ApiServerEvidence,
    nodes: &NodesEvidence,
) {
    for server in &servers.servers {
        count_reading(metrics, "api_server", SourceKind::Network, &server.ready);
    }
    count_reading(metrics, "nodes", SourceKind::Kubernetes, &nodes.nodes);
    if let Some(leases) = &nodes.leases {
        count_reading(metrics, "leases", SourceKind::Kubernetes, leases);
    }
}

/// Updates the metric of unknown readings for those that the cell discarded as untrustworthy. Readings that are unknown
/// for other causes are counted when the probe returns.
fn count_discarded_readings(metrics: &Metrics, evidence: &EtcdEvidence) {
    fn count_if_discarded<T>(metrics: &Metrics, target: &'static str, reading: &Reading<T>) {
        if let Some(
            cause @ (UnknownReadingCause::UntrustedSource | UnknownReadingCause::Unmounted),
        ) = reading.cause()
        {
            metrics.evidence_unknown(target, cause.label());
        }
    }
    for member in evidence.members.values() {
        count_if_discarded(metrics, "etcd_metrics", &member.metrics);
        count_if_discarded(metrics, "process", &member.process);
        count_if_discarded(metrics, "data", &member.data);
        count_if_discarded(metrics, "prometheus", &member.up);
    }
}

fn count_reading<T>(
    metrics: &Metrics,
    target: &'static str,
    vantage: SourceKind,
    reading: &Reading<T>,
) {
    let took = Duration::from_millis(u64::from(reading.took_ms));
    let outcome = reading.cause().map_or("known", UnknownReadingCause::label);
    if reading.was_attempted() {
        metrics.probe(target, vantage.label(), outcome, took);
    }
    if let Some(cause) = reading.cause() {
        metrics.evidence_unknown(target, cause.label());
    }
}
