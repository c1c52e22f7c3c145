//! Divides the time from a failure to its repair into stages. Incident reports and metrics both use this definition.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    Incident,
    observation::{SubjectCondition, SubjectObservation},
};
use crate::{
    base::time::Time,
    journal::cluster::ClusterState,
    rules::playbook::model::only_backs_up,
    run::{event::Outcome, state::Run},
};

/// A stage between a failure and its repair. Stages do not overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum RepairStage {
    /// From the first probe that showed the failure until the incident opened.
    Detection,
    /// From then until the failure was first confirmed.
    Grace,
    /// After the confirmation, while none of the incident's runs was open.
    Waiting,
    /// While an approval request was open.
    Approval,
    /// While a run was open, except for approval requests.
    Repair,
}

impl RepairStage {
    /// The name used in metric labels and JSON.
    pub fn label(self) -> &'static str {
        self.into()
    }

    /// The stage's definition, for reports.
    pub fn description(self) -> &'static str {
        match self {
            Self::Detection => {
                "From the first probe that showed this failure until the incident opened, or 0s if the alert came first"
            }
            Self::Grace => "Probing to confirm that the failure persists",
            Self::Waiting => {
                "Confirmed but no repair running, for example until an operator declares a member permanently lost"
            }
            Self::Approval => "Waiting for an operator to answer an approval request",
            Self::Repair => {
                "Running playbooks, including final checks and any time queued or parked"
            }
        }
    }
}

/// The moments of an incident that separate its stages. Snapshots store only `failed_at`, which summaries keep.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentMilestones {
    /// When the subject entered the condition in which it was first confirmed. If one member is down for days before
    /// quorum is lost, this is the loss of quorum.
    failed_at: Option<Time>,
    #[serde(skip)]
    first_confirmed_at: Option<Time>,
    /// The current condition, and when it began.
    #[serde(skip)]
    condition: Option<(SubjectCondition, Time)>,
    #[serde(skip)]
    verdict: String,
}

impl Incident {
    /// The first probe that showed this failure or, if none was recorded, the opening of the incident.
    pub fn failed_at(&self) -> Time {
        self.milestones.failed_at.unwrap_or(self.opened_at)
    }
}

impl IncidentMilestones {
    /// The part that an incident's summary keeps.
    pub(super) fn to_summary(&self) -> Self {
        Self { failed_at: self.failed_at, ..Self::default() }
    }

    pub(super) fn has_no_failure(&self) -> bool {
        self.failed_at.is_none()
    }

    /// The last observed condition.
    pub(crate) fn condition(&self) -> Option<SubjectCondition> {
        self.condition.map(|(condition, _)| condition)
    }

    /// Whether a probe's result must be journalled. A subject that was healthy all along needs no record.
    pub(crate) fn is_change(&self, condition: SubjectCondition, verdict: &str) -> bool {
        match self.condition() {
            None => condition != SubjectCondition::Healthy,
            Some(known) => known != condition || self.verdict != verdict,
        }
    }

    pub(super) fn observe(&mut self, observation: &SubjectObservation) {
        self.verdict.clone_from(&observation.verdict);
        if self.condition() == Some(observation.condition) {
            return;
        }
        self.condition = Some((observation.condition, observation.since));
        if self.first_confirmed_at.is_none() && observation.condition != SubjectCondition::Healthy {
            self.failed_at = Some(observation.since);
        }
    }

    pub(super) fn confirm(&mut self, at: Time) {
        self.first_confirmed_at.get_or_insert(at);
    }

    fn healthy_since(&self) -> Option<Time> {
        let healthy =
            self.condition.filter(|(condition, _)| *condition == SubjectCondition::Healthy);
        healthy.map(|(_, since)| since)
    }
}

