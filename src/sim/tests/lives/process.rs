//! The simulated quorate process: starting and killing it, and stepping and committing its cells.

use std::{sync::Arc, time::Duration};

use super::{
    super::world::call_subject,
    faults::{ArmedFaults, Fault},
    laws::InvariantChecker,
    life::{
        FaultSimulation, OperatorResumeCount, PendingSimCommit, SIMULATION_START, SimClusterSlot,
        SimEvent, SimJournalRecord,
    },
    report::InjectedEngineBug,
    script::CommitFailureMode,
};
use quorate_domain::{
    base::time::Time,
    cell::{Cell, CellConfig, CellTransition, CommandRenderer, effect::Effect, input::Input},
    inventory::Cluster,
    journal::{
        cluster::ClusterState,
        record::{Record, VERSION},
    },
    rules::{Rules, action::Call},
    run::listing::ListedCommand,
};
use quorate_targets::dispatch::catalogue::catalogue;

/// The delay before a cell step is retried after its commit failed.
const COMMIT_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The most inputs in one step.
const INPUTS_MAX: usize = 256;

#[derive(Debug)]
struct SimCommandDescriber;

impl CommandRenderer for SimCommandDescriber {
    fn commands(&self, call: &Call) -> Vec<ListedCommand> {
        vec![format!("{} {}", call.action, call_subject(call)).into()]
    }
}

/// Builds the configuration and rules for a cluster's cell.
pub(super) fn build_cell_setup(
    cluster: Cluster,
    rules: &Arc<Rules>,
    look_every: Duration,
) -> Arc<CellConfig> {
    Arc::new(CellConfig {
        cluster: Arc::new(cluster),
        rules: Arc::clone(rules),
        catalogue: catalogue(),
        commands: Arc::new(SimCommandDescriber),
        probe_interval: look_every,
        store_on_target: false,
        is_removed_from_inventory: false,
    })
}

impl SimClusterSlot {
    pub(super) fn new(setup: Arc<CellConfig>, world: super::super::world::SimClusterModel) -> Self {
        Self {
            world,
            setup,
            journal: Vec::new(),
            observed: None,
            cell: None,
            inbox: std::collections::VecDeque::new(),
            committing: None,
            not_before: None,
            timer: None,
            last_at: SIMULATION_START,
            hurts: ArmedFaults::default(),
            kills: ArmedFaults::default(),
            is_helped: false,
            troubled: None,
            struck_in: None,
            urgent_in: None,
            wrongs: std::collections::BTreeMap::new(),
            busy: std::collections::BTreeMap::new(),
            led_since: Some(SIMULATION_START),
            laws: InvariantChecker::default(),
            patience: OperatorResumeCount::default(),
        }
    }

    /// Replays the journal into a cluster state.
    fn replay_journal(&self) -> Result<ClusterState, String> {
        let mut state = ClusterState::default();
        for kept in &self.journal {
            let record = Record::decode(kept.kind, VERSION, &kept.body);
            let record =
                record.map_err(|error| format!("a start cannot read {kept:?}: {error}"))?;
            let legal = state.apply(&record, kept.at);
            legal.map_err(|error| format!("a start cannot fold {kept:?}: {error}"))?;
        }
        Ok(state)
    }
}

impl FaultSimulation {
    /// Starts a process, which replays the journals and resends the stored alerts.
    pub(super) fn start_process(&mut self) -> Result<(), String> {
        self.process += 1;
        self.is_up = true;
        let last = self.slots.iter().map(|slot| slot.last_at).max().unwrap_or(SIMULATION_START);
        let wall = Time(self.now.0 + self.wall);
        let ahead = wall.max(last).0 - self.now.0;
        if self.wall != 0 && ahead != self.ahead {
            *self.report.faults.entry(Fault::ClockJump).or_default() += 1;
        }
        self.ahead = ahead;
        let now = self.quorate_clock_time();
        self.intake.reload_stored_alerts(now)?;
        for at in 0..self.slots.len() {
            let seed = self.dice.next();
            let slot = &mut self.slots[at];
            if self.sabotage == InjectedEngineBug::ForgetsRecords && !slot.journal.is_empty() {
                slot.journal.pop();
            }
            let state = slot.replay_journal()?;
            slot.laws.check_replayed_state(&state)?;
            let (setup, observed) = (slot.setup.clone(), slot.observed.clone());
            slot.cell = Some(Cell::new(setup, state, observed, seed, now.max(slot.last_at)));
            (slot.committing, slot.not_before, slot.timer) = (None, None, None);
            slot.inbox.clear();
            slot.inbox.push_back(Input::Started);
            let alerts = self.intake.cluster_alerts(at);
            if !alerts.is_empty() && self.sabotage != InjectedEngineBug::ForgetsAlerts {
                slot.inbox.push_back(Input::Alerts { alerts, forgotten: Vec::new(), arrived: now });
            }
        }
        // Step the cells only after all exist, because a kill at one cell's first commit ends all of them.
        (0..self.slots.len()).try_for_each(|at| self.advance_cell(at))
    }

