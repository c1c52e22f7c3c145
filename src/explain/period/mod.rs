//! The period report: the incidents, repairs, losses and backups since a given time.
//!
//! It is computed from the summaries that cells keep in memory, so it never reads the store.

mod tables;
pub mod tally;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::tables::{OUTCOME_HEADINGS, ReportCell, ReportTable};
use super::LossView;
use quorate_domain::base::{
    id::{ClusterName, IncidentId, PlaybookName, ResponseName},
    time::Time,
};

/// A report on the incidents that opened in a period. Its lists, except `causes` and `intervals`, have up to 50 rows.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PeriodReport {
    /// The start of the period.
    #[schema(value_type = String, format = DateTime)]
    pub from: Time,
    /// The end of the period, which is the time of the report.
    #[schema(value_type = String, format = DateTime)]
    pub until: Time,
    /// The only cluster that is covered. Null for all clusters.
    #[schema(value_type = Option<String>)]
    pub cluster: Option<ClusterName>,
    /// Set if retention cuts the period short. Incidents that closed before this time may have been deleted.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub retained_from: Option<Time>,
    /// The shards that did not answer, so that their clusters are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_shards: Vec<String>,
    /// All incidents.
    pub incidents: IncidentStats,
    /// The incidents of each response, most frequent first.
    pub causes: Vec<CauseStats>,
    /// The length of each of `intervals`.
    pub interval_seconds: u64,
    /// The incidents by the time at which they opened, oldest first.
    pub intervals: Vec<IntervalStats>,
    /// The number of alerts whose fault the probes did not confirm.
    pub false_alert_count: u32,
    /// Those alerts by name, most frequent first.
    pub false_alerts: Vec<FalseAlertCount>,
    /// The subjects that had the same confirmed fault more than once, most frequent first.
    pub repeat_offenders: Vec<RepeatOffender>,
    /// The number of clusters that are now in `observe` mode.
    pub observing_clusters: u32,
    /// The repairs that only `observe` mode held back, most frequent first.
    pub observed_repairs: Vec<ObservedRepair>,
    /// The totals of the period's possible data losses.
    pub loss_totals: LossTotals,
    /// Those losses, newest first.
    pub losses: Vec<LossView>,
    /// The totals of the last backups and drills.
    pub backup_totals: BackupTotals,
    /// The last backup and drill of each etcd cluster, oldest backup first.
    pub backups: Vec<BackupAge>,
    /// The number of rows that each list leaves out.
    pub omitted: OmittedRows,
}

/// The outcomes of a set of incidents. Each incident has exactly one.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct IncidentStats {
    /// All incidents.
    pub total: u32,
    /// Repaired by a run.
    pub repaired: u32,
    /// Confirmed, and recovered without a repair.
    pub recovered_by_itself: u32,
    /// Recovered after quorate escalated, or after a repair failed.
    pub escalated: u32,
    /// Confirmed, and closed without a known recovery, for example because the node was deleted.
    pub abandoned: u32,
    /// Closed without ever being confirmed.
    pub not_confirmed: u32,
    /// Closed without a run of its own, and explained by another incident.
    pub linked: u32,
    /// Still open.
    pub open: u32,
    /// The part of `recovered_by_itself`, `escalated` and `abandoned` for which only diagnostics ran.
    pub only_diagnosed: u32,
    /// `repaired` divided by the sum of `repaired`, `recovered_by_itself`, `escalated` and `abandoned`, less
    /// `only_diagnosed`. Null if that is 0.
    pub repaired_share: Option<f64>,
    /// The times to repair. Null if nothing was repaired.
    pub time_to_repair: Option<RepairTimes>,
}

/// The times from the first failed probe of an incident to the end of the run that repaired it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RepairTimes {
    /// The number of repairs.
    pub count: u32,
    /// The median.
    pub median_seconds: u64,
    /// The 90th percentile.
    pub p90_seconds: u64,
    /// The longest.
    pub max_seconds: u64,
}

