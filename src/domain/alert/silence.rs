//! Tests Alertmanager's silences against firing alerts, and against an alert that has not fired, whose labels are only
//! partly known.

use std::{collections::BTreeMap, fmt, sync::Arc};

use super::{
    known::{Alert, GROUP_INTERVAL},
    labels::{Labels, Matchers},
};
use crate::base::{id::MemberName, time::Time};

const ALERT_NAME: &str = "alertname";

/// The most characters of a silence's ID and matchers that a sentence quotes.
const QUOTED_CHARS_MAX: usize = 200;

/// A silence that has not expired.
#[derive(Clone, Debug)]
pub struct Silence {
    /// Its ID in Alertmanager.
    pub id: String,
    /// The alerts that it covers.
    pub matchers: Arc<Matchers>,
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
    pub requested_at: Time,
}

impl KnownSilences {
    /// Whether an active silence matches the alert. False if the alert was received more than `GROUP_INTERVAL` after
    /// the silences were requested, because Alertmanager sends no silenced alerts, so the silences are outdated.
    pub(crate) fn cover(&self, alert: &Alert, now: Time) -> bool {
        alert.seen_at.since(self.requested_at) <= GROUP_INTERVAL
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
    pub requested_at: Time,
    /// The error.
    pub why: String,
}

/// The alerts that would report a fault which probes show.
#[derive(Debug)]
pub(crate) struct FaultAlerts<'r> {
    /// The matchers of the signals that open the fault's incident.
    pub(crate) signals: Vec<&'r Matchers>,
    /// Whether the alert of each name describes this fault. For a missing name, that is unknown.
    pub(crate) describes_fault: BTreeMap<&'r str, bool>,
}

impl FaultAlerts<'_> {
    /// Whether the alert is one of the signals', and is not known to describe another fault.
    pub(crate) fn includes(&self, labels: &Labels) -> bool {
        self.describes_fault.get(labels.get(ALERT_NAME)) != Some(&false)
            && self.signals.iter().any(|signal| signal.matches(labels))
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        let literal = self.signals.iter().flat_map(|signal| literal_names(signal));
        literal.chain(self.describes_fault.keys().copied())
    }

    /// Whether a silence that allows the alert `name` is meant for this fault. It is if that alert describes the fault,
    /// or if the silence leaves no other alert that could report it.
    fn coverage_of_name(&self, name: &str, silence: &Matchers) -> Coverage {
        let are_all_names_known =
            self.signals.iter().all(|signal| allows_only_literal_names(signal));
        let mut unsilenced = self.names().filter(|other| !silence.allows(ALERT_NAME, other));
        let is_unrelated = |other: &str| self.describes_fault.get(other) == Some(&false);
        match self.describes_fault.get(name) {
            Some(true) => Coverage::Yes,
            Some(false) if are_all_names_known && unsilenced.next().is_none() => Coverage::Yes,
            Some(false) => Coverage::No,
            None if are_all_names_known && unsilenced.all(is_unrelated) => Coverage::Yes,
            None => Coverage::Unknown,
        }
    }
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
    /// A silence with these matchers and times, and without an ID.
    pub fn new(matchers: Matchers, starts_at: Option<Time>, ends_at: Time) -> Self {
        Self { id: String::new(), matchers: Arc::new(matchers), starts_at, ends_at }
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

    /// Whether the silence covers the fault's alerts. `label` gives the labels that are known.
    pub(crate) fn covers<'l>(
        &self,
        fault: &FaultAlerts<'l>,
        label: impl Fn(&str) -> Option<&'l str>,
    ) -> Coverage {
        let signal_coverage = |signal: &'l Matchers| {
            let label_coverage = |name: &str| {
                if name == ALERT_NAME {
                    return self.covers_name(fault, signal);
                }
                match signal.required_value(name).or_else(|| label(name)) {
                    Some(value) if self.matchers.allows(name, value) => Coverage::Yes,
                    Some(_) => Coverage::No,
                    None => Coverage::Unknown,
                }
            };
            self.matchers.names().map(label_coverage).min().unwrap_or(Coverage::Yes)
        };
        let signals = fault.signals.iter().copied().filter(|signal| self.may_overlap(signal));
        signals.map(signal_coverage).max().unwrap_or(Coverage::No)
    }

    /// Whether the silence names an alert of `signal` that describes the fault. Two patterns cannot be compared, so this
    /// tries the names that are given literally.
    fn covers_name(&self, fault: &FaultAlerts<'_>, signal: &Matchers) -> Coverage {
        let names = fault.names().chain(literal_names(&self.matchers));
        let shared = names.filter(|name| {
            signal.allows(ALERT_NAME, name) && self.matchers.allows(ALERT_NAME, name)
        });
        let found = shared.map(|name| fault.coverage_of_name(name, &self.matchers)).max();
        let has_literal_names =
            literal_names(signal).next().is_some() || allows_only_literal_names(&self.matchers);
        found.unwrap_or(if has_literal_names { Coverage::No } else { Coverage::Unknown })
    }
}

