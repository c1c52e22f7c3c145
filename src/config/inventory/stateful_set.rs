//! Reads which `StatefulSet` runs the members.

use std::{collections::BTreeSet, sync::Arc};

use quorate_domain::{
    inventory::{Cluster, Member, Service, StatefulSet},
    rules::{
        codes,
        form::ValueSchema,
        keys::{
            Keys as _,
            forms::{Parsed, parsed},
            keys,
        },
        yaml::{
            Node,
            read::{DiagnosticSink, first_line_span, text},
        },
    },
};

const DNS_LABEL: Parsed<String> = parsed(
    ValueSchema::Text("a Kubernetes name", Some("^[a-z0-9]([a-z0-9-]*[a-z0-9])?$")),
    read_dns_label,
);

keys! {
    pub(super) struct StatefulSetKeys {
        /// The StatefulSet's namespace.
        namespace: Option<String> = required(DNS_LABEL);
        /// The StatefulSet's name.
        name: Option<String> = required(DNS_LABEL);
        /// The container that runs etcd. Defaults to the first container.
        container: Option<String> = optional(DNS_LABEL);
        /// The quorate image for the helper pods that access the members' volumes.
        agent_image: Option<String> = required(TEXT);
    }
}

pub(super) fn read(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<StatefulSet> {
    let StatefulSetKeys { namespace, name, container, agent_image } =
        StatefulSetKeys::read(node, sink)?;
    Some(StatefulSet { namespace: namespace?, name: name?, container, agent_image: agent_image? })
}

/// Reads and validates a Kubernetes name, which becomes part of API paths.
fn read_dns_label(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<String> {
    let got = text(node, sink)?;
    let is_fit = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if got.is_empty() || !got.chars().all(is_fit) || got.starts_with('-') || got.ends_with('-') {
        let message = format!("{got:?} is not a valid Kubernetes name");
        sink.add_help(
            &codes::BAD_NAME,
            &node.span,
            message,
            "use lowercase letters, digits and `-`",
        );
        return None;
    }
    Some(got.to_owned())
}

/// Checks that all members belong to the same `StatefulSet` and are named after its pods.
pub(in crate::config) fn check_members_are_pods(
    members: &[Member],
    listed: &Node,
    sink: &mut DiagnosticSink<'_>,
) {
    let Some(Service::StatefulSet(set)) = members.first().map(|one| &one.service) else { return };
    let is_pod = |member: &Member| {
        member.service == members[0].service && set.ordinal(member.name.as_str()).is_some()
    };
    if let Some(other) = members.iter().find(|member| !is_pod(member)) {
        let message = format!("{} is not a pod of the StatefulSet {}", other.name, set.name);
        let help = format!("name each member after its pod, starting with {}-0", set.name);
        sink.add_help(&codes::BAD_NAME, &first_line_span(sink.text(), &listed.span), message, help);
    }
}

/// Lists all etcd `StatefulSet`s in each entry that has a Kubernetes API, so that its actions can refuse to change them.
pub(in crate::config) fn share_managed_sets(clusters: &mut [Arc<Cluster>]) {
    let sets = clusters.iter().filter_map(|cluster| cluster.etcd.stateful_set());
    let sets: BTreeSet<_> = sets.map(|set| (set.namespace.clone(), set.name.clone())).collect();
    if sets.is_empty() {
        return;
    }
    let sets = Arc::new(sets);
    for cluster in clusters {
        if cluster.kubernetes.is_some() || cluster.hosting_cluster.is_some() {
            Arc::make_mut(cluster).etcd_stateful_sets = Some(Arc::clone(&sets));
        }
    }
}
