//! Raises and ends doubts about a cluster's history, and schedules the hashes that can show another history.

use std::{sync::Arc, time::Duration};

use super::Observer;
use crate::{
    base::attribution::Attribution,
    cell::effect::HashRequest,
    etcd::{
        probe::{
            doubt::{DoubtSign, HistoryDoubt},
            observation::Observation,
        },
        verdict::Lineage,
    },
    journal::{doubts::DoubtEvent, record::Record},
    rules::playbook::model::collect_action_calls,
    run::state::Run,
};

/// The shortest and the longest interval between routine hashes of a cluster that clients write to.
const HASH_INTERVAL_MIN: Duration = Duration::from_mins(1);
const HASH_INTERVAL_MAX: Duration = Duration::from_hours(1);
/// A hash reads the whole database, so the interval grows by a second for this many bytes.
const HASHED_BYTES_PER_SECOND: u64 = 256 * 1024;

impl Observer<'_> {
    /// Decides whether the next probe also hashes the keys.
    ///
    /// It does after any time without a read, in which the cluster may have been replaced. Otherwise it renews the
    /// checkpoint at intervals, and sooner if that lacks half of the revisions or predates a backup.
    pub(super) fn request_due_hashes(&mut self) -> Option<HashRequest> {
        let (cell, now) = (&self.draft.cell, self.draft.now);
        let last_known = cell.probes.last_known.as_deref();
        let checkpoint =
            last_known.and_then(|last_known| Some(last_known.checkpoint.as_ref()?.hash.revision));
        let revision = last_known.map_or(0, |last_known| last_known.quorum_read.revision);
        let probe = cell.last_observation().filter(|probe| probe.evidence.quorum_read.is_some());
        let is_due = probe.zip(cell.probes.last_hash_request).is_none_or(
            |(probe, (at, hashed_revision))| {
                checkpoint != Some(revision)
                    && (now.since(at) >= hash_interval(probe)
                        || revision / 2 > hashed_revision
                        || cell.state.routines.values().any(|last| last.ended_at > at))
            },
        );
        is_due.then(|| {
            self.draft.cell.probes.last_hash_request = Some((now, revision));
            HashRequest { checkpoint }
        })
    }

    /// Raises or ends a doubt. Must run before the probe updates the last known state.
    pub(super) fn update_doubts(&mut self, probe: &Observation) {
        let (cell, now) = (&self.draft.cell, self.draft.now);
        let Some(read) = &probe.evidence.quorum_read else { return };
        let (last_known, context) = (cell.probes.last_known.as_deref(), cell.verdict_context());
        if !probe.judgement.voters_current {
            // A read that began before the stored one ended can be lower within one history.
            if let Some(last_known) = last_known.filter(|last_known| read.began >= last_known.at)
                && !context.doubts.iter().any(|it| it.applies_to(read, &probe.evidence, last_known))
                && let Lineage::Broken(sign) = Lineage::classify(&probe.evidence, last_known, &[])
            {
                self.raise_doubt(sign, probe);
            }
            return;
        }
        // A rebuild ends the doubts with its own loss record.
        if context.doubts.is_empty() || context.rebuilt_cluster_id == Some(read.cluster_id) {
            return;
        }
        let attested = last_known
            .filter(|last_known| last_known.are_all_voters_attested(context.attested, now));
        match attested.and(context.attested.values().max_by_key(|it| it.at)) {
            Some(last) => {
                let attribution = Attribution { by: last.by.clone(), reason: last.reason.clone() };
                self.give_up_former_history(probe, attribution);
            }
            None => self.draft.apply_record(Record::DoubtChanged(DoubtEvent::Cleared)),
        }
    }

    /// Journals a doubt about the cluster that `probe` has read.
    pub(in crate::cell) fn raise_doubt(&mut self, sign: DoubtSign, probe: &Observation) {
        let last_known = self.draft.cell.probes.last_known.as_deref();
        if let Some((read, last_known)) = probe.evidence.quorum_read.as_ref().zip(last_known) {
            let doubt = HistoryDoubt::new(sign, read, &probe.evidence, last_known, self.draft.now);
            self.draft.apply_record(Record::DoubtChanged(DoubtEvent::Raised(doubt)));
        }
    }

    /// Stores the WAL directories of stopped voters whose data is a verified copy, if `run` may start them. Otherwise
    /// the run's own starts would look like a majority that has lost its data.
    pub(in crate::cell) fn adopt_copied_wals(&mut self, run: &Run, probe: &Observation) {
        let Some(last_known) = &mut self.draft.cell.probes.last_known else { return };
        let copies = probe.judgement.members.iter().filter_map(|(name, member)| {
            let data = probe.evidence.members.get(name)?.data.value()?;
            let is_copy = member.voter
                && !member.quiesced
                && member.data_replaced_reason.is_none()
                && data
                    .revision_bounds
                    .is_some_and(|(least, _)| least == last_known.quorum_read.revision)
                && last_known.has_same_wal(&probe.evidence, name) == Some(false);
            Some((name.clone(), data.wal_identity.as_ref().filter(|_| is_copy)?.clone()))
        });
        let copies: Vec<_> = copies.collect();
        let starts_members = || {
            collect_action_calls(&run.plan.steps)
                .iter()
                .any(|it| it.traits.returns_member_to_service)
        };
        if !copies.is_empty() && starts_members() {
            for (name, wal_mark) in copies {
                Arc::make_mut(last_known).wal_identities.insert(name, wal_mark);
            }
            self.draft.last_known = Some(last_known.clone());
        }
    }
}

fn hash_interval(probe: &Observation) -> Duration {
    let sizes = probe.evidence.members.values().filter_map(|it| Some(it.client.value()?.db_size));
    let bytes = u64::try_from(sizes.max().unwrap_or(0)).unwrap_or(0);
    Duration::from_secs(bytes / HASHED_BYTES_PER_SECOND).clamp(HASH_INTERVAL_MIN, HASH_INTERVAL_MAX)
}

#[cfg(test)]
mod tests;
