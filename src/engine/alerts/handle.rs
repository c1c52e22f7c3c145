//! The handle for submitting alerts and commands to the intake, and for reading its alerts.

use std::{sync::Arc, time::Duration};

use futures::Stream;
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::TaskTracker;

use super::{
    limits::REQUESTS_MAX,
    orders::IntakeMailbox,
    recover,
    request::{DeliveryRequest, Receipt, SubmitAlertsError},
    table::AlertTable,
    work::{IntakeDependencies, IntakeTask},
};
use quorate_domain::{
    alert::{Incoming, ListRequest},
    base::id::ClusterName,
    incident::owners::ClusterMatcherIndex,
};
use quorate_store::{AlertRow, StoreError};
use quorate_targets::AlertState;

/// A handle to the intake task. All clones refer to the same intake.
#[derive(Clone, Debug)]
pub struct IntakeHandle {
    requests: mpsc::Sender<DeliveryRequest>,
    orders: Arc<IntakeMailbox>,
    table: AlertTable,
}

impl IntakeHandle {
    /// Loads the stored alerts (`Store::alert_rows`) and spawns the intake on `tasks`. The intake then sends each cell
    /// all of its cluster's alerts.
    pub async fn start(
        parts: IntakeDependencies,
        rows: impl Stream<Item = Result<Vec<AlertRow>, StoreError>>,
        tasks: &TaskTracker,
    ) -> Result<Self, StoreError> {
        let now = parts.clock.now();
        let table = recover::load_alert_table(rows, &parts.owners, parts.limits, now).await?;
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        let orders = Arc::new(IntakeMailbox::default());
        tasks.spawn(IntakeTask::new(parts, table.clone(), requests, Arc::clone(&orders)).run());
        Ok(Self { requests: sender, orders, table })
    }

    /// Submits a webhook delivery, and returns once all of its changes are durable.
    pub async fn submit_alerts(&self, alerts: Vec<Incoming>) -> Result<Receipt, SubmitAlertsError> {
        let (reply, answer) = oneshot::channel();
        self.requests.try_send(DeliveryRequest { alerts, reply }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => SubmitAlertsError::Full,
            mpsc::error::TrySendError::Closed(_) => SubmitAlertsError::Stopped,
        })?;
        answer.await.unwrap_or(Err(SubmitAlertsError::Stopped))
    }

    /// Updates which of a cluster's alerts are firing or silenced, from the list that its Alertmanager returned.
    pub fn reconcile(&self, cluster: ClusterName, request: ListRequest, listed: Vec<AlertState>) {
        if request.counts_as_delivery {
            self.table.record_arrival(request.requested_at);
        }
        self.orders.submit(|orders| orders.lists.insert(cluster, (request, listed)));
    }

    /// Replaces the matchers that assign alerts to clusters. All alerts are then resent to the cells.
    pub fn replace_owners(&self, owners: Arc<ClusterMatcherIndex>) {
        self.orders.submit(|orders| orders.owners = Some(owners));
    }

    /// Deletes alerts that have neither changed nor been repeated for `keep`.
    pub fn sweep(&self, keep: Duration) {
        self.orders.submit(|orders| orders.sweep = Some(keep));
    }

    /// Completes once the intake no longer accepts deliveries, because it was stopped or it panicked.
    pub async fn wait_until_stopped(&self) {
        self.requests.closed().await;
    }

    /// Read access to the alerts.
    pub fn table(&self) -> &AlertTable {
        &self.table
    }
}
