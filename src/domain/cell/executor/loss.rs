//! Records a run's data loss once: at its `record` step, or else when it ends past the point of no return.

use super::{MadeProgress, RunExecutor, step::find_cleanup_entry};
use crate::{
    base::id::{EtcdId, LossId, RunId},
    cell::{Cell, cleanup::follow_ups, respond::variables::no_value_reason},
    etcd::{
        probe::observation::Observation,
        recovery::loss::{Loss, LossRecord, LossState},
    },
    journal::record::{FollowUpKind, Record},
    rules::{
        action::{ChangeScope, ErrorKind, Failure, Role},
        expr::{Template, Value},
        output::{RebuiltMember, SurvivorChoice},
        playbook::model::{ActionCall, DestructionLevel, StepKind},
    },
    run::{
        event::RunEvent,
        state::{Run, StepStatus},
        todo::LocatedStep,
    },
    safety::ActionHistory,
};

impl Cell {
    /// Whether an operator has started the cluster that a run restored. A restore may keep the old cluster and member
    /// IDs. The IDs then cannot tell the two clusters apart, so an answering member counts as restored only if the run
    /// has moved the restored data into place.
    pub(in crate::cell) fn is_restored_cluster_in_use(&self, run: &Run) -> bool {
        let Some((chosen, probe)) = RunExecutor::chosen_survivor(run).zip(self.last_observation())
        else {
            return false;
        };
        let statuses = probe.evidence.members.iter();
        let mut statuses = statuses.filter_map(|(name, one)| Some((name, one.client.value()?)));
        statuses.any(|(name, status)| {
            let is_in_restored_cluster = if *name == chosen.member {
                status.member_id != chosen.id || is_data_swapped_in(run)
            } else {
                status.leader.is_some() && is_data_swapped_in(run) // An operator has added this member.
            };
            is_in_restored_cluster && Some(status.cluster_id) == run.built_cluster_id
        })
    }
}

