//! The kinds of work that a run can do next.

use std::sync::Arc;

use super::{
    event::{EntryKey, Outcome},
    path::Path,
};
use crate::{
    base::time::Time,
    rules::{
        action::Failure,
        expr::Expr,
        playbook::model::{CleanupEntry, Step},
    },
};

/// A step together with its path in the run.
#[derive(Clone, Debug, PartialEq)]
pub struct LocatedStep<'r> {
    /// The step's path.
    pub path: Path,
    /// The step.
    pub step: &'r Step,
}

impl LocatedStep<'_> {
    /// The enclosing scope, which determines the names that the step's expressions can use.
    pub fn scope(&self) -> Path {
        self.path.scope()
    }
}

/// One thing that can be done now.
#[derive(Clone, Debug, PartialEq)]
pub enum WorkItem<'r> {
    /// Begin a step (evaluate `when` first).
    Begin(LocatedStep<'r>),
    /// Try a step again, not before this time.
    Retry(LocatedStep<'r>, Time),
    /// Check the actual effect of a started step whose result is unknown. If its action is still running, wait for that
    /// instead.
    Resolve(LocatedStep<'r>),
    /// Evaluate and record the items of a loop or the parameters of a call (evaluate `when` first).
    Expand(LocatedStep<'r>),
    /// Evaluate a loop's `until` before this item. If true, the loop stops. If false, call `next_work` again with the
    /// iteration in `checked`.
    Until(LocatedStep<'r>, &'r Expr, Arc<str>),
    /// Wait for the answer to an approval request until this time.
    Await(LocatedStep<'r>, Time),
    /// An entry of `undo` or `finally` (evaluate `when` first).
    Entry(EntryKey, LocatedStep<'r>, &'r CleanupEntry),
    /// Try an entry again, not before this time.
    RetryEntry(EntryKey, LocatedStep<'r>, &'r CleanupEntry, Time),
    /// An entry that was started and whose result is not known.
    ResolveEntry(EntryKey, LocatedStep<'r>, &'r CleanupEntry),
    /// Roll back, because the run failed before the point of no return.
    Unwind(Outcome, Failure),
    /// Park the run for an operator.
    Park(ParkingExplanation),
    /// All steps are done: wait for `verify`.
    Verify(&'r Expr),
    /// Finish the run with this outcome.
    Finish(Outcome, Option<Failure>),
}

impl WorkItem<'_> {
    /// The step that this work begins, retries, expands or awaits approval for.
    pub fn step_to_begin(&self) -> Option<&Path> {
        match self {
            Self::Begin(located)
            | Self::Retry(located, _)
            | Self::Expand(located)
            | Self::Await(located, _) => Some(&located.path),
            Self::Resolve(_)
            | Self::Until(..)
            | Self::Entry(..)
            | Self::RetryEntry(..)
            | Self::ResolveEntry(..)
            | Self::Unwind(..)
            | Self::Park(_)
            | Self::Verify(_)
            | Self::Finish(..) => None,
        }
    }

    /// The `undo` or `finally` entry that this work concerns.
    pub fn entry(&self) -> Option<&EntryKey> {
        match self {
            Self::Entry(key, ..) | Self::RetryEntry(key, ..) | Self::ResolveEntry(key, ..) => {
                Some(key)
            }
            Self::Begin(_)
            | Self::Retry(..)
            | Self::Resolve(_)
            | Self::Expand(_)
            | Self::Until(..)
            | Self::Await(..)
            | Self::Unwind(..)
            | Self::Park(_)
            | Self::Verify(_)
            | Self::Finish(..) => None,
        }
    }
}

/// The explanation for parking a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParkingExplanation {
    /// What happened, what is uncertain, what to check, and how to go on.
    pub why: String,
    /// The `undo` and `finally` entries that have not been completed.
    pub pending_cleanup: Vec<String>,
}
