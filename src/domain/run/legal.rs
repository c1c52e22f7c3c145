//! Validates each record against the run's state, and gives a reason for each rejection.
//!
//! A rejected record changes nothing. Steps must begin in plan order. It is enough to check the preceding step and the
//! enclosing scopes, because earlier steps passed the same check. Parallel loops and records about the whole run need a
//! full walk of the plan.

use std::{collections::BTreeSet, sync::Arc};

use super::{
    event::{CleanupList, EntryKey, Outcome, RunEvent},
    forward, lists, next,
    path::Path,
    plan::LOOP_ITEMS_MAX,
    resume,
    state::{Run, StepRun, StepStatus},
    todo::{LocatedStep, WorkItem},
};
use crate::rules::{
    action::ErrorKind,
    playbook::model::{Step, StepKind, nested_steps},
};

/// The error for a journal record that cannot be applied in the run's current state, such as a step out of order.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind}{} is not valid in the run's current state: {why}", subject_suffix(.subject.as_deref()))]
pub struct Illegal {
    /// The record's kind.
    pub kind: &'static str,
    /// The step or entry that the record refers to, if any.
    pub subject: Option<String>,
    /// Why the record is invalid.
    pub why: String,
}

fn subject_suffix(subject: Option<&str>) -> String {
    subject.map_or(String::new(), |subject| format!(" of {subject}"))
}

type LegalityResult = Result<(), String>;

/// Checks that the record is valid in the run's current state.
pub(super) fn check_event(run: &Run, event: &RunEvent) -> Result<(), Illegal> {
    check_event_preconditions(run, event).map_err(|why| Illegal {
        kind: event.kind(),
        subject: event_subject(event),
        why,
    })
}

fn event_subject(event: &RunEvent) -> Option<String> {
    match event {
        RunEvent::ForeachStarted { step, .. }
        | RunEvent::ForeachStopped { step, .. }
        | RunEvent::CallStarted { step, .. }
        | RunEvent::StepSkipped { step }
        | RunEvent::StepStarted { step, .. }
        | RunEvent::StepDone { step, .. }
        | RunEvent::StepFailed { step, .. }
        | RunEvent::StepDisproved { step, .. }
        | RunEvent::StepDoubted { step, .. }
        | RunEvent::ApprovalAsked { step, .. } => Some(step.to_string()),
        RunEvent::EntryStarted { entry, .. }
        | RunEvent::EntryDone { entry, .. }
        | RunEvent::EntrySkipped { entry, .. }
        | RunEvent::EntryFailed { entry, .. }
        | RunEvent::EntryDoubted { entry, .. } => Some(format!("{} {}", entry.step, entry.index)),
        RunEvent::RunStarted { .. }
        | RunEvent::Approved { .. }
        | RunEvent::Denied { .. }
        | RunEvent::UnwindStarted { .. }
        | RunEvent::RunParked { .. }
        | RunEvent::RunResumed { .. }
        | RunEvent::Verified
        | RunEvent::VerifyFailed { .. }
        | RunEvent::RunFinished { .. } => None,
    }
}

