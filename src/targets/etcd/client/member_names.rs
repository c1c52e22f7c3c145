//! Matches the entries of etcd's member list to the inventory.
//!
//! The id that answers on a member's own port identifies it. An unresponsive member is matched by peer URL, ignoring
//! case, brackets, a trailing slash and the default port, and finally by resolved address.
//! `quorate_domain::etcd::health::warnings` reports differences in spelling.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use futures::future::join_all;

use quorate_domain::{
    base::id::{EtcdId, MemberName},
    etcd::probe::evidence::ListedMember,
    inventory::{Cluster, Member},
};

/// The timeout of one DNS lookup. A probe must finish even if DNS does not answer.
const DNS_TIMEOUT: Duration = Duration::from_secs(1);

/// Maps each member ID to the inventory member on whose port it answered.
pub(crate) type MemberNamesById = BTreeMap<EtcdId, MemberName>;

/// Maps entries of etcd's member list to inventory names.
#[derive(Clone, Debug)]
pub(crate) struct MemberNameResolver {
    ids: MemberNamesById,
    /// Peer URLs of the inventory.
    peers: Vec<(MemberName, String)>,
}

impl MemberNameResolver {
    /// Creates a mapping that matches by `ids` first, then by peer URL.
    ///
    /// Discovered members are matched only by peer URL. Theirs comes from the member list, whereas their client URL may
    /// be a load balancer that leads to another member.
    pub(crate) fn new(cluster: &Cluster, mut ids: MemberNamesById) -> Self {
        ids.retain(|_, name| cluster.member(name.as_str()).is_some_and(Member::is_listed));
        let peers = cluster.etcd.members.iter();
        let peers = peers.map(|member| (member.name.clone(), member.peer.clone())).collect();
        Self { ids, peers }
    }

    /// Adds further peer URLs for a member.
    pub(crate) fn add_peer_urls(&mut self, name: &MemberName, urls: &[&str]) {
        self.peers.extend(urls.iter().map(|url| (name.clone(), (*url).to_owned())));
    }

    /// The inventory name of a listed member, or its first peer URL if it is not in the inventory.
    pub(crate) fn name_or_peer_url(&self, listed: &ListedMember) -> MemberName {
        let first = || listed.peer_urls.first().map_or("?", |url| url.trim_end_matches('/')).into();
        self.inventory_name(listed).cloned().unwrap_or_else(first)
    }

    fn inventory_name(&self, listed: &ListedMember) -> Option<&MemberName> {
        let places: Vec<_> = listed.peer_urls.iter().filter_map(|url| host_and_port(url)).collect();
        let is_at = |(_, peer): &&(MemberName, String)| {
            host_and_port(peer).is_some_and(|place| places.contains(&place))
        };
        self.ids
            .get(&listed.id)
            .or_else(|| self.unidentified_members().find(is_at).map(|(name, _)| name))
    }

    /// The inventory members whose ID is unknown.
    fn unidentified_members(&self) -> impl Iterator<Item = &(MemberName, String)> {
        self.peers.iter().filter(|(name, _)| !self.ids.values().any(|known| known == name))
    }

    /// Matches the remaining members by resolving their peer URLs to addresses.
    pub(crate) async fn match_by_address(&mut self, list: &[ListedMember]) {
        let strangers: Vec<_> =
            list.iter().filter(|one| self.inventory_name(one).is_none()).collect();
        let taken: Vec<_> =
            list.iter().filter_map(|one| self.inventory_name(one).cloned()).collect();
        let free: Vec<_> =
            self.unidentified_members().filter(|(name, _)| !taken.contains(name)).collect();
        if strangers.is_empty() || free.is_empty() {
            return;
        }
        let free = join_all(
            free.into_iter().map(async |(name, peer)| (name, resolve_addresses([peer]).await)),
        );
        let found = join_all(
            strangers
                .into_iter()
                .map(async |one| (one.id, resolve_addresses(&one.peer_urls).await)),
        );
        let (free, found) = futures::join!(free, found);
        let matched = found.iter().filter_map(|(id, own)| {
            let (name, _) = free.iter().find(|(_, other)| !own.is_disjoint(other))?;
            Some((*id, (*name).clone()))
        });
        let matched: Vec<_> = matched.collect();
        self.ids.extend(matched);
    }
}

/// The normalised host and port of a URL.
fn host_and_port(url: &str) -> Option<(String, u16)> {
    let url = reqwest::Url::parse(url).ok()?;
    Some((url.host_str()?.to_ascii_lowercase(), url.port_or_known_default()?))
}

/// Resolves URLs to socket addresses.
async fn resolve_addresses(urls: impl IntoIterator<Item = &String>) -> BTreeSet<SocketAddr> {
    let places = urls.into_iter().filter_map(|url| host_and_port(url)).map(async |(host, port)| {
        let asked =
            tokio::time::timeout(DNS_TIMEOUT, crate::net::dns::resolve((&host, port))).await;
        asked.ok().and_then(Result::ok).map_or_default(Iterator::collect::<Vec<_>>)
    });
    join_all(places).await.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{missing_tools, mk_cluster};

    fn listed_learner(id: u64, name: &str, url: &str) -> ListedMember {
        ListedMember {
            id: EtcdId(id),
            name: name.into(),
            peer_urls: vec![url.into()],
            client_urls: Vec::new(),
            learner: true,
        }
    }

    #[test]
    fn matches_by_id_then_peer_url() {
        let cluster = mk_cluster(std::path::Path::new("/x"), &[1, 2, 3, 4, 5, 6], missing_tools());
        let names = MemberNameResolver::new(&cluster, MemberNamesById::new());
        let strange = "http://10.9.9.9:2";
        for (name, url, expected) in [
            ("m1", "http://127.0.0.1:5", "m2"),
            ("", "http://127.0.0.1:2/", "m1"),
            ("", "HTTPS://127.0.0.1:2", "m1"),
            ("m1", strange, strange),
        ] {
            assert_eq!(
                names.name_or_peer_url(&listed_learner(1, name, url)).as_str(),
                expected,
                "{url}"
            );
        }
        let names =
            MemberNameResolver::new(&cluster, MemberNamesById::from([(EtcdId(7), "m2".into())]));
        assert_eq!(names.name_or_peer_url(&listed_learner(7, "", strange)).as_str(), "m2");
        assert_eq!(
            names.name_or_peer_url(&listed_learner(8, "", "http://127.0.0.1:5")).as_str(),
            "http://127.0.0.1:5"
        );
    }

    #[tokio::test]
    async fn matches_by_resolved_address() {
        let mut cluster =
            mk_cluster(std::path::Path::new("/x"), &[1, 2, 3, 4, 5, 6], missing_tools());
        for (written, listed_as) in [
            ("http://localhost:5", "http://127.0.0.1:5"),
            ("http://127.0.0.1:5", "http://LOCALHOST:5/"),
            ("http://[::1]:5", "http://[0:0:0:0:0:0:0:1]:5"),
        ] {
            cluster.etcd.members[1].peer = written.into();
            let list =
                [listed_learner(1, "", "http://127.0.0.1:2"), listed_learner(2, "", listed_as)];
            let mut names = MemberNameResolver::new(&cluster, MemberNamesById::new());
            names.match_by_address(&list).await;
            assert_eq!(names.name_or_peer_url(&list[1]).as_str(), "m2", "{written}");
            assert_eq!(names.name_or_peer_url(&list[0]).as_str(), "m1");
        }
    }
}
