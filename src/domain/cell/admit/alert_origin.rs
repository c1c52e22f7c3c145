//! Guards against another cluster's alerts.
//!
//! A cluster with neither `match` nor `prometheus.selector` gets every alert. If its monitoring is shared, only the
//! alerts' `cluster` label shows that.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    alert::Alert,
    base::{text, time::Time},
    cell::{Cell, respond::variables::response_bindings},
    incident::{backoff::Subject, correlation::Correlation, owners::RENEWAL_ALERT},
    rules::response::Response,
    run::plan::Plan,
};

/// The most values of the `cluster` label that are kept or shown.
const ORIGINS_MAX: usize = 4;

/// The variables of a response that come from no probe.
const UNPROBED_VARIABLES: [&str; 4] = ["cluster", "ledger", "signals", "subject"];

/// Values of the `cluster` label among the delivered alerts. The stored alerts refill it after a restart.
pub(in crate::cell) type AlertOrigins = BTreeSet<String>;

/// Whether quorate or its metrics caused the alert. Its `cluster` label is then the name in the inventory.
fn is_from_quorate(alert: &Alert) -> bool {
    match alert.labels.get("alertname") {
        "QuorateHeartbeat" => false,
        name => name.starts_with("Quorate") || name == RENEWAL_ALERT,
    }
}

fn origin_of(alert: &Alert) -> Option<&str> {
    Some(alert.labels.get("cluster")).filter(|name| !name.is_empty() && !is_from_quorate(alert))
}

fn label_list<'n>(names: impl Iterator<Item = &'n str>) -> String {
    let labels: Vec<_> = names.map(|name| format!("cluster={name:?}").replace('`', "'")).collect();
    text::list(&labels)
}

impl Cell {
    fn takes_every_alert(&self) -> bool {
        let cluster = &self.setup.cluster;
        let selector = cluster.prometheus.as_ref().and_then(|endpoint| endpoint.selector.as_ref());
        cluster.matches.is_empty() && selector.is_none()
    }

    pub(in crate::cell) fn record_alert_origins(&mut self, alerts: &[Arc<Alert>]) {
        if !self.takes_every_alert() {
            return;
        }
        let delivered = alerts.iter().filter(|alert| alert.delivered || alert.ends_at.is_some());
        for name in delivered.filter_map(|alert| origin_of(alert)) {
            if self.alert_origins.len() < ORIGINS_MAX && !self.alert_origins.contains(name) {
                self.alert_origins.insert(name.to_owned());
            }
        }
    }

    /// Tells the approver if the subject's alerts name a cluster other than this one.
    pub(in crate::cell) fn alert_origin_warning(&self, subject: &Subject) -> Option<String> {
        if !self.takes_every_alert() {
            return None;
        }
        let firing = self.signals.alerts_of(subject).into_iter().filter(|alert| alert.firing);
        let mut names: BTreeSet<&str> = firing.filter_map(|alert| origin_of(alert)).collect();
        names.remove(self.name().as_str());
        (!names.is_empty()).then(|| {
            format!(
                "The alert has the label {}, and this run acts on {}. Approve only if that is the same cluster.",
                label_list(names.into_iter().take(ORIGINS_MAX)),
                self.name()
            )
        })
    }

    /// Why a plan needs approval in any mode, if its alert may be about another cluster.
    pub(in crate::cell) fn reason_to_ask_for_origin(
        &self,
        subject: &Subject,
        plan: &Plan,
        now: Time,
    ) -> Option<String> {
        if self.alert_origins.len() < 2 || !self.takes_every_alert() {
            return None;
        }
        let response = self.response(subject.response.as_str())?;
        let playbook = self.setup.rules.playbooks.get(&plan.playbook);
        let only_reads = playbook.is_some_and(|playbook| playbook.only_reads());
        (!only_reads && !self.is_confirmed_by_probes(response, subject, now)).then(|| {
            format!(
                "Alerts of several clusters have arrived ({}), and no probe confirms that this fault is in {name}. \
                 Set `match` or `prometheus.selector` in the entry of {name}.",
                label_list(self.alert_origins.iter().map(String::as_str)),
                name = self.name()
            )
        })
    }

    /// Whether `confirm` holds without any alert or query, and only because of the probes.
    fn is_confirmed_by_probes(&self, response: &Response, subject: &Subject, now: Time) -> bool {
        let no_alerts = Correlation::default();
        let signals = no_alerts.signals(subject, response, now);
        let mut bindings = response_bindings(self, subject, &signals, now);
        bindings.values.remove("queries");
        let holds_without_alerts = response.evaluate_confirm(&bindings) == Ok(true);
        bindings.values.retain(|name, _| UNPROBED_VARIABLES.contains(&name.as_str()));
        holds_without_alerts && response.evaluate_confirm(&bindings) != Ok(true)
    }
}