/// The time that an incident has spent in each stage. The incident and its runs must not be summaries.
///
/// The last stage ends with a successful last repair. Without one, it ends when the subject became healthy, or else when
/// the incident closed, or else `now`. Detection is omitted if no failed probe was recorded.
pub fn stage_durations(
    state: &ClusterState,
    incident: &Incident,
    now: Time,
) -> Vec<(RepairStage, Duration)> {
    let milestones = &incident.milestones;
    let runs: Vec<&Run> = incident.runs.iter().filter_map(|(id, ..)| state.runs.get(id)).collect();
    let end_of = |run: &Run| run.finished.as_ref().map_or(now, |(.., at)| *at);
    let recovered = milestones.healthy_since().or(incident.closed.map(|(_, at)| at)).unwrap_or(now);
    let end = match runs.last() {
        Some(run)
            if matches!(run.finished, Some((Outcome::Succeeded, ..)))
                && !only_backs_up(&run.plan.steps) =>
        {
            end_of(run)
        }
        Some(run) => end_of(run).max(recovered),
        None => recovered,
    };
    let grace_began = incident.opened_at.max(incident.failed_at());
    let confirmed = milestones.first_confirmed_at.unwrap_or(end);
    let in_runs: Duration = runs.iter().map(|run| end_of(run).since(run.started_at)).sum();
    let approval: Duration = runs.iter().map(|run| run.approval_time(end_of(run))).sum();
    let detection =
        milestones.failed_at.map(|at| (RepairStage::Detection, incident.opened_at.since(at)));
    let later = [
        (RepairStage::Grace, confirmed.since(grace_began)),
        (RepairStage::Waiting, end.since(confirmed).saturating_sub(in_runs)),
        (RepairStage::Approval, approval),
        (RepairStage::Repair, in_runs.saturating_sub(approval)),
    ];
    detection.into_iter().chain(later).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::id::IncidentId,
        incident::{IncidentEvent, IncidentOutcome},
    };

    const OPENED: &str = include_str!("../../../tests/fixtures/journal/v1/incident_opened.json");

    fn observed(condition: SubjectCondition, second: i64) -> (i64, IncidentEvent) {
        let observation = SubjectObservation {
            condition,
            verdict: condition.label().into(),
            text: String::new(),
            since: Time(second * 1000),
            unhealthy_since: None,
            last_quorum_at: None,
        };
        (second.max(100), IncidentEvent::IncidentObserved(observation))
    }

    fn confirmed(second: i64) -> (i64, IncidentEvent) {
        (second, IncidentEvent::IncidentConfirmed { verdict: "lost".into(), text: String::new() })
    }

    /// The stages in seconds at second 1000, of an incident that opened at second 100 and has no runs.
    fn stages_after(events: &[(i64, IncidentEvent)]) -> Vec<(&'static str, u64)> {
        let opened: IncidentEvent = serde_json::from_str(OPENED).unwrap();
        let id = IncidentId(uuid::Uuid::nil());
        let mut incident = Incident::open(id, &opened, Time(100_000)).unwrap();
        for (second, event) in events {
            incident.apply(event, Time(second * 1000));
        }
        let stages = stage_durations(&ClusterState::default(), &incident, Time(1_000_000));
        stages.into_iter().map(|(stage, took)| (stage.label(), took.as_secs())).collect()
    }

    #[test]
    fn stages_end_with_recovery() {
        let stages = stages_after(&[
            observed(SubjectCondition::Down, 70),
            confirmed(160),
            observed(SubjectCondition::Healthy, 400),
        ]);
        assert_eq!(stages[..3], [("detection", 30), ("grace", 60), ("waiting", 240)]);
    }

    #[test]
    fn earlier_degradation_is_not_counted() {
        let stages = stages_after(&[
            observed(SubjectCondition::Unhealthy, 10),
            observed(SubjectCondition::Down, 500),
            confirmed(560),
        ]);
        assert_eq!(stages[..3], [("detection", 0), ("grace", 60), ("waiting", 440)]);
    }

    #[test]
    fn unrecorded_failure_omits_detection() {
        let outcome = IncidentOutcome::RecoveredByItself;
        let stages = stages_after(&[
            confirmed(160),
            (300, IncidentEvent::IncidentClosed { outcome, why: None }),
        ]);
        assert_eq!(stages, [("grace", 60), ("waiting", 140), ("approval", 0), ("repair", 0)]);
    }
}
