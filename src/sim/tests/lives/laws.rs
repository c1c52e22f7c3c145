//! The invariants that are checked after every commit and before every action.

use std::{collections::BTreeMap, time::Duration};

use super::report::Report;
use quorate_domain::{
    base::{id::RunId, time::Time},
    cell::{
        CellTransition,
        effect::{ActionCallRequest, CallSite},
        problems::ProblemKind,
    },
    incident::{IncidentEvent, IncidentOutcome, backoff::Ledger},
    journal::{cluster::ClusterState, record::Record},
    rules::{
        action::{ActionSpec, OnResume},
        response::Impact,
    },
    run::{
        event::{CleanupList, Outcome, RunEvent},
        state::{Run, StepStatus},
    },
};

/// Once a cluster has had a leader for longer than this, quorate must have noticed. Starting a run or passing the point
/// of no return is then a violation. The limit is safe because a cluster with an open incident or run is probed at
/// least this often, and passing the point of no return needs a probe at most 5 s old.
const HEALTHY_OBSERVED_WITHIN: Duration = Duration::from_secs(15);
/// More state transitions of a cell per second than this count as a busy loop. A run causes a few dozen in its busiest
/// second.
const STEPS_PER_SECOND_MAX: u32 = 200;
/// A probe that ends this long after a fault began has seen it, however slow the probe was.
const FAULT_SEEN_WITHIN: Duration = Duration::from_mins(2);

/// The state needed to check one cluster's invariants.
#[derive(Debug, Default)]
pub(super) struct InvariantChecker {
    /// How often each attempt of an action was started, to detect unsafe repeats. The key is the run, the call site,
    /// the step's position in execution order and the attempt number. A step that starts over gets a new position, and
    /// so a new key.
    begun: BTreeMap<(RunId, CallSite, usize, u32), u32>,
    /// The durable state when the last process ended.
    ended: Option<ClusterState>,
    /// The highest revision on any member since the last permitted data loss.
    best: Option<i64>,
    /// The start of the current one-second window, whose steps `steps` counts.
    second: Time,
    steps: u32,
    /// Since when, in true time, the cluster has lacked a leader or a serving member without a break.
    faulty_since: Option<Time>,
}

impl InvariantChecker {
    /// Counts a cell step, and fails if the cell is in a busy loop.
    pub(super) fn check_step_rate(&mut self, now: Time) -> Result<(), String> {
        if now.since(self.second) >= Duration::from_secs(1) {
            (self.second, self.steps) = (now, 0);
        }
        self.steps += 1;
        if self.steps > STEPS_PER_SECOND_MAX {
            return Err(format!("a cell spins: {} steps in a second", self.steps));
        }
        Ok(())
    }

    /// Notes whether the modelled cluster has a leader and all its members.
    pub(super) fn record_health(&mut self, is_whole: bool, now: Time) {
        self.faulty_since = (!is_whole).then(|| self.faulty_since.unwrap_or(now));
    }

    /// Checks that no status can say "No action is needed" about a fault that probes have seen. Only an empty list of
    /// problems prints that. `now` is on quorate's clock, which is `ahead` of the true time by so many milliseconds.
    pub(super) fn check_problems(
        &self,
        step: &CellTransition,
        now: Time,
        ahead: i64,
    ) -> Result<(), String> {
        let cell = &step.next;
        let Some(look) = cell.last_observation() else { return Ok(()) };
        let probed = Time(look.evidence.at.0 - ahead);
        let has_lasted =
            self.faulty_since.is_some_and(|since| probed.since(since) >= FAULT_SEEN_WITHIN);
        if look.judgement.is_healthy() && !has_lasted {
            return Ok(());
        }
        let problems = cell.problems(now);
        let Some(first) = problems.first().filter(|first| first.impact != Impact::Upkeep) else {
            return Err(format!("a fault is not listed as a problem: {}", look.judgement.reason));
        };
        if look.judgement.lacks_quorum() && first.impact != Impact::Outage {
            return Err(format!("a lost quorum is not listed as an outage: {}", first.summary));
        }
        // Next steps are costly, so check them only when something has changed.
        if !step.records.is_empty()
            && first.kind != ProblemKind::RecoveryCheck
            && quorate_explain::next::next_step(cell, first, now).instructions.is_empty()
        {
            return Err(format!("a problem has no next step: {}", first.summary));
        }
        Ok(())
    }

