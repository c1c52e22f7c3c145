//! Simulates the alerting rule and the delivery of its alerts.

use std::time::Duration;

use super::{
    faults::Fault,
    intake::alert_labels,
    life::{FaultSimulation, SimEvent},
    report::InjectedEngineBug,
    script::AlertStormSize,
};
use quorate_domain::{alert::Incoming, base::time::Time, cell::input::Input};

/// The interval at which a firing alert is sent again.
const ALERT_REPEAT_INTERVAL: Duration = Duration::from_mins(5);
/// The delay between storing an alert and passing it to its cell.
const CELL_HANDOFF_DELAY: Duration = Duration::from_millis(2);

impl FaultSimulation {
    /// Evaluates a cluster's alerting rule, and sends a notification if one is due.
    pub(super) fn evaluate_alerting_rule(&mut self, at: usize) {
        let is_led = self.slots[at].led_since.is_some();
        let sender = &self.intake.senders[at];
        let fires = !is_led || self.now < sender.false_until;
        if fires && is_led && sender.since.is_none() {
            self.count_fault(at, Fault::FalseAlarm);
        }
        let (now, wall) = (self.now, self.now);
        let sender = &mut self.intake.senders[at];
        let of = |firing: bool, since: Time| Incoming {
            labels: alert_labels(at, "etcdInsufficientMembers", None),
            firing,
            starts_at: since,
            ends_at: (!firing).then_some(wall),
            silenced: None,
            annotations: None,
        };
        match (fires, sender.since) {
            (true, None) => (sender.since, sender.sent, sender.owes) = (Some(now), None, None),
            (false, Some(since)) => {
                sender.owes = sender.sent.is_some().then(|| of(false, since));
                (sender.since, sender.sent) = (None, None);
            }
            _ => {}
        }
        let is_due = sender.sent.is_none_or(|sent| now.since(sent) >= ALERT_REPEAT_INTERVAL);
        let due = match (sender.since, &sender.owes) {
            (Some(since), _) if is_due => of(true, since),
            (None, Some(owed)) => owed.clone(),
            _ => return,
        };
        if let Some(delay) = sender.delay.take() {
            let late = SimEvent::Delayed(at, vec![due.clone()], sender.taken);
            self.schedule_event(now.after(delay), late);
        } else if self.deliver_alerts(at, vec![due.clone()]) {
            self.intake.senders[at].taken += 1;
        } else {
            return; // The next evaluation retries it.
        }
        let sender = &mut self.intake.senders[at];
        if due.firing {
            sender.sent = Some(now);
        } else {
            sender.owes = None;
        }
        sender.last = vec![due];
    }

    /// Delivers the last notification again, like a late retry or the second Alertmanager of a pair.
    pub(super) fn deliver_again(&mut self, at: usize) {
        let last = self.intake.senders[at].last.clone();
        if self.deliver_alerts(at, last) {
            self.count_fault(at, Fault::Duplicate);
        }
    }

    /// Delivers a delayed notification, without a retry. `taken` is the number of deliveries that had been accepted
    /// when it was sent. If more have been accepted since, it was overtaken, which is counted as a reordering fault.
    pub(super) fn deliver_late(&mut self, at: usize, incoming: Vec<Incoming>, taken: u64) {
        if self.deliver_alerts(at, incoming) && self.intake.senders[at].taken > taken {
            self.count_fault(at, Fault::Reordering);
        }
    }

    /// Delivers a storm of node and pod alerts. Two thirds fire for a while, and the rest arrive resolved.
    pub(super) fn deliver_alert_storm(&mut self, at: usize, storm: AlertStormSize) {
        let (now, lasts) = (self.now, self.dice.duration_between_secs(1, 600));
        let one =
            |part: u64| storm_alert(at, storm, part, now, part.is_multiple_of(3).then_some(now));
        if self.deliver_alerts(at, (0..storm.count).map(one).collect()) {
            self.count_fault(at, Fault::Storm);
            self.schedule_event(now.after(lasts), SimEvent::Subsides(at, storm, now));
        }
    }

    /// Resolves the alerts of a storm, retrying until the delivery is accepted.
    pub(super) fn resolve_alert_storm(&mut self, at: usize, storm: AlertStormSize, since: Time) {
        let now = self.now;
        let resolved = (0..storm.count).map(|part| storm_alert(at, storm, part, since, Some(now)));
        if !self.deliver_alerts(at, resolved.collect()) {
            self.schedule_event(
                now.after(ALERT_REPEAT_INTERVAL),
                SimEvent::Subsides(at, storm, since),
            );
        }
    }

    /// Delivers alerts to quorate. Returns whether they were accepted, and are therefore durable.
    fn deliver_alerts(&mut self, at: usize, incoming: Vec<Incoming>) -> bool {
        if !self.is_up || self.asleep > self.now || incoming.is_empty() {
            return false;
        }
        if self.intake.senders[at].is_deaf {
            self.count_fault(at, Fault::Deaf);
            return false;
        }
        let now = self.quorate_clock_time();
        for cluster in self.intake.ingest(incoming, now) {
            self.schedule_event(
                self.now.after(CELL_HANDOFF_DELAY),
                SimEvent::Handed(self.process, cluster),
            );
        }
        true
    }

    /// Passes the next batch of alerts to a cell.
    pub(super) fn pass_alerts_to_cell(&mut self, at: usize) -> Result<(), String> {
        let Some(alerts) = self.intake.handed[at].pop_front() else { return Ok(()) };
        if self.sabotage == InjectedEngineBug::ForgetsAlerts {
            return Ok(());
        }
        let arrived = self.quorate_clock_time();
        self.queue_cell_input(at, Input::Alerts { alerts, forgotten: Vec::new(), arrived })
    }
}

fn storm_alert(
    cluster: usize,
    storm: AlertStormSize,
    part: u64,
    starts_at: Time,
    ends_at: Option<Time>,
) -> Incoming {
    let name = if part < storm.nodes { "KubeNodeNotReady" } else { "KubePodNotReady" };
    let labels = alert_labels(cluster, name, Some(part));
    Incoming {
        labels,
        firing: ends_at.is_none(),
        starts_at,
        ends_at,
        silenced: None,
        annotations: None,
    }
}
