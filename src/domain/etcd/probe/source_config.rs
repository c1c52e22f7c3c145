//! Detects which sources of readings were reconfigured. Such a source must see its member serving again to be trusted,
//! while the others stay trusted.
//!
//! A member's hash has one part for each source.

use sha2::{Digest, Sha256};

use super::{
    evidence::{LastKnownState, ProbeConfigHashes},
    source_history::MemberSourceTrust,
};
use crate::inventory::{Cluster, Member, Transport};

/// The bits of a member's hash that cover its host, its metrics listener and its Prometheus target.
const HOST_BITS: u64 = 0xffff_ffff;
const METRICS_BITS: u64 = 0xffff << 32;
const PROMETHEUS_BITS: u64 = 0xffff << 48;

/// Hashes each member's probe configuration.
pub fn probe_config_hashes(cluster: &Cluster) -> ProbeConfigHashes {
    let hash = |member: &Member| {
        let [host, metrics, prometheus] = source_settings(cluster, member);
        (digest(&host) & HOST_BITS)
            | (digest(&metrics) & METRICS_BITS)
            | (digest(&format!("{metrics} {prometheus}")) & PROMETHEUS_BITS)
    };
    cluster.etcd.members.iter().map(|member| (member.name.clone(), hash(member))).collect()
}

/// Whether two hashes of a member cover the same host, directories and service.
pub(crate) fn is_same_host(one: Option<&u64>, other: Option<&u64>) -> bool {
    is_same_part(one, other, HOST_BITS)
}

fn is_same_part(one: Option<&u64>, other: Option<&u64>, bits: u64) -> bool {
    one.zip(other).is_some_and(|(one, other)| (one ^ other) & bits == 0)
}

/// The settings of a member's host, metrics listener and Prometheus target. Stored hashes depend on this wording.
fn source_settings(cluster: &Cluster, member: &Member) -> [String; 3] {
    // A changed transport may lead to another machine under the same host name.
    let host = cluster.hosts.get(&member.host).map(|host| &host.transport);
    let host = host.filter(|transport| **transport != Transport::Local);
    let host_and_dirs = (&member.host, host, &member.data_dir, &member.wal_dir);
    let endpoint = cluster.prometheus.as_ref();
    let selector = endpoint.and_then(|endpoint| endpoint.selector.as_ref());
    let series = selector.map(ToString::to_string).into_iter().chain(member.instance.clone());
    let url = format!("{:?}", endpoint.map(|endpoint| &endpoint.url));
    [
        format!("{host_and_dirs:?} {:?}", member.service.probe_identity()),
        format!("{:?}", member.metrics),
        series.fold(url, |text, part| format!("{text} {part}")),
    ]
}

fn digest(text: &str) -> u64 {
    Sha256::digest(text).first_chunk().map_or(0, |head| u64::from_be_bytes(*head))
}

impl LastKnownState {
    /// Converts the hashes that releases up to 0.3 stored, which cover all sources at once, if they match `cluster`.
    pub(crate) fn split_combined_hashes(&mut self, cluster: &Cluster, hashes: &ProbeConfigHashes) {
        for member in &cluster.etcd.members {
            let combined = digest(&source_settings(cluster, member).join(" "));
            if self.config_hashes.get(&member.name) == Some(&combined)
                && let Some(hash) = hashes.get(&member.name)
            {
                std::sync::Arc::make_mut(&mut self.config_hashes)
                    .insert(member.name.clone(), *hash);
            }
        }
    }

    /// Adopts new hashes. A source keeps its trust if its settings are unchanged, and regains the trust that it had in
    /// `earlier` if they were changed back.
    pub(crate) fn retain_trust(&mut self, hashes: &ProbeConfigHashes, earlier: &Self) {
        let mut retained = crate::base::small::SmallMap::new();
        for (name, hash) in hashes {
            let mut trust = MemberSourceTrust::default();
            for state in [earlier, &*self] {
                let Some(previous) = state.source_trust.get(name).cloned() else { continue };
                let is_same = |bits| is_same_part(state.config_hashes.get(name), Some(hash), bits);
                if is_same(HOST_BITS) {
                    trust.process = previous.process.or(trust.process);
                    trust.data = previous.data.or(trust.data);
                    trust.machine = previous.machine.or(trust.machine);
                }
                trust.metrics =
                    previous.metrics.filter(|_| is_same(METRICS_BITS)).or(trust.metrics);
                trust.up = previous.up.filter(|_| is_same(PROMETHEUS_BITS)).or(trust.up);
            }
            if trust != MemberSourceTrust::default() {
                retained.insert(name.clone(), trust);
            }
        }
        self.source_trust = retained;
        self.former_volumes
            .retain(|name, _| is_same_host(self.config_hashes.get(name), hashes.get(name)));
        for (name, previous) in &earlier.former_volumes {
            if is_same_host(earlier.config_hashes.get(name), hashes.get(name)) {
                self.former_volumes.get_or_insert_with(name.clone(), || previous.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{
        etcd::{probe::source_history::SourceTrust, verdict::fixtures::empty_case},
        inventory::{Endpoint, sample},
    };

    fn monitored_cluster() -> Cluster {
        let prometheus = Some(Endpoint::unauthenticated("http://prometheus:9090"));
        Cluster { prometheus, ..sample::cluster(["m1", "m2", "m3"]) }
    }

    #[test]
    fn change_resets_only_its_own_source() {
        let mut row = empty_case().observed.unwrap();
        row.config_hashes = Arc::new(probe_config_hashes(&monitored_cluster()));
        let since = row.at;
        let trust = MemberSourceTrust {
            process: Some(SourceTrust::Trusted { reading: 1, since }),
            data: Some(SourceTrust::Trusted { reading: Vec::new(), since }),
            up: Some(SourceTrust::Trusted { reading: (), since }),
            ..MemberSourceTrust::default()
        };
        row.source_trust.insert("m1".into(), trust);
        let trusted_after = |change: fn(&mut Cluster)| {
            let (mut cluster, mut changed) = (monitored_cluster(), row.clone());
            change(&mut cluster);
            changed.retain_trust(&probe_config_hashes(&cluster), &row);
            let trust = &changed.source_trust["m1"];
            [trust.process.is_some(), trust.data.is_some(), trust.up.is_some()]
        };
        assert_eq!(trusted_after(|_| {}), [true, true, true]);
        assert_eq!(trusted_after(|one| one.prometheus = None), [true, true, false]);
        assert_eq!(
            trusted_after(|one| one.etcd.members[0].data_dir = "/x".into()),
            [false, false, true]
        );
    }

    #[test]
    fn combined_hash_of_earlier_releases_is_recognised() {
        let cluster = monitored_cluster();
        let one = &cluster.etcd.members[0];
        let places = (&one.host, None::<Transport>, &one.data_dir, &one.wal_dir);
        let (service, prometheus) = (one.service.probe_identity(), Some("http://prometheus:9090"));
        let stored = digest(&format!("{places:?} {service:?} {:?} {prometheus:?}", one.metrics));
        let mut row = empty_case().observed.unwrap();
        row.config_hashes =
            Arc::new(ProbeConfigHashes::from([("m1".into(), stored), ("m2".into(), 7)]));
        let hashes = probe_config_hashes(&cluster);
        row.split_combined_hashes(&cluster, &hashes);
        assert_eq!((row.config_hashes["m1"], row.config_hashes["m2"]), (hashes["m1"], 7));
    }
}
