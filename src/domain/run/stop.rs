//! Lets an operator stop an active run.
//!
//! The journal records a stop as a cancellation that names the operator. It is treated like a denied approval request,
//! so the next repair attempt is delayed and then needs approval.

use super::{
    event::{Outcome, RunEvent, StopRequest},
    state::Run,
};
use crate::rules::action::{ErrorKind, Failure};

/// The event that starts the rollback of a stopped run.
pub(crate) fn event(by: &str, reason: String) -> RunEvent {
    RunEvent::UnwindStarted {
        outcome: Outcome::Cancelled,
        failure: Failure::new(ErrorKind::Denied, format!("stopped by {by}: {reason}")),
        undo: true,
        stop: Some(StopRequest { by: by.to_owned(), reason }),
        abandoned: None,
    }
}

impl Run {
    /// Whether an operator can stop the run: it is active, not already rolling back, and before its point of no return.
    pub fn can_stop(&self) -> bool {
        self.is_active() && self.point_of_no_return.is_none() && self.unwind.is_none()
    }

    /// True if an operator stopped the run. False if an operator only denied its approval request, which also sets
    /// `denied`.
    pub fn is_stopped(&self) -> bool {
        self.denied.is_some() && (self.approval.is_some() || self.approval_request.is_none())
    }
}
