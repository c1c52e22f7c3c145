//! Turns one probe of an etcd cluster into a verdict on its quorum, with a reason.
//!
//! [`judge`] takes the probe, the stored state from the last quorum, the operators' attestations and the members that a
//! run has taken down. It returns a [`Judgement`]. The grace period and the decision to repair come later. Unknown is a
//! result of its own, neither healthy nor down.
//!
//! # When the verdict is `lost`
//!
//! All of these must hold:
//!
//! 1. An earlier linearizable read gave the voter list, and it has at least two voters. Learners do not count.
//! 2. quorate is not network-isolated: at least half of its control targets (endpoints outside the cluster) answer, or
//!    none is configured. Prometheus and Alertmanager do not count while every member or its host answers
//!    (`probe::isolation`).
//! 3. No trusted linearizable read succeeds now, and no member reports a leader. A read is trusted if it continues the
//!    known history (see `lineage`). Reports from learners, from members with an unexpected ID and from voters that
//!    lost their data are ignored.
//! 4. So many voters are down that the rest, alive or unknown, are not a majority.
//! 5. The cluster is probed through at least two kinds of source: the network, the hosts or Prometheus.
//! 6. The members do not form two clusters with a leader each after a rebuild.
//! 7. No cluster that was restored from a snapshot serves in their place.
//!
//! A voter is down in any of these cases:
//!
//! - Its host reports no process, or an empty or missing data directory. No port answers, and Prometheus has not
//!   scraped it successfully since (`probe::scrape_age`).
//! - It runs without its data: the directory is empty or missing and it does not answer, or its store is back at
//!   revision 1, or its directory was recreated and has not reached the last known revision.
//! - No port answers, its host cannot say whether it runs, and Prometheus reports it as down.
//! - Its state would be unknown, nothing answers at its address, and an operator has attested it as permanently lost.
//!
//! A voter that has never started also counts as down, unless it is known to be alive, if exactly one voter in the
//! stored list has ever started. This is a single-member cluster that lost its quorum when a voter was added.
//!
//! A timeout, a refused connection or a rejected certificate alone leaves a voter unknown. A negative report from a
//! host or Prometheus counts only if that source saw the member while it served (`probe::source_trust`). A member that
//! a run has taken down is judged by its earlier readings, so a repair cannot create its own evidence.
//!
//! There is one other way to `lost`. Without a stored voter list, `recovery::total_loss` turns `forming` into `lost` if
//! every member is attested with `--despite-data` and none shows a sign of life.
//!
//! `lost` does not by itself allow a rebuild. The guards also require each voter that is not alive to be permanently
//! lost, except for a `stranded` pod.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use super::probe::{
    evidence::{
        DataState, EtcdEvidence, MemberEvidence, Permanence, QuiescedMembers, RetainedReadings,
    },
    source_history::MemberSourceTrust,
};
use crate::base::{
    id::{EtcdId, HostName, MemberName},
    small::SmallMap,
};

#[cfg(any(test, feature = "test-support"))]
pub mod fixtures;
mod lineage;
mod member;
mod memory;
mod place;
mod quiesced;
mod quorum;

impl MemberState {
    /// Whether it has exited and still has its own data, so that it only needs to be started.
    pub fn is_stopped_intact(&self) -> bool {
        self.alive == Some(false)
            && self.data == Some(DataState::Present)
            && self.permanence.is_none()
            && self.data_replaced_reason.is_none()
            && !self.quiesced
    }
}

#[cfg(test)]
mod tests;
mod wording;

pub(crate) use lineage::{Lineage, is_in_sync_with_leader};
pub(super) use quorum::is_same_history;
pub use quorum::judge;
pub(super) use wording::describe_never_started;

/// The verdict on a cluster's quorum, from one probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Quorum {
    /// quorate has never read the cluster's voter list, and does not repair it.
    Forming,
    /// The cluster has at most one voter, which may be up or down. It is not rebuilt automatically.
    Single,
    /// A linearizable read succeeded, and every voter is alive and follows the same leader.
    Healthy,
    /// A linearizable read succeeded, but a voter is not known to follow the leader, or an alarm blocks clients.
    Degraded {
        /// The voters that are down. A voter whose state is unknown is not listed.
        down: Vec<MemberName>,
        /// How many more working voters can fail without a loss of quorum.
        can_lose: usize,
    },
    /// A majority is alive but has no leader. The cluster is diagnosed and never rebuilt.
    LeaderlessAlive,
    /// So many voters are down that the others cannot elect a leader. The module documentation lists the conditions.
    Lost {
        /// The voters that are alive. May be empty. Unlike the glossary's survivors, this excludes stopped members that
        /// still have their data.
        survivors: Vec<MemberName>,
        /// Whether every down voter is permanently lost.
        permanent: bool,
    },
    /// The evidence is insufficient.
    Unknown,
    /// The cluster has no `etcd` section.
    NotConfigured,
}

