//! The attempt history of each subject and response, from which backoff and cooldown are computed.
//!
//! The history is never reset, so a restart or a new incident does not shorten a backoff. `decision` applies it.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    base::{
        id::{ClusterName, PlaybookName, ResponseName, RunId},
        time::Time,
    },
    rules::response::Backoff,
    run::event::Outcome,
};

/// The cluster or node that an incident or an attempt history (`Ledger`) is about, together with the response.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    /// The cluster.
    pub cluster: ClusterName,
    /// The response.
    pub response: ResponseName,
    /// The alert labels, such as `node`, that identify the subject within its cluster. They are (name, value) pairs, in
    /// the order in which the response lists them.
    pub labels: Vec<(String, String)>,
}

impl Subject {
    /// The node's name, for a subject that is a node: the label `node`, or else the first label.
    pub fn node(&self) -> Option<&str> {
        let named = self.labels.iter().find(|(name, _)| name == "node");
        named.or_else(|| self.labels.first()).map(|(_, node)| node.as_str())
    }
}

impl std::fmt::Display for Subject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.cluster)?;
        self.labels.iter().try_for_each(|(name, value)| write!(f, " {name}={value:?}"))
    }
}

/// A finished attempt. One pass through the ladder counts as one attempt, however many rungs ran. Each run of a
/// rung with `retry` is an attempt of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The attempt's last run.
    pub run: RunId,
    /// The playbook of that run.
    pub playbook: PlaybookName,
    /// How it ended.
    pub outcome: Outcome,
    /// When it ended.
    pub at: Time,
    /// Whether an operator approved it. Only automatic attempts count towards the daily limit.
    pub approved: bool,
    /// Whether its playbook destroys data and went past the point of no return.
    pub destructive: bool,
    /// Whether its approval request was denied or expired. This delays the next request, but does not count towards the
    /// attempt limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub denied: bool,
}

impl Attempt {
    /// Whether it was tried and failed.
    pub(crate) fn is_failure(&self) -> bool {
        !self.denied
            && matches!(self.outcome, Outcome::Failed | Outcome::Undone | Outcome::Abandoned)
    }
}

/// The attempt history of one subject.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Ledger {
    /// Attempts by playbook and outcome: never reset.
    #[serde(with = "pairs")]
    pub total: BTreeMap<(PlaybookName, Outcome), u64>,
    /// The last attempts, oldest first; bounded by [`RECENT_ATTEMPTS_MAX`].
    pub recent: Vec<Attempt>,
    /// The end of the last destructive attempt that no person approved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "last_automatic")]
    pub last_automatic_destructive_at: Option<Time>,
    /// Attempts that failed since the last success.
    pub failures: u32,
    /// The number of consecutive approval requests that were denied or expired.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub denials: u32,
    /// Since when the subject is unhealthy.
    pub unhealthy_since: Option<Time>,
}

/// The most attempts kept individually. This exceeds any sensible `attempts.max`.
pub const RECENT_ATTEMPTS_MAX: usize = 100;

impl Ledger {
    /// Adds a finished attempt.
    pub fn record_attempt(&mut self, attempt: Attempt) {
        *self.total.entry((attempt.playbook.clone(), attempt.outcome)).or_default() += 1;
        self.denials = if attempt.denied { self.denials + 1 } else { 0 };
        match attempt.outcome {
            _ if attempt.denied => {} // Nothing was tried.
            Outcome::Succeeded => self.failures = 0,
            Outcome::Failed | Outcome::Undone | Outcome::Abandoned => self.failures += 1,
            Outcome::Cancelled => {} // A cancelled attempt causes no backoff.
        }
        if attempt.destructive && !attempt.approved {
            self.last_automatic_destructive_at = Some(attempt.at);
        }
        self.recent.push(attempt);
        if self.recent.len() > RECENT_ATTEMPTS_MAX {
            self.recent.remove(0);
        }
    }

    /// The history as it would be with only the recent attempts that are `wanted`.
    pub(crate) fn filtered(&self, wanted: impl Fn(&Attempt) -> bool) -> Self {
        if self.recent.iter().all(&wanted) {
            return self.clone();
        }
        let mut filtered = Self { unhealthy_since: self.unhealthy_since, ..Self::default() };
        for attempt in self.recent.iter().filter(|attempt| wanted(attempt)) {
            filtered.record_attempt(attempt.clone());
            if self.unhealthy_since.is_none_or(|since| attempt.at < since) {
                filtered.denials = 0; // A denial does not outlast its outage.
            }
        }
        filtered
    }

    /// All attempts ever.
    pub fn total_attempts(&self) -> u64 {
        self.total.values().sum()
    }

    /// The attempts that ended since the subject became unhealthy, except cancelled ones.
    pub(crate) fn attempts_since_unhealthy(&self) -> usize {
        let Some(since) = self.unhealthy_since else { return 0 };
        let counts = |one: &&Attempt| one.at >= since && one.outcome != Outcome::Cancelled;
        self.recent.iter().filter(counts).count()
    }

    /// When the last successful attempt ended.
    pub fn last_success(&self) -> Option<Time> {
        self.last_matching(|one| one.outcome == Outcome::Succeeded).map(|one| one.at)
    }

    /// When the last failed attempt ended. Denied or expired approval requests do not count.
    pub fn last_failure(&self) -> Option<Time> {
        self.last_matching(Attempt::is_failure).map(|one| one.at)
    }

