//! Sends a new quorate leader's epoch to a cluster's hosts before it works there, so that they refuse requests from the
//! former leader.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

use super::{LeaderStamp, ShardLeader, leader, record};
use crate::host::remote::{HostRequest, Requirement, request_on_host};
use quorate_domain::{
    base::id::{ClusterName, MemberName},
    etcd::health::preflight::{Capability, Finding},
    inventory::Cluster,
    rules::action::Failure,
};

/// The agent request that records a new epoch on a host. The answer is [`record::EpochPermit::inherited`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RaiseEpoch(LeaderStamp);

impl HostRequest for RaiseEpoch {
    const NAME: &'static str = "raise_epoch";
    const REQUIREMENT: Requirement = Requirement::WithReplicas;
    type Answer = Result<u64, String>;

    fn affected_members(&self) -> Vec<MemberName> {
        Vec::new()
    }

    async fn execute_locally(
        self,
        cluster: &Cluster,
        _: Duration,
    ) -> Result<Self::Answer, Failure> {
        // Pass `None` for the `agent.yaml` restrictions. The agent has already checked that they allow the backup
        // directory, where the epoch is recorded.
        Ok(record::admit_request(cluster, None, &self.0, Self::NAME).await?.inherited)
    }
}

/// Set once the cluster's hosts have been sent the new epoch. Runs that resume together wait on it, so that each host is
/// asked only once.
fn epoch_sent(cluster: &ClusterName) -> Arc<OnceCell<()>> {
    static SENT: Mutex<BTreeMap<ClusterName, Arc<OnceCell<()>>>> = Mutex::new(BTreeMap::new());
    let mut all = SENT.lock().unwrap_or_else(PoisonError::into_inner);
    all.entry(cluster.clone()).or_default().clone()
}

/// Waits until a run may use the cluster. Returns false if the cluster was paused during the wait, because quorate's
/// database turned out to have been rolled back.
pub async fn prepare_cluster_for_run(cluster: &Cluster) -> bool {
    let Some(leader) = leader() else { return true };
    let was_paused = leader.rollback_pause_reason(&cluster.name).is_some();
    let send = || async {
        Box::pin(raise_epoch_on_hosts(leader, cluster)).await;
    };
    epoch_sent(&cluster.name).get_or_init(send).await;
    let seconds = leader.runs_start_at().duration_since(tokio::time::Instant::now()).as_secs();
    if seconds > 0 {
        tracing::info!(cluster = %cluster.name, seconds, "the run waits until the former leader's agents have stopped");
    }
    tokio::time::sleep_until(leader.runs_start_at()).await;
    // Only a pause that began during this call blocks the run. If the cluster was already paused, the run must be able
    // to proceed, so that an operator can still abandon it.
    was_paused || leader.rollback_pause_reason(&cluster.name).is_none()
}

/// The failed `doctor` checks about epochs.
pub(crate) async fn failed_epoch_checks(cluster: &Cluster) -> Vec<Finding> {
    let Some(leader) = leader() else { return Vec::new() };
    let mut findings = raise_epoch_on_hosts(leader, cluster).await;
    epoch_sent(&cluster.name).set(()).ok();
    let rollback = leader.rollback_pause_reason(&cluster.name);
    findings.extend(
        rollback.map(|reason| Finding::new(Capability::Inventory, &cluster.name, Err(reason))),
    );
    findings
}

/// Sends the epoch to every host. A host that does not answer learns it from its next mutating request.
async fn raise_epoch_on_hosts(leader: &dyn ShardLeader, cluster: &Cluster) -> Vec<Finding> {
    // The agents of a StatefulSet exist only while a step needs them.
    let hosts = cluster.host_names().filter(|_| cluster.hosting_cluster.is_none());
    let raised = hosts.map(async |host| {
        let request = RaiseEpoch(leader.stamp(&cluster.name));
        match request_on_host(cluster, host, request, cluster.probe_timeout).await.ok()? {
            Ok(seen) => {
                leader.detect_rollback(&cluster.name, seen).await;
                None
            }
            Err(cause) => {
                let text = format!("the host cannot refuse a former leader: {cause}");
                Some(Finding::new(Capability::Backups, host, Err(text)))
            }
        }
    });
    join_all(raised).await.into_iter().flatten().collect()
}