impl Quorum {
    /// The name used in metric labels, JSON and expressions.
    pub fn label(&self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

/// The state of one member, from one probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is a reading of its own, not a state")]
pub struct MemberState {
    /// The member ID from the member list, or else the ID that the member reports.
    pub id: Option<EtcdId>,
    /// The member's host. Empty if the member is not in the inventory.
    pub host: HostName,
    /// Whether the member list has it as a voter.
    pub voter: bool,
    /// Whether the member is a learner. `None` if no member list can be trusted.
    pub learner: Option<bool>,
    /// Whether the member has ever started since it was added. `None` unless a trusted member list has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<bool>,
    /// Whether the member is alive. `Some(false)` means gone or unreachable, and `None` means unknown.
    pub alive: Option<bool>,
    /// Whether the member is down by direct evidence or an attestation, as opposed to merely unreachable.
    pub gone: bool,
    /// Whether its client port answered quorate's status request. If not, it may still serve other clients.
    pub serving: bool,
    /// Whether its host or its own metrics prove that it serves no clients. A failed probe is not proof. Only such a
    /// member may be stopped before approval.
    #[serde(rename = "quiet")]
    pub is_proven_idle: Option<bool>,
    /// Whether its host saw its process while it served, so that the host's "no process" can be trusted.
    #[serde(rename = "earned", default)]
    pub is_process_trusted: bool,
    /// Whether the member is the leader. `None` if unknown.
    pub leader: Option<bool>,
    /// Whether the member is alive and is, or follows, the leader of a proven quorum. `None` if unknown, for example if
    /// only quorate cannot reach it.
    #[serde(default)]
    pub follows: Option<bool>,
    /// The store revision that the member reports.
    pub revision: Option<i64>,
    /// Its database and disk, if it answered. The cell sets this after the verdict.
    #[serde(skip)]
    pub storage: Option<super::health::storage::MemberStorage>,
    /// The state of its data directory.
    pub data: Option<DataState>,
    /// Why the data directory is not on the volume that held the data, if so. That volume may still be mounted later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmounted: Option<String>,
    /// Where `--force-new-cluster` is set, if the member runs with it.
    #[serde(skip)]
    pub forces: Option<String>,
    /// Describes an etcd from outside this cluster that answers at this member's address. Never set for a voter that
    /// has started.
    #[serde(rename = "taken", default, skip_serializing_if = "Option::is_none")]
    pub address_conflict: Option<String>,
    /// Why a voter's data is not, or may not be, the data that it last served with.
    #[serde(skip)]
    pub data_replaced_reason: Option<String>,
    /// Whether its host shows a process, or anything answers at its address, even just the peer port. Such a member may
    /// vote.
    #[serde(skip)]
    pub may_run: bool,
    /// Whether its client port refuses connections and no process is seen. This does not prove that it is down.
    #[serde(skip)]
    pub is_address_vacant: bool,
    /// Whether it is a pod that still has its volume, while too many voters are permanently lost for a quorum to
    /// return. Kubernetes may start it only briefly or never, so it counts as a survivor whether or not it runs.
    #[serde(skip)]
    pub stranded: bool,
    /// Whether its data has reappeared since a run took the member down.
    #[serde(skip)]
    pub has_data_reappeared: bool,
    /// Why the member is permanently lost. Set only for a member that is down.
    pub permanence: Option<Permanence>,
    /// Whether a run has stopped or masked the member, or moved its data. Its state then comes from its earlier
    /// readings, unless the probe contradicts them.
    #[serde(rename = "held")]
    pub quiesced: bool,
    /// The reason for this state, as one sentence for operators.
    pub why: String,
}

/// The verdict on a cluster and the state of each member, from one probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Judgement {
    /// The verdict.
    pub quorum: Quorum,
    /// The reason for the verdict, as a sentence for operators.
    pub reason: String,
    /// The leader, if two members agree on it, or one names it and a linearizable read succeeded.
    pub leader: Option<MemberName>,
    /// The voters that were counted, in order.
    pub voters: Vec<MemberName>,
    /// Whether `voters` comes from a trusted linearizable read in this probe, instead of from the stored list.
    pub voters_current: bool,
    /// The state of every member in the inventory or the member list.
    pub members: SmallMap<MemberName, MemberState>,
    /// The revision, raft index and raft term of the last linearizable read. A majority of the voters had reached them.
    pub committed: Option<(i64, u64, u64)>,
    /// The cluster ID from that read.
    #[serde(skip)]
    pub cluster_id: Option<EtcdId>,
    /// The `(cluster ID, member ID)` of former members whose data is no longer needed.
    #[serde(skip)]
    pub given_up: Vec<(EtcdId, EtcdId)>,
    /// Why quorate appears to be network-isolated, if it does.
    #[serde(rename = "blind")]
    pub isolation: Option<String>,
    /// The kinds of active alarms. `None` if no member answers.
    pub alarms: Option<BTreeSet<String>>,
}

impl Judgement {
    /// Whether the verdict is `healthy`.
    pub fn is_healthy(&self) -> bool {
        self.quorum == Quorum::Healthy
    }

