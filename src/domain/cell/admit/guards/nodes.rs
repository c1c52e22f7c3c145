//! Guards for node repairs: other controllers at work, and limits on unavailable nodes.
//!
//! An unknown reading also holds back the repair. A manual or retried run shows the limits in its approval request, and
//! the approver decides.

use std::sync::Arc;

use crate::{
    api_server::verdict::Judgement as Servers,
    base::{
        id::{HostName, MemberName},
        text,
    },
    cell::{
        Cell, KubernetesObservation,
        admit::guard::{Guard, NodeCheck},
    },
    host::voters::Place,
    incident::{Incident, reason::Reason},
    journal::disruptions::Disruptions,
    node::verdict::{Judgement, NodeState, NodeVerdict},
    rules::response::{MaxUnhealthy, NodeLimit, RepairComponent},
    run::reasons::NodeObjection,
};

/// The guards for repairing one node. If `approver_decides` is true, omits the guards that are left to the operator who
/// approves the run.
pub(in crate::cell) fn node_repair_guards(
    cell: &Cell,
    name: &str,
    max_unhealthy: MaxUnhealthy,
    approver_decides: bool,
) -> Vec<Guard> {
    let node = cell.node(name);
    let mut guards =
        vec![etcd_health_guard(cell), Guard::NotExcluded(node.map_or(Ok(()), check_not_excluded))];
    if !approver_decides {
        let is_claimed =
            |node: &&NodeState| !node.problems.is_empty() && node.is_claimed_by_others();
        let claimed_message = "The node is cordoned, or another controller is working on it.";
        guards
            .extend(node.filter(is_claimed).map(|_| {
                Guard::NotExcluded(Err((NodeObjection::Claimed, claimed_message.into())))
            }));
        let observation = cell.last_kubernetes_observation();
        guards.push(Guard::Unhealthy(check_unhealthy_limits(
            observation,
            node,
            max_unhealthy,
            &cell.state.disruptions,
        )));
        let (servers, leaving_hosts) = (
            observation.map(|observation| &observation.servers).zip(node),
            departing_hosts(observation, node),
        );
        let other_server_check = servers
            .map_or(Ok(()), |(all, node)| check_other_server_ready(all, node, &leaving_hosts));
        guards.push(Guard::ControlPlane(other_server_check));
        guards.push(Guard::Voter(
            node.map_or(Ok(()), |node| check_quorum_without_node(cell, node, &leaving_hosts)),
        ));
    }
    guards
}

impl Cell {
    /// Whether an incident needs an operator because too many nodes are unhealthy.
    pub fn is_held_by_unhealthy_limit(&self, incident: &Incident) -> bool {
        let (subject, reason) =
            (&incident.subject, incident.decision.as_ref().and_then(|it| it.reason.as_deref()));
        let response =
            self.response(subject.response.as_str()).filter(|it| it.about == RepairComponent::Node);
        reason == Some(Reason::Budget.label())
            && response.zip(subject.node()).is_some_and(|(response, node)| {
                let max_unhealthy = response.guards.max_unhealthy_nodes;
                check_unhealthy_limits(
                    self.last_kubernetes_observation(),
                    self.node(node),
                    max_unhealthy,
                    &self.state.disruptions,
                )
                .is_err()
            })
    }
}

/// Blocks Kubernetes repairs while etcd may have no quorum or refuses writes, even before an alert says so.
pub(in crate::cell) fn etcd_health_guard(cell: &Cell) -> Guard {
    let probe =
        cell.last_observation().filter(|probe| probe.judgement.is_quorum_absent_or_unknown());
    Guard::Etcd(probe.map_or(cell.write_refusal_reason().map_or(Ok(()), Err), |probe| {
        let judgement = &probe.judgement;
        Err(format!(
            "etcd must recover first. Its verdict is {}: {}.",
            judgement.quorum, judgement.reason
        ))
    }))
}

fn check_not_excluded(node: &NodeState) -> NodeCheck {
    match node.verdict {
        NodeVerdict::Excluded => Err((
            NodeObjection::Excluded { by: node.why.to_string() },
            format!("The node is excluded from repairs: {}.", node.why),
        )),
        NodeVerdict::Ready
        | NodeVerdict::NotReady
        | NodeVerdict::Unreachable
        | NodeVerdict::Unknown => Ok(()),
    }
}

