//! An outage, with the incidents that it explains beneath it.

use maud::{Markup, html};

use crate::ui::{
    pages::ROWS_MAX,
    widgets::{badge, card, link, render_labels},
};
use quorate_domain::base::id::IncidentId;
use quorate_explain::{OutageIncidentView, OutageView};

/// The outage's symptoms or nodes. Each one that waits for an operator has a button of its own.
pub(crate) fn incident_list(outage: &OutageView) -> Markup {
    let more = outage.incidents.len().saturating_sub(ROWS_MAX);
    html! {
        ul.rows.symptoms {
            @for one in outage.incidents.iter().take(ROWS_MAX) {
                li.row {
                    div { (link("incidents", one.id, one.response.as_str())) " " (render_labels(&one.subject)) }
                    (badge(&one.state))
                    @if one.needs_operator() { (review_button(one)) }
                }
            }
            @if more > 0 { li.muted { "and " (more) " more. The cluster's page lists every open run." } }
        }
    }
}

fn review_button(incident: &OutageIncidentView) -> Markup {
    let (path, id) = match incident.run {
        Some(run) => (format!("runs/{run}"), run.short()),
        None => (format!("incidents/{}", incident.id), incident.id.short()),
    };
    html! { a.button href={ "/ui/" (path) } aria-label={ "Review " (id) } { "Review" } }
}

/// Names the cause on the page of a symptom. Renders nothing for any other incident.
pub(crate) fn cause_notice(outage: &OutageView, shown: IncidentId) -> Markup {
    html! {
        @if let Some(cause) = outage.cause.filter(|cause| *cause != shown) {
            p #cause .notice.warn {
                "This incident is a symptom of " (link("incidents", cause, cause.short())) ": " (outage.problem)
            }
        }
    }
}

/// The card for the page of one of the outage's incidents.
pub(crate) fn outage_card(outage: &OutageView) -> Markup {
    let title = if outage.cause.is_some() { "Symptoms" } else { "Alerted together" };
    card(title, html! { p { (outage.problem) } (incident_list(outage)) })
}
