//! States an incident's main facts: what failed, for how long, who approved the repair and what was lost.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    LinkedIncidentView, confirmation, impact::ImpactView, sources::main_failure,
    timeline::OperatorDecisionView,
};
use crate::{ChangeView, LossView, RunView};
use quorate_domain::{
    base::{
        text::{self, capitalize, sentence},
        time::Time,
    },
    incident::{Incident, IncidentOutcome, observation::SubjectObservation},
    journal::record::Record,
};

/// The main facts of an incident, as sentences.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct IncidentSummaryView {
    /// What failed.
    pub failure: String,
    /// How long the failure lasted.
    pub duration: String,
    /// The runs and their results.
    pub repair: String,
    /// Who approved, denied or stopped them.
    pub approval: String,
    /// What was lost.
    pub data_loss: String,
    /// Whether and how the incident ended.
    pub status: String,
}

impl IncidentSummaryView {
    pub(super) fn new(
        incident: &Incident,
        records: &[(Time, Record)],
        impact: &ImpactView,
        decisions: &[OperatorDecisionView],
        runs: &[RunView],
        losses: &[LossView],
        linked: &[LinkedIncidentView],
    ) -> Self {
        let answers = decisions.iter().filter(|one| one.answers_run());
        let answers = answers.map(|one| format!("At {}, {}", text::time(one.at), one.describe()));
        let cause = linked.iter().find(|one| one.relation == "cause");
        let see_cause = cause.map(|one| format!(" See the report of {}.", one.id.short()));
        let see_cause = see_cause.unwrap_or_default();
        let unanswered = if runs.iter().any(|run| run.ask.is_some()) {
            "Approval was requested, and nobody has given it.".into()
        } else {
            format!("No approval was requested for this incident.{see_cause}")
        };
        let repairs = runs.iter().map(describe_run).chain(cause.map(describe_cause));
        let expected = runs.iter().filter(|run| losses.iter().all(|loss| loss.run != run.id));
        let expected = expected.filter_map(describe_expected_loss);
        Self {
            failure: describe_failure(records),
            duration: describe_duration(incident, impact),
            repair: join_or(repairs, "quorate ran no repair."),
            approval: join_or(answers, &unanswered),
            data_loss: join_or(
                losses.iter().map(describe_loss).chain(expected),
                &format!("quorate has recorded no data loss for this incident.{see_cause}"),
            ),
            status: incident.closed.map_or_else(
                || "The incident is still open.".into(),
                |(outcome, at)| {
                    format!(
                        "The incident was closed at {}. {}",
                        text::time(at),
                        describe_outcome(outcome)
                    )
                },
            ),
        }
    }
}

fn join_or(sentences: impl Iterator<Item = String>, otherwise: &str) -> String {
    let joined = sentences.collect::<Vec<_>>().join(" ");
    if joined.is_empty() { otherwise.into() } else { joined }
}

pub(super) fn format_seconds(seconds: f64) -> String {
    text::duration(Duration::try_from_secs_f64(seconds).unwrap_or_default())
}

fn describe_failure(records: &[(Time, Record)]) -> String {
    let first = main_failure(records).map(SubjectObservation::describe);
    match (first, confirmation(records)) {
        // The first failed probe may have caught only part of the failure.
        (Some(first), Some(reason)) if !first.contains(reason) => {
            format!("{first} At confirmation: {}", sentence(reason))
        }
        (Some(first), _) => first,
        (None, Some(reason)) => {
            format!("Probes confirmed the fault. Details: {}", sentence(reason))
        }
        (None, None) => "Probes did not confirm the alert.".into(),
    }
}

fn describe_cause(cause: &LinkedIncidentView) -> String {
    let state = match cause.outcome.as_deref() {
        None => "is still open",
        Some("recovered") => "was repaired",
        Some(_) => "is closed",
    };
    let (id, response) = (cause.id.short(), &cause.response);
    format!(
        "This incident is a symptom of {id} ({response}), which {state}. For its report, run `quorate report {id}`."
    )
}

