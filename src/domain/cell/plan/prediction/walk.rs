//! Walks the steps of a plan, into its loops and the playbooks that it calls.

use super::{Prediction, listing::Lister, outcomes::Outcomes, scope::Scope};
use crate::{
    base::id::RunId,
    cell::Cell,
    rules::{
        action::Call,
        expr::{Expr, Value},
        playbook::{
            arguments::check_call,
            model::{ActionCall, Step, StepKind},
        },
    },
    run::{
        event::{CleanupList, EntryKey},
        path::Path,
        plan::Plan,
        state::{Run, StepStatus},
    },
};

/// The most loop items whose outcomes are predicted: enough for the members of any cluster.
const LOOP_ITEMS_MAX: usize = 9;

pub(super) struct Walker<'a> {
    pub(super) plan: &'a Plan,
    /// The run whose rest is walked, and the step at which it stands.
    pub(super) run: Option<(&'a Run, &'a Path)>,
    pub(super) outcomes: Outcomes,
    pub(super) lister: Lister<'a>,
    pub(super) calls: Vec<(Path, Call)>,
}

impl<'a> Walker<'a> {
    pub(super) fn new(cell: &'a Cell, plan: &'a Plan, id: RunId) -> Self {
        let lister = Lister::new(cell, plan, id);
        Self { plan, run: None, outcomes: Outcomes::default(), lister, calls: Vec::new() }
    }

    pub(super) fn finish(self) -> Prediction {
        let (steps, failure) = self.outcomes.finish();
        Prediction { steps, failure, listing: self.lister.listing, calls: self.calls }
    }

    pub(super) fn walk_steps(&mut self, steps: &[Step], parent: &Path, scope: &mut Scope) {
        let mut phase = None;
        for step in steps {
            let path = parent.step(step.name.as_str());
            if self.run.is_some_and(|(run, from)| run.steps.contains_key(&path) && *from != path) {
                continue; // Already started.
            }
            let outcome_index =
                scope.predicts_outcomes.then(|| self.outcomes.add(step, &path, scope));
            if !scope.is_ruled_out(step.when.as_ref()) {
                let is_new_phase =
                    std::mem::replace(&mut phase, step.phase.as_ref()) != step.phase.as_ref();
                self.lister.heading =
                    step.phase.clone().filter(|_| is_new_phase).or(self.lister.heading.take());
                let mut inner = scope.clone();
                inner.predicts_outcomes =
                    outcome_index.is_some_and(|outcome_index| self.outcomes.may_run(outcome_index));
                inner.is_conditional |= scope.undecided_condition(step.when.as_ref()).is_some();
                self.walk_step(step, &path, inner);
            }
            if let Some(outcome_index) = outcome_index {
                self.outcomes.close(step, outcome_index);
            }
        }
        self.lister.heading = None;
        for step in steps.iter().rev().filter(|step| !scope.is_ruled_out(step.when.as_ref())) {
            self.walk_cleanup(steps, step, &parent.step(step.name.as_str()), scope);
        }
    }

    fn walk_step(&mut self, step: &Step, path: &Path, mut scope: Scope) {
        if let Some((run, from)) = self.run
            && (run.foreach_items.contains_key(path) || run.call_params.contains_key(path))
        {
            // Of the loops and calls that have begun, only a loop around the present step has anything left here.
            if let StepKind::Foreach { item, steps, .. } = &step.kind
                && from.belongs_to_step(path)
            {
                for name in run.loop_items(path) {
                    let mut inner = scope.for_item(item, name.as_ref(), /* is_known */ true);
                    self.walk_steps(steps, &path.iteration(name.clone()), &mut inner);
                }
            }
            return;
        }
        self.lister.add_step(step, path, &scope);
        match &step.kind {
            StepKind::Foreach { item, items, steps, until, .. } => {
                scope.is_conditional |= until.is_some();
                self.walk_loop((item, items), steps, path, &scope);
            }
            StepKind::Call { with, params, steps, .. } => {
                self.walk_steps(steps, path, &mut scope.for_call(self.plan, with, params));
            }
            StepKind::Action(call) => {
                self.calls
                    .extend(self.known_call(step, call, &scope).map(|call| (path.clone(), call)));
            }
            StepKind::Wait { .. }
            | StepKind::Expect { .. }
            | StepKind::Require { .. }
            | StepKind::RecordLoss { .. }
            | StepKind::RecordNote(_)
            | StepKind::Approve(_) => {}
        }
    }

    /// Walks each iteration. If the items are unknown, walks one with a placeholder.
    fn walk_loop(
        &mut self,
        (item, items): (&str, &Expr),
        steps: &[Step],
        path: &Path,
        scope: &Scope,
    ) {
        let names = |bindings| {
            let value = items.eval(bindings).ok()?;
            let names = value.as_list()?.iter().filter_map(Value::as_str);
            Some(names.map(str::to_owned).collect::<Vec<_>>())
        };
        let (known, with_placeholders) = (names(&scope.known), names(&scope.with_placeholders));
        // A list that is empty now may have items by the time the run reads it.
        let with_placeholders = with_placeholders.filter(|names| {
            !names.is_empty() || !self.lister.is_preview || scope.has_final_value(items)
        });
        let is_empty = known.as_ref().is_some_and(Vec::is_empty);
        for (index, name) in
            with_placeholders.unwrap_or_else(|| vec![format!("<{item}>")]).into_iter().enumerate()
        {
            let mut inner =
                scope.for_item(item, &name, known.iter().flatten().any(|it| *it == name));
            inner.predicts_outcomes &= !is_empty && index < LOOP_ITEMS_MAX;
            self.walk_steps(steps, &path.iteration(name), &mut inner);
        }
    }

    /// A step's call, unless an argument is still unknown or its condition is false now.
    fn known_call(&self, step: &Step, action: &ActionCall, scope: &Scope) -> Option<Call> {
        let (run, _) = self.run.filter(|_| !scope.has_placeholders())?;
        if step.when.as_ref().is_some_and(|it| it.eval_bool(&scope.known) == Ok(false)) {
            return None;
        }
        let args = action
            .args
            .iter()
            .map(|(name, arg)| Some((name.clone(), arg.fill(&scope.known).ok()?)));
        let args = args.collect::<Option<_>>()?;
        check_call(&action.action, &action.traits, &args, self.plan).ok()?;
        Some(Call::new(action.action.clone(), args, run.id, scope.known.now))
    }

    /// Lists the `finally` entries of one of `steps`, which run when their scope ends.
    fn walk_cleanup(&mut self, steps: &[Step], step: &Step, path: &Path, scope: &Scope) {
        let step_run = self.run.and_then(|(run, _)| run.steps.get(path));
        let has_done_nothing = step_run.is_some_and(|step_run| {
            matches!(step_run.status, StepStatus::Skipped | StepStatus::Done { changed: false, .. })
        });
        if has_done_nothing || !self.lister.is_preview {
            return;
        }
        for (index, entry) in step.finally.iter().enumerate() {
            let key = EntryKey { step: path.clone(), list: CleanupList::Finally, index };
            let has_begun = self.run.is_some_and(|(run, _)| run.cleanup_entries.contains_key(&key));
            if !has_begun && !scope.is_ruled_out(entry.when.as_ref()) {
                let of_step =
                    scope.undecided_condition(step.when.as_ref()).filter(|_| step_run.is_none());
                let when = scope.undecided_condition(entry.when.as_ref()).or(of_step);
                self.lister.add_cleanup((&entry.call, when), (steps, path), scope);
            }
        }
    }
}
