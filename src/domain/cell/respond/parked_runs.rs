//! Handles a parked run that blocks the repair of a lost quorum.
//!
//! A parked run keeps its locks until an operator acts, which may take hours. If it only repairs one
//! member, quorate tries once to roll it back, or runs its `finally` actions if it is past the point of no return. A
//! run that parks again, was started manually or may have destroyed data is never ended automatically. The decision
//! then names it and says how to end it.
//!
//! A run that is adding a member can neither continue nor roll back without a quorum, so it is abandoned: a cleanup
//! entry that fails does not park it again. Its member is masked or configured to join, and does not vote.

use std::time::Duration;

use super::{IncidentHandler, preemption::touches_etcd, quarantine::inhibition_reason};
use crate::{
    base::id::{EtcdId, RunId},
    cell::Cell,
    etcd::probe::observation::Observation,
    journal::record::Record,
    rules::{
        action::{ErrorKind, Failure},
        playbook::{
            model::{DestructionLevel, StepKind},
            traits::ActionTraits,
        },
    },
    run::{
        event::{Outcome, RunEvent, RunRecord},
        parking,
        path::Path,
        state::{Run, StepRun, StepStatus, Unwind},
    },
};

/// How long quorum must be lost before a parked run is ended. This matches the wait before a rebuild.
const MIN_QUORUM_LOSS_DURATION: Duration = Duration::from_mins(1);

impl Cell {
    /// A message that names the parked run which blocks the repair of a lost quorum, and the commands to abandon or
    /// resume it. `None` if no parked run blocks that repair, or if quorate will end the run without an operator.
    pub(in crate::cell) fn blocking_run_advice(&self, probe: &Observation) -> Option<String> {
        let mut runs = self.state.open_runs().filter(|_| probe.judgement.lacks_quorum());
        let run = runs.find(|run| run.parked.is_some() && self.blocks_quorum_repair(run))?;
        if self.may_end_without_operator(run, probe)
            && (may_roll_back_automatically(run) || self.affects_only_non_voters(run, probe))
        {
            return None;
        }
        if run.incident.is_some() && self.is_preemptible_run(run) && !touches_etcd(self, run) {
            return None;
        }
        let (id, cluster) = (run.id.short(), self.name());
        let abandon_effect = if run.point_of_no_return.is_none() {
            "to roll it back"
        } else {
            "to end it after its cleanup steps"
        };
        Some(format!(
            "{cluster} has no quorum, and cannot be repaired while {id} is parked. Run `quorate abandon {id} --reason \
             '…'` {abandon_effect}, or `quorate resume {id} --reason '…'` to continue it."
        ))
    }

    /// Whether quorate may end a run without an operator: a response started it, and a quorum repair outranks it.
    fn may_end_without_operator(&self, run: &Run, probe: &Observation) -> bool {
        run.incident.is_some()
            && self.is_preemptible_run(run)
            && !self.setup.is_removed_from_inventory
            && self.foreign_claim(probe).is_none()
    }

    /// Whether a run is working only on non-voters, with no unfinished change to anything else.
    pub(in crate::cell) fn affects_only_non_voters(&self, run: &Run, probe: &Observation) -> bool {
        if self.subject_of_run(run).about.is_repaired_through_kubernetes()
            || run.unwind.as_ref().is_some_and(Unwind::is_abandoned)
        {
            return false;
        }
        let pending_cleanup = parking::pending_cleanup_entries(run);
        let mut works_on_non_voter = false;
        for (path, step_run, traits) in started_mutating_steps(run) {
            let is_unfinished = !matches!(
                step_run.status,
                StepStatus::Done { .. } | StepStatus::Disproved | StepStatus::Skipped
            ) || pending_cleanup.iter().any(|(key, _)| key.step == *path);
            let was_list_read_since =
                self.probes.last_known.as_deref().is_some_and(|list| list.at >= step_run.at);
            match traits.member_argument(&step_run.args) {
                Some(member) if !counts_as_voter(run, probe, member) => {
                    works_on_non_voter |= is_unfinished || run.unwind.is_none();
                }
                // A change that names no member may have promoted a learner. Until the member list is read again, it is
                // unknown which members are voters.
                None if !traits.has_no_rollback && !was_list_read_since => return false,
                Some(_) | None if is_unfinished => return false,
                Some(_) | None => {}
            }
        }
        works_on_non_voter
    }
}

