//! Finds the members that the configuration does not list, a client URL for each, and its host if it has one.
//!
//! Neither kind of URL can be taken at face value. An advertised one may be unreachable or shared by several members,
//! and a configured one may be a load balancer. The member ID in each answer shows where a URL leads.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::join_all;

use super::{
    client::{EtcdCallError, EtcdConnection, hedge::first_success, root_role_advice},
    probe::fetch_member_status,
};
use crate::{
    BRIEF_PROBE_TIMEOUT,
    detect::{is_routable, with_host_of},
    host::{questions::ReadDataState, remote::request_on_host},
    net::http::RequestFailure,
};
use quorate_domain::{
    base::{
        id::{EtcdId, MemberName, is_name},
        text,
    },
    etcd::{
        health::preflight::{Capability, Finding},
        probe::evidence::{EtcdEvidence, ListedMember, MemberStatus, QuorumRead},
    },
    inventory::{
        Cluster, Member,
        discovery::{DiscoveredMember, DiscoveredMembers, Discovery},
    },
};

/// How many more connections to an endpoint must reach the same member before it counts as that member's address.
const CONFIRMING_CONNECTIONS: usize = 4;

/// A URL that answered, with its member's status.
type ListSource<'a> = (&'a str, &'a MemberStatus);

/// Why the member list was not read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DiscoveryError {
    /// No URL answered. Each entry names a URL and its failure.
    #[error("no endpoint answers ({})", .0.join("; "))]
    Unreachable(Vec<String>),
    /// The list may be stale, and must not replace the known members.
    #[error("no answering member has a leader, so the member list may be out of date")]
    NoLeader,
    /// The URLs lead to several clusters.
    #[error("different etcd clusters answer at {}; list only one in `etcd.endpoints`", text::list(.0))]
    SeveralClusters(Vec<String>),
    /// Members answered, but did not return a usable list.
    #[error("cannot read the member list: {0}{advice}", advice = root_role_advice(.0))]
    Unread(String),
    /// The cluster answers, but no member has a working address.
    #[error(
        "etcd answers through a load balancer, but no member answers at its own URL ({}). quorate probes each member \
         directly. Open those URLs to it, or list an address for each member as the endpoints.",
        text::list(.0)
    )]
    OnlyLoadBalancer(Vec<String>),
}

/// The answers of the configured endpoints and the known members.
pub(crate) struct Survey<'a> {
    cluster: &'a Cluster,
    discovery: &'a Discovery,
    known: &'a DiscoveredMembers,
    limit: Duration,
    answers: BTreeMap<String, Result<MemberStatus, RequestFailure>>,
}

impl<'a> Survey<'a> {
    /// Asks every configured endpoint and every known member for its status.
    pub(crate) async fn ask_all(
        cluster: &'a Cluster,
        discovery: &'a Discovery,
        known: &'a DiscoveredMembers,
    ) -> Self {
        let members = known.members_for(discovery);
        // Once members are known, this runs beside a probe and must not outlast it by much.
        let limit = if cluster.etcd.members.is_empty() {
            cluster.probe_timeout
        } else {
            cluster.probe_timeout.min(BRIEF_PROBE_TIMEOUT)
        };
        let mut urls: BTreeSet<String> = members.iter().map(|one| one.client.clone()).collect();
        urls.extend(discovery.endpoints.iter().cloned());
        let asked: Vec<_> =
            urls.iter().map(|url| fetch_member_status(cluster, url, limit)).collect();
        let statuses = join_all(asked).await;
        Self { cluster, discovery, known, limit, answers: urls.into_iter().zip(statuses).collect() }
    }

    /// The members that etcd lists. One that has never started has no client URL yet, and is left out.
    pub(crate) async fn members(&self) -> Result<Vec<DiscoveredMember>, DiscoveryError> {
        let (cluster_id, listed) = self.read_member_list().await?;
        let described: Vec<_> =
            listed.iter().map(|one| self.describe_member(one, &listed, cluster_id)).collect();
        let members: Vec<_> = join_all(described).await.into_iter().flatten().collect();
        if members.is_empty() {
            return Err(DiscoveryError::Unread("no member advertises an HTTP client URL".into()));
        }
        Ok(members)
    }

