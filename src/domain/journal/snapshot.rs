//! Snapshots of the cluster state at a position in its journal stream.
//!
//! A snapshot only speeds up startup. The records stay in the journal, and an unreadable snapshot is rebuilt from them.
//! Finished incidents and runs are stored as summaries. Open ones are not stored at all: their records are replayed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    cluster::ClusterState,
    disruptions::Disruptions,
    doubts::HistoryDoubts,
    health::{ClusterComponent, UnhealthyState},
    health_history::HealthHistory,
    health_index::HealthRecordIndex,
    kept::RetainedRunFiles,
    record::{FollowUp, FollowUpReport, Paused},
    routine::PlaybookRunHistory,
};
use crate::{
    base::{
        id::{IncidentId, MemberName, PlaybookName, RunId},
        time::Time,
    },
    etcd::{backups::ListedBackup, probe::evidence::Attestation, recovery::loss::LossRecord},
    host::machines::{BootRisks, PowerMappings},
    incident::{
        Incident,
        backoff::{Ledger, Subject},
    },
    inventory::discovery::DiscoveredMembers,
    run::{state::Run, summary::Summary},
};

/// The snapshot format version that is written. Version 2 adds estimated loss bounds, version 3 loss records for causes
/// other than a rebuild, and version 4 the incident outcome `deleted`, disruptions, power mappings, boot risks,
/// discovered members, the health history and index, and the playbooks that `observe` mode held back. Version 5 adds
/// each incident's first failed probe, and version 6 the doubts about the history, the typed reasons of approval
/// requests and the backups on volumes. Earlier versions are still read.
pub const SNAPSHOT_VERSION: u16 = 6;

/// The first snapshot version that has the health history and index.
const HEALTH_HISTORY_VERSION: u16 = 4;

/// The state produced by all records before one stream position.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Snapshot {
    ver: u16,
    /// The time of the last record that the snapshot covers.
    pub at: Time,
    /// The sorted positions of the records that must still be replayed, for incidents and runs that are not final.
    #[serde(rename = "open")]
    pub replay_positions: Vec<u64>,
    incidents: Vec<Incident>,
    runs: Vec<Summary>,
    ledgers: Vec<(Subject, Ledger)>,
    losses: Vec<LossRecord>,
    attested: BTreeMap<MemberName, Attestation>,
    paused: Option<Paused>,
    #[serde(rename = "watches")]
    follow_ups: Vec<FollowUp>,
    findings: Vec<FollowUpReport>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    health: Vec<(ClusterComponent, UnhealthyState)>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    routines: BTreeMap<PlaybookName, PlaybookRunHistory>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    volume_backups: BTreeMap<MemberName, Vec<ListedBackup>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "kept")]
    retained_files: Vec<(RunId, RetainedRunFiles)>,
    #[serde(default, skip_serializing_if = "Disruptions::is_empty")]
    disruptions: Disruptions,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    power_mappings: PowerMappings,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    boot_risks: BootRisks,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    discovered: Option<DiscoveredMembers>,
    #[serde(default, skip_serializing_if = "HealthHistory::is_empty")]
    health_history: HealthHistory,
    #[serde(default, skip_serializing_if = "HealthRecordIndex::is_empty")]
    health_index: HealthRecordIndex,
    #[serde(default, skip_serializing_if = "HistoryDoubts::is_empty")]
    doubts: HistoryDoubts,
}

/// Why a snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The data is not a valid snapshot.
    #[error("this version of quorate cannot read the snapshot")]
    Body(#[source] serde_json::Error),
    /// A later release wrote the snapshot.
    #[error(
        "the snapshot has format version {0}, but this version of quorate reads up to {SNAPSHOT_VERSION}"
    )]
    Version(u16),
    /// The encoded snapshot decodes to a different value.
    #[error("the snapshot changed when it was read back")]
    Changed,
}

/// The incidents and runs that a snapshot has summarised, but that the live state still holds in full.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SummarizedIds {
    /// The IDs of the incidents.
    pub incidents: Vec<IncidentId>,
    /// The IDs of the runs.
    pub runs: Vec<RunId>,
}

