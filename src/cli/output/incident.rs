//! An incident with its timeline.

use super::{TextPage, diagnostics::write_diagnostics, format_labels};
use quorate_domain::{
    base::{id::IncidentId, text::time},
    run::event::Outcome,
};
use quorate_explain::{IncidentView, status};

/// The most symptoms that are listed.
const SYMPTOMS_MAX: usize = 10;

pub(in crate::cli) fn render_incident(view: &IncidentView) -> String {
    let mut page = TextPage::new();
    page.heading(&format!("Incident {}", view.id.short()));
    write_fields(view, &mut page);
    write_diagnostics(&view.diagnostics, true, &mut page);
    page.heading("Timeline");
    for line in &view.timeline {
        page.line(format!("{}  {}", time(line.at), line.text));
    }
    page.text
}

pub(super) fn write_fields(view: &IncidentView, page: &mut TextPage) {
    page.field("Cluster", view.cluster.to_string());
    if !view.subject.is_empty() {
        page.field("Subject", format_labels(&view.subject));
    }
    page.field("Response", view.response.to_string());
    page.optional_field("Symptom of", view.cause.map(IncidentId::short));
    for symptom in view.symptoms.iter().take(SYMPTOMS_MAX) {
        page.field("Symptom", symptom.short());
    }
    page.note_omitted_items(view.symptoms.len(), SYMPTOMS_MAX, "-o json");
    let outcome = view.outcome.as_ref().map_or_default(|outcome| format!(" ({outcome})"));
    page.field("Phase", format!("{}{outcome}", view.phase));
    let cause = if view.alert.is_empty() { "a probe".into() } else { format_labels(&view.alert) };
    page.field("Opened", format!("{} by {cause}", time(view.opened_at)));
    page.optional_field("Confirmed", view.confirmed_at.map(time));
    page.optional_field("Closed", view.closed_at.map(time));
    for signal in &view.signals {
        let (firing, silenced, resolved) = (signal.firing, signal.silenced, signal.resolved);
        let text =
            format!("{}: {firing} firing, {silenced} silenced, {resolved} resolved", signal.name);
        page.field("Signal", text);
    }
    if let Some(decision) = &view.decision {
        page.optional_field(
            "Decision",
            status::current_decision_status(view).map(|it| it.to_string()),
        );
        page.optional_field("Decided", decision.at.map(time));
    }
    for run in &view.runs {
        let outcome = run.outcome.as_deref().map_or("open", Outcome::display_name);
        page.field("Run", format!("{} {}: {outcome}", run.id.short(), run.playbook));
    }
}
