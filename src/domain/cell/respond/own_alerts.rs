//! The repair component of `host` and `custom` responses, whose only evidence is their alerts and queries.

use super::{
    fault::Component,
    variables::{no_value_reason, response_bindings, subject_signals},
};
use crate::{
    base::{text, time::Time},
    cell::{Cell, admit::guard::Guard},
    etcd::probe::observation::Observation,
    incident::backoff::Subject,
    rules::{
        action::ChangeScope,
        playbook::model::{ActionCall, DestructionLevel, collect_action_calls},
        response::{Guards, RepairComponent, Response},
    },
    run::state::Run,
};

/// The most alerts that an approval request lists.
const LISTED_ALERTS_MAX: usize = 5;

/// The evidence of a response that acts on its alert alone.
const ALERT_ONLY_EVIDENCE: &str = "the alert is firing";

/// The most characters of an alert's `summary` that a sentence quotes.
const SUMMARY_CHARS_MAX: usize = 200;

/// A subject that the user's own alerts describe.
#[derive(Debug)]
pub(in crate::cell) struct CustomAlertComponent;

impl Component for CustomAlertComponent {
    /// No probe shows the health of a `host` or `custom` subject. [`Cell::is_response_subject_healthy`] uses its alerts
    /// instead.
    fn is_healthy(&self, _: &Cell, _: &Subject) -> Option<bool> {
        None
    }

    /// True, because the alerts stand in for a probe: the subject counts as healthy once they end.
    fn can_be_probed(&self, _: &Cell, _: &Subject) -> bool {
        true
    }

    fn may_be_down(&self, _: &Cell) -> bool {
        false
    }

    /// An alert never justifies destroying an etcd member or its data.
    fn justifies_destruction(&self, _: Option<&Observation>, _: DestructionLevel) -> Option<bool> {
        None
    }

    fn has_recovered(&self, cell: &Cell, _: Option<&Observation>, subject: &Subject) -> bool {
        assess_last_sample(cell, subject).is_some_and(|(confirms, _)| confirms == Some(false))
    }

    fn guards(&self, _: &Cell, _: &Subject, _: &Guards, _: bool) -> Vec<Guard> {
        Vec::new()
    }

    fn recovery_message(&self) -> &'static str {
        "The alert is no longer confirmed."
    }

    fn verdict(&self, cell: &Cell, subject: &Subject) -> (String, String) {
        let (confirms, why) =
            assess_last_sample(cell, subject).unwrap_or_else(|| (None, "not checked yet".into()));
        let verdict = confirms.map_or("unknown", |holds| {
            if holds { crate::incident::observation::OWN_ALERT_CONFIRMED } else { "not_confirmed" }
        });
        let why = match cell.alert_summary(subject).filter(|_| confirms == Some(true)) {
            Some(summary) if why == ALERT_ONLY_EVIDENCE => summary,
            Some(summary) => format!("{summary} ({why})"),
            None => why,
        };
        (verdict.into(), why)
    }
}

/// Whether the subject's last query results confirm its alert, and the reason. `None` if there are no results yet.
fn assess_last_sample(cell: &Cell, subject: &Subject) -> Option<(Option<bool>, String)> {
    let response = cell.response(subject.response.as_str())?;
    let sample = cell.polls.get(subject)?.last.as_ref()?;
    let signals = subject_signals(cell, subject, response, sample.at);
    if signals.iter().all(|signal| signal.firing == 0) {
        let is_silenced = signals.iter().any(|signal| signal.silenced > 0);
        let state = if is_silenced { "silenced" } else { "no longer firing" };
        return Some((Some(false), format!("the alert is {state}")));
    }
    if response.about == RepairComponent::Host
        && let Err(why) = cell.host_of_subject(subject)
    {
        return Some((None, why));
    }
    let confirms =
        response.evaluate_confirm(&response_bindings(cell, subject, &signals, sample.at));
    let results = sample.results.iter().map(|(query, result)| result_text(&query.name, result));
    let why = match &confirms {
        Err(error) if sample.results.iter().all(|(_, result)| result.is_ok()) => {
            no_value_reason(error)
        }
        Ok(true) if sample.results.is_empty() && response.confirm.source().trim() == "true" => {
            ALERT_ONLY_EVIDENCE.to_owned()
        }
        Ok(holds) if sample.results.is_empty() => {
            format!("`{}` is {holds}", response.confirm.source())
        }
        Ok(_) | Err(_) => results.collect::<Vec<_>>().join(", "),
    };
    Some((confirms.ok(), why))
}

fn result_text(name: &str, result: &Result<f64, String>) -> String {
    match result {
        Ok(value) => format!("{name} = {value}"),
        Err(why) => format!("query {name} has no value ({why})"),
    }
}

impl Cell {
    /// The incident's response, if it is about one of the user's own alerts.
    pub fn own_alert_response(&self, incident: &crate::incident::Incident) -> Option<&Response> {
        let response = self.response(incident.subject.response.as_str())?;
        response.about.uses_custom_evidence().then_some(response)
    }

