//! States what quorate is doing or has done, for `why`, `runs` and notifications. It reads only views.

use std::fmt;

use super::{AlertView, DecisionView, IncidentView, LossView, RunView, StepView, WhyView};
use quorate_domain::base::text::{self, sentence};

/// The name of the heartbeat alert, which always fires and is delivered every five minutes. An existing `Watchdog`
/// alert is not used, because it may repeat only twice a day.
pub const HEARTBEAT_ALERT: &str = "QuorateHeartbeat";

/// The name of the alerts that carry quorate's notifications. It meets them again in Alertmanager's list.
pub const NOTIFICATION_ALERT: &str = "QuorateNotice";

/// A status line. A terminal shows the code of its reason, and the UI does not.
#[derive(Clone, Debug)]
pub struct StatusLine {
    /// The label and reason code of a decision.
    decision: Option<(String, Option<String>)>,
    text: String,
}

impl StatusLine {
    fn in_grace(text: &str) -> Self {
        Self { decision: Some(("Waiting".into(), Some("grace".into()))), text: text.into() }
    }

    pub fn without_code(self) -> String {
        Self { decision: self.decision.map(|(label, _)| (label, None)), ..self }.to_string()
    }
}

impl From<String> for StatusLine {
    fn from(text: String) -> Self {
        Self { decision: None, text }
    }
}

impl fmt::Display for StatusLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.decision {
            Some((label, Some(code))) => write!(f, "{label} ({code}): {}", self.text),
            Some((label, None)) => write!(f, "{label}: {}", self.text),
            None => f.write_str(&self.text),
        }
    }
}

/// The status of the last run, or else of the incident or alert.
pub fn summary(view: &WhyView) -> StatusLine {
    let run = view.runs.iter().rfind(|run| run.finished_at.is_none()).or(view.runs.last());
    let is_earlier = |loss: &LossView| run.is_some_and(|run| run.id != loss.run);
    let losses = view.losses.iter().filter(|loss| loss.state == "possible");
    let loss = losses.min_by_key(|loss| is_earlier(loss)).map(|loss| {
        let lead = if is_earlier(loss) {
            "An earlier run may have lost data"
        } else {
            "Possible data loss"
        };
        format!("{lead}: {}.", loss.bounds.text)
    });
    let verdict = view.evidence.as_ref().map(|cluster| cluster.verdict.as_str());
    match (run.map(run_status), loss) {
        (Some(run), Some(loss)) => format!("{run} {loss}").into(),
        (Some(one), None) | (None, Some(one)) => one.into(),
        (None, None) => match (&view.incident, view.alerts.first()) {
            // The recorded decision does not say what the probes show now.
            (Some(incident), _) if incident.awaits_evidence() && verdict == Some("healthy") => {
                StatusLine::in_grace("probes do not confirm the alert at present.")
            }
            (Some(incident), _) if incident.awaits_evidence() && verdict == Some("lost") => {
                StatusLine::in_grace("quorate is probing the cluster to confirm the alert.")
            }
            (Some(incident), _)
                if incident.grace_until.is_some()
                    && incident
                        .decision
                        .as_ref()
                        .is_some_and(|it| it.reason.as_deref() == Some("grace"))
                    && view.response.as_ref().is_some_and(|response| response.own_alert) =>
            {
                StatusLine::in_grace(
                    "the alert is confirmed so far, and must stay so for the grace period.",
                )
            }
            (Some(incident), _) => incident_status(incident),
            (None, Some(alert)) => alert_status(alert, !view.matched.is_empty()).into(),
            (None, None) => "There is no incident.".to_owned().into(),
        },
    }
}

pub fn incident_status(incident: &IncidentView) -> StatusLine {
    let cause = match (incident.outcome.as_deref(), current_decision_status(incident)) {
        (None, Some(status)) => return status,
        (None, None) => {
            return "The incident is open, and quorate is probing the cluster.".to_owned().into();
        }
        (Some("recovered"), _) => {
            return "Closed: a manual run has repaired the fault.".to_owned().into();
        }
        (Some("recovered_by_itself"), _) => "the problem went away",
        (Some("not_confirmed"), _) => "probes did not confirm the alert",
        (Some("escalated"), _) => "it was left to an operator",
        (Some("abandoned"), _) => "its cluster or response is no longer configured",
        (Some("deleted"), _) => "its node was deleted",
        (Some(other), _) => other,
    };
    format!("Closed: the incident ended without a repair ({cause}).").into()
}

