//! An incident's timeline.
//!
//! The lines come from `Incident::apply`. They contain codes, which the API and the CLI keep and this page puts in words.

use maud::{Markup, html};

use crate::{
    ui::widgets::{card, link, text_with_code_spans, timestamp},
    views::{
        IncidentView, WhyView,
        incident_report::{describe_outcome, describe_run_outcome},
        status::decision_label,
    },
};
use quorate_domain::{
    base::text::{capitalize, sentence},
    incident::IncidentOutcome,
    run::event::Outcome,
};

/// Merges the incident's own entries with the losses of its runs.
pub(super) fn timeline_card(why: &WhyView, incident: &IncidentView) -> Markup {
    let diagnostics = incident.diagnostics.iter().filter_map(|one| one.run);
    let runs: Vec<_> = incident.runs.iter().map(|run| run.id).chain(diagnostics).collect();
    let mut entries = Vec::new();
    for line in &incident.timeline {
        let run = runs.iter().find_map(|id| Some((*id, line.text.strip_prefix(&id.short())?)));
        entries.push(match run {
            Some((id, rest)) => {
                let event = run_event_in_words(rest.trim_start());
                (line.at, "info", html! { p { (link("runs", id, id.short())) " " (event) } })
            }
            None => (line.at, "neutral", render_entry(&line.text)),
        });
    }
    for loss in why.losses.iter().filter(|loss| loss.state != "none") {
        let text =
            html! { p { (link("losses", loss.id, "Possible data loss")) ": " (loss.bounds.text) } };
        entries.push((loss.at, "bad", text));
        if let Some(ack) = &loss.acknowledged {
            entries.push((
                ack.at,
                "ok",
                html! { p { "Loss acknowledged by " (ack.by) ": " (ack.reason) } },
            ));
        }
    }
    entries.sort_by_key(|(at, ..)| *at);
    let body = html! { ol.timeline { @for (at, tone, text) in entries { li.(tone) { (text) small { (timestamp(at)) } } } } };
    card("Timeline", body)
}

/// Describes an event that is only the code of a run's outcome. Any other, such as an approval, stays as it is.
fn run_event_in_words(event: &str) -> &str {
    let is_outcome = Outcome::ALL.into_iter().any(|outcome| outcome.label() == event);
    if is_outcome { describe_run_outcome(event) } else { event }
}

fn render_entry(line: &str) -> Markup {
    if let Some((title, detail)) = explain(line) {
        return html! { p.message { strong { (title) } } p { (text_with_code_spans(&detail)) } };
    }
    if let Some((name, outcome)) = line.rsplit_once(' ').filter(|_| line.starts_with("diagnostic "))
    {
        return html! { p.message { (name) " " (run_event_in_words(outcome)) } };
    }
    html! { p.message { (line) } }
}

/// Splits a line into a title and an explanation, both without codes. Returns `None` if it has only one part.
fn explain(line: &str) -> Option<(&str, String)> {
    // An alert's labels may contain a colon.
    let (kind, detail) = line.split_once(": ").filter(|(kind, _)| !kind.contains('{'))?;
    let action = kind.split_once(" (").map_or(kind, |(action, _)| action);
    if let Some(label) = decision_label(action) {
        return Some((label, detail.to_owned()));
    }
    let (code, reason) = detail.split_once(": ").unwrap_or((detail, ""));
    Some(match kind {
        // The line of a user's own alert has no verdict.
        "confirmed" if code.contains(' ') => (kind, detail.to_owned()),
        "confirmed" => (kind, reason.to_owned()),
        "no longer confirmed" => (kind, "Probes no longer confirmed the fault.".to_owned()),
        "closed" => {
            let outcome = IncidentOutcome::ALL.into_iter().find(|one| one.label() == code)?;
            let words = format!("{} {}", describe_outcome(outcome), capitalize(&sentence(reason)));
            (kind, words.trim_end().to_owned())
        }
        // The detail is the rule's expression.
        _ if kind.starts_with("quarantine ended") && detail.ends_with(" holds") => {
            (kind, "The response's condition for ending it was met.".to_owned())
        }
        _ => (kind, detail.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_become_words() {
        for (line, title, detail) in [
            ("wait (grace): It lasts: 1m.", "Waiting", "It lasts: 1m."),
            ("ask (loss_open): Review it.", "Operator needed", "Review it."),
            ("run: No guard blocks it.", "Ready to repair", "No guard blocks it."),
            ("confirmed: leaderless_alive: no leader", "confirmed", "no leader"),
            ("confirmed: depth = 500", "confirmed", "depth = 500"),
            ("closed: recovered", "closed", "The fault was repaired."),
            ("closed: deleted: it is gone", "closed", "Its node was deleted. It is gone."),
            ("outage began: It failed.", "outage began", "It failed."),
        ] {
            assert_eq!(explain(line), Some((title, detail.to_owned())));
        }
        assert_eq!(run_event_in_words("parked"), "was abandoned");
        assert!(render_entry("diagnostic logs undone").0.contains("logs failed"));
    }

    #[test]
    fn decisions_name_buttons() {
        let entry = render_entry("skip (paused): Use `quorate unpause` to resume repairs.").0;
        assert!(entry.contains("Select <strong>Unpause repairs</strong>"), "{entry}");
    }

    #[test]
    fn labels_and_reasons_stay_unchanged() {
        assert_eq!(explain("opened by {note=\"wait (grace): x\"}"), None);
        assert_eq!(run_event_in_words("denied by ann: parked"), "denied by ann: parked");
    }
}
