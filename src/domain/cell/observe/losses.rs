//! Records data loss that a rebuild's own loss record does not cover: writes that the old cluster accepted although it
//! was replaced, and writes lost when members without their data elect a leader.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use super::Observer;
use crate::{
    base::id::{EtcdId, LossId, RunId},
    etcd::{
        probe::{
            evidence::{DataState, EtcdEvidence, LastKnownState, QuorumRead},
            observation::Observation,
        },
        recovery::loss::{
            Loss, LossRecord, LossState, LossUpperBound, LossWindow, SurvivingData, UnboundedReason,
        },
    },
    journal::record::Record,
};

impl Observer<'_> {
    /// Records a loss if members of the cluster that the last rebuild replaced have a leader.
    pub(super) fn check_old_majority(&mut self, look: &Observation) {
        let Some(old) = self.replaced_cluster() else { return };
        let members = look.evidence.members.iter().filter(|(_, readings)| {
            // A learner keeps naming a leader that is gone.
            let status = readings.client.value().filter(|status| !status.learner);
            status.is_some_and(|status| status.cluster_id == old && status.leader.is_some())
        });
        let inventory = self.draft.cell.inventory();
        let members = members.filter_map(|(name, _)| inventory.member(name.as_str()));
        let locations: BTreeSet<_> = members
            .map(|member| format!("{}:{}", member.host, member.data_dir.display()))
            .collect();
        if !locations.is_empty() {
            self.record_old_majority_loss(locations);
        }
    }

    /// Records a loss if a WAL that a run has moved to `path` shows that the replaced cluster reached a later term than
    /// the rebuild's survivor. That cluster may then have accepted writes, although no probe saw its leader.
    pub(in crate::cell) fn check_quarantined_wal(&mut self, member: &str, wal: &Json, path: &str) {
        let cell = &self.draft.cell;
        let owner = self.replaced_cluster().zip(wal["member_id"].as_str().and_then(EtcdId::parse));
        let is_old = cell
            .sight
            .observed
            .as_ref()
            .zip(owner)
            .is_some_and(|(row, owner)| row.given_up.contains(&owner));
        let retained = cell.state.rebuild_losses().next_back().and_then(|loss| loss.retained_term);
        let is_later = retained.is_some_and(|term| wal["term"].as_u64() > Some(term));
        if let Some(member) = cell.inventory().member(member).filter(|_| is_old && is_later) {
            self.record_old_majority_loss([format!("{}:{path}", member.host)].into());
        }
    }

    fn replaced_cluster(&self) -> Option<EtcdId> {
        self.draft.cell.sight.observed.as_ref()?.rebuilt_from()
    }

    /// Records the possible loss of writes that the replaced cluster accepted, at most once for each rebuild.
    fn record_old_majority_loss(&mut self, locations: BTreeSet<String>) {
        let state = &self.draft.cell.state;
        let Some(rebuild) = state.rebuild_losses().next_back().cloned() else { return };
        if state.losses.values().any(|loss| loss.run == rebuild.run && !loss.is_from_rebuild()) {
            return;
        }
        let loss = Loss {
            upper: LossUpperBound::Unknown(UnboundedReason::OldMajority),
            window: LossWindow { from: rebuild.loss.window.from, until: None },
            locations,
            ..Loss::with_unknown_bounds(&SurvivingData {
                revision: rebuild.retained_revision,
                ..SurvivingData::default()
            })
        };
        let (id, at) = (LossId(self.draft.cell.ids.next_id(self.draft.now)), self.draft.now);
        let record =
            LossRecord { id, at, loss: Box::new(loss), state: LossState::Possible, ..rebuild };
        self.draft.apply_record(Record::LossRecorded(record));
    }

    /// Records a loss if the cluster has a leader that may lack writes of the last quorum read. Raft prevents that
    /// only while a majority keeps its data. Must run before the probe updates the stored observation.
    ///
    /// The quorum read comes from `raw`, the probe's own evidence, because `look` omits a read that is not trusted.
    pub(super) fn check_for_lost_writes(&mut self, look: &Observation, raw: &EtcdEvidence) {
        let cell = &self.draft.cell;
        let read = look.evidence.voters.as_ref().or(raw.voters.as_ref());
        let (Some(row), Some(now)) = (cell.sight.observed.as_deref(), read) else { return };
        // A rebuild with `--force-new-cluster` keeps the cluster ID but records its own loss, so do not record it
        // twice.
        let is_rebuilt = cell.state.control_plane_run().is_some_and(|run| run.built.is_some());
        let is_recorded = cell.state.losses.values().any(|loss| loss.at >= row.at);
        if now.cluster_id != row.voters.cluster_id
            || is_rebuilt
            || is_recorded
            || !may_lack_writes(look, row, now)
        {
            return;
        }
        let status =
            look.evidence.members.get(&now.from).and_then(|readings| readings.client.value());
        let loss = Loss {
            lower: u64::try_from(row.voters.revision.saturating_sub(now.revision)).unwrap_or(0),
            upper: LossUpperBound::Unknown(UnboundedReason::LostHistory),
            window: LossWindow { from: None, until: Some(self.draft.now) },
            clients: row
                .clients
                .values()
                .flatten()
                .cloned()
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect(),
            ..Loss::with_unknown_bounds(&SurvivingData {
                revision: row.voters.revision,
                ..SurvivingData::default()
            })
        };
        let survivor = look.judgement.leader.as_ref().unwrap_or(&now.from);
        let record = LossRecord {
            cluster: cell.name().clone(),
            run: RunId(uuid::Uuid::nil()),
            survivor: survivor.clone(),
            survivor_id: now.members.get(survivor).map(|listed| listed.id).unwrap_or_default(),
            retained_revision: now.revision,
            restored_revision: (now.revision < row.voters.revision).then_some(now.revision),
            retained_term: None,
            raft_term: now.term,
            raft_index: now.index,
            loss: Box::new(loss),
            excluded: [].into(),
            discarded_entries: None,
            rebuilt: Vec::new(),
            at: self.draft.now,
            version: status.map(|status| status.version.clone()).unwrap_or_default(),
            state: LossState::Possible,
            id: LossId(self.draft.cell.ids.next_id(self.draft.now)),
        };
        self.draft.apply_record(Record::LossRecorded(record));
    }
}

