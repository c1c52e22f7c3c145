//! Journals the changes in the health of an open incident's subject.

use super::{IncidentHandler, subject::RunSubject};
use crate::{
    base::id::IncidentId,
    cell::fault::domain_of,
    incident::{
        IncidentEvent,
        observation::{SubjectCondition, SubjectObservation},
    },
    rules::response::RepairComponent,
};

impl IncidentHandler<'_> {
    /// Journals the subject's condition if it has changed. An unknown verdict is not a change.
    pub(super) fn record_observation(
        &mut self,
        id: IncidentId,
        about: RepairComponent,
        healthy: Option<bool>,
    ) {
        if let Some(observation) = self.changed_observation(id, about, healthy) {
            self.write_incident_event(id, IncidentEvent::IncidentObserved(observation));
        }
    }

    fn changed_observation(
        &self,
        id: IncidentId,
        about: RepairComponent,
        healthy: Option<bool>,
    ) -> Option<SubjectObservation> {
        let (cell, domain) = (&self.draft.cell, domain_of(about));
        let incident = self.draft.incident(id)?;
        let (subject, before) = (&incident.subject, incident.milestones.condition());
        let condition = match healthy {
            Some(true) => SubjectCondition::Healthy,
            Some(false) if domain.is_in_question(cell) => SubjectCondition::Down,
            Some(false) => SubjectCondition::Unhealthy,
            // A single voter ends an outage, even if it is unknown whether other members are expected.
            None if before == Some(SubjectCondition::Down)
                && domain.is_back(cell, None, subject) =>
            {
                SubjectCondition::Unhealthy
            }
            None => return None,
        };
        let (verdict, text) = domain.verdict(cell, subject);
        if verdict == "unknown" || !incident.milestones.is_change(condition, &verdict) {
            return None;
        }
        // Probes usually see a failure before its alert arrives, so the first observation comes from the health record.
        let target = RunSubject { response: None, subject: subject.clone(), about };
        let known =
            target.health_record(cell).filter(|ill| before.is_none() && ill.is.verdict == verdict);
        let since = known.map_or(self.draft.now, |ill| ill.changed.unwrap_or(ill.since));
        let lacks_quorum = about == RepairComponent::Etcd && condition == SubjectCondition::Down;
        let last_read = cell.sight.observed.as_ref().map(|row| row.voters.began);
        Some(SubjectObservation {
            condition,
            verdict,
            text: known.map_or(text, |ill| ill.is.why.clone()),
            since,
            unhealthy_since: known.map(|ill| ill.since).filter(|at| *at < since),
            last_quorum_at: last_read.filter(|at| lacks_quorum && *at <= since),
        })
    }
}