/// Checks the `max_unhealthy_nodes` limits. A node whose state is unknown counts as unhealthy, and so does one that
/// quorate has taken out of service.
fn check_unhealthy_limits(
    observation: Option<&KubernetesObservation>,
    node: Option<&NodeState>,
    max_unhealthy: MaxUnhealthy,
    disruptions: &Disruptions,
) -> Result<(), String> {
    let Some(observation) = observation else {
        return Err("The nodes have not been probed yet.".into());
    };
    if !observation.servers.is_answering() {
        return Err(format!(
            "No node is repaired while the API server is unavailable, because the result could not be checked: {}.",
            observation.servers.reason
        ));
    }
    let Some(nodes) = &observation.nodes else {
        return Err("The nodes have not been read yet.".into());
    };
    check_group_unhealthy_limit(
        (nodes, disruptions),
        "the cluster",
        max_unhealthy.cluster,
        |_| true,
    )?;
    match node.and_then(|node| node.node.zone.as_ref()) {
        Some(zone) => check_group_unhealthy_limit(
            (nodes, disruptions),
            &format!("zone {zone}"),
            max_unhealthy.zone,
            |other| other.node.zone.as_ref() == Some(zone),
        ),
        None => Ok(()),
    }
}

fn check_group_unhealthy_limit(
    (nodes, disruptions): (&Judgement, &Disruptions),
    group: &str,
    max_unhealthy: Option<NodeLimit>,
    is_in_group: impl Fn(&NodeState) -> bool,
) -> Result<(), String> {
    let Some(max_unhealthy) = max_unhealthy else { return Ok(()) };
    let (mut total, mut unhealthy, mut unknown) = (0, 0, 0);
    for (name, node) in nodes.nodes.iter().filter(|(_, node)| is_in_group(node)) {
        let is_disrupted = disruptions.nodes.contains_key(name);
        if is_disrupted || node.verdict != NodeVerdict::Excluded {
            total += 1;
            unhealthy += usize::from(is_disrupted || node.verdict != NodeVerdict::Ready);
            unknown += usize::from(!is_disrupted && node.verdict == NodeVerdict::Unknown);
        }
    }
    let max_unhealthy = max_unhealthy.limit_for_total(total);
    if unhealthy <= max_unhealthy {
        return Ok(());
    }
    let shared_cause = nodes
        .shared_cause
        .as_ref()
        .map_or(String::new(), |why| format!(" {}", text::sentence(why)));
    let unhealthy = unhealthy - unknown;
    let unknown = if unknown > 0 { format!(" and {unknown} are unknown") } else { String::new() };
    Err(format!(
        "{unhealthy} of {total} nodes in {group} are unhealthy{unknown}, more than the {max_unhealthy} that `max_unhealthy_nodes` allows. Look \
         for a shared cause first, such as the network plugin, a load balancer or a rollout.{shared_cause}"
    ))
}

/// The hosts that may be about to go away. Their etcd members and API servers must not count as redundancy for the
/// repair of another node.
///
/// These are the hosts of nodes that are cordoned, under maintenance or being deleted, even if healthy. A control plane
/// host without a node is included too, since a node can be deleted before its machine. That applies only if
/// `repaired_node` runs an API server, which shows that control plane hosts register as nodes.
fn departing_hosts<'s>(
    observation: Option<&'s KubernetesObservation>,
    repaired_node: Option<&NodeState>,
) -> Vec<&'s HostName> {
    let Some(observation) = observation else { return Vec::new() };
    let nodes = observation.nodes.iter().flat_map(|all| all.nodes.values());
    let handled_externally = nodes
        .clone()
        .filter(|node| node.is_handled_externally())
        .filter_map(|node| node.host.as_ref());
    let control_planes_are_nodes = repaired_node
        .is_some_and(|repaired_node| has_api_server(&observation.servers, repaired_node));
    let has_node = |host: &HostName| nodes.clone().any(|node| node.host.as_ref() == Some(host));
    let control_plane_hosts =
        observation.servers.servers.iter().filter_map(|server| server.host.as_ref());
    handled_externally
        .chain(control_plane_hosts.filter(|host| control_planes_are_nodes && !has_node(host)))
        .collect()
}

/// Whether the inventory has an API server on a node's host. The control plane label is not enough, because only some
/// installers set it.
fn has_api_server(servers: &Servers, node: &NodeState) -> bool {
    node.host.is_some() && servers.servers.iter().any(|server| server.host == node.host)
}