    fn last_matching(&self, wanted: impl Fn(&Attempt) -> bool) -> Option<&Attempt> {
        self.recent.iter().rev().find(|attempt| wanted(attempt))
    }

    /// The last denied or expired run, and when approval may be requested again. The wait grows like the backoff, so
    /// that operators are not paged all night.
    pub fn next_approval_request(&self, backoff: &Backoff) -> Option<(RunId, Time)> {
        let last = self.last_matching(|one| one.denied).filter(|_| self.denials > 0)?;
        Some((last.run, last.at.after(self.backoff_delay(self.denials, backoff))))
    }

    /// Attempts (cancelled and denied ones left out) that ended within `window` before `now`.
    pub fn attempts_within(&self, window: Duration, now: Time) -> usize {
        let counts = |attempt: &&Attempt| {
            let tried = attempt.outcome != Outcome::Cancelled && !attempt.denied;
            tried && now.since(attempt.at) < window
        };
        self.recent.iter().filter(counts).count()
    }

    /// When the backoff ends. It lasts `initial × factor^(failures−1)`, capped at `max`, plus jitter. The jitter comes
    /// from the last run's ID, so it survives a restart and differs between clusters.
    pub fn backoff_until(&self, backoff: &Backoff) -> Option<Time> {
        let last = self.last_failure().filter(|_| self.failures > 0)?;
        Some(last.after(self.backoff_delay(self.failures, backoff)))
    }

    fn backoff_delay(&self, times: u32, backoff: &Backoff) -> Duration {
        let exponent = i32::try_from(times.min(64)).unwrap_or(64) - 1;
        let span = backoff.initial.as_secs_f64() * backoff.factor.powi(exponent);
        let capped = span.min(backoff.max.as_secs_f64());
        let seed = self.recent.last().map_or(0, |attempt| attempt.run.0.as_u128() % 1000);
        #[expect(clippy::cast_precision_loss, reason = "below 1000")]
        let share = seed as f64 / 1000.0;
        Duration::from_secs_f64(capped * (1.0 + backoff.jitter * share))
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes references")]
fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// Serializes the totals as a list of pairs, because JSON keys must be strings.
mod pairs {
    use serde::{Deserialize as _, Deserializer, Serializer};

    use super::{BTreeMap, Outcome, PlaybookName};

    type AttemptTotals = BTreeMap<(PlaybookName, Outcome), u64>;

    pub(super) fn serialize<S: Serializer>(
        total: &AttemptTotals,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.collect_seq(total)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<AttemptTotals, D::Error> {
        Vec::<((PlaybookName, Outcome), u64)>::deserialize(from)
            .map(|pairs| pairs.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(outcome: Outcome, at: i64) -> Attempt {
        Attempt {
            run: RunId(uuid::Uuid::from_u128(0)),
            playbook: "p".into(),
            outcome,
            at: Time(at),
            approved: false,
            destructive: false,
            denied: false,
        }
    }

    /// Covers requirement B18 (tests/README.md).
    #[test]
    fn total_outlives_recent_attempts() {
        let mut ledger = Ledger::default();
        for at in 0..250 {
            ledger.record_attempt(attempt(Outcome::Failed, at));
        }
        assert_eq!((ledger.total_attempts(), ledger.recent.len()), (250, RECENT_ATTEMPTS_MAX));
        ledger.record_attempt(attempt(Outcome::Succeeded, 251));
        assert_eq!((ledger.total_attempts(), ledger.failures), (251, 0));
    }

    /// Three denials must not block a fourth attempt that is approved.
    #[test]
    fn denial_delays_without_using_attempts() {
        let mut ledger = Ledger::default();
        let backoff = Backoff { jitter: 0.0, ..Backoff::default() };
        let again = |ledger: &Ledger| ledger.next_approval_request(&backoff).map(|(_, at)| at.0);
        assert_eq!(again(&ledger), None);
        for minutes in [1, 2, 4] {
            ledger.record_attempt(Attempt { denied: true, ..attempt(Outcome::Cancelled, 1000) });
            assert_eq!(again(&ledger), Some(1000 + minutes * 60_000));
        }
        assert_eq!((ledger.failures, ledger.backoff_until(&backoff)), (0, None));
        assert_eq!(ledger.attempts_within(Duration::from_hours(24), Time(2000)), 0);
        ledger.record_attempt(attempt(Outcome::Undone, 1500));
        assert_eq!(ledger.attempts_within(Duration::from_hours(24), Time(2000)), 1);
        assert_eq!((ledger.failures, again(&ledger)), (1, None), "it was answered since");
    }

    #[test]
    fn backoff_doubles_only_on_failure() {
        let backoff = Backoff {
            initial: Duration::from_mins(1),
            factor: 2.0,
            max: Duration::from_hours(1),
            jitter: 0.1,
        };
        let mut ledger = Ledger::default();
        assert_eq!(ledger.backoff_until(&backoff), None);
        ledger.record_attempt(attempt(Outcome::Cancelled, 5));
        assert_eq!(ledger.backoff_until(&backoff), None);
        for (failures, seconds) in [(1, 60), (2, 120), (3, 240), (4, 480)] {
            ledger.record_attempt(attempt(Outcome::Undone, 1000));
            assert_eq!(ledger.failures, failures);
            assert_eq!(ledger.backoff_until(&backoff), Some(Time(1000 + seconds * 1000)));
        }
        (0..20).for_each(|_| ledger.record_attempt(attempt(Outcome::Failed, 1000)));
        assert_eq!(ledger.backoff_until(&backoff), Some(Time(1000 + 3_600_000)));
    }
}
