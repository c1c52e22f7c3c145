//! A run that keeps other healers from a node.

use std::time::Duration;

use jiff::Timestamp;

use crate::domain::{base::id::RunId, rules::action::Failure};

/// Who holds it, and for how long.
#[derive(Clone, Debug)]
pub(super) struct Hold {
    pub(super) holder: String,
    pub(super) now: Timestamp,
    pub(super) lasts: Duration,
}

/// As others read it; nodes are never called so.
pub(super) fn holder(run: RunId) -> String {
    format!("quorate/{run}")
}

/// A failure to pause, after what was paused until then was taken back, or not.
pub(super) fn given_up(failure: Failure, resumed: Result<bool, Failure>) -> Failure {
    let Err(left) = resumed else { return failure };
    let message = format!("{failure}. What was paused until then may be so still: {left}");
    Failure { message, ..failure }
}
