//! Turns journal records into a report's timeline, and its list of operators' decisions.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    impact::ImpactView,
    sources::main_failure,
    summary::{describe_loss, describe_outcome, describe_run_outcome},
};
use crate::{LossView, PhaseView, RunView, TimelineEntryView};
use quorate_domain::{
    base::{
        text::{self, capitalize, sentence},
        time::Time,
    },
    incident::{
        Incident, IncidentEvent,
        observation::{OWN_ALERT_CONFIRMED, SubjectCondition, SubjectObservation},
    },
    journal::record::Record,
    run::event::{Outcome, RunEvent, RunRecord},
};

/// A decision by an operator.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct OperatorDecisionView {
    /// The time.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// The user.
    pub by: String,
    /// `approved`, `denied`, `stopped`, `resumed`, `abandoned`, `started`, `attested`, `paused`, `unpaused` or
    /// `acknowledged`.
    pub action: String,
    /// What the action applied to, as the rest of a sentence.
    pub object: String,
    /// The user's reason.
    pub reason: String,
}

impl OperatorDecisionView {
    /// Whether the decision allowed or refused a run.
    pub(super) fn answers_run(&self) -> bool {
        ["approved", "denied", "stopped"].contains(&self.action.as_str())
    }

    pub(super) fn describe(&self) -> String {
        format!("{} {} {}. Reason: {}", self.by, self.action, self.object, sentence(&self.reason))
    }
}

/// The timeline and the operators' decisions, both oldest first.
pub(super) fn build(
    incident: &Incident,
    impact: &ImpactView,
    records: &[(Time, Record)],
    runs: &[RunView],
    losses: &[LossView],
) -> (Vec<TimelineEntryView>, Vec<OperatorDecisionView>) {
    let mut timeline = TimelineBuilder::default();
    if let Some(at) = impact.last_quorum_at {
        timeline.add_own(at, "quorate saw a quorum for the last time before the outage.".into());
    }
    // Phases and losses come before the records, so that they precede a run's end in the same millisecond.
    for run in runs {
        timeline.add_phases(run);
        timeline.add_changes(run);
    }
    for loss in losses {
        timeline.add_loss(loss);
    }
    let starts = [impact.first_failed_at, impact.last_quorum_at].into_iter().flatten();
    let start = starts.fold(incident.opened_at, Time::min);
    let failure = main_failure(records);
    for (at, record) in records {
        match record {
            Record::Incident(record) => timeline.add_incident_event(*at, &record.event, failure),
            Record::Run(record) => timeline.add_run_record(*at, record, runs),
            other if *at >= start => timeline.add_cluster_record(*at, other),
            _ => {}
        }
    }
    timeline.entries.sort_by_key(|entry| entry.at);
    timeline.decisions.sort_by_key(|decision| decision.at);
    (timeline.entries, timeline.decisions)
}

#[derive(Default)]
struct TimelineBuilder {
    entries: Vec<TimelineEntryView>,
    decisions: Vec<OperatorDecisionView>,
    condition: Option<SubjectCondition>,
    /// Whether the incident's latest run has succeeded.
    is_repaired: bool,
    /// Whether one of the incident's runs is open.
    is_repairing: bool,
}

impl TimelineBuilder {
    fn add(&mut self, at: Time, text: String) {
        self.entries.push(TimelineEntryView { at, text, by_quorate: false });
    }

    fn add_own(&mut self, at: Time, text: String) {
        self.entries.push(TimelineEntryView { at, text, by_quorate: true });
    }

    fn add_decision(&mut self, at: Time, by: &str, action: &str, object: &str, reason: &str) {
        let decision = OperatorDecisionView {
            at,
            by: by.into(),
            action: action.into(),
            object: object.into(),
            reason: reason.into(),
        };
        self.add(at, decision.describe());
        self.decisions.push(decision);
    }

