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
    let broken = run.entries.iter().filter(|(_, row)| row.stage.is_broken());
    if run.unwind.is_some() {
        // During a rollback, retry only broken entries and doubted steps.
        let doubted =
            run.steps.iter().filter(|(_, row)| matches!(row.stage, StepStatus::Doubted { .. }));
        let doubted = doubted.map(|(path, _)| path.clone());
        return sorted_unique(broken.map(|(key, _)| key.step.clone()).chain(doubted).collect());
    }
    let found = forward::walk_plan(run, &BTreeSet::new());
    let mut paths: Vec<Path> = found.doubted.into_iter().map(|(path, _)| path).collect();
    paths.extend(
        broken.filter(|(key, _)| key.list == CleanupList::Finally).map(|(key, _)| key.step.clone()),
    );
    for (path, _) in &found.failed {
        paths.push(path.clone());
        paths.extend(preceding_read_only_steps(run, path));
        paths.extend(tolerated_failure_retries(run, &path.scope(), Some(path)));
    }
    // A denied approval parks the run even in a loop with `on_error: continue`.
    let refused = run
        .ask
        .as_ref()
        .filter(|(path, _)| run.approval_failure().is_some() && is_approve_step(run, path));
    paths.extend(refused.map(|(path, _)| path.clone()));
    if run.unverified.is_some() {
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
    run.past_return.as_ref().and_then(|path| run.steps.get(path)).map(|row| row.order)
}

/// Whether the run has passed its point of no return and this path began before it, so that it must not be retried.
/// False for a step with a cleanup entry that failed or has an unknown result, because only that entry runs again.
pub(super) fn precedes_point_of_no_return(run: &Run, path: &Path) -> bool {
    let Some(floor) = point_of_no_return_order(run) else { return false };
    let entries = run.entries.iter().any(|(key, row)| key.step == *path && row.stage.is_broken());
    let first = step_states_under(run, path).map(|(_, row)| row.order).min();
    !entries && first.is_some_and(|first| first < floor)
}

/// The states of a step, or of all steps in an iteration, loop or call.
fn step_states_under<'r>(
    run: &'r Run,
    path: &'r Path,
) -> impl Iterator<Item = (&'r Path, &'r StepRun)> {
    run.steps.iter().filter(move |(of, _)| of.belongs_to_step(path))
}

fn is_done_without_change(row: &StepRun) -> bool {
    matches!(row.stage, StepStatus::Done { changed: false, .. })
}

fn is_approve_step(run: &Run, path: &Path) -> bool {
    run.plan.step(path).is_some_and(|step| matches!(step.kind, StepKind::Approve(_)))
}

fn has_until(run: &Run, path: &Path) -> bool {
    let kind = run.plan.step(path).map(|step| &step.kind);
    matches!(kind, Some(StepKind::Foreach { until: Some(_), .. }))
}

fn has_requested_approval(run: &Run, path: &Path) -> bool {
    run.ask.as_ref().is_some_and(|(asked, _)| asked == path)
}

/// The steps that ran directly before a failed step and changed nothing. They run again, because the failed step
/// depends on what they read.
fn preceding_read_only_steps(run: &Run, failed: &Path) -> Vec<Path> {
    let Some(order) = run.steps.get(failed).map(|row| row.order) else { return Vec::new() };
    let (scope, floor) = (failed.scope(), point_of_no_return_order(run));
    let mut before: Vec<_> =
        step_states_under(run, &scope).filter(|(_, row)| row.order < order).collect();
    before.sort_unstable_by_key(|(_, row)| std::cmp::Reverse(row.order));
    let result = before.into_iter().take_while(|(path, row)| {
        is_done_without_change(row)
            && path.scope() == scope
            && !has_requested_approval(run, path)
            && floor.is_none_or(|floor| row.order > floor)
    });
    result.map(|(path, _)| path.clone()).collect()
}