    /// Whether the verdict is `forming`.
    pub(crate) fn is_forming(&self) -> bool {
        self.quorum == Quorum::Forming
    }

    /// Whether the verdict is `leaderless_alive`.
    pub fn is_leaderless_alive(&self) -> bool {
        self.quorum == Quorum::LeaderlessAlive
    }

    /// Whether the verdict is `unknown`.
    pub fn is_unknown(&self) -> bool {
        self.quorum == Quorum::Unknown
    }

    /// Whether the cluster is fully healthy. `None` if unknown. A single voter with a quorum is healthy if
    /// `is_only_member` confirms that no other member is expected.
    pub fn is_fully_healthy(&self, is_only_member: impl FnOnce() -> bool) -> Option<bool> {
        match self.quorum {
            Quorum::Healthy => Some(true),
            Quorum::Single if self.voters_current => is_only_member().then_some(true),
            Quorum::Unknown | Quorum::NotConfigured | Quorum::Forming | Quorum::Single => None,
            Quorum::Degraded { .. } | Quorum::LeaderlessAlive | Quorum::Lost { .. } => Some(false),
        }
    }

    /// Whether the cluster has no quorum, or the verdict is `unknown`.
    pub fn is_quorum_absent_or_unknown(&self) -> bool {
        match self.quorum {
            Quorum::Lost { .. } | Quorum::LeaderlessAlive | Quorum::Unknown => true,
            Quorum::Single => self.lacks_quorum(),
            Quorum::NotConfigured | Quorum::Forming | Quorum::Healthy | Quorum::Degraded { .. } => {
                false
            }
        }
    }

    /// Like `is_quorum_absent_or_unknown`, but also true if a cluster's only voter could not be read. The verdict of
    /// such a cluster is `single` whether or not it is up.
    pub fn may_be_down(&self) -> bool {
        self.is_quorum_absent_or_unknown()
            || (self.quorum == Quorum::Single && !self.voters_current)
    }

    /// Whether the verdict is `lost`, which a rebuild requires. `None` if it is `unknown`.
    pub fn is_lost(&self) -> Option<bool> {
        match self.quorum {
            Quorum::Unknown => None,
            Quorum::Lost { .. } => Some(true),
            Quorum::NotConfigured
            | Quorum::Forming
            | Quorum::Single
            | Quorum::Healthy
            | Quorum::Degraded { .. }
            | Quorum::LeaderlessAlive => Some(false),
        }
    }

    /// Whether the cluster has one voter, and that voter is down. The verdict `single` does not show this.
    pub fn is_only_voter_down(&self) -> bool {
        let is_down =
            |name| self.members.get(name).is_some_and(|member| member.alive == Some(false));
        matches!(self.quorum, Quorum::Single) && self.voters.iter().any(is_down)
    }

    /// The voters that were added to a cluster of one and have never started, which leaves it without a quorum. They
    /// hold no data, so a rebuild does not read, fence or add them.
    pub(crate) fn unstarted_voters(&self) -> Vec<&MemberName> {
        let is_unstarted = |name: &&MemberName| {
            self.members.get(*name).is_some_and(|member| member.started == Some(false))
        };
        let unstarted: Vec<_> = self.voters.iter().filter(is_unstarted).collect();
        let is_stalled = !self.voters_current && unstarted.len() + 1 == self.voters.len();
        if is_stalled { unstarted } else { Vec::new() }
    }

