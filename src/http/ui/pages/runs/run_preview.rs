//! The preview of a manual run, and the form that starts it with the previewed parameters.

use std::collections::BTreeMap;

use maud::{Markup, html};
use serde_json::Value as Json;

use crate::{
    auth::identity::CallerIdentity,
    ui::{
        commands::{controls_for_role, reason_field},
        pages::{command_list::render_command_phases, non_empty},
        widgets::{card, definition_entry, text_with_code_spans, text_with_times},
    },
};
use quorate_domain::{base::text::sentence, incident::reason::Reason, rules::response::Role};
use quorate_explain::PlanView;

/// The guards that `quorate run --override` accepts, each with the effect of overriding it.
const OVERRIDES: [(Reason, &str); 7] = [
    (Reason::Paused, "Run although repairs are paused"),
    (Reason::Maintenance, "Run during a maintenance window, or on a cordoned node"),
    (Reason::Cooldown, "Run soon after a successful repair"),
    (Reason::Tolerance, "Run before the failure has lasted long enough"),
    (Reason::Approval, "Run soon after a denied or expired request"),
    (Reason::Backoff, "Run soon after a failed attempt"),
    (Reason::Attempts, "Run although no attempts are left"),
];

pub(crate) fn render(
    identity: &CallerIdentity,
    plan: &PlanView,
    params: &BTreeMap<String, Json>,
) -> Markup {
    let body = html! {
        (render_verdict(plan))
        (render_facts(plan))
        ol.timeline {
            @for phase in &plan.phases {
                @if phase.point_of_no_return { li.no-return { "Point of no return" } }
                li.neutral { (phase.title) }
            }
        }
        @if !plan.command_phases.is_empty() { details { summary { "Commands" } (render_command_phases(&plan.command_phases)) } }
        (controls_for_role(identity, Role::Operator, "start a playbook", render_start_form(plan, params)))
    };
    card("Preview", body)
}

fn render_verdict(plan: &PlanView) -> Markup {
    let (tone, verdict, cause) = match (plan.decision.action.as_str(), plan.failure.as_deref()) {
        ("run", None) => ("ok", "can run now", ""),
        ("run", Some(failure)) => ("bad", "would fail", failure),
        _ if !plan.overrides.is_empty() => {
            ("warn", "starts only with an override", plan.decision.text.as_str())
        }
        _ => ("warn", "is blocked", plan.decision.text.as_str()),
    };
    html! {
        div.notice.(tone) {
            strong { (plan.playbook) " " (verdict) "." }
            p { (text_with_code_spans(&sentence(cause))) }
        }
    }
}

fn render_facts(plan: &PlanView) -> Markup {
    let guards = plan.explanation.iter().flat_map(|explanation| &explanation.beside);
    let warnings: Vec<_> =
        guards.filter(|guard| guard.result != "pass").map(|guard| sentence(&guard.text)).collect();

    let loss = plan.loss.as_ref().map(|bounds| text_with_times(&bounds.text));
    let loss = loss.unwrap_or_else(|| html! { "Unknown until a survivor is chosen" });
    html! {
        dl.facts {
            (definition_entry("Cluster", non_empty(&plan.problem)))
            (definition_entry("Destroys", Some(plan.describe_destruction())))
            @if plan.destroys == "data" {
                (definition_entry("Survivor", Some(plan.survivor.as_deref().unwrap_or("Not known yet"))))
                (definition_entry("Data loss", Some(loss)))
            }
            @if !warnings.is_empty() {
                dt { "Other guards" }
                dd { @for warning in &warnings { p { (text_with_code_spans(warning)) } } }
            }
        }
    }
}

/// The form has no submit button, so that Enter starts nothing.
fn render_start_form(plan: &PlanView, params: &BTreeMap<String, Json>) -> Markup {
    let encoded = serde_json::json!(params).to_string();
    html! {
        p #preview-outdated .notice.warn role="status" hidden { "The parameters have changed. Select Preview again." }
        form #start method="dialog" {
            fieldset {
                input type="hidden" name="playbook" value=(plan.playbook);
                input type="hidden" name="cluster" value=(plan.cluster);
                input type="hidden" name="params" value=(encoded) data-json;
                (reason_field())
                details open[!plan.overrides.is_empty()] {
                    summary { "Override guards" }
                    @for (guard, effect) in OVERRIDES {
                        @let is_needed = plan.overrides.iter().any(|it| it == guard.label());
                        label.check {
                            input type="checkbox" name="override" value=(guard.label()) required[is_needed] data-list;
                            span { (effect) " " @if is_needed { span.badge.warn { "Needed" } } }
                        }
                    }
                }
                div.actions {
                    button.(if plan.destroys == "nothing" { "primary" } else { "danger" })
                        type="button" data-command="/api/v1/runs" data-shows-run { "Start" }
                }
            }
        }
    }
}
