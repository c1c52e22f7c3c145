//! API servers and nodes: looks at them, and what keeps the nodes at hand between two.
//!
//! Following nodes is the one effect that brings nothing back and does not end by itself. It belongs to a
//! slot: another target, or none, ends it, and so does whatever ends the cell's looks.

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::{FutureExt as _, future::join};
use tokio_util::sync::DropGuard;

use super::Performer;
use crate::{
    effects::{cell_cancel::CellCancel, probe_limits::Last},
    report::logs::count_nodes,
};
use quorate_domain::{
    base::id::ClusterName,
    cell::{
        effect::NodeLookWanted,
        input::{Input, NodesLooked},
    },
    inventory::Cluster,
    journal::record::FollowUp,
    rules::{action::Call, expr::Value},
};
use quorate_targets::{Deadline, Target};

/// Before nodes are followed again after a bug broke that off: it may well come again.
const AGAIN: Duration = Duration::from_mins(1);

/// Limit of taking off all that one run left.
const UNMARK: Duration = Duration::from_mins(1);

impl Performer {
    /// One look. Its places are its own: API servers that hang take none from a look at etcd.
    pub(super) fn look_at_nodes(
        &self,
        name: &ClusterName,
        target: Arc<dyn Target>,
        wanted: NodeLookWanted,
        limit: Duration,
        cell_cancel: &CellCancel,
    ) {
        let NodeLookWanted { hosts, leases, was_silent } = wanted;
        let last = if was_silent { Last::Silent } else { Last::Other };
        let (probe_limits, hurry) = (self.node_lanes.clone(), cell_cancel.hurry.clone());
        let (clock, metrics) = (self.clock.clone(), self.metrics.clone());
        let work = async move {
            let look = || async {
                let (began, now) = (clock.now(), || clock.now());
                let looks =
                    join(target.look_at_nodes(leases, &now), target.look_at_hosts(&hosts, &now));
                let (looked, hosts) = looks.await;
                let (servers, nodes) = looked?;
                count_nodes(&metrics, &servers, &nodes);
                Some(Box::new(NodesLooked { began, servers, nodes, hosts }))
            };
            let look = || tokio::time::timeout(limit, look());
            Input::NodesLooked(probe_limits.pass(last, &hurry, look).await.ok().flatten())
        };
        self.spawn(name, cell_cancel.looks.clone(), Duration::MAX, work, |_| {
            Input::NodesLooked(None)
        });
    }

    /// Takes off what a run left. One call that fails keeps no other from being made.
    pub(super) fn unmark(
        &self,
        name: &ClusterName,
        target: Arc<dyn Target>,
        follow_up: FollowUp,
        calls: Vec<Call>,
        cell_cancel: &CellCancel,
    ) {
        let (untold, cluster) = (follow_up.clone(), name.clone());
        let work = async move {
            let (deadline, mut is_done) = (Deadline::after(UNMARK), true);
            for call in calls {
                if let Err(failure) = target.act(&call, &Value::Null, &deadline).await {
                    tracing::warn!(%cluster, run.id = %call.run,
                        "{} failed and will be retried: {failure}", call.action);
                    is_done = false;
                }
            }
            Input::Unmarked(follow_up, is_done)
        };
        self.spawn(name, cell_cancel.looks.clone(), UNMARK, work, move |_| {
            Input::Unmarked(untold, false)
        });
    }

    /// Keeps the nodes of a cluster at hand, where it has any, until what is returned is dropped.
    pub(crate) fn follow(
        &self,
        cluster: &Cluster,
        target: &Arc<dyn Target>,
        cell_cancel: &CellCancel,
    ) -> Option<DropGuard> {
        cluster.kubernetes.as_ref()?;
        let (target, name, cancel) =
            (target.clone(), cluster.name.clone(), cell_cancel.looks.child_token());
        let end = cancel.clone().drop_guard();
        self.begin(&self.tasks, async move {
            let work = async {
                while AssertUnwindSafe(target.follow()).catch_unwind().await.is_err() {
                    tracing::error!(cluster = %name, "the node watch panicked: a bug in quorate; retrying in 1m");
                    tokio::time::sleep(AGAIN).await;
                }
            };
            cancel.run_until_cancelled(work).await;
        });
        Some(end)
    }
}
