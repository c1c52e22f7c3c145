//! Models a cluster that quorate reaches only through `etcd.endpoints`.

use std::sync::Arc;

use super::{FakeTarget, world::SimClusterModel};
use quorate_domain::{
    base::time::Time,
    etcd::probe::{
        evidence::EtcdEvidence,
        reading::{Reading, UnknownReadingCause},
    },
    inventory::{
        Cluster,
        discovery::{DiscoveredMember, DiscoveredMembers, Discovery},
    },
};

/// The settings and the members that the engine has passed to the model.
#[derive(Debug)]
pub(super) struct SimDiscovery {
    settings: Discovery,
    pub(super) known: Arc<DiscoveredMembers>,
}

impl FakeTarget {
    /// Turns `cluster` into an entry with only `etcd.endpoints`, and limits probes to the client ports and Prometheus.
    pub fn use_endpoints_only(&self, cluster: &mut Cluster) {
        let mut world = self.lock_model();
        let members = std::mem::take(&mut cluster.etcd.members);
        if world.kubernetes.nodes.is_empty() {
            cluster.hosts.clear();
        }
        let settings = cluster.etcd.discovery.get_or_insert_default();
        settings.endpoints = members.into_iter().map(|member| member.client).collect();
        world.discovery =
            Some(SimDiscovery { settings: (**settings).clone(), known: Arc::default() });
    }
}

/// Reduces a probe to what endpoints show, if the model has only those: the known members, and nothing about hosts.
pub(super) fn limit_to_endpoints(
    world: &SimClusterModel,
    mut evidence: EtcdEvidence,
) -> EtcdEvidence {
    let Some(SimDiscovery { settings, known }) = &world.discovery else { return evidence };
    let found = evidence.quorum_read.as_ref().map(|set| {
        let members = set.members.iter().filter_map(|(name, listed)| {
            Some(DiscoveredMember {
                name: name.clone(),
                id: listed.id,
                cluster_id: set.cluster_id,
                client: listed.client_urls.first()?.clone(),
                peer: listed.peer_urls.first()?.clone(),
                host: None,
            })
        });
        known.with_listed(settings, members.collect())
    });
    evidence.discovered = found.filter(|found| *found != **known).map(Arc::new);
    let members = evidence.discovered.as_ref().unwrap_or(known).members_for(settings);
    evidence.members.retain(|name, _| members.iter().any(|one| one.name == *name));
    if members.is_empty() {
        evidence.read_error = Some("no endpoint answers (simulated)".into());
    }
    let at = evidence.at;
    for member in evidence.members.values_mut() {
        (member.host, member.masked) = ("".into(), false);
        (member.peer, member.metrics) = (not_configured(at), not_configured(at));
        (member.process, member.data) = (not_configured(at), not_configured(at));
    }
    evidence.hosts.clear();
    evidence
}

fn not_configured<T>(at: Time) -> Reading<T> {
    Reading::unknown(UnknownReadingCause::NotConfigured, "the cluster has only endpoints", at, 0)
}
