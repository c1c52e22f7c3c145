//! Folds clusters into the sums of a period report, one cluster at a time. The sums of several shards merge exactly.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    BackupAge, BackupTotals, CauseStats, FalseAlertCount, IncidentStats, IntervalStats, LossTotals,
    ObservedRepair, OmittedRows, PeriodReport, RepairTimes, RepeatOffender,
};
use crate::LossView;
use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId, ResponseName},
        time::Time,
    },
    etcd::recovery::loss::LossState,
    incident::{Incident, IncidentOutcome, reason::Reason},
    inventory::{Cluster, Mode},
    journal::{cluster::ClusterState, routine::RunMeasurements},
    run::event::Outcome,
};

/// The most rows in a list of the report.
pub(super) const ROWS_MAX: usize = 50;

/// The possible lengths of an interval, in hours. The shortest that needs no more than [`INTERVALS_MAX`] is used.
const INTERVAL_HOURS: [u64; 5] = [1, 24, 7 * 24, 30 * 24, 90 * 24];
const INTERVALS_MAX: u32 = 100;

/// The period of a report.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct Period {
    pub from: Time,
    pub until: Time,
}

impl Period {
    fn interval(self) -> Duration {
        let [.., longest] = INTERVAL_HOURS;
        let fits = |hours: &u64| {
            self.until.since(self.from) <= Duration::from_hours(*hours) * INTERVALS_MAX
        };
        Duration::from_hours(INTERVAL_HOURS.into_iter().find(fits).unwrap_or(longest))
    }

    /// The start of the interval that contains `at`. Days start at midnight UTC. Another shard's clock can be ahead, so
    /// a time after the period belongs to the last interval.
    fn interval_start(self, at: Time) -> Time {
        let millis = at.min(self.until).0;
        Time(millis - millis.rem_euclid(self.interval().as_secs().cast_signed() * 1000))
    }
}

/// How an incident counts in a report, in the order of `IncidentStats::by_outcome`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CountedOutcome {
    Repaired,
    RecoveredByItself,
    Escalated,
    Abandoned,
    NotConfirmed,
    Linked,
    Open,
}

impl CountedOutcome {
    fn of(incident: &Incident) -> Self {
        match incident.closed.map(|(outcome, _)| outcome) {
            None => Self::Open,
            Some(IncidentOutcome::Recovered) => Self::Repaired,
            Some(_) if is_symptom(incident) => Self::Linked,
            Some(_) if !incident.was_confirmed => Self::NotConfirmed,
            Some(IncidentOutcome::RecoveredByItself) => Self::RecoveredByItself,
            Some(IncidentOutcome::Escalated) => Self::Escalated,
            Some(_) => Self::Abandoned,
        }
    }
}

/// Whether another incident explains this one, which therefore needed no run.
fn is_symptom(incident: &Incident) -> bool {
    incident.cause.is_some() && incident.runs.is_empty()
}

/// Whether the incident closed because probes showed no lasting fault. Inconclusive probes reject nothing.
fn was_rejected(incident: &Incident) -> bool {
    let reason = incident.decision_reason();
    matches!(incident.closed, Some((IncidentOutcome::NotConfirmed, _)))
        && CountedOutcome::of(incident) == CountedOutcome::NotConfirmed
        && !matches!(reason, Some(Reason::Unknown | Reason::Isolated))
}

/// Whether quorate's only response to the incident was to diagnose it, so that no repair was expected.
fn was_only_diagnosed(incident: &Incident) -> bool {
    !incident.diagnostics.is_empty()
        && incident.runs.is_empty()
        && incident.skipped_in_observe_mode.is_empty()
}

/// The seconds from a repaired incident's first failed probe to the end of its successful run, rounded up. If the repair
/// was a manual run, or retention has deleted the run, the incident's closing counts as the end.
fn repair_seconds(state: &ClusterState, incident: &Incident) -> Option<u64> {
    let (_, closed_at) =
        incident.closed.filter(|(outcome, _)| *outcome == IncidentOutcome::Recovered)?;
    let run = incident.runs.iter().rfind(|(.., outcome)| *outcome == Some(Outcome::Succeeded));
    let finished = run.and_then(|(id, ..)| state.runs.get(id)?.finished.as_ref());
    let span = finished.map_or(closed_at, |(.., at)| *at).since(incident.failed_at());
    Some(span.as_secs() + u64::from(span.subsec_millis() > 0))
}

