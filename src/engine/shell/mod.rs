//! The loop that owns all cells (per-cluster state machines): it feeds them their inputs, commits their records and
//! starts their effects.

pub(crate) mod event;
mod pending_replies;
pub(crate) mod reload;
mod shutdown;
pub(crate) mod slot;

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tokio::sync::mpsc;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    event::EngineEvent,
    pending_replies::PendingReplies,
    slot::{CellSlot, UncommittedStep},
};
use super::{
    Handle, Settings,
    alerts::{self, AlertUpdateBatch, IntakeHandle, LogThrottle},
    clock::Clock,
    commands::{CommandError, OperatorCommandError},
    effects::{self, EffectRunner},
    format_error_chain,
    persistence::{
        journal::{CommitError, Journal, PendingCommit},
        recover::{self, RecoveredCell, StartError},
    },
    report::{logs::RecordReporter, notices},
    state::EngineState,
};
use quorate_domain::{
    base::{id::ClusterName, time::Time},
    cell::{
        Cell,
        effect::{Effect, PendingAttestation},
        input::Input,
    },
    inventory::Cluster,
};
use quorate_store::{Append, Batch, Committed, NewEntry, ObservedRow, Store, StreamName};
use quorate_targets::Target;
use quorate_telemetry::metrics::Metrics;

/// The longest time between two deletions of expired alerts, incidents and runs.
const SWEEP_INTERVAL_MAX: Duration = Duration::from_hours(1);
/// How often an idle loop compares quorate's clock with the machine's clocks.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The most consecutive steps of one cell before other cells get a turn.
const CONSECUTIVE_STEPS_MAX: usize = 8;
/// The delay before a cell step is retried after its commit failed.
const COMMIT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The fatal error when the task that receives alerts has died. If the process kept running, it would refuse every
/// alert forever.
const INTAKE_STOPPED_MESSAGE: &str =
    "alert intake stopped unexpectedly; this is a bug, restart quorate";

/// An error that ends the process, such as a store whose contents can no longer be determined.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Fatal(pub String);

/// A completed commit: its cluster, its result and its guard.
pub(super) type CompletedCommit = (ClusterName, Result<Committed, CommitError>, PendingCommit);

/// The main loop, which owns all cells.
#[derive(Debug)]
pub struct Engine {
    pub(super) slots: BTreeMap<ClusterName, CellSlot>,
    pub(super) state: Arc<EngineState>,
    pub(super) settings: Arc<Settings>,
    pub(super) journal: Journal,
    pub(super) store: Arc<dyn Store>,
    pub(super) intake: IntakeHandle,
    pub(super) clock: Clock,
    /// Runs the cells' effects as tasks.
    pub(super) performer: EffectRunner,
    pub(super) intake_tasks: TaskTracker,
    pub(super) stop_intake: CancellationToken,
    /// Logs and counts committed records.
    narrator: RecordReporter,
    pub(super) events: mpsc::Receiver<EngineEvent>,
    /// Durable alerts from the intake.
    handed: mpsc::Receiver<AlertUpdateBatch>,
    timers: BTreeSet<(Time, ClusterName)>,
    pub(super) committing: FuturesUnordered<BoxFuture<'static, CompletedCommit>>,
    pending_replies: PendingReplies,
    /// Rate-limits the log lines about failed commits.
    unwritten: LogThrottle,
    sweep_due: Time,
    /// When the loop next wakes to check for a clock jump.
    compare_due: Time,
    pub(super) stopping: bool,
}

/// The time between two sweeps. A short retention shortens it, so that history is kept at most twice as long.
fn sweep_interval(settings: &Settings) -> Duration {
    settings.retention.clamp(Duration::from_secs(1), SWEEP_INTERVAL_MAX)
}

