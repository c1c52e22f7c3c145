//! An operator's hold on one incident, and its end.

use super::Incident;
use crate::base::{text, time::Time};

/// A hold that an operator has put on an incident with a denial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snooze {
    /// The operator.
    pub by: String,
    /// The operator's reason.
    pub reason: String,
    /// When it ends.
    pub until: Time,
}

impl Snooze {
    /// Says who holds the incident, for how long and why.
    pub fn describe(&self) -> String {
        let (until, reason) = (text::time(self.until), text::sentence(&self.reason));
        format!("{} has snoozed the incident until {until}. Reason: {reason}", self.by)
    }
}

impl Incident {
    /// The snooze that is in force.
    pub fn snooze_at(&self, now: Time) -> Option<&Snooze> {
        self.snooze.as_ref().filter(|snooze| now < snooze.until && self.closed.is_none())
    }

    /// Returns the line for the timeline.
    pub(super) fn start_snooze(&mut self, by: &str, reason: &str, until: Time) -> String {
        self.snooze = Some(Snooze { by: by.into(), reason: reason.into(), until });
        (self.decision, self.operator_call, self.is_retry_due) = (None, None, false);
        format!("snoozed by {by} until {}: {reason}", text::time(until))
    }

    /// Returns the line for the timeline.
    pub(super) fn request_retry(&mut self, by: &str, reason: &str, at: Time) -> String {
        if let Some(snooze) = &mut self.snooze {
            snooze.until = snooze.until.min(at);
        }
        (self.decision, self.is_retry_due) = (None, true);
        self.retried_at = Some(at);
        format!("retried by {by}: {reason}")
    }
}
