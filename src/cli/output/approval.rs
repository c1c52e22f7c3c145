//! Formats an open approval request for the terminal.
//!
//! Every warning is always shown. `--full` adds only the readings of serving members and the commands.

use super::{TextPage, diagnostics::write_diagnostics, loss};

use quorate_explain::{ApprovalRequestView, FactKind, RequestFact, RunView, StepView};

/// Writes the facts and warnings that an approver needs in order to decide.
pub(super) fn write_approval_request(
    run: &RunView,
    ask: &ApprovalRequestView,
    full: bool,
    page: &mut TextPage,
) {
    page.heading("Approval request");
    page.optional_field("Action", Some(&run.description).filter(|text| !text.is_empty()));
    for RequestFact { kind, text, details } in ask.facts() {
        let is_note = run.steps.iter().filter_map(StepView::note).any(|note| note == text);
        match ask.loss.as_ref().filter(|_| full && kind == FactKind::DataLoss) {
            Some(expected) => loss::write_bounds(expected, page),
            None if kind == FactKind::Effect && !full => {
                page.field(kind.label(), text);
                page.optional_field("", details.first().map(|_| "--full lists them all."));
            }
            None => {
                page.field(if is_note { "Note" } else { kind.label() }, text);
                for line in details {
                    page.field("", line);
                }
            }
        }
    }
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
