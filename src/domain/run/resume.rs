//! Selects what `quorate resume` retries. The selection is computed once and journaled as paths.
//!
//! Only the failed scope is retried, and nothing before the point of no return. [`paths_to_retry`] selects the paths
//! and `reset_for_retry` applies them from the journal, so a replay gives the same result.
//!
//! # What a retried path means
//!
//! A step or cleanup entry is *doubted* if a check could not determine whether it took effect. A step's *finalizers*
//! are its `finally` entries.
//!
//! - A step with a failed or doubted `undo` or `finally` entry: those entries run again.
//! - A failed step is retried, a doubted step is checked again, and an approval is requested again. Past the point of
//!   no return, a member start whose result is still unknown is repeated.
//! - A step that changed nothing runs again. One that changed something stays done, and its finalizers become pending
//!   again.
//! - An iteration, a loop or a call: everything in it restarts.

use std::collections::BTreeSet;

use super::{
    event::{CleanupList, EntryKey},
    forward, lists,
    path::Path,
    state::{Run, StepRun, StepStatus},
};
use crate::rules::playbook::model::{OnError, StepKind, nested_steps};

/// The paths to retry when this parked run is resumed.
pub fn paths_to_retry(run: &Run) -> Vec<Path> {
    let broken = run
        .cleanup_entries
        .iter()
        .filter(|(_, state)| state.status.is_doubted_or_permanently_failed());
    if run.unwind.is_some() {
        // During a rollback, retry only broken entries and doubted steps.
        let doubted = run
            .steps
            .iter()
            .filter(|(_, state)| matches!(state.status, StepStatus::Doubted { .. }));
        let doubted = doubted.map(|(path, _)| path.clone());
        return sorted_unique(broken.map(|(key, _)| key.step.clone()).chain(doubted).collect());
    }
    let walk = forward::walk_plan(run, &BTreeSet::new());
    let mut paths: Vec<Path> = walk.doubted.into_iter().map(|(path, _)| path).collect();
    paths.extend(
        broken.filter(|(key, _)| key.list == CleanupList::Finally).map(|(key, _)| key.step.clone()),
    );
    for (path, _) in &walk.failed {
        paths.push(path.clone());
        paths.extend(preceding_read_only_steps(run, path));
        paths.extend(tolerated_failure_retries(run, &path.scope(), Some(path)));
    }
    // A denied approval parks the run even in a loop with `on_error: continue`.
    let denied_approval = run
        .approval_request
        .as_ref()
        .filter(|(path, _)| run.approval_failure().is_some() && is_approve_step(run, path));
    paths.extend(denied_approval.map(|(path, _)| path.clone()));
    if run.verify_failure.is_some() {
        paths.extend(tolerated_failure_retries(run, &Path::root(), None));
    }
    sorted_unique(paths)
}

fn sorted_unique(paths: Vec<Path>) -> Vec<Path> {
    paths.into_iter().collect::<BTreeSet<_>>().into_iter().collect()
}

/// The position of the point-of-no-return step in the order in which steps started, or `None` if the run has not passed
/// it. No earlier step is retried.
fn point_of_no_return_order(run: &Run) -> Option<usize> {
    run.point_of_no_return.as_ref().and_then(|path| run.steps.get(path)).map(|state| state.order)
}

/// Whether the run has passed its point of no return and this path began before it, so that it must not be retried.
/// False for a step with a cleanup entry that failed or has an unknown result, because only that entry runs again.
pub(super) fn precedes_point_of_no_return(run: &Run, path: &Path) -> bool {
    let Some(no_return_order) = point_of_no_return_order(run) else { return false };
    let has_broken_entry = run
        .cleanup_entries
        .iter()
        .any(|(key, state)| key.step == *path && state.status.is_doubted_or_permanently_failed());
    let first = step_states_under(run, path).map(|(_, state)| state.order).min();
    !has_broken_entry && first.is_some_and(|first| first < no_return_order)
}

