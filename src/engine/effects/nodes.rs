//! Probes API servers and nodes, and watches the nodes between probes.
//!
//! Unlike other effects, the node watch sends no result to its cell and does not end by itself. It runs while the
//! cell's `CellSlot` holds its drop guard, and stops when the cluster's target is replaced or removed, or when the
//! cell's probes are cancelled.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{join_all, join3},
};
use tokio_util::sync::DropGuard;

use super::EffectRunner;
use crate::{
    effects::{cell_cancel::CellCancelTokens, probe_limits::LastProbeOutcome},
    report::logs::count_node_readings,
};
use quorate_domain::{
    base::id::ClusterName,
    cell::{
        effect::{NodeProbeRequest, PendingAttestation},
        input::{Input, NodeProbeResult},
    },
    inventory::Cluster,
    journal::record::{FollowUp, FollowUpKind},
    rules::{action::Call, expr::Value},
};
use quorate_targets::{Deadline, Target};

/// The delay before the node watch restarts after a panic, which is likely to recur.
const WATCH_RESTART_DELAY: Duration = Duration::from_mins(1);

/// The timeout for removing all marks that one run left on Kubernetes objects.
const MARK_REMOVAL_TIMEOUT: Duration = Duration::from_mins(1);

/// The timeout for testing the addresses of an attested node, while the operator waits.
const ADDRESS_PROBE_TIMEOUT: Duration = Duration::from_secs(10);

impl EffectRunner {
    /// Probes the API servers and nodes. Separate limits keep hung API servers from delaying etcd probes.
    pub(super) fn spawn_node_probe(
        &self,
        name: &ClusterName,
        target: Arc<dyn Target>,
        wanted: NodeProbeRequest,
        limit: Duration,
        cell_cancel: &CellCancelTokens,
    ) {
        let NodeProbeRequest { hosts, pods, list_leases: leases, was_last_probe_slow: was_silent } =
            wanted;
        let last = if was_silent { LastProbeOutcome::Silent } else { LastProbeOutcome::Other };
        let (probe_limits, hurry) = (self.node_lanes.clone(), cell_cancel.hurry.clone());
        let (clock, metrics) = (self.clock.clone(), self.metrics.clone());
        let work = async move {
            let look = || async {
                let (began, now) = (clock.now(), || clock.now());
                let lists =
                    pods.iter().map(async |node| (node.clone(), target.node_pods(node).await));
                let looks = join3(
                    target.look_at_nodes(leases, &now),
                    target.look_at_hosts(&hosts, &now),
                    join_all(lists),
                );
                let (looked, hosts, pods) = looks.await;
                let (servers, nodes) = looked?;
                count_node_readings(&metrics, &servers, &nodes);
                Some(Box::new(NodeProbeResult { began, servers, nodes, hosts, pods }))
            };
            let look = || tokio::time::timeout(limit, look());
            Input::NodesProbed(
                probe_limits.run_within_limits(last, &hurry, look).await.ok().flatten(),
            )
        };
        self.spawn_cell_task(name, cell_cancel.looks.clone(), Duration::MAX, work, |_| {
            Input::NodesProbed(None)
        });
    }

    /// Tests the addresses of an attested node. Its release tests them again, so a failure counts as no response.
    pub(super) fn spawn_address_probe(
        &self,
        name: &ClusterName,
        target: Arc<dyn Target>,
        attestation: PendingAttestation,
        cell_cancel: &CellCancelTokens,
    ) {
        let failed = Input::AddressProbed(attestation.clone(), None);
        let work = async move {
            let responding = target.responding_address(&attestation.node).await;
            Input::AddressProbed(attestation, responding)
        };
        self.spawn_cell_task(name, cell_cancel.looks.clone(), ADDRESS_PROBE_TIMEOUT, work, |_| {
            failed
        });
    }

    /// Removes the marks that a run left on Kubernetes objects. A failed call does not prevent the remaining ones,
    /// except in a return to service, where each depends on the one before.
    pub(super) fn spawn_mark_removal(
        &self,
        name: &ClusterName,
        target: Arc<dyn Target>,
        follow_up: FollowUp,
        calls: Vec<Call>,
        cell_cancel: &CellCancelTokens,
    ) {
        let (untold, cluster) = (follow_up.clone(), name.clone());
        let work = async move {
            let (deadline, mut is_done) = (Deadline::after(MARK_REMOVAL_TIMEOUT), true);
            for call in calls {
                if let Err(failure) = target.act(&call, &Value::Null, &deadline).await {
                    tracing::warn!(%cluster, run.id = %call.run,
                        "{} failed and will be retried: {failure}", call.action);
                    is_done = false;
                    if follow_up.kind == FollowUpKind::ReturnToService {
                        break;
                    }
                }
            }
            Input::Unmarked(follow_up, is_done)
        };
        self.spawn_cell_task(
            name,
            cell_cancel.looks.clone(),
            MARK_REMOVAL_TIMEOUT,
            work,
            move |_| Input::Unmarked(untold, false),
        );
    }

    /// Watches the nodes of a Kubernetes cluster until the returned guard is dropped.
    pub(crate) fn watch_nodes(
        &self,
        cluster: &Cluster,
        target: &Arc<dyn Target>,
        cell_cancel: &CellCancelTokens,
    ) -> Option<DropGuard> {
        cluster.kubernetes.as_ref()?;
        let (target, name, cancel) =
            (target.clone(), cluster.name.clone(), cell_cancel.looks.child_token());
        let end = cancel.clone().drop_guard();
        self.spawn_tracked(&self.tasks, async move {
            let work = async {
                while AssertUnwindSafe(target.follow()).catch_unwind().await.is_err() {
                    tracing::error!(cluster = %name, "the node watch panicked: a bug in quorate; retrying in 1m");
                    tokio::time::sleep(WATCH_RESTART_DELAY).await;
                }
            };
            cancel.run_until_cancelled(work).await;
        });
        Some(end)
    }
}
