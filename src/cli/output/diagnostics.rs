//! The output of an incident's diagnostics.

use super::TextPage;
use quorate_domain::base::text;
use quorate_explain::IncidentDiagnosticView;

/// The most lines of one diagnostic on a default page.
const LINES_MAX: usize = 20;

/// Writes each diagnostic under its own heading.
pub(super) fn write_diagnostics(
    diagnostics: &[IncidentDiagnosticView],
    full: bool,
    page: &mut TextPage,
) {
    let shown = if full { usize::MAX } else { LINES_MAX };
    for one in diagnostics {
        let run = one.run.map_or_default(|run| format!(" ({})", run.short()));
        let (status, at) = (one.status_label(), text::time(one.at));
        page.heading(&format!("Diagnostic {}{run}: {status}, {at}", one.playbook));
        for line in one.output.lines().take(shown) {
            page.line(format!("| {}", line.replace('\t', "    ")));
        }
        page.note_omitted_items(one.output.lines().count(), shown, "--full");
    }
}
