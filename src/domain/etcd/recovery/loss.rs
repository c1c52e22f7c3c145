//! Bounds the data loss of a recovery, in revisions and in time. A bound can be unknown.
//!
//! The time window starts at the last linearizable read whose revision the survivor has, and ends when no majority
//! could write any more. An upper bound in revisions needs either a configured maximum write rate, or enough voters'
//! logs to contain every acknowledged write. A measured rate is not a bound. Nor does it help that the survivor was the
//! leader, because the others may have continued without it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    base::{
        id::{ClusterName, EtcdId, LossId, MemberName, RunId},
        time::{Time, format_duration},
    },
    etcd::probe::{evidence::LastKnownState, quorum_reads::covering_seconds},
    inventory::LossBudget,
};

/// The known bounds on the writes that a recovery loses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The lower bound in revisions: the highest revision seen, minus the survivor's.
    pub lower: u64,
    /// The upper bound in revisions, with its basis.
    pub upper: LossUpperBound,
    /// The period whose acknowledged writes may be missing.
    pub window: LossWindow,
    /// The voters that could no longer write at the end of the window.
    pub closed: Vec<MemberName>,
    /// The highest revision that was ever seen.
    pub last_seen: i64,
    /// Voters whose own data was not read.
    pub unread: Vec<MemberName>,
    /// The learners that are ahead of the survivor, with their revisions. Any entry makes the rebuild need approval.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ahead: BTreeMap<MemberName, i64>,
    /// The clients that were connected while there was a quorum. They may have seen the lost writes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<String>,
    /// Where unread data is kept that may hold the missing writes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub locations: BTreeSet<String>,
    /// A backup that has writes which the survivor lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newer_backup: Option<NewerBackup>,
    /// For a roll-back, the backup in which it keeps the replaced state. It has the ID of that run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_backup: Option<RunId>,
}

/// A backup with a higher revision than the survivor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewerBackup {
    /// Where it is, such as `on h1 (run_…)` or `at s3://…`.
    pub place: String,
    /// Its revision.
    pub revision: i64,
}

/// The most that can be lost, in revisions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossUpperBound {
    /// Bounded by WALs that were read in full, and that together hold every acknowledged write.
    Read {
        /// The bound in revisions.
        most: u64,
        /// The voters whose WALs were read.
        logs: Vec<MemberName>,
    },
    /// Bounded by `etcd.write_rate_max`.
    Capped {
        /// The bound in revisions.
        most: u64,
        /// Revisions per second.
        per_s: u64,
    },
    /// There is no upper bound, for this reason.
    Unknown(UnboundedReason),
    /// An estimate from the measured write rate. Only records of store schema 1 have one.
    Estimated {
        /// The estimate, if there was one.
        most: Option<u64>,
    },
}

/// Why a loss has no upper bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UnboundedReason {
    /// `etcd.write_rate_max` is not set.
    NoRate,
    /// Nothing shows when the last write was made.
    NoEnd,
    /// More was written than `etcd.write_rate_max` allows.
    RateRefuted,
    /// The clock was changed, so quorate's downtime is unknown.
    ClockSet,
    /// Data that an earlier run moved aside was not read.
    UnreadData,
    /// The cluster holds keys of the v2 API, which have no revision and are in no snapshot.
    V2Keys,
    /// The majority that a rebuild replaced had a leader afterwards.
    OldMajority,
    /// The voters elected a leader that may lack acknowledged writes.
    LostHistory,
    /// An operator accepted a cluster that was restored or recreated outside quorate.
    NewHistory,
    /// The cluster accepts writes until a roll-back stops it.
    StillServing,
    /// A roll-back restores a backup whose revisions cannot be compared with the cluster's.
    OtherHistory,
}

/// The period whose writes may be lost. Either end can be unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossWindow {
    /// Every write acknowledged before this time is kept. `None` if the survivor is behind the first recorded read.
    pub from: Option<Time>,
    /// No write was acknowledged after this time. `None` if nothing shows that the writes have stopped.
    pub until: Option<Time>,
}

