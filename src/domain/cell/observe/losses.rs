//! Records data loss that a rebuild's own loss record does not cover: writes that the old cluster accepted although it
//! was replaced, writes lost when members without their data elect a leader, and a history that an operator gave up.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use super::Observer;
use crate::{
    base::{
        attribution::Attribution,
        id::{EtcdId, LossId, RunId},
    },
    etcd::{
        probe::{
            evidence::{DataState, LastKnownState, QuorumRead},
            observation::Observation,
        },
        recovery::loss::{
            Loss, LossRecord, LossState, LossUpperBound, LossWindow, SurvivingData, UnboundedReason,
        },
    },
    journal::{doubts::DoubtEvent, record::Record},
};

impl Observer<'_> {
    /// Records a loss if members of the cluster that the last rebuild replaced have a leader.
    pub(super) fn check_old_majority(&mut self, probe: &Observation) {
        let Some(old) = self.replaced_cluster() else { return };
        let members = probe.evidence.members.iter().filter(|(_, readings)| {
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
        let is_from_replaced_cluster = cell
            .probes
            .last_known
            .as_ref()
            .zip(owner)
            .is_some_and(|(last_known, owner)| last_known.given_up.contains(&owner));
        let survivor_term =
            cell.state.rebuild_losses().next_back().and_then(|loss| loss.retained_term);
        let has_later_term = survivor_term.is_some_and(|term| wal["term"].as_u64() > Some(term));
        if let Some(member) =
            cell.inventory().member(member).filter(|_| is_from_replaced_cluster && has_later_term)
        {
            self.record_old_majority_loss([format!("{}:{path}", member.host)].into());
        }
    }

    fn replaced_cluster(&self) -> Option<EtcdId> {
        self.draft.cell.probes.last_known.as_ref()?.rebuilt_from()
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
    pub(super) fn check_for_lost_writes(&mut self, probe: &Observation) {
        let cell = &self.draft.cell;
        let read = probe.evidence.quorum_read.as_ref();
        let (Some(last_known), Some(current_read)) = (cell.probes.last_known.as_deref(), read)
        else {
            return;
        };
        // A rebuild with `--force-new-cluster` keeps the cluster ID but records its own loss, so do not record it
        // twice.
        let is_rebuilt =
            cell.state.control_plane_run().is_some_and(|run| run.built_cluster_id.is_some());
        let is_recorded = cell.state.losses.values().any(|loss| loss.at >= last_known.at);
        if current_read.cluster_id != last_known.quorum_read.cluster_id
            || is_rebuilt
            || is_recorded
            || !is_survivor_outvoted(probe, last_known, current_read)
        {
            return;
        }
        let revisions = (last_known.quorum_read.revision, current_read.revision);
        self.record_history_loss(probe, current_read, UnboundedReason::LostHistory, revisions);
    }

    /// Ends the open doubts in favour of the cluster that `probe` has read, and returns the record of that loss.
    pub(in crate::cell) fn give_up_former_history(
        &mut self,
        probe: &Observation,
        attribution: Attribution,
    ) -> Option<LossId> {
        let state = &self.draft.cell.state;
        let (read, doubt) = (probe.evidence.quorum_read.as_ref()?, state.doubts.open.last()?);
        let recorded = state.losses.values().rev().find(|loss| {
            loss.at > doubt.last_seen
                && loss.loss.upper == LossUpperBound::Unknown(UnboundedReason::LostHistory)
        });
        let revisions = (doubt.last_revision, doubt.revision);
        let loss = match recorded.map(|loss| loss.id) {
            Some(id) => id,
            None => self.record_history_loss(probe, read, UnboundedReason::NewHistory, revisions),
        };
        self.draft.apply_record(Record::DoubtChanged(DoubtEvent::Accepted { loss, attribution }));
        self.draft.cell.probes.last_hash_request = None;
        Some(loss)
    }

    /// Records that the cluster of `read`, first seen at `first_new_revision`, has replaced a history that had reached
    /// `last_old_revision`.
    fn record_history_loss(
        &mut self,
        probe: &Observation,
        read: &QuorumRead,
        cause: UnboundedReason,
        (last_old_revision, first_new_revision): (i64, i64),
    ) -> LossId {
        let id = LossId(self.draft.cell.ids.next_id(self.draft.now));
        let cell = &self.draft.cell;
        let clients = cell
            .probes
            .last_known
            .iter()
            .flat_map(|last_known| last_known.clients.values().flatten());
        let loss = Loss {
            lower: u64::try_from(last_old_revision.saturating_sub(first_new_revision)).unwrap_or(0),
            upper: LossUpperBound::Unknown(cause),
            window: LossWindow { from: None, until: Some(self.draft.now) },
            clients: clients.cloned().collect::<BTreeSet<_>>().into_iter().collect(),
            ..Loss::with_unknown_bounds(&SurvivingData {
                revision: last_old_revision,
                ..SurvivingData::default()
            })
        };
        let status = probe.evidence.members.get(&read.from).and_then(|it| it.client.value());
        let survivor = probe.judgement.leader.as_ref().unwrap_or(&read.from);
        let record = LossRecord {
            id,
            cluster: cell.name().clone(),
            run: RunId(uuid::Uuid::nil()),
            survivor: survivor.clone(),
            survivor_id: read.members.get(survivor).map_or_default(|listed| listed.id),
            retained_revision: first_new_revision,
            restored_revision: (read.revision < last_old_revision).then_some(read.revision),
            retained_term: None,
            raft_term: read.term,
            raft_index: read.index,
            loss: Box::new(loss),
            excluded: [].into(),
            discarded_entries: None,
            rebuilt: Vec::new(),
            at: self.draft.now,
            version: status.map_or_default(|status| status.version.clone()),
            state: LossState::Possible,
        };
        self.draft.apply_record(Record::LossRecorded(record));
        id
    }
}

/// Whether most voters lost their data and came back under their old member IDs, and now share a leader with a voter
/// that still has its data. Their votes may have elected a leader that lacks acknowledged writes. Unlike a mere doubt
/// about the history, this cannot be undone by stopping them.
fn is_survivor_outvoted(
    probe: &Observation,
    before: &LastKnownState,
    current_read: &QuorumRead,
) -> bool {
    let (mut emptied, mut is_emptied_voting, mut is_survivor_voting) = (0, false, false);
    for (name, voter) in before.quorum_read.voters() {
        let readings = probe.evidence.members.get(name);
        let Some((data, known_wal_mark)) =
            readings.and_then(|one| one.data.value()).zip(before.wal_identities.get(name))
        else {
            continue;
        };
        let status = readings.and_then(|one| one.client.value());
        let is_voting =
            status.is_some_and(|status| status.member_id == voter.id && status.leader.is_some());
        if data.state == DataState::Present
            && data.wal_identity.as_ref().is_none_or(|current| current == known_wal_mark)
        {
            is_survivor_voting |= is_voting;
        } else if current_read.members.get(name).is_some_and(|listed| listed.id == voter.id) {
            emptied += 1;
            is_emptied_voting |= is_voting && data.state == DataState::Present;
        }
    }
    emptied > before.quorum_read.voters().count() / 2 && is_emptied_voting && is_survivor_voting
}
