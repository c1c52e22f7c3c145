//! Computes the gauges of `/metrics` from the current state, so that they cannot drift.

use std::collections::{BTreeMap, BTreeSet};

use crate::state::EngineState;
use quorate_domain::{
    base::{id::ClusterName, time::Time},
    cell::{Cell, problems::Problem},
    etcd::{
        health::{
            certificate::renewal_due_by_member, preflight::Capability, warnings::WarningKind,
        },
        probe::reading::UnknownReadingCause,
        recovery::loss::{LossRecord, LossState},
    },
    host::power::PowerState,
    journal::record::FollowUpKind,
    node::verdict::Judgement,
    run::event::Outcome,
};
use quorate_targets::monitoring::notify::Severity;
use quorate_telemetry::metrics::{ConcurrencyScrape, Scrape};

impl EngineState {
    /// Collects the current values of all gauges.
    pub fn scrape(&self, store_bytes: u64) -> Scrape {
        let now = self.now();
        let cells = self.cells();
        let mut scrape = Scrape {
            alerts_active: self.alerts.counts().firing as u64,
            last_alert: self.alerts.last_arrival(),
            store_healthy: self.is_journal_healthy(),
            store_bytes,
            store_owned_clusters: cells.len() as u64,
            ..Scrape::default()
        };
        let unlabelled = self.alerts.alerts_missing_label(&self.settings().rules).into_iter();
        scrape.alerts_missing_label =
            unlabelled.filter(|one| one.is_firing).map(|one| (one.name, one.label)).collect();
        let mut runs = BTreeMap::<_, u64>::new();
        for cell in &cells {
            let (name, state) = (cell.name(), &cell.state);
            let mut incidents = BTreeMap::<_, u64>::new();
            for incident in state.open_incidents() {
                let response = incident.subject.response.clone();
                *incidents.entry((response, incident.phase())).or_default() += 1;
            }
            let incidents = incidents.into_iter();
            scrape.incidents_open.extend(
                incidents.map(|((response, phase), count)| (name.clone(), response, phase, count)),
            );
            for run in state.runs.values() {
                *runs.entry(run.state()).or_default() += 1;
            }
            if self.why_stopped(name).is_some() {
                scrape.cluster_stopped.push(name.clone());
            }
            scrape_paging_gauges(cell, &mut scrape);
            let left = cell.manual_work_count(now);
            if left > 0 {
                scrape.repair_leftovers.push((name.clone(), left as u64));
            }
            scrape_problems(cell, &self.problems(cell), &mut scrape);
            scrape_losses(cell, &mut scrape);
            scrape_ledgers(cell, now, &mut scrape);
            if !cell.setup.is_retired {
                scrape_inventory_gauges(cell, &mut scrape);
                scrape_power(cell, now, &mut scrape);
                scrape.concurrency.push(concurrency_gauges(cell, now));
            }
        }
        for (cluster, worst) in &self.notifier_status().pages {
            let covered = Severity::ALL.into_iter().filter(|it| it >= worst);
            scrape.paged.extend(covered.map(|it| (cluster.clone(), it.label())));
        }
        scrape.runs_in_state = runs.into_iter().collect();
        scrape
    }
}

/// Collects the gauges that are reported only while a cluster is in the inventory. A removed cluster is no longer
/// probed, so these gauges would keep their last values forever.
fn scrape_inventory_gauges(cell: &Cell, scrape: &mut Scrape) {
    let (name, state) = (cell.name(), &cell.state);
    if let Some(look) = cell.last_observation() {
        scrape.cluster_verdict.push((name.clone(), "etcd", look.judgement.quorum.label()));
        if look.judgement.is_only_voter_down() {
            scrape.sole_voter_down.push(name.clone());
        }
        scrape.databases.extend(look.judgement.members.iter().filter_map(|(member, one)| {
            let storage = one.storage?;
            let sizes = [Some(storage.size_bytes), storage.used_bytes, storage.quota_bytes];
            Some((name.clone(), member.clone(), sizes))
        }));
        let members = renewal_due_by_member(&look.evidence.certificates, look.evidence.at);
        let due = members.values().filter(|is_due| **is_due).count();
        scrape.certificates_due.extend((due > 0).then(|| (name.clone(), due as u64)));
    }
    scrape_nodes(cell, scrape);
    if let Some(found) = cell.preflight_outcomes() {
        for what in Capability::ALL {
            let mut tried = found.iter().filter(|(of, _)| *of == what).peekable();
            if tried.peek().is_some() {
                let ok = tried.all(|(_, ok)| *ok);
                scrape.capability_ok.push((name.clone(), what.label(), ok));
            }
        }
    }
    let unless_none = |label, count| (count > 0).then(|| (name.clone(), label, count as u64));
    for about in WarningKind::ALL {
        let warnings = cell.sight.warnings.iter().filter(|one| one.about == about);
        scrape.cluster_warnings.extend(unless_none(about.label(), warnings.count()));
    }
    scrape.schedule.extend(cell.inventory().schedule.iter().map(|(playbook, every)| {
        let last = state.routines.get(playbook).cloned().unwrap_or_default();
        (name.clone(), playbook.clone(), *every, last)
    }));
    for kind in [FollowUpKind::Proof, FollowUpKind::OldMembers, FollowUpKind::Marks] {
        let found = cell.current_findings().filter(|it| it.kind == kind).count();
        scrape.watch_findings.extend(unless_none(follow_up_label(kind), found));
    }
}

