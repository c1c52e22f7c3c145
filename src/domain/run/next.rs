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
        Some(unwind) => rollback_work(run, unwind, UndoBlockingRule::ByAllThatStands),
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
    ByAllThatStands,
}

fn forward_work<'r>(run: &'r Run, found: ForwardWalkResult<'r>) -> Vec<WorkItem<'r>> {
    let mut causes: Vec<String> =
        found.doubted.iter().map(|doubted| unknown_result_message(run, doubted)).collect();
    causes.extend(found.broken.into_iter().map(|broken| broken.why));
    // A denied or expired approval request ends the run, even in a loop with `on_error: continue`.
    let failure =
        run.approval_failure().or(found.failed.into_iter().next().map(|(_, failure)| failure));
    if !causes.is_empty() || failure.is_some() {
        return roll_back_or_park(run, causes, failure);
    }
    if !found.is_finished {
        return found.todos;
    }
    if let Some(verify) = run.plan.verify.as_ref().filter(|_| !run.verified) {
        return match &run.unverified {
            Some(failure) => roll_back_or_park(run, Vec::new(), Some(failure.clone())),
            None => vec![WorkItem::Verify(verify)],
        };
    }
    match lists::next_finalizer(run, &Path::root()) {
        CleanupProgress::Clear => vec![WorkItem::Finish(Outcome::Succeeded, None)],
        CleanupProgress::Next(todo) => vec![todo],
        CleanupProgress::Broken(broken) => roll_back_or_park(run, vec![broken.why], None),
    }
}

fn unknown_result_message(run: &Run, (path, why): &(Path, String)) -> String {
    let again = if run.repeats_on_resume(path) {
        ". If that is still unknown when the run is resumed, the step is repeated"
    } else {
        ""
    };
    let why = why.trim_end_matches('.');
    format!("step {path} was started, but its result is unknown: {why}{again}")
}

/// Handles a run that cannot continue. Actions still in progress in other iterations finish first. A failure before the
/// point of no return then rolls back. The run parks instead after a later failure, if a step's effect cannot be
/// determined, or if a `finally` entry failed or has an unknown outcome.
fn roll_back_or_park(
    run: &Run,
    mut causes: Vec<String>,
    failure: Option<Failure>,
) -> Vec<WorkItem<'_>> {
    let open = unresolved_work(run);
    if !open.is_empty() {
        return open;
    }
    match failure {
        Some(failure) if causes.is_empty() && run.past_return.is_none() => {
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
    let begun = lists::started_steps(run);
    let mut open = unresolved_entries(run, &begun);
    let steps = begun.into_iter().filter(|(row, _)| row.stage == StepStatus::Started);
    open.extend(steps.map(|(_, at)| WorkItem::Resolve(at)));
    open
}

fn unresolved_entries<'r>(
    run: &'r Run,
    begun: &[(&StepRun, LocatedStep<'r>)],
) -> Vec<WorkItem<'r>> {
    let mut open = Vec::new();
    for (row, at) in begun {
        for list in [CleanupList::Undo, CleanupList::Finally] {
            match lists::cleanup_progress(run, row, at, list) {
                CleanupProgress::Next(todo @ WorkItem::ResolveEntry(..)) => open.push(todo),
                CleanupProgress::Next(_) | CleanupProgress::Clear | CleanupProgress::Broken(_) => {}
            }
        }
    }
    open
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
    blocked: UndoBlockingRule,
) -> Vec<WorkItem<'r>> {
    let begun = lists::started_steps(run);
    let mut open = unresolved_entries(run, &begun);
    let asked = begun.iter().filter(|(row, at)| needs_effect_check(row, at, unwind.undo));
    open.extend(asked.map(|(_, at)| WorkItem::Resolve(at.clone())));
    if !open.is_empty() {
        return open;
    }
    // A step whose effect is unknown may still be running, so park unless the run was abandoned.
    let doubted = begun.iter().find_map(|(row, at)| match &row.stage {
        StepStatus::Doubted { why } if !unwind.is_abandoned() => {
            Some((at.path.clone(), why.clone()))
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
    let inner = begun.iter().filter(|(_, at)| !at.scope().is_root());
    let undo = begun.iter().filter(|_| unwind.undo);
    let outer = begun.iter().filter(|(_, at)| at.scope().is_root());
    let order = inner.map(|step| (step, CleanupList::Finally));
    let order = order.chain(undo.map(|step| (step, CleanupList::Undo)));
    let (mut not_undone, mut left_out) = (Vec::new(), Vec::new());
    for ((row, at), list) in order.chain(outer.map(|step| (step, CleanupList::Finally))) {
        let (about, listed) =
            (StepTarget::of(row, at), lists::cleanup_progress(run, row, at, list));
        if list == CleanupList::Undo && !matches!(listed, CleanupProgress::Clear) {
            let first = EntryKey { step: at.path.clone(), list, index: 0 };
            let may_wait =
                blocked == UndoBlockingRule::ByAllThatStands && !run.entries.contains_key(&first);
            if not_undone.iter().any(|(of, _)| about.undo_depends_on(*of))
                || (may_wait && left_out.iter().any(|of| about.undo_depends_on(*of)))
            {
                // A later change that depends on this one is still in place, so keep this one too.
                left_out.push(about);
                continue;
            }
        }
        match listed {
            CleanupProgress::Next(todo) => return vec![todo],
            CleanupProgress::Broken(broken) if broken.is_doubt && !unwind.is_abandoned() => {
                return vec![WorkItem::Park(explain_parking(run, &[broken.why]))];
            }
            CleanupProgress::Broken(broken) if list == CleanupList::Undo => {
                not_undone.push((about, broken.why));
            }
            CleanupProgress::Clear | CleanupProgress::Broken(_) => {} // a failed entry ends its own list
        }
    }
    if !not_undone.is_empty() && !unwind.is_abandoned() {
        let causes: Vec<String> = not_undone.into_iter().map(|(_, why)| why).collect();
        return vec![WorkItem::Park(explain_parking(run, &causes))];
    }
    let broken = run.entries.values().any(|row| row.stage.is_broken());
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
    fn of(row: &'r StepRun, at: &LocatedStep<'r>) -> Self {
        match (&at.step.kind, at.step.kind.target_member(&row.args)) {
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
fn needs_effect_check(row: &StepRun, at: &LocatedStep<'_>, undo: bool) -> bool {
    let may_have_acted = match &row.stage {
        StepStatus::Started => true,
        StepStatus::Failed { .. } | StepStatus::Doubted { .. } => undo && !row.asked,
        StepStatus::Done { .. } | StepStatus::Skipped | StepStatus::Disproved => false,
    };
    may_have_acted && matches!(at.step.kind, StepKind::Action(_))
}
