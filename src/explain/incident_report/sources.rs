//! Selects the runs, losses and journal records that an incident's report draws on.

use std::collections::BTreeSet;

use crate::LossView;
use quorate_domain::{
    base::time::Time,
    cell::Cell,
    incident::{
        Incident, IncidentEvent,
        observation::{SubjectCondition, SubjectObservation},
    },
    journal::{cluster::ClusterState, record::Record},
    run::state::Run,
};

/// The most journal records that one report reads. A rebuild writes a few hundred.
const RECORDS_MAX: usize = 20_000;

/// How many positions before an incident's first record are searched. An attestation may precede the alert.
const LOOK_BACK: u64 = 200;

/// The incident's runs, and the manual runs that were open at the same time and may have affected it, oldest first.
pub(super) fn related_runs<'s>(cell: &'s Cell, incident: &Incident) -> Vec<&'s Run> {
    let state = &cell.state;
    // A user's own alert is unrelated to the cluster's other repairs.
    let may_affect = |run: &Run| {
        cell.own_alert_response(incident)
            .is_none_or(|own| own.ladder.iter().any(|rung| rung.playbook == run.plan.playbook))
    };
    let is_related = |run: &&Run| {
        // A summary's plan does not say whether the run was a backup or a drill.
        let is_routine = run.plan.is_routine() || state.routines.contains_key(&run.plan.playbook);
        let overlaps = run.finished.as_ref().is_none_or(|(.., at)| *at >= incident.opened_at)
            && incident.closed.is_none_or(|(_, at)| run.started_at <= at);
        incident.runs.iter().any(|(id, ..)| *id == run.id)
            || (run.incident.is_none() && !is_routine && overlaps && may_affect(run))
    };
    state.runs.values().filter(is_related).collect()
}

/// The losses of `runs`, and any others that were recorded while a built-in incident was open.
pub(super) fn related_losses(cell: &Cell, incident: &Incident, runs: &[&Run]) -> Vec<LossView> {
    let open = incident.opened_at..=incident.closed.map_or(Time::MAX, |(_, at)| at);
    let is_built_in = cell.own_alert_response(incident).is_none();
    let losses = cell.state.losses.values();
    losses
        .filter(|loss| {
            (is_built_in && open.contains(&loss.at)) || runs.iter().any(|run| run.id == loss.run)
        })
        .map(LossView::new)
        .collect()
}

/// The journal positions of the incident, of its related runs, and of the cluster's own records from that time, such as
/// attestations and pauses. The latter have no index, so they are the positions that no incident or run has.
pub fn journal_positions(cell: &Cell, incident: &Incident) -> Vec<u64> {
    let state = &cell.state;
    let (Some(first), Some(last)) =
        (incident.record_positions.first(), incident.record_positions.last())
    else {
        return Vec::new();
    };
    let end = if incident.closed.is_some() { *last } else { state.next_position };
    let range = first.saturating_sub(LOOK_BACK)..end;
    let indexed = state.incidents.values().flat_map(|one| &one.record_positions);
    let indexed = indexed.chain(state.runs.values().flat_map(|run| &run.record_positions));
    let indexed: BTreeSet<u64> = indexed.copied().filter(|place| range.contains(place)).collect();
    let of_runs = related_runs(cell, incident).into_iter().flat_map(|run| &run.record_positions);
    let own = incident.record_positions.iter().chain(of_runs).copied();
    let of_cluster = range.filter(|place| !indexed.contains(place));
    let mut positions: Vec<u64> = own.chain(of_cluster).take(RECORDS_MAX).collect();
    positions.sort_unstable();
    positions
}

/// The incident's own events among `records`.
pub(super) fn incident_events(records: &[(Time, Record)]) -> impl Iterator<Item = &IncidentEvent> {
    records.iter().filter_map(|(_, record)| match record {
        Record::Incident(record) => Some(&record.event),
        _ => None,
    })
}

/// The changes in the health of the incident's subject, oldest first.
pub(super) fn observations(
    records: &[(Time, Record)],
) -> impl Iterator<Item = &SubjectObservation> {
    incident_events(records).filter_map(|event| match event {
        IncidentEvent::IncidentObserved(observation) => Some(observation),
        _ => None,
    })
}

/// The observation that the summary describes: the first outage, or else the first fault.
pub(super) fn main_failure(records: &[(Time, Record)]) -> Option<&SubjectObservation> {
    let first = |condition| observations(records).find(|one| one.condition == condition);
    first(SubjectCondition::Down).or_else(|| first(SubjectCondition::Unhealthy))
}

/// Says what is missing from a report that was built from `record_count` records.
pub(super) fn gaps(state: &ClusterState, incident: &Incident, record_count: usize) -> Vec<String> {
    let expired = incident.runs.iter().filter(|(id, ..)| !state.runs.contains_key(id));
    let expired = expired.map(|(id, playbook, _)| {
        format!(
            "The records of {playbook} ({}) have expired. Its approvals are missing, and its time counts as waiting.",
            id.short()
        )
    });
    let truncated = (record_count >= RECORDS_MAX).then(|| {
        format!("Only {RECORDS_MAX} journal records were read, so events may be missing.")
    });
    expired.chain(truncated).collect()
}
