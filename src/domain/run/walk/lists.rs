//! Finds the next entry in the `undo` and `finally` lists of started steps.

use crate::{
    rules::playbook::model::CleanupEntry,
    run::{
        event::{CleanupList, EntryKey},
        path::Path,
        state::{Run, StepRun, StepStatus},
        todo::{LocatedStep, WorkItem},
    },
};

/// The progress of one step's `undo` or `finally` list.
pub(crate) enum CleanupProgress<'r> {
    /// No entries remain, or the step left nothing to clean up.
    Clear,
    /// The next entry to work on.
    Next(WorkItem<'r>),
    /// An entry failed permanently or has an unknown outcome, so the rest of the list is skipped.
    Broken(BrokenCleanupEntry),
}

/// An entry that ended its list by failing or by an unknown outcome, with a message for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BrokenCleanupEntry {
    pub(crate) entry: EntryKey,
    pub(crate) why: String,
    /// True if the entry's condition or effect could not be determined, false if it failed.
    pub(crate) is_doubt: bool,
}

/// The started steps, latest first.
pub(crate) fn started_steps(run: &Run) -> Vec<(&StepRun, LocatedStep<'_>)> {
    started_steps_in(run, &Path::root())
}

/// The started steps within a scope, latest first.
fn started_steps_in<'r>(run: &'r Run, scope: &Path) -> Vec<(&'r StepRun, LocatedStep<'r>)> {
    let steps = run.steps.range(scope..).take_while(|(path, _)| path.is_in(scope));
    let steps = steps.filter(|(_, state)| state.started);
    let found = steps.filter_map(|(path, state)| {
        Some((state, LocatedStep { path: path.clone(), step: run.plan.step(path)? }))
    });
    let mut found: Vec<_> = found.collect();
    found.sort_by_key(|(state, _)| std::cmp::Reverse(state.order));
    found
}

/// The entries of one of a step's lists.
pub(crate) fn cleanup_entries<'r>(
    located: &LocatedStep<'r>,
    list: CleanupList,
) -> &'r [CleanupEntry] {
    match list {
        CleanupList::Undo => &located.step.undo,
        CleanupList::Finally => &located.step.finally,
    }
}

/// Whether a step needs this cleanup list. A step that changed nothing needs neither list. A step that was started but
/// shown to have had no effect (disproved) needs only `finally`.
pub(crate) fn needs_cleanup(state: &StepRun, list: CleanupList) -> bool {
    // A step without an `undo` is not reversed. The run still ends as `undone`, and its reason names the step.
    match &state.status {
        StepStatus::Done { changed, .. } => *changed,
        StepStatus::Skipped => false,
        StepStatus::Disproved => state.started && list == CleanupList::Finally,
        StepStatus::Started | StepStatus::Failed { .. } | StepStatus::Doubted { .. } => {
            state.started
        }
    }
}

/// The progress of a step's `undo` or `finally` list.
pub(crate) fn cleanup_progress<'r>(
    run: &'r Run,
    state: &StepRun,
    located: &LocatedStep<'r>,
    list: CleanupList,
) -> CleanupProgress<'r> {
    if !needs_cleanup(state, list) {
        return CleanupProgress::Clear;
    }
    for (index, entry) in cleanup_entries(located, list).iter().enumerate() {
        let key = EntryKey { step: located.path.clone(), list, index };
        let Some(state) = run.cleanup_entries.get(&key) else {
            return CleanupProgress::Next(WorkItem::Entry(key, located.clone(), entry));
        };
        match &state.status {
            StepStatus::Done { .. } | StepStatus::Skipped => {}
            StepStatus::Disproved => {
                return CleanupProgress::Next(WorkItem::Entry(key, located.clone(), entry));
            }
            StepStatus::Started => {
                return CleanupProgress::Next(WorkItem::ResolveEntry(key, located.clone(), entry));
            }
            StepStatus::Failed { last: false, .. } => {
                let delay = entry.retry.delay_after(state.next_attempt_number() - 1);
                let not_before = state.at.after(delay);
                return CleanupProgress::Next(WorkItem::RetryEntry(
                    key,
                    located.clone(),
                    entry,
                    not_before,
                ));
            }
            StepStatus::Failed { failure, .. } => {
                let why =
                    format!("cleaning up after step {} failed: {}", key.step, failure.message);
                return CleanupProgress::Broken(BrokenCleanupEntry {
                    entry: key,
                    why,
                    is_doubt: false,
                });
            }
            StepStatus::Doubted { why } => {
                let why =
                    format!("the rollback or cleanup of step {} is incomplete: {why}", key.step);
                return CleanupProgress::Broken(BrokenCleanupEntry {
                    entry: key,
                    why,
                    is_doubt: true,
                });
            }
        }
    }
    CleanupProgress::Clear
}

/// The next finalizer (`finally` entry) to run in a scope that is ending. A scope is the whole run, one loop iteration
/// or one playbook call. Nested scopes that a failure left open come first, then the scope's own steps, each latest
/// first.
///
/// A failed finalizer blocks the rest, which may depend on it. For example, if a joining member could not be masked,
/// its join arguments must stay in place. In a loop or call, a failure to clean up quorate's own files does not block,
/// because the remaining finalizers may be needed to bring a member back up.
pub(crate) fn next_finalizer<'r>(run: &'r Run, scope: &Path) -> CleanupProgress<'r> {
    let started = started_steps_in(run, scope);
    let nested = started.iter().filter(|(_, located)| located.scope() != *scope);
    let own = started.iter().filter(|(_, located)| located.scope() == *scope);
    let mut failed = None;
    for (state, located) in nested.chain(own) {
        let changes_only_own_files =
            || located.step.finally.iter().all(|one| !one.call.traits.changes.affects_cluster());
        match cleanup_progress(run, state, located, CleanupList::Finally) {
            CleanupProgress::Clear => {}
            CleanupProgress::Broken(broken)
                if !broken.is_doubt && !scope.is_root() && changes_only_own_files() =>
            {
                failed.get_or_insert(broken);
            }
            found @ (CleanupProgress::Next(_) | CleanupProgress::Broken(_)) => return found,
        }
    }
    failed.map_or(CleanupProgress::Clear, CleanupProgress::Broken)
}

/// Whether a scope (the run, a loop iteration or a playbook call) has ended. That is taken to be so once a `finally`
/// entry of one of its direct steps is done or skipped, because those entries run only at the end.
pub(crate) fn has_scope_ended(run: &Run, scope: &Path) -> bool {
    let own = run.cleanup_entries.iter().filter(|(key, _)| key.list == CleanupList::Finally);
    let mut own = own.filter(|(key, _)| key.step.scope() == *scope);
    own.any(|(_, state)| matches!(state.status, StepStatus::Done { .. } | StepStatus::Skipped))
}