impl Engine {
    /// Replays the journal and prepares the main loop, which `run` starts. `foreign` lists the clusters of other shards.
    pub async fn start(
        settings: Settings,
        clusters: Vec<(Arc<Cluster>, Arc<dyn Target>)>,
        foreign: crate::OtherShardClusters,
        store: Arc<dyn Store>,
        metrics: Arc<Metrics>,
        clock: Clock,
    ) -> Result<(Self, Handle), StartError> {
        let (sender, events) = mpsc::channel(super::handle::EVENT_QUEUE_CAPACITY);
        let recovered = recover::recover_all_cells(&settings, clusters, &store, &clock).await?;
        if let Some(news) = clock.advance_to_at_least(recovered.last_at) {
            tracing::warn!("{news}");
        }
        let journal = Journal::with_metrics(store.clone(), Arc::downgrade(&metrics));
        let (to_cells, handed) = mpsc::channel(super::handle::ALERT_QUEUE_CAPACITY);
        let owners =
            recover::build_alert_owners(recovered.cells.iter().map(RecoveredCell::cell), foreign);
        let parts = alerts::IntakeDependencies {
            journal: journal.clone(),
            owners,
            clock: clock.clone(),
            limits: alerts::limits::Limits::default(),
            handed: to_cells,
            metrics: metrics.clone(),
            cancel: CancellationToken::new(),
        };
        let (tasks, stop_intake) = (TaskTracker::new(), parts.cancel.clone());
        let intake = IntakeHandle::start(parts, store.alert_rows(), &tasks).await?;
        let settings = Arc::new(settings);
        let state = EngineState::new(
            settings.clone(),
            intake.table().clone(),
            journal.clone(),
            clock.clone(),
        );
        let handle = Handle::new(sender.clone(), intake.clone(), state.clone(), store.clone());
        let transfers = state.transfers.clone();
        let performer =
            EffectRunner::new(sender, &settings, clock.clone(), metrics.clone(), transfers);
        let mut engine = Self {
            slots: BTreeMap::new(),
            state,
            journal,
            store,
            intake,
            performer,
            intake_tasks: tasks,
            stop_intake,
            narrator: RecordReporter::new(metrics.clone()),
            events,
            handed,
            timers: BTreeSet::new(),
            committing: FuturesUnordered::new(),
            pending_replies: PendingReplies::default(),
            unwritten: LogThrottle::default(),
            sweep_due: clock.now().after(sweep_interval(&settings)),
            compare_due: clock.now(),
            stopping: false,
            settings,
            clock,
        };
        for cell in recovered.cells {
            engine.add_recovered_cell(cell);
        }
        Ok((engine, handle))
    }

    /// Chooses the Tokio runtimes for effects that start from now on. Effects run on `threads`, except that non-urgent
    /// probes move to `routine` under heavy load.
    pub fn set_effect_runtimes(
        &mut self,
        threads: tokio::runtime::Handle,
        routine: tokio::runtime::Handle,
    ) {
        (self.performer.threads, self.performer.routine) = (threads, routine);
    }

    /// Adds a cell that was restored from its journal. It takes its first step as soon as the main loop runs.
    pub(super) fn add_recovered_cell(&mut self, cell: RecoveredCell) {
        let mut slot = cell.into_slot(self.performer.new_cell_cancel_tokens());
        let name = slot.cell.name().clone();
        slot.following =
            self.performer.watch_nodes(slot.cell.inventory(), &slot.target, &slot.cell_cancel);
        slot.push_input(Input::Skew(self.clock.skew()));
        slot.push_input(Input::Started);
        if self.stopping {
            slot.push_input(Input::Stopping);
        }
        self.state.publish_new_cell(&slot.cell);
        self.slots.insert(name.clone(), slot);
        self.set_timer(&name);
    }

