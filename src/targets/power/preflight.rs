//! The `doctor` checks of power controllers. They never change a power state.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use tokio::{
    sync::Semaphore,
    time::{Instant, timeout, timeout_at},
};

use super::controller::{Controller, STATUS_TIMEOUT};
use crate::host::identity::read_identity;
use quorate_domain::{
    base::{id::HostName, text},
    etcd::health::preflight::{Capability, Finding},
    host::power::{HostIdentity, MappingCheck, PowerReading, PowerState},
    inventory::{Cluster, power::Power},
    node::{
        discovered,
        evidence::{Node, Nodes},
    },
};

/// The most controllers that are read at once.
const CONCURRENT_CHECKS_MAX: usize = 16;
/// The most hosts that one finding names.
const NAMED_HOSTS_MAX: usize = 5;
/// How much longer than the probe timeout a controller may take.
const CONTROLLER_MARGIN: Duration = Duration::from_secs(5);

/// A host with power control.
struct PoweredHost {
    name: HostName,
    power: Power,
    provider_id: Option<String>,
    /// The node, if the host comes from the template.
    node: Option<Arc<Node>>,
    /// Whether the node with the host's name is in service, so that its machine must be on.
    is_in_service: bool,
}

/// The hosts that have each controller entry.
type HostsByEntry<'a> = BTreeMap<String, Vec<&'a HostName>>;

/// Checks the controllers of all listed hosts, and of the `nodes` that get theirs from the template.
pub(crate) async fn check_controllers(cluster: &Cluster, nodes: Option<&Nodes>) -> Vec<Finding> {
    let listed = listed_hosts(cluster, nodes);
    let (discovered, unpowered) = nodes.map_or_default(|nodes| discovered_hosts(cluster, nodes));
    let mut by_entry = HostsByEntry::new();
    for host in listed.iter().chain(&discovered) {
        by_entry.entry(host.power.controller_and_machine()).or_default().push(&host.name);
    }
    let (mut findings, mut of_nodes) = review_template(cluster, &discovered, &unpowered, &by_entry);
    // A large cluster has more controllers than one round can read, so each round takes them in another order.
    let order = RandomState::new();
    of_nodes.sort_by_cached_key(|host| order.hash_one(host.name.as_str()));

    // Hung controllers must not make the whole preflight miss its deadline, which is over four probe timeouts.
    let until = Instant::now() + cluster.probe_timeout * 2 + CONTROLLER_MARGIN * 2;
    let permits = Semaphore::new(CONCURRENT_CHECKS_MAX);
    let mut checks = Vec::new();
    for host in listed.iter().chain(of_nodes) {
        let (permits, problem) = (&permits, configuration_problem(cluster, host, &by_entry));
        checks.push(async move {
            let check = async {
                let _permit = permits.acquire().await;
                describe_reading(host, &read_controller(cluster, host).await)
            };
            let result = match problem {
                Some(problem) => Err(problem),
                None => match timeout_at(until, check).await {
                    Ok(result) => result,
                    Err(_) if host.node.is_some() => return None,
                    Err(_) => {
                        Err("the controller was not checked in time, because others are slow"
                            .into())
                    }
                },
            };
            Some(Finding::new(Capability::Power, &host.name, result))
        });
    }
    let mut checked = join_all(checks).await;
    checked[listed.len()..]
        .sort_by(|a, b| a.as_ref().map(|it| &it.target).cmp(&b.as_ref().map(|it| &it.target)));
    let skipped = checked.iter().filter(|one| one.is_none()).count();
    findings.extend(checked.into_iter().flatten());
    if skipped > 0 {
        let text = format!(
            "{} did not fit into this round. Each round takes the nodes in another order",
            text::count(skipped, "controller")
        );
        findings.push(Finding::new(Capability::Power, &cluster.name, Ok(text)));
    }
    findings
}

/// A cordoned node does not count: it stays ready for almost a minute after its machine was switched off.
fn is_in_service(node: &Node) -> bool {
    !node.cordoned && node.ready.as_ref().is_some_and(|condition| condition.is_true == Some(true))
}

fn listed_hosts(cluster: &Cluster, nodes: Option<&Nodes>) -> Vec<PoweredHost> {
    let powered = cluster.hosts.iter().filter_map(|(name, host)| {
        let (power, provider_id) = (host.power.as_deref()?.clone(), host.provider_id.clone());
        let is_in_service =
            nodes.and_then(|all| all.get(name.as_str())).is_some_and(|node| is_in_service(node));
        Some(PoweredHost { name: name.clone(), power, provider_id, node: None, is_in_service })
    });
    powered.collect()
}

/// The nodes to which the template applies: those for which it yields power control, and the names of the others
/// that should have it.
fn discovered_hosts(cluster: &Cluster, nodes: &Nodes) -> (Vec<PoweredHost>, Vec<HostName>) {
    let (mut powered, mut unpowered) = (Vec::new(), Vec::new());
    for (name, node) in nodes.iter().filter(|(_, node)| !discovered::declares_no_controller(node)) {
        let Some(host) = discovered::host_from_template(cluster, name.as_str(), node) else {
            continue;
        };
        let name = HostName::from(name.as_str());
        let Some(power) = host.power else {
            unpowered.push(name);
            continue;
        };
        let provider_id = node.provider_id.as_deref().map(str::to_owned);
        powered.push(PoweredHost {
            name,
            power: *power,
            provider_id,
            node: Some(node.clone()),
            is_in_service: is_in_service(node),
        });
    }
    (powered, unpowered)
}

