//! `plan`: whether a playbook could run now, and what it would do.

use std::collections::BTreeSet;

use super::{TextPage, Tone, cluster, commands::write_commands, loss, phases, write_next_steps};
use quorate_domain::{
    base::text::sentence,
    cell::plan::prediction::{EvaluatedCondition, StepPrediction},
};
use quorate_explain::{GuardView, NextStepView, PlanExplanation, PlanView};

pub(in crate::cli) fn render_plan(view: &PlanView, full: bool) -> String {
    let mut page = TextPage::new();
    let PlanView { playbook, cluster, decision, .. } = view;
    let reason = decision.reason.as_deref().unwrap_or_default();
    let start = |text: String| NextStepView {
        command: Some(view.start.clone()),
        ..NextStepView::say(text)
    };
    let blocked = format!("is blocked ({reason})");
    let (tone, verdict, next) = match (decision.action.as_str(), &view.failure) {
        ("run", Some(why)) => (Tone::Attention, "would fail", NextStepView::say(sentence(why))),
        ("run", None) => (Tone::Good, "can run now", start("To start it".into())),
        _ if view.overrides.is_empty() => {
            (Tone::Attention, &*blocked, NextStepView::say(sentence(&decision.text)))
        }
        _ => (
            Tone::Attention,
            &*blocked,
            start(format!("{} To start it anyway", sentence(&decision.text))),
        ),
    };
    page.status_line(
        tone,
        &format!("Plan: {playbook} in {cluster} {verdict}. Nothing was changed."),
    );
    page.status_line(Tone::Plain, &view.problem);
    write_next_steps(&[], &next, &[], full, &mut page);
    page.heading("Evidence");
    write_fields(view, full, &mut page);
    page.heading("Phases");
    phases::write_phases(&view.phases, None, &mut page);
    if let Some(evidence) = view.evidence.as_ref().filter(|_| full) {
        cluster::write_members(evidence, &mut page);
    }
    if let Some(explanation) = &view.explanation {
        write_explanation(explanation, &mut page);
    } else {
        write_commands("Commands", &view.command_phases, full, &mut page);
    }
    page.text
}

fn write_fields(view: &PlanView, full: bool, page: &mut TextPage) {
    page.optional_field("Action", Some(&view.description).filter(|text| !text.is_empty()));
    let params: Vec<_> =
        view.params.iter().map(|(name, value)| format!("{name}={value}")).collect();
    page.optional_field("Parameters", (!params.is_empty()).then(|| params.join(", ")));
    page.field("Destroys", view.describe_destruction());
    page.optional_field(
        "etcd",
        view.evidence.as_ref().map(|it| format!("{}: {}", it.verdict, it.reason)),
    );
    if view.destroys == "data" {
        page.field("Survivor", view.survivor.as_deref().unwrap_or("not known yet"));
        match &view.loss {
            Some(expected) if full => loss::write_bounds(expected, page),
            Some(expected) => page.field("Data loss", &expected.text),
            None => page.field("Data loss", "unknown until a survivor is chosen"),
        }
    }
}

fn write_explanation(explanation: &PlanExplanation, page: &mut TextPage) {
    page.heading("Steps, as predicted from the last probe");
    page.line(
        "`open`: known only during the run. `for now`: an earlier step may change the result.",
    );
    let mut phase = None;
    for step in &explanation.steps {
        if let Some(title) =
            step.phase.as_ref().filter(|title| phase.replace(*title) != Some(*title))
        {
            page.line(format!("## {title}"));
        }
        write_predicted_step(step, page);
    }
    page.heading("Guards, in order of evaluation");
    write_guards(&explanation.guards, page);
    if !explanation.beside.is_empty() {
        page.heading("Guards that apply only to automatic runs");
        write_guards(&explanation.beside, page);
    }
}

fn write_predicted_step(step: &StepPrediction, page: &mut TextPage) {
    let indent = "  ".repeat(step.depth);
    let last = if step.irreversible { " (point of no return)" } else { "" };
    page.line(format!("{:<9}{indent}{}: {}{last}", step.outcome.label(), step.path, step.does));
    let mut below = |text: String| page.line(format!("{:11}{indent}{text}", ""));
    for condition in &step.conditions {
        below(format!("{} {}", condition.key, condition.source));
        below(format!("  {}", format_condition_result(condition)));
    }
    if !step.holes.is_empty() {
        below(format!("arguments are {}", format_unknown_inputs(&step.holes)));
    }
}

fn format_condition_result(condition: &EvaluatedCondition) -> String {
    let now = if condition.may_change { " for now" } else { "" };
    let said = match (&condition.value, &condition.missing) {
        (Some(value), _) => format!("is {value}{now}"),
        (None, Some(missing)) => format!("has no value{now}: {missing}"),
        (None, None) => format!("is {}", format_unknown_inputs(&condition.holes)),
    };
    if condition.readings.is_empty() {
        return said;
    }
    format!("{said}; values: {}", condition.readings.join(", "))
}

fn format_unknown_inputs(holes: &BTreeSet<String>) -> String {
    let all: Vec<&str> = holes.iter().map(String::as_str).collect();
    format!("unknown until the run has {}", all.join(", "))
}

fn write_guards(guards: &[GuardView], page: &mut TextPage) {
    let row = |one: &GuardView| [&one.reason, &one.result, &one.text].map(String::clone).to_vec();
    let tone = |row: &[String]| if row[1] == "pass" { Tone::Plain } else { Tone::Attention };
    page.table(&["GUARD", "RESULT", "DETAIL"], &guards.iter().map(row).collect::<Vec<_>>(), tone);
}
