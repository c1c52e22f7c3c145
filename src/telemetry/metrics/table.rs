//! All metrics of quorate, in one table: the doc comment is the help text.
//!
//! `events!` are counted or observed when they happen. `scraped!` are read from the engine's state
//! at scrape. Names carry neither the prefix `quorate_` nor a counter's `_total`; those are added
//! when they are printed.

use std::fmt;

use prometheus_client::{
    encoding::DescriptorEncoder,
    metrics::{
        counter::{ConstCounter, Counter},
        family::Family,
        gauge::{ConstGauge, Gauge},
        histogram::Histogram,
    },
    registry::Registry,
};

use super::{labels::SeriesLabels, series::Series};

/// One counter per label set.
pub(super) type Counters = Family<SeriesLabels, Counter>;
/// One histogram per label set.
pub(super) type Histograms = Family<SeriesLabels, Histogram, fn() -> Histogram>;

/// A row of the table, for tests and documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricDescription {
    /// The name as it is printed without suffixes of its samples, `quorate_` included.
    pub name: &'static str,
    /// `counter`, `gauge` or `histogram`.
    pub kind: &'static str,
    /// The help text.
    pub help: &'static str,
}

macro_rules! kind {
    (counter) => {
        Counter
    };
    (counters) => {
        Counters
    };
    (gauge) => {
        Gauge
    };
    (histogram) => {
        Histogram
    };
    (histograms) => {
        Histograms
    };
}

macro_rules! new {
    (counter) => {
        Counter::default()
    };
    (counters) => {
        Counters::default()
    };
    (gauge) => {
        Gauge::default()
    };
    (histogram $bounds:ident) => {
        Histogram::new($bounds.iter().copied())
    };
    (histograms $bounds:ident) => {
        Histograms::new_with_constructor(|| Histogram::new($bounds.iter().copied()))
    };
}

macro_rules! constant {
    (counter) => {
        ConstCounter::new
    };
    (gauge) => {
        ConstGauge::new
    };
}

macro_rules! printed {
    (counter) => {
        "counter"
    };
    (counters) => {
        "counter"
    };
    (gauge) => {
        "gauge"
    };
    (histogram) => {
        "histogram"
    };
    (histograms) => {
        "histogram"
    };
}

