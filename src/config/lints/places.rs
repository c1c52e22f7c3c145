//! Finds duplicates in the inventory, typically from a copied entry, and backups inside a data directory.

use std::collections::BTreeMap;

use super::nodes::list_items;
use quorate_domain::{
    inventory::{Cluster, Member, Service},
    rules::{
        codes,
        yaml::{Node, read::DiagnosticSink},
    },
};

/// The first cluster that uses each client URL and each `match`, for finding duplicates.
#[derive(Debug, Default)]
pub(super) struct DuplicateClusterIndex<'i> {
    clients: BTreeMap<&'i str, &'i Cluster>,
    matches: BTreeMap<String, &'i Cluster>,
}

impl<'i> DuplicateClusterIndex<'i> {
    pub(super) fn from_clusters(all: impl Iterator<Item = &'i Cluster>) -> Self {
        let mut firsts = Self::default();
        for cluster in all {
            firsts.matches.entry(cluster.matches.to_string()).or_insert(cluster);
            // Skip StatefulSets: pods in different Kubernetes clusters can have the same DNS name.
            for member in cluster.etcd.members.iter().filter(|_| cluster.hosting_cluster.is_none())
            {
                firsts.clients.entry(&member.client).or_insert(cluster);
            }
        }
        firsts
    }

    pub(super) fn check_duplicates(
        &self,
        cluster: &Cluster,
        entry: &Node,
        sink: &mut DiagnosticSink<'_>,
    ) {
        let other = |first: Option<&&'i Cluster>| {
            first.map(|first| &first.name).filter(|first| **first != cluster.name)
        };
        if let Some(node) = entry.get("match")
            && let Some(other) = other(self.matches.get(&cluster.matches.to_string()))
        {
            let message = format!(
                "cluster {other} has the same `match`, so matching alerts are assigned to neither cluster"
            );
            sink.add_help(&codes::TWICE, &node.span, message, "add a distinguishing label");
        }
        let Some(etcd) = entry.get("etcd") else { return };
        for (member, node) in cluster.etcd.members.iter().zip(list_items(etcd.get("members"))) {
            if let Some(node) = node.get("client")
                && let Some(other) = other(self.clients.get(member.client.as_str()))
            {
                let message = format!("a member of cluster {other} has the same client URL");
                sink.add_help(&codes::TWICE, &node.span, message, "list each etcd cluster once");
            }
            check_shared_stop_command(cluster, member, node, sink);
        }
        check_backup_location(cluster, etcd, sink);
    }
}

fn check_shared_stop_command(
    cluster: &Cluster,
    member: &Member,
    node: &Node,
    sink: &mut DiagnosticSink<'_>,
) {
    let stop = |member: &'_ Member| match &member.service {
        Service::Command(commands) => {
            Some((commands.stop.clone(), &cluster.hosts.get(&member.host)?.transport))
        }
        Service::Systemd(_)
        | Service::StaticPod(_)
        | Service::StatefulSet(_)
        | Service::External => None,
    };
    let mut before = cluster.etcd.members.iter().take_while(|other| other.name != member.name);
    if let Some((own, name)) = stop(member).zip(node.get("name"))
        && let Some(other) = before.find(|other| stop(other).as_ref() == Some(&own))
    {
        let message =
            format!("this member has the same stop command as {} on the same machine", other.name);
        sink.add_help(&codes::TWICE, &name.span, message, "use `${member}` in the commands");
    }
}

/// Warns of backups inside a data directory. Pods are exempt, because they have no other persistent storage.
fn check_backup_location(cluster: &Cluster, etcd: &Node, sink: &mut DiagnosticSink<'_>) {
    let mut dirs = cluster.etcd.members.iter().flat_map(Member::dirs);
    let is_inside = dirs.any(|dir| cluster.etcd.backups.dir.starts_with(dir));
    // The directory may be inherited.
    let node = etcd.get("backups").and_then(|it| it.get("dir")).unwrap_or(etcd);
    if is_inside && cluster.hosting_cluster.is_none() {
        let message = "the backups are inside a data directory and would be lost with it";
        sink.add_help(
            &codes::BACKUPS_WITH_DATA,
            &node.span,
            message,
            "use a directory on another disk",
        );
    }
}