    /// Reads the member list linearizably. A local list is accepted only while no member is known, so that a cluster
    /// that is first seen during an outage is still diagnosed.
    async fn read_member_list(&self) -> Result<(EtcdId, Vec<ListedMember>), DiscoveryError> {
        let (sources, has_leader) = self.list_sources()?;
        let reads = sources.iter().map(|(url, status)| self.list_at(url, status, has_leader));
        first_success(reads.collect()).await.map_err(|failures| {
            let details = failures.into_iter().map(|failure| failure.detail);
            DiscoveryError::Unread(details.min().unwrap_or_default())
        })
    }

    /// The URLs to read the member list from, and whether their members have a leader.
    fn list_sources(&self) -> Result<(Vec<ListSource<'_>>, bool), DiscoveryError> {
        let answers = self.answers.iter();
        let mut sources: Vec<ListSource<'_>> = answers
            .filter_map(|(url, answer)| Some((url.as_str(), answer.as_ref().ok()?)))
            .collect();
        if sources.is_empty() {
            let failures = self.answers.iter().filter_map(|(url, answer)| {
                Some(format!("{url}: {}", answer.as_ref().err()?.detail))
            });
            return Err(DiscoveryError::Unreachable(failures.collect()));
        }
        let is_led = |status: &MemberStatus| status.leader.is_some() && !status.learner;
        let has_leader = sources.iter().any(|(_, status)| is_led(status));
        if has_leader {
            sources.retain(|(_, status)| is_led(status));
        } else if !self.cluster.etcd.members.is_empty() {
            return Err(DiscoveryError::NoLeader);
        }
        let clusters: BTreeMap<EtcdId, &str> =
            sources.iter().map(|(url, status)| (status.cluster_id, *url)).collect();
        if clusters.len() > 1 {
            let urls = clusters.into_values().map(str::to_owned).collect();
            return Err(DiscoveryError::SeveralClusters(urls));
        }
        Ok((sources, has_leader))
    }

    async fn list_at(
        &self,
        url: &str,
        status: &MemberStatus,
        has_leader: bool,
    ) -> Result<(EtcdId, Vec<ListedMember>), EtcdCallError> {
        let mut api =
            EtcdConnection::connect(&self.cluster.etcd, url, has_leader, self.limit).await?;
        let listed =
            if has_leader { api.linearizable_members().await? } else { api.members().await? };
        Ok((status.cluster_id, listed))
    }

    async fn describe_member(
        &self,
        member: &ListedMember,
        all: &[ListedMember],
        cluster_id: EtcdId,
    ) -> Option<DiscoveredMember> {
        let peer = peer_url(member).filter(|_| !member.never_started())?.to_owned();
        let candidates = candidate_urls(member, all, self.discovery);
        let client = self.choose_client_url(member.id, &candidates).await?;
        Some(DiscoveredMember {
            name: member_name(member, all),
            id: member.id,
            cluster_id,
            client,
            peer,
            host: None,
        })
    }

    /// Chooses the first of these: the URL in use if the member answers there, a candidate at which it answers, an
    /// endpoint that always leads to it, the URL in use if nothing answers there, and the first candidate.
    async fn choose_client_url(&self, id: EtcdId, candidates: &[String]) -> Option<String> {
        let endpoints = &self.discovery.endpoints;
        let known = self.known.members_for(self.discovery).iter().find(|one| one.id == id);
        let in_use = known.map(|one| &one.client);
        let in_use = in_use.filter(|url| candidates.contains(*url) || endpoints.contains(*url));
        if in_use.is_some_and(|url| self.surveyed_id(url) == Some(id)) {
            return in_use.cloned();
        }
        let asked: Vec<_> = candidates.iter().map(|url| self.answering_id(url)).collect();
        if let Some(at) = join_all(asked).await.iter().position(|found| *found == Some(id)) {
            return candidates.get(at).cloned();
        }
        for url in endpoints {
            if self.surveyed_id(url) == Some(id) && self.always_leads_to(url, id).await {
                return Some(url.clone());
            }
        }
        in_use.filter(|url| self.surveyed_id(url).is_none()).or(candidates.first()).cloned()
    }

