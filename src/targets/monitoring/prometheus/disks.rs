//! Reads the free space of the members' data disks from the kubelet's or `node_exporter`'s series.
//!
//! A pod's volume is the claim that is named after it. A host's is the file system with `etcd` in its mount point, or
//! else the one that holds a usual data directory.

use std::path::Path;

use super::{PrometheusSeries, any_of, differing_label, query_series, selector};
use crate::{etcd::probe::metrics::parse_integer, net::http};
use quorate_domain::{
    base::id::MemberName,
    inventory::{Cluster, Member},
};

/// The data directories of kubeadm and Talos, RKE2 and k3s.
const USUAL_DATA_DIRS: [&str; 3] = [
    "/var/lib/etcd",
    "/var/lib/rancher/rke2/server/db/etcd",
    "/var/lib/rancher/k3s/server/db/etcd",
];

/// The free bytes of each member that Prometheus has a figure for.
pub(crate) async fn query_free_bytes(cluster: &Cluster) -> Vec<(MemberName, u64)> {
    let members = &cluster.etcd.members;
    let Some(endpoint) = cluster.prometheus.as_ref().filter(|_| !members.is_empty()) else {
        return Vec::new();
    };
    let Ok(client) = http::client_for(endpoint, cluster.probe_timeout).await else {
        return Vec::new();
    };
    let claims = format!(".+-({})", any_of(members.iter().map(|one| one.name.as_str())));
    let hosts = any_of(members.iter().map(|one| http::host(&one.peer)));
    let query = format!(
        "kubelet_volume_stats_available_bytes{} or node_filesystem_avail_bytes{}",
        selector(endpoint, &[("persistentvolumeclaim", &claims)]),
        selector(endpoint, &[("instance", &format!(r"\[?({hosts})\]?(:[0-9]+)?"))]),
    );
    let series = query_series(&client, endpoint, &[("query", query)]).await.unwrap_or_default();
    let namespace = cluster.etcd.stateful_set().map(|set| set.namespace.as_str());
    let free = members.iter().filter_map(|member| {
        Some((member.name.clone(), free_bytes_of(member, namespace, &series)?))
    });
    free.collect()
}

fn free_bytes_of(
    member: &Member,
    namespace: Option<&str>,
    all: &[PrometheusSeries],
) -> Option<u64> {
    let host = http::host(&member.peer);
    // A pod's address is POD.SERVICE.NAMESPACE, which `svc` may follow.
    let labels: Vec<_> = host.split('.').collect();
    let namespace = namespace.or(match labels[..] {
        [_, _, namespace] | [_, _, namespace, "svc", ..] => Some(namespace),
        _ => None,
    });
    let suffix = format!("-{}", member.name);
    let claims = all.iter().filter(|one| {
        one.label("namespace") == namespace
            && one.label("persistentvolumeclaim").is_some_and(|claim| claim.ends_with(&suffix))
    });
    if let Some(least) = claims.filter_map(bytes).min() {
        return Some(least);
    }
    let is_own = |one: &&PrometheusSeries| one.label("instance").map(http::host) == Some(host);
    let rank = |one: &PrometheusSeries| {
        let mount = one.label("mountpoint")?;
        let holds_data = USUAL_DATA_DIRS.iter().any(|dir| Path::new(dir).starts_with(mount));
        let is_named = mount.contains("etcd");
        (holds_data || is_named).then_some((is_named, if is_named { 0 } else { mount.len() }))
    };
    let best = all.iter().filter(is_own).filter_map(rank).max()?;
    let own: Vec<_> = all.iter().filter(is_own).filter(|one| rank(one) == Some(best)).collect();
    // The same mount point in several series may be on machines of different clusters.
    let is_ambiguous = own.iter().any(|one| {
        let same = own.iter().filter(|other| other.label("mountpoint") == one.label("mountpoint"));
        differing_label(&same.copied().collect::<Vec<_>>()).is_some()
    });
    own.into_iter().filter_map(bytes).min().filter(|_| !is_ambiguous)
}

fn bytes(series: &PrometheusSeries) -> Option<u64> {
    parse_integer(&series.value.as_ref()?.1)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use quorate_domain::inventory::sample;

    #[test]
    fn member_gets_the_figure_of_its_own_volume() {
        let series = [
            (json!({"instance": "10.0.0.1:9100", "mountpoint": "/"}), 1),
            (json!({"instance": "10.0.0.1:9100", "mountpoint": "/var"}), 2),
            (json!({"instance": "10.0.0.1:9100", "mountpoint": "/var/log"}), 3),
            (json!({"instance": "10.0.0.2:9100", "mountpoint": "/var/lib"}), 4),
            (json!({"instance": "10.0.0.2:9100", "mountpoint": "/etcd"}), 5),
            (json!({"instance": "10.0.0.3:9100", "mountpoint": "/", "cluster": "a"}), 6),
            (json!({"instance": "10.0.0.3:9100", "mountpoint": "/", "cluster": "b"}), 7),
            (json!({"namespace": "db", "persistentvolumeclaim": "data-etcd-0"}), 8),
        ];
        let series = series.map(|(metric, free): (_, u8)| {
            serde_json::from_value(json!({"metric": metric, "value": [0, free.to_string()]}))
                .unwrap()
        });
        for (host, expected) in [
            ("10.0.0.1", Some(2)),
            ("10.0.0.2", Some(5)),
            ("10.0.0.3", None),
            ("etcd-0.etcd.db.svc.cluster.local", Some(8)),
            ("etcd-0.etcd.other.svc", None),
        ] {
            let member =
                Member { peer: format!("https://{host}:2380"), ..sample::member("etcd-0") };
            assert_eq!(free_bytes_of(&member, None, &series), expected, "{host}");
        }
    }
}
