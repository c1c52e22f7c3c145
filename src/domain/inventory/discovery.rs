//! The members that etcd lists and `etcd.members` does not: all of them with `etcd.endpoints`, and otherwise those that
//! someone has added by hand.
//!
//! Probes read them from etcd's member list. The cell journals them, because that list is unreliable without a quorum.
//! Each is probed at its client URL. It can be repaired only once it has a host. That is the single entry of `hosts` with
//! its address, or the agent with a certificate for it, and must show the member's data where `etcd.data_dir` says.

use std::{borrow::Cow, path::PathBuf};

use serde::{Deserialize, Serialize};

use super::{
    Cluster, Etcd, Member, Service,
    address::{self, NoMachine},
    agents::MemberAgents,
};
use crate::{
    base::id::{EtcdId, HostName, MemberName},
    etcd::probe::quorum_reads::host_and_port,
};

/// The values of `etcd.distribution`. Each is the anchor of a procedure in `docs/platforms/endpoints.md`.
pub const DISTRIBUTIONS: &[&str] = &["rke2", "talos", "bitnami", "etcd-operator"];

/// The data directory of a member without a host. No file can exist below it, so nothing is written there by mistake.
const NO_DATA_DIR: &str = "/dev/null";

/// The most members that are remembered although the last member list lacks them.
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
    /// The agents on the members' hosts.
    pub agents: Option<MemberAgents>,
}

/// How a member came into the inventory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// `etcd.members` lists it.
    #[default]
    Listed,
    /// It was discovered.
    Discovered {
        /// Why it has no host, if it has none although the listed members have.
        why_no_host: Option<String>,
    },
}

/// The defaults of an `etcd` section for a member, with [`Self::NAME`] in place of `${member}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MemberTemplate {
    /// The data directory.
    pub data_dir: PathBuf,
    /// The WAL directory, if it is a separate one.
    pub wal_dir: Option<PathBuf>,
    /// The service.
    pub service: Service,
}

impl MemberTemplate {
    /// Stands for the member's name. It is a valid name itself, so that the defaults are validated as for any member.
    pub const NAME: &'static str = "quorate-discovered-member";

    /// Fills in a name, in whichever paths and arguments the kind of service has.
    fn for_member(&self, name: &MemberName) -> Option<Self> {
        let json = serde_json::to_string(self).ok()?;
        serde_json::from_str(&json.replace(Self::NAME, name.as_str())).ok()
    }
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
    /// The host that has shown its data while it served.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<HostName>,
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

    /// Adds the members that one cluster lists. One that keeps its name and peer URL keeps its host, since a repair
    /// gives it a new ID.
    ///
    /// The other members stay, unless their identity, name or address was taken over. The list may come from an emptied
    /// member that started alone, and only the cell can tell.
    #[must_use]
    pub fn with_listed(&self, discovery: &Discovery, mut members: Vec<DiscoveredMember>) -> Self {
        let known = self.members_for(discovery);
        for new in &mut members {
            let old = known.iter().find(|old| old.name == new.name && old.peer == new.peer);
            new.host = old.and_then(|old| old.host.clone());
        }
        let is_replaced = |old: &DiscoveredMember| {
            members.iter().any(|new| {
                (new.cluster_id, new.id) == (old.cluster_id, old.id)
                    || new.name == old.name
                    || new.client == old.client
                    || new.peer == old.peer
            })
        };
        let former = known.iter().filter(|old| !is_replaced(old));
        let former: Vec<_> = former.take(FORMER_MEMBERS_MAX).cloned().collect();
        members.extend(former);
        members.sort_by(|a, b| a.name.cmp(&b.name));
        Self { endpoints: discovery.endpoints.clone(), members }
    }
}

impl DiscoveredMember {
    fn without_host(&self, discovery: &Discovery) -> Member {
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
            origin: Origin::Discovered { why_no_host: None },
        }
    }
}

