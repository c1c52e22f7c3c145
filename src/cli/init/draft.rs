//! Arranges what was detected into cluster entries and hosts.

use std::path::PathBuf;

use super::InitArgs;
use quorate_domain::{
    base::{id::is_name, text::count},
    inventory::{Service, StatefulSet},
};
use quorate_targets::detect::{ApiObjects, DetectedMember, DetectedMembership};

/// Leaves room for a suffix within the 63 characters of a name.
const NAME_MAX: usize = 56;

pub(super) struct ConfigDraft {
    /// The kubeconfig file and context.
    pub(super) kubeconfig: Option<(PathBuf, String)>,
    /// The cluster entries to write: first the cluster that `init` was pointed at, which is left out with
    /// `--statefulset`, then one for each etcd `StatefulSet` found in it.
    pub(super) entries: Vec<DraftCluster>,
    pub(super) warnings: Vec<String>,
}

pub(super) struct DraftCluster {
    pub(super) name: String,
    pub(super) members: Vec<DetectedMember>,
    pub(super) hosts: Vec<DraftHost>,
    /// The client URLs, if the entry has them instead of members and hosts.
    pub(super) endpoints: Vec<String>,
}

pub(super) struct DraftHost {
    pub(super) name: String,
    pub(super) address: String,
    pub(super) is_local: bool,
    pub(super) is_control_plane: bool,
}

impl ConfigDraft {
    pub(super) fn new(
        args: &InitArgs,
        kubeconfig: Option<(PathBuf, String)>,
        api: ApiObjects,
        membership: Option<DetectedMembership>,
        urls: &[String],
    ) -> Self {
        let ApiObjects { control_planes, static_pods, stateful_sets, mut warnings } = api;
        let mut members = static_pods;
        if let Some(listed) = membership {
            warnings.extend(listed.warnings);
            let as_pod = |one: DetectedMember| {
                members.iter().find(|pod| pod.peer == one.peer).cloned().unwrap_or(one)
            };
            members = listed.members.into_iter().map(as_pod).collect();
        }
        if members.is_empty() && !control_planes.is_empty() {
            let text = "The cluster has control plane nodes, but its etcd is not visible in the API. Add --endpoints to include it.";
            warnings.push(text.into());
        }
        let mut entries = Vec::new();
        if args.statefulset.is_none() {
            let name = kubeconfig.as_ref().map_or("etcd", |(_, context)| context);
            let name = args.name.clone().unwrap_or_else(|| cluster_name_from_context(name));
            let has_host_access = !args.endpoints_only
                && (args.has_ssh() || members.iter().all(DetectedMember::is_local));
            let endpoints = if has_host_access { Vec::new() } else { urls.to_vec() };
            let has_hosts = endpoints.is_empty() && !members.is_empty();
            let hosts = if has_hosts { draft_hosts(&members, control_planes) } else { Vec::new() };
            entries.push(DraftCluster { name, members, hosts, endpoints });
        }
        for members in stateful_sets {
            let entry = DraftCluster {
                name: String::new(),
                members,
                hosts: Vec::new(),
                endpoints: Vec::new(),
            };
            let Some(set) = entry.stateful_set() else { continue };
            let given = args.name.clone().filter(|_| entries.is_empty());
            let name = given.unwrap_or_else(|| {
                cluster_name_from_context(&format!("{}-{}", set.namespace, set.name))
            });
            let name = unique_name(name, |name| entries.iter().any(|other| other.name == name));
            entries.push(DraftCluster { name, ..entry });
        }
        Self { kubeconfig, entries, warnings }
    }

