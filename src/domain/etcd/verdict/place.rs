//! What stands in the place of a member that is to join: somebody else, or nobody.
//!
//! Neither is a reason to count it as dead. They only keep a run from going on.

use crate::{
    base::id::EtcdId,
    etcd::probe::{
        evidence::{ListedMember, MemberEvidence, Observed, VoterSet},
        reading::Cause,
    },
};

/// Why an etcd that answers there is taken for somebody else's. One of the cluster before this one is not, where
/// a rebuild gave that up or it takes no writes.
pub(super) fn taken(
    readings: &MemberEvidence,
    listed: Option<&ListedMember>,
    set: Option<&VoterSet>,
    observed: Option<&Observed>,
) -> Option<String> {
    if listed.is_some_and(|listed| !listed.learner && !listed.never_started()) {
        return None;
    }
    let Some(status) = readings.client.value() else {
        let refusal = readings.client.refusal()?;
        return Some(format!("an etcd is running that rejects quorate's requests ({refusal})"));
    };
    let (set, cluster) = (set?, status.cluster_id);
    if cluster != set.cluster_id {
        let is_old = observed.is_some_and(|row| {
            row.replaced == Some(cluster) && (row.is_rebuilt || status.leader.is_none())
        });
        return (!is_old).then(|| format!("a member of another cluster is running ({cluster})"));
    }
    // --force-new-cluster keeps the id
    let is_listed = |id: &EtcdId| set.members.values().any(|listed| listed.id == *id);
    let leader = status.leader.filter(|leader| !is_listed(leader))?;
    Some(format!("an etcd is running whose leader is not a member of this cluster ({leader})"))
}

/// Whether nothing listens there and no process is shown. A learner's host has not earned its no yet.
pub(super) fn is_closed(readings: &MemberEvidence) -> bool {
    readings.client.cause() == Some(Cause::Refused)
        && !matches!(readings.process.value(), Some(Some(_)))
}