fn check_event_preconditions(run: &Run, event: &RunEvent) -> LegalityResult {
    if matches!(event, RunEvent::RunStarted { .. }) {
        return Err("the run has already started".into());
    }
    if let Some((outcome, ..)) = &run.finished {
        return Err(format!("the run has ended: {}", outcome.label()));
    }
    let unparks = matches!(event, RunEvent::RunResumed { .. } | RunEvent::UnwindStarted { .. });
    if run.parked.is_some() && !unparks {
        return Err("the run is parked".into());
    }
    match event {
        // An external cause can park a run at any time. Steps in progress then have an unknown result on resume.
        RunEvent::RunStarted { .. } | RunEvent::RunParked { .. } => Ok(()),
        RunEvent::ForeachStarted { step, items } => {
            require(items.len() <= LOOP_ITEMS_MAX, "the loop has too many items")?;
            check_step_expansion(run, step, /* is_loop */ true)
        }
        RunEvent::CallStarted { step, .. } => {
            check_step_expansion(run, step, /* is_loop */ false)
        }
        RunEvent::ForeachStopped { step, item } => check_loop_stop(run, step, item),
        RunEvent::StepSkipped { step } => {
            require_not_unwinding(run)?;
            let found = step_in_started_scope(run, step)?;
            if !run.may_skip_again(step) {
                require_not_started(run, step)?;
            }
            require(found.when.is_some(), "the step has no `when`")?;
            check_step_order(run, step)
        }
        RunEvent::StepStarted { step, attempt, irreversible, .. } => {
            check_step_start(run, step, *attempt, *irreversible)
        }
        RunEvent::StepDone { step, .. } => check_step_result(run, step, /* is_success */ true),
        RunEvent::StepFailed { step, last, .. } => check_step_failure(run, step, *last),
        RunEvent::StepDisproved { step, finding } => check_step_disproof(run, step, finding),
        RunEvent::StepDoubted { step, .. } => require_unknown_effect(run, step),
        RunEvent::EntryStarted { entry, attempt, .. } => {
            let state = require_next_entry(run, entry)?;
            let expected = state.map_or(0, |state| state.attempts) + 1;
            check_attempt_number(*attempt, expected)
        }
        RunEvent::EntryDone { entry, .. } => {
            let state = require_open_entry(run, entry)?;
            let started = state.is_some_and(|state| state.status == StepStatus::Started);
            require(started, "the step was not started")
        }
        RunEvent::EntrySkipped { entry, .. }
        | RunEvent::EntryFailed { entry, .. }
        | RunEvent::EntryDoubted { entry, .. } => check_entry_result(run, entry),
        RunEvent::ApprovalAsked { step, .. } => check_approval_request(run, step),
        RunEvent::Approved { .. } | RunEvent::Denied { .. } => {
            require(run.is_awaiting_approval(), "no approval request is open")
        }
        RunEvent::UnwindStarted { undo, .. } => check_unwind_start(run, *undo),
        RunEvent::RunResumed { retry, .. } => check_resume(run, retry),
        RunEvent::Verified | RunEvent::VerifyFailed { .. } => check_verification(run),
        RunEvent::RunFinished { outcome, .. } => check_run_finish(run, *outcome),
    }
}

impl Run {
    /// Whether a step that was already attempted may still be skipped if its `when` has become false. This is allowed
    /// if its action never started. It is also allowed for an action that cannot be rolled back, such as a member
    /// removal, if the call was refused or never reached its target, or an operator has resumed the run since. In that
    /// second case, the step must have no cleanup entries and must not be the point of no return.
    pub fn may_skip_again(&self, path: &Path) -> bool {
        let Some((state, step)) = self.steps.get(path).zip(self.plan.step(path)) else {
            return false;
        };
        let is_final = matches!(&step.kind, StepKind::Action(call) if call.traits.has_no_rollback);
        let is_final_without_cleanup =
            is_final && !step.irreversible && step.undo.is_empty() && step.finally.is_empty();
        match &state.status {
            StepStatus::Failed { failure, last: false } => {
                let may_have_reached_target =
                    matches!(failure.kind, ErrorKind::Timeout | ErrorKind::Unavailable);
                !state.started
                    || (is_final_without_cleanup
                        && (!may_have_reached_target || state.is_resumed_since_attempt()))
            }
            StepStatus::Disproved => is_final_without_cleanup,
            StepStatus::Failed { .. }
            | StepStatus::Started
            | StepStatus::Done { .. }
            | StepStatus::Skipped
            | StepStatus::Doubted { .. } => false,
        }
    }
}

fn require(holds: bool, why: &str) -> LegalityResult {
    if holds { Ok(()) } else { Err(why.to_owned()) }
}

fn require_not_unwinding(run: &Run) -> LegalityResult {
    require(run.unwind.is_none(), "the run is rolling back")
}

/// Looks up a step, and checks that all its enclosing scopes have started.
fn step_in_started_scope<'r>(run: &'r Run, path: &Path) -> Result<&'r Step, String> {
    let is_step_path = path.segs().last().is_some_and(|seg| seg.item.is_none());
    let step = run.plan.step(path).filter(|_| is_step_path).ok_or("the plan has no such step")?;
    let mut scope = path.scope();
    while !scope.is_root() {
        let has_started = match (scope.loop_of_iteration(), scope.segs().last()) {
            (Some(loop_path), Some(seg)) => {
                run.loop_items(&loop_path).any(|item| Some(item) == seg.item.as_ref())
            }
            (_, _) => run.call_params.contains_key(&scope),
        };
        require(has_started, &format!("{scope} has not started"))?;
        scope = scope.scope();
    }
    Ok(step)
}

fn is_action(step: &Step) -> bool {
    matches!(step.kind, StepKind::Action(_))
}

fn require_not_started(run: &Run, path: &Path) -> LegalityResult {
    let begun = run.steps.contains_key(path)
        || run.foreach_items.contains_key(path)
        || run.call_params.contains_key(path);
    require(!begun, "the step has already started")
}