/// The started steps that change the cluster.
fn started_mutating_steps(run: &Run) -> impl Iterator<Item = (&Path, &StepRun, &ActionTraits)> {
    run.steps.iter().filter_map(|(path, step_run)| {
        let StepKind::Action(call) = &run.plan.step(path)?.kind else { return None };
        (step_run.started && call.traits.changes.affects_cluster()).then_some((
            path,
            step_run,
            &call.traits,
        ))
    })
}

/// Whether a member is a voter in the last member list, and the run has not removed it. An unknown member counts as a
/// voter.
fn counts_as_voter(run: &Run, probe: &Observation, member: &str) -> bool {
    let Some(state) = probe.judgement.members.get(member) else { return true };
    let is_removed = state.id.is_some_and(|id| {
        started_mutating_steps(run).any(|(_, step_run, traits)| {
            traits.has_no_rollback
                && step_run.output().is_some()
                && step_run.args["id"].as_str().and_then(EtcdId::parse) == Some(id)
        })
    });
    state.voter && !is_removed
}

/// Whether a parked run can be rolled back without an operator's check.
fn may_roll_back_automatically(run: &Run) -> bool {
    // Only an operator can tell the outcome of a step in doubt.
    let mut stages =
        run.steps.values().chain(run.cleanup_entries.values()).map(|step_run| &step_run.status);
    run.parked.is_some()
        && !stages.any(|stage| matches!(stage, StepStatus::Doubted { .. }))
        && (run.unwind.is_none() || is_stuck_only_on_start(run))
}

/// Whether the rollback is stuck only on starting a member. Abandoning it leaves that member down with its data, as
/// after a crash.
fn is_stuck_only_on_start(run: &Run) -> bool {
    let pending_cleanup = parking::pending_cleanup_entries(run);
    run.plan.destroys == DestructionLevel::Nothing
        && run.unwind.as_ref().is_some_and(|unwind| !unwind.is_abandoned())
        && !pending_cleanup.is_empty()
        && pending_cleanup.iter().all(|(_, entry)| entry.call.traits.returns_member_to_service)
}