/// Collects the gauges that page an operator (waiting runs, escalated and blocked incidents), and the failed probes.
fn scrape_paging_gauges(cell: &Cell, scrape: &mut Scrape) {
    let (name, state) = (cell.name(), &cell.state);
    let waits = state.open_runs().filter(|run| run.waits_for_operator());
    scrape.runs_waiting.extend(waits.map(|run| (name.clone(), run.state())));
    let escalated = state.open_incidents().filter(|incident| incident.is_escalated());
    scrape.escalated.extend(escalated.map(|one| (name.clone(), one.subject.response.clone())));
    scrape.blocked.extend(state.open_incidents().filter_map(|one| {
        Some((name.clone(), one.subject.response.clone(), one.operator_blocking_reason()?.label()))
    }));
    for (member, read) in
        cell.last_observation().into_iter().flat_map(|look| look.evidence.members.iter())
    {
        let probes = [
            ("client", read.client.cause()),
            ("peer", read.peer.cause()),
            ("metrics", read.metrics.cause()),
            ("process", read.process.cause()),
            ("data", read.data.cause()),
        ];
        let failed = probes.into_iter().filter_map(|(probe, cause)| {
            let cause = cause.filter(|cause| *cause != UnknownReadingCause::NotConfigured)?;
            Some((name.clone(), member.clone(), probe, cause.label()))
        });
        scrape.probes_failed.extend(failed);
    }
}

fn concurrency_gauges(cell: &Cell, now: Time) -> ConcurrencyScrape {
    let (mut runs_open, mut queued) = (BTreeMap::<_, usize>::new(), BTreeMap::<_, usize>::new());
    for run in cell.state.open_runs() {
        *runs_open.entry(run.state()).or_default() += 1;
    }
    for entry in cell.queue() {
        *queued.entry((entry.response.clone(), entry.reason().label())).or_default() += 1;
    }
    let disruption = cell.disruption_status(now);
    let has_nodes = cell.last_nodes_observation().is_some_and(|seen| seen.nodes.is_some());
    ConcurrencyScrape {
        cluster: cell.name().clone(),
        runs_open,
        queued,
        oldest_queued: cell.queue().iter().map(|entry| now.since(entry.since)).max(),
        disrupted_nodes: disruption.nodes.len(),
        budget_nodes: if has_nodes { disruption.limit } else { 0 },
        is_breaker_open: disruption.breaker.is_some(),
    }
}

fn scrape_nodes(cell: &Cell, scrape: &mut Scrape) {
    let Some(seen) = cell.last_nodes_observation() else { return };
    let name = cell.name();
    scrape.cluster_verdict.push((name.clone(), "api", seen.servers.verdict.label()));
    let counts =
        seen.nodes.as_ref().map(Judgement::counts_by_verdict).unwrap_or_default().into_iter();
    scrape
        .nodes
        .extend(counts.map(|(verdict, count)| (name.clone(), verdict.label(), count as u64)));
    let nodes = seen.nodes.iter().flat_map(|judgement| judgement.nodes.values());
    let remedies = nodes.flat_map(|node| &node.problems).map(|problem| problem.remedy.label());
    scrape.node_problems.extend(count_labels(name, remedies));
}

