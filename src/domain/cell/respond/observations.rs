//! Journals the changes in the health of an open incident's subject.

use super::{IncidentHandler, subject::RunSubject};
use crate::{
    base::id::IncidentId,
    cell::respond::fault::component_for,
    etcd::{health::alarm, verdict::Judgement},
    incident::{
        IncidentEvent,
        observation::{SubjectCondition, SubjectObservation, WRITES_BLOCKED},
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
        let (cell, component) = (&self.draft.cell, component_for(about));
        let incident = self.draft.incident(id)?;
        let (subject, before) = (&incident.subject, incident.milestones.condition());
        let etcd = cell.last_observation().filter(|_| about == RepairComponent::Etcd);
        let write_blocked = etcd.map(|probe| &probe.judgement).filter(|it| are_writes_blocked(it));
        let condition = match healthy {
            Some(true) => SubjectCondition::Healthy,
            Some(false) if write_blocked.is_some() || component.may_be_down(cell) => {
                SubjectCondition::Down
            }
            Some(false) => SubjectCondition::Unhealthy,
            // A single voter ends an outage, even if it is unknown whether other members are expected.
            None if before == Some(SubjectCondition::Down)
                && component.has_recovered(cell, None, subject) =>
            {
                SubjectCondition::Unhealthy
            }
            None => return None,
        };
        let (verdict, text) = component.verdict(cell, subject);
        let label = if write_blocked.is_some() { WRITES_BLOCKED } else { verdict.as_str() };
        if verdict == "unknown" || !incident.milestones.is_change(condition, label) {
            return None;
        }
        // Probes usually see a failure before its alert arrives, so the first observation comes from the health record.
        let run_subject = RunSubject { response: None, subject: subject.clone(), about };
        let health_record = run_subject
            .health_record(cell)
            .filter(|unhealthy| before.is_none() && unhealthy.current.verdict == verdict);
        // An alarm and a member that is down both give `degraded`, so the record may date the member's failure.
        let health_record =
            health_record.filter(|_| write_blocked.is_none_or(do_all_voters_follow));
        let since = health_record.map_or(self.draft.now, |unhealthy| {
            unhealthy.verdict_changed_at.unwrap_or(unhealthy.since)
        });
        let lacks_quorum =
            etcd.is_some() && write_blocked.is_none() && condition == SubjectCondition::Down;
        let last_read =
            cell.probes.last_known.as_ref().map(|last_known| last_known.quorum_read.began);
        Some(SubjectObservation {
            condition,
            verdict: label.to_owned(),
            text: health_record.map_or(text, |unhealthy| unhealthy.current.why.clone()),
            since,
            unhealthy_since: health_record
                .map(|unhealthy| unhealthy.since)
                .filter(|at| *at < since),
            last_quorum_at: last_read.filter(|at| lacks_quorum && *at <= since),
        })
    }
}

fn are_writes_blocked(judgement: &Judgement) -> bool {
    let mut alarms = judgement.alarms.iter().flatten();
    judgement.has_quorum() && alarms.any(|kind| kind == alarm::NOSPACE || kind == alarm::CORRUPT)
}

fn do_all_voters_follow(judgement: &Judgement) -> bool {
    judgement.members.values().all(|member| !member.voter || member.follows == Some(true))
}
