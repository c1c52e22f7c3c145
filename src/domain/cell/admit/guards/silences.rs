//! Decides whether an Alertmanager silence covers an incident's alerts, which blocks its repair.
//!
//! An alert that Alertmanager has delivered settles the question. Otherwise, if probes open the response's incidents,
//! the last known silences are tested against the alerts that would fire. The response's `silenced_by` says which of
//! its alerts describe the fault that probes show.

use std::sync::Arc;

use crate::{
    alert::{
        labels::Labels,
        silence::{Coverage, FaultAlerts, Silence, SilenceReading},
    },
    base::{id::MemberName, text, time::Time},
    cell::{
        Cell,
        respond::variables::{response_bindings, subject_signals},
    },
    incident::{backoff::Subject, correlation::Signal},
    rules::{
        bindings::signal_value,
        expr::Value,
        response::{RepairComponent, Response},
    },
};

/// The number of alerts that are assumed to fire when testing whether a signal can open an incident.
const MANY_ALERTS: usize = 1000;

/// The most silences that a request names.
const NAMED_SILENCES_MAX: usize = 3;

impl Cell {
    /// Adopts the result of reading the silences. The last known ones are kept until others are listed, and so are the
    /// target labels.
    pub(in crate::cell) fn adopt_silences(&mut self, reading: &SilenceReading) {
        let before = self.signals.silences.as_ref();
        let is_latest = |asked: Time| before.is_none_or(|before| before.requested_at <= asked);
        match reading {
            SilenceReading::Listed(listed) if is_latest(listed.requested_at) => {
                let mut known = listed.clone();
                for (name, labels) in before.iter().flat_map(|before| &before.targets) {
                    let targets = &mut Arc::make_mut(&mut known).targets;
                    targets.entry(name.clone()).or_insert_with(|| labels.clone());
                }
                self.probes
                    .unreadable_silences
                    .take_if(|failure| failure.requested_at <= known.requested_at);
                self.signals.silences = Some(known);
            }
            SilenceReading::Unreadable(failure) if is_latest(failure.requested_at) => {
                self.probes.unreadable_silences = Some(failure.clone());
            }
            SilenceReading::Listed(_)
            | SilenceReading::Unreadable(_)
            | SilenceReading::Unanswered => {}
        }
    }

    /// Whether the silences can affect a repair or a page now.
    pub fn needs_silences(&self) -> bool {
        self.setup.rules.responses.values().any(|it| it.is_probe_triggered_in(self.inventory()))
            || self.needs_fresh_silences()
    }

    /// Whether a decision or a page may be near, so that an earlier reading of the silences will not do.
    pub fn needs_fresh_silences(&self) -> bool {
        self.last_observation().is_some_and(|probe| probe.judgement.may_be_down())
            || self.signals.alerts().any(|alert| alert.firing)
            || self.has_open_incident_or_run()
    }

    /// Whether a silence blocks the repair of the subject.
    pub(super) fn is_silenced(
        &self,
        response: &Response,
        subject: &Subject,
        signals: &[Signal],
        now: Time,
    ) -> bool {
        if response.is_probe_triggered_in(self.inventory()) {
            return self.silence_coverage(response, subject, signals, now) == Coverage::Yes;
        }
        signals.iter().any(|one| one.silenced > 0) && signals.iter().all(|one| one.firing == 0)
    }

    /// Whether a silence covers the alerts for a lost quorum, whether or not they fire.
    pub fn is_quorum_loss_silenced(&self, now: Time) -> bool {
        self.setup.rules.responses.values().filter(|it| self.repairs_quorum(it)).any(|response| {
            let subject = self.build_subject(response.name.as_str(), Vec::new());
            self.are_alerts_silenced(response, &subject, now)
        })
    }

    /// Whether a silence covers the alerts that would open the subject's incident, whether or not they fire.
    pub fn are_alerts_silenced(&self, response: &Response, subject: &Subject, now: Time) -> bool {
        let signals = subject_signals(self, subject, response, now);
        self.silence_coverage(response, subject, &signals, now) == Coverage::Yes
    }

