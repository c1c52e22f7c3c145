//! Finds the write cutoff: the time after which no majority of the voters could accept writes.
//!
//! A voter cannot write if it is proven down, is attested as gone, or reports that it has no leader. An unresponsive
//! voter may still accept writes, and so may one that runs on empty or restored data. A voter's report of no leader
//! rules out only that voter, since the others may have a leader.
//!
//! A majority can return, write and fail again between two probes. The cutoff therefore advances with each probe until
//! too many voters have lost their data for a majority to return. A survivor that has seen a later election proves that
//! one did return.

use std::collections::BTreeMap;

use super::write_cutoff::WriteCutoff;
use crate::{
    base::{
        id::{EtcdId, MemberName},
        small::SmallMap,
        time::Time,
    },
    etcd::{
        probe::{
            evidence::{
                Attestation, DataState, EtcdEvidence, LastKnownState, MemberEvidence, Permanence,
                QuiescedMembers,
            },
            reading::Reading,
        },
        verdict::{Judgement, Lineage, MemberState},
    },
};

/// A probe without a trusted linearizable read, and its context.
#[derive(Clone, Copy, Debug)]
pub struct ProbeWithoutTrustedRead<'a> {
    /// The readings.
    pub evidence: &'a EtcdEvidence,
    /// The verdict and the members' states.
    pub judgement: &'a Judgement,
    /// The earlier readings of members that a run has taken down.
    pub quiesced: &'a QuiescedMembers,
    /// The attestations, by member.
    pub attested: &'a BTreeMap<MemberName, Attestation>,
}

/// Evidence that a voter could not take part in writes at the time `at`.
struct VoterCutoff {
    at: Time,
    /// Whether the voter is permanently lost.
    is_lost: bool,
}

impl LastKnownState {
    /// Updates the stored state from a probe that has no trusted linearizable read. Records any cluster that answers
    /// with a different history, the highest revisions seen, and the time since which no majority could write.
    #[must_use]
    pub fn update_without_trusted_read(mut self, probe: ProbeWithoutTrustedRead<'_>) -> Self {
        // Ignore a read that began before the stored one finished. Its revision can be lower even if it comes from the
        // same history.
        let untrusted_read =
            probe.evidence.quorum_read.as_ref().filter(|read| read.began > self.at);
        // If the readings that would confirm the cluster's history are merely missing, as when a host misses one probe,
        // do not record the cluster as having a different history.
        let is_lineage_unknown =
            || Lineage::classify(probe.evidence, &self, &[]) == Lineage::Unknown;
        if let Some(untrusted_read) = untrusted_read.filter(|_| !is_lineage_unknown()) {
            self.other_history = Some(untrusted_read.cluster_identity().into());
        }
        if untrusted_read.is_some_and(|read| read.revision < self.quorum_read.revision) {
            self.detect_disk_rollback(probe.evidence);
        }
        let reported = self.quorum_read.voters().filter_map(|(name, listed)| {
            let readings = probe.evidence.members.get(name)?;
            self.reported_revision(listed.id, readings)
        });
        self.highest_revision = reported.fold(self.highest_revision, i64::max);
        let learners = self.quorum_read.members.iter().filter(|(_, listed)| listed.learner);
        let reported = learners.filter_map(|(name, listed)| {
            let readings = probe.evidence.members.get(name)?;
            Some((name.clone(), self.reported_revision(listed.id, readings)?))
        });
        let reported: Vec<_> = reported.collect();
        self.learner_revisions.extend(reported);
        let old_cutoff = self.write_cutoff.take();
        let new_cutoff = self.write_cutoff_from_probe(probe).map(|new_cutoff| match &old_cutoff {
            Some(old_cutoff) => {
                new_cutoff.advance_if_election_observed(old_cutoff, probe.evidence.at)
            }
            None => new_cutoff,
        });
        let stays_final = |old_cutoff: &WriteCutoff, new_cutoff: Option<&WriteCutoff>| {
            let is_final = new_cutoff.is_some_and(|new_cutoff| new_cutoff.is_final);
            old_cutoff.is_final && (is_final || !self.majority_may_write(probe))
        };
        self.write_cutoff = match (old_cutoff, new_cutoff) {
            (Some(old_cutoff), None) => {
                Some(old_cutoff).filter(|old_cutoff| stays_final(old_cutoff, None))
            }
            // Nothing was written since the earlier cutoff, so it still holds, unless an election proves a later quorum.
            (Some(old_cutoff), Some(new_cutoff))
                if stays_final(&old_cutoff, Some(&new_cutoff))
                    && self.highest_revision <= old_cutoff.revision =>
            {
                let earliest = old_cutoff.at.min(new_cutoff.at);
                let at = new_cutoff
                    .last_election_seen_at
                    .map_or(earliest, |election_time| earliest.max(election_time));
                Some(WriteCutoff {
                    at,
                    is_final: true,
                    revision: old_cutoff.revision,
                    ..new_cutoff
                })
            }
            (_, new_cutoff) => new_cutoff,
        };
        self
    }