impl Etcd {
    /// Where members are discovered: at `etcd.endpoints`, or else at the listed members.
    pub fn discovery_settings(&self) -> Cow<'_, Discovery> {
        self.discovery.as_deref().map_or_else(
            || {
                let listed = self.members.iter().filter(|member| member.is_listed());
                let endpoints = listed.map(|member| member.client.clone()).collect();
                Cow::Owned(Discovery { endpoints, ..Discovery::default() })
            },
            Cow::Borrowed,
        )
    }
}

impl Cluster {
    /// This configured entry with the discovered members added. A listed member keeps its entry.
    #[must_use]
    pub fn with_discovered_members(&self, known: &DiscoveredMembers) -> Self {
        let discovery = self.etcd.discovery_settings();
        let mut cluster = self.clone();
        for found in known.members_for(&discovery) {
            if !self.lists_address_of(found) {
                cluster.insert_member(cluster.discovered_entry(found, &discovery));
            }
        }
        cluster
    }

    /// Whether a member of this configured entry has the peer or client address of `found`.
    pub fn lists_address_of(&self, found: &DiscoveredMember) -> bool {
        self.etcd.members.iter().any(|listed| {
            host_and_port(&listed.peer) == host_and_port(&found.peer)
                || host_and_port(&listed.client) == host_and_port(&found.client)
        })
    }

    /// The entry of a discovered member. Beside listed members, one without a host is named by its peer URL, like a
    /// member that is not probed, because a listed member may have its name.
    fn discovered_entry(&self, found: &DiscoveredMember, discovery: &Discovery) -> Member {
        let why = match self.presumed_entry(found) {
            Ok(member) if found.host.as_ref() == Some(&member.host) => return member,
            _ if self.etcd.discovery.is_some() => return found.without_host(discovery),
            Ok(Member { host, data_dir, .. }) => {
                format!(
                    "{host} has not shown it as a voter with its data in {}",
                    data_dir.display()
                )
            }
            Err(why) => why,
        };
        Member {
            name: found.peer.as_str().into(),
            origin: Origin::Discovered { why_no_host: Some(why) },
            ..found.without_host(discovery)
        }
    }

    /// The entry that a discovered member gets if the host with its address shows its data, or why it can get none.
    pub fn presumed_entry(&self, found: &DiscoveredMember) -> Result<Member, String> {
        let name = &found.name;
        let host = self.presumed_host(found)?;
        if let Some(other) = self.etcd.members.iter().find(|other| other.host == host) {
            return Err(format!("{host} has its address, but is the host of {}", other.name));
        }
        // A member whose name is ambiguous or unsafe is known by its ID, under which it could not rejoin.
        let is_taken = self.member(name.as_str()).is_some_and(|other| other.peer != found.peer);
        if is_taken || name.as_str() == found.id.to_string() {
            return Err("its name is invalid, or is also that of another member".into());
        }
        let template = self.etcd.member_template.as_ref().and_then(|it| it.for_member(name));
        let MemberTemplate { data_dir, wal_dir, service } =
            template.ok_or("`etcd.data_dir` and `etcd.service` are not both set")?;
        let member = found.without_host(&self.etcd.discovery_settings());
        Ok(Member { host, data_dir, wal_dir, service, ..member })
    }

