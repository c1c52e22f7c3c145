//! Builds action calls, with the context that only the cell knows.

use std::{collections::BTreeMap, sync::Arc};

use super::RunExecutor;
use crate::{
    base::id::MemberName,
    etcd::probe::{evidence::LastKnownState, observation::Observation},
    rules::{
        action::{Call, CallSuccess, ChangeScope, string_list},
        bindings::loss_value,
        expr::Value,
        output::SurvivorChoice,
        playbook::{
            model::{ActionCall, StepKind},
            traits::ActionTraits,
        },
    },
    run::state::{Run, StepRun},
};

impl RunExecutor<'_> {
    /// Builds the call of an action for this run.
    pub(super) fn make_call(
        &self,
        run: &Run,
        action: &ActionCall,
        args: BTreeMap<String, Value>,
        step_run: Option<&StepRun>,
    ) -> Call {
        let started =
            step_run.filter(|step_run| step_run.started).map(|step_run| step_run.started_at);
        let started_at = started.unwrap_or(self.draft.now);
        let mut call = Call::new(action.action.clone(), args, run.id, started_at);
        call.is_repeated = started.is_some();
        call.finished_runs = self.draft.cell.recently_finished_runs(run);
        if action.traits.returns_member_to_service || action.traits.changes == ChangeScope::Nothing
        {
            self.add_force_new_cluster_arg(&mut call);
        }
        self.exclude_signals_from_silence(&mut call);
        // Pass the ID of the cluster that this run built. The copy of that ID on the hosts may be unreachable.
        let needs_built_id = matches!(
            action.traits.changes,
            ChangeScope::Nothing | ChangeScope::Membership | ChangeScope::Store
        );
        if let Some(built) = run.built_cluster_id.filter(|_| needs_built_id) {
            call.args.insert("built".into(), Value::str(built.to_string()));
        }
        // Pass the node's UID from the plan, so that the action cannot affect a new node with the same name, even if
        // quorate has not yet noticed the replacement.
        let uid = call.text("node").and_then(|node| run.plan.nodes.get(node)).cloned();
        call.args.extend(uid.map(|uid| ("uid".to_owned(), Value::Str(uid))));
        call
    }

    /// Adds the stored state that choosing a survivor needs, such as the last voters and the cluster ID.
    pub(super) fn add_last_known_state(&self, call: &mut Call) {
        let mut fields = Vec::new();
        if let Some(last_known) = self.draft.cell.verdict_context().last_known {
            // If only one voter has ever started and etcd runs directly on hosts, pass that voter alone. For a
            // StatefulSet, pass all voters: Kubernetes starts the pod of an unstarted voter by itself, so that pod must
            // be fenced like any other.
            let has_host_access = self.draft.cell.inventory().etcd.has_host_access();
            let sole_started_voter =
                last_known.quorum_read.sole_voter_without_quorum().filter(|_| has_host_access);
            let voters = last_known.quorum_read.voters().map(|(name, _)| name);
            let voters = voters.filter(|name| sole_started_voter.is_none_or(|only| only == *name));
            let voters = voters.map(|name| Value::str(name.as_str()));
            fields.push(("voters", Value::list(voters.collect())));
            fields.push(("cluster_id", Value::str(last_known.epoch.cluster_id.to_string())));
            fields.push(("highest", Value::Int(last_known.highest_revision)));
            let ids = last_known.quorum_read.members.values().map(|listed| listed.id);
            fields.push(("ids", string_list(ids)));
            // Omit the stored peer URLs of a member whose address in the inventory has changed, so that the action uses
            // the new address.
            let has_new_address = |name: &str| {
                self.draft
                    .cell
                    .inventory()
                    .member(name)
                    .is_some_and(|member| last_known.has_entry_moved(member))
            };
            let all = last_known
                .quorum_read
                .members
                .iter()
                .filter(|(name, _)| !has_new_address(name.as_str()));
            let peers = all.map(|(name, one)| (name.as_str(), Value::str(one.peer_urls.join(","))));
            fields.push(("peers", Value::map(peers)));
            let replaced = last_known
                .quorum_read
                .members
                .keys()
                .filter(|name| self.data_may_be_replaced(last_known, name));
            let replaced: Vec<_> = replaced.map(|name| Value::str(name.as_str())).collect();
            fields.extend((!replaced.is_empty()).then(|| ("replaced", Value::list(replaced))));
            // The field `unshown` lists the members never seen serving from their configured host and data directory.
            // The data found there may be an outdated copy. Pods are exempt, because their volume claims identify their
            // data.
            let all = last_known
                .quorum_read
                .members
                .iter()
                .filter(|_| self.draft.cell.inventory().etcd.has_host_access());
            let never_seen_serving = all
                .filter(|(name, listed)| !last_known.is_process_source_trusted(name, Some(listed)));
            let never_seen_serving: Vec<_> =
                never_seen_serving.map(|(name, _)| Value::str(name.as_str())).collect();
            fields.extend(
                (!never_seen_serving.is_empty())
                    .then(|| ("unshown", Value::list(never_seen_serving))),
            );
        }
        let state = &self.draft.cell.state;
        let began = self
            .draft
            .cell
            .probes
            .last_known
            .as_ref()
            .and_then(|last_known| state.history_began_at(last_known.at));
        fields.extend(began.map(|at| ("began_ms", Value::Int(at.0))));
        fields.extend(state.doubts.open.first().map(|it| ("doubted_ms", Value::Int(it.since.0))));
        call.args.insert("observed".into(), Value::map(fields));
    }

    /// Adds the argument `forces` if the member was last seen with `--force-new-cluster`. Actions that start a member,
    /// and the checks before them, need to know this: the flag would make it a cluster of its own.
    pub(super) fn add_force_new_cluster_arg(&self, call: &mut Call) {
        call.args.remove("forces");
        let Some(last_known) = self.draft.cell.verdict_context().last_known else { return };
        let Some(member) = call.text("member").map(MemberName::from) else { return };
        let place = last_known.force_flag_sources.get(&member).and_then(Option::as_deref);
        if let Some((listed, place)) = last_known.quorum_read.members.get(&member).zip(place) {
            let fields = [("id", Value::str(listed.id.to_string())), ("place", Value::str(place))];
            call.args.insert("forces".into(), Value::map(fields));
        }
    }

    /// Adds the IDs of the members that followed the leader in the last probe, for a member removal.
    pub(super) fn add_follower_ids(&self, call: &mut Call) {
        let members =
            self.latest_observations().take(1).flat_map(|probe| probe.judgement.members.values());
        let ids = members.filter_map(|member| member.id.filter(|_| member.follows == Some(true)));
        let ids = ids.map(|id| Value::str(id.to_string()));
        call.args.insert("following".into(), Value::list(ids.collect()));
    }

    /// The run's last probe, then the cell's.
    fn latest_observations(&self) -> impl Iterator<Item = &Observation> {
        let run_probe = self.work.probe.as_ref().and_then(|seen| seen.observation.as_deref());
        run_probe.into_iter().chain(self.draft.cell.last_observation())
    }

    /// Whether a member's data may have been replaced since it last served in this cluster. True if a recent probe
    /// shows that it was, or if the member was once seen in a different cluster and its data cannot be read now.
    fn data_may_be_replaced(&self, last_known: &LastKnownState, name: &MemberName) -> bool {
        let recent_states =
            || self.latest_observations().filter_map(|probe| probe.judgement.members.get(name));
        recent_states().any(|member| member.data_replaced_reason.is_some())
            || (last_known.was_in_foreign_cluster(name)
                && recent_states().all(|member| member.data.is_none()))
    }

    /// Adds `loss` and `last_seen` to the output of an action that chose a survivor. Only the cell knows them.
    pub(super) fn with_expected_loss(
        &self,
        traits: &ActionTraits,
        mut done: CallSuccess,
    ) -> CallSuccess {
        let loss = self.estimate_loss(traits.survivor_choice(&done.output).as_ref());
        if let (Some(loss), Value::Map(fields)) = (loss, &mut done.output) {
            let last_read = self
                .draft
                .cell
                .verdict_context()
                .last_known
                .and_then(|last_known| last_known.reads.last());
            let at = last_read.map(|(at, _)| ("at", Value::Time(at.0)));
            let last_seen = [("revision", Value::Int(loss.last_seen))].into_iter().chain(at);
            let added = [("loss", loss_value(&loss, None)), ("last_seen", Value::map(last_seen))];
            Arc::make_mut(fields).extend(added.map(|(name, value)| (name.into(), value)));
        }
        done
    }

    /// The survivor that this run chose, if any.
    pub(in crate::cell) fn chosen_survivor(run: &Run) -> Option<SurvivorChoice> {
        run.steps.iter().find_map(|(path, step_run)| {
            let StepKind::Action(action) = &run.plan.step(path)?.kind else { return None };
            action.traits.survivor_choice(&Value::from_json(step_run.output()?)?)
        })
    }
}
