//! Checks what is at the address of a member that is about to join: an etcd from outside the cluster, or nothing.
//!
//! Neither finding makes the member count as down. They can only block a run.

use crate::{
    base::id::EtcdId,
    etcd::probe::{
        evidence::{LastKnownState, ListedMember, MemberEvidence, QuorumRead},
        reading::UnknownReadingCause,
    },
};

/// Why the etcd at a member's address appears not to belong to this cluster, if so. A member of the cluster that this
/// one replaced is tolerated if quorate's own rebuild replaced it, or if that member has no leader.
pub(super) fn foreign_etcd_reason(
    readings: &MemberEvidence,
    listed: Option<&ListedMember>,
    member_list: Option<&QuorumRead>,
    last_known: Option<&LastKnownState>,
) -> Option<String> {
    if listed.is_some_and(|listed| !listed.learner && !listed.never_started()) {
        return None;
    }
    let Some(status) = readings.client.value() else {
        let refusal = readings.client.rejection_reason()?;
        return Some(format!("an etcd is running that rejects quorate's requests ({refusal})"));
    };
    let (member_list, cluster_id) = (member_list?, status.cluster_id);
    if cluster_id != member_list.cluster_id {
        let is_of_replaced_cluster = last_known.is_some_and(|stored| {
            stored.previous_cluster_id == Some(cluster_id)
                && (stored.is_rebuilt || status.leader.is_none())
        });
        return (!is_of_replaced_cluster)
            .then(|| format!("a member of another cluster is running ({cluster_id})"));
    }
    // A member that split off with `--force-new-cluster` keeps the cluster ID, so also check that its leader is one of
    // this cluster's members.
    let is_listed = |id: &EtcdId| member_list.members.values().any(|listed| listed.id == *id);
    let leader = status.leader.filter(|leader| !is_listed(leader))?;
    Some(format!("an etcd is running whose leader is not a member of this cluster ({leader})"))
}

/// Whether the client port refuses connections and no process is seen. An unknown process state is accepted: a host's
/// "no process" is trusted only after it has seen the member serve, which a joining member has not done yet.
pub(super) fn is_address_vacant(readings: &MemberEvidence) -> bool {
    readings.client.cause() == Some(UnknownReadingCause::Refused)
        && !matches!(readings.process.value(), Some(Some(_)))
}
