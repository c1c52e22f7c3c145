//! Removes the cordons, taints and pauses that a run could not remove itself.
//!
//! Removing them needs an API server, which may itself be waiting for the next repair. The run therefore ends, and a
//! follow-up removes them once an API server answers. Each call removes only marks with the run's own name, so it is
//! safe to repeat. A static pod manifest left aside on an unreachable host is restored in the same way, but without
//! waiting for an API server, because the pod may be the only one.

use std::{collections::BTreeMap, time::Duration};

use super::RunCleaner;
use crate::{
    base::{id::EtcdId, text, time::Time},
    cell::{Cell, effect::Effect},
    inventory::Mode,
    journal::record::{FollowUp, FollowUpKind, FollowUpReport, Record},
    rules::{
        action::{Call, ChangeScope},
        bindings::{self, Bindings},
        playbook::model::{CleanupEntry, DestructionLevel, StepKind},
    },
    run::{
        event::{CleanupList, EntryKey},
        parking,
        state::{Run, StepStatus},
        values,
    },
    safety::ActionHistory,
};

/// How long a needlessly parked run may block other repairs.
const PARKED_MAX: Duration = Duration::from_secs(30);

impl Cell {
    /// The call for a cleanup entry, if the entry removes a mark such as a cordon and its arguments can be evaluated
    /// without probing the cluster.
    pub(in crate::cell) fn mark_removal_call(
        &self,
        run: &Run,
        (key, entry): &(EntryKey, &CleanupEntry),
        now: Time,
    ) -> Option<Call> {
        let StepKind::Action(marking_call) = &run.plan.step(&key.step)?.kind else { return None };
        let spec = self.setup.catalogue.get(marking_call.action.as_str())?;
        let is_needed = entry.when.is_none()
            || run.cleanup_entries.get(key).is_some_and(|entry_run| entry_run.started);
        let is_mark = spec.changes == ChangeScope::Nodes
            || (spec.stateless && key.list == CleanupList::Finally);
        if !is_mark || spec.undo != Some(&entry.call.action) || !is_needed {
            return None;
        }
        let mut values = values::variables_in_scope(run, &key.step.scope());
        values.insert("cluster".into(), bindings::cluster_value(self.inventory()));
        let bindings = Bindings { values, cluster: self.inventory().clone(), now };
        let args = entry.call.args.iter();
        let args = args.map(|(name, arg)| Some((name.clone(), arg.fill(&bindings).ok()?)));
        let args = args.collect::<Option<BTreeMap<_, _>>>()?;
        Some(Call::new(entry.call.action.clone(), args, run.id, now))
    }

    /// The mark removals that a run has not completed, last step first.
    fn pending_mark_removals(&self, run: &Run, now: Time) -> Vec<Call> {
        parking::pending_cleanup_entries(run)
            .iter()
            .rev()
            .filter_map(|entry| self.mark_removal_call(run, entry, now))
            .collect()
    }

    /// Whether a run has been parked for `PARKED_MAX` and can be ended without an operator. That is safe only if all of
    /// its unfinished work (pending cleanup, and steps with unknown outcomes) concerns stateless services or the
    /// removal of cordons, taints and pauses, and it has left no machine off. A scheduled run always qualifies.
    pub(in crate::cell) fn is_parked_needlessly(&self, run: &Run, now: Time) -> bool {
        if run.parked.as_ref().is_none_or(|parked| now.since(parked.at) < PARKED_MAX) {
            return false;
        }
        if run.plan.is_routine() {
            return true; // A scheduled run leaves nothing that an operator must undo.
        }
        let steps_in_doubt = run
            .steps
            .iter()
            .filter(|(_, step_run)| matches!(step_run.status, StepStatus::Doubted { .. }));
        let steps_in_doubt: Vec<_> =
            steps_in_doubt.filter_map(|(path, _)| run.plan.step(path)).collect();
        let pending_cleanup = parking::pending_cleanup_entries(run);
        let is_api_unresponsive =
            self.last_kubernetes_observation().is_some_and(|seen| !seen.servers.is_answering());
        let is_stuck = !steps_in_doubt.is_empty()
            || run
                .cleanup_entries
                .values()
                .any(|step_run| step_run.status.is_doubted_or_permanently_failed())
            || (is_api_unresponsive && !pending_cleanup.is_empty());
        is_stuck
            && !ActionHistory::of(run, &self.setup.catalogue).may_have_left_host_off()
            && !self.is_paused_or_in_maintenance(now)
            && run.plan.destroys == DestructionLevel::Nothing
            && steps_in_doubt
                .iter()
                .all(|step| matches!(&step.kind, StepKind::Action(call) if call.traits.stateless))
            && pending_cleanup.iter().all(|pending @ (_, entry)| {
                entry.call.traits.stateless || self.mark_removal_call(run, pending, now).is_some()
            })
    }
}

