//! One client beside each member, which writes continuously and records what is acknowledged.
//!
//! Each client runs in its member's network namespace, so it also writes to a cluster that quorate cannot reach.

use std::{
    collections::BTreeSet,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use etcd_client::Client;
use tokio::{runtime, time};

use super::{checker::AcknowledgedWrite, now_millis};
use crate::harness::{HostNamespaces, LabEtcd};

/// The prefix of every key that the clients write.
pub(super) const KEY_PREFIX: &str = "campaign/";

const WRITE_INTERVAL: Duration = Duration::from_millis(250);
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Clients {
    writes: Mutex<Vec<AcknowledgedWrite>>,
    is_stopped: AtomicBool,
}

impl Clients {
    /// Writes while `body` runs.
    pub(super) fn write_during<T>(
        hosts: &HostNamespaces,
        etcd: &LabEtcd,
        body: impl FnOnce(&Self) -> T,
    ) -> T {
        let clients = &Self::default();
        thread::scope(|scope| {
            let _stop = StopOnDrop(clients);
            for (host, member) in (1..).zip(etcd.members()) {
                scope.spawn(move || {
                    hosts.run_in_host(host, || clients.write_until_stopped(host, &member.client));
                });
            }
            body(clients)
        })
    }

    /// Every write that was acknowledged so far.
    pub(super) fn writes(&self) -> Vec<AcknowledgedWrite> {
        self.writes.lock().unwrap().clone()
    }

    /// The members that have acknowledged a write that was sent after `since`.
    pub(super) fn members_written_since(&self, since: i64) -> BTreeSet<u8> {
        let writes = self.writes.lock().unwrap();
        writes.iter().filter(|write| write.sent > since).map(|write| write.member).collect()
    }

    fn write_until_stopped(&self, member: u8, url: &str) {
        // The shared runtime would open its connections outside of this thread's namespace.
        let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let (mut connection, mut number) = (None, 0_u32);
        while !self.is_stopped.load(Ordering::SeqCst) {
            number += 1;
            let (key, sent) = (format!("{KEY_PREFIX}m{member}/{number:05}"), now_millis());
            let reply = runtime.block_on(async {
                time::timeout(WRITE_TIMEOUT, Box::pin(put(&mut connection, url, &key))).await
            });
            if let Ok(Some((cluster, revision))) = reply {
                let acked = now_millis();
                let write = AcknowledgedWrite { key, member, cluster, revision, sent, acked };
                self.writes.lock().unwrap().push(write);
            } else {
                connection = None;
            }
            // Sleep inside the runtime, so that the connection still answers a member that shuts down.
            runtime.block_on(async { time::sleep(WRITE_INTERVAL).await });
        }
    }
}

/// Writes a key, connecting first if necessary. Returns the cluster ID and the revision.
async fn put(connection: &mut Option<Client>, url: &str, key: &str) -> Option<(u64, i64)> {
    if connection.is_none() {
        *connection = Client::connect([url], None).await.ok();
    }
    let reply = connection.as_mut()?.put(key, "v", None).await.ok()?;
    reply.header().map(|header| (header.cluster_id(), header.revision()))
}

/// Stops the clients on drop. Otherwise the thread scope would wait forever when the test panics.
struct StopOnDrop<'c>(&'c Clients);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, Ordering::SeqCst);
    }
}