/// Checks that another API server stays ready without this node.
fn check_other_server_ready(
    servers: &Servers,
    node: &NodeState,
    leaving_hosts: &[&HostName],
) -> NodeCheck {
    if !node.node.control_plane && !has_api_server(servers, node) {
        return Ok(());
    }
    let is_own = |host: &HostName| node.host.as_ref() == Some(host);
    let known =
        || servers.servers.iter().filter_map(|server| Some((server.host.as_ref()?, server)));
    let others = known().filter(|(host, _)| !is_own(host));
    let mut staying = others.clone().filter(|(host, _)| !leaving_hosts.contains(host));
    if staying.any(|(_, server)| server.status.is_ready() == Some(true)) {
        return Ok(());
    }
    let why = |host| {
        if leaving_hosts.contains(&host) {
            ", and its node is under maintenance, deleted, or not matched to that host"
        } else {
            ""
        }
    };
    let others: Vec<String> =
        others.map(|(host, server)| format!("{host}: {}{}", server.why, why(host))).collect();
    Err(if others.is_empty() {
        let text = "This is a control plane node, and quorate knows of no other. Set `control_plane: true` on the other \
            control plane hosts in the inventory. If this is the only one, start the repair with `quorate run`.";
        (NodeObjection::OnlyControlPlane, text.into())
    } else {
        let text = format!(
            "This is a control plane node, and no other API server is ready ({}). Bring another one back first.",
            others.join("; ")
        );
        (NodeObjection::NoOtherApiServer, text)
    })
}

/// Checks that etcd keeps its quorum without the voters on the node's machine.
fn check_quorum_without_node(
    cell: &Cell,
    node: &NodeState,
    leaving_hosts: &[&HostName],
) -> NodeCheck {
    let (machines, place) = (cell.machines(), Place::of_node(node));
    if node.host.is_none() && node.node.control_plane && !cell.inventory().etcd.members.is_empty() {
        let text = "This control plane node may run an etcd voter, but its host is unknown. Set that host's `address` \
            in the inventory.";
        return Err((NodeObjection::UnknownHost, text.into()));
    }
    let judgement = cell.last_observation().map(|probe| &probe.judgement);
    let Some(judgement) = judgement.filter(|it| !it.voters.is_empty()) else {
        if !machines.runs_etcd(place) {
            return Ok(());
        }
        let text = "The node runs etcd, and quorate has not read the list of voters. Run `quorate doctor` to see why, \
            or add an `etcd` section to the cluster's entry.";
        return Err((NodeObjection::UnknownVoters, text.into()));
    };
    let node_voters = machines.voters_at(place, judgement);
    let is_alive = |name: &MemberName| judgement.members.get(name).and_then(|member| member.alive);
    let needed = node_voters.names.iter().filter(|name| is_alive(name) != Some(false));
    let needed: Vec<MemberName> = needed.map(|&name| name.clone()).collect();
    if needed.is_empty() {
        return Ok(());
    }
    let nodes = machines.nodes.into_iter().flat_map(|all| all.nodes.values());
    let handled_externally = nodes
        .filter(|other| other.is_handled_externally() && !Arc::ptr_eq(&other.node, &node.node));
    let leaving_hosts = leaving_hosts.iter().filter(|host| Some(**host) != node.host.as_ref());
    let departing = handled_externally
        .map(Place::of_node)
        .chain(leaving_hosts.map(|host| machines.place_of(host.as_str())));
    let leaving_voters: Vec<_> =
        departing.flat_map(|it| machines.voters_at(it, judgement).names).collect();
    // A departing node may be assumed to run the same voter as this one, and then runs another.
    let is_counted_twice =
        node_voters.is_assumed && node_voters.names.iter().any(|it| leaving_voters.contains(it));
    let stays =
        |name: &MemberName| !node_voters.names.contains(&name) && !leaving_voters.contains(&name);
    let live = judgement.voters.iter().filter(|it| is_alive(it) == Some(true) && stays(it)).count();
    let (live, all) = (live.saturating_sub(is_counted_twice.into()), judgement.voters.len());
    if live > all / 2 {
        return Ok(());
    }
    let voters_clause = match (&node.host, node_voters.is_assumed) {
        (_, true) => "The node may run a voter".to_owned(),
        (Some(host), false) => format!("The node's host {host} runs {}", text::list(&needed)),
        (None, false) => format!("The node runs {}", text::list(&needed)),
    };
    let text = format!(
        "{voters_clause}, which etcd needs for quorum. Only {live} of {all} voters would stay alive on other hosts (excluding \
         nodes that are cordoned, under maintenance or deleted). Bring another voter back first."
    );
    Err((NodeObjection::NeededVoters { needed, staying: live, voters: all }, text))
}

#[cfg(test)]
mod tests;