impl fmt::Display for Silence {
    /// The ID and the matchers, as plain text on one line.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = format!("{} {}", self.id, self.matchers);
        // In quorate's own sentences, backticks mark commands.
        let plain = all.trim_start().chars().filter(|c| !c.is_control() && *c != '`');
        f.write_str(&plain.take(QUOTED_CHARS_MAX).collect::<String>())
    }
}

/// The alternatives of each matcher that requires an alert name.
fn name_alternatives(matchers: &Matchers) -> impl Iterator<Item = impl Iterator<Item = &str>> {
    let on_name =
        matchers.as_tuples().filter(|(name, _, _, is_negated)| *name == ALERT_NAME && !is_negated);
    on_name.map(|(_, value, ..)| value.split('|').map(|name| name.trim_matches(['(', ')'])))
}

fn is_literal(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_')
}

/// The alert names that a matcher list gives literally.
fn literal_names(matchers: &Matchers) -> impl Iterator<Item = &str> {
    name_alternatives(matchers).flatten().filter(|name| is_literal(name))
}

/// Whether a matcher list allows no alert names but those that it gives literally.
fn allows_only_literal_names(matchers: &Matchers) -> bool {
    name_alternatives(matchers).any(|mut names| names.all(is_literal))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn coverage_depends_on_known_labels() {
        let signal = r#"{alertname=~"etcdMembersDown|[eE]tcdNoLeader", pod=""}"#;
        let signal = Matchers::parse(signal).unwrap();
        let describes = [("etcdMembersDown", true), ("EtcdNoLeader", true)].into();
        let fault = FaultAlerts { signals: vec![&signal], describes_fault: describes };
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
            assert_eq!(silence.covers(&fault, label), expected, "{matchers}");
        }
    }

    #[test]
    fn name_covers_only_the_fault_that_it_describes() {
        let (none, a, not_a) = (&[][..], &[("A", true)][..], &[("A", false)][..]);
        for (names, describes, silenced, expected) in [
            ("A", none, "A", Coverage::Yes),
            ("A|B", none, "A", Coverage::Unknown),
            ("A|B", none, "A|B", Coverage::Yes),
            ("A|B", a, "A", Coverage::Yes),
            ("A|B", a, "B", Coverage::Unknown),
            ("A|B", not_a, "A", Coverage::No),
            ("A|B", not_a, "B", Coverage::Yes),
            ("A|B", &[("A", false), ("B", false)][..], ".+", Coverage::Yes),
            ("A.*", none, "A", Coverage::Unknown),
            ("A.*", none, "B", Coverage::No),
        ] {
            let parse = |names| Matchers::parse(&format!("{{alertname=~{names:?}}}")).unwrap();
            let signal = parse(names);
            let describes = describes.iter().copied().collect();
            let fault = FaultAlerts { signals: vec![&signal], describes_fault: describes };
            let coverage = Silence::new(parse(silenced), None, Time::MAX).covers(&fault, |_| None);
            assert_eq!(coverage, expected, "{fault:?} {silenced}");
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
