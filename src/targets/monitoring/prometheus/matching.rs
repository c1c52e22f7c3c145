//! Finds the scrape target of a member that Prometheus labels with another name or port than it advertises.
//!
//! A failed scrape is evidence that a member is down, so a doubtful match gives no reading. A target is the member's if
//! it reported the member's `etcd_server_id`. A target that has reported no ID is matched by its address, if no other
//! member has that address.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures::future::{join_all, try_join};

use super::{
    PrometheusSeries, REPLICA_LABELS, SCRAPE_FAILURE_ADVICE, ScrapeTarget, ScrapeTargets,
    ambiguity_failure, any_of, judge_up, latest_up_if_fresh, query_series, query_up, selector,
    up_age,
};
use crate::net::{
    dns,
    http::{self, RequestFailure, TimedHttpClient},
};
use quorate_domain::{
    base::id::{EtcdId, MemberName},
    etcd::probe::reading::UnknownReadingCause,
    inventory::{Cluster, Endpoint, Member},
};

/// How long after its last successful scrape a target is still recognised.
const LOOKBACK: &str = "1d";

/// The longest wait for the addresses of a member's host name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The last known ID of each member.
pub(crate) type MemberIds = BTreeMap<MemberName, EtcdId>;

/// One cluster's member IDs, which outlast the members' outage.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownMemberIds(Arc<Mutex<MemberIds>>);

tokio::task_local! {
    /// The current cluster's member IDs. They are task-local because actions probe the cluster too.
    static CURRENT: KnownMemberIds;
}

impl KnownMemberIds {
    /// Runs `work` with these IDs as the current ones.
    pub(crate) fn scope<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), work)
    }

    /// The IDs of the enclosing `scope`.
    pub(crate) fn current() -> MemberIds {
        CURRENT.try_with(Self::get).unwrap_or_default()
    }

    pub(crate) fn get(&self) -> MemberIds {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut MemberIds)) {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }
}

/// The targets of those of the `unmatched` members that have one. `now` is Prometheus's time.
pub(super) async fn match_by_id_or_address(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
    cluster: &Cluster,
    unmatched: &[&Member],
    ids: &MemberIds,
    now: f64,
) -> Result<ScrapeTargets, RequestFailure> {
    let addresses = own_addresses(cluster).await;
    let (identified, anonymous) = try_join(
        query_identified(client, endpoint, ids),
        query_anonymous(client, endpoint, &addresses),
    )
    .await?;
    if identified.is_empty() && anonymous.is_empty() {
        return Ok(ScrapeTargets::new());
    }
    let instances =
        any_of(identified.iter().chain(&anonymous).filter_map(|one| one.label("instance")));
    let up = query_up(client, endpoint, &instances).await?;
    let targets = unmatched.iter().filter_map(|member| {
        let by_id = identified.iter().filter(|one| {
            let id = one.label("server_id").and_then(EtcdId::parse);
            id.is_some() && id.as_ref() == ids.get(&member.name)
        });
        let by_address = anonymous.iter().filter(|one| {
            let host = one.label("instance").map(http::host);
            host.and_then(|host| addresses.get(host)) == Some(&&member.name)
        });
        let target = choose_target(&by_id.collect::<Vec<_>>(), &up, now)
            .or_else(|| choose_target(&by_address.collect::<Vec<_>>(), &up, now))?;
        Some((member.name.clone(), target))
    });
    Ok(targets.collect())
}

/// The targets that report one of the IDs. For an ID that none reports now, those that last did and have not been
/// taken over by another member.
async fn query_identified(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
    ids: &MemberIds,
) -> Result<Vec<PrometheusSeries>, RequestFailure> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    // etcd writes the label without leading zeros.
    let ids: Vec<String> = ids.values().map(|id| format!("{:x}", id.0)).collect();
    let now = format!("etcd_server_id{}", selector(endpoint, &[("server_id", &ids.join("|"))]));
    let query = format!(
        "{now} or (max_over_time({now}[{LOOKBACK}]) unless on(server_id) {now} unless on(instance) {now})"
    );
    query_series(client, endpoint, &[("query", query)]).await
}

/// The targets of etcd jobs at these addresses that have reported no ID. The value is 0 if no scrape has succeeded.
async fn query_anonymous(
    client: &TimedHttpClient,
    endpoint: &Endpoint,
    addresses: &BTreeMap<String, &MemberName>,
) -> Result<Vec<PrometheusSeries>, RequestFailure> {
    if addresses.is_empty() {
        return Ok(Vec::new());
    }
    let instances = format!(r"\[?({})\]?(:\d+)?", any_of(addresses.keys().map(String::as_str)));
    let selector = selector(endpoint, &[("job", ".*etcd.*"), ("instance", &instances)]);
    let query = format!(
        "max_over_time(up{selector}[{LOOKBACK}]) unless on(instance) max_over_time(etcd_server_id{selector}[{LOOKBACK}])"
    );
    query_series(client, endpoint, &[("query", query)]).await
}

