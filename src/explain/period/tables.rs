//! The wording and the tables of a period report, which the CLI prints as Markdown and the web UI as HTML.

use std::time::Duration;

use super::{IncidentStats, PeriodReport};
use quorate_domain::base::{
    id::{ClusterName, IncidentId},
    text,
    time::Time,
};

/// The name of each outcome, in the order of [`IncidentStats::by_outcome`].
pub const OUTCOME_HEADINGS: [&str; 7] = [
    "Repaired",
    "Recovered by itself",
    "Escalated",
    "Abandoned",
    "Not confirmed",
    "Linked",
    "Open",
];

/// One section of a report.
#[derive(Debug)]
pub struct ReportTable {
    pub title: &'static str,
    /// The sentences above the table. They contain no labels or names, and mark code with backticks.
    pub note: String,
    pub headings: Vec<&'static str>,
    pub rows: Vec<Vec<ReportCell>>,
    /// The number of rows that are left out.
    pub omitted: usize,
}

/// A table cell. Its text is untrusted, and must be escaped.
#[derive(Debug)]
pub enum ReportCell {
    Text(String),
    Count(u32),
    /// A reference to the page `/ui/COLLECTION/ID`.
    Link {
        collection: &'static str,
        id: String,
        text: String,
    },
}

impl ReportCell {
    fn cluster(name: &ClusterName) -> Self {
        Self::Link { collection: "clusters", id: name.to_string(), text: name.to_string() }
    }

    fn incident(id: IncidentId) -> Self {
        Self::Link { collection: "incidents", id: id.to_string(), text: id.short() }
    }
}

impl IncidentStats {
    /// The share of repaired incidents, as in `75% (3 of 4)`. It is rounded down, so `100%` means all.
    fn describe_share(&self) -> String {
        let (repaired, all) = (self.repaired, self.repairable());
        let percent = (u64::from(repaired) * 100).checked_div(u64::from(all));
        percent.map_or("-".into(), |percent| format!("{percent}% ({repaired} of {all})"))
    }

    /// The median, 90th percentile and longest time to repair.
    pub fn describe_repair_times(&self) -> [String; 3] {
        let Some(times) = self.time_to_repair else { return ["-"; 3].map(String::from) };
        [times.median_seconds, times.p90_seconds, times.max_seconds]
            .map(|seconds| text::duration(Duration::from_secs(seconds)))
    }
}