/// The outcomes and repair times of a set of incidents.
#[derive(Debug, Default, Serialize, Deserialize)]
struct IncidentTally {
    outcomes: [u32; 7],
    only_diagnosed: u32,
    /// The number of repairs that took each number of seconds. Unlike percentiles, these counts can be merged.
    repair_seconds: BTreeMap<u64, u32>,
}

impl IncidentTally {
    fn add(&mut self, incident: &Incident, seconds: Option<u64>) {
        use CountedOutcome::{Abandoned, Escalated, RecoveredByItself};
        let outcome = CountedOutcome::of(incident);
        self.outcomes[outcome as usize] += 1;
        let is_unrepaired = [RecoveredByItself, Escalated, Abandoned].contains(&outcome);
        self.only_diagnosed += u32::from(is_unrepaired && was_only_diagnosed(incident));
        if let Some(seconds) = seconds {
            *self.repair_seconds.entry(seconds).or_default() += 1;
        }
    }

    fn merge(&mut self, other: &Self) {
        for (sum, count) in self.outcomes.iter_mut().zip(other.outcomes) {
            *sum += count;
        }
        self.only_diagnosed += other.only_diagnosed;
        for (seconds, count) in &other.repair_seconds {
            *self.repair_seconds.entry(*seconds).or_default() += count;
        }
    }

    /// Percentiles use the nearest rank, so each is the time of a real repair.
    fn repair_times(&self) -> Option<RepairTimes> {
        let count: u32 = self.repair_seconds.values().sum();
        let percentile = |percent: u64| {
            let (rank, mut seen) = ((u64::from(count) * percent).div_ceil(100), 0_u64);
            self.repair_seconds.iter().find_map(|(seconds, repairs)| {
                seen += u64::from(*repairs);
                (seen >= rank).then_some(*seconds)
            })
        };
        Some(RepairTimes {
            count,
            median_seconds: percentile(50)?,
            p90_seconds: percentile(90)?,
            max_seconds: percentile(100)?,
        })
    }

    fn stats(&self) -> IncidentStats {
        let [repaired, recovered_by_itself, escalated, abandoned, not_confirmed, linked, open] =
            self.outcomes;
        let mut stats = IncidentStats {
            total: self.outcomes.iter().sum(),
            repaired,
            recovered_by_itself,
            escalated,
            abandoned,
            not_confirmed,
            linked,
            open,
            only_diagnosed: self.only_diagnosed,
            repaired_share: None,
            time_to_repair: self.repair_times(),
        };
        let repairable = stats.repairable();
        stats.repaired_share =
            (repairable > 0).then(|| f64::from(repaired) / f64::from(repairable));
        stats
    }
}

/// The sums of some clusters. A replica sends this to another as its shard's part of a report.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct PeriodTally {
    retained_from: Time,
    causes: BTreeMap<ResponseName, IncidentTally>,
    intervals: BTreeMap<Time, IncidentTally>,
    false_alerts: BTreeMap<String, u32>,
    repeat_offenders: Vec<RepeatOffender>,
    observing_clusters: u32,
    observed_repairs: Vec<ObservedRepair>,
    loss_totals: LossTotals,
    losses: Vec<LossView>,
    backup_totals: BackupTotals,
    backups: Vec<BackupAge>,
    omitted: OmittedRows,
}

impl PeriodTally {
    /// An empty tally for a server that keeps finished incidents for `retention`.
    pub fn new(period: Period, retention: Duration) -> Self {
        Self { retained_from: period.until.before(retention), ..Self::default() }
    }

    pub fn add_cluster(&mut self, period: Period, cluster: &Cluster, state: &ClusterState) {
        let incidents: Vec<&Incident> =
            state.incidents.values().filter(|one| one.opened_at >= period.from).collect();
        for incident in &incidents {
            let seconds = repair_seconds(state, incident);
            let start = period.interval_start(incident.opened_at);
            self.causes
                .entry(incident.subject.response.clone())
                .or_default()
                .add(incident, seconds);
            self.intervals.entry(start).or_default().add(incident, seconds);
        }
        self.add_false_alerts(&incidents);
        self.add_repeat_offenders(&incidents);
        self.add_observed_repairs(&cluster.name, &incidents);
        self.observing_clusters += u32::from(cluster.mode == Mode::Observe);
        self.add_losses(period, state);
        if cluster.has_etcd() {
            self.add_backup_age(&cluster.name, state);
        }
        self.trim_lists();
    }