    /// Forgets the highest revision seen, so that a data loss is not reported as a violation. For losses that an
    /// external fault or an operator's attestation causes.
    pub(super) fn permit_data_loss(&mut self) {
        self.best = None;
    }

    /// Remembers the durable state of a process that has ended.
    pub(super) fn record_final_state(&mut self, state: &ClusterState) {
        self.ended = Some(state.clone());
    }

    /// Checks that replaying the journal gave the state that the previous process ended with.
    pub(super) fn check_replayed_state(&mut self, after: &ClusterState) -> Result<(), String> {
        let Some(before) = self.ended.take() else { return Ok(()) };
        if before == *after {
            return Ok(());
        }
        let (before, after) = (format!("{before:?}"), format!("{after:?}"));
        let same = before.bytes().zip(after.bytes()).take_while(|(a, b)| a == b).count();
        let around =
            |text: &str| text.chars().skip(same.saturating_sub(80)).take(240).collect::<String>();
        let (before, after) = (around(&before), around(&after));
        Err(format!("a restart folds another history:\n {after}\nnot\n {before}"))
    }

    /// Checks an action before it starts: its record is durable, and it is not repeated unless that is safe.
    pub(super) fn check_action_start(
        &mut self,
        wanted: &ActionCallRequest,
        state: Option<&ClusterState>,
        spec: Option<&ActionSpec>,
    ) -> Result<(), String> {
        let what = format!("{} at {:?}", wanted.call.action, wanted.key.place);
        let run = state.and_then(|state| state.runs.get(&wanted.key.run));
        let run = run.ok_or_else(|| format!("{what}: no run is known"))?;
        let standing = match &wanted.key.place {
            CallSite::Step(path) => run.steps.get(path),
            CallSite::Entry(key) => run.cleanup_entries.get(key),
            CallSite::Reading(..) if spec.is_some_and(|spec| !spec.changes.affects_cluster()) => {
                return Ok(());
            }
            CallSite::Reading(..) => None,
        };
        let standing = standing.ok_or_else(|| format!("{what}: begun without its record"))?;
        if standing.status != StepStatus::Started {
            return Err(format!("{what}: begun although it stands at {:?}", standing.status));
        }
        if is_undo(&wanted.key.place) && run.point_of_no_return.is_some() {
            return Err(format!("{what}: taken back behind the point of no return"));
        }
        // A step that starts over after an operator's `resume` counts as a different call.
        let key = (run.id, wanted.key.place.clone(), standing.order, standing.attempts);
        let count = self.begun.entry(key).or_default();
        *count += 1;
        if *count > 1 && spec.is_none_or(|spec| spec.on_resume != OnResume::Rerun) {
            return Err(format!("{what}: begun {count} times in one try"));
        }
        Ok(())
    }

    /// If `record` is an operator's `resume`, forgets that the rollback and cleanup actions that it retries were
    /// started. The last of them runs again under its old key in `begun`, and would otherwise be reported as an unsafe
    /// repeat.
    pub(super) fn reset_counts_on_resume(&mut self, record: &Record) {
        let Record::Run(record) = record else { return };
        let RunEvent::RunResumed { retry, .. } = &record.event else { return };
        let is_named =
            |place: &CallSite| matches!(place, CallSite::Entry(key) if retry.contains(&key.step));
        self.begun.retain(|(run, place, ..), _| *run != record.run || !is_named(place));
    }

