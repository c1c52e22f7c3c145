//! Lists the manual work left by a run that was abandoned past its point of no return.
//!
//! A follow-up in the journal records that work is left, so this survives a restart and the run's retention. The list
//! is computed from the run and the last probe, so it shrinks as operators work through it.

use std::collections::BTreeMap;

use super::RunCleaner;
use crate::{
    base::{
        id::{MemberName, RunId},
        text,
        time::Time,
    },
    cell::{
        Cell,
        executor::RunExecutor,
        plan::prediction::{cleanup_entry_commands, member_join_commands, start_commands},
    },
    etcd::probe::{
        doubt::HistoryDoubt,
        evidence::{DataState, LastKnownState, Permanence},
        reading::UnknownReadingCause,
    },
    journal::record::{FollowUp, FollowUpKind, FollowUpReport, Record},
    rules::{action::ChangeScope, playbook::model::CleanupEntry},
    run::{
        event::{CleanupList, EntryKey},
        parking,
        state::{Run, Unwind},
    },
};

/// One item of manual work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManualWorkItem {
    /// The description for operators.
    pub description: String,
    /// The commands that complete it, one per line. Unknown values appear as `<…>`.
    pub commands: Vec<String>,
}

impl Cell {
    /// The work that an abandoned run left for operators to do by hand. If the run had passed its point of no return,
    /// the list becomes empty once all members are healthy voters. Otherwise it lists the unfinished rollback.
    pub fn remaining_manual_work(&self, run: &Run, now: Time) -> Vec<ManualWorkItem> {
        if !self.runs_with_manual_work().any(|id| id == run.id) {
            return self.unfinished_rollback_work(run);
        }
        let pending_cleanup = pending_finally_entries(run).map(|(key, entry)| ManualWorkItem {
            description: self.unfinished_entry_text(run, &key, entry),
            commands: cleanup_entry_commands(run, self, &key, entry, now),
        });
        let missing = self.members_not_healthy_voters();
        // While members of a StatefulSet have yet to join the rebuilt cluster, do not advise running the `finally`
        // entries. They would give the StatefulSet back to its controllers, and the missing members' pods could then
        // start a second cluster.
        let must_postpone_cleanup = self.inventory().etcd.stateful_set().is_some()
            && missing.keys().any(|member| !self.is_in_rebuilt_cluster(run, member));
        let mut missing = Vec::from_iter(missing);
        // Members of the rebuilt cluster come first, because no other member can join until they run.
        missing.sort_by_key(|(member, _)| !self.is_in_rebuilt_cluster(run, member));
        let missing =
            missing.iter().map(|(member, why)| self.missing_voter_advice(run, member, why, now));
        pending_cleanup.filter(|_| !must_postpone_cleanup).chain(missing).collect()
    }

    /// The unfinished rollback of a run that was abandoned before its point of no return. No commands are given,
    /// because they may be harmful by now.
    fn unfinished_rollback_work(&self, run: &Run) -> Vec<ManualWorkItem> {
        let is_abandoned = run.unwind.as_ref().is_some_and(Unwind::is_abandoned);
        if !is_abandoned || run.finished.is_none() || run.point_of_no_return.is_some() {
            return Vec::new();
        }
        // Omit pending `undo` entries that would move the data of a member that is a healthy voter again, because an
        // operator has repaired it in the meantime.
        let is_obsolete = |key: &EntryKey, entry: &CleanupEntry| {
            let member =
                run.plan.step(&key.step)?.kind.target_member(&run.steps.get(&key.step)?.args)?;
            let state = self.last_observation()?.judgement.members.get(member)?;
            let is_healthy_voter = state.voter && state.follows == Some(true);
            Some(is_healthy_voter && entry.call.traits.changes == ChangeScope::Data)
        };
        let pending = parking::pending_cleanup_entries(run).into_iter();
        let pending = pending.filter(|(key, entry)| is_obsolete(key, entry) != Some(true));
        pending
            .map(|(key, entry)| ManualWorkItem {
                description: self.unfinished_entry_text(run, &key, entry),
                commands: Vec::new(),
            })
            .collect()
    }

    fn unfinished_entry_text(&self, run: &Run, key: &EntryKey, entry: &CleanupEntry) -> String {
        let list = if key.list == CleanupList::Undo { "rollback" } else { "cleanup" };
        format!(
            "This {list} did not finish: {}. It is `{}` in step `{}`.",
            self.describe_cleanup(run, key, entry),
            entry.call.action,
            key.step
        )
    }

