//! Keeps the discovered members up to date.
//!
//! A change of these members is not a change of the configuration, so it discards no probe and parks no run. Probes only
//! add members. The cell forgets them, because only it knows which member list to believe, and what its runs removed.

use std::sync::Arc;

use crate::{
    base::{id::MemberName, text},
    cell::{Cell, CellDraft, admit::guards::harm::Harm},
    etcd::{
        health::warnings::{Warning, WarningKind},
        probe::{
            evidence::{EtcdEvidence, QuorumRead},
            observation::Observation,
        },
    },
    inventory::{
        Member,
        address::NoMachine,
        discovery::{DiscoveredMember, DiscoveredMembers},
    },
    journal::record::Record,
    run::plan::Plan,
};

impl Cell {
    /// Derives [`Cell::inventory`] again, after the configured entry or the discovered members have changed.
    pub(in crate::cell) fn refresh_inventory(&mut self) {
        let (configured, known) = (&self.setup.cluster, &self.state.discovered);
        self.inventory_with_discovered = (!known.members.is_empty())
            .then(|| Arc::new(configured.with_discovered_members(known)));
        let inventory = self.inventory().clone();
        self.probes.adopt_probe_config(&inventory);
    }

    /// Whether a discovered member is in the cluster, or a repair has taken it out and may yet add it back.
    fn is_still_wanted(&self, found: &DiscoveredMember, read: &QuorumRead) -> bool {
        let mut members = self.inventory().etcd.members.iter();
        let Some(member) = members.find(|one| !one.is_listed() && one.peer == found.peer) else {
            return false;
        };
        let is_in_cluster = read.members.iter().any(|(name, listed)| {
            let is_in_configuration = self.setup.cluster.member(name.as_str()).is_some();
            *name == member.name || (listed.id == found.id && !is_in_configuration)
        });
        is_in_cluster || (member.has_host() && self.may_add_back(&member.name))
    }

    fn may_add_back(&self, member: &MemberName) -> bool {
        let last_run = self.state.last_membership_run(member);
        self.state.control_plane_run().is_some()
            || last_run
                .is_some_and(|run| run.removes_only_to_rejoin() && !run.has_added_member(member))
    }

    /// Whether a listed member's address has led the probe to a cluster other than the known one. Its members would
    /// still be probed once that address is corrected, and their quorum would hide the loss of this cluster's.
    fn lists_other_cluster(&self, evidence: &EtcdEvidence) -> bool {
        let reads = evidence.quorum_read.as_ref().zip(self.probes.last_known.as_deref());
        self.setup.cluster.etcd.discovery.is_none()
            && reads.is_some_and(|(read, known)| read.cluster_id != known.quorum_read.cluster_id)
    }

    /// Warns of each member without a host whose address several nodes have.
    pub(super) fn ambiguous_node_warnings(&self) -> Vec<Warning> {
        let members = self.inventory().etcd.members.iter().filter(|member| !member.has_host());
        let warn = |Member { name, .. }: &Member| {
            let Err(NoMachine::Ambiguous(nodes)) = self.machines().node_of_member(name) else {
                return None;
            };
            let text = format!(
                "The nodes {nodes} share the address of the etcd member {name}, so quorate treats each as its \
                 possible node. If one of them no longer exists, delete its Node."
            );
            Some(Warning { kind: WarningKind::Members, text })
        };
        members.filter_map(warn).collect()
    }

    /// Why a plan needs approval in any mode: it would stop a member, or move its data, that no operator has listed.
    /// With `etcd.agents` no member is listed, and the policy decides.
    pub(in crate::cell) fn reason_to_ask_for_discovered(&self, plan: &Plan) -> Option<String> {
        if self.inventory().etcd.member_agents().is_some() {
            return None;
        }
        let is_named = |name: &MemberName| {
            let params = plan.params.values();
            let mut values =
                params.flat_map(|value| value.as_list().unwrap_or(std::slice::from_ref(value)));
            values.any(|value| value.as_str() == Some(name.as_str()))
        };
        let members = self.inventory().etcd.hosted_members().iter();
        let affected: Vec<String> = members
            .filter(|member| !member.is_listed() && (plan.is_rebuild() || is_named(&member.name)))
            .map(|member| format!("{} on {}", member.name, member.host))
            .collect();
        (!affected.is_empty() && self.harm_of(plan.destroys, &plan.steps) == Harm::Severe).then(|| {
            format!(
                "The repair affects {}, which quorate has discovered and `etcd.members` does not list.",
                text::list(affected)
            )
        })
    }
}

impl CellDraft {
    /// Journals the members that a probe has discovered. Call this before its readings are judged.
    pub(in crate::cell) fn adopt_discovered_members(&mut self, evidence: &EtcdEvidence) {
        let Some(found) = evidence.discovered.as_deref() else { return };
        // A run's probe may have begun before a reload changed the endpoints.
        let is_current =
            found.endpoints == self.cell.setup.cluster.etcd.discovery_settings().endpoints;
        if is_current
            && !self.cell.lists_other_cluster(evidence)
            && *found != *self.cell.state.discovered
        {
            self.record_members(found.clone());
        }
    }

    /// Forgets the discovered members that have left the cluster, and returns whether there were any.
    ///
    /// A departed member's machine may have joined another cluster. That looks like a split, in which no read is
    /// trusted, so the read with the known cluster ID counts too.
    pub(super) fn forget_departed_members(&mut self, probe: &Observation) -> bool {
        let Observation { evidence, judgement, .. } = probe;
        let trusted = evidence.quorum_read.as_ref().filter(|_| judgement.voters_current);
        let is_own = |read: &&QuorumRead| Some(read.cluster_id) == judgement.cluster_id;
        let Some(read) = trusted.or_else(|| evidence.split_reads.iter().find(is_own)) else {
            return false;
        };
        let known = &self.cell.state.discovered;
        let is_wanted = |found: &DiscoveredMember| self.cell.is_still_wanted(found, read);
        if known.members.iter().all(is_wanted) {
            return false;
        }
        let mut remaining = DiscoveredMembers::clone(known);
        remaining.members.retain(is_wanted);
        self.record_members(remaining);
        true
    }

    fn record_members(&mut self, members: DiscoveredMembers) {
        self.apply_record(Record::MembersDiscovered(members));
        self.cell.refresh_inventory();
    }
}