macro_rules! events {
    ($(#[doc = $help:literal] $name:ident: $kind:ident $($bounds:ident)?;)*) => {
        /// The metrics that are updated when an event happens.
        #[derive(Debug)]
        pub(super) struct Events {
            $(#[doc = $help] pub(super) $name: kind!($kind),)*
        }

        impl Events {
            pub(super) fn register(registry: &mut Registry) -> Self {
                let events = Self { $($name: new!($kind $($bounds)?),)* };
                $(registry.register(stringify!($name), $help.trim(), events.$name.clone());)*
                events
            }
        }

        pub(super) const EVENTS: &[MetricDescription] = &[$(MetricDescription {
            name: concat!("quorate_", stringify!($name)),
            kind: printed!($kind),
            help: $help,
        }),*];
    };
}

macro_rules! scraped {
    ($(#[doc = $help:literal] $name:ident: $kind:ident;)*) => {
        /// The metrics that are read at scrape time.
        #[derive(Debug, Default)]
        pub struct Scrape {
            $(#[doc = $help] pub $name: Series,)*
        }

        impl Scrape {
            #[cfg(test)]
            pub(super) fn every_series(&mut self) -> Vec<&mut Series> {
                vec![$(&mut self.$name),*]
            }

            pub(super) fn encode(self, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
                $(self.$name.encode(to, stringify!($name), $help.trim(), constant!($kind))?;)*
                Ok(())
            }
        }

        pub(super) const SCRAPED: &[MetricDescription] = &[$(MetricDescription {
            name: concat!("quorate_", stringify!($name)),
            kind: printed!($kind),
            help: $help,
        }),*];
    };
}

/// Histogram buckets for request durations, in seconds.
const SHORT_DURATION_BUCKETS: &[f64] =
    &[0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
/// Histogram buckets for step and incident durations, in seconds, up to a day.
const LONG_DURATION_BUCKETS: &[f64] =
    &[0.1, 0.5, 1.0, 5.0, 15.0, 30.0, 60.0, 120.0, 300.0, 900.0, 3600.0, 21600.0, 86400.0];
/// Histogram buckets for body sizes, in bytes, up to the default size limit.
const BODY_SIZE_BUCKETS: &[f64] =
    &[1024.0, 4096.0, 16384.0, 65536.0, 262_144.0, 1_048_576.0, 10_485_760.0];

events! {
    /// Webhook requests, by source and HTTP status code
    webhook_requests: counters;
    /// Time taken to respond to a webhook request, in seconds
    webhook_request_duration_seconds: histogram SHORT_DURATION_BUCKETS;
    /// Size of webhook request bodies, in bytes
    webhook_body_bytes: histogram BODY_SIZE_BUCKETS;
    /// Valid alerts received, by status
    alerts_received: counters;
    /// Alerts received that were duplicates of known alerts
    alerts_deduplicated: counter;
    /// Alert notifications ignored because they were older than the alert's known state
    alerts_old_news: counter;
    /// Alerts refused because the limit on stored alerts was reached
    alerts_refused: counter;
    /// Alerts received that match no cluster or more than one cluster
    alerts_unmatched: counter;
    /// Firing alerts received whose name matches no response
    alerts_unheard: counter;
    /// Failed attempts to send a notification, by cluster and `notify` channel
    notices_failed: counters;
    /// Alerts received that could not be parsed
    alerts_invalid: counter;
    /// Alerts that the sender omitted from a webhook because the group was too large
    alerts_truncated: counter;
    /// Alerts that were ignored or opened no incident because the response has too many subjects, such as nodes
    subjects_refused: counters;
    /// Incidents closed, by response and outcome
    incidents_closed: counters;
    /// Time from the opening of an incident to its closing, in seconds
    incident_duration_seconds: histograms LONG_DURATION_BUCKETS;
    /// Time that repaired incidents spent in each stage, in seconds; observed when an incident closes
    repair_stage_duration_seconds: histograms LONG_DURATION_BUCKETS;
    /// Runs finished, by cluster, playbook and outcome; includes each rung of an attempt, and manual and scheduled runs
    runs_finished: counters;
    /// Repairs deferred by a cooldown, tolerance or backoff
    backoff_skips: counters;
    /// Decisions not to repair, by reason; counted only when the decision changes
    repair_skips: counters;
    /// Duration of probes in seconds, by target, source (`vantage`) and outcome
    probe_duration_seconds: histograms SHORT_DURATION_BUCKETS;
    /// Probe readings with an unknown result, by target and cause
    evidence_unknown: counters;
    /// Duration of run steps in seconds, by action and outcome
    step_duration_seconds: histograms LONG_DURATION_BUCKETS;
    /// Step rollbacks, by outcome
    undo: counters;
    /// Time from the arrival of an alert, or the end of a wait, to the decision, in seconds
    decision_latency_seconds: histogram SHORT_DURATION_BUCKETS;
    /// Time taken to commit a journal append to disk, in seconds
    store_append_duration_seconds: histogram SHORT_DURATION_BUCKETS;
    /// Whether the last configuration reload succeeded (1) or failed (0)
    config_last_reload_successful: gauge;
    /// Unix timestamp of the last successful configuration reload
    config_last_reload_success_timestamp_seconds: gauge;
}

scraped! {
    /// Alerts currently firing, including those that match no response
    alerts_active: gauge;
    /// Open incidents, by cluster, response and phase
    incidents_open: gauge;
    /// Repair attempts, by outcome; persists across restarts and is never reset
    repair_attempts: counter;
    /// Unix timestamp at which the repair backoff ends; 0 if there is no backoff
    repair_backoff_until_timestamp_seconds: gauge;
    /// Whether the cluster has a possible data loss that has not been acknowledged
    data_loss_possible: gauge;
    /// Lower and upper bounds on the revisions lost in unacknowledged losses; +Inf if unknown
    data_loss_revisions: gauge;
    /// Total data loss window of unacknowledged losses, in seconds; +Inf if unknown
    data_loss_window_seconds: gauge;
    /// Possible data losses recorded, acknowledged or not, except those proven to have lost nothing; never reset
    data_loss_events: counter;
    /// Problems found by checks after a rebuild, such as members whose data differs or old members that returned
    watch_findings: gauge;
    /// Whether an internal error has stopped quorate from managing the cluster until quorate is restarted
    cluster_stopped: gauge;
    /// 1 for each cluster whose only etcd voter is down; its verdict stays `single`
    sole_voter_down: gauge;
    /// etcd members that serve a certificate that is due for renewal; absent if there are none
    certificates_due: gauge;
    /// Manual cleanup tasks left by repairs that were abandoned after their point of no return
    repair_leftovers: gauge;
    /// Current problems of a cluster, by kind and impact; absent if there are none
    problems: gauge;
    /// 1 for the severity of a cluster's worst problem: `critical`, `warning` or `info`; absent if there is none
    cluster_severity: gauge;
    /// 1 while `pagerduty` or `alertmanager` holds a page for the cluster open, of this severity or a worse one
    paged: gauge;
    /// Warnings about a cluster or its configuration that do not affect the verdict, by topic
    cluster_warnings: gauge;
    /// Configured interval between runs of a scheduled playbook, in seconds
    schedule_interval_seconds: gauge;
    /// Unix timestamp of the start of a scheduled playbook's last successful run; 0 if there is none
    schedule_last_success_timestamp_seconds: gauge;
    /// 1 if the last run of a scheduled playbook failed, labelled with the failed step
    schedule_failed: gauge;
    /// Size of the last backup, in bytes
    backup_bytes: gauge;
    /// Time that the last drill took to rebuild a full cluster from a snapshot, in seconds
    drill_recovery_seconds: gauge;
    /// Revisions that a rebuild from the slowest voter would have lost at the time of the last drill
    drill_loss_revisions: gauge;
    /// Whether a prerequisite for repairs passed its last check (1) or failed it (0); see `quorate doctor`
    capability_ok: gauge;
    /// 1 for the current verdict on etcd or the API servers, 0 for the other verdicts
    cluster_verdict: gauge;
    /// Kubernetes nodes in the cluster, by current verdict
    nodes: gauge;
    /// Node conditions that call for a remedy, by remedy: `diagnose`, `reboot` or `replace`
    node_problems: gauge;
    /// Hosts with power control that do not answer, by power state: `on`, `off`, `changing` or `unknown`
    unreachable_hosts_power: gauge;
    /// Stored runs, by state
    runs_in_state: gauge;
    /// Runs waiting for an operator, by cluster and state
    runs_waiting: gauge;
    /// Open runs, by cluster and state
    runs_open: gauge;
    /// Repairs waiting in the queue, by response and reason: `lock`, `concurrency` or `budget`
    queue_length: gauge;
    /// Time that the oldest repair in the queue has waited, in seconds
    queue_oldest_seconds: gauge;
    /// Nodes that quorate has taken out of service, which count against the disruption budget
    disrupted_nodes: gauge;
    /// Nodes that quorate may have out of service at once without approval
    disruption_budget_nodes: gauge;
    /// 1 for each cluster whose circuit breaker is open, so that disrupting a node needs approval
    circuit_breaker_open: gauge;
    /// 1 for each firing alert that matches a response but no cluster, labelled with the missing label
    alerts_missing_label: gauge;
    /// Open incidents that quorate has escalated to an operator
    incidents_escalated: gauge;
    /// Open incidents whose repair is waiting for an attestation or a missing prerequisite, by reason
    incidents_blocked: gauge;
    /// 1 for each probe of a member that failed in the last round, labelled with the cause
    probe_failed: gauge;
    /// Size of an etcd member's database file, which is what the quota limits
    member_database_size_bytes: gauge;
    /// Part of an etcd member's database file that is in use
    member_database_used_bytes: gauge;
    /// Quota of an etcd member's database
    member_database_quota_bytes: gauge;
    /// Unix timestamp of the last heartbeat alert received for the cluster
    last_heartbeat_timestamp_seconds: gauge;
    /// Time left in an incident's grace period, in seconds; 0 if there is none
    grace_remaining_seconds: gauge;
    /// Unix timestamp of the last alert received
    last_alert_timestamp_seconds: gauge;
    /// Whether the store accepts writes (1), or is failing or unresponsive (0)
    store_healthy: gauge;
    /// Size of the store on disk, in bytes
    store_bytes: gauge;
    /// Clusters managed by this process
    store_owned_clusters: gauge;
    /// Whether this replica can use its database (1) or not (0)
    database_up: gauge;
    /// Whether the database provides the configured durability mode (1) or not (0)
    database_durable: gauge;
    /// Whether this replica leads a shard (1) or stands by (0)
    replica_leader: gauge;
    /// Replicas that could take over a shard
    replicas_standby: gauge;
    /// Replicas whose inventory or rules differ from this replica's
    replicas_drifted: gauge;
    /// Whether a running replica holds the shard's lease (1) or not (0)
    shard_has_leader: gauge;
    /// Epoch of the shard's lease, which increases at every takeover
    shard_epoch: gauge;
    /// Always 1, labelled with the version and revision of quorate
    build_info: gauge;
}

/// Every metric with the prefix `quorate_`, in the order of the table.
pub fn metric_descriptions() -> impl Iterator<Item = MetricDescription> {
    let trimmed = |row: &MetricDescription| MetricDescription { help: row.help.trim(), ..*row };
    EVENTS.iter().chain(SCRAPED).map(trimmed)
}
