//! All metrics: counters with typed methods, and gauges that are read at scrape time.
//!
//! This module duplicates no state. To bound cardinality, label values come from fixed lists, the inventory and the
//! loaded rules. The only values taken from alerts are the few alert names in `alerts_missing_label`.

mod labels;
pub mod lists;
mod process;
mod scrape;
mod series;
mod table;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeSet,
    sync::{Arc, PoisonError},
    time::Duration,
};

use prometheus_client::{encoding::text, registry::Registry};
use strum::VariantNames;

use self::{
    lists::{
        ALERT_STATUSES, ATTEMPT_OUTCOMES, BACKOFFS, UNDO_OUTCOMES, WEBHOOK_SOURCES,
        WEBHOOK_STATUS_CODES,
    },
    process::ProcessCollector,
    scrape::{DeclaredCluster, ScrapeCollector, SharedScrapeCollector},
    table::Events,
};
use crate::labels;
use quorate_domain::{
    base::{
        id::{ClusterName, PlaybookName, ResponseName},
        time::Time,
    },
    incident::{IncidentOutcome, reason::Reason},
};

pub use self::{
    labels::{LabelValue, SeriesLabels},
    scrape::ScrapeCallback,
    series::{Sample, Series},
    table::{MetricDescription, Scrape, metric_descriptions},
};

/// The content type of [`Metrics::render`].
pub const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The content type of [`Metrics::render_classic`].
pub const CLASSIC_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// With more clusters than this, only their non-zero series are exposed.
const PREDECLARED_CLUSTERS_MAX: usize = 200;

/// The metrics of this process.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    events: Events,
    counts: SharedScrapeCollector,
}

impl Metrics {
    /// Registers all metrics at 0. `version` and `revision` label the build info.
    pub fn new(version: &str, revision: &str) -> Self {
        let mut registry = Registry::default();
        let counts = Arc::new(ScrapeCollector::default());
        let build = [("version", version), ("revision", revision)];
        *counts.build.write().unwrap_or_else(PoisonError::into_inner) =
            build.map(|(key, value)| (key, value.to_owned().into())).into();
        let own = registry.sub_registry_with_prefix("quorate");
        let events = Events::register(own);
        own.register_collector(Box::new(Arc::clone(&counts)));
        registry.register_collector(Box::new(ProcessCollector::new()));
        let metrics = Self { registry, events, counts };
        metrics.create_fixed_series();
        metrics
    }

    /// Sets the callback that writes the current gauges. It runs at every scrape and must be quick.
    pub fn set_scrape(&self, source: ScrapeCallback) {
        *self.counts.source.write().unwrap_or_else(PoisonError::into_inner) = Some(source);
    }

    /// Sets the clusters, each with whether it has etcd, and the playbooks of each response. A cluster's own series then
    /// exist at 0. Counters of removed clusters remain.
    pub fn declare(
        &self,
        clusters: &[(ClusterName, bool)],
        ladders: Vec<(ResponseName, Vec<PlaybookName>)>,
    ) {
        let clusters = if clusters.len() > PREDECLARED_CLUSTERS_MAX { &[] } else { clusters };
        let mut declared = self.counts.declared.write().unwrap_or_else(PoisonError::into_inner);
        let mut before = std::mem::take(&mut declared.clusters);
        for (name, has_etcd) in clusters.iter().cloned() {
            let responses = before.remove(&name).map_or_default(|it| it.responses);
            declared.clusters.insert(name, DeclaredCluster { has_etcd, responses });
        }
        declared.ladders = ladders.into_iter().collect();
    }

    /// Creates a response's series in a cluster at 0. An incident does this before its grace period, so that `increase()`
    /// sees the first attempt. An idle cluster would otherwise have hundreds of series that never change.
    pub fn declare_response(&self, cluster: &ClusterName, response: &ResponseName) {
        let events = &self.events;
        for outcome in IncidentOutcome::VARIANTS {
            let labels = labels!(response: response, outcome: *outcome);
            drop(events.incidents_closed.get_or_create(&labels));
        }
        drop(events.incident_duration_seconds.get_or_create(&labels!(response: response)));
        let mut declared = self.counts.declared.write().unwrap_or_else(PoisonError::into_inner);
        if !declared
            .clusters
            .get_mut(cluster)
            .is_some_and(|it| it.responses.insert(response.clone()))
        {
            return;
        }
        drop(events.subjects_refused.get_or_create(&labels!(cluster: cluster, response: response)));
        for playbook in declared.ladders.get(response).into_iter().flatten() {
            for outcome in ATTEMPT_OUTCOMES {
                let labels = labels!(cluster: cluster, playbook: playbook, outcome: *outcome);
                drop(events.runs_finished.get_or_create(&labels));
            }
        }
        for kind in BACKOFFS {
            let labels = labels!(cluster: cluster, response: response, kind: *kind);
            drop(events.backoff_skips.get_or_create(&labels));
        }
        for reason in Reason::VARIANTS {
            let labels = labels!(cluster: cluster, response: response, reason: reason);
            drop(events.repair_skips.get_or_create(&labels));
        }
    }

