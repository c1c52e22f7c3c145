//! The parts of a cluster that are unhealthy or have been repaired.

use super::{TextPage, Tone};
use quorate_domain::base::text::time as at;
use quorate_explain::{ClusterView, HealthView};

/// The most rows in the health table. Hundreds of nodes can fail together with their zone, and `-o json` shows them
/// all.
const LISTED_MAX: usize = 30;

pub(super) fn write_health_table(view: &ClusterView, page: &mut TextPage) {
    if view.health.is_empty() {
        return;
    }
    page.heading("Health");
    let rows = view.health.iter().take(LISTED_MAX).map(|row| {
        let HealthView { part, node, unhealthy_since, reason, attempts, .. } = row;
        let name = node.as_ref().map_or_else(|| part.clone(), |node| format!("{part} {node}"));
        let time = |time: Option<_>| time.map_or_else(|| "-".to_owned(), at);
        vec![
            name,
            unhealthy_since.map_or_else(|| "-".to_owned(), at),
            attempts.to_string(),
            time(row.last_attempt),
            time(row.last_success),
            reason.clone().unwrap_or_else(|| "-".into()),
        ]
    });
    let rows: Vec<_> = rows.collect();
    let head = ["PART", "UNHEALTHY SINCE", "ATTEMPTS", "LAST ATTEMPT", "LAST SUCCESS", "REASON"];
    page.table(&head, &rows, |_| Tone::Plain);
    page.note_omitted_items(view.health.len(), LISTED_MAX, "-o json");
}