    /// Runs until cancelled, then waits for running actions to be journaled and closes the store.
    pub async fn run(mut self, cancel: CancellationToken) -> Result<(), Fatal> {
        self.narrator.log_resumed_runs(self.slots.values().map(|slot| slot.cell.as_ref()));
        for name in self.slots.keys().cloned().collect::<Vec<_>>() {
            self.delete_journal_entries(&name, Vec::new());
            self.snapshot_at_sweep(&name);
        }
        let intake = self.intake.clone();
        let mut intake_ended = pin!(intake.wait_until_stopped());
        while !cancel.is_cancelled() {
            self.handle_due_timers();
            self.state.record_loop_heartbeat();
            let due = self.next_wake_time();
            tokio::select! {
                () = cancel.cancelled() => break,
                () = &mut intake_ended => return Err(Fatal(INTAKE_STOPPED_MESSAGE.into())),
                Some(landed) = self.committing.next() => self.handle_commit_result(landed)?,
                Some(handed) = self.handed.recv() => self.handle_alert_batch(handed),
                event = self.events.recv() => match event {
                    Some(event) => self.handle_event(event),
                    None => break,
                },
                () = self.clock.sleep_until(due) => {}
            }
        }
        self.stop().await
    }

    pub(super) fn handle_event(&mut self, event: EngineEvent) {
        match event {
            EngineEvent::Input(cluster, Input::PreflightDone(mut found)) if !found.is_empty() => {
                let cell = self.slots.get(&cluster).map(|slot| slot.cell.clone());
                let alerts = &self.state.alerts;
                found.extend(
                    cell.map(|cell| alerts.check_alert_route(cell.inventory(), &cell.setup.rules)),
                );
                self.send_cell_input(&cluster, Input::PreflightDone(found));
            }
            EngineEvent::Input(cluster, input) => self.send_cell_input(&cluster, input),
            EngineEvent::Order(cluster, order, reply) => {
                if !self.slots.contains_key(&cluster) {
                    let missing = OperatorCommandError::NotFound(format!("cluster {cluster}"));
                    drop(reply.send(Err(missing.into())));
                    return;
                }
                let ticket = self.pending_replies.register(&cluster, reply);
                self.send_cell_input(&cluster, Input::OperatorCommand(ticket, order));
            }
            EngineEvent::Target(cluster, reply) => {
                if let Some(slot) = self.slots.get(&cluster) {
                    drop(reply.send(Arc::clone(&slot.target)));
                }
            }
            EngineEvent::Halt => self.halt_runs(),
            EngineEvent::Compacted(cluster, done) => self.handle_snapshot_result(&cluster, done),
            EngineEvent::Dropped(cluster, left) => self.handle_deletion_result(&cluster, left),
            EngineEvent::Reload(reload, added, foreign, done) => {
                self.reload(*reload, added, foreign);
                done.send(()).unwrap_or_default(); // The caller may have stopped waiting.
            }
        }
    }

    fn handle_alert_batch(&mut self, handed: AlertUpdateBatch) {
        self.state.feed.publish_alerts(&handed);
        let AlertUpdateBatch { cluster, alerts, forgotten, arrived } = handed;
        // Most alerts match no response, so do not wake the cell for them. A response that is added later still sees
        // them, because a reload sends all alerts to the cells again.
        if !forgotten.is_empty()
            || self.settings.rules.alerts_matching_by_name(&alerts).next().is_some()
        {
            self.send_cell_input(&cluster, Input::Alerts { alerts, forgotten, arrived });
        }
    }

    /// Queues an input for a cell and steps the cell, unless it has a pending commit.
    pub(super) fn send_cell_input(&mut self, cluster: &ClusterName, input: Input) {
        let Some(slot) = self.slots.get_mut(cluster) else { return };
        if let Some(why) = slot.stopped.clone() {
            // A stopped cell never handles the input, so fail any command that waits for it.
            self.pending_replies.fail_all_for_cluster(cluster, &why);
            return;
        }
        slot.push_input(input);
        self.advance_cell(cluster);
    }

    fn next_wake_time(&self) -> Time {
        let timer = self.timers.first().map(|(at, _)| *at);
        let own = self.sweep_due.min(self.compare_due);
        timer.map_or(own, |at| at.min(own))
    }

