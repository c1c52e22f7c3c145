//! Lists the expressions of steps, and finds the variables that they read.

use super::model::{ActionCall, Arg, Step, StepKind};
use crate::rules::expr::{Expr, Template};

/// Whether these steps read a variable that every scope has, such as `alert`, where no step shadows it.
pub(crate) fn steps_read(steps: &[Step], variable: &str) -> bool {
    is_read_in_scope(steps, variable, /* is_shadowed_outside */ false)
}

fn is_read_in_scope(steps: &[Step], variable: &str, is_shadowed_outside: bool) -> bool {
    let is_shadowed = is_shadowed_outside || steps.iter().any(|step| registers(step, variable));
    steps.iter().any(|step| {
        let is_hidden = is_shadowed || defines(step, variable);
        let is_read_inside = if let StepKind::Foreach { steps: body, .. } = &step.kind {
            is_read_in_scope(body, variable, is_hidden)
        } else if let StepKind::Call { steps: called, .. } = &step.kind {
            steps_read(called, variable)
        } else {
            false
        };
        let mut own = required_expressions(step).into_iter().chain(other_expressions(step));
        is_read_inside || (!is_hidden && own.any(|expr| expr.reads_variable(variable)))
    })
}

/// Whether a step gives this name to its output or to its loop item.
pub(crate) fn defines(step: &Step, variable: &str) -> bool {
    registers(step, variable)
        || matches!(&step.kind, StepKind::Foreach { item, .. } if item == variable)
}

/// Whether the step's `register` key gives this name to its output.
fn registers(step: &Step, variable: &str) -> bool {
    step.register.as_deref() == Some(variable)
}

/// The expressions that must have a value for a step to succeed, unless it is skipped.
pub(crate) fn required_expressions(step: &Step) -> Vec<&Expr> {
    let mut all: Vec<&Expr> = match &step.kind {
        StepKind::Action(call) => call.args.values().flat_map(arg_expressions).collect(),
        StepKind::Call { with: args, .. } | StepKind::Require { args, .. } => {
            args.values().flat_map(arg_expressions).collect()
        }
        StepKind::Foreach { items: expr, .. }
        | StepKind::Wait { until: expr, .. }
        | StepKind::Expect { that: expr, .. } => vec![expr],
        StepKind::RecordLoss { .. } | StepKind::RecordNote(_) | StepKind::Approve(_) => Vec::new(),
    };
    all.extend(step.until.iter().map(|until| &until.that));
    all
}

/// The rest of a step's own expressions: its condition, its messages and its cleanup entries.
fn other_expressions(step: &Step) -> Vec<&Expr> {
    let mut all: Vec<&Expr> = match &step.kind {
        StepKind::Foreach { until, .. } => until.iter().collect(),
        StepKind::Wait { message, .. } => message.iter().flat_map(Template::expressions).collect(),
        StepKind::Expect { message, .. } | StepKind::RecordNote(message) => {
            message.expressions().collect()
        }
        StepKind::Action(_)
        | StepKind::Call { .. }
        | StepKind::Require { .. }
        | StepKind::RecordLoss { .. }
        | StepKind::Approve(_) => Vec::new(),
    };
    all.extend(step.when.as_ref());
    let message = step.until.as_ref().and_then(|until| until.message.as_ref());
    all.extend(message.into_iter().flat_map(Template::expressions));
    for entry in step.undo.iter().chain(&step.finally) {
        all.extend(entry.when.as_ref());
        all.extend(entry.call.args.values().flat_map(arg_expressions));
    }
    all
}

fn arg_expressions(arg: &Arg) -> Vec<&Expr> {
    match arg {
        Arg::Template(template) | Arg::Escaped(_, template) => template.expressions().collect(),
        Arg::Literal(_) => Vec::new(),
        Arg::List(items) => items.iter().flat_map(arg_expressions).collect(),
        Arg::Map(fields) => fields.values().flat_map(arg_expressions).collect(),
    }
}

/// An expression or a template that can be rewritten.
pub(crate) enum ExpressionMut<'e> {
    Expr(&'e mut Expr),
    Template(&'e mut Template),
}

impl ExpressionMut<'_> {
    pub(crate) fn parts(&self) -> Vec<&Expr> {
        match self {
            Self::Expr(expr) => vec![expr],
            Self::Template(template) => template.expressions().collect(),
        }
    }
}

/// All of a step's own expressions, without those of the steps inside it.
pub(crate) fn expressions_mut(step: &mut Step) -> Vec<ExpressionMut<'_>> {
    use ExpressionMut::{Expr, Template};
    let mut all: Vec<_> = match &mut step.kind {
        StepKind::Action(ActionCall { args, .. })
        | StepKind::Call { with: args, .. }
        | StepKind::Require { args, .. } => args.values_mut().flat_map(arg_templates_mut).collect(),
        StepKind::Foreach { items, until, .. } => {
            [items].into_iter().chain(until).map(Expr).collect()
        }
        StepKind::Wait { until, message, .. } => {
            message.iter_mut().map(Template).chain([Expr(until)]).collect()
        }
        StepKind::Expect { that, message } => vec![Expr(that), Template(message)],
        StepKind::RecordLoss { survivor, rebuilt } => vec![Template(survivor), Template(rebuilt)],
        StepKind::RecordNote(note) => vec![Template(note)],
        StepKind::Approve(_) => Vec::new(),
    };
    all.extend(step.when.iter_mut().map(Expr));
    if let Some(until) = step.until.as_deref_mut() {
        all.push(Expr(&mut until.that));
        all.extend(until.message.iter_mut().map(Template));
    }
    for entry in step.undo.iter_mut().chain(&mut step.finally) {
        all.extend(entry.when.iter_mut().map(Expr));
        all.extend(entry.call.args.values_mut().flat_map(arg_templates_mut));
    }
    all
}

pub(crate) fn arg_templates_mut(arg: &mut Arg) -> Vec<ExpressionMut<'_>> {
    match arg {
        Arg::Template(template) | Arg::Escaped(_, template) => {
            vec![ExpressionMut::Template(template)]
        }
        Arg::Literal(_) => Vec::new(),
        Arg::List(items) => items.iter_mut().flat_map(arg_templates_mut).collect(),
        Arg::Map(fields) => fields.values_mut().flat_map(arg_templates_mut).collect(),
    }
}
