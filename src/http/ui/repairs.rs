//! The table that shows which alert leads to which repair.

use std::collections::BTreeSet;

use maud::{Markup, html};

use super::{
    pages::run_form::destruction_badge,
    widgets::{badge, card, percent_encode, table},
};
use crate::editor::RuleTools;
use quorate_domain::{
    cell::Cell,
    rules::{Rules, response::Response},
};
use quorate_explain::PolicyView;

/// With a cluster, it has that cluster's responses, and says how each repair starts there.
pub(super) fn repairs_card(rules: &Rules, cell: Option<&Cell>, tools: &dyn RuleTools) -> Markup {
    let (rules, policy) =
        (cell.map_or(rules, |cell| &cell.setup.rules), cell.map(PolicyView::for_cell));
    let policy_badges = |response: &Response, playbook: &str| {
        let rows = policy.iter().flat_map(|policy| &policy.repairs);
        let rows = rows.filter(|it| {
            it.playbook == playbook && it.started_by.iter().any(|by| by == response.name.as_str())
        });
        let modes: BTreeSet<_> = rows.map(|row| row.runs.as_str()).collect();
        html! {
            @for mode in &modes { (badge(mode)) " " }
            @if modes.is_empty() && policy.is_some() { (badge("not_available")) " " }
        }
    };
    let editor_link = |kind: &str, name: &str| {
        html! {
            @match tools.file_of(kind, name) {
                Some(file) => a href={ "/ui/playbooks?file=" (percent_encode(file)) } { (name) },
                None => (name),
            }
        }
    };
    let rows = rules.responses.values().map(|response| {
        let mut ladder: Vec<_> = response.ladder.iter().map(|rung| &rung.playbook).collect();
        ladder.dedup();
        [
            html! { div.labels { @for alert in alert_names(response) { code { (alert) } } } },
            html! { (editor_link("Response", response.name.as_str())) small { (response.description) } },
            html! {
                ol {
                    @for name in ladder {
                        li {
                            (editor_link("Playbook", name.as_str())) " " (policy_badges(response, name.as_str()))
                            @if let Some(playbook) = rules.playbooks.get(name) { (destruction_badge(playbook)) }
                        }
                    }
                }
            },
        ]
    });
    html! {
        @if !rules.responses.is_empty() { (card("Alerts and repairs", html! {
                @if let Some(cell) = cell {
                    form.filters {
                        label { "Policy of the cluster" input name="cluster" value=(cell.name()) required; }
                        button { "Show" }
                    }
                }
                (table(["Alerts", "Response", "Playbooks"], rows))
            })) }
    }
}

/// The names or patterns of the alerts that a response matches, or the whole selector if it names no alert.
fn alert_names(response: &Response) -> Vec<String> {
    let mut names = Vec::new();
    for matchers in response.signals.values().flatten() {
        let mut tuples = matchers.as_tuples();
        match tuples.find(|(label, _, _, is_negated)| *label == "alertname" && !is_negated) {
            Some((_, pattern, true, _)) if !pattern.contains('(') => {
                names.extend(pattern.split('|').map(str::to_owned));
            }
            Some((_, name, ..)) => names.push(name.to_owned()),
            None => names.push(matchers.to_string()),
        }
    }
    names.sort();
    names.dedup();
    names
}