    /// Records the voters whose disks were reverted to an older state: a majority that is below the last read's
    /// revision although its data directories are unchanged. Later probes could not detect this, because a disk
    /// snapshot preserves the directories' identity and clients soon write past the old revision.
    fn detect_disk_rollback(&mut self, evidence: &EtcdEvidence) {
        let behind = self.quorum_read.voters().filter_map(|(name, listed)| {
            let readings = evidence.members.get(name)?;
            // An unread directory counts as unchanged, since a host that has just booted may not answer yet.
            let known_wal = self.wal_identities.get(name)?;
            let has_same_wal = readings
                .data
                .value()
                .is_none_or(|data| data.wal_identity.as_ref() == Some(known_wal));
            let revision = self.reported_revision(listed.id, readings)?;
            (has_same_wal && revision < self.quorum_read.revision).then_some(listed.id)
        });
        let mut behind: Vec<_> = behind.collect();
        if behind.len() > self.quorum_read.voters().count() / 2 {
            behind.retain(|id| !self.rolled_back.contains(id));
            self.rolled_back.extend(behind);
        }
    }

    /// The write cutoff that this probe alone shows.
    fn write_cutoff_from_probe(&self, probe: ProbeWithoutTrustedRead<'_>) -> Option<WriteCutoff> {
        if probe.judgement.isolation.is_some() {
            return None;
        }
        let voters = self.quorum_read.voters();
        let mut cutoffs: Vec<(MemberName, VoterCutoff)> = voters
            .filter_map(|(name, listed)| {
                Some((name.clone(), self.voter_cutoff(probe, name, listed.id)?))
            })
            .collect();
        let needed = self.voters_to_block_quorum();
        let lost = cutoffs.iter().filter(|(_, cutoff)| cutoff.is_lost).count();
        // Writes became impossible once `needed` voters had stopped taking part, so use the time of the last of those.
        cutoffs.sort_by_key(|(_, cutoff)| cutoff.at);
        let at = cutoffs.get(needed.checked_sub(1)?).map(|(_, cutoff)| cutoff.at)?;
        // The cluster still had a quorum at the last successful read, so an earlier time can only come from a mistaken
        // attestation. Use this probe's time instead.
        let at = if at < self.quorum_read.began { probe.evidence.at } else { at };
        Some(WriteCutoff {
            at,
            non_writing_voters: cutoffs.into_iter().map(|(name, _)| name).collect(),
            is_final: lost >= needed,
            revision: self.highest_revision,
            leader_changes: self.leader_change_counts(probe),
            last_election_seen_at: None,
        })
    }

    /// How many voters must be unable to write so that the rest are not a majority.
    fn voters_to_block_quorum(&self) -> usize {
        self.quorum_read.voters().count().div_ceil(2)
    }

    /// Whether a majority of the voters runs again, on any data, or has the data to do so.
    fn majority_may_write(&self, probe: ProbeWithoutTrustedRead<'_>) -> bool {
        let state = |name| probe.judgement.members.get(name);
        let voters = self.quorum_read.voters();
        let is_running = |name| probe.evidence.members.get(name).is_some_and(could_accept_writes);
        let has_data = |member: &MemberState| {
            member.data == Some(DataState::Present) && member.permanence.is_none()
        };
        let possible_writers = voters.filter(|(name, _)| {
            state(*name).is_some_and(|member| member.alive == Some(true) || has_data(member))
                || is_running(*name)
        });
        possible_writers.count() > self.quorum_read.voters().count() - self.voters_to_block_quorum()
    }