/// The states of a step, or of all steps in an iteration, loop or call.
fn step_states_under<'r>(
    run: &'r Run,
    path: &'r Path,
) -> impl Iterator<Item = (&'r Path, &'r StepRun)> {
    run.steps.iter().filter(move |(step, _)| step.belongs_to_step(path))
}

fn is_done_without_change(state: &StepRun) -> bool {
    matches!(state.status, StepStatus::Done { changed: false, .. })
}

fn is_approve_step(run: &Run, path: &Path) -> bool {
    run.plan.step(path).is_some_and(|step| matches!(step.kind, StepKind::Approve(_)))
}

fn has_until(run: &Run, path: &Path) -> bool {
    let kind = run.plan.step(path).map(|step| &step.kind);
    matches!(kind, Some(StepKind::Foreach { until: Some(_), .. }))
}

fn has_requested_approval(run: &Run, path: &Path) -> bool {
    run.approval_request.as_ref().is_some_and(|(requesting_step, _)| requesting_step == path)
}

/// The steps that ran directly before a failed step and changed nothing. They run again, because the failed step
/// depends on what they read.
fn preceding_read_only_steps(run: &Run, failed: &Path) -> Vec<Path> {
    let Some(order) = run.steps.get(failed).map(|state| state.order) else { return Vec::new() };
    let (scope, no_return_order) = (failed.scope(), point_of_no_return_order(run));
    let mut before: Vec<_> =
        step_states_under(run, &scope).filter(|(_, state)| state.order < order).collect();
    before.sort_unstable_by_key(|(_, state)| std::cmp::Reverse(state.order));
    let read_only = before.into_iter().take_while(|(path, state)| {
        is_done_without_change(state)
            && path.scope() == scope
            && !has_requested_approval(run, path)
            && no_return_order.is_none_or(|no_return_order| state.order > no_return_order)
    });
    read_only.map(|(path, _)| path.clone()).collect()
}

/// The paths to retry for the failures within `scope` that `on_error: continue` tolerated, other than `cause`. Later
/// steps that were skipped or changed nothing are included, because the retry makes their results stale. A failure is
/// not retried if a later step changed something, because that would reorder the repair.
fn tolerated_failure_retries(run: &Run, scope: &Path, cause: Option<&Path>) -> Vec<Path> {
    let failed = step_states_under(run, scope).filter(|(path, state)| {
        matches!(state.status, StepStatus::Failed { last: true, .. }) && Some(*path) != cause
    });
    let mut tolerated: Vec<(Path, Path)> = failed
        .filter_map(|(path, _)| Some((tolerating_ancestor(run, path)?, path.clone())))
        .filter(|(tolerating_scope, _)| tolerating_scope != scope && tolerating_scope.is_in(scope))
        .collect();
    tolerated.sort();
    let is_outside_tolerated = |path: &Path| {
        !tolerated.iter().any(|(tolerating_scope, _)| path.belongs_to_step(tolerating_scope))
    };
    let has_changed =
        |(path, state): (&Path, &StepRun)| !(changed_nothing(state) || run.only_reads(path));
    let mut paths = Vec::new();
    for (tolerating_scope, failed_step) in &tolerated {
        let Some(first_order) =
            step_states_under(run, tolerating_scope).map(|(_, state)| state.order).min()
        else {
            continue;
        };
        if point_of_no_return_order(run)
            .is_some_and(|no_return_order| first_order <= no_return_order)
            || is_finalized_between(run, tolerating_scope, scope)
        {
            continue;
        }
        let loop_or_step =
            tolerating_scope.loop_of_iteration().unwrap_or_else(|| tolerating_scope.clone());
        let later_steps: Vec<_> = step_states_under(run, scope)
            .filter(|(path, state)| {
                state.order > first_order && !path.belongs_to_step(&loop_or_step)
            })
            .filter(|(path, _)| Some(*path) != cause && is_outside_tolerated(path))
            .collect();
        // Do not retry a failed item of a loop with `until` once a later item has run without failing, because that
        // item may already have achieved the loop's goal.
        let has_later_item_run = has_until(run, &loop_or_step)
            && step_states_under(run, &loop_or_step)
                .any(|(path, state)| state.order > first_order && is_outside_tolerated(path));
        let blocks_retry =
            |step: &(&Path, &StepRun)| has_changed(*step) && !is_order_independent(run, step.0);
        if has_later_item_run || later_steps.iter().any(blocks_retry) {
            continue;
        }
        paths.extend(retry_paths_for_failure(run, tolerating_scope, failed_step));
        let stale = later_steps.iter().filter(|(path, state)| {
            (is_done_without_change(state) || state.status == StepStatus::Skipped)
                && !has_requested_approval(run, path)
        });
        let stale = stale.map(|(path, _)| outermost_loop_or_call(path, scope, &loop_or_step));
        paths.extend(
            stale.filter(|loop_or_step| !step_states_under(run, loop_or_step).any(has_changed)),
        );
    }
    paths
}

