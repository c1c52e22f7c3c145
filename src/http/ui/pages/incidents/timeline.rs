//! An incident's duration, its stages and its timeline, all from its report.

use maud::{Markup, html};

use crate::ui::{
    pages::approval::render_changes,
    widgets::{card, format_seconds, text_with_code_spans, text_with_times, timestamp},
};
use quorate_domain::base::text::capitalize;
use quorate_explain::incident_report::IncidentReportView;

/// The duration, a bar of the stages, what failed and what was changed.
pub(crate) fn duration_card(report: &IncidentReportView) -> Markup {
    let stages: Vec<_> =
        report.stages.iter().map(|one| (one, whole_seconds(one.seconds))).collect();
    let total: u64 = stages.iter().map(|(_, seconds)| seconds).sum();
    let starts =
        stages.iter().scan(0, |end, (_, seconds)| Some(std::mem::replace(end, *end + seconds)));
    let label = match report.outcome.as_deref() {
        None => "Open for ",
        Some("recovered") => "Repaired in ",
        Some(_) => "Lasted ",
    };
    html! {
        section #duration .card aria-label="Duration" {
            h2 { (label) (format_seconds(total)) }
            svg aria-hidden="true" viewBox={ "0 0 " (total.max(1)) " 1" } preserveAspectRatio="none" {
                @for ((one, seconds), start) in stages.iter().zip(starts) {
                    rect class={ "stage-" (one.stage) } x=(start) width=(seconds) y="0" height="1" {}
                }
            }
            ul.legend {
                @for (one, seconds) in stages.iter().filter(|(_, seconds)| *seconds > 0) {
                    li class={ "stage-" (one.stage) } title=(one.description) { (capitalize(&one.stage)) ": " (format_seconds(*seconds)) }
                }
            }
            // While the incident is open, the page's heading states the problem.
            @if report.outcome.is_some() { p { (text_with_times(&report.summary.failure)) } }
            @if report.impact.outage_seconds.is_some_and(|seconds| seconds > 0.0) { p { (text_with_times(&report.summary.duration)) } }
            (render_changes(&report.changes))
        }
    }
}

fn whole_seconds(seconds: f64) -> u64 {
    std::time::Duration::try_from_secs_f64(seconds.round()).unwrap_or_default().as_secs()
}

pub(crate) fn timeline_card(report: &IncidentReportView) -> Markup {
    let body = html! {
        ol.timeline {
            @for entry in &report.timeline {
                li.(if entry.by_quorate { "info" } else { "neutral" }) {
                    p.wrap {
                        @if entry.by_quorate && report.has_own_backticks(&entry.text) { (text_with_code_spans(&entry.text)) }
                        @else { (text_with_times(&entry.text)) }
                    }
                    small { (timestamp(entry.at)) }
                }
            }
        }
        @for gap in &report.gaps { small { (gap) } }
    };
    card("Timeline", body)
}
