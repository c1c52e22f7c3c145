//! Detects other quorate servers by the claim files that their runs leave, and operators by the voters that they add.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    base::id::RunId,
    cell::{Cell, effect::Effect},
    etcd::{
        probe::{evidence::ListedMember, observation::Observation},
        recovery::claim::Claim,
    },
    run::state::Run,
};

/// How long the claim file of a finished run may still appear valid. A claim lasts an hour by its host's clock, and a
/// rebooted host's clock can be hours behind.
const FINISHED_CLAIM_WINDOW: Duration = Duration::from_hours(24);

impl Cell {
    /// A valid claim in this probe by a run of another server.
    pub fn foreign_claim<'l>(&self, probe: &'l Observation) -> Option<&'l Claim> {
        let is_foreign =
            |claim: &&Claim| !self.state.runs.contains_key(&claim.run) && claim.is_in_force();
        probe.evidence.claims.iter().find(is_foreign)
    }

    /// The claim files that this server's finished runs could not remove, because the hosts were unreachable. Other
    /// servers cannot tell that they are obsolete.
    fn leftover_claims<'l>(&'l self, probe: &'l Observation) -> impl Iterator<Item = &'l Claim> {
        probe.evidence.claims.iter().filter(|claim| {
            let finished = self.state.runs.get(&claim.run).and_then(|run| run.finished.as_ref());
            claim.is_in_force() && finished.is_some_and(|(.., at)| *at < probe.evidence.at)
        })
    }

    /// This server's recently finished runs, whose claim files `run` may still find on the hosts.
    pub(in crate::cell) fn recently_finished_runs(&self, run: &Run) -> Vec<RunId> {
        let is_recent = |other: &&Run| {
            other
                .finished
                .as_ref()
                .is_some_and(|(.., at)| run.started_at.since(*at) < FINISHED_CLAIM_WINDOW)
        };
        self.state.runs.values().filter(is_recent).map(|other| other.id).collect()
    }

    /// Describes the voters that were added but never started, and what to do. Runs add only learners, so someone else
    /// added them. Without a quorum, they are found in each member's local copy of the member list.
    pub(in crate::cell) fn describe_unstarted_voters(&self) -> Option<String> {
        let evidence = &self.last_observation()?.evidence;
        let from_quorum_read = evidence.quorum_read.iter().flat_map(|set| set.members.values());
        let views = evidence.members.values().filter_map(|member| member.peer.value());
        let listed = from_quorum_read.chain(views.flat_map(|view| &view.members));
        let unstarted = listed.filter(|listed| listed.never_started() && !listed.learner);
        let unstarted: BTreeMap<_, &ListedMember> =
            unstarted.map(|listed| (listed.id, listed)).collect();
        let descriptions = unstarted.into_iter().map(|(id, listed)| {
            format!(
                "Someone else added {} ({id}) as a voter, and it has never started. It raises the quorum size and \
                 keeps other members from joining. Start it with --initial-cluster-state=existing, or remove it with \
                 `etcdctl member remove {id}` while the cluster has quorum",
                listed.peer_urls.join(",")
            )
        });
        let descriptions: Vec<String> = descriptions.collect();
        (!descriptions.is_empty()).then(|| descriptions.join(". "))
    }

    /// Removes the claim files that this server's finished runs left on the hosts, and renews the open run's claim when
    /// it is due. The open run may wait days for an operator, far longer than a claim lasts.
    pub(in crate::cell) fn claim_upkeep_effects(&self, probe: &Observation) -> Vec<Effect> {
        let is_due = |run: &RunId| {
            probe.evidence.claims.iter().any(|claim| claim.run == *run && claim.is_due())
        };
        let renew =
            self.state.control_plane_run().map(|run| run.id).filter(is_due).map(Effect::Renew);
        self.leftover_claims(probe).map(|claim| Effect::Unclaim(claim.run)).chain(renew).collect()
    }
}