impl IncidentHandler<'_> {
    /// Abandons a parked run that needs no operator and only waits for an API server or a dead host. Repairing those
    /// may take another run, which this one may be blocking.
    fn abandon_needlessly_parked_run(&mut self, id: RunId) {
        let run = self.draft.cell.state.runs.get(&id);
        let Some(run) = run.filter(|run| self.draft.cell.is_parked_needlessly(run, self.draft.now))
        else {
            return;
        };
        let why = "quorate abandoned the parked run, because it needs no operator and would block other repairs. It had \
             parked";
        let cause = run.parked.as_ref().map_or("", |parked| &parked.why);
        let is_done = parking::is_parked_on_final_cleanup(run);
        let done = if is_done { "All steps completed, and their changes are kept. " } else { "" };
        let failure = Failure::new(ErrorKind::Unavailable, format!("{done}{why}: {cause}"));
        let undo = run.point_of_no_return.is_none() && !is_done;
        let event = RunEvent::UnwindStarted {
            outcome: Outcome::Abandoned,
            failure,
            undo,
            stop: None,
            abandoned: None,
        };
        self.draft.apply_record(Record::Run(RunRecord { run: run.id, event }));
    }

    /// Parks a node repair that is past its point of no return and keeps a quorum repair waiting. It cannot finish
    /// without the API server. A machine that it has switched off stays off.
    fn park_preempted_node_run(&mut self) {
        let (cell, now) = (&self.draft.cell, self.draft.now);
        let run = cell.state.open_runs().find(|run| {
            run.is_active()
                && run.point_of_no_return.is_some()
                && run.unwind.is_none()
                && run.steps.values().all(|step_run| step_run.status != StepStatus::Started)
                && cell.subject_of_run(run).about.is_repaired_through_kubernetes()
                && cell.blocks_quorum_repair(run)
                && !touches_etcd(cell, run)
                && cell.preemption_reason(run, now).is_some()
        });
        let Some(run) = run else { return };
        let why =
            "It cannot continue without the API server. Check its node, whose machine may be off"
                .into();
        let event =
            RunEvent::RunParked { why, pending_cleanup: parking::pending_cleanup_lines(run) };
        self.draft.apply_record(Record::Run(RunRecord { run: run.id, event }));
    }

    /// Ends the runs that block other repairs and need no operator.
    pub(super) fn end_runs_blocking_repairs(&mut self) {
        self.park_preempted_node_run();
        let parked = self.draft.cell.state.open_runs().filter(|run| run.parked.is_some());
        for id in parked.map(|run| run.id).collect::<Vec<_>>() {
            self.abandon_needlessly_parked_run(id);
            self.abandon_preempted_run(id);
        }
        self.end_run_blocking_quorum_repair();
    }

    /// Ends a less important run once quorum has been lost for `MIN_QUORUM_LOSS_DURATION`. Does nothing during a pause
    /// or maintenance window, when operators may be at work. Also tracks since when quorum is lost.
    fn end_run_blocking_quorum_repair(&mut self) {
        let Some(probe) = self.draft.cell.probes.observation.clone() else { return };
        if !probe.judgement.lacks_quorum() {
            self.draft.cell.probes.without_quorum_since = None;
            return;
        }
        let since = *self.draft.cell.probes.without_quorum_since.get_or_insert(self.draft.now);
        let cell = &self.draft.cell;
        let run = cell.state.open_runs().find(|run| {
            cell.blocks_quorum_repair(run) && cell.may_end_without_operator(run, &probe)
        });
        let Some(run) = run.filter(|run| {
            may_roll_back_automatically(run) || self.draft.cell.affects_only_non_voters(run, &probe)
        }) else {
            return;
        };
        let run_response =
            run.incident.and_then(|id| Some(&self.draft.incident(id)?.subject.response));
        if run_response.is_none_or(|response| {
            inhibition_reason(&self.draft.cell, response, self.draft.now).is_none()
        }) && self.draft.cell.preemption_reason(run, self.draft.now).is_none()
        {
            return; // No quorum repair is waiting yet.
        }
        if self.draft.now.since(since) < MIN_QUORUM_LOSS_DURATION
            || self.draft.cell.is_paused_or_in_maintenance(self.draft.now)
        {
            return;
        }
        let (id, undo) = (run.id, run.point_of_no_return.is_none());
        let can_unwind_normally = run.unwind.is_none() && may_roll_back_automatically(run);
        let outcome = match (can_unwind_normally, undo) {
            (false, _) => Outcome::Abandoned,
            (true, true) => Outcome::Cancelled,
            (true, false) => Outcome::Failed,
        };
        if run.parked.is_none() {
            let (why, pending_cleanup) =
                ("no member can join without a quorum".into(), parking::pending_cleanup_lines(run));
            self.draft.apply_record(Record::Run(RunRecord {
                run: id,
                event: RunEvent::RunParked { why, pending_cleanup },
            }));
        }
        let why = "The cluster lost quorum while the run was parked. A more urgent repair takes priority.";
        let failure = Failure::new(ErrorKind::RefusedByGuard, why);
        let event = RunEvent::UnwindStarted { outcome, failure, undo, stop: None, abandoned: None };
        self.draft.apply_record(Record::Run(RunRecord { run: id, event }));
    }
}
