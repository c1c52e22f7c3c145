//! A cluster's open runs with their locks, and its queue.

use maud::{Markup, Render as _, html};

use crate::ui::{
    pages::ROWS_MAX,
    widgets::{badge, card, link, relative_time, render_labels, table, text_with_code_spans},
};
use quorate_domain::base::time::Time;
use quorate_explain::{ClusterView, OpenRunView, QueueEntryView, describe_locks};

/// Lists every open run, so that each approval request can be reached. Renders nothing if there are none.
pub(crate) fn open_runs_card(cluster: &ClusterView) -> Markup {
    if cluster.run_details.is_empty() {
        return html! {};
    }
    let row = |run: &OpenRunView| {
        [
            html! { (link("runs", run.id, run.playbook.as_str())) " " (render_labels(&run.subject)) },
            badge(&run.state),
            describe_locks(&run.locks).unwrap_or_default().render(),
        ]
    };
    card("Open runs", table(["Playbook", "State", "Locks"], cluster.run_details.iter().map(row)))
}

/// Renders nothing if the queue is empty.
pub(crate) fn queue_card(cluster: &ClusterView, now: Time) -> Markup {
    if cluster.queue.is_empty() {
        return html! {};
    }
    let row = |entry: &QueueEntryView| {
        [
            html! { (entry.position) },
            html! {
                @if let Some(run) = entry.run {
                    (link("runs", run, entry.response.as_str()))
                } @else if let Some(incident) = entry.incident {
                    (link("incidents", incident, entry.response.as_str()))
                }
                " " (render_labels(&entry.subject))
            },
            relative_time(entry.since, now),
            text_with_code_spans(&entry.text),
        ]
    };
    let more = cluster.queue.len().saturating_sub(ROWS_MAX);
    let body = html! {
        (table(["Position", "Repair", "Queued", "Reason"], cluster.queue.iter().take(ROWS_MAX).map(row)))
        @if more > 0 { small { "and " (more) " more" } }
    };
    card("Queue", body)
}
