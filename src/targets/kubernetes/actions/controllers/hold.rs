//! Describes a run's hold on a node against other controllers.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::Timestamp;

use quorate_domain::{base::id::RunId, rules::action::Failure};

/// Longer than any repair of a node: after that even what nobody took back is over.
pub(super) const LASTS: Duration = Duration::from_hours(3);

/// Who holds it, and for how long.
#[derive(Clone, Debug)]
pub(in crate::kubernetes::actions) struct Hold {
    pub(in crate::kubernetes::actions) holder: String,
    pub(in crate::kubernetes::actions) now: Timestamp,
    pub(in crate::kubernetes::actions) lasts: Duration,
}

/// As others read it; nodes are never called so.
pub(super) fn holder(run: RunId) -> String {
    format!("quorate/{run}")
}

/// When the run began that is this holder: its id tells.
pub(in crate::kubernetes::actions) fn began(holder: &str) -> Option<SystemTime> {
    let run = RunId::parse(holder.strip_prefix("quorate/")?)?;
    let (seconds, _) = run.0.get_timestamp()?.to_unix();
    UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}

/// A failure to pause, after what was paused until then was taken back, or not.
pub(super) fn given_up(failure: Failure, resumed: Result<bool, Failure>) -> Failure {
    let Err(left) = resumed else { return failure };
    let message = format!(
        "{failure}. The rollback also failed, so some controllers may still be paused: {left}"
    );
    Failure { message, ..failure }
}
