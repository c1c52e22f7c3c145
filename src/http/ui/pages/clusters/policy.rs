//! The card that says how each repair of a cluster starts.

use maud::{Markup, html};

use crate::ui::widgets::{badge, card, table, text_with_code_spans};
use quorate_domain::base::text;
use quorate_explain::PolicyView;

pub(crate) fn policy_card(view: &PolicyView) -> Markup {
    if view.repairs.is_empty() {
        return html! {};
    }
    let rows = view.repairs.iter().map(|row| {
        [
            html! { strong { (row.playbook) } small { (view.scope_of(row)) } },
            html! { (badge(&row.runs)) @if let Some(case) = &row.asks_if { small { "Asks if " (text_with_code_spans(case)) } } },
            text_with_code_spans(&row.decided_by),
        ]
    });
    let automatic = view.repairs.iter().filter(|row| row.runs == "automatic");
    let mut automatic: Vec<_> = automatic.map(|row| &row.playbook).collect();
    automatic.dedup();
    let body = html! {
        p { @if automatic.is_empty() { "No repair is automatic." } @else { "Can run unattended: " (text::list(automatic)) "." } }
        details {
            summary { "Every repair" }
            (table(["Repair", "Runs", "Decided by"], rows))
            small { (text_with_code_spans(PolicyView::NOTE)) }
        }
    };
    card("Policy", body)
}