    /// The member that answered the survey at `url`.
    fn surveyed_id(&self, url: &str) -> Option<EtcdId> {
        Some(self.answers.get(url)?.as_ref().ok()?.member_id)
    }

    /// The member that answers at `url`, which is asked unless the survey included it.
    async fn answering_id(&self, url: &str) -> Option<EtcdId> {
        if self.answers.contains_key(url) {
            self.surveyed_id(url)
        } else {
            self.ask_again(url).await
        }
    }

    async fn ask_again(&self, url: &str) -> Option<EtcdId> {
        Some(fetch_member_status(self.cluster, url, self.limit).await.ok()?.member_id)
    }

    /// Whether new connections to `url` keep reaching one member. A load balancer with session affinity passes too, so
    /// probes and actions still compare the member ID.
    async fn always_leads_to(&self, url: &str, id: EtcdId) -> bool {
        for _ in 0..CONFIRMING_CONNECTIONS {
            if self.ask_again(url).await != Some(id) {
                return false;
            }
        }
        true
    }

    /// The configured endpoints that do not answer and are no known member's URL, each with its failure.
    pub(crate) fn dead_endpoints(&self) -> Vec<String> {
        let members = self.known.members_for(self.discovery);
        let unused = self
            .discovery
            .endpoints
            .iter()
            .filter(|url| members.iter().all(|one| one.client != **url));
        let dead = unused.filter_map(|url| {
            Some(format!("{url} ({})", self.answers.get(url)?.as_ref().err()?.detail))
        });
        // If nothing answers, a check fails instead.
        if self.answers.values().any(Result::is_ok) { dead.collect() } else { Vec::new() }
    }

    /// The current members, and an explanation for each that does not answer. Fails if none does.
    pub(crate) async fn try_members(
        &self,
    ) -> Result<(DiscoveredMembers, Vec<(MemberName, String)>), DiscoveryError> {
        let found = DiscoveredMembers::default().with_listed(self.discovery, self.members().await?);
        let asked: Vec<_> =
            found.members.iter().map(|one| self.answering_id(&one.client)).collect();
        let answers = found.members.iter().zip(join_all(asked).await);
        let absent: Vec<_> =
            answers.filter(|(one, id)| *id != Some(one.id)).map(|(one, _)| one).collect();
        if absent.len() == found.members.len() {
            return Err(DiscoveryError::OnlyLoadBalancer(
                absent.iter().map(|one| one.client.clone()).collect(),
            ));
        }
        let explained = absent.iter().map(|DiscoveredMember { name, client, .. }| {
            let text = format!(
                "Member {name} does not answer at {client}. If it is running, add an address that leads only to this \
                 member to `etcd.endpoints`."
            );
            (name.clone(), text)
        });
        let explained = explained.collect();
        Ok((found, explained))
    }

    /// Runs the `doctor` checks of the endpoints. Also returns the members that the other checks are to use.
    pub(crate) async fn check(&self) -> (DiscoveredMembers, Vec<Finding>) {
        let failed = |of: &str, text| Finding::new(Capability::Inventory, of, Err(text));
        let (found, absent) = match self.try_members().await {
            Ok(tried) => tried,
            Err(error) => {
                return (
                    self.known.clone(),
                    vec![failed(self.cluster.name.as_str(), error.to_string())],
                );
            }
        };
        // A member with a host has answered at its URL before. It is down, which its own checks report.
        let has_host =
            |name: &MemberName| self.cluster.member(name.as_str()).is_some_and(Member::has_host);
        let mut findings: Vec<_> = absent
            .into_iter()
            .filter(|(name, _)| !has_host(name))
            .map(|(name, text)| failed(name.as_str(), text))
            .collect();
        let names = text::list(found.members.iter().map(|one| &one.name));
        findings.push(Finding::new(
            Capability::Inventory,
            &self.cluster.name,
            Ok(format!("etcd lists {names}")),
        ));
        (found, findings)
    }
}

