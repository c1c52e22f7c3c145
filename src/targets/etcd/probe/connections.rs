//! Shares one connection to each member's client port among the requests of a probe.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use crate::{
    etcd::client::{EtcdCallError, EtcdConnection, MemberChannel},
    net::{http::RequestFailure, port_diagnosis},
};
use quorate_domain::{etcd::probe::evidence::MemberStatus, inventory::Etcd};

type ChannelsByUrl = BTreeMap<String, MemberChannel>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The client connections of one probe.
pub(super) struct ProbeConnections<'c> {
    etcd: &'c Etcd,
    /// The connections on which a member has reported its status in this probe.
    answered: Mutex<ChannelsByUrl>,
}

impl<'c> ProbeConnections<'c> {
    pub(super) fn new(etcd: &'c Etcd) -> Self {
        Self { etcd, answered: Mutex::default() }
    }

    /// Calls `Maintenance.Status` on a client port, logging in if etcd requires it.
    pub(super) async fn status(
        &self,
        url: &str,
        limit: Duration,
    ) -> Result<MemberStatus, RequestFailure> {
        lock(&self.answered).remove(url);
        let asked = Box::pin(async {
            let channel = MemberChannel::open(self.etcd, url, limit).await?;
            Ok(self.status_on(channel, url, limit).await?)
        });
        port_diagnosis::with_failure_diagnosis(self.etcd.tls.as_ref(), url, limit, asked).await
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