    /// Steps every cell whose timer has expired. Also checks for clock jumps, and starts the periodic removal of alerts
    /// and history that are past their retention.
    pub(super) fn handle_due_timers(&mut self) {
        if let Some(news) = self.clock.detect_jump() {
            tracing::warn!("{news}");
            for name in self.slots.keys().cloned().collect::<Vec<_>>() {
                self.send_cell_input(&name, Input::Skew(self.clock.skew()));
            }
        }
        let now = self.clock.now();
        self.compare_due = now.after(CLOCK_CHECK_INTERVAL);
        let due = self.timers.iter().take_while(|(at, _)| *at <= now);
        for (at, name) in due.cloned().collect::<Vec<_>>() {
            self.timers.remove(&(at, name.clone()));
            if let Some(slot) = self.slots.get_mut(&name) {
                slot.timer = None;
                slot.not_before.take_if(|at| *at <= now);
            }
            self.advance_cell(&name);
        }
        if self.sweep_due <= now {
            self.sweep_due = now.after(sweep_interval(&self.settings));
            let keep = self.settings.retention;
            // Keep alerts for at least the longest `stale_after`, since a response treats an alert as firing for that
            // long without a repeat.
            let counts = self.settings.rules.responses.values().map(|one| one.stale_after);
            self.intake.sweep(counts.fold(keep, Duration::max));
            let names: Vec<ClusterName> = self.slots.keys().cloned().collect();
            for name in names {
                self.send_cell_input(&name, Input::Sweep(now.before(keep)));
                self.delete_journal_entries(&name, Vec::new());
                self.snapshot_at_sweep(&name);
            }
        }
    }

    /// Steps a cell while it has work, up to `CONSECUTIVE_STEPS_MAX` times so that other cells get a turn.
    fn advance_cell(&mut self, name: &ClusterName) {
        for _ in 0..CONSECUTIVE_STEPS_MAX {
            if !self.step_cell_once(name) {
                return;
            }
        }
        self.set_timer(name);
    }

    /// Steps a cell once, if it is ready. Returns `true` if another step may follow immediately.
    fn step_cell_once(&mut self, name: &ClusterName) -> bool {
        let now = self.clock.now();
        let is_free = |slot: &&mut CellSlot| slot.committing.is_none() && slot.stopped.is_none();
        let Some(slot) = self.slots.get_mut(name).filter(is_free) else { return false };
        let is_due = slot.cell.wake_at.is_some_and(|wake| wake <= now);
        let is_blocked = slot.not_before.is_some_and(|at| at > now);
        if is_blocked || (slot.inbox.is_empty() && !is_due) {
            self.set_timer(name);
            return false;
        }
        let (inputs, target) = (slot.take_inputs(), slot.target.clone());
        let (cell, at) = (slot.cell.clone(), now.max(slot.last_at));
        // A step may ask the target for commands, and a start or reload brings a target that knows no members.
        target.set_discovered_members(&cell.state.discovered);
        match catch_unwind(AssertUnwindSafe(|| cell.step(&inputs, at))) {
            Ok(step) if step.records.is_empty() && step.last_known.is_none() => {
                self.apply_durable_step(name, UncommittedStep { step, inputs, at, target }, 0);
                return true;
            }
            Ok(step) => self.start_step_commit(name, UncommittedStep { step, inputs, at, target }),
            Err(_) => {
                self.stop_cell(name, "the engine panicked; this is a bug, restart quorate");
            }
        }
        false
    }

