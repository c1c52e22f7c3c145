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
    pub(crate) work: Vec<WorkItem<'r>>,
    /// Steps that failed permanently and are not covered by `on_error: continue`.
    pub(crate) failed: Vec<(Path, Failure)>,
    /// Steps whose effect could not be determined.
    pub(crate) doubted: Vec<(Path, String)>,
    /// Failed or doubted finalizers of finished iterations and calls.
    pub(crate) broken: Vec<BrokenCleanupEntry>,
    /// Whether every step has finished.
    pub(crate) is_finished: bool,
}

/// Walks the whole plan. `checked` holds the iterations for which their loop's `until` was just found false.
pub(crate) fn walk_plan<'r>(run: &'r Run, checked: &BTreeSet<Path>) -> ForwardWalkResult<'r> {
    let mut walk = PlanWalker::new(run, checked);
    let walked = walk.walk_steps(&run.plan.steps, &Path::root());
    walk.out.is_finished = walked == ScopeWalkStatus::Finished;
    walk.out
}

/// Whether a step and its nested steps have finished: done, skipped, or failed under `on_error: continue`.
pub(crate) fn is_step_finished<'r>(run: &'r Run, located: &LocatedStep<'r>) -> bool {
    let checked = BTreeSet::new();
    PlanWalker::new(run, &checked).walk_step(located.clone()) == ScopeWalkStatus::Finished
}