    /// Advice for a member that is not a healthy voter. A member of the rebuilt cluster may hold new writes, so it is
    /// started and never emptied. Any other member joins empty.
    fn missing_voter_advice(
        &self,
        run: &Run,
        member: &MemberName,
        why: &str,
        now: Time,
    ) -> ManualWorkItem {
        let description = text::sentence(&format!("{member} is not a healthy voter: {why}"));
        if self.inventory().etcd.stateful_set().is_some()
            && !self.is_in_rebuilt_cluster(run, member)
        {
            return self.missing_pod_advice(run, member, &description);
        }
        if !self.is_in_rebuilt_cluster(run, member) {
            return ManualWorkItem {
                description,
                commands: member_join_commands(run, self, member.as_str(), now),
            };
        }
        if self.is_superseded_survivor(run, member) {
            let description = format!(
                "{description} Another cluster has accepted writes since this run, and {member} would form a second \
                 cluster from its restored data. Keep {member} from starting, including at boot. Keep its data until \
                 you have decided which cluster stays."
            );
            return ManualWorkItem { description, commands: Vec::new() };
        }
        let state = self.last_observation().and_then(|probe| probe.judgement.members.get(member));
        let is_attested_lost = state.is_some_and(|it| it.permanence == Some(Permanence::Attested));
        if is_attested_lost
            && self
                .last_observation()
                .is_some_and(|probe| probe.judgement.voters == [member.clone()])
        {
            let description = format!(
                "{description} It was the only voter. Only backups remain, and the snapshots and old data on other \
                 hosts that `quorate runs {}` lists. Do not clean up any of them. Restore the newest manually with \
                 `etcdutl snapshot restore`.",
                run.id.short()
            );
            return ManualWorkItem { description, commands: Vec::new() };
        }
        if is_attested_lost {
            let description = format!(
                "{description} It is attested as permanently lost. Keep it off. The next repair proceeds without it."
            );
            return ManualWorkItem { description, commands: Vec::new() };
        }
        let readings = self.last_observation().and_then(|probe| probe.evidence.members.get(member));
        // Treat the data as missing even if the reading is `UntrustedSource`, that is, from a host that never saw the member
        // serving and so may be looking in the wrong place. That is still a reason not to advise starting the member.
        let is_data_reported_missing = readings.is_some_and(|one| {
            one.data.cause() == Some(UnknownReadingCause::UntrustedSource)
                && !one.data.is_other_members_data()
        });
        let data = state.and_then(|it| it.data);
        if is_data_reported_missing || matches!(data, Some(DataState::Empty | DataState::Missing)) {
            let description = format!(
                "{description} Its copy of the cluster's data is missing. Find its volume before you start anything. \
                 If the data is lost, run `quorate attest {} {member} --gone --despite-data --reason '…'`.",
                self.name()
            );
            return ManualWorkItem { description, commands: Vec::new() };
        }
        let description =
            format!("{description} It has the cluster's data. Start it, and do not move its data.");
        ManualWorkItem { description, commands: start_commands(run, self, member.as_str()) }
    }

    /// Advice for a `StatefulSet` pod that has yet to join. It names a playbook instead of commands, because joining by
    /// hand would need a helper pod on each volume and a change to the pod template for each step.
    fn missing_pod_advice(
        &self,
        run: &Run,
        member: &MemberName,
        description: &str,
    ) -> ManualWorkItem {
        let cluster = self.name();
        let command = if run.plan.params.contains_key("member") {
            format!(
                "quorate run etcd-rejoin-pod --cluster {cluster} --set member={member} --reason '…'"
            )
        } else {
            format!("quorate run etcd-grow-statefulset --cluster {cluster} --reason '…'")
        };
        let description = format!(
            "{description} Do not scale its StatefulSet, apply changes to it, or resume its owner or GitOps controller."
        );
        ManualWorkItem { description, commands: vec![command] }
    }

    /// Whether `member` is the run's survivor, but a later probe found a cluster other than the one that the run built
    /// from it. `--force-new-cluster` keeps the cluster ID, so a member list without the survivor also counts as
    /// another cluster.
    fn is_superseded_survivor(&self, run: &Run, member: &MemberName) -> bool {
        let no_return_step = run.point_of_no_return.as_ref().and_then(|path| run.steps.get(path));
        let Some((built, no_return_step)) = run.built_cluster_id.zip(no_return_step) else {
            return false;
        };
        let current_read =
            self.last_observation().and_then(|probe| probe.evidence.quorum_read.as_ref());
        let stored_since_rebuild = self
            .probes
            .last_known
            .as_deref()
            .filter(|last_known| last_known.at > no_return_step.started_at);
        let read =
            current_read.or_else(|| stored_since_rebuild.map(|last_known| &last_known.quorum_read));
        // Treat a cluster that a later run built like this run's own. It lists only members whose data the later run
        // restored or emptied, so starting a survivor that it lists cannot form a second cluster.
        let later_runs = || self.state.runs.values().filter(|one| one.started_at > run.started_at);
        let is_built_by_quorate =
            |id| id == built || later_runs().any(|one| one.built_cluster_id == Some(id));
        // A cluster that is not trusted never becomes the last known state, so only its doubt remains once it stops.
        let shows_other_cluster = |doubt: &HistoryDoubt| {
            let listed = self.probes.last_known.as_deref().and_then(|last_known| {
                last_known
                    .quorum_read
                    .members
                    .get(member)
                    .filter(|_| last_known.quorum_read.cluster_id == doubt.cluster.cluster_id)
            });
            !is_built_by_quorate(doubt.cluster.cluster_id)
                || listed.is_some_and(|it| !doubt.cluster.voters.contains(&it.id))
        };
        let trusted_at =
            self.probes.last_known.as_ref().map_or(run.started_at, |last_known| last_known.at);
        let mut doubts = self.state.doubts.raised_after(trusted_at.max(run.started_at));
        RunExecutor::chosen_survivor(run).is_some_and(|chosen| chosen.member == *member)
            && (doubts.any(shows_other_cluster)
                || read.is_some_and(|quorum_read| {
                    !is_built_by_quorate(quorum_read.cluster_id)
                        || !quorum_read.members.contains_key(member)
                }))
    }

