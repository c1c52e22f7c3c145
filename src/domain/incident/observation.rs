//! The changes in a subject's health while its incident is open. They date the outage, and never affect a decision.

use serde::{Deserialize, Serialize};

use crate::base::{
    text::{self, sentence},
    time::Time,
};

/// The verdict of a user's own alert whose `confirm` holds.
pub const OWN_ALERT_CONFIRMED: &str = "confirmed";

/// The verdict of an observation in which etcd has a quorum, but an alarm blocks all writes.
pub(crate) const WRITES_BLOCKED: &str = "writes_blocked";

/// How badly an incident's subject is affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum SubjectCondition {
    /// etcd has no quorum or rejects all writes, or the Kubernetes API is down.
    Down,
    /// Probes show any other fault.
    Unhealthy,
    /// Probes show no fault.
    Healthy,
}

impl SubjectCondition {
    /// The name used in JSON.
    pub fn label(self) -> &'static str {
        self.into()
    }

    /// Names the change from `before` to this condition, for a timeline.
    pub fn change_from(self, before: Option<Self>) -> &'static str {
        match (before, self) {
            (Some(Self::Down), Self::Down) => "outage continued",
            (None | Some(Self::Unhealthy | Self::Healthy), Self::Down) => "outage began",
            (Some(Self::Down), Self::Unhealthy | Self::Healthy) => "outage ended",
            (None | Some(Self::Healthy), Self::Unhealthy) => "probe failed",
            (Some(Self::Unhealthy), Self::Unhealthy) => "still unhealthy",
            (None | Some(Self::Unhealthy | Self::Healthy), Self::Healthy) => "healthy",
        }
    }
}

/// A new condition or verdict of an incident's subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectObservation {
    /// The condition.
    pub condition: SubjectCondition,
    /// The verdict.
    pub verdict: String,
    /// The reason for the verdict.
    pub text: String,
    /// The first probe with this verdict. It may precede the incident.
    pub since: Time,
    /// The first failed probe, if that preceded the incident and had a different verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unhealthy_since: Option<Time>,
    /// While etcd is down, when the last successful quorum read began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_quorum_at: Option<Time>,
}

impl SubjectObservation {
    /// The condition and its reason, as sentences in the past tense.
    pub fn describe(&self) -> String {
        self.describe_after(None)
    }

    /// Like [`Self::describe`], but omits the reason if it is that of `already_shown`.
    pub fn describe_after(&self, already_shown: Option<&Self>) -> String {
        let state = match (self.condition, self.verdict.as_str()) {
            (SubjectCondition::Down, "down") => "The Kubernetes API was down",
            (SubjectCondition::Down, "leaderless_alive") => {
                "etcd had no leader and accepted no writes"
            }
            (SubjectCondition::Down, WRITES_BLOCKED) => {
                "etcd had a quorum, but an alarm blocked all writes"
            }
            (SubjectCondition::Down, _) => "etcd had no quorum and accepted no writes",
            (_, "single") => "etcd was running with a single voter",
            (SubjectCondition::Healthy, "healthy") => {
                "All members that were voters at that time were healthy"
            }
            // For example, a member of the inventory is not a voter.
            (SubjectCondition::Unhealthy, "healthy") => {
                "etcd had a quorum, but the problem that opened this incident remained"
            }
            (SubjectCondition::Healthy, _) => "Probes found no fault",
            (SubjectCondition::Unhealthy, "degraded") => "The cluster was degraded",
            (SubjectCondition::Unhealthy, "not_ready") => "Kubernetes reported a node as not ready",
            (SubjectCondition::Unhealthy, "unreachable") => "Kubernetes could not reach a node",
            (SubjectCondition::Unhealthy, OWN_ALERT_CONFIRMED) => "The alert reported a fault",
            (SubjectCondition::Unhealthy, _) => "Probes showed the fault",
        };
        if already_shown.is_some_and(|already_shown| already_shown.text == self.text) {
            return format!("{state}.");
        }
        format!("{state}. Details: {}", sentence(&self.text))
    }

    /// The timeline's entries for this observation, oldest first. `before` is the previous condition, and
    /// `already_shown` is as in [`Self::describe_after`].
    pub fn timeline_entries(
        &self,
        before: Option<SubjectCondition>,
        already_shown: Option<&Self>,
    ) -> impl Iterator<Item = (Time, String)> + use<> {
        let earlier = format!(
            "first failed probe: Probes showed a different fault until {}. This time does not count as detection.",
            text::time(self.since)
        );
        let is_own_alert = self.verdict == OWN_ALERT_CONFIRMED;
        let change = if is_own_alert { "fault began" } else { self.condition.change_from(before) };
        let change = format!("{change}: {}", self.describe_after(already_shown));
        let earlier = self.unhealthy_since.map(|at| (at, earlier));
        earlier.into_iter().chain([(self.since, change)])
    }
}
