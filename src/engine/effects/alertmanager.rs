//! Reads a cluster's alerts and silences from its Alertmanager. Each has its own task, so that neither waits for the
//! other or fails with it.
//!
//! A restarted Alertmanager keeps its silences but lists no alerts until Prometheus resends them. If a silenced
//! alert counted as resolved in that gap, nothing would hold back the repair of its open incident.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use super::{EffectRunner, cell_cancel::CellCancelTokens, shared_silences::SilenceList};
use crate::{
    alerts::{
        IntakeHandle,
        table::{AlertOwnerFilter, AlertTable, Filter},
    },
    shell::event::EngineEvent,
};
use quorate_domain::{
    alert::{
        ListRequest,
        labels::fingerprint,
        silence::{KnownSilences, SilenceReading, UnreadableSilences},
    },
    base::{id::ClusterName, time::Time},
    cell::{Cell, input::Input},
    inventory::Cluster,
    rules::action::ErrorKind,
};
use quorate_targets::{AlertState, Target};

/// The overall timeout for reading the alerts or the silences, in addition to the client's own timeout.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

impl EffectRunner {
    /// Passes the alert list of a cluster's Alertmanager to the intake, and its silences to the cell.
    pub(crate) fn spawn_alert_reconcile(
        &self,
        cell: &Cell,
        target: &Arc<dyn Target>,
        intake: &IntakeHandle,
        cell_cancel: &CellCancelTokens,
    ) {
        let asked = self.clock.now();
        if cell.needs_silences() {
            self.spawn_silence_read(cell, target.clone(), asked, cell_cancel);
        }
        let (cluster, target, intake) = (cell.name().clone(), target.clone(), intake.clone());
        let request =
            ListRequest { requested_at: asked, counts_as_delivery: cell.inventory().polls_alerts };
        let work = async move {
            match target.alerts().await {
                Some(Ok(mut alerts)) => {
                    add_unlisted_silenced_alerts(&cluster, &*target, intake.table(), &mut alerts)
                        .await;
                    intake.reconcile(cluster, request, alerts);
                }
                Some(Err(error)) => {
                    tracing::warn!(%cluster, %error, "cannot read the alert list from Alertmanager");
                }
                None => {}
            }
            Input::AlertsFetched
        };
        let cancel = cell_cancel.looks.clone();
        self.spawn_cell_task(cell.name(), cancel, READ_TIMEOUT, work, |_| Input::AlertsFetched);
    }

    fn spawn_silence_read(
        &self,
        cell: &Cell,
        target: Arc<dyn Target>,
        asked: Time,
        cell_cancel: &CellCancelTokens,
    ) {
        let (cluster, events) = (cell.inventory().clone(), self.events.clone());
        let listed = self.silences.read(cell, target.clone(), asked);
        let work = async move {
            let mut reading = select_silences(&cluster, listed.await, asked);
            if let SilenceReading::Listed(known) = &mut reading
                && !known.silences.is_empty()
                && cluster.has_etcd()
            {
                // The silences do not wait for Prometheus. If the engine has stopped, it needs neither.
                let early = Input::SilencesRead(SilenceReading::Listed(known.clone()));
                events.send(EngineEvent::Input(cluster.name.clone(), early)).await.ok();
                let targets = target.target_labels().await;
                Arc::make_mut(known).targets = targets;
            }
            Input::SilencesRead(reading)
        };
        let failed = |_| Input::SilencesRead(SilenceReading::Unanswered);
        self.spawn_cell_task(cell.name(), cell_cancel.looks.clone(), READ_TIMEOUT, work, failed);
    }
}

/// Adds the known silenced alerts that Alertmanager's list lacks, so that they do not count as resolved. An alert is
/// left out only if the active silences can be read and none covers it.
async fn add_unlisted_silenced_alerts(
    cluster: &ClusterName,
    target: &dyn Target,
    table: &AlertTable,
    listed: &mut Vec<AlertState>,
) {
    let owner = Some(AlertOwnerFilter::To(cluster.clone()));
    let filter = Filter { owner, firing: Some(true), silenced: true, prints: None, since: None };
    let mut missing = table.page(None, usize::MAX, &filter).await.alerts;
    let present: BTreeSet<u64> = listed.iter().map(|alert| fingerprint(&alert.labels)).collect();
    missing.retain(|alert| !present.contains(&alert.fingerprint()));
    if missing.is_empty() {
        return;
    }
    match target.silences().await {
        Ok(mut silences) => {
            silences.retain(|silence| silence.starts_at.is_none());
            missing.retain(|alert| silences.iter().any(|it| it.matchers.matches(&alert.labels)));
        }
        Err(error) => {
            tracing::warn!(%cluster, %error, "cannot read /api/v2/silences, so silenced alerts stay silenced");
        }
    }
    listed.extend(missing.iter().map(|alert| AlertState {
        labels: alert.labels.clone(),
        starts_at: alert.starts_at,
        silenced: true,
        annotations: None,
    }));
}

/// Selects the silences that may cover the cluster's alerts.
fn select_silences(cluster: &Cluster, listed: SilenceList, asked: Time) -> SilenceReading {
    match listed {
        Ok((all, asked)) => {
            let silences =
                all.iter().filter(|it| it.may_overlap(&cluster.matches)).cloned().collect();
            let known = KnownSilences { silences, requested_at: asked, ..KnownSilences::default() };
            SilenceReading::Listed(Arc::new(known))
        }
        Err(error) => {
            tracing::warn!(cluster = %cluster.name, %error, "cannot read /api/v2/silences, so the last known silences hold");
            if error.kind == ErrorKind::Unavailable {
                return SilenceReading::Unanswered;
            }
            SilenceReading::Unreadable(UnreadableSilences {
                requested_at: asked,
                why: error.message,
            })
        }
    }
}
