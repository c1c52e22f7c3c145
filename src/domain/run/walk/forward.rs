//! Walks the plan and the journaled state to find the steps that can run now.
//!
//! The walk has no effects and only reports failures. [`crate::run::next`] decides what they mean for the run.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    rules::{
        action::Failure,
        expr::Expr,
        playbook::model::{OnError, Step, StepKind, nested_steps},
    },
    run::{
        lists::{self, BrokenCleanupEntry, CleanupProgress},
        path::Path,
        state::{Run, StepStatus},
        todo::{LocatedStep, WorkItem},
    },
};

/// The result of a forward walk over the plan.
#[derive(Default)]
pub(crate) struct ForwardWalkResult<'r> {
    /// The available work, in plan order.
    pub(crate) todos: Vec<WorkItem<'r>>,
    /// Steps that failed permanently and are not covered by `on_error: continue`.
    pub(crate) failed: Vec<(Path, Failure)>,
    /// Steps whose effect could not be determined.
    pub(crate) doubted: Vec<(Path, String)>,
    /// Failed or doubted finalizers of finished iterations and calls.
    pub(crate) broken: Vec<BrokenCleanupEntry>,
    /// Whether every step has finished.
    pub(crate) is_finished: bool,
}

/// Walks the whole plan.
pub(crate) fn walk_plan<'r>(run: &'r Run, checked: &BTreeSet<Path>) -> ForwardWalkResult<'r> {
    let mut walk = PlanWalker::new(run, checked);
    let walked = walk.walk_steps(&run.plan.steps, &Path::root());
    walk.out.is_finished = walked == ScopeWalkStatus::Over;
    walk.out
}

/// Whether a step and its nested steps have finished: done, skipped, or failed under `on_error: continue`.
pub(crate) fn is_step_finished<'r>(run: &'r Run, at: &LocatedStep<'r>) -> bool {
    let checked = BTreeSet::new();
    PlanWalker::new(run, &checked).walk_step(at.clone()) == ScopeWalkStatus::Over
}

/// Whether a loop iteration has finished, including its finalizers.
pub(crate) fn is_iteration_finished(run: &Run, looped: &Path, iteration: &Path) -> bool {
    let checked = BTreeSet::new();
    let Some(step) = run.plan.step(looped) else { return false };
    let steps = nested_steps(step).unwrap_or_default();
    PlanWalker::new(run, &checked).walk_nested_scope(steps, iteration, step.on_error)
        == ScopeWalkStatus::Over
}

/// Whether any of these steps has a `finally` entry (a finalizer), at any depth. This is a fast path: most scopes have
/// none, and every walk visits each scope.
fn has_finalizers(steps: &[Step]) -> bool {
    steps
        .iter()
        .any(|step| !step.finally.is_empty() || nested_steps(step).is_some_and(has_finalizers))
}

/// The result of walking one scope.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ScopeWalkStatus {
    /// Every step is done, skipped, or failed under `on_error: continue`.
    Over,
    /// A step still has to run, or is being waited for.
    Busy,
    /// A step failed permanently.
    Failed,
}

struct PlanWalker<'r, 'c> {
    run: &'r Run,
    checked: &'c BTreeSet<Path>,
    out: ForwardWalkResult<'r>,
}

impl<'r, 'c> PlanWalker<'r, 'c> {
    fn new(run: &'r Run, checked: &'c BTreeSet<Path>) -> Self {
        Self { run, checked, out: ForwardWalkResult::default() }
    }

    fn walk_steps(&mut self, steps: &'r [Step], scope: &Path) -> ScopeWalkStatus {
        for step in steps {
            let walked = self.walk_step(LocatedStep { path: scope.step(step.name.as_str()), step });
            match walked {
                ScopeWalkStatus::Over => {}
                ScopeWalkStatus::Busy | ScopeWalkStatus::Failed => return walked,
            }
        }
        ScopeWalkStatus::Over
    }

    fn walk_step(&mut self, at: LocatedStep<'r>) -> ScopeWalkStatus {
        match &at.step.kind {
            StepKind::Foreach { until, steps, at_once, .. } => {
                self.walk_foreach(at, until.as_ref(), steps, *at_once)
            }
            StepKind::Call { steps, .. } => self.walk_call(at, steps),
            StepKind::Action(_)
            | StepKind::Wait { .. }
            | StepKind::Expect { .. }
            | StepKind::Require { .. }
            | StepKind::RecordLoss { .. }
            | StepKind::RecordNote(_)
            | StepKind::Approve(_) => self.walk_leaf_step(at),
        }
    }

    fn push_work(&mut self, todo: WorkItem<'r>) -> ScopeWalkStatus {
        self.out.todos.push(todo);
        ScopeWalkStatus::Busy
    }

    fn walk_leaf_step(&mut self, at: LocatedStep<'r>) -> ScopeWalkStatus {
        let Some(row) = self.run.steps.get(&at.path) else {
            return self.begin_or_await_approval(at);
        };
        match &row.stage {
            StepStatus::Done { .. } | StepStatus::Skipped => ScopeWalkStatus::Over,
            StepStatus::Started => self.push_work(WorkItem::Resolve(at)),
            StepStatus::Disproved => self.begin_or_await_approval(at),
            StepStatus::Doubted { why } => {
                self.out.doubted.push((at.path, why.clone()));
                ScopeWalkStatus::Busy
            }
            StepStatus::Failed { last: false, .. } => {
                let not_before = row.at.after(at.step.retry.delay);
                self.push_work(WorkItem::Retry(at, not_before))
            }
            StepStatus::Failed { failure, .. } => self.handle_step_failure(at, failure),
        }
    }