    /// Whether a member belongs to the cluster that the run left behind, as its survivor or as a listed voter.
    fn is_in_rebuilt_cluster(&self, run: &Run, member: &MemberName) -> bool {
        let is_survivor =
            RunExecutor::chosen_survivor(run).is_some_and(|chosen| chosen.member == *member);
        let last_known = self.probes.last_known.as_deref();
        let no_return_step = run.point_of_no_return.as_ref().and_then(|path| run.steps.get(path));
        let rebuild_started_at = no_return_step.map_or(run.started_at, |step| step.started_at);
        // Ignore a member list from before the rebuild, even if the cluster kept its ID.
        let describes_rebuilt = |stored: &&LastKnownState, id| {
            stored.epoch.cluster_id == id && stored.at >= rebuild_started_at
        };
        let rebuilt_state = last_known
            .filter(|stored| run.built_cluster_id.is_none_or(|id| describes_rebuilt(stored, id)));
        is_survivor
            || rebuilt_state
                .is_some_and(|stored| stored.quorum_read.voters().any(|(name, _)| name == member))
    }

    /// The number of manual work items from all runs. A run without a detailed list counts as one.
    pub fn manual_work_count(&self, now: Time) -> usize {
        let item_count = |id: RunId| match self.state.runs.get(&id) {
            // Before the first probe, do not count members as missing.
            Some(run) if self.last_observation().is_none() => pending_finally_entries(run).count(),
            Some(run) => self.remaining_manual_work(run, now).len(),
            None => 0,
        };
        self.runs_with_manual_work().map(|id| item_count(id).max(1)).sum()
    }

    /// The runs whose manual work is still open.
    fn runs_with_manual_work(&self) -> impl Iterator<Item = RunId> {
        let manual_work = self
            .state
            .follow_ups
            .iter()
            .filter(|follow_up| follow_up.kind == FollowUpKind::Leftovers);
        manual_work.map(|follow_up| follow_up.run)
    }

    /// The inventory members that the last probe does not show as running voters, each with the reason.
    pub(super) fn members_not_healthy_voters(&self) -> BTreeMap<MemberName, String> {
        let names = self.inventory().etcd.members.iter().map(|member| &member.name);
        let missing = names.filter_map(|name| {
            let state = self.last_observation().and_then(|probe| probe.judgement.members.get(name));
            let is_live_voter = state.is_some_and(|state| state.voter && state.alive == Some(true));
            let why = state.map_or("not probed yet".into(), |state| state.why.clone());
            (!is_live_voter).then(|| (name.clone(), why))
        });
        missing.collect()
    }
}

/// The `finally` entries that a run has not completed.
fn pending_finally_entries(run: &Run) -> impl Iterator<Item = (EntryKey, &CleanupEntry)> {
    parking::pending_cleanup_entries(run)
        .into_iter()
        .filter(|(key, _)| key.list == CleanupList::Finally)
}

impl RunCleaner<'_> {
    /// Starts tracking manual work if the run failed or was abandoned past its point of no return.
    pub(in crate::cell) fn track_manual_work(&mut self, run: &Run) {
        if run.unwind.is_none() || run.point_of_no_return.is_none() {
            return;
        }
        let cluster_id_of = |last_known: &LastKnownState| last_known.epoch.cluster_id;
        let known = run
            .built_cluster_id
            .or_else(|| self.draft.cell.probes.last_known.as_deref().map(cluster_id_of));
        // The cluster ID is unknown only if no probe has ever read it. The default ID is then a placeholder. Adding a
        // follow-up discards those with another cluster ID, so this one lasts until one with a real ID is added.
        let cluster_id = known.unwrap_or_default();
        let (from, until) = (self.draft.now, self.draft.now);
        let follow_up =
            FollowUp { run: run.id, kind: FollowUpKind::Leftovers, from, until, cluster_id };
        self.draft.apply_record(Record::FollowUpSet(follow_up));
    }

    /// Ends the follow-up once all inventory members are healthy voters.
    pub(super) fn manual_work_done_report(&self, follow_up: &FollowUp) -> Option<FollowUpReport> {
        let text = "All members are healthy voters. No manual work is left.".to_owned();
        let (run, kind) = (follow_up.run, follow_up.kind);
        let are_all_healthy_voters = self.draft.cell.members_not_healthy_voters().is_empty();
        are_all_healthy_voters.then_some(FollowUpReport {
            run,
            kind,
            is_healthy: true,
            ended: true,
            text,
        })
    }
}
