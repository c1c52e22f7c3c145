//! Formats an open approval request for the terminal.
//!
//! Every warning is always shown. `--full` adds only the readings of serving members and the commands.

use super::{TextPage, diagnostics::write_diagnostics, loss};
use quorate_domain::run::event::ApprovalSummary;
use quorate_explain::{ApprovalRequestView, RunView, StepView};

/// Writes the facts and warnings that an approver needs in order to decide.
pub(super) fn write_approval_request(
    run: &RunView,
    ask: &ApprovalRequestView,
    full: bool,
    page: &mut TextPage,
) {
    page.heading("Approval request");
    page.optional_field("Action", Some(&run.description).filter(|text| !text.is_empty()));
    for change in &ask.changes {
        page.field("Effect", &change.text);
        let details = change.unquoted_details();
        if full {
            for line in details {
                page.field("", line);
            }
        } else if !details.is_empty() {
            page.field("", "--full lists them all.");
        }
    }
    page.optional_field("Reason", ask.why.as_ref());
    for denial in &ask.earlier_denials {
        page.field("Past denial", denial.describe());
    }
    match &ask.gist {
        Some(gist) => write_request_summary(run, ask, gist, page),
        None => page.optional_field("Survivor", ask.survivor.as_ref().map(ToString::to_string)),
    }
    match &ask.loss {
        Some(expected) if full => loss::write_bounds(expected, page),
        Some(expected) => {
            page.field("Data loss", &expected.text);
            ask.caveats.iter().for_each(|caveat| page.field("", caveat));
        }
        None => {}
    }
    page.optional_field("Alternative", ask.gist.as_ref().and_then(|gist| gist.instead.as_ref()));
    page.optional_field("Duration", ask.takes.as_ref());
    for line in ask.evidence.iter().filter(|_| full || ask.gist.is_none()) {
        page.field("Evidence", line);
    }
    write_diagnostics(&ask.diagnostics, full, page);
}

/// Whether the request already shows this line of a playbook's note.
pub(super) fn shows_note(ask: Option<&ApprovalRequestView>, line: &str) -> bool {
    let gist = ask.and_then(|ask| ask.gist.as_ref());
    gist.is_some_and(|gist| gist.warnings.iter().flat_map(|one| one.lines()).any(|it| it == line))
}

fn write_request_summary(
    run: &RunView,
    ask: &ApprovalRequestView,
    gist: &ApprovalSummary,
    page: &mut TextPage,
) {
    // The page's first lines already state the subject and the readings of a user's own alert.
    if gist.alerts.is_empty() {
        page.optional_field("Subject", gist.subject.as_ref());
        gist.queries.iter().for_each(|query| page.field("Query", query));
    }
    page.optional_field("etcd", Some(&gist.verdict).filter(|verdict| !verdict.is_empty()));
    page.optional_field("Not serving", (!gist.away.is_empty()).then(|| gist.away.join("; ")));
    let mut warnings: Vec<&str> = gist.warnings.iter().map(String::as_str).collect();
    if let Some(survivor) = &ask.survivor {
        let prefix = format!("{survivor}: ");
        let revision = gist.kept.map(|revision| format!(", at revision {revision}"));
        let mut line = vec![format!("{survivor}{}", revision.unwrap_or_default())];
        let own = warnings.extract_if(.., |warning| warning.starts_with(&prefix));
        line.extend(own.map(|warning| warning[prefix.len()..].to_owned()));
        page.field("Survivor", line.join("; "));
    }
    for warning in warnings {
        let is_note = run.steps.iter().filter_map(StepView::note).any(|note| note == warning);
        page.field(if is_note { "Note" } else { "Warning" }, warning);
    }
}
