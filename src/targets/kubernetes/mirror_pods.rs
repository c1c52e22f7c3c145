//! Reads the settings of etcd's static pods from their mirror pods, for a cluster without access to its hosts.

use super::{detect::ETCD_PODS_PATH, objects::get_from_any_server};
use crate::detect::pod::{EtcdContainer, array_items};
use quorate_domain::{base::id::MemberName, inventory::Cluster};

/// The members whose pods start etcd with `initial-cluster-state=new`. Empty if the pods cannot be read.
pub(crate) async fn bootstrapping_members(cluster: &Cluster) -> Vec<MemberName> {
    if cluster.etcd.discovery.is_none() || cluster.etcd.members.is_empty() {
        return Vec::new();
    }
    let Ok((_, pods)) = get_from_any_server(cluster, ETCD_PODS_PATH).await else {
        return Vec::new();
    };
    let containers = array_items(&pods["items"]).filter_map(EtcdContainer::find);
    let peers: Vec<_> = containers.filter_map(|etcd| etcd.bootstrapping_peer_urls()).collect();
    let members = cluster.etcd.members.iter();
    let members = members.filter(|one| peers.iter().flatten().any(|url| *url == one.peer));
    members.map(|one| one.name.clone()).collect()
}