    /// Since when a voter could not take part in writes. `None` if nothing shows that.
    fn voter_cutoff(
        &self,
        probe: ProbeWithoutTrustedRead<'_>,
        name: &MemberName,
        id: EtcdId,
    ) -> Option<VoterCutoff> {
        let state = probe.judgement.members.get(name)?;
        let current = probe.evidence.members.get(name)?;
        let readings = probe
            .quiesced
            .get(name)
            .filter(|_| current.client.value().is_none())
            .unwrap_or(current);
        let is_attested = state.permanence == Some(Permanence::Attested);
        let attestation = probe.attested.get(name).filter(|_| is_attested);
        let is_known_down = state.gone || attestation.is_some();
        if !is_known_down || could_accept_writes(current) {
            let at = self.leaderless_report_time(id, readings)?;
            return Some(VoterCutoff { at, is_lost: false });
        }
        let attested_since =
            attestation.map(|attestation| attestation.since.unwrap_or(attestation.at));
        // `readings` may be from before a run stopped the member. If it could write then, it could write until that
        // stop, so take the time from the current readings.
        let down_readings = if could_accept_writes(readings) { current } else { readings };
        let seen_gone_at =
            [time_if_known(&down_readings.process), time_if_known(&down_readings.data)]
                .into_iter()
                .flatten();
        let seen_gone_at = seen_gone_at.max().filter(|_| state.gone);
        let at = seen_gone_at.into_iter().chain(attested_since).min()?;
        Some(VoterCutoff { at, is_lost: state.permanence.is_some() })
    }

    /// When a voter reported that it has no leader, if it did.
    fn leaderless_report_time(&self, id: EtcdId, readings: &MemberEvidence) -> Option<Time> {
        let by_status = readings.client.value().map(|status| {
            let is_expected_member =
                status.member_id == id && status.cluster_id == self.epoch.cluster_id;
            is_expected_member && !status.learner && status.leader.is_none()
        });
        let by_metrics = readings
            .metrics
            .value()
            .map(|metrics| metrics.member_id == Some(id) && metrics.has_leader == Some(false));
        match (by_status, by_metrics) {
            (Some(is_leaderless), _) => is_leaderless.then_some(readings.client.at),
            (None, Some(true)) => Some(readings.metrics.at),
            (None, Some(false) | None) => None,
        }
    }

    /// The number of leader changes that each voter's metrics report.
    fn leader_change_counts(
        &self,
        probe: ProbeWithoutTrustedRead<'_>,
    ) -> SmallMap<MemberName, i64> {
        let voters = self.quorum_read.voters();
        voters
            .filter_map(|(name, listed)| {
                let metrics = probe.evidence.members.get(name)?.metrics.value()?;
                let reported =
                    metrics.leader_changes.filter(|_| metrics.member_id == Some(listed.id))?;
                Some((name.clone(), reported))
            })
            .collect()
    }

    /// The revision that a member reports, if it has the expected IDs.
    fn reported_revision(&self, id: EtcdId, readings: &MemberEvidence) -> Option<i64> {
        let status = readings
            .client
            .value()
            .filter(|status| status.member_id == id && status.cluster_id == self.epoch.cluster_id);
        let metrics = readings.metrics.value().filter(|metrics| metrics.member_id == Some(id));
        let metrics = metrics.and_then(|metrics| metrics.revision);
        status.map(|status| status.revision).max(metrics)
    }
}

impl WriteCutoff {
    /// Moves the cutoff to `now` if a voter has seen an election since the cutoff `before`. An election takes a
    /// majority, which may also have accepted writes.
    fn advance_if_election_observed(mut self, before: &Self, now: Time) -> Self {
        let has_increased = |(name, count): (&MemberName, &i64)| {
            before.leader_changes.get(name).is_some_and(|earlier| count > earlier)
        };
        let noticed_at = self.leader_changes.iter().any(has_increased).then(|| now.max(self.at));
        self.last_election_seen_at = noticed_at.or(before.last_election_seen_at);
        self.at = self.last_election_seen_at.map_or(self.at, |elected| self.at.max(elected));
        for (name, count) in &before.leader_changes {
            self.leader_changes.get_or_insert_with(name.clone(), || *count);
        }
        self
    }
}

/// Whether a member could accept writes: it answers, reports a leader, or has a process and a WAL. A process without a
/// WAL has never served a client.
fn could_accept_writes(readings: &MemberEvidence) -> bool {
    let has_wal = readings.data.value().is_some_and(|data| data.state == DataState::Present);
    let has_leader =
        readings.metrics.value().is_some_and(|metrics| metrics.has_leader == Some(true));
    let has_process = matches!(readings.process.value(), Some(Some(_)));
    readings.client.value().is_some() || has_leader || (has_process && has_wal)
}

fn time_if_known<T>(reading: &Reading<T>) -> Option<Time> {
    reading.value().map(|_| reading.at)
}

#[cfg(test)]
mod tests;
