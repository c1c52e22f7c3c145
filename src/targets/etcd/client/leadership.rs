//! Transfers etcd's leadership to another voter.
//!
//! An election would stall writes for about a second. A transfer drops only those that arrive during it, which usually
//! takes a few milliseconds.

use super::{RAFT_CALL_TIMEOUT, call_with_timeout, endpoint_choice::ChosenEndpoint};
use crate::etcd::probe::fetch_member_status;
use quorate_domain::{
    base::id::{EtcdId, MemberName},
    inventory::Cluster,
    rules::action::{ErrorKind, Failure},
};

impl ChosenEndpoint {
    /// Whether this is a connection to the leader, and the leader is the member `name`.
    pub(crate) fn is_leader_named(&self, name: &MemberName) -> bool {
        self.name == name.as_str() && self.status.leader == Some(self.status.member_id)
    }

    /// Transfers leadership from this member to the most up-to-date eligible voter that follows it, and returns that
    /// voter's name. Returns `None` if the cluster has no other voter.
    pub(crate) async fn transfer_leadership<'c>(
        &mut self,
        cluster: &'c Cluster,
        is_eligible: impl Fn(&str) -> bool,
    ) -> Result<Option<&'c str>, Failure> {
        let mut voters = self.members().await?;
        voters.retain(|listed| !listed.learner);
        let mut furthest: Option<(u64, EtcdId, &str)> = None;
        for member in &cluster.etcd.members {
            let name = member.name.as_str();
            if name != self.name
                && is_eligible(name)
                && let Ok(status) =
                    fetch_member_status(cluster, &member.client, cluster.probe_timeout).await
                && status.leader == self.status.leader
                && voters.iter().any(|voter| voter.id == status.member_id)
                && furthest.is_none_or(|(index, ..)| index < status.applied_index)
            {
                furthest = Some((status.applied_index, status.member_id, name));
            }
        }
        let Some((_, id, name)) = furthest else {
            if voters.len() == 1 {
                return Ok(None);
            }
            let message =
                format!("no other voter is available to take over leadership from {}", self.name);
            return Err(Failure::new(ErrorKind::Unavailable, message));
        };
        let moved = call_with_timeout(RAFT_CALL_TIMEOUT, self.api.client().move_leader(id.0)).await;
        let what = format!("transferring leadership from {} to {name}", self.name);
        moved.map_err(|error| error.to_failure(&what))?;
        Ok(Some(name))
    }
}