/// Counts the hosts that do not answer and whose controller was asked recently. A healthy host has a reading too, for a
/// short time after its mapping check.
fn scrape_power(cell: &Cell, now: Time, scrape: &mut Scrape) {
    let of_members = cell.last_observation().into_iter().flat_map(|look| &look.evidence.hosts);
    let of_members = of_members.filter(|(_, host)| !host.reachable).map(|(name, _)| name);
    let of_nodes = cell.last_nodes_observation().into_iter().flat_map(|seen| &seen.hosts);
    let of_nodes = of_nodes.filter(|(_, reading)| !reading.has_answered()).map(|(name, _)| name);
    let hosts: BTreeSet<_> = of_members.chain(of_nodes).collect();
    let readings = hosts.into_iter().filter_map(|host| cell.power_reading(host, now));
    let states = readings.map(|(_, reading)| reading.state().map_or("unknown", PowerState::label));
    scrape.unreachable_hosts_power.extend(count_labels(cell.name(), states));
}

/// One row for each label value that occurs, with its count.
fn count_labels(
    cluster: &ClusterName,
    labels: impl Iterator<Item = &'static str>,
) -> Vec<(ClusterName, &'static str, u64)> {
    let mut counts = BTreeMap::<_, u64>::new();
    for label in labels {
        *counts.entry(label).or_default() += 1;
    }
    counts.into_iter().map(|(label, count)| (cluster.clone(), label, count)).collect()
}

fn scrape_problems(cell: &Cell, problems: &[Problem], scrape: &mut Scrape) {
    // An incident can need an operator although its fault is not seen now.
    let unseen = cell.state.open_incidents().next().map(|_| Severity::Warning);
    let worst = problems.iter().map(Severity::of).min().or(unseen);
    scrape.cluster_severity.extend(worst.map(|it| (cell.name().clone(), it.label())));
    let mut counts = BTreeMap::<_, u64>::new();
    for problem in problems {
        *counts.entry((problem.kind.label(), problem.impact.label())).or_default() += 1;
    }
    let rows = counts
        .into_iter()
        .map(|((kind, impact), count)| (cell.name().clone(), kind, impact, count));
    scrape.problems.extend(rows);
}

fn scrape_losses(cell: &Cell, scrape: &mut Scrape) {
    let (name, losses) = (cell.name(), &cell.state.losses);
    let events = losses.values().filter(|loss| loss.state != LossState::Nothing).count();
    if events > 0 {
        scrape.data_loss_events.push((name.clone(), events as u64));
    }
    let bounds = total_loss_bounds(losses.values().filter(|loss| loss.needs_acknowledgement()));
    if let Some((lower, upper)) = bounds {
        scrape.data_loss_possible.push(name.clone());
        scrape.data_loss_revisions.push((name.clone(), "lower", Some(lower)));
        scrape.data_loss_revisions.push((name.clone(), "upper", upper));
        let open = losses.values().filter(|loss| loss.needs_acknowledgement());
        let window = open.map(|loss| loss.loss.window.span()).sum();
        scrape.data_loss_window.push((name.clone(), window));
    }
}

fn scrape_ledgers(cell: &Cell, now: Time, scrape: &mut Scrape) {
    let name = cell.name();
    let mut attempts = BTreeMap::<_, u64>::new();
    for (subject, ledger) in &cell.state.ledgers {
        for ((playbook, outcome), count) in &ledger.total {
            *attempts.entry((playbook.clone(), *outcome)).or_default() += count;
        }
        let response = cell.response(subject.response.as_str());
        let until = response.and_then(|r| ledger.backoff_until(&r.guards.backoff));
        if let Some(until) = until.filter(|until| *until > now) {
            scrape.backoff_until.push((name.clone(), subject.response.clone(), until));
        }
    }
    let rows = attempts.into_iter();
    scrape.repair_attempts.extend(rows.map(|((playbook, outcome), count)| {
        (name.clone(), playbook, Outcome::label(outcome), count)
    }));
    for incident in cell.state.open_incidents() {
        let Some(response) = cell.response(incident.subject.response.as_str()) else { continue };
        if incident.confirmed_at.is_none()
            && let Some(due) = cell.streaks_of(incident.id).confirming.grace_end(&response.grace)
        {
            let left = due.since(now);
            scrape.grace_remaining.push((name.clone(), response.name.clone(), left));
        }
    }
}

fn follow_up_label(kind: FollowUpKind) -> &'static str {
    match kind {
        FollowUpKind::Proof => "proof",
        FollowUpKind::OldMembers => "zombies",
        FollowUpKind::Leftovers => "leftovers",
        FollowUpKind::Marks => "marks",
        FollowUpKind::ReturnToService => "return_to_service",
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