/// Whether the current quorum may lack acknowledged writes, because most voters lost their data and came back under
/// their old member IDs.
fn may_lack_writes(look: &Observation, before: &LastKnownState, now: &QuorumRead) -> bool {
    let (mut emptied, mut is_emptied_voting, mut is_survivor_voting, mut is_survivor_outside) =
        (0, false, false, false);
    for (name, voter) in before.voters.voters() {
        let readings = look.evidence.members.get(name);
        let Some((data, mark)) =
            readings.and_then(|one| one.data.value()).zip(before.marks.get(name))
        else {
            continue;
        };
        let status = readings.and_then(|one| one.client.value());
        let is_voting =
            status.is_some_and(|status| status.member_id == voter.id && status.leader.is_some());
        if data.state == DataState::Present && data.mark.as_ref().is_none_or(|own| own == mark) {
            is_survivor_voting |= is_voting;
            is_survivor_outside |= !is_voting;
        } else if now.members.get(name).is_some_and(|listed| listed.id == voter.id) {
            emptied += 1;
            is_emptied_voting |= is_voting && data.state == DataState::Present;
        }
    }
    // If no voter in the quorum has the data directory that it had before, the data may just have been copied to new
    // disks, or be intact on a stopped member. In that case, report a loss only if the revision has gone down and no
    // member outside the quorum still has its data.
    let is_behind = now.revision < before.voters.revision && !is_survivor_outside;
    emptied > before.voters.voters().count() / 2
        && is_emptied_voting
        && (is_survivor_voting || is_behind)
}
