//! Guides the manual recovery of a cluster that quorate reaches only through etcd's API.

use std::cmp::Reverse;

use crate::{
    base::id::MemberName,
    etcd::probe::observation::Observation,
    inventory::{Etcd, discovery::Discovery},
};

const PROCEDURES_PAGE: &str = "docs/platforms/endpoints.md";

/// What an operator needs to recover a cluster by hand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManualRecovery {
    /// The answering voter with the highest revision, and that revision. A voter that does not answer may have more.
    pub survivor: Option<(MemberName, i64)>,
    /// The link to the procedure.
    pub procedure: String,
}

impl ManualRecovery {
    /// The guidance for a cluster with only `etcd.endpoints`, if it has no quorum or no answering voter has a leader.
    ///
    /// The second case covers a cluster without Prometheus, whose verdict stays `unknown` after a loss of quorum.
    pub fn for_probe(etcd: &Etcd, probe: &Observation) -> Option<Self> {
        let Discovery { distribution, .. } = etcd.discovery.as_deref()?;
        let judgement = &probe.judgement;
        let voter_statuses = probe.evidence.members.iter().filter_map(|(name, readings)| {
            let (state, status) = (judgement.members.get(name)?, readings.client.value()?);
            let may_vote = state.voter || (judgement.voters.is_empty() && !status.learner);
            (may_vote && state.alive == Some(true)).then_some((name, status))
        });
        let voter_statuses: Vec<_> = voter_statuses.collect();
        let is_leaderless = !voter_statuses.is_empty()
            && voter_statuses.iter().all(|(_, status)| status.leader.is_none())
            && !judgement.has_quorum()
            && judgement.isolation.is_none();
        let best = voter_statuses.iter().min_by_key(|(_, status)| Reverse(status.revision));
        // A majority that runs without a leader needs its fault fixed, not a recovery.
        let applies = (is_leaderless || judgement.lacks_quorum()) && !judgement.is_majority_alive();
        applies.then(|| Self {
            survivor: best.map(|(name, status)| ((*name).clone(), status.revision)),
            procedure: format!(
                "{PROCEDURES_PAGE}#{}",
                distribution.unwrap_or("when-quorum-is-lost")
            ),
        })
    }
}
