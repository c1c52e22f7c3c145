//! Snoozes, with which an operator postpones an incident's repair, and retries, which end a snooze.

use super::Incident;
use crate::base::{text, time::Time};

/// A period without repairs of an incident, which an operator chose when denying its approval request.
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
    /// Says who snoozed the incident, for how long and why.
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
        (self.decision, self.open_ask_or_escalation, self.is_retry_due) = (None, None, false);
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
