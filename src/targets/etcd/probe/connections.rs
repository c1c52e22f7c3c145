//! Shares one connection to each member's client port among the requests of a probe, and keeps it for later probes.
//!
//! A new connection costs more than a probe's requests. Only shallow probes use a kept connection, so
//! the confirmation of a fault and a run's own probes rest on new ones. A kept connection is never evidence of a
//! failure: unless the member answers on it promptly, the member is asked on a new one.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use rustix::process::{Resource, getrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{
    Depth,
    etcd::client::{EtcdCallError, EtcdConnection, MemberChannel},
    net::{http::RequestFailure, port_diagnosis},
};
use quorate_domain::{base::time::Time, etcd::probe::evidence::MemberStatus, inventory::Etcd};

/// The most probes that use one connection. Only a new connection shows a certificate that was replaced on the member,
/// or a firewall that admits no new clients.
const PROBES_PER_CONNECTION: u32 = 6;

/// The timeout on a kept connection is the probe timeout divided by this. A firewall may have dropped the connection
/// silently while it was idle.
const KEPT_TIMEOUT_DIVISOR: u32 = 8;

/// The most connections that the process keeps between probes, which bounds their memory.
const KEPT_CONNECTIONS_MAX: usize = 3072;

/// One permit for each kept connection. Together they use at most an eighth of the open file limit.
static KEPT_SLOTS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| {
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let share = usize::try_from(files / 8).unwrap_or(usize::MAX);
    Arc::new(Semaphore::new(share.min(KEPT_CONNECTIONS_MAX)))
});

type ChannelsByUrl = BTreeMap<String, MemberChannel>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The connections that a probe left for the next one.
#[derive(Debug)]
struct IdleConnections {
    channels: ChannelsByUrl,
    /// How many probes have used the oldest of them.
    probes: u32,
    /// The depth of the probe that left them.
    depth: Depth,
    _permits: OwnedSemaphorePermit,
}

/// Keeps one cluster's connections between probes.
#[derive(Debug)]
pub(crate) struct KeptConnections {
    slots: Arc<Semaphore>,
    idle: Mutex<Option<IdleConnections>>,
}

impl Default for KeptConnections {
    fn default() -> Self {
        Self::with_slots(Arc::clone(&KEPT_SLOTS))
    }
}

impl KeptConnections {
    fn with_slots(slots: Arc<Semaphore>) -> Self {
        Self { slots, idle: Mutex::default() }
    }

    /// Hands the kept connections to a probe if it may use them, and otherwise closes them.
    pub(crate) fn begin_probe<'c>(&self, etcd: &'c Etcd, depth: Depth) -> ProbeConnections<'c> {
        let idle = lock(&self.idle).take();
        let is_shallow = depth == Depth::Shallow;
        // Keep a full probe's connections only if it comes between shallow probes. During an incident, or with a long
        // `watch.every`, every probe is full.
        let follows_shallow = idle.as_ref().is_some_and(|idle| idle.depth == Depth::Shallow);
        let keep_as = (is_shallow || (depth == Depth::Full && follows_shallow)).then_some(depth);
        let usable = idle.filter(|idle| is_shallow && idle.probes < PROBES_PER_CONNECTION);
        let (channels, earlier_probes) = usable.map_or_default(|idle| (idle.channels, idle.probes));
        let (kept, answered) = (Mutex::new(channels), Mutex::default());
        ProbeConnections { etcd, kept, answered, earlier_probes, keep_as }
    }

    /// Keeps the direct connections that answered in a probe, if there are enough free slots.
    pub(crate) fn end_probe(&self, probe: &ProbeConnections<'_>) {
        let Some(depth) = probe.keep_as else { return };
        let mut channels = std::mem::take(&mut *lock(&probe.answered));
        channels.retain(|_, channel| channel.handshake.is_recorded());
        let count = u32::try_from(channels.len()).unwrap_or(u32::MAX);
        let Ok(permits) = self.slots.clone().try_acquire_many_owned(count) else { return };
        let probes = probe.earlier_probes + 1;
        *lock(&self.idle) = Some(IdleConnections { channels, probes, depth, _permits: permits });
    }
}

/// The client connections of one probe.
pub(crate) struct ProbeConnections<'c> {
    etcd: &'c Etcd,
    /// The connections from the previous probe that this one has not tried yet.
    kept: Mutex<ChannelsByUrl>,
    /// The connections on which a member has reported its status in this probe.
    answered: Mutex<ChannelsByUrl>,
    /// How many earlier probes have used the connections in `kept`.
    earlier_probes: u32,
    /// The probe's depth, if its connections are to be kept.
    keep_as: Option<Depth>,
}

impl<'c> ProbeConnections<'c> {
    /// For a probe that uses only new connections, and keeps none.
    pub(crate) fn new(etcd: &'c Etcd) -> Self {
        let (kept, answered) = (Mutex::default(), Mutex::default());
        Self { etcd, kept, answered, earlier_probes: 0, keep_as: None }
    }

    /// Calls `Maintenance.Status` on a client port, logging in if etcd requires it.
    pub(super) async fn status(
        &self,
        url: &str,
        limit: Duration,
    ) -> Result<MemberStatus, RequestFailure> {
        lock(&self.answered).remove(url);
        if let Some(status) = Box::pin(self.status_on_kept(url, limit)).await {
            return Ok(status);
        }
        let asked = Box::pin(async {
            let channel = MemberChannel::open(self.etcd, url, limit).await?;
            Ok(self.status_on(channel, url, limit).await?)
        });
        port_diagnosis::with_failure_diagnosis(self.etcd.tls.as_ref(), url, limit, asked).await
    }

    async fn status_on_kept(&self, url: &str, limit: Duration) -> Option<MemberStatus> {
        let channel = lock(&self.kept).remove(url)?;
        let now = Time(jiff::Timestamp::now().as_millisecond());
        let asked = async move {
            if !channel.handshake.is_current(self.etcd.tls.as_ref(), url, now).await {
                return None;
            }
            self.status_on(channel, url, limit).await.ok()
        };
        tokio::time::timeout(limit / KEPT_TIMEOUT_DIVISOR, asked).await.ok()?
    }

    async fn status_on(
        &self,
        channel: MemberChannel,
        url: &str,
        limit: Duration,
    ) -> Result<MemberStatus, EtcdCallError> {
        let mut api = EtcdConnection::over(channel.clone(), self.etcd, url, false, limit).await?;
        let status = api.status_with_login_fallback(self.etcd).await?;
        lock(&self.answered).insert(url.to_owned(), channel);
        Ok(status)
    }

    /// Like `EtcdConnection::connect`, but uses the connection on which the member has reported its status, if any.
    pub(super) async fn connect(
        &self,
        url: &str,
        signed_in: bool,
        limit: Duration,
    ) -> Result<EtcdConnection, EtcdCallError> {
        let answered = lock(&self.answered).get(url).cloned();
        let channel = match answered {
            Some(channel) => channel,
            None => MemberChannel::open(self.etcd, url, limit).await?,
        };
        EtcdConnection::over(channel, self.etcd, url, signed_in, limit).await
    }
}

#[cfg(test)]
mod tests;