impl LossWindow {
    /// The window's length. `None` if an end is unknown, or if a clock change made it end before it begins.
    pub fn span(self) -> Option<Duration> {
        let (from, until) = (self.from?, self.until?);
        (from <= until).then(|| until.since(from))
    }
}

/// The survivor's revision, and the voters whose data was read for a recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SurvivingData {
    /// The survivor's revision.
    pub revision: i64,
    /// The voters whose data was read, each with the highest revision that its whole WAL can reach. `None` if only its
    /// applied state could be read.
    pub read: BTreeMap<MemberName, Option<i64>>,
}

/// Information about a cluster's writes that does not come from probing etcd.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteHints {
    /// The highest revision that Prometheus scraped before the cluster stopped accepting writes.
    pub prometheus: Option<i64>,
    /// The revision of the newest backup.
    pub backup: Option<i64>,
    /// `etcd.write_rate_max`.
    pub per_s_max: Option<u64>,
}

impl Loss {
    /// Computes the loss of recovering from the survivor `kept`. Its data must come from the same history of the
    /// cluster as the stored state `last_known`, or their revisions are not comparable.
    ///
    /// If members lost their data and then accepted new writes under their old IDs, those writes also count as lost.
    /// This can overstate the loss.
    pub fn estimate(last_known: &LastKnownState, writes: WriteHints, kept: &SurvivingData) -> Self {
        // A store that was never written to serves revision 1, but its snapshot reports 0.
        let kept = &SurvivingData { revision: kept.revision.max(1), read: kept.read.clone() };
        let reported = last_known
            .learner_revisions
            .values()
            .copied()
            .chain(writes.prometheus)
            .chain(writes.backup);
        let highest = reported.fold(last_known.highest_revision, i64::max);
        let last_kept_read =
            last_known.reads.iter().rev().find(|(_, revision)| *revision <= kept.revision);
        let is_measured = last_known
            .observation_gaps
            .is_measured_since(last_kept_read.map_or(last_known.quorum_read.began, |(at, _)| *at));
        let until =
            last_known.write_cutoff.as_ref().map(|cutoff| cutoff.at).filter(|_| is_measured);
        let non_writing_voters = last_known
            .write_cutoff
            .as_ref()
            .map_or_default(|cutoff| cutoff.non_writing_voters.clone());
        let window = LossWindow { from: last_kept_read.map(|(began, _)| *began), until };
        let lower = revisions_between(highest, kept.revision);
        let rate_cap = || {
            revision_cap_from_rate(last_known, writes.per_s_max, until, highest.max(kept.revision))
        };
        let upper = upper_bound_from_wals(last_known, kept)
            .filter(|upper| upper.max_revisions() >= Some(lower));
        let upper = upper.unwrap_or_else(|| match rate_cap() {
            Ok((max_revision, per_s)) => LossUpperBound::Capped {
                most: revisions_between(max_revision, kept.revision),
                per_s,
            },
            Err(_) if !is_measured => LossUpperBound::Unknown(UnboundedReason::ClockSet),
            Err(why) => LossUpperBound::Unknown(why),
        });
        let sole_voter = last_known.quorum_read.sole_voter_without_quorum();
        let voters = last_known.quorum_read.voters().map(|(name, _)| name);
        let voters = voters.filter(|name| sole_voter.is_none_or(|only| only == *name));
        let unread = voters.filter(|name| !kept.read.contains_key(*name)).cloned().collect();
        let clients: BTreeSet<&String> = last_known.clients.values().flatten().collect();
        let clients = clients.into_iter().cloned().collect();
        let ahead =
            last_known.learner_revisions.iter().filter(|(_, revision)| **revision > kept.revision);
        let ahead = ahead.map(|(name, revision)| (name.clone(), *revision)).collect();
        let locations = BTreeSet::new();
        Self {
            lower,
            upper,
            window,
            closed: non_writing_voters,
            last_seen: highest,
            unread,
            ahead,
            clients,
            locations,
            newer_backup: None,
            kept_backup: None,
        }
    }

