//! A test harness that runs the alert intake on an in-memory store and captures its messages to the cells (per-cluster
//! state machines).

mod durable;
mod handing;
mod reading;
mod settling;

use std::{sync::Arc, time::Duration};

use tokio::sync::mpsc;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{limits::Limits, *};
use crate::{clock::Clock, persistence::journal::Journal};
use quorate_domain::{
    alert::{
        Alert, Incoming, ListRequest,
        labels::{Labels, Matchers},
    },
    base::time::Time,
    incident::owners::ClusterMatcherIndex,
};
use quorate_store::{AlertRow, MemoryStore, Store, memory};
use quorate_targets::AlertState;
use quorate_telemetry::metrics::Metrics;

/// The initial time of the clock, and the start time of most alerts.
pub(super) const EPOCH: Time = Time(1_000_000);

/// An intake, with the receiving end of its queue to the cells.
struct IntakeHarness {
    store: Arc<MemoryStore>,
    intake: IntakeHandle,
    handed: mpsc::Receiver<AlertUpdateBatch>,
    metrics: Arc<Metrics>,
    clock: Clock,
    cancel: CancellationToken,
    tasks: TaskTracker,
}

pub(super) fn owners(clusters: &[&str]) -> Arc<ClusterMatcherIndex> {
    let matches = |name: &str| Matchers::parse(&format!("{{cluster=\"{name}\"}}")).unwrap();
    Arc::new(ClusterMatcherIndex::new(clusters.iter().map(|name| ((*name).into(), matches(name)))))
}

impl IntakeHarness {
    async fn start() -> Self {
        Self::start_with(memory(), Limits::default(), 1000).await
    }

    /// Starts an intake for the clusters c1 and c2. The queue to the cells holds `queue` messages.
    async fn start_with(store: Arc<MemoryStore>, limits: Limits, queue: usize) -> Self {
        let (sender, handed) = mpsc::channel(queue);
        let (clock, metrics) = (Clock::at(EPOCH), Arc::new(Metrics::new("test", "test")));
        let (cancel, tasks) = (CancellationToken::new(), TaskTracker::new());
        let parts = IntakeDependencies {
            journal: Journal::new(store.clone()),
            owners: owners(&["c1", "c2"]),
            clock: clock.clone(),
            limits,
            handed: sender,
            metrics: Arc::clone(&metrics),
            cancel: cancel.clone(),
        };
        let intake = IntakeHandle::start(parts, store.alert_rows(), &tasks).await.unwrap();
        Self { store, intake, handed, metrics, clock, cancel, tasks }
    }

    /// Waits for the next message to the cells.
    async fn next_batch(&mut self) -> AlertUpdateBatch {
        let next = tokio::time::timeout(Duration::from_mins(1), self.handed.recv());
        next.await.expect("nothing was handed over").expect("the intake has stopped")
    }

    /// Formats the next message as its cluster, then `+name` (firing), `-name` (resolved) and `xID` (deleted).
    async fn describe_next_batch(&mut self) -> String {
        let handed = self.next_batch().await;
        let word = |alert: &Arc<Alert>| {
            let sign = if alert.firing { "+" } else { "-" };
            format!("{sign}{}", alert.labels.get("alertname"))
        };
        let alerts = handed.alerts.iter().map(word);
        let gone = handed.forgotten.iter().map(|id| format!("x{id}"));
        let words = [handed.cluster.to_string()].into_iter().chain(alerts).chain(gone);
        words.collect::<Vec<_>>().join(" ")
    }

    /// Whether no message is queued for the cells after all tasks have had a chance to run.
    async fn has_no_queued_batch(&mut self) -> bool {
        yield_to_other_tasks().await;
        self.handed.try_recv().is_err()
    }

    /// The ID of each stored alert, and whether it is firing.
    async fn stored_alerts(&self) -> Vec<(i64, bool)> {
        let rows = self.store.alerts().await.unwrap();
        let read = |row: &AlertRow| Alert::from_row(row.id, row.body.as_ref().unwrap(), EPOCH);
        rows.iter().map(|row| (row.id, read(row).unwrap().firing)).collect()
    }

    /// The value of a metric without labels.
    fn metric(&self, name: &str) -> u64 {
        let page = self.metrics.render();
        let line =
            page.lines().find_map(|line| line.strip_prefix(&format!("quorate_{name}_total ")));
        line.unwrap_or_else(|| panic!("no {name} in\n{page}")).parse().unwrap()
    }

    async fn stop(self) {
        self.cancel.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// Yields repeatedly, so that all other tasks can run.
async fn yield_to_other_tasks() {
    for _ in 0..200 {
        tokio::task::yield_now().await;
    }
}

fn labels(cluster: &str, name: &str) -> Labels {
    Labels::new([("alertname", name), ("cluster", cluster)])
}

pub(super) fn firing_alert(cluster: &str, name: &str) -> Incoming {
    let labels = labels(cluster, name);
    Incoming {
        labels,
        firing: true,
        starts_at: EPOCH,
        ends_at: None,
        silenced: None,
        annotations: None,
    }
}

pub(super) fn resolved_alert(cluster: &str, name: &str) -> Incoming {
    Incoming { firing: false, ends_at: Some(Time(EPOCH.0 + 1)), ..firing_alert(cluster, name) }
}

fn receipt_accepting(accepted: usize) -> Receipt {
    Receipt { accepted, ..Receipt::default() }
}

/// The request for a list that only updates the state of delivered alerts.
fn asked_at(asked: Time) -> ListRequest {
    ListRequest { requested_at: asked, counts_as_delivery: false }
}