/// The entry on which `doctor` tries the members' agents, whether or not a probe has confirmed their hosts. Also
/// returns a finding for each member that can have none.
pub(crate) fn presume_agent_hosts(
    configured: &Cluster,
    found: &DiscoveredMembers,
) -> (Cluster, Vec<Finding>) {
    let (mut entry, mut findings) = (configured.with_discovered_members(found), Vec::new());
    let of_agents = found.members.iter().filter(|_| configured.etcd.member_agents().is_some());
    for found in of_agents {
        match configured.presumed_entry(found) {
            Ok(member) => entry.insert_member(member),
            Err(why) => {
                let text = format!("quorate cannot repair {}, because {why}.", found.name);
                findings.push(Finding::new(Capability::Host, &found.name, Err(text)));
            }
        }
    }
    (entry, findings)
}

/// The members in a probe's list that have started, and that the configured entry does not list.
pub(crate) fn unlisted_members<'a>(
    configured: &'a Cluster,
    read: Option<&'a QuorumRead>,
) -> impl Iterator<Item = &'a ListedMember> {
    let all = read.into_iter().flat_map(|read| read.members.iter());
    all.filter(|(name, one)| configured.member(name.as_str()).is_none() && !one.never_started())
        .map(|(_, one)| one)
}

/// Updates the known members with those that a survey found, apart from the listed ones. `evidence` tells those apart,
/// because a listed member may spell its URLs differently.
pub(crate) async fn merge_survey(
    configured: &Cluster,
    known: &DiscoveredMembers,
    mut surveyed: Vec<DiscoveredMember>,
    evidence: &EtcdEvidence,
) -> DiscoveredMembers {
    let unlisted = |id: EtcdId| {
        unlisted_members(configured, evidence.quorum_read.as_ref()).find(|one| one.id == id)
    };
    if !configured.etcd.members.is_empty() {
        surveyed
            .retain(|found| unlisted(found.id).is_some() && !configured.lists_address_of(found));
    }
    let mut merged = known.with_listed(&configured.etcd.discovery_settings(), surveyed);
    let entry = configured.with_discovered_members(&merged);
    let confirm = async |found: &DiscoveredMember| {
        // A learner gets no host, or quorate would promote it while its owner is still at work.
        let is_voter = unlisted(found.id).is_some_and(|listed| !listed.learner);
        let is_new = known.members.iter().all(|old| old.id != found.id);
        let is_serving = evidence
            .members
            .values()
            .any(|one| one.client.value().is_some_and(|status| status.member_id == found.id));
        let presumed = entry.presumed_entry(found).ok().filter(|_| is_voter)?;
        let is_confirmed = (is_serving || (is_new && answers_now(&entry, found).await))
            && has_data_of(entry.clone(), &presumed, found.id).await;
        is_confirmed.then_some(presumed.host)
    };
    let confirmations: Vec<_> = merged.members.iter().map(&confirm).collect();
    let hosts = join_all(confirmations).await;
    for (found, host) in merged.members.iter_mut().zip(hosts) {
        found.host = host.or(found.host.take());
    }
    merged
}

async fn answers_now(cluster: &Cluster, member: &DiscoveredMember) -> bool {
    let limit = cluster.probe_timeout.min(BRIEF_PROBE_TIMEOUT);
    let status = Box::pin(fetch_member_status(cluster, &member.client, limit)).await;
    status.is_ok_and(|status| status.member_id == member.id)
}