    /// Kills the process, regardless of pending work, and schedules a restart after `down`.
    pub(super) fn kill_process(&mut self, down: Duration) {
        if !self.is_up {
            return;
        }
        self.report.kills += 1;
        self.is_up = false;
        for slot in &mut self.slots {
            let cell = slot.cell.take();
            let committing = slot.committing.take();
            let is_kept = |one: &PendingSimCommit| {
                matches!(one.hurt, None | Some(CommitFailureMode::UnknownThere))
            };
            let kept = committing.filter(is_kept).map(|one| one.step.next.state);
            if let Some(state) = kept.or_else(|| cell.map(|cell| cell.state)) {
                slot.laws.record_final_state(&state);
            }
            slot.inbox.clear();
        }
        self.schedule_event(self.now.after(down), SimEvent::Start(self.process));
    }

    /// Queues an input for a cell and steps the cell, unless it has a pending commit.
    pub(super) fn queue_cell_input(&mut self, at: usize, input: Input) -> Result<(), String> {
        self.slots[at].inbox.push_back(input);
        self.advance_cell(at)
    }

    /// Steps a cell until it has no work or must wait for a commit.
    pub(super) fn advance_cell(&mut self, at: usize) -> Result<(), String> {
        loop {
            let (now, hour) = (self.quorate_clock_time(), self.elapsed_hours());
            let slot = &mut self.slots[at];
            let Some(cell) = slot.cell.as_ref().filter(|_| slot.committing.is_none()) else {
                return Ok(());
            };
            slot.not_before.take_if(|held| *held <= now);
            let is_due = cell.wake_at.is_some_and(|wake| wake <= now);
            if slot.not_before.is_some() || (slot.inbox.is_empty() && !is_due) {
                self.set_cell_timer(at);
                return Ok(());
            }
            let count = slot.inbox.len().min(INPUTS_MAX);
            let inputs: Vec<Input> = slot.inbox.drain(..count).collect();
            let when = now.max(slot.last_at);
            let step = cell.step(&inputs, when);
            self.report.steps += 1;
            if step.next.has_open_incident_or_run() && slot.urgent_in.replace(hour) != Some(hour) {
                self.report.urgent_hours += 1;
            }
            slot.laws.check_step_rate(self.now)?;
            if step.records.is_empty() && step.last_known.is_none() {
                self.adopt_committed_step(at, step, when)?;
            } else {
                return self
                    .begin_commit(at, PendingSimCommit { step, inputs, at: when, hurt: None });
            }
        }
    }

    fn set_cell_timer(&mut self, at: usize) {
        let slot = &self.slots[at];
        let wake = slot.cell.as_ref().and_then(|cell| cell.wake_at);
        let wake = if slot.inbox.is_empty() { wake } else { Some(slot.last_at) };
        let due = wake.map(|wake| slot.not_before.map_or(wake, |held| held.max(wake)));
        if let Some(due) = due {
            // Convert from quorate's clock to the true time.
            let due = Time(due.0 - self.ahead).max(self.now);
            if self.slots[at].timer.replace(due) != Some(due) {
                self.schedule_event(due, SimEvent::Wake(self.process, at));
            }
        }
    }

    /// Handles a cell's timer, unless the timer has been rescheduled.
    pub(super) fn handle_cell_timer(&mut self, at: usize) -> Result<(), String> {
        if self.slots[at].timer.take_if(|due| *due <= self.now).is_none() {
            return Ok(());
        }
        self.advance_cell(at)
    }

