//! The commands of a plan or an approval request, grouped by phase and without the checks between them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::{
    cell::executor::approval::command_preview::{
        CLEANUP_MARK, CONDITION_MARK, is_failed_join_cleanup, parse_step_line,
    },
    rules::playbook::model::StepKind,
    run::{path::Path, plan::Plan},
};

/// Begins the condition of an action that decides by itself whether to run its command.
const OWN_CONDITION_MARK: &str = " [only if ";

/// Consecutive commands of one phase. A phase that contains the point of no return is split there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CommandPhaseView {
    /// The title of the phase or hook.
    pub title: String,
    /// Whether the point of no return is just before the first command.
    pub point_of_no_return: bool,
    /// The commands, in order.
    pub commands: Vec<CommandView>,
}

/// A command that a run will or may perform.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CommandView {
    /// The equivalent shell command. A value that is unknown until the run appears as `<…>`.
    pub text: String,
    /// Whether it runs only under a condition that the run evaluates when it gets there.
    pub conditional: bool,
    /// Whether it runs only if a step fails, to clean up after a member that did not join.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_on_failure: bool,
    /// Lines that belong to the command, such as the diff of a manifest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<String>,
}

impl CommandPhaseView {
    /// The limits of a list of commands, to be shown with it.
    pub const NOTE: &str = "Members and hosts are those of the last probe, and the run probes them again. \
                            Waits, checks and rollback are not listed.";

    /// Groups the lines of a listing. Without the plan, they form one group.
    pub fn group(plan: Option<&Plan>, lines: &[String]) -> Vec<Self> {
        let mut groups: Vec<Self> = Vec::new();
        let mut conditional_steps = BTreeSet::new();
        let (mut title, mut conditional) = ("All steps".to_owned(), false);
        let (mut is_past_return, mut only_on_failure) = (false, false);
        for line in lines.iter().filter(|line| !line.starts_with("## ")) {
            if let Some((path, what)) = parse_step_line(line) {
                let is_cleanup = what.starts_with(CLEANUP_MARK);
                conditional = what.contains(CONDITION_MARK);
                if conditional && !is_cleanup {
                    conditional_steps.insert(path.clone());
                }
                conditional |= is_in_conditional_scope(plan, &path, &conditional_steps);
                if let Some(plan) = plan {
                    title = phase_title(plan, &path, is_cleanup);
                    only_on_failure = is_failed_join_cleanup(plan, &path, what);
                    is_past_return |=
                        !is_cleanup && plan.step(&path).is_some_and(|step| step.irreversible);
                }
                continue;
            }
            let last = groups.last_mut().and_then(|group| group.commands.last_mut());
            if let Some((command, detail)) = last.zip(line.strip_prefix("#   ")) {
                command.details.push(detail.to_owned());
                continue;
            }
            let command = CommandView {
                text: line.clone(),
                conditional: conditional || line.contains(OWN_CONDITION_MARK),
                only_on_failure,
                details: Vec::new(),
            };
            let point_of_no_return =
                is_past_return && !groups.iter().any(|group| group.point_of_no_return);
            match groups.last_mut() {
                Some(group) if group.title == title && !point_of_no_return => {
                    group.commands.push(command);
                }
                _ => groups.push(Self {
                    title: title.clone(),
                    point_of_no_return,
                    commands: vec![command],
                }),
            }
        }
        groups
    }

    /// The commands as lines of text. Conditions and details are shell comments.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for command in &self.commands {
            let condition = match (command.only_on_failure, command.conditional) {
                (true, _) => "  # only if a step fails",
                (false, true) => "  # if needed",
                (false, false) => "",
            };
            lines.push(format!("{}{condition}", command.text));
            lines.extend(command.details.iter().map(|detail| format!("#   {detail}")));
        }
        lines
    }
}

/// The loops and calls around a step, outermost first, each with the item of its iteration.
fn enclosing_steps(path: &Path) -> Vec<(Path, Option<&str>)> {
    let (mut scope, mut steps) = (Path::root(), Vec::new());
    for segment in path.segs().iter().take(path.depth()) {
        scope = scope.step(&*segment.name);
        let item = segment.item.as_deref();
        steps.push((scope.clone(), item));
        if let Some(item) = item {
            scope = scope.iteration(item);
        }
    }
    steps
}

/// Whether a loop or call around the step has an open condition, has unknown items, or may end early.
fn is_in_conditional_scope(plan: Option<&Plan>, path: &Path, conditional: &BTreeSet<Path>) -> bool {
    enclosing_steps(path).iter().any(|(outer, item)| {
        let kind = plan.and_then(|plan| plan.step(outer)).map(|step| &step.kind);
        conditional.contains(outer)
            || item.is_some_and(|item| item.starts_with('<'))
            || matches!(kind, Some(StepKind::Foreach { until: Some(_), .. }))
    })
}

/// The title of the outermost phase around a step, as in a run's progress. A step's cleanup runs only when the step's
/// scope ends, so it does not belong to the step's own phase.
fn phase_title(plan: &Plan, path: &Path, is_cleanup: bool) -> String {
    let outer = enclosing_steps(path).into_iter().map(|(outer, _)| outer);
    let mut steps = outer.chain((!is_cleanup).then(|| path.clone()));
    steps.find_map(|step| plan.step(&step)?.phase.clone()).unwrap_or_else(|| {
        if is_cleanup && path.depth() == 0 {
            "Clean up".to_owned()
        } else {
            format!("Steps of {}", plan.playbook)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grouped_lines(listing: &[&str]) -> Vec<String> {
        let listing: Vec<String> = listing.iter().copied().map(str::to_owned).collect();
        CommandPhaseView::group(None, &listing).iter().flat_map(CommandPhaseView::lines).collect()
    }

    #[test]
    fn nested_commands_inherit_conditions() {
        let listing = [
            "## Phase",
            "# each: for each m in etcd.voters",
            "# each[m1].inner: calls other (when etcd.members[m].alive)",
            "# each[m1].inner.act: some.action",
            "first",
            "# each[m1].ready: wait until etcd.members[m].alive",
            "# each[m1].act: some.action",
            "second",
            "# late[<m>].act: some.action",
            "third",
        ];
        assert_eq!(grouped_lines(&listing), ["first  # if needed", "second", "third  # if needed"]);
    }

    #[test]
    fn own_condition_marks_one_command() {
        let listing = ["# act: some.action", "kill [only if it is hung]", "stop"];
        assert_eq!(grouped_lines(&listing), ["kill [only if it is hung]  # if needed", "stop"]);
    }

    #[test]
    fn details_and_unknown_lines_stay() {
        let listing = ["# apply: some.action", "apply", "#   .a: 1 -> 2", "# not a step"];
        assert_eq!(grouped_lines(&listing), listing[1..]);
    }
}
