//! The working state of one call to `Cell::step`. It routes each input to the component that handles it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    Cell, CellTransition,
    cleanup::RunCleaner,
    commands::CommandHandler,
    effect::{Effect, TelemetryEvent},
    executor::RunExecutor,
    input::Input,
    observe::Observer,
    respond::IncidentHandler,
};
use crate::{
    base::{
        id::{IncidentId, RunId},
        time::Time,
    },
    etcd::probe::evidence::LastKnownState,
    incident::Incident,
    journal::record::Record,
    run::event::RunRecord,
};

/// A copy of a cell during one call to `Cell::step`, with the records and effects that the call has produced so far.
pub(super) struct CellDraft {
    pub(super) cell: Cell,
    pub(super) now: Time,
    pub(super) records: Vec<Record>,
    pub(super) effects: Vec<Effect>,
    /// The events to count and log.
    pub(super) telemetry: Vec<TelemetryEvent>,
    /// The cluster's last known state, if this step must write it to the store.
    pub(super) last_known: Option<Arc<LastKnownState>>,
    /// The incidents and runs whose records may be deleted from the journal.
    pub(super) expired: (Vec<IncidentId>, Vec<RunId>),
    /// When the alert arrived that led to the decision about each incident, for the latency metric.
    pub(super) arrivals: BTreeMap<IncidentId, Time>,
    /// The earliest time at which a component asked for another step.
    wake_at: Option<Time>,
}

impl CellDraft {
    pub(super) fn new(cell: Cell, now: Time) -> Self {
        Self {
            cell,
            now,
            records: Vec::new(),
            effects: Vec::new(),
            telemetry: Vec::new(),
            last_known: None,
            expired: (Vec::new(), Vec::new()),
            arrivals: BTreeMap::new(),
            wake_at: None,
        }
    }

    pub(super) fn observer(&mut self) -> Observer<'_> {
        Observer { draft: self }
    }

    pub(super) fn incident_handler(&mut self) -> IncidentHandler<'_> {
        IncidentHandler { draft: self }
    }

    pub(super) fn command_handler(&mut self) -> CommandHandler<'_> {
        CommandHandler { draft: self }
    }

    pub(super) fn cleaner(&mut self) -> RunCleaner<'_> {
        RunCleaner { draft: self }
    }

    pub(super) fn executor(&mut self, run: RunId) -> RunExecutor<'_> {
        RunExecutor::new(self, run)
    }

    /// The open runs that are not parked, the most important first.
    pub(super) fn active_run_ids(&self) -> Vec<RunId> {
        let most_important = self.cell.state.most_important_open_run().map(|run| run.id);
        let mut ids: Vec<RunId> =
            self.cell.state.open_runs().filter(|run| run.is_active()).map(|run| run.id).collect();
        ids.sort_by_key(|id| Some(*id) != most_important);
        ids
    }

    pub(super) fn apply_input(&mut self, input: &Input) {
        self.route_input(input);
        if matches!(input, Input::EtcdProbed(_) | Input::EtcdProbeFailed(_) | Input::NodesProbed(_))
        {
            self.cell.update_onsets(self.now);
        }
    }

    fn route_input(&mut self, input: &Input) {
        match input {
            Input::Alerts { alerts, forgotten, arrived } => {
                self.incident_handler().ingest_alerts(alerts, forgotten, *arrived);
            }
            Input::EtcdProbed(result) => self.observer().apply_etcd_probe(result),
            Input::EtcdProbeFailed(why) => self.observer().handle_probe_failure(why),
            Input::PowerProbed(found) => self.observer().apply_power_probe(found),
            Input::NodesProbed(result) => self.observer().apply_node_probe(result.as_deref()),
            Input::AddressProbed(attestation, responding) => {
                self.command_handler().finish_attestation(attestation, *responding);
            }
            Input::Queried { incident, began, results } => {
                self.observer().apply_query_results(*incident, *began, results);
            }
            Input::ProbedForRuns(result) => self.deliver_run_probe(result),
            Input::Called(answer) => {
                self.executor(answer.key.run).apply_call_result(answer);
                self.observer().keep_hash_comparison(&answer.key);
            }
            Input::AlertsFetched => self.cell.probes.is_fetching_alerts = false,
            Input::SilencesRead(reading) => self.cell.adopt_silences(reading),
            Input::PreflightDone(found) => self.observer().apply_preflight_results(found),
            Input::MonitoringSurveyed(survey) => self.observer().apply_monitoring_survey(survey),
            Input::Unmarked(follow_up, is_done) => {
                self.cleaner().record_mark_removal(follow_up, *is_done);
            }
            Input::Cleaned(run, member, bytes) => {
                self.cleaner().record_file_removal(*run, member, bytes);
            }
            Input::DataCompared(follow_up, equal) => {
                self.cleaner().record_data_comparison(follow_up, *equal);
            }
            Input::OperatorCommand(ticket, order) => {
                self.command_handler().handle_command(*ticket, order.clone());
            }
            Input::Reload(setup) => self.reload(setup.clone()),
            Input::Skew(skew) => self.observer().apply_clock_skew(*skew),
            Input::Started => {
                self.observer().mark_downtime();
                self.observer().restore_hash_comparison();
                self.apply_offline_config_changes();
            }
            Input::Compacted(summarized) => {
                self.cell.state.replace_with_summaries(&summarized.incidents, &summarized.runs);
            }
            Input::Sweep(before) => {
                let (incidents, runs) = self.cell.state.prune_ended_before(*before);
                self.expired.0.extend(incidents);
                self.expired.1.extend(runs);
                self.incident_handler().drop_resolved_subjects();
            }
            Input::HealthRecordsExpired(last) => self.cell.state.prune_health_records(*last),
            Input::Stopping => self.observer().prepare_shutdown(),
            Input::Wake => {}
        }
    }

    /// Adds a record and applies it to the cell's state. If a run stops working, the queue is served again at once.
    pub(super) fn apply_record(&mut self, record: Record) {
        let applied = self.cell.state.apply(&record, self.now);
        applied.expect("a cell only writes down what can happen");
        if let Record::Run(RunRecord { run, .. }) = &record
            && let Some(run) = self.cell.state.runs.get(run)
            && (run.finished.is_some() || run.waits_for_operator())
        {
            self.cell.queue.release(run, self.now);
            if !self.cell.queue.is_empty() {
                self.wake_at(self.now);
            }
        }
        self.records.push(record);
    }

    /// Requests another step no later than `at`.
    pub(super) fn wake_at(&mut self, at: Time) {
        // Never immediately: a caller that made no progress would spin.
        let at = at.max(self.now.after(Duration::from_millis(1)));
        self.wake_at = Some(self.wake_at.map_or(at, |before| before.min(at)));
    }

    pub(super) fn incident(&self, id: IncidentId) -> Option<&Incident> {
        self.cell.state.incidents.get(&id)
    }

    pub(super) fn finish(mut self) -> CellTransition {
        self.observer().schedule_probe_wakeup();
        self.cell.wake_at = self.wake_at;
        CellTransition {
            next: self.cell,
            records: self.records,
            last_known: self.last_known,
            effects: self.effects,
            telemetry: self.telemetry,
            expired: self.expired,
        }
    }
}
