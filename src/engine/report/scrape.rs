//! Computes the gauges of `/metrics` from the current state, so that they cannot drift.

use std::{collections::BTreeSet, time::Duration};

use strum::IntoEnumIterator;

use crate::state::EngineState;
use quorate_domain::{
    base::time::Time,
    cell::{Cell, problems::Problem},
    etcd::{
        health::{certificate::renewal_due_by_member, preflight::Capability},
        probe::reading::UnknownReadingCause,
        recovery::loss::{LossRecord, LossState},
    },
    host::power::PowerState,
    journal::record::FollowUpKind,
    node::verdict::Judgement,
};
use quorate_targets::monitoring::notify::Severity;
use quorate_telemetry::{
    labels,
    metrics::{Sample, Scrape},
};

impl EngineState {
    /// Writes the current values of the engine's gauges.
    pub fn scrape(&self, to: &mut Scrape) {
        let (now, cells) = (self.now(), self.cells());
        to.alerts_active.set(labels!(), self.alerts.counts().firing);
        if let Some(at) = self.alerts.last_arrival() {
            to.last_alert_timestamp_seconds.set(labels!(), at);
        }
        to.store_healthy.set(labels!(), self.is_journal_healthy());
        to.store_owned_clusters.set(labels!(), cells.len());
        let unlabelled = self.alerts.alerts_missing_label(&self.settings().rules);
        for alert in unlabelled.into_iter().filter(|alert| alert.is_firing) {
            to.alerts_missing_label.set(labels!(alert: alert.name, label: alert.label), true);
        }
        for cell in &cells {
            let cluster = cell.name();
            to.cluster_stopped.add(labels!(cluster: cluster), self.why_stopped(cluster).is_some());
            to.repair_leftovers.add(labels!(cluster: cluster), cell.manual_work_count(now));
            scrape_problems(cell, &self.problems(cell), to);
            scrape_incidents(cell, now, to);
            scrape_runs(cell, now, to);
            scrape_failed_probes(cell, to);
            scrape_losses(cell, to);
            // A removed cluster is no longer probed, so these would keep their last values forever.
            if !cell.setup.is_removed_from_inventory {
                scrape_etcd(cell, to);
                scrape_nodes(cell, to);
                scrape_power(cell, now, to);
                scrape_checks(cell, to);
                scrape_schedule(cell, to);
                scrape_concurrency(cell, now, to);
            }
        }
        for (cluster, worst) in &self.notifier_status().pages {
            for severity in Severity::ALL.into_iter().filter(|it| it >= worst) {
                to.paged.set(labels!(cluster: cluster, severity: severity.label()), true);
            }
        }
    }
}

fn scrape_problems(cell: &Cell, problems: &[Problem], to: &mut Scrape) {
    let cluster = cell.name();
    // An incident can need an operator although its fault is not seen now.
    let unseen = cell.state.open_incidents().next().map(|_| Severity::Warning);
    if let Some(worst) = problems.iter().map(Severity::of).min().or(unseen) {
        to.cluster_severity.set(labels!(cluster: cluster, severity: worst.label()), true);
    }
    for problem in problems {
        let (kind, impact) = (problem.kind.label(), problem.impact.label());
        to.problems.increment(labels!(cluster: cluster, kind: kind, impact: impact));
    }
}

fn scrape_incidents(cell: &Cell, now: Time, to: &mut Scrape) {
    let cluster = cell.name();
    for incident in cell.state.open_incidents() {
        let response = &incident.subject.response;
        let labels = labels!(cluster: cluster, response: response);
        let with = |more| [labels.clone(), more].concat();
        to.incidents_open.increment(with(labels!(phase: incident.phase())));
        to.incidents_escalated.add(labels.clone(), incident.is_escalated());
        if let Some(reason) = incident.operator_blocking_reason() {
            to.incidents_blocked.increment(with(labels!(reason: reason.label())));
        }
        if incident.confirmed_at.is_none()
            && let Some(response) = cell.response(response.as_str())
            && let Some(due) = cell.streaks_of(incident.id).confirming.grace_end(&response.grace)
        {
            to.grace_remaining_seconds.set(labels, due.since(now));
        }
    }
}

