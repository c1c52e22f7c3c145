//! What of a cluster is or was not well, and what was tried about it.

use super::{Page, at};
use quorate_http::views::{ClusterView, HealthView};

/// Parts that are listed: a zone may have hundreds of nodes, and `-o json` has all.
const LISTED_MAX: usize = 30;

pub(super) fn list(view: &ClusterView, page: &mut Page) {
    if view.health.is_empty() {
        return;
    }
    page.head("health");
    let rows = view.health.iter().take(LISTED_MAX).map(|row| {
        let HealthView { part, node, unhealthy_since, reason, attempts, .. } = row;
        let name = node.as_ref().map_or_else(|| part.clone(), |node| format!("{part} {node}"));
        let time = |time: Option<_>| time.map_or_else(|| "-".to_owned(), at);
        vec![
            name,
            unhealthy_since.map_or_else(|| "well".to_owned(), at),
            attempts.to_string(),
            time(row.last_attempt),
            time(row.last_success),
            reason.clone().unwrap_or_else(|| "-".into()),
        ]
    });
    let rows: Vec<_> = rows.collect();
    page.table(&["PART", "NOT WELL SINCE", "REPAIRS", "LAST", "LAST SUCCESS", "WHY"], &rows);
    let more = view.health.len().saturating_sub(LISTED_MAX);
    if more > 0 {
        page.line(format!("and {more} more; `-o json` lists all"));
    }
}