    /// One alert can open an incident for each of several responses. It is false only if all of them were rejected.
    fn add_false_alerts(&mut self, incidents: &[&Incident]) {
        let rejected = incidents.iter().filter(|one| was_rejected(one) && !one.alert.is_empty());
        let mut alerts: BTreeSet<_> = rejected.map(|one| (one.opened_at, &one.alert)).collect();
        for incident in incidents.iter().filter(|one| !was_rejected(one)) {
            alerts.remove(&(incident.opened_at, &incident.alert));
        }
        for (_, labels) in alerts {
            *self.false_alerts.entry(labels.get("alertname").to_owned()).or_default() += 1;
        }
    }

    fn add_repeat_offenders(&mut self, incidents: &[&Incident]) {
        let faults = incidents.iter().filter(|one| one.was_confirmed && !is_symptom(one));
        let counts = count_with_latest(faults.map(|one| (&one.subject, one.id)));
        for (subject, (count, last_incident)) in counts {
            if count > 1 {
                self.repeat_offenders.push(RepeatOffender {
                    cluster: subject.cluster.clone(),
                    subject: subject.labels.iter().cloned().collect(),
                    response: subject.response.clone(),
                    count,
                    last_incident,
                });
            }
        }
    }

    fn add_observed_repairs(&mut self, cluster: &ClusterName, incidents: &[&Incident]) {
        let observed = incidents.iter().copied().flat_map(|one| {
            let playbooks = one.skipped_in_observe_mode.iter();
            playbooks.map(move |playbook| ((&one.subject.response, playbook), one.id))
        });
        for ((response, playbook), (count, last_incident)) in count_with_latest(observed) {
            self.observed_repairs.push(ObservedRepair {
                cluster: cluster.clone(),
                response: response.clone(),
                playbook: playbook.clone(),
                count,
                last_incident,
            });
        }
    }

    fn add_losses(&mut self, period: Period, state: &ClusterState) {
        let newest_first = state.losses.values().rev();
        let losses =
            newest_first.filter(|one| one.at >= period.from && one.state != LossState::Nothing);
        for (rank, record) in losses.enumerate() {
            let unacknowledged = u32::from(record.needs_acknowledgement());
            self.add_loss_totals(LossTotals { count: 1, unacknowledged, lower: record.loss.lower });
            if rank < ROWS_MAX {
                self.losses.push(LossView::new(record));
            } else {
                self.omitted.losses += 1;
            }
        }
    }

    fn add_loss_totals(&mut self, more: LossTotals) {
        self.loss_totals.count += more.count;
        self.loss_totals.unacknowledged += more.unacknowledged;
        self.loss_totals.lower = self.loss_totals.lower.saturating_add(more.lower);
    }

    /// Playbooks can have any name, so backups and drills are recognised by what they measured.
    fn add_backup_age(&mut self, cluster: &ClusterName, state: &ClusterState) {
        let last = |figure: fn(&RunMeasurements) -> Option<u64>| {
            let measured =
                state.routines.values().filter(|one| figure(&one.measurements).is_some());
            measured.filter_map(|one| one.succeeded_at).max()
        };
        let last_backup_at = last(|figures| figures.backup_bytes);
        let last_drill_at = last(|figures| figures.recovery_ms);
        self.add_backup_totals(BackupTotals {
            clusters: 1,
            without_backup: u32::from(last_backup_at.is_none()),
            without_drill: u32::from(last_drill_at.is_none()),
        });
        self.backups.push(BackupAge { cluster: cluster.clone(), last_backup_at, last_drill_at });
    }

    fn add_backup_totals(&mut self, more: BackupTotals) {
        self.backup_totals.clusters += more.clusters;
        self.backup_totals.without_backup += more.without_backup;
        self.backup_totals.without_drill += more.without_drill;
    }

    /// Sorts the lists and drops their excess rows. A row belongs to one cluster, so nothing can later add to it.
    fn trim_lists(&mut self) {
        self.repeat_offenders.sort_by_key(|one| Reverse((one.count, one.last_incident)));
        self.observed_repairs.sort_by_key(|one| Reverse((one.count, one.last_incident)));
        self.losses.sort_by_key(|one| Reverse(one.id));
        self.backups.sort_by(|one, other| {
            let times = |age: &BackupAge| (age.last_backup_at, age.last_drill_at);
            times(one).cmp(&times(other)).then_with(|| one.cluster.cmp(&other.cluster))
        });
        self.omitted.repeat_offenders += drop_excess_rows(&mut self.repeat_offenders);
        self.omitted.observed_repairs += drop_excess_rows(&mut self.observed_repairs);
        self.omitted.losses += drop_excess_rows(&mut self.losses);
        self.omitted.backups += drop_excess_rows(&mut self.backups);
    }