/// Whether the directories of a presumed entry hold the WAL of the member `id`.
async fn has_data_of(mut entry: Cluster, presumed: &Member, id: EtcdId) -> bool {
    entry.insert_member(presumed.clone());
    let (question, limit) = (ReadDataState(presumed.name.clone()), entry.probe_timeout);
    let data = request_on_host(&entry, &presumed.host, question, limit.min(BRIEF_PROBE_TIMEOUT));
    Box::pin(data).await.is_ok_and(|data| data.owner == Some(id))
}

/// The member's own name, or its ID if other members share the name, as with etcd's default, or the name is unsafe.
fn member_name(member: &ListedMember, all: &[ListedMember]) -> MemberName {
    let is_unique = all.iter().all(|other| other.id == member.id || other.name != member.name);
    if is_unique && is_name(&member.name) {
        member.name.as_str().into()
    } else {
        member.id.to_string().into()
    }
}

fn peer_url(member: &ListedMember) -> Option<&str> {
    member.peer_urls.iter().map(|url| url.trim_end_matches('/')).min_by_key(|url| !is_routable(url))
}

/// The URLs at which a member may answer, the likeliest first.
///
/// An advertised URL that cannot lead to this member alone, such as `localhost` or a Service shared by all members,
/// gets the host of the peer URL. If all endpoints use TLS, so do the candidates: a password is never sent in the clear
/// because of what a member advertises.
fn candidate_urls(
    member: &ListedMember,
    all: &[ListedMember],
    discovery: &Discovery,
) -> Vec<String> {
    let peer = peer_url(member).unwrap_or_default();
    let needs_tls = discovery.endpoints.iter().all(|url| url.starts_with("https://"));
    let advertised = member.client_urls.iter().filter(|url| url.starts_with("http"));
    let urls = advertised.filter_map(|url| {
        let is_shared =
            all.iter().any(|other| other.id != member.id && other.client_urls.contains(url));
        let is_guess = is_shared || (!is_routable(url) && is_routable(peer));
        let url = with_host_of(url, if is_guess { peer } else { url.as_str() })?;
        Some((is_guess, if needs_tls { url.replacen("http://", "https://", 1) } else { url }))
    });
    let mut urls: Vec<(bool, String)> = urls.collect();
    urls.sort();
    let mut urls: Vec<String> = urls.into_iter().map(|(_, url)| url).collect();
    urls.dedup();
    urls
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(id: u64, name: &str, client_urls: &[&str]) -> ListedMember {
        ListedMember {
            id: EtcdId(id),
            name: name.into(),
            peer_urls: vec![format!("https://192.0.2.{id}:2380")],
            client_urls: client_urls.iter().map(|url| (*url).to_owned()).collect(),
            learner: false,
        }
    }

    #[test]
    fn unusable_urls_get_the_peer_host() {
        let discovery =
            Discovery { endpoints: vec!["https://lb:2379".into()], ..Discovery::default() };
        let other = listed(2, "m2", &["https://all:2379"]);
        for (advertised, expected) in [
            (&["https://m1:2379/"][..], &["https://m1:2379"][..]),
            (&["https://localhost:2379"], &["https://192.0.2.1:2379"]),
            (&["https://0.0.0.0:2379"], &["https://192.0.2.1:2379"]),
            (
                &["https://all:2379", "https://m1:2379"],
                &["https://m1:2379", "https://192.0.2.1:2379"],
            ),
            (&["http://m1:2379"], &["https://m1:2379"]),
            (&["unix://etcd.sock:0"], &[]),
        ] {
            let all = [listed(1, "m1", advertised), other.clone()];
            assert_eq!(candidate_urls(&all[0], &all, &discovery), expected, "{advertised:?}");
        }
    }

    #[test]
    fn ambiguous_names_become_ids() {
        let all = [
            listed(1, "m1", &[]),
            listed(2, "default", &[]),
            listed(3, "default", &[]),
            listed(4, "../x", &[]),
        ];
        let names: Vec<_> = all.iter().map(|one| member_name(one, &all).to_string()).collect();
        assert_eq!(names, ["m1", "0000000000000002", "0000000000000003", "0000000000000004"]);
    }
}