fn scrape_runs(cell: &Cell, now: Time, to: &mut Scrape) {
    let cluster = cell.name();
    for run in cell.state.runs.values() {
        to.runs_in_state.increment(labels!(state: run.state()));
    }
    for run in cell.state.open_runs().filter(|run| run.waits_for_operator()) {
        to.runs_waiting.increment(labels!(cluster: cluster, state: run.state()));
    }
    for (subject, ledger) in &cell.state.ledgers {
        for ((playbook, outcome), count) in &ledger.total {
            let labels = labels!(cluster: cluster, playbook: playbook, outcome: outcome.label());
            to.repair_attempts.add(labels, *count);
        }
        let response = cell.response(subject.response.as_str());
        let until = response.and_then(|it| ledger.backoff_until(&it.guards.backoff));
        if let Some(until) = until.filter(|until| *until > now) {
            let labels = labels!(cluster: cluster, response: subject.response);
            to.repair_backoff_until_timestamp_seconds.set(labels, until);
        }
    }
}

fn scrape_failed_probes(cell: &Cell, to: &mut Scrape) {
    let Some(observation) = cell.last_observation() else { return };
    for (member, read) in &observation.evidence.members {
        let probes = [
            ("client", read.client.cause()),
            ("peer", read.peer.cause()),
            ("metrics", read.metrics.cause()),
            ("process", read.process.cause()),
            ("data", read.data.cause()),
        ];
        let (cluster, member) = (cell.name().clone(), member.clone());
        to.probe_failed.add_lazily(probes.into_iter().filter_map(move |(probe, cause)| {
            let cause = cause.filter(|it| *it != UnknownReadingCause::NotConfigured)?.label();
            Some((labels!(cluster: cluster, member: member, probe: probe, cause: cause), true))
        }));
    }
}

/// A bound or a window that is unknown is exposed as `+Inf`.
fn scrape_losses(cell: &Cell, to: &mut Scrape) {
    let (cluster, losses) = (cell.name(), &cell.state.losses);
    let events = losses.values().filter(|loss| loss.state != LossState::Nothing).count();
    to.data_loss_events.add(labels!(cluster: cluster), events);
    let open = || losses.values().filter(|loss| loss.needs_acknowledgement());
    let Some((lower, upper)) = total_loss_bounds(open()) else { return };
    let upper = upper.map_or(f64::INFINITY, Sample::value);
    let window: Option<Duration> = open().map(|loss| loss.loss.window.span()).sum();
    to.data_loss_possible.set(labels!(cluster: cluster), true);
    to.data_loss_revisions.set(labels!(cluster: cluster, bound: "lower"), lower);
    to.data_loss_revisions.set(labels!(cluster: cluster, bound: "upper"), upper);
    let window = window.map_or(f64::INFINITY, Sample::value);
    to.data_loss_window_seconds.set(labels!(cluster: cluster), window);
}

fn scrape_etcd(cell: &Cell, to: &mut Scrape) {
    let Some(observation) = cell.last_observation() else { return };
    let (cluster, judgement, evidence) =
        (cell.name(), &observation.judgement, &observation.evidence);
    let verdict = judgement.quorum.label();
    to.cluster_verdict.set(labels!(cluster: cluster, subject: "etcd", verdict: verdict), true);
    to.sole_voter_down.add(labels!(cluster: cluster), judgement.is_only_voter_down());
    let renewals = renewal_due_by_member(&evidence.certificates, evidence.at);
    let due = renewals.values().filter(|is_due| **is_due).count();
    to.certificates_due.add(labels!(cluster: cluster), due);
    for (member, state) in &judgement.members {
        let Some(storage) = state.storage else { continue };
        for (series, bytes) in [
            (&mut to.member_database_size_bytes, Some(storage.size_bytes)),
            (&mut to.member_database_used_bytes, storage.used_bytes),
            (&mut to.member_database_quota_bytes, storage.quota_bytes),
        ] {
            let (cluster, member) = (cluster.clone(), member.clone());
            series.add_lazily(bytes.into_iter().map(move |bytes| {
                (labels!(cluster: cluster, member: member), bytes.unsigned_abs())
            }));
        }
    }
}

