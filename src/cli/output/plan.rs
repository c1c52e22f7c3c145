//! A plan: what would be done, and what holds it back.

use std::collections::BTreeSet;

use super::{Page, cluster, loss};
use quorate_domain::cell::executor::approval::dry_run::{Condition, Foreseen};
use quorate_http::views::{Explanation, GuardView, PlanView};

pub(in crate::cli) fn text(view: &PlanView) -> String {
    let mut page = Page::default();
    page.head(&format!("plan {} for cluster {}", view.playbook, view.cluster));
    if !view.description.is_empty() {
        page.field("what", &view.description);
    }
    page.field("destroys", &view.destroys);
    for (name, value) in &view.params {
        page.field("parameter", format!("{name} = {value}"));
    }
    page.field("survivor", view.survivor.as_deref().unwrap_or("not known yet"));
    match &view.loss {
        Some(expected) => loss::bounds("loss", expected, &mut page),
        None => page.field("loss", "not known: nothing was seen before, or nobody survives"),
    }
    if let Some(evidence) = &view.evidence {
        page.field("verdict", format!("{}: {}", evidence.verdict, evidence.reason));
        cluster::members(evidence, &mut page);
    }
    if let Some(explanation) = &view.explanation {
        explain(explanation, &mut page);
    } else {
        page.head("commands, in this order");
        for (number, command) in view.commands.iter().enumerate() {
            page.line(format!("{:>3}  {command}", number + 1));
        }
    }
    page.head("decision");
    let reason = view.decision.reason.as_ref().map(|reason| format!(" ({reason})"));
    page.line(format!(
        "{}{}: {}",
        view.decision.action,
        reason.unwrap_or_default(),
        view.decision.text
    ));
    page.line("nothing was changed");
    page.text
}

fn explain(explanation: &Explanation, page: &mut Page) {
    page.head("steps, by the last look and the survivor that it suggests");
    page.line(
        "`open`: only the run can tell. `for now`: an earlier step may change what it rests on",
    );
    let mut phase = None;
    for step in &explanation.steps {
        if let Some(title) =
            step.phase.as_ref().filter(|title| phase.replace(*title) != Some(*title))
        {
            page.line(format!("## {title}"));
        }
        self::step(step, page);
    }
    page.head("guards, in the order in which they are asked");
    guards(&explanation.guards, page);
    if !explanation.beside.is_empty() {
        page.head("guards that the decision below leaves out: the response's pace, and what an approver weighs");
        guards(&explanation.beside, page);
    }
}

fn step(step: &Foreseen, page: &mut Page) {
    let indent = "  ".repeat(step.depth);
    let last = if step.irreversible { " (point of no return)" } else { "" };
    page.line(format!("{:<9}{indent}{}: {}{last}", step.outcome, step.path, step.does));
    let mut below = |text: String| page.line(format!("{:11}{indent}{text}", ""));
    for condition in &step.conditions {
        below(format!("{} {}", condition.key, condition.source));
        below(format!("  {}", result(condition)));
    }
    if !step.holes.is_empty() {
        below(format!("its arguments are {}", holes(&step.holes)));
    }
}

fn result(condition: &Condition) -> String {
    let now = if condition.may_change { " for now" } else { "" };
    let said = match (&condition.value, &condition.missing) {
        (Some(value), _) => format!("is {value}{now}"),
        (None, Some(missing)) => format!("has no value{now}: {missing}"),
        (None, None) => format!("is {}", holes(&condition.holes)),
    };
    if condition.readings.is_empty() {
        return said;
    }
    format!("{said}; read: {}", condition.readings.join(", "))
}

fn holes(holes: &BTreeSet<String>) -> String {
    let all: Vec<&str> = holes.iter().map(String::as_str).collect();
    format!("open until the run has {}", all.join(", "))
}

fn guards(guards: &[GuardView], page: &mut Page) {
    let row = |one: &GuardView| [&one.reason, &one.result, &one.text].map(String::clone).to_vec();
    page.table(&["GUARD", "RESULT", "WHY"], &guards.iter().map(row).collect::<Vec<_>>());
}