    /// Records a webhook request: its sender (one of [`WEBHOOK_SOURCES`]), status code, duration and body size.
    pub fn webhook(&self, source: &'static str, code: u16, took: Duration, body_bytes: u64) {
        let code = WEBHOOK_STATUS_CODES
            .iter()
            .find(|(known, _)| *known == code)
            .map_or("other", |(_, code)| code);
        self.events.webhook_requests.get_or_create(&labels!(source: source, code: code)).inc();
        self.events.webhook_request_duration_seconds.observe(took.as_secs_f64());
        let bytes = u32::try_from(body_bytes).unwrap_or(u32::MAX);
        self.events.webhook_body_bytes.observe(f64::from(bytes));
    }

    /// Counts valid alerts that came in, by status (`firing`, `resolved`).
    pub fn alerts_received(&self, status: &'static str, count: u64) {
        self.events.alerts_received.get_or_create(&labels!(status: status)).inc_by(count);
    }

    /// Counts alerts that changed nothing.
    pub fn alerts_deduplicated(&self, count: u64) {
        self.events.alerts_deduplicated.inc_by(count);
    }

    /// Counts received alerts that were ignored as outdated, because they refer to a firing that has already ended.
    pub fn count_stale_alerts(&self, count: u64) {
        self.events.alerts_old_news.inc_by(count);
    }

    /// Counts alerts that were not kept because there are too many.
    pub fn alerts_refused(&self, count: u64) {
        self.events.alerts_refused.inc_by(count);
    }

    /// Counts alerts that match no cluster, or several.
    pub fn alerts_unmatched(&self, count: u64) {
        self.events.alerts_unmatched.inc_by(count);
    }

    /// Counts firing alerts whose name matches no response.
    pub fn count_alerts_without_response(&self, count: u64) {
        self.events.alerts_unheard.inc_by(count);
    }

    /// Counts an alert that was ignored or opened no incident, because its response has too many subjects or incidents.
    pub fn subject_refused(&self, cluster: &ClusterName, response: &ResponseName) {
        let labels = labels!(cluster: cluster, response: response);
        self.events.subjects_refused.get_or_create(&labels).inc();
    }

    /// Counts alerts that could not be read.
    pub fn alerts_invalid(&self, count: u64) {
        self.events.alerts_invalid.inc_by(count);
    }

    /// Counts alerts that the sender left out.
    pub fn alerts_truncated(&self, count: u64) {
        self.events.alerts_truncated.inc_by(count);
    }

    /// Counts the end of an incident and how long it was open.
    pub fn incident_closed(&self, response: &ResponseName, outcome: &'static str, open: Duration) {
        let labels = labels!(response: response, outcome: outcome);
        self.events.incidents_closed.get_or_create(&labels).inc();
        let durations = &self.events.incident_duration_seconds;
        durations.get_or_create(&labels!(response: response)).observe(open.as_secs_f64());
    }

    /// Records the time that a repaired incident spent in one stage.
    pub fn repair_stage(&self, response: &ResponseName, stage: &'static str, took: Duration) {
        let labels = labels!(response: response, stage: stage);
        let durations = &self.events.repair_stage_duration_seconds;
        durations.get_or_create(&labels).observe(took.as_secs_f64());
    }

    /// Counts a finished run.
    pub fn run_finished(
        &self,
        cluster: &ClusterName,
        playbook: &PlaybookName,
        outcome: &'static str,
    ) {
        let labels = labels!(cluster: cluster, playbook: playbook, outcome: outcome);
        self.events.runs_finished.get_or_create(&labels).inc();
    }

    /// Counts a repair that was delayed, by reason: too soon after a success (`cooldown`), not unhealthy for long
    /// enough (`tolerance`), or `backoff`.
    pub fn backoff_skip(&self, cluster: &ClusterName, response: &ResponseName, kind: &'static str) {
        let labels = labels!(cluster: cluster, response: response, kind: kind);
        self.events.backoff_skips.get_or_create(&labels).inc();
    }

