//! Lists the equivalent commands of the steps that are walked.

use super::{one_line, scope::Scope};
use crate::{
    base::{id::RunId, time::Time},
    cell::Cell,
    rules::{
        action::Call,
        expr::{Expr, Value},
        playbook::model::{ActionCall, Step, StepKind, collect_action_calls},
    },
    run::{
        listing::{CommandListing, CommandPhase, ListedCommand},
        path::Path,
        plan::Plan,
    },
};

pub(super) struct Lister<'a> {
    cell: &'a Cell,
    plan: &'a Plan,
    id: RunId,
    /// Whether to list everything that the run may do, instead of commands for an operator to type.
    pub(super) is_preview: bool,
    /// The title of a phase that begins with the next line.
    pub(super) heading: Option<String>,
    pub(super) listing: CommandListing,
}

impl<'a> Lister<'a> {
    pub(super) fn new(cell: &'a Cell, plan: &'a Plan, id: RunId) -> Self {
        Self { cell, plan, id, is_preview: true, heading: None, listing: CommandListing::default() }
    }

    pub(super) fn add_step(&mut self, step: &Step, path: &Path, scope: &Scope) {
        let source = |expr: &Expr| one_line(expr.source());
        let when = describe_condition(scope.undecided_condition(step.when.as_ref()));
        let what = match &step.kind {
            StepKind::Foreach { item, items, .. } => {
                format!("for each {item} in {}{when}", source(items))
            }
            StepKind::Call { playbook, .. } => format!("calls {playbook}{when}"),
            StepKind::Action(call) => {
                let until =
                    step.until.as_ref().map(|until| format!(" until {}", source(&until.that)));
                format!("{}{}{when}", call.action, until.unwrap_or_default())
            }
            StepKind::Wait { until, .. } => format!("wait until {}", source(until)),
            StepKind::Expect { that, .. } => format!("expect {}", source(that)),
            StepKind::Require { check, .. } => format!("safety check {}", check.name()),
            StepKind::RecordLoss { .. } => "record the loss".into(),
            StepKind::RecordNote(_) => "record a note".into(),
            StepKind::Approve(_) => "request approval".into(),
        };
        let listing = &mut self.listing;
        listing.lines.extend(self.heading.take().map(|title| format!("## {title}")));
        listing.no_return_at =
            listing.no_return_at.or(step.irreversible.then_some(listing.lines.len()));
        listing.lines.push(format!("# {path}: {what}"));
        if let StepKind::Action(call) = &step.kind {
            let flags =
                ListedCommand { conditional: scope.is_conditional, ..ListedCommand::default() };
            self.add_commands(call, scope, &phase_title(self.plan, path, false), &flags);
        }
    }

    /// Lists a `finally` entry of the step at `path`, which is one of `steps`.
    pub(super) fn add_cleanup(
        &mut self,
        (call, when): (&ActionCall, Option<&Expr>),
        (steps, path): (&[Step], &Path),
        scope: &Scope,
    ) {
        self.listing.lines.push(format!(
            "# {path}: finally {}{}",
            call.action,
            describe_condition(when)
        ));
        let flags = ListedCommand {
            conditional: scope.is_conditional || when.is_some(),
            only_on_failure: when.is_some_and(|when| follows_only_failed_join(when, steps, scope)),
            ..ListedCommand::default()
        };
        self.add_commands(call, scope, &phase_title(self.plan, path, true), &flags);
    }

    fn add_commands(
        &mut self,
        action: &ActionCall,
        scope: &Scope,
        title: &str,
        flags: &ListedCommand,
    ) {
        let call = Call::new(
            action.action.clone(),
            scope.args_with_placeholders(action),
            self.id,
            Time(0),
        );
        let mut commands = self.cell.setup.commands.commands(&call);
        // A change that has no equivalent command is shown by the name of its action.
        if commands.is_empty() && self.is_preview && action.traits.changes.affects_cluster() {
            let member = call.text("member").map(|member| format!(" {member}"));
            commands.push(format!("{}{}", action.action, member.unwrap_or_default()).into());
        }
        let CommandListing { lines, phases, no_return_at } = &mut self.listing;
        for mut command in commands {
            lines.extend(command.lines());
            command.conditional |= flags.conditional;
            command.only_on_failure = flags.only_on_failure;
            let point_of_no_return =
                no_return_at.is_some() && !phases.iter().any(|it| it.point_of_no_return);
            match phases.last_mut() {
                Some(phase) if phase.title == title && !point_of_no_return => {
                    phase.commands.push(command);
                }
                Some(_) | None => {
                    phases.push(CommandPhase {
                        title: title.into(),
                        point_of_no_return,
                        commands: vec![command],
                    });
                }
            }
        }
    }
}

fn describe_condition(when: Option<&Expr>) -> String {
    when.map_or_default(|when| format!(" (when {})", one_line(when.source())))
}

/// Whether a condition is false if `steps` promote the learner `params.member`, but not if it stays a learner.
fn follows_only_failed_join(when: &Expr, steps: &[Step], scope: &Scope) -> bool {
    let promotes = collect_action_calls(steps).iter().any(|call| call.traits.promotes);
    let member =
        scope.with_placeholders.values.get("params").and_then(|params| params.get("member"));
    let Some(name) = member.and_then(Value::as_str).filter(|_| promotes) else { return false };
    let is_false = |is_promoted: bool| {
        let voters = Value::list(is_promoted.then(|| Value::str(name)).into_iter().collect());
        let members = Value::map([(name, Value::map([("learner", Value::Bool(!is_promoted))]))]);
        let mut bindings = scope.with_placeholders.clone();
        bindings
            .values
            .insert("etcd".into(), Value::map([("voters", voters), ("members", members)]));
        when.eval_bool(&bindings) == Ok(false)
    };
    is_false(true) && !is_false(false)
}

/// The title of the outermost phase around a step, as in a run's progress. A step's cleanup runs only when the step's
/// scope ends, so it does not belong to the step's own phase.
fn phase_title(plan: &Plan, path: &Path, is_cleanup: bool) -> String {
    let ancestors =
        std::iter::successors(Some(path.clone()), |path| (path.depth() > 0).then(|| path.scope()));
    let titles =
        ancestors.skip(usize::from(is_cleanup)).filter_map(|step| plan.step(&step)?.phase.clone());
    titles.last().unwrap_or_else(|| {
        if is_cleanup && path.depth() == 0 {
            "Clean up".to_owned()
        } else {
            format!("Steps of {}", plan.playbook)
        }
    })
}