fn scrape_nodes(cell: &Cell, to: &mut Scrape) {
    let Some(seen) = cell.last_kubernetes_observation() else { return };
    let (cluster, verdict) = (cell.name(), seen.servers.verdict.label());
    to.cluster_verdict.set(labels!(cluster: cluster, subject: "api", verdict: verdict), true);
    for (verdict, count) in seen.nodes.iter().flat_map(Judgement::counts_by_verdict) {
        to.nodes.set(labels!(cluster: cluster, verdict: verdict.label()), count);
    }
    let nodes = seen.nodes.iter().flat_map(|judgement| judgement.nodes.values());
    for problem in nodes.flat_map(|node| &node.problems) {
        to.node_problems.increment(labels!(cluster: cluster, remedy: problem.remedy.label()));
    }
}

/// Counts the hosts that do not answer and whose controller was asked recently. A healthy host has a reading too, for a
/// short time after its mapping check.
fn scrape_power(cell: &Cell, now: Time, to: &mut Scrape) {
    let of_members = cell.last_observation().into_iter().flat_map(|seen| &seen.evidence.hosts);
    let of_members = of_members.filter(|(_, host)| !host.reachable).map(|(name, _)| name);
    let of_nodes = cell.last_kubernetes_observation().into_iter().flat_map(|seen| &seen.hosts);
    let of_nodes = of_nodes.filter(|(_, reading)| !reading.has_answered()).map(|(name, _)| name);
    let hosts: BTreeSet<_> = of_members.chain(of_nodes).collect();
    for (_, reading) in hosts.into_iter().filter_map(|host| cell.power_reading(host, now)) {
        let state = reading.state().map_or("unknown", PowerState::label);
        to.unreachable_hosts_power.increment(labels!(cluster: cell.name(), state: state));
    }
}

/// The preflight checks, the warnings, and the checks that continue after a run.
fn scrape_checks(cell: &Cell, to: &mut Scrape) {
    let cluster = cell.name();
    if let Some(found) = cell.preflight_outcomes() {
        let results: Vec<_> = Capability::iter()
            .filter_map(|what| {
                let tried = found.iter().filter(|(of, _)| *of == what).map(|(_, ok)| *ok);
                Some((what, tried.reduce(|all, ok| all && ok)?))
            })
            .collect();
        let cluster = cluster.clone();
        let series = move |(what, ok): (Capability, bool)| {
            (labels!(cluster: cluster, what: what.label()), ok)
        };
        to.capability_ok.add_lazily(results.into_iter().map(series));
    }
    for warning in &cell.probes.warnings {
        to.cluster_warnings.increment(labels!(cluster: cluster, about: warning.kind.label()));
    }
    for finding in cell.current_findings() {
        let kind = match finding.kind {
            FollowUpKind::DataComparison => "proof",
            FollowUpKind::OldMembers => "zombies",
            FollowUpKind::Marks => "marks",
            FollowUpKind::Leftovers | FollowUpKind::ReturnToService => continue,
        };
        to.watch_findings.increment(labels!(cluster: cluster, kind: kind));
    }
}