    /// Counts a decision not to repair. Callers do not report a repeat of the previous decision.
    pub fn repair_skip(
        &self,
        cluster: &ClusterName,
        response: &ResponseName,
        reason: &'static str,
    ) {
        let labels = labels!(cluster: cluster, response: response, reason: reason);
        self.events.repair_skips.get_or_create(&labels).inc();
    }

    /// Records a probe's duration, by target kind, source and outcome.
    pub fn probe(
        &self,
        target: &'static str,
        vantage: &'static str,
        outcome: &'static str,
        took: Duration,
    ) {
        let labels = labels!(target: target, vantage: vantage, outcome: outcome);
        let durations = &self.events.probe_duration_seconds;
        durations.get_or_create(&labels).observe(took.as_secs_f64());
    }

    /// Counts a reading whose result is unknown.
    pub fn evidence_unknown(&self, target: &'static str, cause: &'static str) {
        let labels = labels!(target: target, cause: cause);
        self.events.evidence_unknown.get_or_create(&labels).inc();
    }

    /// Records the duration of a run's step. `action` must be a name from the catalogue.
    pub fn step(&self, action: &str, outcome: &'static str, took: Duration) {
        let labels = labels!(action: action.to_owned(), outcome: outcome);
        let durations = &self.events.step_duration_seconds;
        durations.get_or_create(&labels).observe(took.as_secs_f64());
    }

    /// Counts a rollback step, by outcome (`undone`, `undo_failed`).
    pub fn count_rollback_step(&self, outcome: &'static str) {
        self.events.undo.get_or_create(&labels!(outcome: outcome)).inc();
    }

    /// Counts a notification that could not be sent to a channel.
    pub fn notice_failed(&self, cluster: &ClusterName, channel: &'static str) {
        self.events
            .notices_failed
            .get_or_create(&labels!(cluster: cluster, channel: channel))
            .inc();
    }

    /// Records how long a decision took.
    pub fn record_decision_latency(&self, latency: Duration) {
        self.events.decision_latency_seconds.observe(latency.as_secs_f64());
    }

    /// Records how long a journal append took to become durable.
    pub fn store_append(&self, took: Duration) {
        self.events.store_append_duration_seconds.observe(took.as_secs_f64());
    }

    /// Records a configuration load. `taken` is its time, or `None` if the configuration was rejected.
    pub fn config_loaded(&self, taken: Option<Time>) {
        self.events.config_last_reload_successful.set(i64::from(taken.is_some()));
        if let Some(at) = taken {
            self.events.config_last_reload_success_timestamp_seconds.set(at.0.div_euclid(1000));
        }
    }

    /// Renders all metrics in the [`OPEN_METRICS`] format.
    pub fn render(&self) -> String {
        let mut page = String::with_capacity(64 << 10);
        text::encode(&mut page, &self.registry).expect("writing to a string cannot fail");
        // The encoder writes `inf`, not `+Inf`. Newlines in label values are escaped, so this matches only sample
        // values.
        if page.contains(" inf\n") { page.replace(" inf\n", " +Inf\n") } else { page }
    }

    /// Renders all metrics in the classic Prometheus text format, where counter names end in `_total` and there is no
    /// `# EOF`.
    pub fn render_classic(&self) -> String {
        let page = self.render();
        let counters =
            page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"));
        let counters: BTreeSet<&str> = counters.collect();
        let mut classic = String::with_capacity(page.len());
        for line in page.split_inclusive('\n') {
            let mut words = line.splitn(4, ' ');
            match [words.next(), words.next(), words.next(), words.next()] {
                [Some("#"), Some("UNIT" | "EOF\n"), ..] => {}
                [Some("#"), Some(what), Some(name), Some(rest)] if counters.contains(name) => {
                    classic.extend(["# ", what, " ", name, "_total ", rest]);
                }
                _ => classic.push_str(line),
            }
        }
        classic
    }

    /// Creates the series whose labels all come from fixed lists, so that they exist from startup.
    fn create_fixed_series(&self) {
        let events = &self.events;
        for source in WEBHOOK_SOURCES {
            for (_, code) in WEBHOOK_STATUS_CODES {
                let labels = labels!(source: *source, code: *code);
                drop(events.webhook_requests.get_or_create(&labels));
            }
        }
        for status in ALERT_STATUSES {
            drop(events.alerts_received.get_or_create(&labels!(status: *status)));
        }
        for outcome in UNDO_OUTCOMES {
            drop(events.undo.get_or_create(&labels!(outcome: *outcome)));
        }
    }
}
