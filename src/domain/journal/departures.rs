//! Finds the etcd members that runs took out of the cluster and did not add back.
//!
//! This needs a run's steps, which are dropped when a finished run is reduced to a summary. The last run that left each
//! member out is therefore kept in full.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use super::cluster::ClusterState;
use crate::{
    base::id::{EtcdId, MemberName},
    rules::{
        action::ChangeScope,
        expr::Value,
        playbook::model::{ActionCall, Step, StepKind, collect_action_calls},
    },
    run::{
        path::Path,
        state::{Run, StepRun},
    },
};

impl ClusterState {
    /// The last run that removed this member, or tried to add it.
    pub(crate) fn last_membership_run(&self, member: &MemberName) -> Option<&Run> {
        self.runs.values().rfind(|run| run.affected_members().contains(member))
    }

    /// Whether `run` left a member out of the cluster, and no later run has removed or tried to add that member.
    pub(super) fn explains_missing_member(&self, run: &Run) -> bool {
        run.affected_members().into_iter().any(|member| {
            !run.has_added_member(member)
                && self.last_membership_run(member).is_some_and(|last| last.id == run.id)
        })
    }
}

impl Run {
    /// Whether the run removes members only in order to add them again. False for a run with a `node` parameter: the
    /// rollback of a node's join removes the new member permanently.
    pub(crate) fn removes_only_to_rejoin(&self) -> bool {
        adds_members(&self.plan.steps) && !self.plan.params.contains_key("node")
    }

    /// Whether the run added this member and did not remove it again.
    pub(crate) fn has_added_member(&self, member: &MemberName) -> bool {
        let adds = self.started_actions().filter(|(_, call, state)| {
            adds_member(call) && call.traits.member_argument(&state.args) == Some(member.as_str())
        });
        adds.filter_map(|(.., state)| parse_id_field(state.output()?))
            .any(|id| !self.has_removed_member(id))
    }

    pub(crate) fn has_removed_member(&self, id: EtcdId) -> bool {
        self.removed_members().any(|removed| removed == id)
    }

    /// The IDs of the members that the run started to remove, in a step or in a cleanup entry.
    pub(crate) fn removed_members(&self) -> impl Iterator<Item = EtcdId> {
        let steps = self.started_actions().filter(|(_, call, _)| call.traits.has_no_rollback);
        let entries = self.cleanup_entries.values().filter(|state| state.started);
        let removals = steps.map(|(.., state)| state).chain(entries);
        let earlier = self.removed_before_resume.iter().copied();
        removals.filter_map(|state| parse_id_field(&state.args)).chain(earlier)
    }

    /// The inventory members that the run removed, dropped in a rebuild, or tried to add.
    fn affected_members(&self) -> BTreeSet<&MemberName> {
        let mut names: BTreeSet<&str> = BTreeSet::new();
        let adds_or_removes_member = |call: &ActionCall| {
            adds_member(call)
                || (call.traits.changes == ChangeScope::Membership && call.traits.has_no_rollback)
        };
        if self.built_cluster_id.is_some() && self.point_of_no_return.is_some() {
            let survivor_choices =
                self.started_actions().filter(|(_, call, _)| call.traits.selects_survivor);
            let others =
                survivor_choices.filter_map(|(.., state)| state.output()?["others"].as_array());
            names.extend(others.flatten().filter_map(Json::as_str));
        } else if self.started_actions().any(|(_, call, _)| adds_or_removes_member(call)) {
            for (path, call, state) in self.started_actions() {
                if call.traits.changes.affects_cluster() {
                    names.extend(call.traits.member_argument(&state.args));
                    names.extend(path.segs().iter().filter_map(|seg| seg.item.as_deref()));
                }
            }
            // A run that replaces a member may end before any step names the new member, so use its parameters too.
            if self.removes_only_to_rejoin() {
                let params = self.plan.params.values();
                let values =
                    params.flat_map(|value| value.as_list().unwrap_or(std::slice::from_ref(value)));
                names.extend(values.filter_map(Value::as_str));
            }
        }
        self.plan.members.iter().filter(|member| names.contains(member.as_str())).collect()
    }

    fn started_actions(&self) -> impl Iterator<Item = (&Path, &ActionCall, &StepRun)> {
        self.steps.iter().filter(|(_, state)| state.started).filter_map(|(path, state)| {
            let StepKind::Action(call) = &self.plan.step(path)?.kind else { return None };
            Some((path, call, state))
        })
    }
}

/// Whether any of these steps adds an etcd member.
pub(crate) fn adds_members(steps: &[Step]) -> bool {
    collect_action_calls(steps).into_iter().any(adds_member)
}

/// Whether a call adds an etcd member. Additions are the only membership changes with a `member` argument: promotions
/// and removals take an `id`.
fn adds_member(call: &ActionCall) -> bool {
    call.traits.changes == ChangeScope::Membership && call.args.contains_key("member")
}

fn parse_id_field(fields: &Json) -> Option<EtcdId> {
    EtcdId::parse(fields["id"].as_str()?)
}