fn check_step_expansion(run: &Run, path: &Path, is_loop: bool) -> LegalityResult {
    require_not_unwinding(run)?;
    let is_expected_kind = match step_in_started_scope(run, path)?.kind {
        StepKind::Foreach { .. } => is_loop,
        StepKind::Call { .. } => !is_loop,
        StepKind::Action(_)
        | StepKind::Wait { .. }
        | StepKind::Expect { .. }
        | StepKind::Require { .. }
        | StepKind::RecordLoss { .. }
        | StepKind::RecordNote(_)
        | StepKind::Approve(_) => false,
    };
    require(
        is_expected_kind,
        if is_loop { "the step is not a loop" } else { "the step is not a call" },
    )?;
    require_not_started(run, path)?;
    check_step_order(run, path)
}

fn check_loop_stop(run: &Run, path: &Path, item: &str) -> LegalityResult {
    let is_this_until_check = |work: &WorkItem<'_>| matches!(work, WorkItem::Until(step, _, next) if step.path == *path && **next == *item);
    let is_until_due =
        next::next_work(run, &enclosing_iterations(run, path)).iter().any(is_this_until_check);
    require(is_until_due, "the loop's `until` is not evaluated before that item")
}

/// The iterations of all loops around a step.
fn enclosing_iterations(run: &Run, path: &Path) -> BTreeSet<Path> {
    let enclosing_loops = run
        .foreach_items
        .iter()
        .filter(|(loop_path, _)| *loop_path != path && path.belongs_to_step(loop_path));
    enclosing_loops
        .flat_map(|(loop_path, items)| items.iter().map(|item| loop_path.iteration(item.clone())))
        .collect()
}

fn available_work(run: &Run) -> Vec<WorkItem<'_>> {
    next::next_work(run, &BTreeSet::new())
}

/// Checks that the preceding step has finished, in the step's own scope and in each enclosing one.
fn check_step_order(run: &Run, path: &Path) -> LegalityResult {
    let mut current = path.clone();
    loop {
        let scope = current.scope();
        if let Some(previous) = step_before(run, &current) {
            let is_finished = forward::is_step_finished(run, &previous);
            require(is_finished, &format!("step {} has not finished", previous.path))?;
        }
        if scope.is_root() {
            return Ok(());
        }
        if let Some(loop_path) = scope.loop_of_iteration() {
            check_iteration_may_start(run, path, &loop_path, &scope)?;
            current = loop_path;
        } else {
            current = scope;
        }
    }
}

fn step_before<'r>(run: &'r Run, path: &Path) -> Option<LocatedStep<'r>> {
    let scope = path.scope();
    let steps =
        if scope.is_root() { &run.plan.steps } else { nested_steps(run.plan.step(&scope)?)? };
    let index = steps.iter().position(|step| step.name == path.name())?;
    let step = &steps[index.checked_sub(1)?];
    Some(LocatedStep { path: scope.step(step.name.as_str()), step })
}

/// Checks that a loop may work on this item now: earlier items have begun and the parallelism limit allows it.
fn check_iteration_may_start(
    run: &Run,
    path: &Path,
    loop_path: &Path,
    scope: &Path,
) -> LegalityResult {
    let Some(StepKind::Foreach { at_once, .. }) = run.plan.step(loop_path).map(|step| &step.kind)
    else {
        return Err("the step is not in a loop".into());
    };
    if *at_once > 1 {
        // In a parallel loop, a failure in one item blocks the items that have not begun, so ask the scheduler
        // (`next_work`) whether this step may begin. The loop's `until` was evaluated before this record was written,
        // so tell the scheduler that the step's iterations need no further `until` check.
        let next_items = next::next_work(run, &enclosing_iterations(run, path));
        let is_next = next_items.iter().any(|work| work.step_to_begin() == Some(path));
        return require(is_next, "the step is not next");
    }
    for item in run.loop_items(loop_path) {
        let other = loop_path.iteration(Arc::clone(item));
        if other == *scope {
            return Ok(());
        }
        let is_finished = forward::is_iteration_finished(run, loop_path, &other);
        require(is_finished, &format!("{other} has not finished"))?;
    }
    Err(format!("{scope} has not started"))
}