/// The paths to retry for the failures within `scope` that `on_error: continue` tolerated, other than `cause`. Later
/// steps that were skipped or changed nothing are included, because the retry makes their results stale. A failure is
/// not retried if a later step changed something, because that would reorder the repair.
fn tolerated_failure_retries(run: &Run, scope: &Path, cause: Option<&Path>) -> Vec<Path> {
    let failed = step_states_under(run, scope).filter(|(path, row)| {
        matches!(row.stage, StepStatus::Failed { last: true, .. }) && Some(*path) != cause
    });
    let mut units: Vec<(Path, Path)> = failed
        .filter_map(|(path, _)| Some((tolerating_ancestor(run, path)?, path.clone())))
        .filter(|(unit, _)| unit != scope && unit.is_in(scope))
        .collect();
    units.sort();
    let is_other = |path: &Path| !units.iter().any(|(unit, _)| path.belongs_to_step(unit));
    let has_changed =
        |(path, row): (&Path, &StepRun)| !(changed_nothing(row) || run.only_reads(path));
    let mut paths = Vec::new();
    for (unit, leaf) in &units {
        let Some(first) = step_states_under(run, unit).map(|(_, row)| row.order).min() else {
            continue;
        };
        if point_of_no_return_order(run).is_some_and(|floor| first <= floor)
            || is_finalized_between(run, unit, scope)
        {
            continue;
        }
        let whole = unit.loop_of_iteration().unwrap_or_else(|| unit.clone());
        let after: Vec<_> = step_states_under(run, scope)
            .filter(|(path, row)| row.order > first && !path.belongs_to_step(&whole))
            .filter(|(path, _)| Some(*path) != cause && is_other(path))
            .collect();
        // Do not retry a failed item of a loop with `until` once a later item has run without failing, because that
        // item may already have achieved the loop's goal.
        let is_overtaken = has_until(run, &whole)
            && step_states_under(run, &whole)
                .any(|(path, row)| row.order > first && is_other(path));
        let is_in_the_way =
            |step: &(&Path, &StepRun)| has_changed(*step) && !is_order_independent(run, step.0);
        if is_overtaken || after.iter().any(is_in_the_way) {
            continue;
        }
        paths.extend(retry_paths_for_failure(run, unit, leaf));
        let result = after.iter().filter(|(path, row)| {
            (is_done_without_change(row) || row.stage == StepStatus::Skipped)
                && !has_requested_approval(run, path)
        });
        let result = result.map(|(path, _)| outermost_loop_or_call(path, scope, &whole));
        paths.extend(result.filter(|whole| !step_states_under(run, whole).any(has_changed)));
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
fn changed_nothing(row: &StepRun) -> bool {
    match &row.stage {
        StepStatus::Done { changed, .. } => !changed,
        StepStatus::Skipped | StepStatus::Disproved => true,
        StepStatus::Failed { .. } => !row.started,
        StepStatus::Started | StepStatus::Doubted { .. } => false,
    }
}

/// The innermost step, iteration or call whose `on_error: continue` tolerated this failure.
fn tolerating_ancestor(run: &Run, failed: &Path) -> Option<Path> {
    let goes_on =
        |path: &Path| run.plan.step(path).is_some_and(|step| step.on_error == OnError::Continue);
    let mut unit = failed.clone();
    while !unit.is_root() {
        if goes_on(&unit) {
            return Some(unit);
        }
        unit = unit.scope();
    }
    None
}

/// Whether a loop iteration or call that contains `unit` and lies inside `scope` has run its `finally` entries. If so,
/// it has ended and `unit` cannot be retried.
fn is_finalized_between(run: &Run, unit: &Path, scope: &Path) -> bool {
    let mut around = unit.scope();
    while around != *scope && !around.is_root() {
        if lists::has_scope_ended(run, &around) {
            return true;
        }
        around = around.scope();
    }
    false
}

/// The paths to retry for the failed step `leaf`. `unit` is the step, iteration or call whose `on_error: continue`
/// tolerated the failure.
///
/// An iteration or call whose finalizers all ran restarts from its beginning. If a finalizer was skipped, for example
/// because the member joined after all, it continues at the failed step with its finalizers pending again. An iteration
/// or call without finalizers also continues at the failed step. In those two cases the preceding read-only steps run
/// again first, because an operator may have done the remaining work by hand.
fn retry_paths_for_failure(run: &Run, unit: &Path, leaf: &Path) -> Vec<Path> {
    let mut cleaned = None;
    let mut scope = leaf.clone();
    while scope != *unit && !scope.is_root() {
        scope = scope.scope();
        if lists::has_scope_ended(run, &scope) {
            cleaned = Some(scope.clone());
        }
    }
    let Some(cleaned) = cleaned else {
        return [preceding_read_only_steps(run, leaf), vec![leaf.clone()]].concat();
    };
    // the finalizers of the scopes that the failure ended
    let ended = |key: &EntryKey| {
        let scope = key.step.scope();
        key.list == CleanupList::Finally && scope.is_in(&cleaned) && leaf.is_in(&scope)
    };
    let finalizers: Vec<_> = run.entries.iter().filter(|(key, _)| ended(key)).collect();
    if !finalizers.iter().any(|(_, row)| row.stage == StepStatus::Skipped) {
        return vec![cleaned];
    }
    finalizers
        .into_iter()
        .map(|(key, _)| key.step.clone())
        .chain([leaf.clone()])
        .chain(preceding_read_only_steps(run, leaf))
        .collect()
}

/// Widens a path that is to be retried to the loop or call that contains it and lies directly in `scope`, so that this
/// reruns as a whole. Returns `path` unchanged if there is no such loop or call, or if it also contains the path `not`.
fn outermost_loop_or_call(path: &Path, scope: &Path, not: &Path) -> Path {
    let seg = path.segs().get(scope.segs().len());
    let whole = seg.map(|seg| scope.step(std::sync::Arc::clone(&seg.name)));
    whole
        .filter(|whole| whole != path && !not.belongs_to_step(whole))
        .unwrap_or_else(|| path.clone())
}

/// Resets the run's state so that a journaled retry path runs again.
pub(super) fn reset_for_retry(run: &mut Run, path: &Path) {
    let broken = |key: &EntryKey, row: &StepRun| key.step == *path && row.stage.is_broken();
    let entries = run.entries.iter().any(|(key, row)| broken(key, row));
    if entries || run.unwind.is_some() {
        run.entries.retain(|key, row| !broken(key, row));
        let doubted =
            run.steps.get_mut(path).filter(|row| matches!(row.stage, StepStatus::Doubted { .. }));
        if let Some(row) = doubted.filter(|_| !entries) {
            row.stage = StepStatus::Started;
        }
        return;
    }
    let holds_steps = run.plan.step(path).and_then(nested_steps).is_some();
    run.entries.retain(|key, _| !key.step.belongs_to_step(path));
    // If `until` ended a loop that contains the retried path, reopen that loop, so that it evaluates `until` again.
    run.stopped.retain(|looped, _| !path.belongs_to_step(looped));
    if holds_steps {
        for of in run.steps.clone().keys().filter(|of| of.belongs_to_step(path)) {
            run.steps.remove_mut(of);
        }
        run.items.retain(|of, _| !of.belongs_to_step(path));
        run.stopped.retain(|of, _| !of.belongs_to_step(path));
        run.calls.retain(|of, _| !of.belongs_to_step(path));
        return;
    }
    if is_approve_step(run, path) {
        // Clear the old request, whose answer parked the run, so that a new one is made.
        if has_requested_approval(run, path) {
            (run.ask, run.approval, run.denied) = (None, None, None);
        }
        run.steps.remove_mut(path);
        return;
    }
    let Some(row) = run.steps.get_mut(path) else { return };
    match &mut row.stage {
        StepStatus::Failed { last, .. } => {
            *last = false;
            row.forgiven = row.attempts;
        }
        StepStatus::Doubted { .. } => {
            row.stage = StepStatus::Started;
            row.forgiven = row.attempts;
        }
        StepStatus::Done { changed: false, .. } | StepStatus::Skipped => {
            run.steps.remove_mut(path);
        }
        StepStatus::Started | StepStatus::Done { .. } | StepStatus::Disproved => {}
    }
}