/// Whether a step's changes can be ignored when deciding if an earlier failed step may be retried. True if the step
/// belongs to a hook, or changes only quorate's own files.
fn is_order_independent(run: &Run, path: &Path) -> bool {
    let top = path.segs().first().map(|seg| &*seg.name);
    run.plan.steps.iter().any(|step| step.is_hook && Some(step.name.as_str()) == top)
        || matches!(run.plan.step(path).map(|step| &step.kind),
            Some(StepKind::Action(call)) if !call.traits.changes.affects_cluster())
}

/// Whether a step certainly changed nothing. One that may have changed the cluster blocks the retry of earlier steps.
fn changed_nothing(state: &StepRun) -> bool {
    match &state.status {
        StepStatus::Done { changed, .. } => !changed,
        StepStatus::Skipped | StepStatus::Disproved => true,
        StepStatus::Failed { .. } => !state.started,
        StepStatus::Started | StepStatus::Doubted { .. } => false,
    }
}

/// The innermost step, iteration or call whose `on_error: continue` tolerated this failure.
fn tolerating_ancestor(run: &Run, failed: &Path) -> Option<Path> {
    let continues_on_error =
        |path: &Path| run.plan.step(path).is_some_and(|step| step.on_error == OnError::Continue);
    let mut ancestor = failed.clone();
    while !ancestor.is_root() {
        if continues_on_error(&ancestor) {
            return Some(ancestor);
        }
        ancestor = ancestor.scope();
    }
    None
}

/// Whether a loop iteration or call that contains `tolerating_scope` and lies inside `scope` has run its `finally`
/// entries. If so, it has ended and `tolerating_scope` cannot be retried.
fn is_finalized_between(run: &Run, tolerating_scope: &Path, scope: &Path) -> bool {
    let mut enclosing = tolerating_scope.scope();
    while enclosing != *scope && !enclosing.is_root() {
        if lists::has_scope_ended(run, &enclosing) {
            return true;
        }
        enclosing = enclosing.scope();
    }
    false
}

/// The paths to retry for `failed_step`. `tolerating_scope` is the step, iteration or call whose `on_error: continue`
/// tolerated the failure.
///
/// An iteration or call whose finalizers all ran restarts from its beginning. If a finalizer was skipped, for example
/// because the member joined after all, it continues at the failed step with its finalizers pending again. An iteration
/// or call without finalizers also continues at the failed step. In those two cases the preceding read-only steps run
/// again first, because an operator may have done the remaining work by hand.
fn retry_paths_for_failure(run: &Run, tolerating_scope: &Path, failed_step: &Path) -> Vec<Path> {
    let mut ended_scope = None;
    let mut scope = failed_step.clone();
    while scope != *tolerating_scope && !scope.is_root() {
        scope = scope.scope();
        if lists::has_scope_ended(run, &scope) {
            ended_scope = Some(scope.clone());
        }
    }
    let Some(ended_scope) = ended_scope else {
        return [preceding_read_only_steps(run, failed_step), vec![failed_step.clone()]].concat();
    };
    // the finalizers of the scopes that the failure ended
    let is_ended_finalizer = |key: &EntryKey| {
        let scope = key.step.scope();
        key.list == CleanupList::Finally && scope.is_in(&ended_scope) && failed_step.is_in(&scope)
    };
    let finalizers: Vec<_> =
        run.cleanup_entries.iter().filter(|(key, _)| is_ended_finalizer(key)).collect();
    if !finalizers.iter().any(|(_, state)| state.status == StepStatus::Skipped) {
        return vec![ended_scope];
    }
    finalizers
        .into_iter()
        .map(|(key, _)| key.step.clone())
        .chain([failed_step.clone()])
        .chain(preceding_read_only_steps(run, failed_step))
        .collect()
}