    fn handle_step_failure(&mut self, at: LocatedStep<'r>, failure: &Failure) -> ScopeWalkStatus {
        if at.step.on_error == OnError::Continue {
            return ScopeWalkStatus::Over;
        }
        let message = format!("step {}: {}", at.path, failure.message);
        self.out.failed.push((at.path, Failure::new(failure.kind, message)));
        ScopeWalkStatus::Failed
    }

    /// Begins a step, or waits if its approval request is unanswered.
    fn begin_or_await_approval(&mut self, at: LocatedStep<'r>) -> ScopeWalkStatus {
        let run = self.run;
        let Some((_, ask)) = run.ask.as_ref().filter(|(step, _)| *step == at.path) else {
            return self.push_work(WorkItem::Begin(at));
        };
        if let Some(failure) = run.approval_failure() {
            self.out.failed.push((at.path, failure));
            return ScopeWalkStatus::Failed;
        }
        let answered = run.approval.is_some();
        self.push_work(if answered { WorkItem::Begin(at) } else { WorkItem::Await(at, ask.until) })
    }

    /// The status of a loop or call whose nested steps never run, because it was skipped or it failed before they
    /// began. `None` in any other case.
    fn unexpanded_status(&mut self, at: &LocatedStep<'r>) -> Option<ScopeWalkStatus> {
        match &self.run.steps.get(&at.path)?.stage {
            StepStatus::Skipped => Some(ScopeWalkStatus::Over),
            StepStatus::Failed { failure, last: true } => {
                Some(self.handle_step_failure(at.clone(), failure))
            }
            StepStatus::Started
            | StepStatus::Done { .. }
            | StepStatus::Disproved
            | StepStatus::Doubted { .. }
            | StepStatus::Failed { .. } => None,
        }
    }

    fn walk_call(&mut self, at: LocatedStep<'r>, steps: &'r [Step]) -> ScopeWalkStatus {
        if let Some(walked) = self.unexpanded_status(&at) {
            return walked;
        }
        if !self.run.calls.contains_key(&at.path) {
            return self.push_work(WorkItem::Expand(at));
        }
        let scope = at.path;
        self.walk_nested_scope(steps, &scope, at.step.on_error)
    }

    /// Walks the steps of a loop iteration or called playbook. Then walks their `finally` entries, if the steps have
    /// succeeded or `on_error: continue` tolerates their failure.
    fn walk_nested_scope(
        &mut self,
        steps: &'r [Step],
        scope: &Path,
        on_error: OnError,
    ) -> ScopeWalkStatus {
        let before = self.out.failed.len();
        match self.walk_steps(steps, scope) {
            ScopeWalkStatus::Busy => return ScopeWalkStatus::Busy,
            ScopeWalkStatus::Failed if on_error == OnError::Fail => return ScopeWalkStatus::Failed,
            ScopeWalkStatus::Failed | ScopeWalkStatus::Over => self.out.failed.truncate(before),
        }
        if !has_finalizers(steps) {
            return ScopeWalkStatus::Over;
        }
        match lists::next_finalizer(self.run, scope) {
            CleanupProgress::Clear => ScopeWalkStatus::Over,
            CleanupProgress::Next(todo) => self.push_work(todo),
            CleanupProgress::Broken(broken) => {
                self.out.broken.push(broken);
                ScopeWalkStatus::Busy
            }
        }
    }

    fn walk_foreach(
        &mut self,
        at: LocatedStep<'r>,
        until: Option<&'r Expr>,
        steps: &'r [Step],
        at_once: usize,
    ) -> ScopeWalkStatus {
        if let Some(walked) = self.unexpanded_status(&at) {
            return walked;
        }
        if !self.run.items.contains_key(&at.path) {
            return self.push_work(WorkItem::Expand(at));
        }
        let before = (self.out.todos.len(), self.out.failed.len());
        let (mut open, mut has_failed) = (0, false);
        for (index, item) in self.run.loop_items(&at.path).enumerate() {
            let scope = at.path.iteration(Arc::clone(item));
            let has_begun = self.run.has_begun(&scope);
            // After a failure, start no new iteration, but still visit those in progress.
            if if has_failed { !has_begun } else { open >= at_once } {
                break;
            }
            if let Some(until) = until.filter(|_| index > 0 && !has_begun)
                && !self.checked.contains(&scope)
            {
                return self.push_work(WorkItem::Until(at.clone(), until, Arc::clone(item)));
            }
            match self.walk_nested_scope(steps, &scope, at.step.on_error) {
                ScopeWalkStatus::Over => {}
                ScopeWalkStatus::Busy => open += 1,
                ScopeWalkStatus::Failed => has_failed = true,
            }
            if until.is_some() && !has_begun {
                break; // `until` is evaluated before each item, so the next waits for this one to begin
            }
        }
        match (has_failed, open) {
            (true, _) => self.handle_failed_loop(before),
            (false, 0) => ScopeWalkStatus::Over,
            (false, _) => ScopeWalkStatus::Busy,
        }
    }

    /// Handles a loop with a failed iteration. The loop fails only once no other iteration has an action in progress.
    fn handle_failed_loop(&mut self, (todos, failed): (usize, usize)) -> ScopeWalkStatus {
        let mut left = self.out.todos.split_off(todos);
        left.retain(|todo| matches!(todo, WorkItem::Resolve(_) | WorkItem::ResolveEntry(..)));
        if left.is_empty() {
            return ScopeWalkStatus::Failed;
        }
        self.out.todos.append(&mut left);
        self.out.failed.truncate(failed);
        ScopeWalkStatus::Busy
    }
}