    /// Starts the commit of a cell step's records and observation.
    fn start_step_commit(&mut self, name: &ClusterName, committing: UncommittedStep) {
        let Some(slot) = self.slots.get_mut(name) else { return };
        let entries = committing.step.records.iter();
        let entries = entries.map(|record| NewEntry::from_record(record, committing.at));
        let entries: Vec<NewEntry> = match entries.collect::<Result<_, _>>() {
            Ok(entries) => entries,
            Err(error) => {
                let why = format!(
                    "a journal record failed validation: {}; restart quorate",
                    format_error_chain(&error)
                );
                self.stop_cell(name, &why);
                return;
            }
        };
        let mut batch = Batch::default();
        if !entries.is_empty() {
            batch.appends.push(Append {
                stream: StreamName::Cluster(name.clone()),
                expected_n: slot.cell.state.next_position,
                fence: slot.fence,
                entries,
            });
        }
        let observed = committing.step.last_known.as_ref();
        let body = observed.and_then(|row| serde_json::to_string(row.as_ref()).ok());
        batch.observed.extend(body.map(|body| ObservedRow { cluster: name.clone(), body }));
        slot.committing = Some(Box::new(committing));
        let (pending, name) = (self.journal.commit(batch), name.clone());
        self.committing.push(Box::pin(async move {
            let mut pending = pending;
            let result = (&mut pending).await;
            (name, result, pending)
        }));
    }

