//! States the condition of a cluster, its API servers or a node in one sentence.

use quorate_domain::{
    base::{id::NodeName, text},
    cell::Cell,
    incident::backoff::Subject,
    node::verdict::NodeVerdict,
    rules::response::{Impact, RepairComponent},
    run::{event::Outcome, state::Run},
};

/// The condition of the part that an incident is about.
pub fn describe_subject(cell: &Cell, subject: &Subject) -> String {
    let about = cell.response(subject.response.as_str()).map(|response| response.about);
    cell.custom_alert_status(subject)
        .or_else(|| describe_alert_on_ready_node(cell, about, subject))
        .or_else(|| describe_due_upkeep(cell, subject))
        .unwrap_or_else(|| describe_part(cell, about, subject.node()))
}

/// Says why upkeep is due. The verdict would only say that all is well.
fn describe_due_upkeep(cell: &Cell, subject: &Subject) -> Option<String> {
    let response =
        cell.response(subject.response.as_str()).filter(|it| it.impact == Impact::Upkeep)?;
    let incident = cell.state.open_incident_for(subject).filter(|it| it.confirmed_at.is_some())?;
    let is_done = matches!(incident.runs.last(), Some((.., Some(Outcome::Succeeded))));
    (!is_done)
        .then(|| format!("{} needs upkeep. {}", cell.name(), text::sentence(&response.description)))
}

/// Names the firing alert of an open incident whose node is ready and has no problems.
fn describe_alert_on_ready_node(
    cell: &Cell,
    about: Option<RepairComponent>,
    subject: &Subject,
) -> Option<String> {
    let node = subject.node().filter(|_| about == Some(RepairComponent::Node))?;
    let state = cell.node(node)?;
    let is_ready = state.verdict == NodeVerdict::Ready && !cell.is_node_deleted(node);
    if !is_ready || !state.problems.is_empty() || cell.state.open_incident_for(subject).is_none() {
        return None;
    }
    let alerts = cell.signals.alerts_of(subject);
    let name = alerts.iter().find(|alert| alert.firing)?.labels.get("alertname");
    Some(format!("Alert {name} is firing for node {node} in {}, which is ready.", cell.name()))
}

/// The condition of the part that a run repairs.
pub fn describe_run_target(cell: &Cell, run: &Run) -> String {
    if let Some(incident) = run.incident.and_then(|id| cell.state.incidents.get(&id)) {
        return describe_subject(cell, &incident.subject);
    }
    let node = run.plan.nodes.keys().next().map(NodeName::as_str);
    let response = run.plan.manual_or_scheduled.as_ref().and_then(|order| order.response.as_ref());
    let about = response.and_then(|name| Some(cell.response(name.as_str())?.about));
    describe_part(cell, about.or(node.map(|_| RepairComponent::Node)), node)
}

fn describe_part(cell: &Cell, about: Option<RepairComponent>, node: Option<&str>) -> String {
    let cluster = cell.name();
    let seen = cell.last_kubernetes_observation();
    let nodes = seen.and_then(|seen| seen.nodes.as_ref());
    match (about, node) {
        (Some(RepairComponent::Node), Some(node)) if cell.is_node_deleted(node) => {
            format!("Node {node} in {cluster} was deleted: the API server does not list it.")
        }
        (Some(RepairComponent::Node), Some(node)) => {
            let state = nodes.and_then(|nodes| nodes.nodes.get(node));
            let problem =
                state.and_then(|state| cell.node_problem(&node.into(), state, state.since));
            match (problem, state.map(|state| (state.verdict, &state.why))) {
                (Some(problem), _) => problem.summary,
                (None, Some((NodeVerdict::Ready, _))) => {
                    format!("Node {node} in {cluster} is ready.")
                }
                (None, Some((NodeVerdict::Excluded, why))) => {
                    format!("Node {node} in {cluster} is excluded from repairs ({why}).")
                }
                (None, _) => format!("The state of node {node} in {cluster} is unknown."),
            }
        }
        (Some(RepairComponent::Api), _) => match seen.map(|seen| seen.servers.verdict.label()) {
            None | Some("unknown") => {
                format!("The state of the Kubernetes API of {cluster} is unknown.")
            }
            Some(verdict) => format!("The Kubernetes API of {cluster} is {verdict}."),
        },
        (Some(RepairComponent::Network | RepairComponent::Node), _) => {
            let Some(nodes) = nodes else {
                return format!("The state of the nodes in {cluster} is unknown.");
            };
            let ready = nodes.nodes.values().filter(|node| node.verdict == NodeVerdict::Ready);
            let (ready, all) = (ready.count(), nodes.nodes.len());
            let problems = match nodes.nodes.values().filter(|it| !it.problems.is_empty()).count() {
                0 => String::new(),
                count => format!(" There are problems on {}.", text::count(count, "node")),
            };
            format!("{ready} of {all} nodes in {cluster} are ready.{problems}")
        }
        (Some(RepairComponent::Host | RepairComponent::Custom), _) => {
            format!("An operator started this run in {cluster}.")
        }
        (Some(RepairComponent::Etcd) | None, _) => describe_etcd(cell),
    }
}

/// The condition of a cluster's etcd, or of its nodes if it has no etcd.
pub fn describe_etcd(cell: &Cell) -> String {
    let cluster = cell.name();
    if !cell.inventory().has_etcd() && !cell.setup.is_removed_from_inventory {
        return match cell.last_kubernetes_observation() {
            _ if cell.inventory().kubernetes.is_none() => {
                format!("{cluster} has no etcd or Kubernetes to probe.")
            }
            Some(seen) if seen.servers.is_answering() => {
                describe_part(cell, Some(RepairComponent::Network), None)
            }
            Some(_) | None => describe_part(cell, Some(RepairComponent::Api), None),
        };
    }
    let Some(judgement) = cell.last_observation().map(|look| &look.judgement) else {
        return format!("etcd in {cluster} has not been probed yet.");
    };
    if let Some(summary) = cell.describe_etcd_failure() {
        return summary;
    }
    let is_down =
        |name: &&_| judgement.members.get(*name).is_some_and(|it| it.alive == Some(false));
    let down: Vec<_> = judgement.voters.iter().filter(is_down).collect();
    let alarms = judgement.alarms.iter().flatten().map(|alarm| format!("alarm {alarm}"));
    let down = (!down.is_empty()).then(|| {
        format!("{} of {} members down: {}", down.len(), judgement.voters.len(), text::list(&down))
    });
    let details: Vec<String> = down.into_iter().chain(alarms).collect();
    let details =
        if details.is_empty() { String::new() } else { format!(" ({})", details.join(", ")) };
    let outside = cell.non_voting_members();
    if judgement.is_healthy() && !outside.is_empty() {
        let (voters, verb) =
            (judgement.voters.len(), if outside.len() == 1 { "is" } else { "are" });
        return format!(
            "etcd in {cluster} has quorum with {voters} voters, but {} {verb} not among them.",
            text::list(outside)
        );
    }
    let condition = match judgement.quorum.label() {
        "healthy" => "is healthy",
        "degraded" => "has quorum but is degraded",
        "single" => "has a single voter",
        _ => return format!("The state of etcd in {cluster} is unknown{details}."),
    };
    format!("etcd in {cluster} {condition}{details}.")
}