/// The incident's running diagnostic, or its place in the queue, or else its decision.
pub fn current_decision_status(incident: &IncidentView) -> Option<StatusLine> {
    if let Some(open) = incident.diagnostics.iter().find(|one| one.outcome.is_none()) {
        return Some(format!("In progress: the diagnostic {} is running.", open.playbook).into());
    }
    if let Some(run) = incident.finished_repair() {
        return Some(
            format!("No further repair: {} ({}) succeeded.", run.playbook, run.id.short()).into(),
        );
    }
    if incident.is_no_longer_confirmed() {
        let text = "No longer confirmed: probes have stopped showing this fault. The incident closes once they have \
                    shown health for the grace period.";
        return Some(text.to_owned().into());
    }
    let queued = incident.queue.as_ref().map(|entry| entry.describe().into());
    queued.or_else(|| incident.decision.as_ref().map(decision_status))
}

/// Names the cause of an incident that is a symptom of an open one.
pub fn cause_status(view: &WhyView) -> Option<String> {
    let (outage, own) = (view.outage()?, view.incident.as_ref()?.id);
    let cause = outage.cause.filter(|cause| *cause != own)?;
    Some(format!("This incident is a symptom of {}: {}", cause.short(), outage.problem))
}

/// A decision with its reason code. One that quotes the probes also has its time, because they may have changed since.
pub fn decision_status(decision: &DecisionView) -> StatusLine {
    let label = decision_label(&decision.action).unwrap_or(decision.action.as_str());

    let quotes_probes = matches!(decision.reason.as_deref(), Some("not_confirmed" | "unknown"));
    let as_of =
        decision.at.filter(|_| quotes_probes).map(|at| format!("As of {}: ", text::time(at)));
    let text = format!("{}{}", as_of.unwrap_or_default(), sentence(&decision.text));
    StatusLine { decision: Some((label.into(), decision.reason.clone())), text }
}

/// The words for a decision's action, or `None` if there is no such action.
pub(crate) fn decision_label(action: &str) -> Option<&'static str> {
    match action {
        "run" => Some("Ready to repair"),
        "wait" => Some("Waiting"),
        "skip" => Some("Not repairing"),
        "ask" | "escalate" => Some("Operator needed"),
        _ => None,
    }
}

pub fn alert_status(alert: &AlertView, is_matched: bool) -> String {
    let cause = if !is_matched && alert.name() == NOTIFICATION_ALERT {
        "is a notification that quorate sent"
    } else if !alert.ambiguous.is_empty() {
        &format!("matches several clusters ({})", text::list(&alert.ambiguous))
    } else if alert.cluster.is_none() {
        "matches no cluster"
    } else if !is_matched && alert.name() == HEARTBEAT_ALERT {
        "is the heartbeat, which always fires to show that alerts arrive"
    } else if !is_matched {
        "matches no response that is enabled"
    } else if alert.state == "resolved" {
        "is resolved"
    } else if alert.silenced {
        "is suppressed (silenced, inhibited or muted)"
    } else if alert.undelivered {
        "is listed by Alertmanager, but was not sent to quorate's webhook (it is muted, or routed elsewhere)"
    } else {
        "matches a response, but the response's `when` condition does not hold"
    };
    format!("No incident: alert {} {cause}.", alert.fingerprint)
}

/// The status of a run. Each state and outcome begins with a label of its own.
pub fn run_status(run: &RunView) -> String {
    let has_ended = run.finished_at.is_some();
    let changes = super::ChangeView::sentences(&run.changes).filter(|_| has_ended);
    let lines =
        std::iter::once(describe_run_state(run)).chain(changes).chain(run.unsent.iter().cloned());
    lines.collect::<Vec<_>>().join(" ")
}

