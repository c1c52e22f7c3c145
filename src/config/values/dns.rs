//! Resolves host names, for callers that can wait for DNS.
//!
//! Only `check` waits. Startup and reload resolve nothing, because a failed resolver would cost seconds for each name.
//! A name that does not resolve is ignored.

use std::{
    collections::BTreeMap,
    net::{IpAddr, ToSocketAddrs},
    sync::{Mutex, PoisonError, mpsc::channel},
    thread,
    time::{Duration, Instant},
};

/// The total time that one check may wait for DNS.
const DNS_TIME_BUDGET: Duration = Duration::from_secs(3);

type DnsLookupFn = fn(&str) -> Vec<IpAddr>;

/// A caching resolver that stops resolving once its time budget is spent.
pub(in crate::config) struct DnsResolver {
    ask: Option<DnsLookupFn>,
    asked: Mutex<DnsCache>,
}

/// The remaining time budget and the cached results.
#[derive(Default)]
struct DnsCache {
    left: Duration,
    known: BTreeMap<String, Vec<IpAddr>>,
}

impl DnsResolver {
    /// A resolver that accepts IP addresses and looks up no names.
    pub(in crate::config) fn without_lookups() -> Self {
        Self { ask: None, asked: Mutex::default() }
    }

    /// A resolver that uses the system's name resolution.
    pub(in crate::config) fn system() -> Self {
        Self::with_lookup(|name| {
            let found = (name, 0).to_socket_addrs();
            found.map_or_default(|all| all.map(|one| one.ip()).collect())
        })
    }

    pub(in crate::config) fn with_lookup(ask: DnsLookupFn) -> Self {
        let asked = DnsCache { left: DNS_TIME_BUDGET, ..DnsCache::default() };
        Self { ask: Some(ask), asked: Mutex::new(asked) }
    }

    /// The addresses of a host, or an empty list if it cannot be resolved.
    pub(in crate::config) fn addresses(&self, host: &str) -> Vec<IpAddr> {
        if let Ok(address) = host.parse() {
            return vec![address];
        }
        let Some(ask) = self.ask else { return Vec::new() };
        let mut asked = self.asked.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = asked.known.get(host) {
            return known.clone();
        }
        let found = lookup_with_timeout(ask, host, &mut asked.left);
        asked.known.insert(host.to_owned(), found.clone());
        found
    }
}

/// Resolves a name within the remaining time, on a thread that is abandoned if the lookup hangs.
fn lookup_with_timeout(ask: DnsLookupFn, host: &str, left: &mut Duration) -> Vec<IpAddr> {
    if left.is_zero() {
        return Vec::new();
    }
    let (began, (tell, told), name) = (Instant::now(), channel(), host.to_owned());
    // If the thread cannot be started, the name stays unresolved.
    drop(thread::Builder::new().name("names".into()).spawn(move || tell.send(ask(&name))));
    let found = told.recv_timeout(*left).unwrap_or_default();
    *left = left.saturating_sub(began.elapsed());
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hung_resolver_blocks_only_once() {
        let names = DnsResolver::with_lookup(|name| {
            if name == "hangs" {
                thread::park_timeout(DNS_TIME_BUDGET * 100);
            }
            vec![IpAddr::from([10, 0, 0, 1])]
        });
        let of = |name: &str| names.addresses(name).len();
        assert_eq!((of("first"), of("hangs")), (1, 0));
        let began = Instant::now();
        assert_eq!((of("hangs"), of("first"), of("later"), of("::1")), (0, 1, 0, 1));
        assert!(began.elapsed() < DNS_TIME_BUDGET);
    }
}