    /// Whether an action sends a message to the notification channels.
    pub fn sends_message(&self, action: &str) -> bool {
        self.setup.catalogue.get(action).is_some_and(|spec| spec.sends_text)
    }

    /// Whether an alert of the subject is firing, even if it is silenced.
    pub(in crate::cell) fn has_active_alert(
        &self,
        response: &Response,
        subject: &Subject,
        now: Time,
    ) -> bool {
        subject_signals(self, subject, response, now)
            .iter()
            .any(|signal| signal.firing + signal.silenced > 0)
    }

    /// Whether a run answers one of the user's own alerts, and has no action on etcd or a member.
    pub(in crate::cell) fn is_unrelated_to_etcd(&self, run: &Run) -> bool {
        let is_on_etcd = |call: &ActionCall| {
            call.args.contains_key("member")
                || matches!(call.traits.changes, ChangeScope::Membership | ChangeScope::Store)
        };
        self.subject_of_run(run).about.uses_custom_evidence()
            && run.plan.destroys == DestructionLevel::Nothing
            && !collect_action_calls(&run.plan.steps).into_iter().any(is_on_etcd)
    }

    /// The `summary` annotation of the subject's first firing alert that has one, as plain text on one line.
    fn alert_summary(&self, subject: &Subject) -> Option<String> {
        self.signals.alerts_of(subject).into_iter().find_map(|alert| {
            let summary = alert.annotations.as_ref().filter(|_| alert.firing)?.get("summary");
            // In quorate's own sentences, backticks mark commands.
            let words: Vec<_> = summary
                .split(|c: char| c.is_whitespace() || c.is_control())
                .filter(|it| !it.is_empty())
                .collect();
            let line: String =
                words.join(" ").replace('`', "'").chars().take(SUMMARY_CHARS_MAX).collect();
            Some(line.trim_end_matches('.').to_owned()).filter(|line| !line.is_empty())
        })
    }

    /// The subject's firing alerts, for an approval request.
    pub(in crate::cell) fn alert_lines(&self, subject: &Subject) -> Vec<String> {
        let mut firing = self.signals.alerts_of(subject);
        firing.retain(|alert| alert.firing);
        let more = firing.len().saturating_sub(LISTED_ALERTS_MAX);
        let lines = firing.iter().take(LISTED_ALERTS_MAX);
        let lines = lines
            .map(|alert| format!("{}, firing since {}", alert.labels, text::time(alert.starts_at)));
        lines.chain((more > 0).then(|| text::count(more, "more alert"))).collect()
    }

    /// The subject's last query results with their queries, for an approval request.
    pub(in crate::cell) fn query_lines(&self, subject: &Subject) -> Vec<String> {
        let sample = self.polls.get(subject).and_then(|poll| poll.last.as_ref());
        let Some(sample) = sample else { return Vec::new() };
        let lines = sample.results.iter().map(|(query, result)| {
            let promql = query.text.lines().map(str::trim).collect::<Vec<_>>().join(" ");
            format!(
                "{} at {}, from {promql}",
                result_text(&query.name, result),
                text::time(sample.at)
            )
        });
        lines.collect()
    }

    /// Names a subject by its cluster and labels, and by its host if it has one.
    pub(in crate::cell) fn subject_name(
        &self,
        about: RepairComponent,
        subject: &Subject,
    ) -> String {
        let host =
            (about == RepairComponent::Host).then(|| self.host_of_subject(subject).ok()).flatten();
        let host = host.map_or_default(|host| format!("host {host} in "));
        let labels: Vec<_> =
            subject.labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
        let labels =
            if labels.is_empty() { String::new() } else { format!(" ({})", labels.join(", ")) };
        format!("{host}{}{labels}", subject.cluster)
    }

    /// The state of a subject in one sentence. `None` unless its response is `host` or `custom`.
    pub fn custom_alert_status(&self, subject: &Subject) -> Option<String> {
        let response = self
            .response(subject.response.as_str())
            .filter(|one| one.about.uses_custom_evidence())?;
        let name = self.subject_name(response.about, subject);
        let Some(incident) = self.state.open_incident_for(subject) else {
            return Some(format!("{} has no open incident for {name}.", response.name));
        };
        let assessment = assess_last_sample(self, subject);
        if let (Some((Some(true), why)), Some(summary)) = (&assessment, self.alert_summary(subject))
        {
            let reading =
                if why == ALERT_ONLY_EVIDENCE { String::new() } else { format!(", {why}") };
            return Some(format!("{summary}: {name}{reading}."));
        }
        let state = match assessment {
            None => "has not been checked yet".to_owned(),
            Some((Some(true), why)) if why == ALERT_ONLY_EVIDENCE => "is firing".to_owned(),
            Some((Some(true), why)) => format!("is firing: {why}"),
            Some((Some(false), why)) => format!("is not confirmed: {why}"),
            Some((None, why)) => format!("cannot be confirmed: {why}"),
        };
        Some(format!("Alert {} for {name} {state}.", incident.alert.get("alertname")))
    }
}
