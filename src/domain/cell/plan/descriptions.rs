//! Says in plain words what a step or a cleanup entry does, from the descriptions of actions and playbooks.

use crate::{
    cell::Cell,
    rules::playbook::model::{CleanupEntry, Step, StepKind},
    run::{change::kind_in_words, event::EntryKey, path::Path, state::Run},
};

impl Cell {
    /// The first sentence of an action's description, without its full stop. An unknown action keeps its name.
    pub fn describe_action(&self, action: &str, member: Option<&str>) -> String {
        let what = self
            .setup
            .catalogue
            .get(action)
            .map_or_else(|| format!("Runs {action}"), |spec| first_sentence(spec.help).to_owned());
        let member = member.map_or_default(|member| format!(" ({member})"));
        format!("{what}{member}")
    }

    /// What the step at `path` does, with the member that it acts on if it has started.
    pub fn describe_step(&self, run: &Run, path: &Path) -> Option<String> {
        let step = run.plan.step(path)?;
        Some(
            self.step_title(run, path)
                .unwrap_or_else(|| self.describe_step_kind(step, target_member(run, path))),
        )
    }

    /// The title that the playbook gives a step, or else the one of its action.
    pub fn step_title(&self, run: &Run, path: &Path) -> Option<String> {
        let step = run.plan.step(path)?;
        if step.title.is_some() {
            return step.title.clone();
        }
        let StepKind::Action(call) = &step.kind else { return None };
        let title = self.setup.catalogue.get(call.action.as_str())?.title?;
        let journalled = run.steps.get(path).map(|step_run| &step_run.args);
        let argument = |name: &str| {
            let value = journalled.and_then(|args| args[name].as_str());
            value.or_else(|| call.args.get(name)?.literal_text())
        };
        let kind = argument("kind").map_or("object", kind_in_words);
        let name = argument("name").map(|name| match argument("namespace") {
            Some(namespace) => format!(" {namespace}/{name}"),
            None => format!(" {name}"),
        });
        let place = argument("namespace").map(|namespace| format!(" in {namespace}"));
        let title = title.replace("{kind}", kind).replace(" {name}", &name.unwrap_or_default());
        Some(title.replace(" {place}", &place.unwrap_or_default()))
    }

    /// What an `undo` or `finally` entry does.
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

impl Cell {
    /// A step of the run whose changes a rollback cannot undo, and whether they are known to last. quorate cannot know
    /// that of a user's script or request.
    pub fn lasting_change(&self, run: &Run) -> Option<(String, bool)> {
        let spec = |action: &str| self.setup.catalogue.get(action);
        let may_last = |action: &str| {
            spec(action).is_some_and(|it| it.changes_argument.is_some() || it.lasts_without_undo)
        };
        let known = run.step_with_possible_effect(|action| {
            spec(action).is_some_and(|it| it.survives_rollback)
        });
        let step = known.map(|step| (step.to_string(), true));
        step.or_else(|| Some((run.step_with_permanent_effect(may_last)?.to_string(), false)))
    }
}
