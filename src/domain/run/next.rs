//! Decides what a run does next, as a pure function of its plan and journaled state.
//!
//! Live and recovered runs use the same code. The caller performs the returned work, journals the result and calls
//! again. Rolling back, parking and finishing are returned in the same way: a run that must park keeps returning `Park`
//! until that is journaled.

use std::collections::BTreeSet;

pub use super::todo::{LocatedStep, ParkingExplanation, WorkItem};
use super::{
    event::{CleanupList, EntryKey, Outcome},
    forward::{self, ForwardWalkResult},
    lists::{self, CleanupProgress},
    parking::explain_parking,
    path::Path,
    state::{Run, StepRun, StepStatus, Unwind},
};
pub use crate::rules::playbook::model::VERIFY_TIMEOUT;
use crate::rules::{action::Failure, playbook::model::StepKind};

/// The work that can be done now, in order. A parallel loop can yield several items. Empty if the run is parked or
/// finished.
///
/// `checked` holds the iterations for which `until` was just found false. An item that concerns the whole run
/// (`Unwind`, `Park`, `Verify`, `Finish`) comes alone, and only when every started action has a result.
pub fn next_work<'r>(run: &'r Run, checked: &BTreeSet<Path>) -> Vec<WorkItem<'r>> {
    if !run.is_active() {
        return Vec::new();
    }
    match &run.unwind {
        Some(unwind) => rollback_work(run, unwind, UndoBlockingRule::ByFailedOrBlocked),
        None => forward_work(run, forward::walk_plan(run, checked)),
    }
}

/// The next rollback work under the rules of earlier versions, whose journals must stay readable.
pub(super) fn legacy_rollback_work(run: &Run) -> Vec<WorkItem<'_>> {
    let unwind = run.unwind.as_ref().filter(|_| run.is_active());
    unwind.map_or_else(Vec::new, |unwind| rollback_work(run, unwind, UndoBlockingRule::ByFailures))
}

/// The rule for which later `undo` entries block an earlier one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UndoBlockingRule {
    /// Only a later entry that failed blocks, as in earlier versions.
    ByFailures,
    /// A later step's `undo` entry blocks if it failed or is itself blocked, since that step's change is still in
    /// place.
    ByFailedOrBlocked,
}

fn forward_work<'r>(run: &'r Run, walk: ForwardWalkResult<'r>) -> Vec<WorkItem<'r>> {
    let mut causes: Vec<String> =
        walk.doubted.iter().map(|doubted| unknown_result_message(run, doubted)).collect();
    causes.extend(walk.broken.into_iter().map(|broken| broken.why));
    // A denied or expired approval request ends the run, even in a loop with `on_error: continue`.
    let failure =
        run.approval_failure().or(walk.failed.into_iter().next().map(|(_, failure)| failure));
    if !causes.is_empty() || failure.is_some() {
        return roll_back_or_park(run, causes, failure);
    }
    if !walk.is_finished {
        return walk.work;
    }
    if let Some(verify) = run.plan.verify.as_ref().filter(|_| !run.verified) {
        return match &run.verify_failure {
            Some(failure) => roll_back_or_park(run, Vec::new(), Some(failure.clone())),
            None => vec![WorkItem::Verify(verify)],
        };
    }
    match lists::next_finalizer(run, &Path::root()) {
        CleanupProgress::Clear => vec![WorkItem::Finish(Outcome::Succeeded, None)],
        CleanupProgress::Next(work) => vec![work],
        CleanupProgress::Broken(broken) => roll_back_or_park(run, vec![broken.why], None),
    }
}

fn unknown_result_message(run: &Run, (path, why): &(Path, String)) -> String {
    let repeat_notice = if run.repeats_on_resume(path) {
        ". If that is still unknown when the run is resumed, the step is repeated"
    } else {
        ""
    };
    let why = why.trim_end_matches('.');
    format!("step {path} was started, but its result is unknown: {why}{repeat_notice}")
}

/// Handles a run that cannot continue. Actions still in progress in other iterations finish first. A failure before the
/// point of no return then rolls back. The run parks instead after a later failure, if a step's effect cannot be
/// determined, or if a `finally` entry failed or has an unknown outcome.
fn roll_back_or_park(
    run: &Run,
    mut causes: Vec<String>,
    failure: Option<Failure>,
) -> Vec<WorkItem<'_>> {
    let unresolved = unresolved_work(run);
    if !unresolved.is_empty() {
        return unresolved;
    }
    match failure {
        Some(failure) if causes.is_empty() && run.point_of_no_return.is_none() => {
            vec![WorkItem::Unwind(Outcome::Undone, failure)]
        }
        failure => {
            causes.extend(failure.map(|failure| failure.message));
            vec![WorkItem::Park(explain_parking(run, &causes))]
        }
    }
}

/// The steps and entries that started and have no result.
fn unresolved_work(run: &Run) -> Vec<WorkItem<'_>> {
    let started = lists::started_steps(run);
    let mut unresolved = unresolved_entries(run, &started);
    let steps = started.into_iter().filter(|(state, _)| state.status == StepStatus::Started);
    unresolved.extend(steps.map(|(_, located)| WorkItem::Resolve(located)));
    unresolved
}

fn unresolved_entries<'r>(
    run: &'r Run,
    started: &[(&StepRun, LocatedStep<'r>)],
) -> Vec<WorkItem<'r>> {
    let mut unresolved = Vec::new();
    for (state, located) in started {
        for list in [CleanupList::Undo, CleanupList::Finally] {
            match lists::cleanup_progress(run, state, located, list) {
                CleanupProgress::Next(work @ WorkItem::ResolveEntry(..)) => unresolved.push(work),
                CleanupProgress::Next(_) | CleanupProgress::Clear | CleanupProgress::Broken(_) => {}
            }
        }
    }
    unresolved
}

