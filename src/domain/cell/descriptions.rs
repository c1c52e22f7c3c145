//! Says in plain words what a step or a cleanup entry does, from the descriptions of actions and playbooks.

use super::Cell;
use crate::{
    rules::playbook::model::{CleanupEntry, Step, StepKind},
    run::{event::EntryKey, path::Path, state::Run},
};

impl Cell {
    /// The first sentence of an action's description, without its full stop. An unknown action keeps its name.
    #[doc(hidden)]
    pub fn describe_action(&self, action: &str, member: Option<&str>) -> String {
        let what = self
            .setup
            .catalogue
            .get(action)
            .map_or_else(|| format!("Runs {action}"), |spec| first_sentence(spec.help).to_owned());
        let member = member.map(|member| format!(" ({member})")).unwrap_or_default();
        format!("{what}{member}")
    }

    /// What the step at `path` does, with the member that it acts on if it has started.
    #[doc(hidden)]
    pub fn describe_step(&self, run: &Run, path: &Path) -> Option<String> {
        Some(self.describe_step_kind(run.plan.step(path)?, target_member(run, path)))
    }

    /// What an `undo` or `finally` entry does.
    #[doc(hidden)]
    pub fn describe_cleanup(&self, run: &Run, key: &EntryKey, entry: &CleanupEntry) -> String {
        self.describe_action(&entry.call.action, target_member(run, &key.step))
    }

    fn describe_step_kind(&self, step: &Step, member: Option<&str>) -> String {
        match &step.kind {
            StepKind::Action(call) => self.describe_action(&call.action, member),
            StepKind::Foreach { steps, .. } => {
                let main = steps.iter().find(|inner| changes_cluster(inner)).or(steps.first());
                let what = main.map(|inner| self.describe_step_kind(inner, None));
                format!("{}, for each item of a list", what.unwrap_or_default())
            }
            StepKind::Call { playbook, .. } => format!("Runs the playbook {playbook}"),
            StepKind::Wait { .. } => "Waits for the expected state".into(),
            StepKind::Expect { .. } => "Checks for the expected state".into(),
            StepKind::Require { .. } => "Checks that it is safe to continue".into(),
            StepKind::RecordLoss { .. } => "Records the possible data loss".into(),
            StepKind::RecordNote(_) => "Records a note".into(),
            StepKind::Approve(_) => "Waits for approval".into(),
        }
    }
}

fn changes_cluster(step: &Step) -> bool {
    matches!(&step.kind, StepKind::Action(call) if call.traits.changes.affects_cluster())
}

fn target_member<'r>(run: &'r Run, path: &Path) -> Option<&'r str> {
    run.plan.step(path)?.kind.target_member(&run.steps.get(path)?.args)
}

fn first_sentence(text: &str) -> &str {
    text.split(". ").next().unwrap_or(text).trim_end_matches('.')
}
