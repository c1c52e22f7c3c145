//! Approval requests that can be decided together. The form lists each with its digest, and does not change while its
//! dialog is open, so a decision covers exactly what was shown.

use maud::{Markup, html};

use crate::{
    auth::identity::CallerIdentity,
    ui::{
        commands::{controls_for_role, dialog, dialog_button, reason_field, snooze_field},
        widgets::{card, link, text_with_code_spans},
    },
};
use quorate_domain::{base::text, rules::response::Role};
use quorate_explain::RequestGroupView;

pub(crate) fn request_groups_card(
    identity: &CallerIdentity,
    groups: &[RequestGroupView],
) -> Markup {
    if groups.is_empty() {
        return html! {};
    }
    let body = html! {
        @for group in groups {
            @let label = format!("Decide on {}", group.playbook);
            div id={ "requests-" (group.playbook) } {
                p { strong { (text::count(group.total, "request")) " for " (group.playbook) ". " } (group.description) }
                div.actions {
                    (controls_for_role(identity, Role::Operator, "decide", html! { (dialog_button(&label)) (dialog(&label, group_form(group))) }))
                }
            }
        }
    };
    card("Decide together", body)
}

fn group_form(group: &RequestGroupView) -> Markup {
    html! {
        form method="dialog" data-requests {
            p { (group.description) }
            @for request in &group.requests {
                label.check {
                    input type="checkbox" checked data-run=(request.run) data-digest=(request.digest);
                    span {
                        (request.problem) " " (link("runs", request.run, request.run.short()))
                        @for note in &request.notes { small { (text_with_code_spans(note)) } }
                    }
                }
            }
            @if group.total > group.requests.len() { p.muted { (group.total - group.requests.len()) " more follow once these are decided." } }
            (reason_field())
            (snooze_field())
            div.actions {
                button.primary type="button" data-command="approve" { "Approve selected" }
                button type="button" data-command="deny" { "Deny selected" }
                button type="button" data-closes { "Cancel" }
            }
        }
    }
}