fn check_step_start(run: &Run, path: &Path, attempt: u32, irreversible: bool) -> LegalityResult {
    require_not_unwinding(run)?;
    require(
        !run.is_awaiting_approval() && !is_awaiting_approval(run, path),
        "approval is pending or was not given",
    )?;
    let step = step_in_started_scope(run, path)?;
    require(is_action(step), "the step is not an action")?;
    require(irreversible == step.irreversible, "`irreversible` differs from the plan")?;
    let state = run.steps.get(path);
    match state.map(|state| &state.status) {
        None | Some(StepStatus::Disproved | StepStatus::Failed { last: false, .. }) => {}
        Some(status) => return Err(format!("the step's state is {}", status.label())),
    }
    check_attempt_number(attempt, state.map_or(0, |state| state.attempts) + 1)?;
    check_step_order(run, path)
}

fn check_attempt_number(got: u32, expected: u32) -> LegalityResult {
    require(got == expected, &format!("expected attempt {expected}, found attempt {got}"))
}

/// Checks that a step may record a result. An action must be started before it succeeds, but a control step need not
/// be. During a rollback, a step that failed or whose effect could not be determined (`Doubted`) may get a new result.
fn check_step_result(run: &Run, path: &Path, is_success: bool) -> LegalityResult {
    let step = step_in_started_scope(run, path)?;
    let state = run.steps.get(path);
    match state.map(|state| &state.status) {
        Some(StepStatus::Started) => Ok(()),
        Some(StepStatus::Failed { .. } | StepStatus::Doubted { .. }) if run.unwind.is_some() => {
            require(state.is_some_and(|state| state.started), "the step was not started")
        }
        None | Some(StepStatus::Disproved | StepStatus::Failed { last: false, .. }) => {
            require_not_unwinding(run)?;
            if state.is_none() {
                require_not_started(run, path)?;
            }
            require(!(is_success && is_action(step)), "the step was not started")?;
            let is_loop_or_call =
                matches!(step.kind, StepKind::Foreach { .. } | StepKind::Call { .. });
            require(!(is_success && is_loop_or_call), "a loop or call has no result of its own")?;
            require(!(is_success && is_awaiting_approval(run, path)), "the step was not approved")?;
            check_step_order(run, path)
        }
        Some(status) => Err(format!("the step's state is {}", status.label())),
    }
}

fn check_step_failure(run: &Run, path: &Path, is_last_attempt: bool) -> LegalityResult {
    check_step_result(run, path, /* is_success */ false)?;
    require(is_last_attempt || run.unwind.is_none(), "steps are not retried during a rollback")
}

/// Checks that a step's effect is unknown: it started and has no result yet. During a rollback, this also covers a
/// started step that failed, or whose effect an earlier check could not determine (`Doubted`).
fn require_unknown_effect(run: &Run, path: &Path) -> LegalityResult {
    require(is_action(step_in_started_scope(run, path)?), "the step is not an action")?;
    let state = run.steps.get(path).ok_or("the step was not started")?;
    let is_effect_unknown = match &state.status {
        StepStatus::Started => true,
        StepStatus::Failed { .. } | StepStatus::Doubted { .. } => {
            state.started && run.unwind.is_some()
        }
        StepStatus::Done { .. } | StepStatus::Skipped | StepStatus::Disproved => false,
    };
    require(is_effect_unknown, &format!("the step's state is {}", state.status.label()))
}

fn check_step_disproof(run: &Run, path: &Path, finding: &str) -> LegalityResult {
    require_unknown_effect(run, path)?;
    let is_point_of_no_return = run.steps.get(path).is_some_and(|state| state.irreversible);
    require(
        !(is_point_of_no_return && finding.trim().is_empty()),
        "disproving a point of no return requires a finding",
    )
}

/// Whether a step requested approval and has not received it.
fn is_awaiting_approval(run: &Run, path: &Path) -> bool {
    run.approval_request.as_ref().is_some_and(|(requesting_step, _)| requesting_step == path)
        && run.approval.is_none()
}

/// Checks that an `undo` or `finally` entry applies and is unfinished. Returns its state, if it has any.
fn require_open_entry<'r>(run: &'r Run, key: &EntryKey) -> Result<Option<&'r StepRun>, String> {
    let step = step_in_started_scope(run, &key.step)?;
    let located = LocatedStep { path: key.step.clone(), step };
    let is_in_plan = lists::cleanup_entries(&located, key.list).get(key.index).is_some();
    require(is_in_plan, "the plan has no such entry")?;
    let state = run.steps.get(&key.step).filter(|state| lists::needs_cleanup(state, key.list));
    state.ok_or("the step left nothing to clean up")?;
    if key.list == CleanupList::Undo {
        let is_rolling_back = run.unwind.as_ref().is_some_and(|unwind| unwind.undo);
        require(is_rolling_back, "the run is not rolling back")?;
    }
    let state = run.cleanup_entries.get(key);
    match state.map(|state| &state.status) {
        None
        | Some(
            StepStatus::Started | StepStatus::Disproved | StepStatus::Failed { last: false, .. },
        ) => {}
        Some(status) => return Err(format!("the step's state is {}", status.label())),
    }
    Ok(state)
}

