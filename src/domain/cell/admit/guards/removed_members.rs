//! Keeps responses from adding back a member that may have been removed on purpose.
//!
//! etcd does not record who removed a member, or why. A response therefore adds a missing member only if the journal
//! shows that a repair took it out and did not finish adding it back. Any other member waits for a manual run.

use std::collections::BTreeMap;

use crate::{
    base::{id::MemberName, text},
    cell::{Cell, admit::guard::Guard},
    etcd::{
        health::warnings::{Warning, WarningKind},
        verdict::Judgement,
    },
    journal::departures::adds_members,
    rules::{
        expr::Value,
        playbook::{
            model::{DestructionLevel, Playbook},
            params::ParamType,
        },
    },
    run::state::Run,
};

/// An inventory member that is missing from etcd's member list, and that no repair is due to add back.
struct RemovedMember<'a> {
    member: &'a MemberName,
    /// The run that took it out for good, if one did.
    by: Option<&'a Run>,
}

impl RemovedMember<'_> {
    fn describe_cause(&self) -> String {
        let member = self.member;
        let Some(run) = self.by else {
            return format!(
                "{member} is in the inventory, but not in the cluster. An operator may have removed it on purpose, so \
                 quorate does not add it unasked."
            );
        };
        let approval = run.approval.as_ref().map(|approval| {
            format!(" {} approved that run: {}", approval.by, text::sentence(&approval.reason))
        });
        format!(
            "{member} was taken out of the cluster by {} ({}), so quorate does not add it back unasked.{}",
            run.plan.playbook,
            run.id.short(),
            approval.unwrap_or_default()
        )
    }
}

impl Cell {
    /// The members that only a manual run adds to the cluster.
    pub(in crate::cell) fn removed_members<'a>(
        &'a self,
        judgement: &'a Judgement,
    ) -> impl Iterator<Item = &'a MemberName> {
        self.removals(judgement).map(|removal| removal.member)
    }

    /// A warning for each member that only a manual run adds back, with the command that adds it.
    pub(in crate::cell) fn removal_warnings(&self, judgement: &Judgement) -> Vec<Warning> {
        let playbook = self.rejoin_playbook();
        let warn = |removal: RemovedMember<'_>| {
            let (member, cluster) = (removal.member, self.name());
            let text = format!(
                "{} If {member} is no longer wanted, delete it from `etcd.members`. To add it, run \
                 `quorate run {playbook} --cluster {cluster} --set member={member} --reason '…'`.",
                removal.describe_cause()
            );
            Warning { kind: WarningKind::Removed, text }
        };
        self.reported_removals(judgement).map(warn).collect()
    }

    /// Why only a manual run adds this member back, and the playbook that does so. `None` for any other member.
    pub fn removal_cause_and_remedy(&self, member: &MemberName) -> Option<(String, &'static str)> {
        let mut removals = self.reported_removals(&self.last_observation()?.judgement);
        Some((removals.find(|one| one.member == member)?.describe_cause(), self.rejoin_playbook()))
    }

    fn rejoin_playbook(&self) -> &'static str {
        let has_pods = self.inventory().etcd.stateful_set().is_some();
        if has_pods { "etcd-rejoin-pod" } else { "etcd-rejoin-member" }
    }

    /// An absent voter without a host may be about to be replaced. An inventory member that etcd does not list
    /// may then be its replacement, and not a member that was removed.
    fn reported_removals<'a>(
        &'a self,
        judgement: &'a Judgement,
    ) -> impl Iterator<Item = RemovedMember<'a>> {
        let mut absent = judgement.members.values().filter(|one| one.alive != Some(true));
        let has_voter_without_host = absent.any(|one| one.voter && one.host.as_str().is_empty());
        self.removals(judgement).filter(move |one| one.by.is_some() || !has_voter_without_host)
    }

    /// Holds back a response's playbook that would add a member which may have been removed on purpose.
    pub(super) fn removal_guard(
        &self,
        playbook: &Playbook,
        params: &BTreeMap<String, Value>,
    ) -> Option<Guard> {
        let is_named = |member: &MemberName| {
            let members = playbook.params.iter().filter(|param| param.ty == ParamType::Member);
            let mut names = members.filter_map(|param| params.get(&param.name)?.as_str());
            names.any(|name| name == member.as_str())
        };
        // A playbook that replaces a member may add the new one: the operator asked for that by listing it in the
        // inventory.
        let replaces_member = playbook.destroys == DestructionLevel::Member;
        let mut removals = self.removals(&self.last_observation()?.judgement);
        let removal =
            removals.find(|one| is_named(one.member) && (one.by.is_some() || !replaces_member))?;
        adds_members(&playbook.steps).then(|| Guard::Removed(removal.describe_cause()))
    }

    fn removals<'a>(&'a self, judgement: &'a Judgement) -> impl Iterator<Item = RemovedMember<'a>> {
        let can_detect_removals =
            judgement.voters_current && self.inventory().etcd.controls_members();
        let missing = judgement
            .members
            .iter()
            .filter(move |(_, one)| can_detect_removals && one.started.is_none());
        missing.filter_map(move |(member, _)| {
            let by = match self.state.last_membership_run(member) {
                Some(run) if run.finished.is_none() => return None,
                Some(run) if run.has_added_member(member) => None,
                Some(run) if !run.removes_only_to_rejoin() => Some(run),
                Some(_) if !self.has_unexplained_departure() => return None,
                Some(_) | None => None,
            };
            Some(RemovedMember { member, by })
        })
    }

    /// Whether the most recent removal of a member may have been deliberate: it was not made by a repair that meant to
    /// add the member back. A member that an unfinished repair took out is then not added automatically either, because
    /// an operator may have added it since and removed it again on purpose.
    fn has_unexplained_departure(&self) -> bool {
        let Some(last_known) = self.probes.last_known.as_deref() else { return true };
        last_known.given_up.last().is_some_and(|(cluster, id)| {
            let removed_it_to_rejoin =
                |run: &Run| run.has_removed_member(*id) && run.removes_only_to_rejoin();
            *cluster == last_known.quorum_read.cluster_id
                && !self.state.runs.values().any(removed_it_to_rejoin)
        })
    }
}
