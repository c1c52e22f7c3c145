//! Remembers the members and hosts that timed out in the last full probe.
//!
//! A run probes dozens of times, and would otherwise wait out the same timeout each time. Any answer clears the entry.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

use crate::Depth;
use quorate_domain::{
    base::id::{HostName, MemberName},
    etcd::probe::{evidence::EtcdEvidence, reading::UnknownReadingCause},
};

/// The hosts and processes that have been unresponsive since the last full probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct UnresponsiveSet {
    /// Hosts where neither the agent nor any member's port answers.
    pub(in crate::etcd) hosts: BTreeSet<HostName>,
    /// The PID of each member's process that accepts no clients.
    pub(in crate::etcd) processes: BTreeMap<MemberName, u32>,
}

impl UnresponsiveSet {
    fn from_evidence(evidence: &EtcdEvidence) -> Self {
        let heard = evidence.members.values().filter(|one| one.shows_sign_of_life());
        let heard: BTreeSet<_> = heard.map(|one| &one.host).collect();
        let hosts = evidence.hosts.iter();
        let hosts = hosts.filter(|(name, host)| !host.reachable && !heard.contains(name));
        let processes = evidence.members.iter().filter_map(|(name, one)| {
            let process = one.process.value()?.as_ref()?;
            let is_silent = process.is_not_accepting_connections
                && one.client.cause() == Some(UnknownReadingCause::Timeout);
            is_silent.then(|| (name.clone(), process.pid))
        });
        Self {
            hosts: hosts.map(|(name, _)| name.clone()).collect(),
            processes: processes.collect(),
        }
    }
}

/// Keeps the `UnresponsiveSet` between probes.
#[derive(Debug, Default)]
pub(crate) struct UnresponsiveTracker(Mutex<UnresponsiveSet>);

impl UnresponsiveTracker {
    pub(crate) fn current_set(&self) -> UnresponsiveSet {
        self.lock().clone()
    }

    /// Updates the set from a probe. Only a full probe can add entries.
    pub(crate) fn update_from_probe(&self, evidence: &EtcdEvidence, depth: Depth) {
        let (now, mut kept) = (UnresponsiveSet::from_evidence(evidence), self.lock());
        if depth == Depth::Full {
            *kept = now;
        } else {
            kept.hosts.retain(|host| now.hosts.contains(host));
            kept.processes.retain(|name, pid| now.processes.get(name) == Some(pid));
        }
    }

    fn lock(&self) -> MutexGuard<'_, UnresponsiveSet> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::{net::TcpListener, sync::Arc, time::Duration};

    use super::*;
    use crate::{
        cluster::create_target,
        testing::{missing_tools, mk_cluster},
    };
    use quorate_domain::{
        base::time::Time,
        etcd::{
            probe::evidence::HostEvidence,
            verdict::fixtures::{empty_case, running_member, unresponsive_member},
        },
        inventory::Transport,
    };

    /// The host's login hangs, and its ports accept connections but never respond. A fail-fast probe must use the
    /// shorter timeout only after a full probe has timed out on that host. Covers requirement E6 (tests/README.md).
    #[tokio::test]
    async fn fail_fast_shortens_only_known_timeouts() {
        // Ignore the error, because another test in this process may already have installed a rustls crypto provider.
        crate::net::crypto::install_provider();
        let (dir, port) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        let mut cluster =
            mk_cluster(dir.path(), &[port.local_addr().unwrap().port(); 3], missing_tools());
        cluster.probe_timeout = Duration::from_secs(2);
        let hangs = ["/bin/sh", "-c", "exec sleep 999"].map(str::to_owned);
        for host in cluster.hosts.values_mut() {
            host.transport = Transport::Agent(hangs.clone().into());
        }
        let target = create_target(Arc::new(cluster));
        let looks = [
            (Depth::FailFast, "within 2s"),
            (Depth::FailFast, "within 2s"),
            (Depth::Full, "within 2s"),
            (Depth::FailFast, "within 1s"),
            (Depth::Full, "within 2s"),
        ];
        for (depth, limit) in looks {
            let evidence = target.assess(depth, &|| Time(0)).await;
            let told = format!("{:?}", evidence.members["m1"].process);
            assert!(told.contains(limit), "{depth:?}: {told}");
        }
    }

    #[test]
    fn any_answer_clears_unresponsive_host() {
        let cut = || unresponsive_member().with_client_error(UnknownReadingCause::Timeout);
        let look = |m2| {
            let mut look = empty_case().with_member("m1", cut()).with_member("m2", m2).evidence;
            let host = HostEvidence { reachable: false, free_bytes: None, machine: None };
            look.hosts =
                look.members.values().map(|one| (one.host.clone(), host.clone())).collect();
            look
        };
        let silences = UnresponsiveTracker::default();
        silences.update_from_probe(&look(cut()), Depth::Full);
        let before = silences.current_set().hosts.len();
        silences.update_from_probe(&look(running_member(100)), Depth::FailFast);
        silences.update_from_probe(&look(cut()), Depth::FailFast);
        assert_eq!(silences.current_set().hosts.len(), before - 1);
    }
}