    /// Matchers that give each alert to at most one entry. A single entry needs none.
    pub(super) fn alert_matchers(&self, entry: &DraftCluster) -> Option<String> {
        if self.entries.len() == 1 {
            return None;
        }
        let sets = self.entries.iter().filter_map(DraftCluster::stateful_set);
        let mut namespaces: Vec<&str> = sets.map(|set| set.namespace.as_str()).collect();
        let Some(StatefulSet { namespace, name, .. }) = entry.stateful_set() else {
            namespaces.dedup();
            // The Kubernetes cluster gets the alerts from outside the namespaces of its etcd `StatefulSet`s. If
            // kube-state-metrics runs in one of those, node alerts carry that namespace and are excluded too. The user
            // therefore has to confirm the matcher.
            return Some(format!(r#"{{namespace!~"{}"}}"#, namespaces.join("|")));
        };
        Some(match namespaces.iter().filter(|other| *other == namespace).count() {
            1 => format!(r#"{{namespace="{namespace}"}}"#),
            _ => format!(r#"{{namespace="{namespace}", job="{name}"}}"#),
        })
    }
}

impl DraftCluster {
    pub(super) fn stateful_set(&self) -> Option<&StatefulSet> {
        match &self.members.first()?.confirmed.service {
            Some(Service::StatefulSet(set)) => Some(set),
            _ => None,
        }
    }

    pub(super) fn host_of(&self, member: &DetectedMember) -> Option<&DraftHost> {
        let by_address = self.hosts.iter().find(|host| host.address == member.address());
        by_address.or_else(|| self.hosts.iter().find(|host| host.name == member.name))
    }

    /// Whether some members run on the same machine.
    pub(super) fn has_shared_host(&self) -> bool {
        let hosts = self.members.iter().filter_map(|member| self.host_of(member));
        let mut machines = hosts.map(|host| (!host.is_local).then_some(&host.name));
        let mut seen = std::collections::BTreeSet::new();
        machines.any(|machine| !seen.insert(machine))
    }

    pub(super) fn summary(&self) -> String {
        let members = count(self.members.len(), "etcd member");
        match self.stateful_set() {
            Some(set) => format!("{members} in the StatefulSet {}/{}", set.namespace, set.name),
            None if self.members.is_empty() => "Kubernetes without etcd access".into(),
            None if !self.endpoints.is_empty() => {
                format!("{members}, without access to their hosts")
            }
            None => format!("{members} and {}", count(self.hosts.len(), "host")),
        }
    }
}

fn draft_hosts(
    members: &[DetectedMember],
    control_planes: Vec<(String, String)>,
) -> Vec<DraftHost> {
    let mut hosts: Vec<DraftHost> = Vec::new();
    for (name, address) in control_planes {
        let name = if is_name(&name) { name } else { format!("control-plane-{}", hosts.len() + 1) };
        hosts.push(DraftHost { name, address, is_local: false, is_control_plane: true });
    }
    for member in members {
        let (address, is_local) = (member.address().to_owned(), member.is_local());
        let known = hosts.iter_mut().find(|it| it.address == address || it.name == member.name);
        if let Some(host) = known {
            host.is_local = is_local;
            continue;
        }
        let is_shared = members.iter().filter(|other| other.address() == address).count() > 1;
        let name = if is_shared { "host".to_owned() } else { member.name.clone() };
        let name = unique_name(name, |name| hosts.iter().any(|host| host.name == name));
        hosts.push(DraftHost { name, address, is_local, is_control_plane: false });
    }
    hosts
}

/// Makes a name from a context such as `admin@prod` or `arn:aws:eks:eu-west-1:1:cluster/prod`.
fn cluster_name_from_context(text: &str) -> String {
    let last = text.rsplit(['/', '@']).next().unwrap_or(text).to_ascii_lowercase();
    let mut name = last.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    if !name.starts_with(|c: char| c.is_ascii_lowercase()) {
        name.insert_str(0, "cluster-");
    }
    name.truncate(NAME_MAX);
    name
}

fn unique_name(name: String, is_taken: impl Fn(&str) -> bool) -> String {
    if !is_taken(&name) {
        return name;
    }
    (2..u16::MAX).map(|n| format!("{name}-{n}")).find(|name| !is_taken(name)).unwrap_or(name)
}