    fn add_phases(&mut self, run: &RunView) {
        for phase in &run.phases {
            let result = match phase.state.as_str() {
                "done" => "Phase finished",
                "done_with_errors" => "Phase finished with errors",
                "rolled_back" => "Phase finished, and later rolled back",
                "failed" => "Phase failed",
                _ => continue,
            };
            // The request and its answer have lines of their own.
            if phase.title == PhaseView::APPROVAL_TITLE {
                continue;
            }
            let Some(at) = phase.updated_at else { continue };
            let is_final = phase.point_of_no_return && run.past_return.is_some();
            let note = if is_final { " This was the point of no return." } else { "" };
            self.add(at, format!("{result}: {}{note}", sentence(&phase.title)));
        }
    }

    fn add_changes(&mut self, run: &RunView) {
        for change in &run.changes {
            let step = run.steps.iter().find(|step| step.path == change.step);
            self.add(step.and_then(|step| step.at).unwrap_or(run.updated_at), change.text.clone());
        }
    }

    fn add_loss(&mut self, loss: &LossView) {
        let id = loss.id.short();
        self.add_own(loss.at, format!("quorate recorded {id}. {}", describe_loss(loss)));
        if let Some(ack) = &loss.acknowledged {
            let object = format!("the data loss {id}");
            self.add_decision(ack.at, &ack.by, "acknowledged", &object, &ack.reason);
        }
    }

    fn add_incident_event(
        &mut self,
        at: Time,
        event: &IncidentEvent,
        failure: Option<&SubjectObservation>,
    ) {
        let line = match event {
            IncidentEvent::IncidentObserved(observation) => {
                let before = self.condition.replace(observation.condition);
                let is_early =
                    self.is_repairing && observation.condition == SubjectCondition::Healthy;
                let note = if is_early { " The repair was still running." } else { "" };
                for (since, line) in observation.timeline_entries(before, failure) {
                    self.add(since, format!("{}{note}", capitalize(&line)));
                }
                return;
            }
            IncidentEvent::Dispatched { .. } => {
                self.is_repaired = false;
                self.is_repairing = true;
                return;
            }
            IncidentEvent::RungEnded { outcome, .. } => {
                self.is_repaired = *outcome == Outcome::Succeeded;
                self.is_repairing = false;
                return;
            }
            IncidentEvent::IncidentContradicted { .. } if self.is_repaired => return,
            _ if self.is_repaired && event.finds_fault_gone() => return,
            other => describe_incident_event(other),
        };
        let by_quorate = matches!(
            event,
            IncidentEvent::Decided { .. }
                | IncidentEvent::IncidentLinked { cause: Some(_) }
                | IncidentEvent::QuarantineBegan
                | IncidentEvent::QuarantineEnded { .. }
        );
        self.entries.extend(line.map(|text| TimelineEntryView { at, text, by_quorate }));
    }

    fn add_run_record(&mut self, at: Time, record: &RunRecord, runs: &[RunView]) {
        let Some(run) = runs.iter().find(|run| run.id == record.run) else { return };
        let name = format!("{} ({})", run.playbook, run.id.short());
        match &record.event {
            RunEvent::RunStarted { incident: Some(_), .. } => {
                self.add_own(at, format!("quorate started {name}."));
            }
            RunEvent::RunStarted { by, plan, .. } => {
                let said = plan.manual_or_scheduled.as_ref().and_then(|it| it.attribution.as_ref());
                self.add_decision(
                    at,
                    said.map_or(by, |it| &it.by),
                    "started",
                    &name,
                    said.map_or("", |it| &it.reason),
                );
            }
            RunEvent::ApprovalAsked { ask, .. } => {
                let loss =
                    ask.loss.as_ref().map(|loss| format!(" Expected loss: {}.", loss.describe()));
                let loss = loss.unwrap_or_default();
                self.add_own(at, format!("quorate requested approval for {name}.{loss}"));
            }
            RunEvent::Approved { by, reason, .. } => {
                self.add_decision(at, by, "approved", &name, reason);
            }
            RunEvent::Denied { by, reason } => self.add_decision(at, by, "denied", &name, reason),
            RunEvent::RunResumed { by, reason, .. } => {
                self.add_decision(at, by, "resumed", &name, reason);
            }
            RunEvent::UnwindStarted { stop: Some(stop), .. } => {
                self.add_decision(at, &stop.by, "stopped", &name, &stop.reason);
            }
            RunEvent::UnwindStarted { abandoned: Some(said), .. } => {
                self.add_decision(at, &said.by, "abandoned", &name, &said.reason);
            }
            RunEvent::RunParked { why, .. } => {
                let cause = sentence(why);
                self.add(at, format!("{name} was parked and needed an operator. Cause: {cause}"));
            }
            RunEvent::RunFinished { outcome, failure } => {
                let cause =
                    failure.as_ref().map(|one| format!(" Cause: {}", sentence(&one.message)));
                let result = describe_run_outcome(outcome.label());
                self.add(at, format!("{name} {result}.{}", cause.unwrap_or_default()));
            }
            _ => {}
        }
    }

