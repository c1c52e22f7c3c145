//! The table that shows which alert leads to which repair.

use maud::{Markup, html};

use super::{
    pages::run_form::destruction_badge,
    widgets::{card, percent_encode, table},
};
use crate::editor::RuleTools;
use quorate_domain::rules::{Rules, response::Response};

pub(super) fn repairs_card(rules: &Rules, tools: &dyn RuleTools) -> Markup {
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
                            (editor_link("Playbook", name.as_str())) " "
                            @if let Some(playbook) = rules.playbooks.get(name) { (destruction_badge(playbook)) }
                        }
                    }
                }
            },
        ]
    });
    html! {
        @if !rules.responses.is_empty() { (card("Alerts and repairs", table(["Alerts", "Response", "Playbooks"], rows))) }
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
