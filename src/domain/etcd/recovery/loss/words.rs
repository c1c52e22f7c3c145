//! Describes a data loss: which writes may be missing, and the basis of each bound.

use std::time::Duration;

use super::{Loss, LossUpperBound, LossWindow, UnboundedReason};
use crate::base::{text, time::Time};

impl Loss {
    /// One clause with the time window and the number of revisions.
    pub fn describe(&self) -> String {
        if self.is_proven_zero() {
            return "no acknowledged write is lost".into();
        }
        let revisions = |count: u64| text::count(count, "revision");
        if let Some(cause) = self.upper.outside_cause() {
            let least = (self.lower > 0).then(|| format!(" (at least {})", revisions(self.lower)));
            return format!(
                "writes may be lost{}, because {}",
                least.unwrap_or_default(),
                cause.describe()
            );
        }
        let amount = match (self.lower, self.upper.max_revisions()) {
            (0, Some(most)) => format!("up to {}", revisions(most)),
            (0, None) => "number of revisions unknown".into(),
            (least, Some(most)) if least == most => format!("exactly {}", revisions(least)),
            (least, Some(most)) => format!("{least} to {most} revisions"),
            (least, None) => format!("at least {}, no upper bound", revisions(least)),
        };
        let span = shown_span(self.window)
            .filter(|_| !matches!(self.upper, LossUpperBound::Estimated { .. }));
        let span = span.map_or_default(|span| format!("{}, ", text::duration(span)));
        format!("{} ({span}{amount}){}", self.describe_window(), self.describe_other_data())
    }

    /// Names the learners and the backup that still hold the writes, and keys that revisions do not count.
    fn describe_other_data(&self) -> String {
        let learners = self.ahead.iter().map(|(name, revision)| {
            format!(
                "; learner {name} holds revision {revision}: to keep those writes, run `etcdctl snapshot save` \
                 against it first and restore the cluster from that snapshot manually"
            )
        });
        let backup = self.newer_backup.iter();
        let backup =
            backup.map(|it| format!("; the backup {} has revision {}", it.place, it.revision));
        let v2_keys = self.has_v2_keys().then(|| {
            "; all v2 keys are lost too, unless etcd-force-new-cluster keeps the survivor's"
                .to_owned()
        });
        let kept =
            self.kept_backup.map(|run| format!("; the replaced state is kept as the backup {run}"));
        learners.chain(backup).chain(v2_keys).chain(kept).collect()
    }

    /// The time window whose writes may be missing.
    pub fn describe_window(&self) -> String {
        if matches!(self.upper, LossUpperBound::Estimated { .. }) {
            return "writes from an unrecorded period may be lost".into();
        }
        match (self.window.from.map(text::time), self.window.until.map(format_window_end)) {
            (Some(from), Some(until)) => format!("writes between {from} and {until} may be lost"),
            (Some(from), None) => format!("writes since {from} may be lost"),
            (None, Some(until)) => format!("any write before {until} may be lost"),
            (None, None) => "any write may be lost".into(),
        }
    }

    /// Which clients need a restart after the recovery. `None` if nothing is lost.
    pub fn client_restart_advice(&self) -> Option<String> {
        if self.is_proven_zero() {
            return None;
        }
        let connected = if self.clients.is_empty() {
            String::new()
        } else {
            format!(" Clients connected before the outage: {}.", self.clients.join(", "))
        };
        Some(format!(
            "Restart the clients that cache etcd data, because they may still hold lost writes. For Kubernetes, \
             restart the API servers first, then the controllers and kubelets.{connected}"
        ))
    }

    /// The basis of each bound, one line each.
    pub fn explain_bounds(&self) -> Vec<String> {
        if self.is_proven_zero() {
            return vec![self.explain_upper_bound()];
        }
        if self.upper.outside_cause().is_some() {
            return [self.explain_upper_bound()]
                .into_iter()
                .chain(self.unread_data_lines())
                .collect();
        }
        if self.kept_backup.is_some() {
            return self.caveats();
        }
        let mut lines = vec![self.explain_lower_bound(), self.explain_upper_bound()];
        lines.extend(self.window.from.map(|from| {
            format!("All writes before the quorum read at {} are kept.", text::time(from))
        }));
        lines.push(self.explain_window_end());
        lines.extend(self.unread_members_line());
        lines.extend(self.unread_data_lines());
        lines
    }

