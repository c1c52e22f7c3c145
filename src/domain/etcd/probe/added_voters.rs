//! Detects voters that were added to a cluster of one.
//!
//! The quorum becomes two as soon as the addition commits, so no linearizable read shows the new member until it has
//! started. The first voter's own list is reliable, because that voter has taken part in every commit.

use std::sync::Arc;

use super::{
    evidence::{EtcdEvidence, LastKnownState, ListedMember, QuorumRead},
    quorum_reads::has_same_peer_address,
};
use crate::{base::id::MemberName, etcd::verdict::Judgement, inventory::Member};

impl QuorumRead {
    /// The only voter that has ever started, if there is exactly one.
    pub(crate) fn sole_started_voter(&self) -> Option<(&MemberName, &ListedMember)> {
        let mut started = self.voters().filter(|(_, listed)| !listed.never_started());
        started.next().filter(|_| started.next().is_none())
    }

    /// The only voter that has ever started, if the cluster also has unstarted voters and therefore no quorum.
    pub(crate) fn sole_voter_without_quorum(&self) -> Option<&MemberName> {
        self.sole_started_voter().filter(|_| self.voters().count() > 1).map(|(name, _)| name)
    }
}

impl EtcdEvidence {
    /// A member's own member list, from either of its ports. It is not linearizable.
    fn member_list_from(&self, member: &MemberName) -> Option<&[ListedMember]> {
        let from_peer_port = || Some(&self.members.get(member)?.peer.value()?.members);
        self.local_lists.get(member).or_else(from_peer_port).map(Vec::as_slice)
    }
}

impl LastKnownState {
    /// Updates the stored member list of a cluster in which only one voter has ever started. Voters that were added
    /// since, or whose entries have changed, are copied from the list that this first voter reports.
    #[must_use]
    pub(crate) fn with_added_voters(
        mut self,
        evidence: &EtcdEvidence,
        judgement: &Judgement,
        inventory: &[Member],
    ) -> Self {
        let Some((first_voter, listed)) = self.quorum_read.sole_started_voter() else {
            return self;
        };
        let (first_voter, first_id) = (first_voter.clone(), listed.id);
        let is_intact = judgement
            .members
            .get(&first_voter)
            .is_some_and(|state| state.alive == Some(true) && state.data_replaced_reason.is_none());
        let list = evidence.member_list_from(&first_voter).unwrap_or_default();
        if !is_intact || list.iter().all(|listed| listed.id != first_id) {
            return self;
        }
        for listed in list.iter().filter(|listed| !listed.learner && listed.id != first_id) {
            // Skip a member that is known to have left. It is listed only if the voter's data was reverted to an older
            // state.
            if self.given_up.contains(&(self.quorum_read.cluster_id, listed.id)) {
                continue;
            }
            let known = self.quorum_read.members.iter().find(|(_, known)| known.id == listed.id);
            let name = match known {
                Some((name, known)) if !known.learner && known != listed => name.clone(),
                Some(_) => continue,
                None => inventory_name_or_url(listed, inventory, &first_voter),
            };
            Arc::make_mut(&mut self.quorum_read.members).insert(name, listed.clone());
        }
        self
    }
}

/// The inventory's name for a new member, or else its first peer URL.
fn inventory_name_or_url(
    listed: &ListedMember,
    inventory: &[Member],
    first_voter: &MemberName,
) -> MemberName {
    let entry = inventory
        .iter()
        .find(|entry| entry.name != *first_voter && has_same_peer_address(listed, entry));
    let url = || listed.peer_urls.first().map_or("?", |url| url.trim_end_matches('/')).into();
    entry.map_or_else(url, |entry| entry.name.clone())
}