/// Like `require_open_entry`, but the entry must also be next in order. Results of started entries skip this check,
/// because they can arrive at any time.
fn require_next_entry<'r>(run: &'r Run, key: &EntryKey) -> Result<Option<&'r StepRun>, String> {
    let state = require_open_entry(run, key)?;
    let contains_entry =
        |next_items: Vec<WorkItem<'_>>| next_items.iter().any(|work| work.entry() == Some(key));
    require(
        contains_entry(available_work(run)) || contains_entry(next::legacy_rollback_work(run)),
        "the step is not next",
    )?;
    Ok(state)
}

fn check_entry_result(run: &Run, key: &EntryKey) -> LegalityResult {
    let is_started =
        require_open_entry(run, key)?.is_some_and(|state| state.status == StepStatus::Started);
    if is_started { Ok(()) } else { require_next_entry(run, key).map(|_| ()) }
}

fn check_approval_request(run: &Run, path: &Path) -> LegalityResult {
    require_not_unwinding(run)?;
    let step = step_in_started_scope(run, path)?;
    let may_ask = match &step.kind {
        StepKind::Approve(_) => true,
        // If the playbook has no `approve`, the first step that changes the cluster requests approval.
        StepKind::Action(call) => call.traits.changes.affects_cluster(),
        StepKind::Foreach { .. }
        | StepKind::Call { .. }
        | StepKind::Wait { .. }
        | StepKind::Expect { .. }
        | StepKind::Require { .. }
        | StepKind::RecordLoss { .. }
        | StepKind::RecordNote(_) => false,
    };
    require(may_ask, "the step does not request approval")?;
    let has_requested =
        run.approval_request.as_ref().is_some_and(|(requester, _)| requester == path);
    // Only the open request may be repeated, which renews it.
    require(has_requested == run.is_awaiting_approval(), "approval was already requested")?;
    let awaits_retry_without_start = |state: &StepRun| {
        !state.started && matches!(state.status, StepStatus::Failed { last: false, .. })
    };
    require(
        run.steps.get(path).is_none_or(awaits_retry_without_start),
        "the step has already started",
    )?;
    check_step_order(run, path)
}

/// Checks that the run may start to unwind, that is, to run its cleanup entries and finish. `undo` is true if that
/// includes a rollback. A run that is already unwinding may start again only if it is parked, which happens when an
/// operator abandons it.
fn check_unwind_start(run: &Run, undo: bool) -> LegalityResult {
    require(run.unwind.is_none() || run.parked.is_some(), "the run is rolling back")?;
    require(!(undo && run.point_of_no_return.is_some()), "the point of no return is passed")?;
    let keeps_changes =
        run.point_of_no_return.is_some() || super::parking::is_parked_on_final_cleanup(run);
    // A parked run that built a new cluster may end without a rollback, because clients may be using that cluster.
    require(
        undo || keeps_changes || (run.parked.is_some() && run.built_cluster_id.is_some()),
        "the run can still be rolled back",
    )
}

fn check_resume(run: &Run, retry: &[Path]) -> LegalityResult {
    require(run.parked.is_some(), "the run is not parked")?;
    for path in retry {
        let known = run.plan.step(path).is_some();
        require(known, &format!("the plan has no step {path}"))?;
        let may_be_retried = !resume::precedes_point_of_no_return(run, path);
        require(may_be_retried, &format!("{path} is before the point of no return"))?;
    }
    Ok(())
}

fn check_verification(run: &Run) -> LegalityResult {
    require_not_unwinding(run)?;
    require(run.plan.verify.is_some(), "the plan has nothing to verify")?;
    require(!run.verified, "the run is already verified")?;
    require(run.verify_failure.is_none(), "verification has already failed")?;
    require(
        matches!(available_work(run).as_slice(), [WorkItem::Verify(_)]),
        "a step has not finished",
    )
}

fn check_run_finish(run: &Run, outcome: Outcome) -> LegalityResult {
    match available_work(run).as_slice() {
        [WorkItem::Finish(expected, _)] if *expected == outcome => Ok(()),
        [WorkItem::Finish(expected, _)] => {
            Err(format!("the expected outcome is {}", expected.label()))
        }
        _ => Err("the run has steps left".into()),
    }
}
