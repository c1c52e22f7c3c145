//! A loss in words for somebody who was woken: what may be missing, and what each bound rests on.

use std::time::Duration;

use super::{Loss, Unbound, Upper};
use crate::base::{
    id::MemberName,
    time::{Time, format_duration},
};

impl Loss {
    /// One sentence.
    pub fn in_words(&self) -> String {
        if let Upper::Read { most: 0, .. } = self.upper {
            return "nothing is lost: every acknowledged write is kept".into();
        }
        if let Upper::Unknown(cause @ (Unbound::OldMajority | Unbound::LostHistory)) = self.upper {
            let least = (self.lower > 0).then(|| format!(" (at least {} revisions)", self.lower));
            return format!(
                "writes may be lost{}, because {}",
                least.unwrap_or_default(),
                cause.in_words()
            );
        }
        let revisions = match (self.lower, self.upper.most()) {
            (0, Some(most)) => format!("up to {most} revisions may be lost"),
            (0, None) => "revisions may be lost, how many is not known".into(),
            (least, Some(most)) if least == most => format!("{least} revisions are lost"),
            (least, Some(most)) => format!("{least} to {most} revisions are lost"),
            (least, None) => {
                format!("at least {least} revisions are lost, how many at most is not known")
            }
        };
        format!("{revisions}: {}{}", self.time_in_words(), self.ahead_in_words())
    }

    /// Who has what is about to be lost.
    fn ahead_in_words(&self) -> String {
        let all = self.ahead.iter().map(|(name, revision)| {
            format!(
                "; {name}, a learner, holds revision {revision}: `etcdctl snapshot save` from it before \
                 anything else, and restore the cluster from that by hand"
            )
        });
        all.collect()
    }

    /// The time whose writes may be missing.
    pub fn time_in_words(&self) -> String {
        if matches!(self.upper, Upper::Estimated { .. }) {
            return "the time of those writes was not recorded".into();
        }
        let (from, until) = (self.window.from, self.window.until);
        match (from, until) {
            (Some(from), Some(until)) => format!(
                "what clients wrote in the {} before {until} may be missing",
                short(until.since(from))
            ),
            (Some(from), None) => format!(
                "what clients wrote since {from} may be missing, and nothing shows when the last write \
                 was made"
            ),
            (None, until) => {
                let end = until.map_or_else(String::new, |until| format!(" until {until}"));
                format!(
                    "all that clients wrote since quorate first saw the cluster{end} may be missing"
                )
            }
        }
    }

    /// Who has to be restarted after a recovery, and why; nobody where nothing is lost.
    pub fn to_restart(&self) -> Option<String> {
        if self.is_nothing() {
            return None;
        }
        let who = if self.clients.is_empty() {
            "who was connected was not seen".to_owned()
        } else {
            format!("connected were {}", self.clients.join(", "))
        };
        Some(format!(
            "restart every client that keeps what it read (Kubernetes API servers first, then \
             controllers and kubelets): it may know of writes that are lost, and go on with them; {who}"
        ))
    }

    /// What each bound rests on, a line each.
    pub fn rests_on(&self) -> Vec<String> {
        if self.is_nothing() {
            return vec![self.most_rests_on()];
        }
        if matches!(self.upper, Upper::Unknown(Unbound::OldMajority | Unbound::LostHistory)) {
            return [self.most_rests_on()].into_iter().chain(self.unread_data()).collect();
        }
        let mut lines = vec![self.least_rests_on(), self.most_rests_on()];
        lines.extend(self.window.from.map(|from| {
            format!("from {from}: a majority answered a read then, and all that it found is kept")
        }));
        lines.push(self.end_rests_on(self.window.until));
        lines.extend(self.not_read());
        lines.extend(self.unread_data());
        lines
    }

    /// Of these, what [`Loss::in_words`] does not tell: why it may be more than that sounds.
    pub fn caveats(&self) -> Vec<String> {
        let mut lines = vec![self.most_rests_on()];
        if !self.is_nothing() {
            lines.extend(self.window.until.is_none().then(|| self.end_rests_on(None)));
            lines.extend(self.not_read());
        }
        lines
    }

    fn unread_data(&self) -> impl Iterator<Item = String> {
        self.locations
            .iter()
            .map(|location| format!("unread data that may hold these writes: {location}"))
    }

    fn not_read(&self) -> Option<String> {
        let said = || format!("not read: {}; what only they held is not kept", names(&self.unread));
        (!self.unread.is_empty()).then(said)
    }

    fn least_rests_on(&self) -> String {
        let (least, seen) = (self.lower, self.last_seen);
        let kept = seen.saturating_sub(i64::try_from(least).unwrap_or(i64::MAX));
        match least {
            0 => format!("at least 0: the highest revision that was ever seen, {seen}, is kept"),
            _ => format!("at least {least}: revision {seen} was seen, and {kept} is kept"),
        }
    }

    fn most_rests_on(&self) -> String {
        match &self.upper {
            Upper::Read { most, logs } => format!(
                "at most {most}: the logs of {} were read to their end, and whatever was acknowledged \
                 is in one of them",
                names(logs)
            ),
            Upper::Capped { most, per_s } => format!(
                "at most {most}: `etcd.write_rate_max` says that clients write no more than {per_s} \
                 revisions per second"
            ),
            Upper::Unknown(why) => format!("at most: not known, as {}", why.in_words()),
            Upper::Estimated { most: None } => "at most: not recorded".into(),
            Upper::Estimated { most: Some(most) } => {
                format!("at most {most}: an earlier version estimated this from the write rate")
            }
        }
    }

    fn end_rests_on(&self, until: Option<Time>) -> String {
        match until {
            Some(until) => format!(
                "until {until}: no majority could write any more (dead, or without a leader: {})",
                names(&self.closed)
            ),
            None if self.upper == Upper::Unknown(Unbound::ClockSet) => {
                "no end: clients may have written for all the time that quorate was away".into()
            }
            None => {
                "no end: nothing shows that no majority writes; if you know since when the lost \
                     members are gone: `quorate attest … --since`"
                    .into()
            }
        }
    }
}

impl Unbound {
    fn in_words(self) -> &'static str {
        match self {
            Self::NoRate => "`etcd.write_rate_max` is not set",
            Self::NoEnd => "nothing shows when the last write was made",
            Self::ClockSet => "the clock was set, and so does not tell how long quorate was away",
            Self::UnreadData => "data that an earlier run moved aside was not read",
            Self::OldMajority => {
                "the replaced members formed a cluster again after the rebuild, and could accept writes"
            }
            Self::LostHistory => "most voters lost their data and then elected a leader",
            Self::RateRefuted => "more was written than `etcd.write_rate_max` allows: raise it",
        }
    }
}

/// A span as people say it: whole seconds, never less than it is.
fn short(span: Duration) -> String {
    let seconds = u64::try_from(span.as_millis()).unwrap_or(u64::MAX).div_ceil(1000);
    if seconds < 120 {
        format!("{seconds} s")
    } else {
        format_duration(Duration::from_secs(seconds))
    }
}

fn names(members: &[MemberName]) -> String {
    let all: Vec<&str> = members.iter().map(MemberName::as_str).collect();
    match all.as_slice() {
        [] => "nobody".into(),
        [one] => (*one).into(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}
