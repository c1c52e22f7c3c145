//! The API servers and nodes of a cluster: how many are ready, why the others are not, and their problems.

use super::{TextPage, Tone};
use crate::cli::lists::or_empty_cell;
use quorate_domain::base::text::{self, time as at};
use quorate_explain::{ApiServersView, ClusterView, NodeProblemView, NodeView};

/// The most nodes that are listed. A cluster may have thousands, and `-o json` shows them all.
const LISTED_MAX: usize = 30;
/// The node verdicts, in the order in which their counts are shown.
const VERDICTS: [&str; 5] = ["ready", "not_ready", "unreachable", "excluded", "unknown"];

/// Writes the "API servers" and "Nodes" fields, which appear beside the verdict on etcd.
pub(super) fn write_summary_fields(view: &ClusterView, page: &mut TextPage) {
    let Some(ApiServersView { verdict, reason, servers }) = &view.api else { return };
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
    let with_problems = view.nodes.values().filter(|node| node.has_problems()).count();
    if with_problems > 0 {
        page.field("", format!("{} with problems", text::count(with_problems, "node")));
    }
    page.optional_field("", view.nodes_reason.as_ref());
}

/// Nodes that are not ready, one by one.
pub(super) fn write_unready_nodes(view: &ClusterView, page: &mut TextPage) {
    let all = view.nodes.iter().filter(|(_, node)| node.verdict != "ready");
    let rows = all.clone().take(LISTED_MAX).map(|(name, node)| {
        let host = or_empty_cell(node.host.as_ref());
        let why = match &node.power {
            Some(power) => format!("{}; power: {}", node.why, power.describe()),
            None => node.why.clone(),
        };
        vec![name.to_string(), node.verdict.clone(), at(node.since), host, why]
    });
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        return;
    }
    page.heading("Nodes that are not ready");
    page.table(&["NODE", "VERDICT", "SINCE", "HOST", "REASON"], &rows, |_| Tone::Plain);
    page.note_omitted_items(all.count(), LISTED_MAX, "-o json");
}

/// Nodes with problems, whether they are ready or not. Each problem has a row.
pub(super) fn write_problem_nodes(view: &ClusterView, page: &mut TextPage) {
    let all = view.nodes.iter().filter(|(_, node)| node.has_problems());
    let mut rows = Vec::new();
    for (name, node) in all.clone().take(LISTED_MAX) {
        for problem in &node.problems {
            let (verdict, remedy) = (node.verdict.clone(), problem.remedy.clone());
            rows.push(vec![name.to_string(), verdict, remedy, format_problem(node, problem)]);
        }
    }
    if rows.is_empty() {
        return;
    }
    page.heading("Nodes with problems");
    page.table(&["NODE", "VERDICT", "REMEDY", "PROBLEM"], &rows, |_| Tone::Plain);
    page.note_omitted_items(all.count(), LISTED_MAX, "-o json");
}

/// Writes one node's power state and problems, if it has any.
pub(super) fn write_node_fields(node: &NodeView, page: &mut TextPage) {
    if let Some(power) = node.relevant_power() {
        page.field("Power", power.describe());
    }
    for problem in &node.problems {
        page.field(
            "Problem",
            format!("{}; remedy: {}", format_problem(node, problem), problem.remedy),
        );
    }
}

fn format_problem(node: &NodeView, problem: &NodeProblemView) -> String {
    let Some(condition) = node.condition_of(problem) else { return problem.condition.clone() };
    let reason = if condition.reason.is_empty() {
        String::new()
    } else {
        format!(" ({})", condition.reason)
    };
    let since = condition.since.map_or_default(|since| format!(" since {}", at(since)));
    format!("{} is {}{reason}{since}", condition.name, condition.status)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const SINCE: &str = "2026-11-21T03:33:52Z";

    /// The fields of a node that has `more` beside the required JSON fields.
    fn node_fields(verdict: &str, more: &Value) -> String {
        let mut node = json!({
            "verdict": verdict, "why": "", "since": SINCE,
            "cordoned": false, "deleting": false, "control_plane": false, "conditions": [], "problems": [],
        });
        node.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let mut page = TextPage::new();
        write_node_fields(&serde_json::from_value(node).unwrap(), &mut page);
        page.text
    }

    #[test]
    fn node_without_problems_adds_no_fields() {
        assert_eq!(node_fields("unreachable", &json!({})), "");
    }

    #[test]
    fn problem_shows_reason_and_start() {
        let more = json!({
            "conditions": [{"type": "KernelDeadlock", "status": "True", "reason": "DockerHung", "since": SINCE}],
            "problems": [
                {"condition": "KernelDeadlock", "remedy": "reboot"},
                {"condition": "ReadinessFlapping", "remedy": "reboot"},
            ],
        });
        let expected = [
            format!(
                "  Problem      KernelDeadlock is True (DockerHung) since {SINCE}; remedy: reboot"
            ),
            "  Problem      ReadinessFlapping; remedy: reboot".to_owned(),
        ];
        assert_eq!(node_fields("ready", &more).lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn unknown_power_shows_its_cause() {
        let more = json!({"power": {"state": null, "error": "timed out", "at": SINCE}});
        assert_eq!(node_fields("unreachable", &more), "  Power        unknown (timed out)\n");
    }

    #[test]
    fn ready_node_hides_stale_power() {
        let more = json!({"power": {"state": "off", "error": null, "at": SINCE}});
        assert_eq!(node_fields("unreachable", &more), "  Power        off\n");
        assert_eq!(node_fields("ready", &more), "");
    }
}