fn describe_run_state(run: &RunView) -> String {
    let name = format!("{} in {} ({})", run.playbook, run.cluster, run.id.short());
    let cause =
        run.failure.as_ref().map(|failure| format!(" Cause: {}", sentence(&failure.message)));
    let cause = cause.unwrap_or_default();
    if let Some(parked) = &run.parked {
        let side = if run.past_return.is_some() { "after" } else { "before" };
        return format!(
            "Parked: {name} stopped {side} its point of no return and needs an operator. Cause: {}",
            sentence(&parked.cause)
        );
    }
    if let Some(entry) = &run.queue {
        return format!("Queued: {name} has changed nothing yet. {}", entry.describe());
    }
    let rolled_back = describe_rollback(run);
    let rollback = rolled_back.unwrap_or("has ended");
    if let Some(denial) = &run.denied {
        return format!(
            "Denied: {} denied {name}. Reason: {} The run {rollback}.",
            denial.by,
            sentence(&denial.reason)
        );
    }
    if let Some(stop) = &run.stopped {
        return format!(
            "Stopped: {} stopped {name}. Reason: {} The run {rollback}, but the changes of steps without an `undo` \
             stay, such as a member that it started.",
            stop.by,
            sentence(&stop.reason)
        );
    }
    if let Some(ask) = run.ask.as_ref().filter(|ask| ask.expired) {
        let until = text::time(ask.until);
        return format!("Expired: nobody approved {name} by {until}. The run {rollback}.");
    }
    if let Some(message) = run.escalation() {
        return format!(
            "Escalated: {name} needs an operator at {} The run {rollback}.",
            sentence(message)
        );
    }
    match (run.outcome.as_deref(), run.state.as_str()) {
        (None, "awaiting_approval") => {
            format!("Approval needed: {name} is waiting for a decision.")
        }
        (None, "undoing") => format!("Rolling back: {name} has stopped.{cause}"),
        (None, "finalizing") => format!("Cleaning up: {name} has stopped.{cause}"),
        (None, _) => format!("In progress: {name} is running."),
        (Some("succeeded"), _) => {
            let at = text::time(run.finished_at.unwrap_or(run.updated_at));
            let finding =
                diagnosis_headline(run).map(|finding| format!(" Finding: {}", sentence(&finding)));
            format!("Succeeded: {name} finished at {at}.{}", finding.unwrap_or_default())
        }
        (Some("cancelled"), _) => format!("Cancelled: {name} {rollback}.{cause}"),
        (Some("parked"), _) => format!("Abandoned: {name} was not completed.{cause}"),
        (Some(_), _) if run.past_return.is_some() => {
            format!("Failed: {name} failed after its point of no return.{cause}")
        }
        (Some(_), _) if rolled_back.is_none() => format!("Failed: {name} failed.{cause}"),
        (Some(_), _) => format!("Failed: {name} failed and {rollback}.{cause}"),
    }
}

/// Completes a sentence about a run's rollback. `None` if it has ended without one, or if the view has no steps.
pub fn describe_rollback(run: &RunView) -> Option<&'static str> {
    let mut entries = run.steps.iter().flat_map(|step| &step.entries);
    let has_undone = entries.any(|entry| entry.list == "undo" && entry.state == "done");

    match run.outcome.as_deref() {
        None => Some("is being rolled back"),
        Some("undone" | "cancelled") if !has_undone => None,
        Some("undone" | "cancelled") if run.keeps_changes => Some("was partly rolled back"),
        Some("undone" | "cancelled") => Some("was rolled back"),
        Some(_) => Some("could not be fully rolled back"),
    }
}

/// The first line of the result of a run that only diagnoses.
pub(crate) fn diagnosis_headline(run: &RunView) -> Option<String> {
    let only_reads = run.steps.iter().all(|step| step.changed.is_none());
    let note = run.steps.iter().rev().find_map(StepView::note).filter(|_| only_reads);
    note?.lines().next().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{decision_status, run_status};

    #[test]
    fn rollback_is_reported_only_if_it_happened() {
        let at = "2030-01-01T00:00:00Z";
        for (list, keeps_changes, expected) in [
            ("finally", false, "failed. Cause"),
            ("finally", true, "failed. Cause"),
            ("undo", true, "failed and was partly rolled back. Cause"),
            ("undo", false, "failed and was rolled back. Cause"),
        ] {
            let entry = json!({"list": list, "does": "x", "state": "done", "at": at});
            let step = json!({"path": "b", "depth": 0, "does": "x", "state": "done", "attempts": 1,
                "irreversible": false, "entries": [entry]});
            let run = json!({"id": "run_01a1fd77-075c-7412-9c13-27e92551634a", "cluster": "c1", "playbook": "p",
                "state": "failed", "mode": "auto", "by": "ann", "started_at": at, "updated_at": at,
                "locks": [], "routine": false, "keeps_changes": keeps_changes,
                "outcome": "undone", "failure": {"kind": "other", "message": "Broken."}, "steps": [step]});
            let status = run_status(&serde_json::from_value(run).unwrap());
            assert!(status.contains(expected), "{status}");
        }
    }

    #[test]
    fn quoted_probes_are_dated() {
        for (reason, expected) in [
            ("not_confirmed", "Not repairing (not_confirmed): As of 2030-01-01T00:00:00Z: Text."),
            ("paused", "Not repairing (paused): Text."),
        ] {
            let decision = json!({"action": "skip", "reason": reason, "text": "Text.", "at": "2030-01-01T00:00:00Z"});
            assert_eq!(
                decision_status(&serde_json::from_value(decision).unwrap()).to_string(),
                expected
            );
        }
    }
}