    /// Adds another shard's sums for the same period.
    pub fn merge(&mut self, other: Self) {
        self.retained_from = self.retained_from.max(other.retained_from);
        for (response, tally) in other.causes {
            self.causes.entry(response).or_default().merge(&tally);
        }
        for (start, tally) in other.intervals {
            self.intervals.entry(start).or_default().merge(&tally);
        }
        for (alert, count) in other.false_alerts {
            *self.false_alerts.entry(alert).or_default() += count;
        }
        self.repeat_offenders.extend(other.repeat_offenders);
        self.observing_clusters += other.observing_clusters;
        self.observed_repairs.extend(other.observed_repairs);
        self.add_loss_totals(other.loss_totals);
        self.losses.extend(other.losses);
        self.add_backup_totals(other.backup_totals);
        self.backups.extend(other.backups);
        self.omitted.repeat_offenders += other.omitted.repeat_offenders;
        self.omitted.observed_repairs += other.omitted.observed_repairs;
        self.omitted.losses += other.omitted.losses;
        self.omitted.backups += other.omitted.backups;
        self.trim_lists();
    }

    /// Every interval of the period, including those without incidents.
    fn interval_stats(&self, period: Period) -> Vec<IntervalStats> {
        let (first, empty) = (period.interval_start(period.from), IncidentTally::default());
        std::iter::successors(Some(first), |start| Some(start.after(period.interval())))
            .take_while(|start| *start <= period.until)
            .map(|from| IntervalStats {
                from,
                incidents: self.intervals.get(&from).unwrap_or(&empty).stats(),
            })
            .collect()
    }

    pub fn into_report(
        self,
        period: Period,
        cluster: Option<ClusterName>,
        missing_shards: Vec<String>,
    ) -> PeriodReport {
        let intervals = self.interval_stats(period);
        let (mut all, mut causes) = (IncidentTally::default(), Vec::new());
        for (response, tally) in self.causes {
            all.merge(&tally);
            causes.push(CauseStats { response, incidents: tally.stats() });
        }
        causes.sort_by_key(|cause| Reverse(cause.incidents.unlinked()));
        let false_alert_count: u32 = self.false_alerts.values().sum();
        let by_name = self.false_alerts.into_iter();
        let mut false_alerts: Vec<_> =
            by_name.map(|(alert, count)| FalseAlertCount { alert, count }).collect();
        false_alerts.sort_by_key(|one| Reverse(one.count));
        let omitted =
            OmittedRows { false_alerts: drop_excess_rows(&mut false_alerts), ..self.omitted };
        PeriodReport {
            from: period.from,
            until: period.until,
            cluster,
            retained_from: Some(self.retained_from).filter(|at| *at > period.from),
            missing_shards,
            incidents: all.stats(),
            causes,
            interval_seconds: period.interval().as_secs(),
            intervals,
            false_alert_count,
            false_alerts,
            repeat_offenders: self.repeat_offenders,
            observing_clusters: self.observing_clusters,
            observed_repairs: self.observed_repairs,
            loss_totals: self.loss_totals,
            losses: self.losses,
            backup_totals: self.backup_totals,
            backups: self.backups,
            omitted,
        }
    }
}

/// The number of incidents with each key, and the latest of them.
fn count_with_latest<K: Ord>(
    incidents: impl Iterator<Item = (K, IncidentId)>,
) -> BTreeMap<K, (u32, IncidentId)> {
    let mut counts = BTreeMap::<K, (u32, IncidentId)>::new();
    for (key, id) in incidents {
        let entry = counts.entry(key).or_insert((0, id));
        *entry = (entry.0 + 1, id.max(entry.1));
    }
    counts
}

/// Keeps the first [`ROWS_MAX`] rows, and returns the number of the others.
fn drop_excess_rows<T>(rows: &mut Vec<T>) -> usize {
    let excess = rows.len().saturating_sub(ROWS_MAX);
    rows.truncate(ROWS_MAX);
    excess
}
