//! Resolves host names for probes.
//!
//! A call to the system resolver cannot be cancelled. If it hangs, each probe would leak threads until other clusters
//! starve. Each name therefore has at most one lookup at a time, on its own thread. Answers are not cached.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
    sync::{Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
    thread, vec,
};

use futures::{
    FutureExt as _,
    channel::oneshot,
    future::{BoxFuture, Shared, join_all},
};
use hyper_util::client::legacy::connect::{HttpConnector, dns::Name};
use tokio::net::TcpStream;

/// The most lookups that may be pending at once.
const PENDING_LOOKUPS_MAX: usize = 1024;

/// The most addresses of one name that [`at_each_address`] reaches.
const ADDRESSES_MAX: usize = 16;

tokio::task_local! {
    /// The address that every name resolves to. The HTTP clients are shared, so it cannot be set on them.
    static PINNED_ADDRESS: IpAddr;
}

type DnsLookupResult = Result<Vec<IpAddr>, String>;
type PendingDnsLookup = Shared<oneshot::Receiver<DnsLookupResult>>;

fn pending_lookups() -> MutexGuard<'static, BTreeMap<String, PendingDnsLookup>> {
    static PENDING_LOOKUPS: Mutex<BTreeMap<String, PendingDnsLookup>> = Mutex::new(BTreeMap::new());
    PENDING_LOOKUPS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Joins the pending lookup for this name, or starts a new one.
fn join_or_start_lookup(
    name: &str,
    ask: impl FnOnce(&str) -> DnsLookupResult + Send + 'static,
) -> io::Result<PendingDnsLookup> {
    let mut all = pending_lookups();
    if let Some(lookup) = all.get(name) {
        return Ok(lookup.clone());
    }
    if all.len() >= PENDING_LOOKUPS_MAX {
        return Err(io::Error::other(format!(
            "{PENDING_LOOKUPS_MAX} DNS lookups are already pending"
        )));
    }
    let ((tell, answer), own) = (oneshot::channel(), name.to_owned());
    thread::Builder::new().name("dns".into()).spawn(move || {
        let found = ask(&own);
        pending_lookups().remove(&own);
        tell.send(found).ok();
    })?;
    Ok(all.entry(name.to_owned()).or_insert(answer.shared()).clone())
}

fn resolve_with_system(name: &str) -> DnsLookupResult {
    let all = (name, 0).to_socket_addrs().map_err(|error| error.to_string())?;
    Ok(all.map(|one| one.ip()).collect())
}

/// Resolves a host name or IP address to socket addresses.
pub(crate) async fn resolve((host, port): (&str, u16)) -> io::Result<vec::IntoIter<SocketAddr>> {
    let found = match PINNED_ADDRESS.try_get().or_else(|_| host.trim_matches(['[', ']']).parse()) {
        Ok(address) => vec![address],
        Err(_) => join_or_start_lookup(host, resolve_with_system)?
            .await
            .map_err(io::Error::other)?
            .map_err(io::Error::other)?,
    };
    let all: Vec<_> = found.into_iter().map(|address| SocketAddr::new(address, port)).collect();
    Ok(all.into_iter())
}

/// Sends a request to each address of a host at once. The request keeps the host's name, also for TLS.
pub(crate) async fn at_each_address<F: Future>(
    host: &str,
    send: impl Fn() -> F,
) -> io::Result<Vec<F::Output>> {
    let addresses: BTreeSet<_> = resolve((host, 0)).await?.map(|address| address.ip()).collect();
    let each = addresses.into_iter().take(ADDRESSES_MAX).map(|it| PINNED_ADDRESS.scope(it, send()));
    Ok(join_all(each.collect::<Vec<_>>()).await)
}

/// Connects to the first address of a host that accepts.
pub(crate) async fn connect(at: (&str, u16)) -> io::Result<TcpStream> {
    TcpStream::connect(resolve(at).await?.as_slice()).await
}

/// A TCP connector for clients that handle TLS themselves or use none.
pub(crate) fn connector() -> HttpConnector<Resolver> {
    let mut connector = HttpConnector::new_with_resolver(Resolver);
    connector.enforce_http(false);
    connector.set_nodelay(true); // Otherwise a request waits 40 ms behind the end of its handshake.
    connector
}

/// Adapts [`resolve`] to the resolver traits of the HTTP clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Resolver;

impl tower::Service<Name> for Resolver {
    type Response = vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        Box::pin(async move { resolve((name.as_str(), 0)).await })
    }
}

impl reqwest::dns::Resolve for Resolver {
    fn resolve(&self, name: reqwest::dns::Name) -> reqwest::dns::Resolving {
        Box::pin(
            async move { Ok(Box::new(resolve((name.as_str(), 0)).await?) as reqwest::dns::Addrs) },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hung_lookup_is_shared_and_isolated() {
        let (answer, silence) = std::sync::mpsc::channel();
        drop(join_or_start_lookup("silent.test", move |_| silence.recv().unwrap()).unwrap());
        let again = || join_or_start_lookup("silent.test", |_| Ok(Vec::new())).unwrap();
        let meanwhile = again();
        assert!(resolve(("localhost", 7)).await.unwrap().any(|at| at.ip().is_loopback()));
        answer.send(Err("late".into())).unwrap();
        assert_eq!(meanwhile.await.unwrap(), Err("late".into()));
        assert_eq!(again().await.unwrap(), Ok(Vec::new()), "no answer is kept");
    }
}
