//! Loads a finished incident or run from the journal. Cells keep only a summary.

use std::sync::Arc;

use crate::Handle;
use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId, RunId},
        time::Time,
    },
    cell::Cell,
    incident::{Incident, IncidentRecord},
    journal::record::Record,
    run::{apply::apply, event::RunRecord, state::Run},
};
use quorate_store::{Entry, StoreError, StreamName};

/// The most entries read at once, so that the store's writer is never blocked for long.
const READ_BATCH_SIZE: usize = 1_000;

impl Handle {
    /// Reads the records at these positions of a cluster's stream, with their times. Deleted entries are skipped.
    pub async fn load_records(
        &self,
        cluster: &ClusterName,
        positions: &[u64],
    ) -> Result<Vec<(Time, Record)>, StoreError> {
        let stream = StreamName::Cluster(cluster.clone());
        let mut records = Vec::new();
        for batch in positions.chunks(READ_BATCH_SIZE) {
            let entries = self.store.read_at(&stream, batch.to_vec()).await?;
            records.extend(entries.iter().filter_map(|entry| {
                Some((entry.at, Record::decode(&entry.kind, entry.ver, &entry.body).ok()?))
            }));
        }
        Ok(records)
    }

    /// Returns a copy of the cell in which the given incident, its runs and the given run are loaded in full from the
    /// journal. Any whose entries were deleted in the meantime remain summaries.
    pub async fn load_full_history(
        &self,
        cell: Arc<Cell>,
        incident: Option<IncidentId>,
        run: Option<RunId>,
    ) -> Result<Arc<Cell>, StoreError> {
        let state = &cell.state;
        let incident = incident.and_then(|id| state.incidents.get(&id));
        let of_incident = incident.into_iter().flat_map(|one| one.runs.iter().map(|(id, ..)| *id));
        let runs = run.into_iter().chain(of_incident).filter_map(|id| state.runs.get(&id));
        let runs: Vec<&Run> = runs.filter(|run| run.is_summary()).collect();
        let incident = incident.filter(|incident| incident.is_summary());
        if incident.is_none() && runs.is_empty() {
            return Ok(cell);
        }
        let stream = StreamName::Cluster(cell.name().clone());
        let mut whole = state.clone();
        if let Some(brief) = incident {
            let entries = self.store.read_at(&stream, brief.record_positions.clone()).await?;
            if let Some(incident) = replay_incident(brief, &entries) {
                whole.incidents.insert_mut(brief.id, incident);
            }
        }
        for brief in runs {
            let entries = self.store.read_at(&stream, brief.record_positions.clone()).await?;
            if let Some(run) = replay_run(brief, &entries) {
                whole.runs.insert_mut(brief.id, run);
            }
        }
        let mut cell = Cell::clone(&cell);
        cell.state = whole;
        Ok(Arc::new(cell))
    }
}

fn replay_incident(brief: &Incident, entries: &[Entry]) -> Option<Incident> {
    let mut whole: Option<Incident> = None;
    for entry in entries {
        let record = Record::decode(&entry.kind, entry.ver, &entry.body).ok()?;
        let Record::Incident(IncidentRecord { event, .. }) = record else { return None };
        match &mut whole {
            Some(incident) => incident.apply(&event, entry.at),
            None => whole = Some(Incident::open(brief.id, &event, entry.at)?),
        }
    }
    whole.map(|whole| Incident { record_positions: brief.record_positions.clone(), ..whole })
}

fn replay_run(brief: &Run, entries: &[Entry]) -> Option<Run> {
    let mut whole: Option<Run> = None;
    for entry in entries {
        let record = Record::decode(&entry.kind, entry.ver, &entry.body).ok()?;
        let Record::Run(RunRecord { event, .. }) = record else { return None };
        match &mut whole {
            Some(run) => apply(run, &event, entry.at).ok()?,
            None => whole = Some(Run::start(brief.id, &event, entry.at)?),
        }
    }
    let mut whole = whole?;
    whole.record_positions.clone_from(&brief.record_positions);
    Some(whole)
}