/// Whether a loop iteration has finished, including its finalizers.
pub(crate) fn is_iteration_finished(run: &Run, loop_path: &Path, iteration: &Path) -> bool {
    let checked = BTreeSet::new();
    let Some(step) = run.plan.step(loop_path) else { return false };
    let steps = nested_steps(step).unwrap_or_default();
    PlanWalker::new(run, &checked).walk_nested_scope(steps, iteration, step.on_error)
        == ScopeWalkStatus::Finished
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
    Finished,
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
                ScopeWalkStatus::Finished => {}
                ScopeWalkStatus::Busy | ScopeWalkStatus::Failed => return walked,
            }
        }
        ScopeWalkStatus::Finished
    }

    fn walk_step(&mut self, located: LocatedStep<'r>) -> ScopeWalkStatus {
        match &located.step.kind {
            StepKind::Foreach { until, steps, at_once, .. } => {
                self.walk_foreach(located, until.as_ref(), steps, *at_once)
            }
            StepKind::Call { steps, .. } => self.walk_call(located, steps),
            StepKind::Action(_)
            | StepKind::Wait { .. }
            | StepKind::Expect { .. }
            | StepKind::Require { .. }
            | StepKind::RecordLoss { .. }
            | StepKind::RecordNote(_)
            | StepKind::Approve(_) => self.walk_leaf_step(located),
        }
    }

    fn push_work(&mut self, work: WorkItem<'r>) -> ScopeWalkStatus {
        self.out.work.push(work);
        ScopeWalkStatus::Busy
    }

    fn walk_leaf_step(&mut self, located: LocatedStep<'r>) -> ScopeWalkStatus {
        let Some(state) = self.run.steps.get(&located.path) else {
            return self.begin_or_await_approval(located);
        };
        match &state.status {
            StepStatus::Done { .. } | StepStatus::Skipped => ScopeWalkStatus::Finished,
            StepStatus::Started => self.push_work(WorkItem::Resolve(located)),
            StepStatus::Disproved => self.begin_or_await_approval(located),
            StepStatus::Doubted { why } => {
                self.out.doubted.push((located.path, why.clone()));
                ScopeWalkStatus::Busy
            }
            StepStatus::Failed { last: false, .. } => {
                let delay = located.step.retry.delay_after(state.next_attempt_number() - 1);
                let not_before = state.at.after(delay);
                self.push_work(WorkItem::Retry(located, not_before))
            }
            StepStatus::Failed { failure, .. } => self.handle_step_failure(located, failure),
        }
    }

    fn handle_step_failure(
        &mut self,
        located: LocatedStep<'r>,
        failure: &Failure,
    ) -> ScopeWalkStatus {
        if located.step.on_error == OnError::Continue {
            return ScopeWalkStatus::Finished;
        }
        let message = format!("step {}: {}", located.path, failure.message);
        self.out.failed.push((located.path, Failure::new(failure.kind, message)));
        ScopeWalkStatus::Failed
    }

    /// Begins a step, or waits if its approval request is unanswered.
    fn begin_or_await_approval(&mut self, located: LocatedStep<'r>) -> ScopeWalkStatus {
        let run = self.run;
        let Some((_, request)) =
            run.approval_request.as_ref().filter(|(step, _)| *step == located.path)
        else {
            return self.push_work(WorkItem::Begin(located));
        };
        if let Some(failure) = run.approval_failure() {
            self.out.failed.push((located.path, failure));
            return ScopeWalkStatus::Failed;
        }
        let is_approved = run.approval.is_some();
        self.push_work(if is_approved {
            WorkItem::Begin(located)
        } else {
            WorkItem::Await(located, request.until)
        })
    }

    /// The status of a loop or call whose nested steps never run, because it was skipped or it failed before they
    /// began. `None` in any other case.
    fn unexpanded_status(&mut self, located: &LocatedStep<'r>) -> Option<ScopeWalkStatus> {
        match &self.run.steps.get(&located.path)?.status {
            StepStatus::Skipped => Some(ScopeWalkStatus::Finished),
            StepStatus::Failed { failure, last: true } => {
                Some(self.handle_step_failure(located.clone(), failure))
            }
            StepStatus::Started
            | StepStatus::Done { .. }
            | StepStatus::Disproved
            | StepStatus::Doubted { .. }
            | StepStatus::Failed { .. } => None,
        }
    }

    fn walk_call(&mut self, located: LocatedStep<'r>, steps: &'r [Step]) -> ScopeWalkStatus {
        if let Some(walked) = self.unexpanded_status(&located) {
            return walked;
        }
        if !self.run.call_params.contains_key(&located.path) {
            return self.push_work(WorkItem::Expand(located));
        }
        let scope = located.path;
        self.walk_nested_scope(steps, &scope, located.step.on_error)
    }

    /// Walks the steps of a loop iteration or called playbook. Then walks their `finally` entries, if the steps have
    /// succeeded or `on_error: continue` tolerates their failure.
    fn walk_nested_scope(
        &mut self,
        steps: &'r [Step],
        scope: &Path,
        on_error: OnError,
    ) -> ScopeWalkStatus {
        let failure_count = self.out.failed.len();
        match self.walk_steps(steps, scope) {
            ScopeWalkStatus::Busy => return ScopeWalkStatus::Busy,
            ScopeWalkStatus::Failed if on_error == OnError::Fail => return ScopeWalkStatus::Failed,
            ScopeWalkStatus::Failed | ScopeWalkStatus::Finished => {
                self.out.failed.truncate(failure_count);
            }
        }
        if !has_finalizers(steps) {
            return ScopeWalkStatus::Finished;
        }
        match lists::next_finalizer(self.run, scope) {
            CleanupProgress::Clear => ScopeWalkStatus::Finished,
            CleanupProgress::Next(work) => self.push_work(work),
            CleanupProgress::Broken(broken) => {
                self.out.broken.push(broken);
                ScopeWalkStatus::Busy
            }
        }
    }

    fn walk_foreach(
        &mut self,
        located: LocatedStep<'r>,
        until: Option<&'r Expr>,
        steps: &'r [Step],
        at_once: usize,
    ) -> ScopeWalkStatus {
        if let Some(walked) = self.unexpanded_status(&located) {
            return walked;
        }
        if !self.run.foreach_items.contains_key(&located.path) {
            return self.push_work(WorkItem::Expand(located));
        }
        let counts_before = (self.out.work.len(), self.out.failed.len());
        let (mut in_progress, mut has_failed) = (0, false);
        for (index, item) in self.run.loop_items(&located.path).enumerate() {
            let scope = located.path.iteration(Arc::clone(item));
            let has_begun = self.run.has_begun(&scope);
            // After a failure, start no new iteration, but still visit those in progress.
            if if has_failed { !has_begun } else { in_progress >= at_once } {
                break;
            }
            if let Some(until) = until.filter(|_| index > 0 && !has_begun)
                && !self.checked.contains(&scope)
            {
                return self.push_work(WorkItem::Until(located.clone(), until, Arc::clone(item)));
            }
            match self.walk_nested_scope(steps, &scope, located.step.on_error) {
                ScopeWalkStatus::Finished => {}
                ScopeWalkStatus::Busy => in_progress += 1,
                ScopeWalkStatus::Failed => has_failed = true,
            }
            if until.is_some() && !has_begun {
                break; // `until` is evaluated before each item, so the next waits for this one to begin
            }
        }
        match (has_failed, in_progress) {
            (true, _) => self.handle_failed_loop(counts_before),
            (false, 0) => ScopeWalkStatus::Finished,
            (false, _) => ScopeWalkStatus::Busy,
        }
    }

    /// Handles a loop with a failed iteration. The loop fails only once no other iteration has an action in progress.
    fn handle_failed_loop(
        &mut self,
        (work_count, failure_count): (usize, usize),
    ) -> ScopeWalkStatus {
        let mut unresolved = self.out.work.split_off(work_count);
        unresolved.retain(|work| matches!(work, WorkItem::Resolve(_) | WorkItem::ResolveEntry(..)));
        if unresolved.is_empty() {
            return ScopeWalkStatus::Failed;
        }
        self.out.work.append(&mut unresolved);
        self.out.failed.truncate(failure_count);
        ScopeWalkStatus::Busy
    }
}