impl Snapshot {
    /// Takes a snapshot of `state`, whose last record was written at `at`.
    pub fn capture(state: &ClusterState, at: Time) -> Self {
        let (final_incidents, open): (Vec<&Incident>, Vec<_>) =
            state.incidents.values().partition(|incident| state.is_incident_final(incident));
        let (final_runs, open_runs): (Vec<&Run>, Vec<_>) =
            state.runs.values().partition(|run| state.is_run_final(run));
        let mut positions: Vec<u64> =
            open.iter().flat_map(|incident| &incident.record_positions).copied().collect();
        positions.extend(open_runs.iter().flat_map(|run| &run.record_positions));
        positions.sort_unstable();
        Self {
            ver: SNAPSHOT_VERSION,
            at,
            replay_positions: positions,
            incidents: final_incidents.into_iter().map(Incident::to_summary).collect(),
            runs: final_runs.into_iter().map(Summary::from).collect(),
            ledgers: state
                .ledgers
                .iter()
                .map(|(subject, ledger)| (subject.clone(), ledger.clone()))
                .collect(),
            losses: state.losses.values().cloned().collect(),
            attested: state.attested.clone(),
            paused: state.paused.clone(),
            follow_ups: state.follow_ups.clone(),
            findings: state.findings.values().cloned().collect(),
            health: state
                .health
                .iter()
                .map(|(component, unhealthy)| (component.clone(), unhealthy.clone()))
                .collect(),
            routines: state.routines.clone(),
            volume_backups: state
                .volume_backups
                .iter()
                .map(|(name, all)| (name.clone(), all.clone()))
                .collect(),
            retained_files: state
                .retained_files
                .iter()
                .map(|(run, kept)| (*run, kept.clone()))
                .collect(),
            disruptions: (*state.disruptions).clone(),
            power_mappings: (*state.power_mappings).clone(),
            boot_risks: (*state.boot_risks).clone(),
            discovered: Some((*state.discovered).clone()).filter(|it| !it.members.is_empty()),
            health_history: (*state.health_history).clone(),
            health_index: (*state.health_index).clone(),
            doubts: (*state.doubts).clone(),
        }
    }

    /// The incidents and runs in this snapshot that `state` still holds in full.
    pub fn newly_summarized(&self, state: &ClusterState) -> SummarizedIds {
        let is_full_incident =
            |id: &IncidentId| state.incidents.get(id).is_some_and(|one| !one.is_summary());
        let is_full_run = |id: &RunId| state.runs.get(id).is_some_and(|one| !one.is_summary());
        SummarizedIds {
            incidents: self.incidents.iter().map(|one| one.id).filter(is_full_incident).collect(),
            runs: self.runs.iter().map(Summary::id).filter(is_full_run).collect(),
        }
    }

    /// Encodes the snapshot, and verifies that it round-trips.
    pub fn encode(&self) -> Result<Vec<u8>, SnapshotError> {
        let bytes = serde_json::to_vec(self).map_err(SnapshotError::Body)?;
        if Self::decode(&bytes)? == *self { Ok(bytes) } else { Err(SnapshotError::Changed) }
    }

    /// Decodes a snapshot of the current or an earlier version.
    pub fn decode(bytes: &[u8]) -> Result<Self, SnapshotError> {
        #[derive(Deserialize)]
        struct SnapshotHeader {
            ver: u16,
        }
        match serde_json::from_slice(bytes) {
            Ok(Self { ver, .. }) if ver > SNAPSHOT_VERSION => Err(SnapshotError::Version(ver)),
            Ok(snapshot) => Ok(snapshot),
            Err(error) => match serde_json::from_slice::<SnapshotHeader>(bytes) {
                Ok(SnapshotHeader { ver }) if ver > SNAPSHOT_VERSION => {
                    Err(SnapshotError::Version(ver))
                }
                _ => Err(SnapshotError::Body(error)),
            },
        }
    }

    /// Rebuilds the cluster state. `state` is the result of replaying only the records at [`Snapshot::replay_positions`], and
    /// `next_position` is the position after the last covered record.
    #[must_use]
    pub fn restore(self, mut state: ClusterState, next_position: u64) -> ClusterState {
        for incident in self.incidents {
            state.incidents.insert_mut(incident.id, incident);
        }
        for summary in self.runs {
            state.runs.insert_mut(summary.id(), summary.into());
        }
        state.ledgers = self.ledgers.into_iter().collect();
        state.losses = self.losses.into_iter().map(|loss| (loss.id, loss)).collect();
        state.attested = self.attested;
        state.paused = self.paused;
        state.follow_ups = self.follow_ups;
        let findings = self.findings.into_iter();
        state.findings = findings.map(|found| ((found.run, found.kind), found)).collect();
        state.health = self.health.into_iter().collect();
        state.health_history = if self.ver < HEALTH_HISTORY_VERSION {
            HealthHistory { periods: Vec::new(), incomplete_until: Some(self.at) }.into()
        } else {
            self.health_history.into()
        };
        state.health_index = if self.ver < HEALTH_HISTORY_VERSION {
            HealthRecordIndex::after_unindexed_records(!state.health.is_empty()).into()
        } else {
            self.health_index.into()
        };
        state.doubts = self.doubts.into();
        state.routines = self.routines;
        state.volume_backups = self.volume_backups.into_iter().collect();
        state.retained_files = self.retained_files.into_iter().collect();
        state.disruptions = self.disruptions.into();
        state.power_mappings = self.power_mappings.into();
        state.boot_risks = self.boot_risks.into();
        state.discovered = self.discovered.unwrap_or_default().into();
        state.next_position = next_position;
        state.rebuild_incident_indexes();
        state
    }
}

#[cfg(test)]
mod tests;