    fn add_cluster_record(&mut self, at: Time, record: &Record) {
        match record {
            Record::Attested(attested) => {
                let object = format!("that {} is permanently lost", attested.member);
                let given = &attested.attestation;
                self.add_decision(at, &given.by, "attested", &object, &given.reason);
            }
            Record::AttestationEnded(ended) => {
                let (member, why) = (&ended.member, sentence(&ended.why));
                self.add(at, format!("{member} no longer counted as permanently lost: {why}"));
            }
            Record::Paused(pause) => {
                let until = pause.until.map(|until| format!(" until {}", text::time(until)));
                let object = format!("the cluster's repairs{}", until.unwrap_or_default());
                self.add_decision(
                    at,
                    &pause.attribution.by,
                    "paused",
                    &object,
                    &pause.attribution.reason,
                );
            }
            Record::Unpaused(said) => {
                self.add_decision(at, &said.by, "unpaused", "the cluster's repairs", &said.reason);
            }
            _ => {}
        }
    }
}

fn describe_incident_event(event: &IncidentEvent) -> Option<String> {
    Some(match event {
        IncidentEvent::IncidentOpened { alert, .. } => match alert.get("alertname") {
            "" if alert.is_empty() => "A probe opened the incident, without an alert.".into(),
            "" => "An alert opened the incident.".into(),
            name => format!("The alert {name} opened the incident."),
        },
        IncidentEvent::IncidentConfirmed { verdict, .. } if verdict == OWN_ALERT_CONFIRMED => {
            "Confirmed: The alert held for the whole grace period.".into()
        }
        IncidentEvent::IncidentConfirmed { .. } => {
            "Confirmed: Probes showed the fault for the whole grace period.".into()
        }
        IncidentEvent::IncidentContradicted { .. } => {
            "The fault had to be confirmed again, as after a probe without it or a restart of quorate.".into()
        }
        IncidentEvent::Decided { action, text, .. } => {
            let decision = match action.as_str() {
                "run" => return None,
                "wait" => "quorate waited",
                "skip" => "quorate started no repair",
                _ => "quorate asked for an operator",
            };
            format!("{decision}. Reason: {}", sentence(text))
        }
        IncidentEvent::IncidentLinked { cause: Some(cause) } => {
            format!("quorate identified {} as the cause.", cause.short())
        }
        IncidentEvent::IncidentLinked { cause: None } => {
            "The fault outlasted its presumed cause.".into()
        }
        IncidentEvent::QuarantineBegan => {
            "quorate held other repairs back until the nodes had reported again.".into()
        }
        IncidentEvent::QuarantineEnded { .. } => "quorate allowed other repairs again.".into(),
        IncidentEvent::IncidentSnoozed { by, reason, until } => {
            let until = text::time(*until);
            format!("{by} snoozed the incident until {until}. Reason: {}", sentence(reason))
        }
        IncidentEvent::IncidentRetried { by, reason } => {
            format!("{by} asked for a retry. Reason: {}", sentence(reason))
        }
        IncidentEvent::DiagnosticEnded { playbook, outcome, .. } => {
            format!("The diagnostic {playbook} {}.", describe_run_outcome(outcome.label()))
        }
        IncidentEvent::IncidentClosed { outcome, why } => {
            let why = why.as_deref().map(|why| format!(" {}", capitalize(&sentence(why))));
            format!(
                "The incident was closed. {}{}",
                describe_outcome(*outcome),
                why.unwrap_or_default()
            )
        }
        _ => return None,
    })
}