    /// Checks the invariants on the records that one transition of a cell has committed, and counts them in the report.
    pub(super) fn check_durable_step(
        before: Option<&ClusterState>,
        step: &CellTransition,
        led_since: Option<Time>,
        now: Time,
        report: &mut Report,
    ) -> Result<(), String> {
        let next = &step.next.state;
        let is_seen_well =
            led_since.is_some_and(|since| now.since(since) > HEALTHY_OBSERVED_WITHIN);
        for record in &step.records {
            match record {
                Record::Run(record) => {
                    let run = next.runs.get(&record.run);
                    // Exempt a run that was already past its point of no return from the check against repairing a
                    // healthy cluster. When it retries a step, it may have made the cluster healthy itself.
                    let known = before.and_then(|before| before.runs.get(&record.run));
                    let was_past = known.is_some_and(|run| run.point_of_no_return.is_some());
                    check_run_event(run, &record.event, is_seen_well && !was_past, report)?;
                }
                Record::Incident(record) => check_incident_event(&record.event, report)?,
                _ => {}
            }
        }
        // These clusters have no nodes, so every run that takes a lock repairs etcd, and such runs are never open together.
        let open = next.open_runs().filter(|run| !run.plan.scope.locks.is_empty()).count();
        if !step.records.is_empty() && open > 1 {
            return Err(format!("{open} repairs of etcd at once"));
        }
        let attempts =
            |state: &ClusterState| state.ledgers.values().map(Ledger::total_attempts).sum::<u64>();
        if before.is_some_and(|before| attempts(before) > attempts(next)) {
            return Err("attempts were forgotten".into());
        }
        Ok(())
    }

    /// Checks that the highest revision on any member has not decreased.
    pub(super) fn check_revision_retained(&mut self, best: Option<i64>) -> Result<(), String> {
        if let (Some(before), Some(now)) = (self.best, best)
            && now < before
        {
            return Err(format!("the best data was at revision {before} and is at {now}"));
        }
        self.best = best;
        Ok(())
    }
}

fn is_undo(place: &CallSite) -> bool {
    matches!(place, CallSite::Entry(key) if key.list == CleanupList::Undo)
}

fn check_run_event(
    run: Option<&Run>,
    event: &RunEvent,
    is_seen_well: bool,
    report: &mut Report,
) -> Result<(), String> {
    let is_past = run.is_some_and(|run| run.point_of_no_return.is_some());
    match event {
        RunEvent::RunStarted { .. } if is_seen_well => {
            return Err("a run begins on a cluster that is well".into());
        }
        RunEvent::StepStarted { irreversible: true, .. } if is_seen_well => {
            return Err("the point of no return on a cluster that is well".into());
        }
        RunEvent::UnwindStarted { undo: true, .. } if is_past => {
            return Err("a way back behind the point of no return".into());
        }
        RunEvent::EntryStarted { entry, .. } if is_past && entry.list == CleanupList::Undo => {
            return Err("an undo behind the point of no return".into());
        }
        RunEvent::RunStarted { .. } => report.runs += 1,
        RunEvent::RunParked { .. } => report.parked += 1,
        RunEvent::RunFinished { outcome: Outcome::Succeeded, .. } => {
            report.rebuilt += u64::from(is_past);
        }
        RunEvent::RunFinished { outcome: Outcome::Undone, .. } => report.undone += 1,
        _ => {}
    }
    Ok(())
}

fn check_incident_event(event: &IncidentEvent, report: &mut Report) -> Result<(), String> {
    match event {
        IncidentEvent::Decided { action, reason: None, .. } if action != "run" => {
            Err(format!("{action} without a reason"))
        }
        IncidentEvent::IncidentOpened { .. } => {
            report.incidents += 1;
            Ok(())
        }
        IncidentEvent::IncidentClosed { outcome: IncidentOutcome::Recovered, .. } => {
            report.recovered += 1;
            Ok(())
        }
        _ => Ok(()),
    }
}
