//! The output of an incident's diagnostics. It comes from outside, so it is shown only as text.

use maud::{Markup, html};

use crate::ui::widgets::{link, timestamp};
use quorate_explain::IncidentDiagnosticView;

pub(crate) fn render_diagnostics(diagnostics: &[IncidentDiagnosticView]) -> Markup {
    html! {
        @for one in diagnostics {
            div {
                p {
                    strong { "Diagnostic " (one.playbook) } ": " (one.status_label()) ", " (timestamp(one.at))
                    @if let Some(run) = one.run { " (" (link("runs", run, run.short())) ")" }
                }
                @if !one.output.is_empty() { pre.output tabindex="0" { (one.output) } }
            }
        }
    }
}
