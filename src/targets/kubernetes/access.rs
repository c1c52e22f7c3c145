//! Caches the clients for a cluster's API servers, and periodically recreates them.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use tokio::time::timeout;

use super::{
    client::{ApiServerClient, ApiServerClients, ControlPlanes},
    credentials::KubeCredentialCache,
};
use crate::net::http::RequestFailure;
use quorate_domain::{
    etcd::probe::reading::UnknownReadingCause,
    inventory::{Cluster, Kubernetes},
};

/// The kubeconfig is reloaded after this time, and after a rejection, to pick up renewed certificates and tokens.
const KUBECONFIG_RELOAD_INTERVAL: Duration = Duration::from_mins(10);
/// The minimum request timeout. An API server takes four seconds to report that its etcd hangs.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(6);

/// The connection settings and cached clients for a cluster's API servers.
pub(super) struct KubeApiAccess {
    /// Where the connection settings come from: a kubeconfig or the pod's service account.
    pub(super) way: Kubernetes,
    planes: ControlPlanes,
    /// The timeout of one request.
    pub(super) limit: Duration,
    /// The cached clients, and when they were created.
    ways: Mutex<Option<(Instant, Arc<ApiServerClients>)>>,
    /// How often reading nodes has failed. This selects the API server to use next.
    turns: AtomicUsize,
}

impl KubeApiAccess {
    /// Access to a cluster's API servers, if its entry configures Kubernetes.
    pub(super) fn for_cluster(cluster: &Cluster) -> Option<Self> {
        let way = cluster.kubernetes.clone().or_else(|| cluster.hosting_cluster.clone())?;
        let planes = cluster.hosts.iter().filter(|(_, host)| host.control_plane);
        let planes = planes.filter_map(|(name, host)| Some((name.clone(), host.address.clone()?)));
        let planes = ControlPlanes { addresses: planes.collect(), port: cluster.api_port };
        Some(Self { planes, ..Self::for_kubeconfig(way, cluster.probe_timeout) })
    }

    /// Access to only the API server that a kubeconfig names.
    pub(super) fn for_kubeconfig(way: Kubernetes, limit: Duration) -> Self {
        Self {
            way,
            planes: ControlPlanes::default(),
            limit: limit.max(MIN_REQUEST_TIMEOUT),
            ways: Mutex::default(),
            turns: AtomicUsize::new(0),
        }
    }

    fn lock_client_cache(&self) -> MutexGuard<'_, Option<(Instant, Arc<ApiServerClients>)>> {
        self.ways.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The API server from which nodes and leases are read: first the one that the kubeconfig names, then the next one
    /// after each failure to read the nodes.
    pub(super) fn current_server<'w>(&self, ways: &'w ApiServerClients) -> &'w ApiServerClient {
        ways.all().nth(self.current_server_index(ways)).unwrap_or(&ways.named)
    }

    /// The index of the current API server in `ways`.
    pub(super) fn current_server_index(&self, ways: &ApiServerClients) -> usize {
        self.turns.load(Ordering::Relaxed) % ways.all().count()
    }

    /// Switches to the next API server after a failure.
    pub(super) fn switch_to_next_server(&self) {
        self.turns.fetch_add(1, Ordering::Relaxed);
    }

    /// Drops the cached clients and credentials, because the credentials may have been renewed.
    pub(super) fn invalidate_clients(&self) {
        *self.lock_client_cache() = None;
        if let Ok(mut credentials) = KubeCredentialCache::for_kubeconfig(&self.way).try_lock() {
            credentials.mark_rejected();
        }
    }

    /// The cached clients, recreated if stale. Files are read and credential plugins run off the event loop.
    pub(super) async fn clients(&self) -> Result<Arc<ApiServerClients>, RequestFailure> {
        let fresh = self
            .lock_client_cache()
            .as_ref()
            .filter(|(at, _)| at.elapsed() < KUBECONFIG_RELOAD_INTERVAL)
            .cloned();
        if let Some((_, ways)) = fresh {
            return Ok(ways);
        }
        let (way, planes) = (self.way.clone(), self.planes.clone());
        let opened = async {
            // The lock on the credential cache moves into the blocking task, so a credential plugin that outlasts the
            // timeout still fills that cache.
            let mut credentials = KubeCredentialCache::for_kubeconfig(&way).lock_owned().await;
            tokio::task::spawn_blocking(move || {
                ApiServerClients::open(&way, &planes, &mut credentials)
            })
            .await
        };
        let opened = timeout(self.limit, opened).await.map_err(|_| {
            let late = RequestFailure::timed_out(self.limit).detail;
            RequestFailure::new(
                UnknownReadingCause::Auth,
                format!("kubeconfig: loading the credentials: {late}"),
            )
        })?;
        let broken = |_| RequestFailure::new(UnknownReadingCause::Unsupported, "a bug in quorate");
        let ways = Arc::new(opened.map_err(broken)??);
        *self.lock_client_cache() = Some((Instant::now(), ways.clone()));
        Ok(ways)
    }
}