    /// A loss with no known bounds, for a survivor that cannot be compared with a stored state.
    pub fn with_unknown_bounds(kept: &SurvivingData) -> Self {
        Self {
            lower: 0,
            upper: LossUpperBound::Unknown(UnboundedReason::NoEnd),
            window: LossWindow { from: None, until: None },
            closed: Vec::new(),
            last_seen: kept.revision,
            unread: Vec::new(),
            ahead: BTreeMap::new(),
            clients: Vec::new(),
            locations: BTreeSet::new(),
            newer_backup: None,
            kept_backup: None,
        }
    }

    /// Whether it is proven that nothing is lost. It never is for a roll-back, because changes to users and leases have
    /// no revision.
    pub fn is_proven_zero(&self) -> bool {
        matches!(self.upper, LossUpperBound::Read { most: 0, .. }) && self.kept_backup.is_none()
    }

    fn has_v2_keys(&self) -> bool {
        self.upper == LossUpperBound::Unknown(UnboundedReason::V2Keys)
    }

    /// Checks that the loss is acceptable without approval under `budget`. An `Err` explains why not.
    pub fn check_within_budget(&self, budget: Option<LossBudget>) -> Result<(), String> {
        if self.is_proven_zero() {
            return Ok(());
        }
        let description = self.describe();
        if !self.ahead.is_empty() || self.has_v2_keys() {
            return Err(description);
        }
        match budget {
            None => Err(format!("{description}; the cluster has no `loss_budget`")),
            Some(LossBudget::Revisions(most)) => {
                let is_within = self.upper.max_revisions().is_some_and(|upper| upper <= most);
                let over_budget =
                    || format!("{description}; `loss_budget` allows {most} revisions");
                if is_within { Ok(()) } else { Err(over_budget()) }
            }
            Some(LossBudget::Window(longest)) => {
                let is_within = self.window.span().is_some_and(|span| span <= longest);
                let longest = format_duration(longest);
                let over_budget =
                    || format!("{description}; `loss_budget` allows a window of {longest}");
                if is_within { Ok(()) } else { Err(over_budget()) }
            }
        }
    }
}

impl LossUpperBound {
    /// The cause of the loss, if that is not a rebuild or restore by quorate.
    fn outside_cause(&self) -> Option<UnboundedReason> {
        use UnboundedReason::{LostHistory, NewHistory, OldMajority};
        let Self::Unknown(cause @ (OldMajority | LostHistory | NewHistory)) = self else {
            return None;
        };
        Some(*cause)
    }

    /// The bound in revisions. `None` means unknown, which exceeds every budget in revisions.
    pub fn max_revisions(&self) -> Option<u64> {
        match self {
            Self::Read { most, .. } | Self::Capped { most, .. } => Some(*most),
            Self::Estimated { most } => *most,
            Self::Unknown(_) => None,
        }
    }
}

/// The upper bound from WALs, if those of at least half of the voters were read. Every acknowledged write is on a
/// majority, so one of those WALs has it.
fn upper_bound_from_wals(
    last_known: &LastKnownState,
    kept: &SurvivingData,
) -> Option<LossUpperBound> {
    // Only one voter has ever started, so no other has served a client. A member acknowledges a write only after
    // applying it, so this voter's data has every acknowledged write, even if its WAL was not read.
    if let Some(voter) = last_known.quorum_read.sole_voter_without_quorum() {
        let max_revision = kept.read.get(voter)?.unwrap_or(kept.revision);
        return Some(LossUpperBound::Read {
            most: revisions_between(max_revision, kept.revision),
            logs: vec![voter.clone()],
        });
    }
    let voters = last_known.quorum_read.voters().map(|(name, _)| name);
    let logs = voters.filter_map(|name| Some((name.clone(), (*kept.read.get(name)?)?)));
    let logs: BTreeMap<MemberName, i64> = logs.collect();
    let are_enough = logs.len() >= last_known.quorum_read.voters().count().div_ceil(2);
    let max_revision = logs.values().max().filter(|_| are_enough)?;
    let most = revisions_between(*max_revision, kept.revision);
    Some(LossUpperBound::Read { most, logs: logs.into_keys().collect() })
}

