//! The members of a cluster whose inventory entry has only `etcd.endpoints`.
//!
//! Probes read them from etcd's member list. The cell journals them, because that list is unreliable without a quorum.

use serde::{Deserialize, Serialize};

use super::{Cluster, Member, Service};
use crate::base::id::{EtcdId, MemberName};

/// The values of `etcd.distribution`. Each is the anchor of a procedure in `docs/platforms/endpoints.md`.
pub const DISTRIBUTIONS: &[&str] = &["rke2", "talos", "bitnami", "etcd-operator"];

/// The data directory of a discovered member. No file can exist below it, so nothing is written there by mistake.
const NO_DATA_DIR: &str = "/dev/null";

/// The most members of earlier clusters that are remembered beside the current ones.
const FORMER_MEMBERS_MAX: usize = 16;

/// The settings for finding a cluster's members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Discovery {
    /// The configured client URLs. Each leads to one member, or to a load balancer.
    pub endpoints: Vec<String>,
    /// One of [`DISTRIBUTIONS`], which selects the manual recovery procedure.
    pub distribution: Option<&'static str>,
    /// The port on which Prometheus scrapes the members, if it is not their client port.
    pub scrape_port: Option<u32>,
}

/// A member from etcd's member list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveredMember {
    /// Its name in etcd, or its ID if that name is ambiguous or unsafe in paths.
    pub name: MemberName,
    /// Its member ID.
    pub id: EtcdId,
    /// The ID of the cluster that listed it.
    pub cluster_id: EtcdId,
    /// The client URL that quorate uses, which may differ from the advertised one.
    pub client: String,
    /// Its peer URL.
    pub peer: String,
}

/// The members that were found through a set of endpoints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiscoveredMembers {
    /// The configured endpoints at that time.
    pub endpoints: Vec<String>,
    /// The members, by name.
    pub members: Vec<DiscoveredMember>,
}

impl DiscoveredMembers {
    /// The members, unless the endpoints were all replaced by unknown ones, which may belong to another cluster.
    pub fn members_for(&self, discovery: &Discovery) -> &[DiscoveredMember] {
        let is_known = |url: &String| {
            self.endpoints.contains(url) || self.members.iter().any(|one| one.client == *url)
        };
        if discovery.endpoints.iter().any(is_known) { &self.members } else { &[] }
    }

    /// Replaces the members with those that one cluster lists.
    ///
    /// The members of another cluster stay, unless their name or address was taken over. The new cluster may be an
    /// emptied member that started alone, and the old members must still be probed then.
    #[must_use]
    pub fn with_listed(&self, discovery: &Discovery, mut members: Vec<DiscoveredMember>) -> Self {
        let is_replaced = |old: &DiscoveredMember| {
            members.iter().any(|new| {
                new.cluster_id == old.cluster_id
                    || new.name == old.name
                    || new.client == old.client
                    || new.peer == old.peer
            })
        };
        let former = self.members_for(discovery).iter().filter(|old| !is_replaced(old));
        let former: Vec<_> = former.take(FORMER_MEMBERS_MAX).cloned().collect();
        members.extend(former);
        members.sort_by(|a, b| a.name.cmp(&b.name));
        Self { endpoints: discovery.endpoints.clone(), members }
    }

    /// Only the members of the cluster `id`. `None` if that is all of them, or none.
    pub(crate) fn narrowed_to(&self, id: EtcdId) -> Option<Self> {
        let in_cluster = || self.members.iter().filter(move |one| one.cluster_id == id);
        (1..self.members.len()).contains(&in_cluster().count()).then(|| Self {
            endpoints: self.endpoints.clone(),
            members: in_cluster().cloned().collect(),
        })
    }
}

impl DiscoveredMember {
    fn to_member(&self, discovery: &Discovery) -> Member {
        let instance = discovery.scrape_port.and_then(|port| {
            let (host, _) = self.client.split_once("://")?.1.rsplit_once(':')?;
            Some(format!("{host}:{port}"))
        });
        Member {
            name: self.name.clone(),
            client: self.client.clone(),
            peer: self.peer.clone(),
            metrics: None,
            instance,
            host: "".into(),
            data_dir: NO_DATA_DIR.into(),
            wal_dir: None,
            service: Service::External,
        }
    }
}

impl Cluster {
    /// This entry with the discovered members filled in. An entry that lists its members is unchanged.
    #[must_use]
    pub fn with_discovered_members(&self, known: &DiscoveredMembers) -> Self {
        let mut cluster = self.clone();
        if let Some(discovery) = &self.etcd.discovery {
            let members = known.members_for(discovery).iter();
            cluster.etcd.members = members.map(|one| one.to_member(discovery)).collect();
        }
        cluster
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inventory::sample;

    fn through(endpoint: &str) -> Discovery {
        Discovery { endpoints: vec![endpoint.into()], ..Discovery::default() }
    }

    fn listed(cluster: u64, names: &[&str]) -> Vec<DiscoveredMember> {
        let member = |name: &&str| DiscoveredMember {
            name: (*name).into(),
            id: EtcdId(1),
            cluster_id: EtcdId(cluster),
            client: format!("http://{name}:2379"),
            peer: format!("http://{name}:2380"),
        };
        names.iter().map(member).collect()
    }

    fn three_members() -> DiscoveredMembers {
        DiscoveredMembers::default()
            .with_listed(&through("http://lb:2379"), listed(1, &["m1", "m2", "m3"]))
    }

    #[test]
    fn other_cluster_displaces_no_member() {
        let discovery = through("http://lb:2379");
        let shrunk = three_members().with_listed(&discovery, listed(1, &["m1"]));
        assert_eq!(shrunk.members, listed(1, &["m1"]));
        assert_eq!(shrunk.narrowed_to(EtcdId(1)), None);

        let mixed = three_members().with_listed(&discovery, listed(2, &["m1"]));
        assert_eq!(mixed.members, [listed(2, &["m1"]), listed(1, &["m2", "m3"])].concat());
        assert_eq!(mixed.narrowed_to(EtcdId(2)).unwrap().members, listed(2, &["m1"]));
        assert_eq!(mixed.narrowed_to(EtcdId(3)), None);
    }

    #[test]
    fn unrelated_endpoints_forget_the_members() {
        for (endpoint, count) in
            [("http://lb:2379", 3), ("http://m2:2379", 3), ("http://x:2379", 0)]
        {
            assert_eq!(three_members().members_for(&through(endpoint)).len(), count, "{endpoint}");
        }
    }

    #[test]
    fn scrape_port_sets_the_instance() {
        let mut cluster = sample::cluster([]);
        let discovery = Discovery { scrape_port: Some(2381), ..through("http://lb:2379") };
        cluster.etcd.discovery = Some(Box::new(discovery));
        let cluster = cluster.with_discovered_members(&three_members());
        assert_eq!(cluster.member("m2").unwrap().instance.as_deref(), Some("m2:2381"));
    }
}