/// The incidents of one response.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct CauseStats {
    /// The response.
    #[schema(value_type = String)]
    pub response: ResponseName,
    /// Its incidents.
    pub incidents: IncidentStats,
}

/// The incidents that opened in one interval.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct IntervalStats {
    /// The start of the interval. The first one can start before the period, but counts only the period's incidents.
    #[schema(value_type = String, format = DateTime)]
    pub from: Time,
    /// Its incidents.
    pub incidents: IncidentStats,
}

/// How often alerts of one name were false.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct FalseAlertCount {
    /// The label `alertname`.
    pub alert: String,
    /// The number of times.
    pub count: u32,
}

/// A cluster or node with several confirmed incidents of one response.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RepeatOffender {
    /// The cluster.
    #[schema(value_type = String)]
    pub cluster: ClusterName,
    /// The values of the response's subject labels other than `cluster`.
    pub subject: BTreeMap<String, String>,
    /// The response.
    #[schema(value_type = String)]
    pub response: ResponseName,
    /// The number of incidents.
    pub count: u32,
    /// The latest incident.
    #[schema(value_type = String)]
    pub last_incident: IncidentId,
}

/// A playbook that would have started in a cluster, had the mode not been `observe`.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ObservedRepair {
    /// The cluster.
    #[schema(value_type = String)]
    pub cluster: ClusterName,
    /// The response.
    #[schema(value_type = String)]
    pub response: ResponseName,
    /// The playbook.
    #[schema(value_type = String)]
    pub playbook: PlaybookName,
    /// The number of incidents.
    pub count: u32,
    /// The latest incident.
    #[schema(value_type = String)]
    pub last_incident: IncidentId,
}

/// The totals of possible data losses. A rebuild that provably lost nothing is not counted.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct LossTotals {
    /// The number of loss records.
    pub count: u32,
    /// The records that are not acknowledged.
    pub unacknowledged: u32,
    /// The minimum number of lost revisions.
    pub lower: u64,
}

/// The totals of the last backups and drills.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct BackupTotals {
    /// The number of etcd clusters.
    pub clusters: u32,
    /// The clusters that quorate has never backed up.
    pub without_backup: u32,
    /// The clusters that have never passed a drill.
    pub without_drill: u32,
}

/// A cluster's last successful backup and drill, which may be older than the period.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BackupAge {
    /// The cluster.
    #[schema(value_type = String)]
    pub cluster: ClusterName,
    /// When the backup started.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_backup_at: Option<Time>,
    /// When the drill started.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_drill_at: Option<Time>,
}

/// The number of rows that each list of a period report leaves out.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct OmittedRows {
    /// Rows of `false_alerts`.
    pub false_alerts: usize,
    /// Rows of `repeat_offenders`.
    pub repeat_offenders: usize,
    /// Rows of `observed_repairs`.
    pub observed_repairs: usize,
    /// Rows of `losses`.
    pub losses: usize,
    /// Rows of `backups`.
    pub backups: usize,
}

impl IncidentStats {
    /// The count of each outcome, in the order of [`OUTCOME_HEADINGS`].
    pub fn by_outcome(&self) -> [u32; 7] {
        [
            self.repaired,
            self.recovered_by_itself,
            self.escalated,
            self.abandoned,
            self.not_confirmed,
            self.linked,
            self.open,
        ]
    }

    /// The number of incidents, except those that were symptoms of another.
    pub fn unlinked(&self) -> u32 {
        self.total.saturating_sub(self.linked)
    }

    /// The number of closed incidents that needed a repair of their own. It is the divisor of `repaired_share`.
    fn repairable(&self) -> u32 {
        let unrepaired = self.recovered_by_itself + self.escalated + self.abandoned;
        self.repaired + unrepaired.saturating_sub(self.only_diagnosed)
    }
}
