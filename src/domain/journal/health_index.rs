//! The journal positions of a cluster's health records, by which retention deletes them.
//!
//! Records are deleted oldest first, and never beyond the start of a current fault. Replaying the rest therefore gives
//! the same unhealthy components, with the same times.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::cluster::ClusterState;
use crate::base::time::Time;

/// The health records that retention will delete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HealthRecordIndex {
    /// The position and time of each record, oldest first.
    records: Vec<(u64, Time)>,
    /// Whether a fault that began in an unindexed record may still last. That record is never deleted, so neither is
    /// the one that ends the fault.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_suspended: bool,
}

impl HealthRecordIndex {
    /// The index that follows a snapshot of a version without one.
    pub(super) fn after_unindexed_records(has_fault: bool) -> Self {
        Self { records: Vec::new(), is_suspended: has_fault }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty() && !self.is_suspended
    }
}

impl ClusterState {
    /// Indexes a health record that has just been applied.
    pub(super) fn index_health_record(&mut self, position: u64, at: Time) {
        let index = Arc::make_mut(&mut self.health_index);
        if index.is_suspended {
            index.is_suspended = !self.health.is_empty();
        } else {
            index.records.push((position, at));
        }
    }

    /// The position of the newest health record that is older than `before` and can be deleted.
    ///
    /// The stored snapshot must cover the entries before `snapshot_end`. Later records are kept, because one of them
    /// may end a fault that the snapshot contains.
    pub fn last_expired_health_record(&self, before: Time, snapshot_end: u64) -> Option<u64> {
        let cutoff = self.health.values().map(|fault| fault.since).fold(before, Time::min);
        let records = self.health_index.records.iter();
        let expired = records.take_while(|(position, at)| *position < snapshot_end && *at < cutoff);
        expired.map(|(position, _)| *position).max()
    }

    /// Removes the health records up to and including position `last` from the index.
    pub(crate) fn prune_health_records(&mut self, last: u64) {
        Arc::make_mut(&mut self.health_index).records.retain(|(position, _)| *position > last);
    }

    /// The positions of the health records that this state has and `later` has pruned, oldest first.
    pub fn pruned_health_positions(&self, later: &Self) -> Vec<u64> {
        let first_kept =
            later.health_index.records.first().map_or(u64::MAX, |(position, _)| *position);
        let positions = self.health_index.records.iter().map(|(position, _)| *position);
        positions.take_while(|position| *position < first_kept).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::{
        health::{ClusterComponent, ComponentHealthChange, HealthChanged, UnhealthyVerdict},
        record::Record,
        snapshot::Snapshot,
    };

    /// Each record's changes, as a node and its new verdict. `n2` is unhealthy from position 3 on.
    const HISTORY: [&[(&str, Option<&str>)]; 6] = [
        &[("n1", Some("not_ready")), ("n2", Some("not_ready"))],
        &[("n2", None)],
        &[("n1", Some("unreachable"))],
        &[("n2", Some("not_ready"))],
        &[("n1", None)],
        &[("n2", Some("unreachable"))],
    ];

    /// Applies a health record at the time that equals its position.
    fn apply_changes(state: &mut ClusterState, verdicts: &[(&str, Option<&str>)]) {
        let changes = verdicts.iter().map(|&(node, verdict)| ComponentHealthChange {
            component: ClusterComponent::Node(node.into()),
            unhealthy: verdict
                .map(|name| UnhealthyVerdict { verdict: name.into(), why: String::new() }),
        });
        let record = Record::HealthChanged(HealthChanged { changes: changes.collect() });
        state.apply(&record, Time(state.next_position.cast_signed())).unwrap();
    }

    fn replay_from(first: usize) -> ClusterState {
        let mut state = ClusterState::default();
        state.next_position = first as u64;
        for verdicts in &HISTORY[first..] {
            apply_changes(&mut state, verdicts);
        }
        state
    }

    #[test]
    fn current_fault_keeps_its_records() {
        let state = replay_from(0);
        assert_eq!(state.last_expired_health_record(Time::MAX, state.next_position), Some(2));
        let mut pruned = state.clone();
        assert!(state.pruned_health_positions(&pruned).is_empty());
        pruned.prune_health_records(2);
        assert_eq!(state.pruned_health_positions(&pruned), [0, 1, 2]);
        assert_eq!(pruned.last_expired_health_record(Time::MAX, state.next_position), None);
        // A deletion can be interrupted after any record.
        for first in 1..=3 {
            assert_eq!(replay_from(first).health, state.health, "{first}");
        }
    }

    #[test]
    fn recent_and_uncovered_records_are_kept() {
        let state = replay_from(0);
        assert_eq!(state.last_expired_health_record(Time(2), state.next_position), Some(1));
        assert_eq!(state.last_expired_health_record(Time::MAX, 1), Some(0));
    }

    #[test]
    fn health_index_survives_a_snapshot() {
        let state = replay_from(0);
        let bytes = Snapshot::capture(&state, Time(5)).encode().unwrap();
        let restored = Snapshot::decode(&bytes).unwrap().restore(ClusterState::default(), 6);
        assert_eq!(restored, state);
    }

    #[test]
    fn unindexed_fault_keeps_its_recovery() {
        let mut json = serde_json::to_value(Snapshot::capture(&replay_from(0), Time(5))).unwrap();
        json["ver"] = 3.into();
        json.as_object_mut().unwrap().remove("health_index").unwrap();
        let snapshot = Snapshot::decode(json.to_string().as_bytes()).unwrap();
        let mut state = snapshot.restore(ClusterState::default(), 6);
        for change in [("n2", None), ("n1", Some("not_ready")), ("n1", None)] {
            apply_changes(&mut state, &[change]);
        }
        assert_eq!(state.health_index.records, [(7, Time(7)), (8, Time(8))]);
    }
}
