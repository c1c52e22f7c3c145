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
        let row = cell.sight.observed.as_deref();
        let checkpoint = row.and_then(|row| Some(row.checkpoint.as_ref()?.hash.revision));
        let revision = row.map_or(0, |row| row.voters.revision);
        let look = cell.last_observation().filter(|look| look.evidence.voters.is_some());
        let is_due = look.zip(cell.sight.hashed).is_none_or(|(look, (at, then))| {
            checkpoint != Some(revision)
                && (now.since(at) >= hash_interval(look)
                    || revision / 2 > then
                    || cell.state.routines.values().any(|last| last.ended_at > at))
        });
        is_due.then(|| {
            self.draft.cell.sight.hashed = Some((now, revision));
            HashRequest { checkpoint }
        })
    }

    /// Raises or ends a doubt. Must run before the probe updates the last known state.
    pub(super) fn update_doubts(&mut self, look: &Observation) {
        let (cell, now) = (&self.draft.cell, self.draft.now);
        let Some(read) = &look.evidence.voters else { return };
        let (row, known) = (cell.sight.observed.as_deref(), cell.verdict_context());
        if !look.judgement.voters_current {
            // A read that began before the stored one ended can be lower within one history.
            if let Some(row) = row.filter(|row| read.began >= row.at)
                && !known.doubts.iter().any(|it| it.applies_to(read, &look.evidence, row))
                && let Lineage::Broken(sign) = Lineage::classify(&look.evidence, row, &[])
            {
                self.raise_doubt(sign, look);
            }
            return;
        }
        // A rebuild ends the doubts with its own loss record.
        if known.doubts.is_empty() || known.built == Some(read.cluster_id) {
            return;
        }
        let attested = row.filter(|row| row.are_all_voters_attested(known.attested, now));
        match attested.and(known.attested.values().max_by_key(|it| it.at)) {
            Some(last) => {
                let said = Attribution { by: last.by.clone(), reason: last.reason.clone() };
                self.give_up_former_history(look, said);
            }
            None => self.draft.apply_record(Record::DoubtChanged(DoubtEvent::Cleared)),
        }
    }

    /// Journals a doubt about the cluster that `look` has read.
    pub(in crate::cell) fn raise_doubt(&mut self, sign: DoubtSign, look: &Observation) {
        let row = self.draft.cell.sight.observed.as_deref();
        if let Some((read, row)) = look.evidence.voters.as_ref().zip(row) {
            let doubt = HistoryDoubt::new(sign, read, &look.evidence, row, self.draft.now);
            self.draft.apply_record(Record::DoubtChanged(DoubtEvent::Raised(doubt)));
        }
    }

    /// Stores the WAL directories of stopped voters whose data is a verified copy, if `run` may start them. Otherwise
    /// the run's own starts would look like a majority that has lost its data.
    pub(in crate::cell) fn adopt_copied_wals(&mut self, run: &Run, look: &Observation) {
        let Some(row) = &mut self.draft.cell.sight.observed else { return };
        let copies = look.judgement.members.iter().filter_map(|(name, member)| {
            let data = look.evidence.members.get(name)?.data.value()?;
            let is_copy = member.voter
                && !member.quiesced
                && member.replaced.is_none()
                && data.holds.is_some_and(|(least, _)| least == row.voters.revision)
                && row.has_same_wal(&look.evidence, name) == Some(false);
            Some((name.clone(), data.mark.as_ref().filter(|_| is_copy)?.clone()))
        });
        let copies: Vec<_> = copies.collect();
        let starts = || collect_action_calls(&run.plan.steps).iter().any(|it| it.traits.releases);
        if !copies.is_empty() && starts() {
            for (name, mark) in copies {
                Arc::make_mut(row).marks.insert(name, mark);
            }
            self.draft.observed = Some(row.clone());
        }
    }
}

fn hash_interval(look: &Observation) -> Duration {
    let sizes = look.evidence.members.values().filter_map(|it| Some(it.client.value()?.db_size));
    let bytes = u64::try_from(sizes.max().unwrap_or(0)).unwrap_or(0);
    Duration::from_secs(bytes / HASHED_BYTES_PER_SECOND).clamp(HASH_INTERVAL_MIN, HASH_INTERVAL_MAX)
}

#[cfg(test)]
mod tests;