    /// The lines of [`Loss::explain_bounds`] that show why the loss may be larger than [`Loss::describe`] suggests.
    pub fn caveats(&self) -> Vec<String> {
        let mut lines = vec![self.explain_upper_bound()];
        if let Some(run) = self.kept_backup {
            lines.push(format!(
                "To return to the replaced state, run etcd-roll-back with `--set backup={run}`."
            ));
        } else if !self.is_proven_zero() {
            lines.extend(self.window.until.is_none().then(|| self.explain_window_end()));
            lines.extend(self.unread_members_line());
        }
        lines
    }

    fn unread_data_lines(&self) -> impl Iterator<Item = String> {
        self.locations
            .iter()
            .map(|location| format!("Unread data that may hold these writes: {location}"))
    }

    fn unread_members_line(&self) -> Option<String> {
        (!self.unread.is_empty()).then(|| {
            format!(
                "{} could not be read. Writes that were not replicated to the survivor are lost.",
                text::list(&self.unread)
            )
        })
    }

    fn explain_lower_bound(&self) -> String {
        let (least, seen) = (self.lower, self.last_seen);
        let kept = seen.saturating_sub(i64::try_from(least).unwrap_or(i64::MAX));
        match least {
            0 => "No write is known to be lost.".into(),
            _ => {
                format!("At least {least}: revision {seen} was seen, and revision {kept} is kept.")
            }
        }
    }

    fn explain_upper_bound(&self) -> String {
        match &self.upper {
            LossUpperBound::Read { most, logs } => format!(
                "At most {most}: the WALs of {} were read in full, and together hold every acknowledged write.",
                text::list(logs)
            ),
            LossUpperBound::Capped { most, per_s } => format!(
                "At most {most}, assuming that clients never exceeded `etcd.write_rate_max` ({} per second).",
                text::count(per_s, "revision")
            ),
            LossUpperBound::Unknown(why) => {
                format!("There is no upper bound, because {}.", why.describe())
            }
            LossUpperBound::Estimated { most: None } => "No upper bound was recorded.".into(),
            LossUpperBound::Estimated { most: Some(most) } => {
                format!("At most {most}: an earlier version estimated this from the write rate.")
            }
        }
    }

    fn explain_window_end(&self) -> String {
        match self.window.until {
            Some(until) => format!(
                "No write was possible after {}, because {} had stopped or had no leader.",
                format_window_end(until),
                text::list(&self.closed)
            ),
            None if self.upper == LossUpperBound::Unknown(UnboundedReason::ClockSet) => {
                "Clients may have kept writing while quorate was not running.".into()
            }
            None => "The lost members may have kept accepting writes. If you know when they stopped, pass that \
                     time to `quorate attest` with `--since`."
                .into(),
        }
    }
}

impl UnboundedReason {
    fn describe(self) -> &'static str {
        match self {
            Self::NoRate => "`etcd.write_rate_max` is not set",
            Self::NoEnd => "the time of the last write is unknown",
            Self::ClockSet => "the clock was changed, so quorate's downtime is unknown",
            Self::UnreadData => "data that an earlier run moved aside was not read",
            Self::V2Keys => {
                "the cluster holds v2 keys, which have no revision and are in no snapshot"
            }
            Self::OldMajority => {
                "the replaced members formed a cluster again after the rebuild, and could accept writes"
            }
            Self::LostHistory => "most voters lost their data and then elected a leader",
            Self::NewHistory => "the cluster was restored or recreated outside quorate",
            Self::StillServing => "the cluster accepts writes until it is stopped",
            Self::OtherHistory => {
                "the backup is from another cluster, or from before a rebuild or restore"
            }
            Self::RateRefuted => {
                "clients wrote faster than `etcd.write_rate_max`, which needs to be raised"
            }
        }
    }
}

/// Rounds up to the second, so that the window shown is never shorter than the real one.
fn round_up(until: Time) -> Time {
    round_down(until.after(Duration::from_millis(999)))
}

fn round_down(at: Time) -> Time {
    Time(at.0 - at.0.rem_euclid(1000))
}

fn format_window_end(until: Time) -> String {
    text::time(round_up(until))
}

/// The time between the window's ends as they are shown.
fn shown_span(window: LossWindow) -> Option<Duration> {
    window.span()?;
    Some(round_up(window.until?).since(round_down(window.from?)))
}
