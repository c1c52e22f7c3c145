//! The variables `nodes` and `api`. While the API server is unresponsive, all node fields that can change are omitted.

use strum::VariantNames;

use super::{
    derived,
    record::{list, map, records},
};
use crate::{
    api_server::verdict::{ApiServerStatus, ApiServerVerdict, Judgement as Servers},
    base::id::HostName,
    node::{
        conditions::{NodeCondition, Remedy},
        labels::NodeLabels,
        verdict::{Judgement as Nodes, NodeState, NodeVerdict},
    },
    rules::expr::Value,
};

records! {
    NODE = fn node_value(state: &NodeState, api_answered: bool, has_verdict: bool) {
        /// The verdict on the node.
        verdict: Word(NodeVerdict::VARIANTS) => has_verdict.then(|| state.verdict.label());
        /// Whether the verdict is `ready`.
        ready: Bool => has_verdict.then_some(state.verdict == NodeVerdict::Ready);
        /// When the current verdict was first seen.
        since: Time => has_verdict.then_some(state.since);
        /// When the node was last seen to recover.
        recovered_at: Time => state.recovered_at;
        /// Whether the kubelet reports that the container runtime is down.
        runtime_down: Bool => has_verdict.then(|| state.is_runtime_down());
        /// The pods that cannot move while the node is unreachable, as `namespace/name`. Known only while the node has
        /// an open incident.
        stuck_pods: List(&Str) => state.stuck_pods.as_deref().map(list);
        /// Whether the node's lease is being renewed.
        lease_fresh: Bool => state.lease_fresh;
        /// The time since which the node's lease has been renewed at least twice.
        renewed_twice_since: Time => state.renewed_twice_since;
        conditions: Map(&Record(CONDITION)) =>
            api_answered.then(|| map(state.node.conditions.iter().map(|it| (&*it.name, condition_value(it)))));
        /// The conditions that call for a remedy according to `kubernetes.conditions`, the most serious first.
        problems: List(&Str) => has_verdict.then(|| list(state.problems.iter().map(|it| &it.name)));
        /// The remedy for the first of the node's problems, or `ignore` if it has none.
        remedy: Word(Remedy::VARIANTS) => has_verdict.then(|| state.remedy().label());
        /// Whether the node is cordoned.
        cordoned: Bool => api_answered.then_some(state.node.cordoned);
        /// Whether the node is being deleted.
        deleting: Bool => api_answered.then_some(state.node.deleting);
        /// Whether the node is a control plane node.
        control_plane: Bool => state.node.control_plane;
        /// The node's zone.
        zone: Str => state.node.zone.as_ref();
        /// A label of the node. Test for one with `"KEY" in nodes[NAME].labels`.
        labels: Map(&Str) => state.node.labels.as_ref().filter(|_| api_answered).map(NodeLabels::to_value);
        /// The inventory host that the node runs on.
        host: Str => state.host.as_ref().map(HostName::as_str);
    }

    CONDITION = fn condition_value(condition: &NodeCondition) {
        /// The status of a condition of the node, such as `DiskPressure`.
        status: Word(&["True", "False", "Unknown"]) => condition.status();
        /// The condition's reason.
        reason: Str => &condition.reason;
        /// When the status last changed. Subtract it from `now` for the condition's age.
        since: Time => condition.since;
    }

    /// Builds the variable `api` from the verdict on the API servers.
    API = pub(crate) fn api_value(judgement: &Servers, nodes: Option<&Nodes>) {
        /// The verdict on the API servers.
        verdict: Word(ApiServerVerdict::VARIANTS) =>
            (judgement.verdict != ApiServerVerdict::Unknown).then(|| judgement.verdict.label());
        derived: Inline(derived::API);
        servers: List(&Record(SERVER)) => servers_value(judgement, nodes);
    }

    SERVER = fn server_value(host: &HostName, ready: Option<bool>, nodes: Option<&Nodes>) {
        /// The host of the API server.
        host: Str => host.as_str();
        /// Whether the API server is ready.
        ready: Bool => ready;
        /// Whether the API server's node is cordoned, under maintenance or being deleted.
        kept_away: Bool => nodes.is_some_and(|nodes| nodes.is_host_handled_externally(host));
    }
}

/// Builds the variable `nodes`, a map by node name.
pub(crate) fn nodes_value(judgement: &Nodes) -> Value {
    let api_answered = judgement.read_error.is_none();
    Value::map(judgement.nodes.iter().map(|(name, state)| {
        (name.as_str(), node_value(state, api_answered, state.verdict != NodeVerdict::Unknown))
    }))
}

fn servers_value(judgement: &Servers, nodes: Option<&Nodes>) -> Option<Value> {
    let servers = judgement.servers.iter().filter_map(|server| {
        // A `ReadyOnlyLocally` server is ready when probed from its own host, but quorate cannot reach it, as can happen
        // behind a load balancer. Count it as ready, so that it is not restarted or waited for in vain.
        let is_ready_locally = (server.status == ApiServerStatus::ReadyOnlyLocally).then_some(true);
        Some(server_value(
            server.host.as_ref()?,
            server.status.is_ready().or(is_ready_locally),
            nodes,
        ))
    });
    let servers: Vec<Value> = servers.collect();
    // Without known control plane hosts, none was probed, so the list is unknown instead of empty.
    (!servers.is_empty()).then(|| Value::list(servers))
}