impl PeriodReport {
    /// The main figures, each with its name.
    pub fn headline(&self) -> [(&'static str, String); 5] {
        let [median, ..] = self.incidents.describe_repair_times();
        [
            ("Incidents", self.incidents.total.to_string()),
            ("Share repaired", self.incidents.describe_share()),
            ("Median time to repair", median),
            ("False alerts", self.false_alert_count.to_string()),
            ("Possible data losses", self.loss_totals.count.to_string()),
        ]
    }

    /// A warning if retention cuts the period short.
    pub fn retention_warning(&self) -> Option<String> {
        self.retained_from.map(|at| {
            format!(
                "Retention cuts this period short. Incidents that closed before {} are not kept, so the figures \
                 may be incomplete. Losses are complete. To keep incidents for longer, raise `retention.finished`.",
                text::time(at)
            )
        })
    }

    /// The report's sections, in order.
    pub fn tables(&self) -> Vec<ReportTable> {
        let mut tables = vec![
            self.causes_table(),
            self.repairs_table(),
            self.false_alerts_table(),
            self.offenders_table(),
        ];
        if self.observing_clusters > 0 || !self.observed_repairs.is_empty() {
            tables.push(self.observed_table());
        }
        tables.extend([self.losses_table(), self.backups_table()]);
        tables
    }

    fn causes_table(&self) -> ReportTable {
        let rows = self.causes.iter().map(|cause| {
            let name = ReportCell::Text(cause.response.to_string());
            let mut cells = vec![name, ReportCell::Count(cause.incidents.total)];
            cells.extend(cause.incidents.by_outcome().map(ReportCell::Count));
            cells
        });
        let note = if self.causes.is_empty() {
            "No incident opened in this period."
        } else {
            "A linked incident was a symptom of another one."
        };
        ReportTable {
            title: "Incidents by cause",
            note: note.into(),
            headings: ["Cause", "Incidents"].into_iter().chain(OUTCOME_HEADINGS).collect(),
            rows: rows.collect(),
            omitted: 0,
        }
    }

    fn repairs_table(&self) -> ReportTable {
        let causes = self.causes.iter().map(|one| (one.response.as_str(), &one.incidents));
        let with_total = causes.chain([("All causes", &self.incidents)]);
        let rows = with_total.filter(|(_, stats)| stats.repairable() > 0).map(|(name, stats)| {
            let [median, p90, longest] = stats.describe_repair_times();
            let cells = [name.to_owned(), stats.describe_share(), median, p90, longest];
            Vec::from(cells.map(ReportCell::Text))
        });
        let note = if self.incidents.repairable() == 0 {
            "No incident of this period that needed a repair has closed."
        } else {
            "The share is of the confirmed incidents that have closed, except those that were linked or only diagnosed. \
             The time to repair runs from the first failed probe to the end of the successful run."
        };
        ReportTable {
            title: "Repairs",
            note: note.into(),
            headings: vec!["Cause", "Share repaired", "Median time", "90th percentile", "Longest"],
            rows: rows.collect(),
            omitted: 0,
        }
    }

    fn false_alerts_table(&self) -> ReportTable {
        let rows = self
            .false_alerts
            .iter()
            .map(|one| vec![ReportCell::Text(one.alert.clone()), ReportCell::Count(one.count)]);
        let note = if self.false_alerts.is_empty() {
            "Probes rejected no alert."
        } else {
            "Probes found no fault behind these alerts, or the fault ended within the grace period."
        };
        ReportTable {
            title: "False alerts",
            note: note.into(),
            headings: vec!["Alert", "Times"],
            rows: rows.collect(),
            omitted: self.omitted.false_alerts,
        }
    }

    fn offenders_table(&self) -> ReportTable {
        let rows = self.repeat_offenders.iter().map(|one| {
            let labels: Vec<_> =
                one.subject.iter().map(|(name, value)| format!("{name}={value}")).collect();
            vec![
                ReportCell::cluster(&one.cluster),
                ReportCell::Text(labels.join(" ")),
                ReportCell::Text(one.response.to_string()),
                ReportCell::Count(one.count),
                ReportCell::incident(one.last_incident),
            ]
        });
        let note = if self.repeat_offenders.is_empty() {
            "No cluster or node had the same confirmed fault twice."
        } else {
            "These clusters and nodes had the same confirmed fault more than once."
        };
        ReportTable {
            title: "Repeat offenders",
            note: note.into(),
            headings: vec!["Cluster", "Subject", "Cause", "Incidents", "Latest"],
            rows: rows.collect(),
            omitted: self.omitted.repeat_offenders,
        }
    }

    fn observed_table(&self) -> ReportTable {
        let rows = self.observed_repairs.iter().map(|one| {
            vec![
                ReportCell::cluster(&one.cluster),
                ReportCell::Text(one.response.to_string()),
                ReportCell::Text(one.playbook.to_string()),
                ReportCell::Count(one.count),
                ReportCell::incident(one.last_incident),
            ]
        });
        let note = if self.observed_repairs.is_empty() {
            "`observe` mode held back no repair."
        } else {
            "Only `observe` mode kept these playbooks from starting. Some would then have requested approval."
        };
        ReportTable {
            title: "What would have been done",
            note: note.into(),
            headings: vec!["Cluster", "Cause", "Playbook", "Incidents", "Latest"],
            rows: rows.collect(),
            omitted: self.omitted.observed_repairs,
        }
    }

    fn losses_table(&self) -> ReportTable {
        let rows = self.losses.iter().map(|loss| {
            let by = loss.acknowledged.as_ref().map(|ack| format!("By {}", ack.by));
            let (id, short) = (loss.id.to_string(), loss.id.short());
            vec![
                ReportCell::Link { collection: "losses", id, text: short },
                ReportCell::cluster(&loss.cluster),
                ReportCell::Text(text::time(loss.at)),
                ReportCell::Text(loss.bounds.text.clone()),
                ReportCell::Text(by.unwrap_or_else(|| "No".into())),
            ]
        });
        let totals = self.loss_totals;
        let note = if totals.count == 0 {
            "No data loss was recorded.".to_owned()
        } else {
            format!(
                "Possible losses: {}. Not acknowledged: {}. Revisions known to be lost: {}.",
                totals.count, totals.unacknowledged, totals.lower
            )
        };
        ReportTable {
            title: "Data loss",
            note,
            headings: vec!["Record", "Cluster", "Recorded", "Extent", "Acknowledged"],
            rows: rows.collect(),
            omitted: self.omitted.losses,
        }
    }

    fn backups_table(&self) -> ReportTable {
        let rows = self.backups.iter().map(|one| {
            vec![
                ReportCell::cluster(&one.cluster),
                ReportCell::Text(describe_age(one.last_backup_at, self.until)),
                ReportCell::Text(describe_age(one.last_drill_at, self.until)),
            ]
        });
        let totals = self.backup_totals;
        let note = if totals.clusters == 0 {
            "The report covers no etcd cluster.".to_owned()
        } else {
            format!(
                "etcd clusters: {}. Without a backup by quorate: {}. Without a successful drill: {}.",
                totals.clusters, totals.without_backup, totals.without_drill
            )
        };
        ReportTable {
            title: "Backups and drills",
            note,
            headings: vec!["Cluster", "Last backup", "Last drill"],
            rows: rows.collect(),
            omitted: self.omitted.backups,
        }
    }
}

/// An age in whole minutes, as in `2d3h5m ago`.
fn describe_age(at: Option<Time>, now: Time) -> String {
    match at.map(|at| now.since(at).as_secs() / 60) {
        None => "Never".into(),
        Some(0) => "Less than 1m ago".into(),
        Some(minutes) => format!("{} ago", text::duration(Duration::from_mins(minutes))),
    }
}