/// The findings about the template as a whole, and the nodes whose controllers are to be read.
fn review_template<'a>(
    cluster: &Cluster,
    discovered: &'a [PoweredHost],
    unpowered: &[HostName],
    by_entry: &HostsByEntry<'_>,
) -> (Vec<Finding>, Vec<&'a PoweredHost>) {
    let (shared, distinct): (Vec<&PoweredHost>, Vec<&PoweredHost>) =
        discovered.iter().partition(|host| !hosts_sharing_entry(host, by_entry).is_empty());
    let mut problems = Vec::new();
    if let Some(first) = unpowered.first() {
        problems.push(format!(
            "`kubernetes.nodes.power` yields no controller for {}, because a value for a placeholder is missing or is \
             not a plain name. Check `spec.providerID` there, or add the node to `kubernetes.nodes.power.nodes`. If it \
             has no controller, run `kubectl label node {first} {}=false`",
            name_some(unpowered.iter()),
            discovered::POWER_LABEL
        ));
    }
    if !shared.is_empty() {
        problems.push(format!(
            "quorate never switches off {}, because another host has the same controller entry. Use a placeholder in \
             `kubernetes.nodes.power` that differs for each node",
            name_some(shared.iter().map(|host| &host.name))
        ));
    }
    let finding = |problem| Finding::new(Capability::Power, &cluster.name, Err(problem));
    (problems.into_iter().map(finding).collect(), distinct)
}

/// All hosts with this host's controller entry, or none if it is the only one.
fn hosts_sharing_entry<'a>(
    host: &PoweredHost,
    by_entry: &'a HostsByEntry<'_>,
) -> &'a [&'a HostName] {
    match by_entry.get(&host.power.controller_and_machine()) {
        Some(all) if all.len() > 1 => all.as_slice(),
        Some(_) | None => &[],
    }
}

fn name_some<'a>(hosts: impl ExactSizeIterator<Item = &'a HostName>) -> String {
    let unnamed = hosts.len().saturating_sub(NAMED_HOSTS_MAX);
    let named = hosts.take(NAMED_HOSTS_MAX).map(ToString::to_string);
    text::list(named.chain((unnamed > 0).then(|| format!("{unnamed} more"))))
}

/// Why quorate would refuse to switch the host off, whatever its controller reports.
fn configuration_problem(
    cluster: &Cluster,
    host: &PoweredHost,
    by_entry: &HostsByEntry<'_>,
) -> Option<String> {
    let sharing = hosts_sharing_entry(host, by_entry);
    if !sharing.is_empty() {
        return Some(format!(
            "{} have the same controller entry, {}, so quorate switches none of them off. Correct their `power`",
            name_some(sharing.iter().copied()),
            host.power.controller_and_machine()
        ));
    }
    let has_member = cluster.etcd.members.iter().any(|member| member.host == host.name);
    (has_member && host.power.may_erase_disks()).then(|| {
        "the host runs an etcd member, and stopping a cloud instance erases its local disks, so quorate never switches \
         it off. If its disks are persistent, set `persistent_disks: true` in its `power`"
            .to_owned()
    })
}

/// Reads the controller, and then asks a listed host for its identity.
async fn read_controller(cluster: &Cluster, host: &PoweredHost) -> PowerReading {
    let limit = STATUS_TIMEOUT.min(cluster.probe_timeout + CONTROLLER_MARGIN);
    let controller = Controller::new(&host.name, &host.power).status(limit).await;
    let identity = if host.node.is_none() && controller.is_ok() {
        let identity = Box::pin(read_identity(cluster, &host.name));
        timeout(cluster.probe_timeout, identity).await.ok().and_then(Result::ok)
    } else {
        None
    };
    PowerReading { controller: controller.map_err(|failure| failure.message), host: identity }
}

fn describe_reading(host: &PoweredHost, reading: &PowerReading) -> Result<String, String> {
    let status = reading.controller.clone()?;
    let entry = host.power.controller_and_machine();
    if host.is_in_service && status.state == PowerState::Off {
        return Err(format!(
            "{entry} may belong to another machine: it reports its machine as off, but the node is ready. Correct the \
             host's `power`"
        ));
    }
    // A node keeps its system UUID while its machine is off, so having one does not show that the machine runs.
    let mapping = match &host.node {
        Some(node) => Some(
            HostIdentity { system_uuid: node.system_uuid, machine_id: None }
                .compare(status.system_uuid),
        ),
        None => reading.check_mapping(),
    };
    let names_instance =
        host.provider_id.as_deref().is_some_and(|id| host.power.targets_instance(id));
    let identity = match mapping {
        Some(MappingCheck::Mismatched { why }) => {
            return Err(format!(
                "{entry} may belong to another machine: {why}. Correct the host's `power`"
            ));
        }
        Some(MappingCheck::Matched { .. }) => "The system UUID matches",
        Some(MappingCheck::Unidentified) if names_instance => "The provider ID matches",
        Some(MappingCheck::Unidentified) | None if host.power.is_verified => {
            "The mapping is declared as verified"
        }
        Some(MappingCheck::Unidentified) => {
            "Nothing identifies the machine, so fencing needs approval unless you check the mapping and set \
             `verified: true`"
        }
        None if reading.host.is_some() => "Its identity is checked once the state has settled",
        None => "Its identity was not checked, because the host did not report it",
    };
    Ok(format!("{entry} reports the machine as {}. {identity}", status.state.label()))
}