/// The next work of a rollback, in this order:
///
/// 1. Resolve started and failed steps, since a failed one may have taken effect. Park if that stays unknown.
/// 2. Run the finalizers of open scopes, from the inside out.
/// 3. Run `undo` entries, latest step first.
/// 4. Run the top-level finalizers.
fn rollback_work<'r>(
    run: &'r Run,
    unwind: &Unwind,
    blocking_rule: UndoBlockingRule,
) -> Vec<WorkItem<'r>> {
    let started = lists::started_steps(run);
    let mut unresolved = unresolved_entries(run, &started);
    let to_check =
        started.iter().filter(|(state, located)| needs_effect_check(state, located, unwind.undo));
    unresolved.extend(to_check.map(|(_, located)| WorkItem::Resolve(located.clone())));
    if !unresolved.is_empty() {
        return unresolved;
    }
    // A step whose effect is unknown may still be running, so park unless the run was abandoned.
    let doubted = started.iter().find_map(|(state, located)| match &state.status {
        StepStatus::Doubted { why } if !unwind.is_abandoned() => {
            Some((located.path.clone(), why.clone()))
        }
        StepStatus::Doubted { .. }
        | StepStatus::Started
        | StepStatus::Done { .. }
        | StepStatus::Skipped
        | StepStatus::Failed { .. }
        | StepStatus::Disproved => None,
    });
    if let Some(found) = doubted {
        return vec![WorkItem::Park(explain_parking(run, &[unknown_result_message(run, &found)]))];
    }
    let nested = started.iter().filter(|(_, located)| !located.scope().is_root());
    let undo = started.iter().filter(|_| unwind.undo);
    let top_level = started.iter().filter(|(_, located)| located.scope().is_root());
    let order = nested.map(|step| (step, CleanupList::Finally));
    let order = order.chain(undo.map(|step| (step, CleanupList::Undo)));
    let (mut failed_undos, mut blocked_undos) = (Vec::new(), Vec::new());
    for ((state, located), list) in order.chain(top_level.map(|step| (step, CleanupList::Finally)))
    {
        let (target, progress) =
            (StepTarget::of(state, located), lists::cleanup_progress(run, state, located, list));
        if list == CleanupList::Undo && !matches!(progress, CleanupProgress::Clear) {
            let first_entry = EntryKey { step: located.path.clone(), list, index: 0 };
            let waits_for_blocked_undos = blocking_rule == UndoBlockingRule::ByFailedOrBlocked
                && !run.cleanup_entries.contains_key(&first_entry);
            if failed_undos.iter().any(|(later, _)| target.undo_depends_on(*later))
                || (waits_for_blocked_undos
                    && blocked_undos.iter().any(|later| target.undo_depends_on(*later)))
            {
                // A later change that depends on this one is still in place, so keep this one too.
                blocked_undos.push(target);
                continue;
            }
        }
        match progress {
            CleanupProgress::Next(work) => return vec![work],
            CleanupProgress::Broken(broken) if broken.is_doubt && !unwind.is_abandoned() => {
                return vec![WorkItem::Park(explain_parking(run, &[broken.why]))];
            }
            CleanupProgress::Broken(broken) if list == CleanupList::Undo => {
                failed_undos.push((target, broken.why));
            }
            CleanupProgress::Clear | CleanupProgress::Broken(_) => {} // a failed entry ends its own list
        }
    }
    if !failed_undos.is_empty() && !unwind.is_abandoned() {
        let causes: Vec<String> = failed_undos.into_iter().map(|(_, why)| why).collect();
        return vec![WorkItem::Park(explain_parking(run, &causes))];
    }
    let broken =
        run.cleanup_entries.values().any(|state| state.status.is_doubted_or_permanently_failed());
    let outcome = if broken { Outcome::Failed } else { unwind.outcome };
    vec![WorkItem::Finish(outcome, Some(unwind.failure.clone()))]
}

/// The target that a step changes.
#[derive(Clone, Copy)]
enum StepTarget<'r> {
    Member(&'r str),
    /// A stateless service on a host, such as the kubelet.
    Service,
    Anything,
}

impl<'r> StepTarget<'r> {
    fn of(state: &'r StepRun, located: &LocatedStep<'r>) -> Self {
        match (&located.step.kind, located.step.kind.target_member(&state.args)) {
            (_, Some(member)) => Self::Member(member),
            (StepKind::Action(call), None) if call.traits.stateless => Self::Service,
            (_, None) => Self::Anything,
        }
    }

    /// Whether the `undo` of a step that changed `self` must wait until a step that changed `later` has been undone.
    /// Undoing a change to an etcd member never waits for a service such as the kubelet. Undoing a change to a service
    /// does wait, because a member that is still in place may need that service.
    fn undo_depends_on(self, later: Self) -> bool {
        match (self, later) {
            (Self::Member(one), Self::Member(other)) => one == other,
            (Self::Member(_), Self::Service) => false,
            (Self::Service | Self::Anything, _) | (_, Self::Anything) => true,
        }
    }
}

/// Whether a step's actual effect must be checked before the rollback continues.
fn needs_effect_check(state: &StepRun, located: &LocatedStep<'_>, undo: bool) -> bool {
    let may_have_acted = match &state.status {
        StepStatus::Started => true,
        StepStatus::Failed { .. } | StepStatus::Doubted { .. } => {
            undo && !state.checked_in_rollback
        }
        StepStatus::Done { .. } | StepStatus::Skipped | StepStatus::Disproved => false,
    };
    may_have_acted && matches!(located.step.kind, StepKind::Action(_))
}