impl RunExecutor<'_> {
    /// Executes `record: {loss: …}`. The loss record and the step's result are committed together.
    pub(super) fn record_loss(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        survivor: &Template,
        rebuilt: &Template,
    ) -> MadeProgress {
        let Some(survivor) = self.evaluate_template(run, at, survivor) else { return false };
        let Some(rebuilt) = self.evaluate_template(run, at, rebuilt) else { return false };
        let not_before = self.freshness_cutoff();
        let Some(probe) = self.probe_since(run, not_before) else { return false };
        let outputs = survivor.and_then(|survivor| Ok((survivor, rebuilt?)));
        let loss = match outputs {
            Ok((survivor, rebuilt)) => {
                self.loss_record_from_outputs(run, probe.as_deref(), &survivor, &rebuilt)
            }
            Err(error) => Err(no_value_reason(&error)),
        };
        let loss = match loss {
            Ok(loss) => loss,
            Err(why) => {
                self.fail_unstarted(run, at, Failure::new(ErrorKind::Invalid, why));
                return true;
            }
        };
        let output = Value::map([("loss", Value::str(loss.id.to_string()))]);
        self.draft.apply_record(Record::LossRecorded(loss));
        if let Some(follow_up) =
            follow_ups::follow_up_record(run, FollowUpKind::OldMembers, self.draft.now)
        {
            self.draft.apply_record(follow_up);
        }
        let event = RunEvent::StepDone {
            step: at.path.clone(),
            output: output.to_json(),
            changed: true,
            released: None,
            built: None,
        };
        self.record_run_event(run.id, event);
        true
    }

    fn loss_record_from_outputs(
        &mut self,
        run: &Run,
        probe: Option<&Observation>,
        survivor: &Value,
        rebuilt: &Value,
    ) -> Result<LossRecord, String> {
        let incomplete_output =
            || "the survivor's or the rebuilt member's output lacks member, id or revision";
        let chosen = SurvivorChoice::from_output(survivor).ok_or_else(incomplete_output)?;
        let rebuilt = RebuiltMember::from_output(rebuilt).ok_or_else(incomplete_output)?;
        let record = self.build_loss_record(run, probe, &chosen, vec![rebuilt.id]);
        Ok(LossRecord { restored_revision: rebuilt.revision, ..record })
    }

    fn build_loss_record(
        &mut self,
        run: &Run,
        probe: Option<&Observation>,
        chosen: &SurvivorChoice,
        rebuilt: Vec<EtcdId>,
    ) -> LossRecord {
        let status = probe.and_then(|probe| {
            probe.evidence.members.get(chosen.member.as_str())?.client.value().cloned()
        });
        let loss = run.loss.clone().unwrap_or_else(|| Loss::with_unknown_bounds(&chosen.data));
        let wal = ActionHistory::of(run, &self.draft.cell.setup.catalogue)
            .wal_position(chosen.member.as_str());
        let state = if loss.is_proven_zero() { LossState::Nothing } else { LossState::Possible };
        LossRecord {
            id: LossId(self.draft.cell.ids.next_id(self.draft.now)),
            cluster: self.draft.cell.name().clone(),
            run: run.id,
            survivor: chosen.member.clone(),
            survivor_id: chosen.id,
            retained_revision: chosen.data.revision,
            restored_revision: None,
            retained_term: wal.and_then(|position| position["term"].as_u64()),
            raft_term: status.as_ref().map_or(0, |status| status.raft_term),
            raft_index: status.as_ref().map_or(0, |status| status.raft_index),
            loss: Box::new(loss),
            excluded: chosen.excluded.clone(),
            discarded_entries: chosen.discarded_wal_entries,
            rebuilt,
            at: self.draft.now,
            version: status
                .map(|status| status.version)
                .or_else(|| chosen.version.clone())
                .unwrap_or_default(),
            state,
        }
    }

    /// Records the losses that a finishing run has not recorded itself.
    pub(super) fn record_remaining_losses(&mut self, run: &Run) {
        let history = ActionHistory::of(run, &self.draft.cell.setup.catalogue);
        if run.built_cluster_id.is_some() && run.point_of_no_return.is_some() {
            self.record_rebuild_loss(run.id);
        }
        for member in history.members_with_moved_data().filter(|_| run.built_cluster_id.is_none()) {
            let outputs =
                history.output(Role::ReadWal, member).zip(history.output(Role::MoveOut, member));
            if let Some((wal, moved)) = outputs {
                self.draft.observer().check_quarantined_wal(
                    member,
                    wal,
                    moved["path"].as_str().unwrap_or_default(),
                );
            }
        }
    }

    /// Records the loss of a rebuild that is past its point of no return, unless it is recorded already.
    pub(in crate::cell) fn record_rebuild_loss(&mut self, run: RunId) {
        let Some(run) = self.draft.cell.state.runs.get(&run).cloned() else { return };
        let is_recorded = self.draft.cell.state.rebuild_losses().any(|loss| loss.run == run.id);
        if is_recorded || run.plan.destroys != DestructionLevel::Data {
            return;
        }
        let Some(chosen) = Self::chosen_survivor(&run).or_else(|| {
            implied_survivor_choice(&ActionHistory::of(&run, &self.draft.cell.setup.catalogue))
        }) else {
            return;
        };
        let probe = self.draft.cell.probes.observation.clone();
        let loss = self.build_loss_record(&run, probe.as_deref(), &chosen, Vec::new());
        self.draft.apply_record(Record::LossRecorded(loss));
        if let Some(follow_up) =
            follow_ups::follow_up_record(&run, FollowUpKind::OldMembers, self.draft.now)
        {
            self.draft.apply_record(follow_up);
        }
    }
}

/// Describes the source of a rebuild whose playbook did not use `etcd.choose_survivor`.
fn implied_survivor_choice(history: &ActionHistory<'_>) -> Option<SurvivorChoice> {
    let member = history.restored_member()?;
    let snapshot =
        history.output(Role::Snapshot, member).or(history.output(Role::TakeBackup, member))?;
    let fields = serde_json::json!({"member": member, "id": snapshot["member_id"], "revision": snapshot["revision"]});
    SurvivorChoice::from_output(&Value::from_json(&fields)?)
}

/// Whether a step has moved restored data into place, and no `undo` or `finally` entry has moved any data since.
fn is_data_swapped_in(run: &Run) -> bool {
    let moves_data = |call: &ActionCall| call.traits.changes == ChangeScope::Data;
    let is_done = |stage: &StepStatus| matches!(stage, StepStatus::Done { .. });
    let done = run.steps.iter().filter(|(_, step_run)| is_done(&step_run.status));
    let was_moved_in = done.filter_map(|(path, _)| run.plan.step(path)).any(
        |step| matches!(&step.kind, StepKind::Action(call) if moves_data(call) && !call.traits.fences),
    );
    let finished_cleanup =
        run.cleanup_entries.iter().filter(|(_, step_run)| is_done(&step_run.status));
    let mut finished_cleanup =
        finished_cleanup.filter_map(|(key, _)| find_cleanup_entry(&run.plan, key));
    was_moved_in && !finished_cleanup.any(|entry| moves_data(&entry.call))
}