    fn presumed_host(&self, found: &DiscoveredMember) -> Result<HostName, String> {
        if self.etcd.member_agents().is_some() {
            let host = HostName::from(found.name.as_str());
            if self.hosts.contains_key(&host) {
                return Err(format!(
                    "`hosts` lists {host}, which would be the name of its agent's host"
                ));
            }
            let transport = self.etcd.inbound_transport(&found.peer);
            return transport.map(|_| host).ok_or("its peer URL has no IP address".into());
        }
        if !self.etcd.has_host_access() {
            return Err("it is not one of the listed pods".into());
        }
        let hosts = self.hosts.iter().map(|(name, host)| (name, host.address.as_deref()));
        address::machine_of(&found.peer, hosts).cloned().map_err(|why| match why {
            NoMachine::Unmatched => "no entry of `hosts` matches its address".to_owned(),
            NoMachine::Ambiguous(hosts) => format!("the hosts {hosts} share its address"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inventory::{Host, Transport, sample};

    fn through(endpoint: &str) -> Discovery {
        Discovery { endpoints: vec![endpoint.into()], ..Discovery::default() }
    }

    fn listed(cluster: u64, names: &[&str]) -> Vec<DiscoveredMember> {
        let member = |name: &&str| DiscoveredMember {
            name: (*name).into(),
            id: EtcdId(name[1..].parse().unwrap()),
            cluster_id: EtcdId(cluster),
            client: format!("http://{name}:2379"),
            peer: format!("http://{name}:2380"),
            host: None,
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
        assert_eq!(shrunk, three_members());

        let mixed = three_members().with_listed(&discovery, listed(2, &["m1"]));
        assert_eq!(mixed.members, [listed(2, &["m1"]), listed(1, &["m2", "m3"])].concat());
    }

    /// A cluster that lists `m1`, and has the spare host `h4` with the address of `m4`.
    fn cluster_with_spare_host() -> Cluster {
        let mut cluster = sample::cluster(["m1"]);
        let Member { data_dir, wal_dir, service, .. } = sample::member(MemberTemplate::NAME);
        cluster.etcd.member_template = Some(MemberTemplate { data_dir, wal_dir, service }.into());
        add_host(&mut cluster, "h4");
        cluster
    }

    fn add_host(cluster: &mut Cluster, name: &str) {
        let host = Host { address: Some("m4".into()), ..Host::with_transport(Transport::Local) };
        cluster.hosts.insert(name.into(), host);
    }

    /// `m1` and `m4`, after `h4` has shown the data of `m4`.
    fn confirmed_members() -> DiscoveredMembers {
        let mut members = listed(1, &["m1", "m4"]);
        members[1].host = Some("h4".into());
        DiscoveredMembers { endpoints: vec!["http://m1:2379".into()], members }
    }

    #[test]
    fn added_member_takes_the_defaults() {
        let (cluster, known) = (cluster_with_spare_host(), confirmed_members());
        let added = Member {
            host: "h4".into(),
            metrics: None,
            origin: Origin::Discovered { why_no_host: None },
            ..sample::member("m4")
        };
        let expected = [sample::member("m1"), added];
        assert_eq!(cluster.with_discovered_members(&known).etcd.members, expected);
        let rebuilt = known.with_listed(&cluster.etcd.discovery_settings(), listed(2, &["m4"]));
        assert_eq!(cluster.with_discovered_members(&rebuilt).etcd.members, expected);
    }

    #[test]
    fn doubtful_match_gives_no_host() {
        let check = |expected: &str, change: fn(&mut Cluster, &mut DiscoveredMember)| {
            let (mut cluster, mut known) = (cluster_with_spare_host(), confirmed_members());
            change(&mut cluster, &mut known.members[1]);
            let cluster = cluster.with_discovered_members(&known);
            assert_eq!(cluster.etcd.hosted_members().len(), 1, "{expected}");
            let origin = format!("{:?}", cluster.member("http://m4:2380").unwrap().origin);
            assert!(origin.contains(expected), "{origin}");
        };
        check("h4 and h5 share", |cluster, _| add_host(cluster, "h5"));
        check("no entry of `hosts`", |cluster, _| drop(cluster.hosts.remove("h4")));
        check("is the host of m1", |cluster, _| cluster.etcd.members[0].host = "h4".into());
        check("are not both set", |cluster, _| cluster.etcd.member_template = None);
        check("that of another member", |_, found| found.name = "m1".into());
        check("its data in /data/m4", |_, found| found.host = None);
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