/// Widens a path that is to be retried to the loop or call that contains it and lies directly in `scope`, so that this
/// reruns as a whole. Returns `path` unchanged if there is no such loop or call, or if it also contains `excluded`.
fn outermost_loop_or_call(path: &Path, scope: &Path, excluded: &Path) -> Path {
    let seg = path.segs().get(scope.segs().len());
    let outermost = seg.map(|seg| scope.step(std::sync::Arc::clone(&seg.name)));
    outermost
        .filter(|outermost| outermost != path && !excluded.belongs_to_step(outermost))
        .unwrap_or_else(|| path.clone())
}

/// Resets the run's state so that a journaled retry path runs again.
pub(super) fn reset_for_retry(run: &mut Run, path: &Path) {
    let is_broken_entry = |key: &EntryKey, state: &StepRun| {
        key.step == *path && state.status.is_doubted_or_permanently_failed()
    };
    let has_broken_entry =
        run.cleanup_entries.iter().any(|(key, state)| is_broken_entry(key, state));
    if has_broken_entry || run.unwind.is_some() {
        run.cleanup_entries.retain(|key, state| !is_broken_entry(key, state));
        let doubted = run
            .steps
            .get_mut(path)
            .filter(|state| matches!(state.status, StepStatus::Doubted { .. }));
        if let Some(state) = doubted.filter(|_| !has_broken_entry) {
            state.status = StepStatus::Started;
        }
        return;
    }
    let is_loop_or_call = run.plan.step(path).and_then(nested_steps).is_some();
    run.cleanup_entries.retain(|key, _| !key.step.belongs_to_step(path));
    // If `until` ended a loop that contains the retried path, reopen that loop, so that it evaluates `until` again.
    run.stopped_loops.retain(|loop_path, _| !path.belongs_to_step(loop_path));
    if is_loop_or_call {
        for other in run.steps.clone().keys().filter(|other| other.belongs_to_step(path)) {
            run.steps.remove_mut(other);
        }
        run.foreach_items.retain(|other, _| !other.belongs_to_step(path));
        run.stopped_loops.retain(|other, _| !other.belongs_to_step(path));
        run.call_params.retain(|other, _| !other.belongs_to_step(path));
        return;
    }
    if is_approve_step(run, path) {
        // Clear the old request, whose answer parked the run, so that a new one is made.
        if has_requested_approval(run, path) {
            (run.approval_request, run.approval, run.denied) = (None, None, None);
        }
        run.steps.remove_mut(path);
        return;
    }
    let Some(state) = run.steps.get_mut(path) else { return };
    match &mut state.status {
        StepStatus::Failed { last, .. } => {
            *last = false;
            state.attempts_before_resume = state.attempts;
        }
        StepStatus::Doubted { .. } => {
            state.status = StepStatus::Started;
            state.attempts_before_resume = state.attempts;
        }
        StepStatus::Done { changed: false, .. } | StepStatus::Skipped => {
            run.steps.remove_mut(path);
        }
        StepStatus::Started | StepStatus::Done { .. } | StepStatus::Disproved => {}
    }
}