    /// Why a repair of the subject needs approval, if quorate cannot tell whether a silence covers its alerts.
    pub(in crate::cell) fn reason_to_ask_for_silence(
        &self,
        subject: &Subject,
        now: Time,
    ) -> Option<String> {
        self.inventory().alertmanager.as_ref()?;
        let response = self.response(subject.response.as_str())?;
        let signals = subject_signals(self, subject, response, now);
        let cause =
            self.unreadable_silences_cause(response, subject, &signals, now).or_else(|| {
                let is_in_doubt = response.is_probe_triggered_in(self.inventory())
                    && self.silence_coverage(response, subject, &signals, now) == Coverage::Unknown;
                is_in_doubt.then(|| self.possible_silence_cause(response, subject, &signals, now))
            })?;
        Some(format!("{cause} Check that nobody is working on the cluster."))
    }

    /// Names the silences that may cover the fault.
    fn possible_silence_cause(
        &self,
        response: &Response,
        subject: &Subject,
        signals: &[Signal],
        now: Time,
    ) -> String {
        if self.signals.silences.is_none() {
            return "Alertmanager has not answered since quorate started, so its silences are unknown."
                .into();
        }
        let triggers = self.triggering_signals(response, subject, signals, now);
        let fault = self.fault_alerts(response, subject, (signals, triggers.as_slice()), now);
        let doubtful = self.active_silences(now).filter(|silence| {
            self.coverage_by(&[*silence], &fault, subject, response.about) != Coverage::No
        });
        let doubtful: Vec<_> = doubtful.take(NAMED_SILENCES_MAX).collect();
        let noun = if doubtful.len() == 1 { "silence" } else { "silences" };
        format!(
            "The {noun} {} in Alertmanager may cover this fault, but no alert has fired that would show it.",
            text::list(doubtful)
        )
    }

    fn active_silences(&self, now: Time) -> impl Iterator<Item = &Silence> {
        let known =
            self.signals.silences.iter().filter(|_| self.inventory().alertmanager.is_some());
        known.flat_map(|known| &known.silences).filter(move |silence| silence.is_active_at(now))
    }

