//! Tests Alertmanager's silences against firing alerts, and against an alert that has not fired, whose labels are only
//! partly known.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    known::{Alert, GROUP_INTERVAL},
    labels::{Labels, Matchers},
};
use crate::base::{id::MemberName, time::Time};

const ALERT_NAME: &str = "alertname";

/// A silence that has not expired.
#[derive(Clone, Debug)]
pub struct Silence {
    /// The alerts that it covers.
    pub matchers: Matchers,
    /// When it begins. `None` if it has begun.
    pub starts_at: Option<Time>,
    /// When it expires.
    pub ends_at: Time,
}

/// The result of reading a cluster's silences.
#[derive(Clone, Debug, Default)]
pub struct KnownSilences {
    /// The silences that may cover alerts of the cluster.
    pub silences: Vec<Silence>,
    /// The labels of each member's Prometheus target. Empty if they were not read.
    pub targets: BTreeMap<MemberName, Labels>,
    /// When the silences were requested.
    pub asked: Time,
}

impl KnownSilences {
    /// Whether a silence covers a firing alert. An alert that was received long after the silences were read shows
    /// that they are outdated.
    pub(crate) fn cover(&self, alert: &Alert, now: Time) -> bool {
        alert.seen_at.since(self.asked) <= GROUP_INTERVAL
            && self
                .silences
                .iter()
                .any(|it| it.is_active_at(now) && it.matchers.matches(&alert.labels))
    }
}

/// The outcome of a request for a cluster's silences.
#[derive(Clone, Debug)]
pub enum SilenceReading {
    /// Alertmanager listed them.
    Listed(Arc<KnownSilences>),
    /// Alertmanager is up, so operators can add silences, but it did not list them.
    Unreadable(UnreadableSilences),
    /// Alertmanager is down or out of reach.
    Unanswered,
}

/// A failure to read the silences of an Alertmanager that is up.
#[derive(Clone, Debug)]
pub struct UnreadableSilences {
    /// When they were requested.
    pub asked: Time,
    /// The error.
    pub why: String,
}

/// Whether a silence covers an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Coverage {
    No,
    /// It depends on a label that quorate does not know.
    Unknown,
    Yes,
}

impl Silence {
    /// A silence with these matchers and times.
    pub fn new(matchers: Matchers, starts_at: Option<Time>, ends_at: Time) -> Self {
        Self { matchers, starts_at, ends_at }
    }

    /// Whether the silence is in force at `now`.
    pub(crate) fn is_active_at(&self, now: Time) -> bool {
        self.starts_at.is_none_or(|start| start <= now) && now < self.ends_at
    }

    /// Whether an alert could satisfy both the silence and `other`, judged by the values that each requires.
    pub fn may_overlap(&self, other: &Matchers) -> bool {
        self.matchers.equalities().all(|(name, value)| other.allows(name, value))
            && other.equalities().all(|(name, value)| self.matchers.allows(name, value))
    }

    /// Whether the silence covers an alert that matches `signal`. `label` gives the labels that are known.
    pub(crate) fn covers<'l>(
        &self,
        signal: &'l Matchers,
        label: impl Fn(&str) -> Option<&'l str>,
    ) -> Coverage {
        if !self.may_overlap(signal) {
            return Coverage::No;
        }
        let of_label = |name: &str| match signal.required_value(name).or_else(|| label(name)) {
            Some(value) if self.matchers.allows(name, value) => Coverage::Yes,
            Some(_) => Coverage::No,
            None if name == ALERT_NAME => self.covers_name(signal),
            None => Coverage::Unknown,
        };
        self.matchers.names().map(of_label).min().unwrap_or(Coverage::Yes)
    }

    /// Whether the silence covers one of the signal's alert names. Two patterns cannot be compared, so this tries the
    /// names that either spells out.
    fn covers_name(&self, signal: &Matchers) -> Coverage {
        let mut names = spelled_names(signal).chain(spelled_names(&self.matchers));
        if names
            .any(|name| signal.allows(ALERT_NAME, name) && self.matchers.allows(ALERT_NAME, name))
        {
            return Coverage::Yes;
        }
        let is_spelled = spelled_names(signal).next().is_some();
        if is_spelled { Coverage::No } else { Coverage::Unknown }
    }
}

/// The alert names that a matcher list gives literally.
fn spelled_names(matchers: &Matchers) -> impl Iterator<Item = &str> {
    let own =
        matchers.as_tuples().filter(|(name, _, _, is_negated)| *name == ALERT_NAME && !is_negated);
    own.flat_map(|(_, value, ..)| value.split('|'))
        .map(|name| name.trim_matches(['(', ')']))
        .filter(|name| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coverage_depends_on_known_labels() {
        let signal = r#"{alertname=~"etcdMembersDown|[eE]tcdNoLeader", pod=""}"#;
        let signal = Matchers::parse(signal).unwrap();
        for (matchers, expected) in [
            (r#"{alertname="etcdMembersDown"}"#, Coverage::Yes),
            (r#"{alertname=~"(Watchdog|EtcdNoLeader)"}"#, Coverage::Yes),
            (r#"{alertname=~"etcd.*", job="etcd"}"#, Coverage::Yes),
            (r#"{job=~"etcd|api"}"#, Coverage::Yes),
            (r#"{alertname=~"Kube.*", team="db"}"#, Coverage::No),
            (r#"{alertname="Watchdog"}"#, Coverage::No),
            (r#"{job="shop", team="db"}"#, Coverage::No),
            (r#"{pod=~"web-.*"}"#, Coverage::No),
            (r#"{job="etcd", team="db"}"#, Coverage::Unknown),
        ] {
            let silence = Silence::new(Matchers::parse(matchers).unwrap(), None, Time::MAX);
            let label = |name: &str| (name == "job").then_some("etcd");
            assert_eq!(silence.covers(&signal, label), expected, "{matchers}");
        }
    }

    #[test]
    fn silence_holds_only_between_its_times() {
        let silence = Silence::new(Matchers::none(), Some(Time(10)), Time(20));
        assert_eq!(
            [9, 10, 19, 20].map(|at| silence.is_active_at(Time(at))),
            [false, true, true, false]
        );
    }
}