fn scrape_schedule(cell: &Cell, to: &mut Scrape) {
    let cluster = cell.name();
    for (playbook, every) in &cell.inventory().schedule {
        let last = cell.state.routines.get(playbook).cloned().unwrap_or_default();
        let labels = labels!(cluster: cluster, playbook: playbook);
        to.schedule_interval_seconds.set(labels.clone(), *every);
        let succeeded_at = last.succeeded_at.map_or(0.0, Sample::value);
        to.schedule_last_success_timestamp_seconds.set(labels, succeeded_at);
        if let Some(step) = &last.failed_step {
            to.schedule_failed.set(labels!(cluster: cluster, playbook: playbook, step: step), true);
        }
        if let Some(bytes) = last.measurements.backup_bytes {
            to.backup_bytes.set(labels!(cluster: cluster), bytes);
        }
        if let Some(millis) = last.measurements.recovery_ms {
            to.drill_recovery_seconds.set(labels!(cluster: cluster), Duration::from_millis(millis));
        }
        if let Some(revisions) = last.measurements.loss_revisions {
            to.drill_loss_revisions.set(labels!(cluster: cluster), revisions);
        }
    }
}

/// Open runs, the queue and the disruption budget. Their series exist only while they are not zero.
fn scrape_concurrency(cell: &Cell, now: Time, to: &mut Scrape) {
    let cluster = cell.name();
    for run in cell.state.open_runs() {
        to.runs_open.increment(labels!(cluster: cluster, state: run.state()));
    }
    for entry in cell.queue() {
        let (response, reason) = (&entry.response, entry.reason().label());
        to.queue_length.increment(labels!(cluster: cluster, response: response, reason: reason));
    }
    let oldest = cell.queue().iter().map(|entry| now.since(entry.since)).max();
    to.queue_oldest_seconds.add(labels!(cluster: cluster), oldest.unwrap_or_default());
    let disruption = cell.disruption_status(now);
    to.disrupted_nodes.add(labels!(cluster: cluster), disruption.nodes.len());
    to.circuit_breaker_open.add(labels!(cluster: cluster), disruption.breaker.is_some());
    if cell.last_kubernetes_observation().is_some_and(|seen| seen.nodes.is_some()) {
        to.disruption_budget_nodes.add(labels!(cluster: cluster), disruption.limit);
    }
}

/// Sums the lower and upper bounds of the losses. The upper sum is `None` if any loss has no upper bound.
fn total_loss_bounds<'a>(
    losses: impl Iterator<Item = &'a LossRecord>,
) -> Option<(u64, Option<u64>)> {
    let bounds = losses.map(|loss| (loss.loss.lower, loss.loss.upper.max_revisions()));
    bounds.reduce(|(lower, upper), (least, most)| {
        let upper = upper.zip(most).map(|(sum, most)| sum.saturating_add(most));
        (lower.saturating_add(least), upper)
    })
}

#[cfg(test)]
mod tests {
    use super::total_loss_bounds;
    use quorate_domain::{
        etcd::recovery::loss::{LossUpperBound, UnboundedReason},
        journal::record::{Record, VERSION},
    };

    #[test]
    fn unknown_upper_bound_makes_sum_unknown() {
        let body = include_str!("../../../tests/fixtures/journal/v1/loss_recorded.json").trim_end();
        let Ok(Record::LossRecorded(loss)) = Record::decode("loss_recorded", VERSION, body) else {
            panic!("no loss: {body}");
        };
        let of = |lower, upper: Option<u64>| {
            let mut loss = loss.clone();
            let capped = |most| LossUpperBound::Capped { most, per_s: 1 };
            let unknown = LossUpperBound::Unknown(UnboundedReason::NoRate);
            (loss.loss.lower, loss.loss.upper) = (lower, upper.map_or(unknown, capped));
            loss
        };
        let (known, other, unknown) = (of(1, Some(2)), of(3, Some(4)), of(0, None));
        assert_eq!(total_loss_bounds([].into_iter()), None);
        assert_eq!(total_loss_bounds([&known, &other].into_iter()), Some((4, Some(6))));
        assert_eq!(total_loss_bounds([&known, &unknown].into_iter()), Some((1, None)));
        assert_eq!(total_loss_bounds([&unknown].into_iter()), Some((0, None)));
    }
}
