//! Detects learners that became voters since the last member list.
//!
//! If a newly promoted member exits, the cluster can lose its quorum before the member list is read again. The stored
//! list would then still show a learner. Correcting it is safe, because a voter never becomes a learner again under the
//! same ID.

use std::sync::Arc;

use super::evidence::{EtcdEvidence, LastKnownState};
use crate::base::id::EtcdId;

impl LastKnownState {
    /// Marks as voters the learners that a run has `promoted`, and those that a serving voter lists as voters.
    ///
    /// A voter lists only committed changes. A joining member's list is ignored, because it takes itself for a voter
    /// until it has the log.
    #[must_use]
    pub fn with_promoted_learners(mut self, evidence: &EtcdEvidence, promoted: &[EtcdId]) -> Self {
        let peer_readings = self.quorum_read.voters().filter_map(|(name, listed)| {
            let readings = evidence.members.get(name)?;
            readings.client.value().filter(|status| status.member_id == listed.id)?;
            readings.peer.value()
        });
        let voters =
            peer_readings.flat_map(|reading| &reading.members).filter(|listed| !listed.learner);
        let voters: Vec<_> =
            voters.map(|listed| listed.id).chain(promoted.iter().copied()).collect();
        let learners = self.quorum_read.members.iter().filter(|(_, listed)| listed.learner);
        let new_voters = learners
            .filter(|(_, listed)| voters.contains(&listed.id))
            .map(|(name, _)| name.clone());
        for name in new_voters.collect::<Vec<_>>() {
            if let Some(listed) = Arc::make_mut(&mut self.quorum_read.members).get_mut(&name) {
                listed.learner = false;
                // A member without a name is treated as never started. etcd promotes only started members, so give this
                // one its name.
                if listed.never_started() {
                    listed.name = name.to_string();
                }
            }
        }
        self
    }
}