    fn begin_commit(&mut self, at: usize, committing: PendingSimCommit) -> Result<(), String> {
        let has_records = !committing.step.records.is_empty();
        if has_records && let Some((is_durable, down)) = self.slots[at].kills.next_due_fault() {
            self.count_fault(
                at,
                if is_durable { Fault::KillAfterCommit } else { Fault::KillBeforeCommit },
            );
            let hurt = if is_durable { None } else { Some(CommitFailureMode::NotDurable) };
            if is_durable {
                self.persist_step(at, &committing)?;
            }
            self.slots[at].committing = Some(PendingSimCommit { hurt, ..committing });
            self.kill_process(down);
            return Ok(());
        }
        if self.sabotage == InjectedEngineBug::ActsBeforeCommit {
            for effect in &committing.step.effects {
                self.start_effect(at, effect.clone())?;
            }
        }
        let hurt = if has_records { self.slots[at].hurts.next_due_fault() } else { None };
        if let Some(hurt) = hurt {
            self.count_fault(at, Fault::from_commit_failure(hurt));
        }
        if matches!(hurt, None | Some(CommitFailureMode::UnknownThere)) {
            self.persist_step(at, &committing)?;
        }
        self.slots[at].committing = Some(PendingSimCommit { hurt, ..committing });
        let sync = Duration::from_millis(1 + self.dice.below(20));
        self.schedule_event(self.now.after(sync), SimEvent::Landed(self.process, at));
        Ok(())
    }

    /// Makes a step durable and checks its invariants.
    fn persist_step(&mut self, at: usize, committing: &PendingSimCommit) -> Result<(), String> {
        let slot = &mut self.slots[at];
        for record in &committing.step.records {
            let body = record.encode().map_err(|error| format!("{error}: {record:?}"))?;
            slot.journal.push(SimJournalRecord { kind: record.kind(), body, at: committing.at });
            slot.last_at = committing.at;
            slot.laws.reset_counts_on_resume(record);
            self.report.records += 1;
        }
        if let Some(observed) = &committing.step.last_known {
            slot.observed = Some(observed.as_ref().clone());
        }
        slot.laws.check_problems(&committing.step, committing.at, self.ahead)?;
        let before = slot.cell.as_ref().map(|cell| &cell.state);
        let led_since = slot.led_since;
        InvariantChecker::check_durable_step(
            before,
            &committing.step,
            led_since,
            self.now,
            &mut self.report,
        )
    }

    /// Handles the result of a cell's commit.
    pub(super) fn handle_commit_result(&mut self, at: usize) -> Result<(), String> {
        let Some(committing) = self.slots[at].committing.take() else { return Ok(()) };
        match committing.hurt {
            // When a commit's outcome is unknown, the real engine reads the journal to find out. So a commit that was
            // written but not confirmed (`UnknownThere`) counts as a success.
            None | Some(CommitFailureMode::UnknownThere) => {
                self.adopt_committed_step(at, committing.step, committing.at)?;
            }
            Some(CommitFailureMode::NotDurable | CommitFailureMode::UnknownGone) => {
                let held = self.quorate_clock_time().after(COMMIT_RETRY_DELAY);
                let slot = &mut self.slots[at];
                for input in committing.inputs.into_iter().rev() {
                    if !matches!(input, Input::OperatorCommand(..)) {
                        slot.inbox.push_front(input);
                    }
                }
                slot.not_before = Some(held);
            }
        }
        self.advance_cell(at)
    }

    fn adopt_committed_step(
        &mut self,
        at: usize,
        step: CellTransition,
        when: Time,
    ) -> Result<(), String> {
        let slot = &mut self.slots[at];
        if !step.records.is_empty() {
            slot.last_at = slot.last_at.max(when);
        }
        slot.cell = Some(step.next);
        if self.sabotage == InjectedEngineBug::ActsBeforeCommit && !step.records.is_empty() {
            return Ok(()); // The injected bug has already started the effects.
        }
        for effect in step.effects {
            if let Effect::Answer(..) = effect {
                continue;
            }
            self.start_effect(at, effect)?;
        }
        Ok(())
    }
}