    /// Handles a commit's result: applies the step, schedules a retry, or stops the cell or the engine.
    pub(super) fn handle_commit_result(
        &mut self,
        (name, result, guard): CompletedCommit,
    ) -> Result<(), Fatal> {
        let Some(slot) = self.slots.get_mut(&name) else { return Ok(()) };
        if let Err(CommitError::Unknown(error)) = result {
            let unsettled = slot.to_uncertain_commit(error);
            let store = self.store.clone();
            self.committing.extend(unsettled.map(
                |unsettled| -> BoxFuture<'static, CompletedCommit> {
                    Box::pin(async move { (name, unsettled.read_back_outcome(store).await, guard) })
                },
            ));
            return Ok(());
        }
        let Some(committing) = slot.committing.take() else { return Ok(()) };
        let last_seq = match &result {
            Ok(committed) => Some(committed.last_seq),
            Err(CommitError::NotDurable(error) | CommitError::Unknown(error)) => {
                if let Some(hidden) = self.unwritten.try_admit_line(self.clock.now()) {
                    tracing::error!(cluster = %name, error = %format_error_chain(error), steps.more = hidden,
                        "cannot write to the journal; no action was taken");
                }
                None
            }
            Err(CommitError::Refused(error)) => {
                self.fail_uncommitted_commands(&committing.inputs, &result);
                let why = format!(
                    "the journal rejected a write: {}; restart quorate",
                    format_error_chain(error)
                );
                self.stop_cell(&name, &why);
                return Ok(());
            }
            Err(CommitError::Ended(error)) => return Err(Fatal(format_error_chain(error))),
        };
        if let Some(last_seq) = last_seq {
            self.apply_durable_step(&name, *committing, last_seq);
        } else {
            self.fail_uncommitted_commands(&committing.inputs, &result);
            if let Some(slot) = self.slots.get_mut(&name) {
                slot.requeue_inputs(committing.inputs);
                slot.not_before = Some(self.clock.now().after(COMMIT_RETRY_DELAY));
            }
        }
        drop(guard); // Memory matches the disk again, so the store may be healed.
        self.advance_cell(&name);
        Ok(())
    }

    /// Applies a durable step: publishes the cell's new state, reports its records and starts its effects.
    fn apply_durable_step(&mut self, name: &ClusterName, made: UncommittedStep, last_seq: u64) {
        let UncommittedStep { step, at, target, .. } = made;
        let Some(slot) = self.slots.get_mut(name) else { return };
        if !step.records.is_empty() {
            slot.tail += step.records.len() as u64;
            slot.last_at = at;
        }
        let before = std::mem::replace(&mut slot.cell, Arc::new(step.next));
        let (incidents, runs) = &step.expired;
        let mut dropped = before.state.record_positions(incidents, runs);
        dropped.extend(before.state.pruned_health_positions(&slot.cell.state));
        let cell = slot.cell.clone();
        target.set_discovered_members(&cell.state.discovered);
        slot.cell_cancel.set_urgent(cell.has_open_incident_or_run());
        let (cell_cancel, last) = (slot.cell_cancel.clone(), slot.last);
        self.state.index_records(name, &step.records);
        self.state.remove_from_index(&step.expired);
        self.state.publish(&cell);
        self.state.feed.publish_records(name, &step.records, at, last_seq);
        self.narrator.report(&before, &cell, &step.records, &step.telemetry, at);
        let notices = notices::notices_for_records(&before, &cell, &step.records, at);
        self.performer.notify(name, &target, notices, &cell_cancel);
        self.performer.publish_recovery_status(Some(&before), &cell, &target, &cell_cancel);
        if !dropped.is_empty() {
            self.delete_journal_entries(name, dropped);
        }
        self.snapshot_if_tail_long(name);
        let mut unbegun = Vec::new();
        for effect in step.effects {
            match effect {
                Effect::Answer(ticket, result) => {
                    self.pending_replies.send_reply(ticket, result.map_err(Into::into));
                }
                Effect::FetchAlerts if !self.stopping => {
                    self.performer.spawn_alert_reconcile(
                        &cell,
                        &target,
                        &self.intake,
                        &cell_cancel,
                    );
                }
                effect if !self.stopping => {
                    self.performer.perform(name, &cell, &target, effect, (&cell_cancel, last));
                }
                Effect::Call(wanted) => unbegun.extend(effects::calls::not_started_input(*wanted)),
                _ => {}
            }
        }
        if let Some(slot) = self.slots.get_mut(name) {
            slot.inbox.extend(unbegun);
        }
        self.set_timer(name);
    }

    fn fail_uncommitted_commands(
        &mut self,
        inputs: &[Input],
        result: &Result<Committed, CommitError>,
    ) {
        let Err(error) = result else { return };
        for input in inputs {
            if let Input::OperatorCommand(ticket, _)
            | Input::AddressProbed(PendingAttestation { ticket, .. }, _) = input
            {
                let store = CommandError::Store(error.to_string());
                self.pending_replies.send_reply(*ticket, Err(store));
            }
        }
    }

    /// Stops one cell that cannot continue, and publishes the reason. Other cells are unaffected.
    fn stop_cell(&mut self, name: &ClusterName, why: &str) {
        let Some(slot) = self.slots.get_mut(name) else { return };
        tracing::error!(cluster = %name, "stopped managing this cluster: {why}");
        slot.stopped = Some(why.to_owned());
        slot.cell_cancel.cancel();
        self.state.record_stopped_cell(name, why);
        slot.inbox.clear();
        self.pending_replies.fail_all_for_cluster(name, why);
        self.set_timer(name);
    }

    pub(super) fn set_timer(&mut self, name: &ClusterName) {
        let Some(slot) = self.slots.get_mut(name) else { return };
        let wake = if slot.inbox.is_empty() { slot.cell.wake_at } else { Some(slot.last_at) };
        let due = match (slot.not_before, wake) {
            (Some(held), Some(wake)) => Some(held.max(wake)),
            (Some(held), None) => Some(held),
            (None, wake) => wake,
        };
        let due = due.filter(|_| slot.committing.is_none() && slot.stopped.is_none());
        if slot.timer == due {
            return;
        }
        if let Some(old) = slot.timer.take() {
            self.timers.remove(&(old, name.clone()));
        }
        if let Some(due) = due {
            self.timers.insert((due, name.clone()));
            slot.timer = Some(due);
        }
    }
}

/// Accessors for tests and metrics.
impl Engine {
    /// The last durable state of a cluster's cell.
    pub fn cell(&self, name: &ClusterName) -> Option<&Arc<Cell>> {
        self.slots.get(name).map(|slot| &slot.cell)
    }
}