/// The highest revision that the cluster could have reached at the configured maximum write rate before writes stopped,
/// and that rate. Fails if the observed writes exceed the rate.
fn revision_cap_from_rate(
    last_known: &LastKnownState,
    per_s: Option<u64>,
    until: Option<Time>,
    highest: i64,
) -> Result<(i64, u64), UnboundedReason> {
    let per_s = per_s.ok_or(UnboundedReason::NoRate)?;
    let until = until
        .filter(|until| *until >= last_known.quorum_read.began)
        .ok_or(UnboundedReason::NoEnd)?;
    let max_writes =
        per_s.saturating_mul(covering_seconds(until.since(last_known.quorum_read.began)));
    let max_revision = last_known
        .quorum_read
        .revision
        .saturating_add(i64::try_from(max_writes).unwrap_or(i64::MAX));
    let is_refuted = max_revision < highest || per_s < last_known.peak_rate.mean_per_second;
    if is_refuted { Err(UnboundedReason::RateRefuted) } else { Ok((max_revision, per_s)) }
}

/// `to - from`, never below 0.
fn revisions_between(to: i64, from: i64) -> u64 {
    u64::try_from(to.saturating_sub(from)).unwrap_or(0)
}

/// Whether a loss record needs acknowledgement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum LossState {
    /// Nothing was lost, by proof, so no acknowledgement is needed.
    #[serde(rename = "none")]
    #[strum(serialize = "none")]
    Nothing,
    /// Writes may be lost and no operator has acknowledged that. This blocks further automatic destructive runs.
    Possible,
    /// An operator has acknowledged the loss.
    Acknowledged {
        /// The operator.
        by: String,
        /// The operator's reason.
        reason: String,
        /// The time of the acknowledgement.
        at: Time,
    },
}

impl LossState {
    /// The name used in JSON and the UI.
    pub fn label(&self) -> &'static str {
        self.into()
    }
}

/// A record of writes that may be lost. It is kept for ever. A rebuild writes one when its restored member first leads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossRecord {
    /// Its id.
    pub id: LossId,
    /// The cluster.
    pub cluster: ClusterName,
    /// The rebuild that it belongs to. The nil id if no run was involved.
    pub run: RunId,
    /// The member whose data was kept.
    pub survivor: MemberName,
    /// Its id at that time.
    pub survivor_id: EtcdId,
    /// The revision that was kept, before any bump.
    pub retained_revision: i64,
    /// The revision at which the restored store started. `None` if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored_revision: Option<i64>,
    /// The term of the last entry in the survivor's WAL. A later term in an old member's WAL shows a later leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retained_term: Option<u64>,
    /// Raft term of the rebuilt member.
    pub raft_term: u64,
    /// Raft index of the rebuilt member.
    pub raft_index: u64,
    /// The bounds of the loss, as known at the point of no return.
    pub loss: Box<Loss>,
    /// Members whose data could not be chosen, and why.
    pub excluded: BTreeMap<MemberName, String>,
    /// WAL entries that etcd logged as discarded, where it did.
    pub discarded_entries: Option<u64>,
    /// The ids of the members that were rebuilt.
    pub rebuilt: Vec<EtcdId>,
    /// When it was written.
    pub at: Time,
    /// etcd's version, as `3.5.16`.
    pub version: String,
    /// Whether it was acknowledged.
    pub state: LossState,
}

impl LossRecord {
    /// Advice on which clients to restart, and why. If the revision went backwards, watches get no events until it
    /// catches up.
    pub fn client_restart_advice(&self) -> Option<String> {
        let advice = self.loss.client_restart_advice()?;
        let regressed_revision =
            self.restored_revision.filter(|revision| *revision <= self.loss.last_seen);
        Some(match regressed_revision {
            None => advice,
            Some(revision) => format!(
                "{advice} The revision went back to {revision}, so watches receive no events until it passes {} \
                 again. Restart every client that has a watch.",
                self.loss.last_seen
            ),
        })
    }

    /// Whether the record comes from a rebuild or a restore.
    pub fn is_from_rebuild(&self) -> bool {
        self.loss.upper.outside_cause().is_none()
    }

    /// Whether the loss still needs acknowledgement.
    pub fn needs_acknowledgement(&self) -> bool {
        self.state == LossState::Possible
    }
}

mod words;

#[cfg(test)]
mod tests;
