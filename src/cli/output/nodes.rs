//! The API servers and nodes of a cluster: how many are ready, and why the others are not.

use super::{Page, Tone};
use crate::cli::lists::or_none;
use quorate_domain::base::text::time as at;
use quorate_http::views::{ApiView, ClusterView};

/// Nodes that are listed: a cluster may have thousands, and `-o json` has all.
const LISTED_MAX: usize = 30;
/// In the order in which they are of interest.
const VERDICTS: [&str; 5] = ["ready", "not_ready", "unreachable", "excluded", "unknown"];

/// The lines beside the verdict on etcd.
pub(super) fn fields(view: &ClusterView, page: &mut Page) {
    let Some(ApiView { verdict, reason, servers }) = &view.api else { return };
    page.field("API servers", format!("{verdict}: {reason}"));
    for server in servers.iter().filter(|server| server.ready != Some(true)) {
        page.field("", &server.why);
    }
    let counts = VERDICTS.iter().filter_map(|verdict| {
        let count = view.node_counts.get(*verdict)?;
        Some(format!("{count} {}", verdict.replace('_', " ")))
    });
    let counts: Vec<String> = counts.collect();
    page.field("Nodes", if counts.is_empty() { "not read yet".into() } else { counts.join(", ") });
    page.maybe("", view.nodes_reason.as_ref());
}

/// Nodes that are not ready, one by one.
pub(super) fn list(view: &ClusterView, page: &mut Page) {
    let all = view.nodes.iter().filter(|(_, node)| node.verdict != "ready");
    let rows = all.clone().take(LISTED_MAX).map(|(name, node)| {
        let host = or_none(node.host.as_ref());
        vec![name.to_string(), node.verdict.clone(), at(node.since), host, node.why.clone()]
    });
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        return;
    }
    page.head("Nodes that are not ready");
    page.table(&["NODE", "VERDICT", "SINCE", "HOST", "REASON"], &rows, |_| Tone::Plain);
    page.omitted(all.count(), LISTED_MAX, "-o json");
}