/// The only one of the `candidates` that Prometheus still scrapes. `None` if it scrapes none.
fn choose_target(
    candidates: &[&PrometheusSeries],
    up: &[PrometheusSeries],
    now: f64,
) -> Option<ScrapeTarget> {
    let own = up.iter().filter(|one| {
        latest_up_if_fresh(&one.values, now).is_ok()
            && candidates.iter().any(|candidate| is_same_target(one, candidate))
    });
    let own: Vec<_> = own.collect();
    let instance = own.first()?.label("instance")?;
    if own.iter().any(|one| one.label("instance") != Some(instance)) {
        return Some(ScrapeTarget {
            instances: Vec::new(),
            up: Err(ambiguity_failure("instance")),
            age: Duration::ZERO,
        });
    }
    let was_scraped = candidates.iter().any(|one| {
        one.label("instance") == Some(instance)
            && one.value.as_ref().is_some_and(|(_, up)| up == "1")
    });
    let up = if was_scraped {
        judge_up(&own, now)?
    } else {
        let detail = format!("Prometheus cannot scrape {instance}. {SCRAPE_FAILURE_ADVICE}");
        Err(RequestFailure::new(UnknownReadingCause::UntrustedSource, detail))
    };
    Some(ScrapeTarget { instances: vec![instance.to_owned()], up, age: up_age(&own, now) })
}

/// Whether `other` was scraped from the target of the series `up`.
fn is_same_target(up: &PrometheusSeries, other: &PrometheusSeries) -> bool {
    let mut labels = up.metric.iter();
    labels.all(|(name, value)| {
        name == "__name__"
            || REPLICA_LABELS.contains(&name.as_str())
            || other.label(name).is_none_or(|own| own == value)
    })
}

/// The host names and IP addresses that belong to exactly one member.
async fn own_addresses(cluster: &Cluster) -> BTreeMap<String, &MemberName> {
    let lookups: Vec<_> =
        cluster.etcd.members.iter().map(|one| addresses_of(cluster, one)).collect();
    let mut owners = BTreeMap::<String, Option<&MemberName>>::new();
    for (member, addresses) in cluster.etcd.members.iter().zip(join_all(lookups).await) {
        for address in addresses {
            owners.entry(address).and_modify(|owner| *owner = None).or_insert(Some(&member.name));
        }
    }
    owners.into_iter().filter_map(|(address, owner)| Some((address, owner?))).collect()
}

async fn addresses_of(cluster: &Cluster, member: &Member) -> BTreeSet<String> {
    let name = http::host(&member.client);
    let of_host = cluster.hosts.get(&member.host).and_then(|host| host.address.as_deref());
    let written = [name, http::host(&member.peer)].into_iter().chain(of_host);
    let mut addresses: BTreeSet<String> = written.map(str::to_owned).collect();
    // The names of a StatefulSet's pods need not resolve outside Kubernetes.
    if name.parse::<IpAddr>().is_err()
        && cluster.hosting_cluster.is_none()
        && let Ok(Ok(found)) = tokio::time::timeout(LOOKUP_TIMEOUT, dns::resolve((name, 0))).await
    {
        addresses.extend(found.map(|address| address.ip().to_string()));
    }
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{missing_tools, mk_cluster};

    fn series(instance: &str, pod: &str, value: &str) -> PrometheusSeries {
        let labels = [("instance", instance), ("pod", pod)];
        PrometheusSeries {
            metric: labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            values: [70.0, 85.0, 100.0].map(|at| (at, value.to_owned())).into(),
            value: Some((100.0, value.to_owned())),
        }
    }

    #[test]
    fn doubtful_match_gives_no_reading() {
        let up = [series("a", "p0", "0"), series("b", "p1", "0")];
        let reading = |candidates: &[PrometheusSeries]| {
            let target = choose_target(&candidates.iter().collect::<Vec<_>>(), &up, 100.0);
            target.map(|target| target.up.map_err(|failure| failure.cause))
        };
        assert_eq!(reading(&[series("a", "p0", "1"), series("gone", "p0", "1")]), Some(Ok(false)));
        assert_eq!(reading(&[series("a", "p9", "1")]), None, "another pod has the address now");
        assert_eq!(
            reading(&[series("a", "p0", "0")]),
            Some(Err(UnknownReadingCause::UntrustedSource))
        );
        assert_eq!(
            reading(&[series("a", "p0", "1"), series("b", "p1", "1")]),
            Some(Err(UnknownReadingCause::Unsupported))
        );
    }

    #[tokio::test]
    async fn shared_address_matches_no_member() {
        let mut cluster = mk_cluster("/x".as_ref(), &[1, 2, 3, 4, 5, 6], missing_tools());
        cluster.etcd.members[0].peer = "http://192.0.2.1:2380".into();
        let addresses = own_addresses(&cluster).await;
        assert_eq!(addresses, [("192.0.2.1".to_owned(), &MemberName::from("m1"))].into());
    }
}