fn describe_duration(incident: &Incident, impact: &ImpactView) -> String {
    let periods = impact.worst_periods();
    let (Some(first), Some(last)) = (periods.first(), periods.last()) else {
        let opened = text::time(incident.opened_at);
        return if incident.was_confirmed {
            format!(
                "The start and end of the failure were not recorded. The incident opened at {opened}."
            )
        } else {
            format!("No failed probe was recorded. The incident opened at {opened}.")
        };
    };
    let what = if first.is_outage() { "outage" } else { "fault" };
    let total = format_seconds(periods.iter().map(|period| period.seconds).sum());
    let from = text::time(first.from);
    let is_unbroken = periods.windows(2).all(|pair| pair[0].until == Some(pair[1].from));
    let length = match last.until.map(text::time) {
        Some(until) if is_unbroken => format!("The {what} lasted {total}, from {from} to {until}."),
        Some(until) => {
            format!(
                "The {what} was intermittent, and lasted {total} in total between {from} and {until}."
            )
        }
        None if incident.closed.is_none() => {
            format!("The {what} began at {from} and is ongoing. It has lasted {total} so far.")
        }
        None => {
            format!("The {what} began at {from} and lasted at least {total}. Its end was not seen.")
        }
    };
    let uncertainty = impact.last_quorum_at.map(|at| {
        let (span, at) = (text::duration(first.from.since(at)), text::time(at));
        format!(
            " It may have begun up to {span} earlier, because quorate last saw a quorum at {at}."
        )
    });
    format!("{length}{}", uncertainty.unwrap_or_default())
}

fn describe_run(run: &RunView) -> String {
    let result = match run.outcome.as_deref() {
        Some(outcome) => describe_run_outcome(outcome),
        None if run.parked.is_some() => "is parked and needs an operator",
        None => "has not finished",
    };
    let kind = if run.incident.is_some() { "playbook" } else { "manually started playbook" };
    let at = run.finished_at.map_or_default(|at| format!(" at {}", text::time(at)));
    let purpose = Some(sentence(&run.description)).filter(|purpose| !purpose.is_empty());
    let purpose = purpose.map_or_default(|purpose| format!(" Its purpose: {purpose}"));
    let lead = format!("The {kind} {} ({}) {result}{at}.{purpose}", run.playbook, run.id.short());
    let lines = [lead]
        .into_iter()
        .chain(ChangeView::sentences(&run.changes))
        .chain(run.unsent.iter().cloned());
    lines.collect::<Vec<_>>().join(" ")
}

/// Completes a sentence about a run, given the label of its outcome.
pub(super) fn describe_run_outcome(outcome: &str) -> &'static str {
    match outcome {
        "succeeded" => "succeeded",
        "cancelled" => "was cancelled",
        "parked" => "was abandoned",
        _ => "failed",
    }
}

/// The loss in the approval request of a run that has not finished.
fn describe_expected_loss(run: &RunView) -> Option<String> {
    let bounds = run.ask.as_ref().filter(|_| run.finished_at.is_none())?.loss.as_ref()?;
    Some(format!(
        "{} has recorded no loss yet. Expected loss if it proceeds: {}",
        run.id.short(),
        sentence(&bounds.text)
    ))
}

pub(super) fn describe_loss(loss: &LossView) -> String {
    let bounds = &loss.bounds;
    if loss.state == "none" {
        return "No acknowledged write was lost.".into();
    }
    let known = match bounds.lower {
        0 => "No write is known to be lost.".into(),
        1 => "At least 1 revision (write transaction) was lost.".into(),
        least => format!("At least {least} revisions (write transactions) were lost."),
    };
    let extent = capitalize(&bounds.text);
    let basis = if bounds.write_rate_per_s > 0 {
        " The upper bound assumes the configured maximum write rate."
    } else {
        ""
    };
    format!("{known} {}{basis}", sentence(&extent))
}

pub(super) fn describe_outcome(outcome: IncidentOutcome) -> &'static str {
    match outcome {
        IncidentOutcome::Recovered => "The fault was repaired.",
        IncidentOutcome::RecoveredByItself => {
            "The fault ended without a successful repair by quorate."
        }
        IncidentOutcome::NotConfirmed => {
            "Probes did not confirm the fault that the alert reported."
        }
        IncidentOutcome::Escalated => "The fault ended after quorate had left it to an operator.",
        IncidentOutcome::Abandoned => {
            "It was unresolved, but its cluster or response was no longer configured."
        }
        IncidentOutcome::Deleted => "Its node was deleted.",
    }
}