    /// Whether the verdict is `degraded`. `None` if it is `unknown`.
    pub fn is_degraded(&self) -> Option<bool> {
        (!self.is_unknown()).then_some(matches!(self.quorum, Quorum::Degraded { .. }))
    }

    /// Whether a linearizable read proved a quorum. A single voter can be a quorum.
    pub fn has_quorum(&self) -> bool {
        match self.quorum {
            Quorum::Healthy | Quorum::Degraded { .. } => true,
            Quorum::Single => self.voters_current,
            Quorum::NotConfigured
            | Quorum::Forming
            | Quorum::LeaderlessAlive
            | Quorum::Lost { .. }
            | Quorum::Unknown => false,
        }
    }

    /// Whether the cluster is known to have no quorum.
    pub fn lacks_quorum(&self) -> bool {
        match self.quorum {
            Quorum::LeaderlessAlive | Quorum::Lost { .. } => true,
            Quorum::Single => self.is_only_voter_down(),
            Quorum::Healthy
            | Quorum::Degraded { .. }
            | Quorum::NotConfigured
            | Quorum::Forming
            | Quorum::Unknown => false,
        }
    }

    /// Whether the cluster has a quorum. `None` if unknown. A single voter that is down has none.
    pub fn known_quorum(&self) -> Option<bool> {
        (self.has_quorum() || self.lacks_quorum()).then(|| self.has_quorum())
    }

    /// Whether a majority of the voters is alive. Members that a run has taken down count with their earlier state.
    pub fn is_majority_alive(&self) -> bool {
        let is_alive = |name: &&MemberName| {
            self.members.get(*name).is_some_and(|member| member.alive == Some(true))
        };
        self.voters.iter().filter(is_alive).count() > self.voters.len() / 2
    }

    /// Clears the voters and roles unless this probe read the member list. A run that changes the membership must not
    /// act on a list from before its change. Members in `promoted` are still known not to be learners.
    pub fn clear_stale_membership(&mut self, promoted: &[EtcdId]) {
        if self.voters_current {
            return;
        }
        self.voters.clear();
        for member in self.members.values_mut() {
            let is_promoted = member.id.is_some_and(|id| promoted.contains(&id));
            (member.learner, member.started) = (is_promoted.then_some(false), None);
        }
    }

    /// Selects the readings to store, from voters that are alive and serving.
    ///
    /// A voter that lost its data is left out, so its old WAL identity stays and the loss remains detectable. A member
    /// that a run has taken down is left out too, unless it answers under a new ID. A new ID shows the restored member,
    /// which can come up even after its start step has failed.
    pub fn readings_to_retain(
        &self,
        evidence: &EtcdEvidence,
        quiesced: &QuiescedMembers,
    ) -> RetainedReadings {
        let owner = |readings: &MemberEvidence| readings.data.value().and_then(|data| data.owner);
        let is_not_taken_down = |name: &MemberName| {
            let current = evidence.members.get(name).and_then(|current| current.client.value());
            quiesced.get(name).is_none_or(|before| {
                current
                    .zip(owner(before))
                    .is_some_and(|(current, old_id)| current.member_id != old_id)
            })
        };
        let should_retain = |name: &MemberName| {
            self.members.get(name).is_some_and(|member| {
                member.voter
                    && member.serving
                    && is_not_taken_down(name)
                    && member.alive == Some(true)
            })
        };
        let absent =
            self.members.values().filter(|member| member.voter && member.follows != Some(true));
        let absent = absent.filter_map(|member| member.id).collect();
        let mut retained =
            RetainedReadings { non_following_voters: absent, ..RetainedReadings::default() };
        for (name, member) in evidence.members.iter().filter(|(name, _)| should_retain(name)) {
            let wal_identity = member.data.value().and_then(|data| data.wal_identity.clone());
            retained
                .wal_identities
                .extend(wal_identity.map(|wal_identity| (name.clone(), wal_identity)));
            let version = member.client.value().map(|status| status.version.clone());
            retained.versions.extend(version.map(|version| (name.clone(), version)));
            let process = member.process.value().and_then(Option::as_ref);
            retained.clients.extend(process.map(|process| (name.clone(), process.clients.clone())));
            retained
                .force_flag_sources
                .extend(process.map(|process| (name.clone(), process.forces.clone())));
            let listed = evidence.quorum_read.as_ref().and_then(|read| read.members.get(name));
            let trust = listed
                .and_then(|listed| MemberSourceTrust::from_serving_member(name, listed, evidence));
            retained.source_trust.extend(trust.map(|trust| (name.clone(), trust)));
        }
        retained
    }
}