    fn fault_alerts<'r>(
        &self,
        response: &'r Response,
        subject: &Subject,
        (signals, triggers): (&[Signal], &[&Signal]),
        now: Time,
    ) -> FaultAlerts<'r> {
        let bindings = response_bindings(self, subject, signals, now);
        let describes = response.silenced_by.iter().filter_map(|(name, condition)| {
            Some((name.as_str(), condition.eval_bool(&bindings).ok()?))
        });
        let matchers = triggers.iter().filter_map(|signal| response.signals.get(&signal.name));
        FaultAlerts { signals: matchers.flatten().collect(), describes_fault: describes.collect() }
    }

    /// Says that the silences cannot be read, unless one of the subject's alerts has arrived unsuppressed since.
    fn unreadable_silences_cause(
        &self,
        response: &Response,
        subject: &Subject,
        signals: &[Signal],
        now: Time,
    ) -> Option<String> {
        let failure = self.probes.unreadable_silences.as_ref()?;
        let triggers = self.triggering_signals(response, subject, signals, now);
        let is_trigger = |name: &str| triggers.iter().any(|signal| signal.name == name);
        let has_unsilenced_alert = self.signals.alerts_of(subject).into_iter().any(|alert| {
            alert.firing
                && !alert.silenced
                && alert.seen_at >= failure.requested_at
                && response.matching_signals(&alert.labels).any(is_trigger)
        });
        (!has_unsilenced_alert).then(|| {
            format!("Alertmanager has answered, but its silences cannot be read ({}).", failure.why)
        })
    }

    fn silence_coverage(
        &self,
        response: &Response,
        subject: &Subject,
        signals: &[Signal],
        now: Time,
    ) -> Coverage {
        let active: Vec<_> = self.active_silences(now).collect();
        // A user's `watch: true` has never needed an Alertmanager that answers.
        let is_unread = self.inventory().alertmanager.is_some()
            && self.signals.silences.is_none()
            && response.follows_triggers;
        if !is_unread && active.is_empty() && signals.iter().all(|one| one.silenced == 0) {
            return Coverage::No;
        }
        let triggers = self.triggering_signals(response, subject, signals, now);
        if triggers.iter().any(|signal| signal.firing > 0) {
            return Coverage::No;
        }
        let fault = self.fault_alerts(response, subject, (signals, triggers.as_slice()), now);
        let is_suppressed = self.signals.alerts_of(subject).into_iter().any(|alert| {
            alert.firing
                && self.signals.is_suppressed(alert, now)
                && now.since(alert.seen_at) < response.stale_after
                && fault.includes(&alert.labels)
        });
        match (is_suppressed, is_unread) {
            (true, _) => Coverage::Yes,
            (false, true) => Coverage::Unknown,
            (false, false) => self.coverage_by(&active, &fault, subject, response.about),
        }
    }

    /// The signals that can open an incident by themselves. The others only give context.
    fn triggering_signals<'s>(
        &self,
        response: &Response,
        subject: &Subject,
        signals: &'s [Signal],
        now: Time,
    ) -> Vec<&'s Signal> {
        let mut bindings = response_bindings(self, subject, signals, now);
        let can_open_incident = |chosen: &&Signal| {
            let assumed = signals.iter().map(|signal| {
                let firing = if signal.name == chosen.name { MANY_ALERTS } else { 0 };
                (signal.name.as_str(), signal_value(&Signal { firing, ..signal.clone() }, now))
            });
            bindings.values.insert("signals".into(), Value::map(assumed));
            response.when.eval_bool(&bindings) != Ok(false)
        };
        let triggers: Vec<_> = signals.iter().filter(can_open_incident).collect();
        if triggers.is_empty() { signals.iter().collect() } else { triggers }
    }

    /// Tests the silences for each member that has the fault. If only some of them are silenced, a person must decide.
    fn coverage_by(
        &self,
        silences: &[&Silence],
        fault: &FaultAlerts<'_>,
        subject: &Subject,
        about: RepairComponent,
    ) -> Coverage {
        let cluster_matchers = &self.inventory().matches;
        let of_target = |target: Option<&Labels>| {
            let of_silence = |silence: &Silence| {
                silence.covers(fault, |name| {
                    let own = subject.labels.iter().find(|(label, _)| label == name);
                    let scraped = target.map(|labels| labels.get(name)).filter(|it| !it.is_empty());
                    // The inventory's name need not be the label's value, so only a match counts.
                    let named = Some(subject.cluster.as_str())
                        .filter(|own| name == "cluster" && silence.matchers.allows(name, own));
                    let own = own.map(|(_, value)| value.as_str());
                    own.or_else(|| cluster_matchers.required_value(name)).or(scraped).or(named)
                })
            };
            let silences = silences.iter().filter(|silence| silence.may_overlap(cluster_matchers));
            silences.copied().map(of_silence).max().unwrap_or(Coverage::No)
        };
        let members =
            if about == RepairComponent::Etcd { self.affected_members() } else { Vec::new() };
        let target = |name: &MemberName| self.signals.silences.as_ref()?.targets.get(name);
        let each = members.into_iter().map(|name| of_target(target(name)));
        let agreed = each.reduce(|one, other| if one == other { one } else { Coverage::Unknown });
        agreed.unwrap_or_else(|| of_target(None))
    }

    /// The members that do not answer, or all if every member answers.
    fn affected_members(&self) -> Vec<&MemberName> {
        let all = || self.last_observation().into_iter().flat_map(|probe| &probe.judgement.members);
        let are_all_serving = all().all(|(_, member)| member.serving);
        all()
            .filter(|(_, member)| are_all_serving || !member.serving)
            .map(|(name, _)| name)
            .collect()
    }
}
