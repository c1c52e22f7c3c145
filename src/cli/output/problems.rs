//! A cluster's current problems, and `why` for a cluster or node whose problem has no incident or run.

use super::{TextPage, Tone, cluster, health, nodes, repairs, write_next_steps};
use quorate_domain::{base::text, cell::problems::Command, rules::response::Impact};
use quorate_explain::{ClusterView, NextStepView, ProblemView, advice};

/// The most problems that are listed. `-o json` shows them all.
const LISTED_MAX: usize = 30;

fn tone(problem: &ProblemView) -> Tone {
    if problem.has_impact(Impact::Outage) { Tone::Bad } else { Tone::Attention }
}

/// The problem with its impact and start, as one line.
fn describe(problem: &ProblemView) -> String {
    let impact = text::capitalize(&problem.impact.replace('_', " "));
    let since = problem.since.map(|since| format!(" since {}", text::time(since)));
    format!("{impact}{}: {}", since.unwrap_or_default(), problem.summary)
}

/// Writes every problem, each followed by its next steps.
pub(super) fn write_problems(view: &ClusterView, page: &mut TextPage) {
    if view.problems.is_empty() {
        return;
    }
    page.heading("Problems");
    for problem in view.problems.iter().take(LISTED_MAX) {
        page.toned_line(tone(problem), describe(problem));
        for step in &problem.next {
            page.step("    ", step);
        }
    }
    page.note_omitted_items(view.problems_total, LISTED_MAX, "-o json");
}

pub(in crate::cli) fn render_cluster_problems(view: &ClusterView, full: bool) -> String {
    let (mut page, name) = (TextPage::new(), &view.name);
    let problems: Vec<_> = view.problems.iter().collect();
    let urgent = problems.first().filter(|first| !first.has_impact(Impact::Upkeep));
    let steps = if let Some(first) = urgent {
        page.status_line(tone(first), &describe(first));
        advice::for_problems(view, &problems)
    } else {
        let status = match view.verdict.as_str() {
            _ if !view.has_etcd() => format!("{} There is no incident.", view.reason),
            "healthy" => format!("etcd in {name} is healthy, and there is no incident."),
            verdict => {
                format!("etcd in {name} has the verdict `{verdict}`, and there is no incident.")
            }
        };
        page.status_line(if problems.is_empty() { Tone::Good } else { Tone::Attention }, &status);
        advice::for_unstated_problems(view, &problems)
    };
    let idle = match view.run {
        Some(run) => NextStepView::with("A run is open. See its status", Command::ReviewRun(run)),
        None => advice::idle_cluster_step(view),
    };
    write_next_steps(&steps, &idle, &[], full, &mut page);
    repairs::write_request_groups(view, &mut page);
    page.heading("Evidence");
    cluster::write_fields(view, &mut page);
    repairs::write_open_runs(view, "Open runs", |_| true, &mut page);
    nodes::write_problem_nodes(view, &mut page);
    if full {
        cluster::write_members(view, &mut page);
        nodes::write_unready_nodes(view, &mut page);
        health::write_health_table(view, &mut page);
    }
    page.text
}

pub(in crate::cli) fn render_node_problems(view: &ClusterView, name: &str, full: bool) -> String {
    let mut page = TextPage::new();
    let Some(node) = view.nodes.get(name) else { return page.text };
    // The cluster's own problems can explain the node's state, or hold its repair back.
    let (own, others): (Vec<_>, Vec<_>) =
        view.problems.iter().partition(|one| one.is_about_node(name));
    let others = others.into_iter().filter(|one| one.subject.is_empty());
    let steps = if let Some(first) = own.first() {
        page.status_line(tone(first), &describe(first));
        advice::for_problems(view, &own.iter().copied().chain(others).collect::<Vec<_>>())
    } else {
        let (tone, verdict) = (
            if node.verdict == "ready" { Tone::Good } else { Tone::Attention },
            node.verdict.replace('_', " "),
        );
        page.status_line(
            tone,
            &format!("Node {name} in {} is {verdict} ({}).", view.name, node.why),
        );
        advice::for_unstated_problems(view, &others.collect::<Vec<_>>())
    };
    write_next_steps(&steps, &advice::idle_cluster_step(view), &[], full, &mut page);
    page.heading("Evidence");
    page.field("Node", format!("{} since {}: {}", node.verdict, text::time(node.since), node.why));
    page.optional_field("Host", node.host.as_ref().map(ToString::to_string));
    nodes::write_node_fields(node, &mut page);
    nodes::write_summary_fields(view, &mut page);
    page.text
}