impl RunCleaner<'_> {
    /// Schedules a follow-up if a run ends without having removed its cordons, taints or pauses.
    pub(in crate::cell) fn schedule_mark_removal(&mut self, run: &Run) {
        let removals = self.draft.cell.pending_mark_removals(run, self.draft.now);
        if run.unwind.is_none() || removals.is_empty() {
            return;
        }
        let (run, kind, now) = (run.id, FollowUpKind::Marks, self.draft.now);
        let cluster_id = EtcdId::default(); // The marks survive an etcd rebuild, so no cluster ID applies.
        self.draft.apply_record(Record::FollowUpSet(FollowUp {
            run,
            kind,
            from: now,
            until: now,
            cluster_id,
        }));
        let removals: Vec<String> = removals.into_iter().map(|call| call.action).collect();
        let text = format!(
            "{} ended without completing {}. quorate retries until that succeeds. See the log for the cause.",
            run.short(),
            text::list(removals)
        );
        let report = FollowUpReport { run, kind, is_healthy: false, ended: false, text };
        self.draft.apply_record(Record::FollowUpReported(report));
    }

    /// Requests the removal of the cordons, taints and pauses that a run's cleanup did not remove.
    pub(super) fn start_mark_removal(&mut self, follow_up: FollowUp) {
        let Some(run) = self.draft.cell.state.runs.get(&follow_up.run) else { return };
        let calls = self.draft.cell.pending_mark_removals(run, self.draft.now);
        self.request_mark_removal(follow_up, calls);
    }

    /// Requests the calls that remove a finished run's marks, if possible now. A newer run may rely on one of the
    /// marks, so removal waits while a run holds a conflicting lock.
    pub(super) fn request_mark_removal(&mut self, follow_up: FollowUp, mut calls: Vec<Call>) {
        let cell = &self.draft.cell;
        let Some(run) = cell.state.runs.get(&follow_up.run) else { return };
        let conflicts = |open: &Run| {
            cell.holds_locks(open)
                && !open.awaits_approval_before_changes()
                && open.plan.scope.conflicting_lock(&run.plan.scope).is_some()
        };
        if cell.state.open_runs().any(conflicts)
            || cell.inventory().mode == Mode::Observe
            || cell.is_paused_or_in_maintenance(self.draft.now)
        {
            return;
        }
        let needs_api = |call: &Call| {
            let spec = self.draft.cell.setup.catalogue.get(call.action.as_str());
            spec.is_some_and(|spec| !spec.permissions.is_empty())
        };
        calls.sort_by_key(needs_api); // API calls go last, because a hung API server uses up the whole timeout.
        let is_api_answering = self
            .draft
            .cell
            .last_kubernetes_observation()
            .is_some_and(|seen| seen.servers.is_answering());
        if (is_api_answering || !calls.iter().all(needs_api))
            && self.draft.cell.probes.runs_removing_marks.insert(follow_up.run)
        {
            self.draft.effects.push(Effect::Unmark(follow_up, calls));
        }
    }

    /// Records that a finished run's cordons, taints and pauses were removed, if `is_done`. A failed removal is retried
    /// after the next probe.
    pub(in crate::cell) fn record_mark_removal(&mut self, follow_up: &FollowUp, is_done: bool) {
        let (run, kind) = (follow_up.run, follow_up.kind);
        self.draft.cell.probes.runs_removing_marks.remove(&run);
        if is_done {
            let text = if kind == FollowUpKind::ReturnToService {
                format!("The node that {} repaired is back in service.", run.short())
            } else {
                format!("The changes that {} left behind are rolled back.", run.short())
            };
            let report = FollowUpReport { run, kind, is_healthy: true, ended: true, text };
            self.draft.apply_record(Record::FollowUpReported(report));
        }
    }
}
