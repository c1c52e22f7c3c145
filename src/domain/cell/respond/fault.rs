//! The repair components: etcd, API servers, nodes and the network, behind one trait.
//!
//! A response's `about` selects its component. A new component needs a module in `domain` with its evidence and
//! verdict, and an implementation here.

use std::fmt::Debug;

use super::{
    own_alerts::CustomAlertComponent,
    variables::{add_etcd_variables, add_power_variables, response_bindings, subject_signals},
};
use crate::{
    api_server::{verdict as api_server, verdict::ApiServerStatus},
    base::{
        id::{MemberName, NodeName},
        time::Time,
    },
    cell::{
        Cell, KubernetesObservation,
        admit::{guard::Guard, guards::nodes},
    },
    etcd::probe::observation::Observation,
    incident::backoff::Subject,
    node::{verdict as node, verdict::NodeState},
    rules::{
        expr::EvalError,
        playbook::model::DestructionLevel,
        response::{Guards, RepairComponent, Response},
    },
};

/// Judges the subjects of one [`RepairComponent`] from the cell's last probe.
pub trait Component: Debug + Sync {
    /// Whether the subject is healthy. `None` if unknown.
    fn is_healthy(&self, cell: &Cell, subject: &Subject) -> Option<bool>;

    /// Whether any probe could show that the subject is healthy. If not, its incident closes when its alerts end.
    fn can_be_probed(&self, cell: &Cell, subject: &Subject) -> bool;

    /// Whether the cluster was ever seen healthy. `None` if repairs of this component do not require that.
    fn ever_healthy(&self, _: &Cell) -> Option<bool> {
        None
    }

    /// When the subject last got worse, because another of its parts failed. `None` if it has no parts.
    fn latest_failure(&self, _: &Cell) -> Option<Time> {
        None
    }

    /// The candidate subjects for a response that opens incidents without an alert. The default is the whole cluster.
    fn candidate_subjects(&self, cell: &Cell, response: &Response) -> Vec<Subject> {
        vec![cell.build_subject(response.name.as_str(), Vec::new())]
    }

    /// Whether this component, such as etcd or the API servers, may be down. Its open incident inhibits other responses
    /// only while this is true.
    fn may_be_down(&self, cell: &Cell) -> bool;

    /// Whether a probe justifies a destructive repair. `None` if unknown.
    fn justifies_destruction(
        &self,
        probe: Option<&Observation>,
        destroys: DestructionLevel,
    ) -> Option<bool>;

    /// Whether a run's subject has recovered by itself, according to `probe` or else the last probe.
    fn has_recovered(&self, cell: &Cell, probe: Option<&Observation>, subject: &Subject) -> bool;

    /// The guards for any repair of the subject. If `approver_decides` is true, omits the guards that are left to the
    /// operator who approves the run.
    fn guards(
        &self,
        cell: &Cell,
        subject: &Subject,
        limits: &Guards,
        approver_decides: bool,
    ) -> Vec<Guard>;

    /// The message for a run that is cancelled because its subject recovered.
    fn recovery_message(&self) -> &'static str;

    /// The subject's verdict and its reason, for display. For etcd, both are empty before the first probe.
    fn verdict(&self, cell: &Cell, subject: &Subject) -> (String, String);
}

/// The logic for the repair component that a response is about.
pub fn component_for(about: RepairComponent) -> &'static dyn Component {
    match about {
        RepairComponent::Etcd => &EtcdComponent,
        RepairComponent::Node => &NodeComponent,
        RepairComponent::Api => &ApiServerComponent,
        RepairComponent::Network => &NetworkComponent,
        RepairComponent::Host | RepairComponent::Custom => &CustomAlertComponent,
    }
}

impl Cell {
    /// Whether a response's subject is healthy. `None` if unknown.
    ///
    /// A subject is unhealthy while the response confirms its fault, whatever the verdict. For example, all voters may
    /// follow a leader while an inventory member is not a voter. A missing reading does not refute an alert, so the
    /// subject is not known to be healthy while its alert is active and `confirm` is unknown.
    pub fn is_response_subject_healthy(
        &self,
        response: &Response,
        subject: &Subject,
        now: Time,
    ) -> Option<bool> {
        if response.about.uses_custom_evidence() {
            // The user's own alerts have no probe, and their queries run only while an incident is open. Report the
            // subject as unhealthy while an alert is active, so that the incident stays open.
            return Some(!self.has_active_alert(response, subject, now));
        }
        let is_healthy = || component_for(response.about).is_healthy(self, subject);
        match self.evaluate_confirm(response, subject, None, now) {
            Ok(true) => Some(false),
            Err(EvalError::Unknown { .. }) if self.has_active_alert(response, subject, now) => {
                is_healthy().filter(|is_healthy| !is_healthy)
            }
            Ok(false) | Err(_) => is_healthy(),
        }
    }

    /// Whether the response's `confirm` holds for `probe`, or else for the last probe.
    pub fn is_fault_confirmed(
        &self,
        response: &Response,
        subject: &Subject,
        probe: Option<&Observation>,
        now: Time,
    ) -> bool {
        self.evaluate_confirm(response, subject, probe, now) == Ok(true)
    }

    fn evaluate_confirm(
        &self,
        response: &Response,
        subject: &Subject,
        probe: Option<&Observation>,
        now: Time,
    ) -> Result<bool, EvalError> {
        let signals = subject_signals(self, subject, response, now);
        let mut bindings = response_bindings(self, subject, &signals, now);
        if let Some(probe) = probe {
            add_etcd_variables(&mut bindings.values, probe);
            add_power_variables(&mut bindings.values, self, now);
        }
        response.evaluate_confirm(&bindings)
    }
}

impl Cell {
    /// The inventory members that are not voters. Empty unless the last probe read the member list.
    pub fn non_voting_members(&self) -> Vec<&MemberName> {
        let Some(probe) = self.last_observation().filter(|probe| probe.judgement.voters_current)
        else {
            return Vec::new();
        };
        // Beside listed members, a discovered learner is left to whoever added it.
        let etcd = &self.inventory().etcd;
        let expected = etcd.members.iter().filter(|one| one.has_host() || etcd.discovery.is_some());
        let names = expected.map(|member| &member.name);
        names.filter(|name| !probe.judgement.voters.contains(name)).collect()
    }

    /// Whether a run built the cluster that the last probe read.
    fn was_rebuilt(&self) -> bool {
        let read = self.last_observation().and_then(|probe| probe.evidence.quorum_read.as_ref());
        let id = read.map(|set| set.cluster_id);
        id.is_some() && self.state.runs.values().any(|run| run.built_cluster_id == id)
    }
}

/// A cluster's etcd.
#[derive(Debug)]
struct EtcdComponent;

impl Component for EtcdComponent {
    fn is_healthy(&self, cell: &Cell, subject: &Subject) -> Option<bool> {
        // A single healthy voter may be the whole cluster, or all that a failed rebuild or join has left. It counts as
        // healthy only if no other member is expected.
        let is_of_node = subject.labels.iter().any(|(name, _)| name == "node");
        let expects_no_other_member =
            || cell.non_voting_members().is_empty() || cell.was_rebuilt() || is_of_node;
        cell.last_observation()?.judgement.is_fully_healthy(expects_no_other_member)
    }

    fn latest_failure(&self, cell: &Cell) -> Option<Time> {
        cell.probes.voter_stopped_at
    }

    fn can_be_probed(&self, _: &Cell, _: &Subject) -> bool {
        true
    }

    fn ever_healthy(&self, cell: &Cell) -> Option<bool> {
        cell.inventory().has_etcd().then_some(cell.probes.last_known.is_some())
    }

    fn may_be_down(&self, cell: &Cell) -> bool {
        cell.last_observation().is_none_or(|probe| probe.judgement.is_quorum_absent_or_unknown())
    }

    fn justifies_destruction(
        &self,
        probe: Option<&Observation>,
        destroys: DestructionLevel,
    ) -> Option<bool> {
        let judgement = &probe?.judgement;
        match destroys {
            // Replacing a member needs a quorum of the others.
            DestructionLevel::Member => judgement.is_degraded(),
            DestructionLevel::Data if judgement.is_only_voter_down() => Some(true),
            DestructionLevel::Nothing | DestructionLevel::Data => judgement.is_lost(),
        }
    }

    fn has_recovered(&self, cell: &Cell, probe: Option<&Observation>, _: &Subject) -> bool {
        probe.or(cell.last_observation()).is_some_and(|probe| probe.judgement.has_quorum())
    }

    /// The guards for etcd all follow from the playbook's declarations.
    fn guards(&self, _: &Cell, _: &Subject, _: &Guards, _: bool) -> Vec<Guard> {
        Vec::new()
    }

    fn recovery_message(&self) -> &'static str {
        "The cluster recovered by itself: quorum is back."
    }

    fn verdict(&self, cell: &Cell, _: &Subject) -> (String, String) {
        cell.last_observation().map_or((String::new(), String::new()), |probe| {
            (probe.judgement.quorum.label().into(), probe.judgement.reason.clone())
        })
    }
}

/// The verdict for a cluster whose Kubernetes is not configured or not probed yet.
fn unprobed_verdict(cell: &Cell) -> (String, String) {
    let why = match cell.inventory().kubernetes {
        Some(_) => "not probed yet",
        None => "not probed, because the cluster has no `kubernetes` section",
    };
    ("unknown".into(), why.into())
}

/// One node of a cluster.
#[derive(Debug)]
struct NodeComponent;

impl NodeComponent {
    fn subject_state<'c>(cell: &'c Cell, subject: &Subject) -> Option<&'c NodeState> {
        cell.node(subject.node()?)
    }
}

impl Component for NodeComponent {
    fn is_healthy(&self, cell: &Cell, subject: &Subject) -> Option<bool> {
        match Self::subject_state(cell, subject)?.verdict {
            node::NodeVerdict::Ready => Some(true),
            node::NodeVerdict::NotReady | node::NodeVerdict::Unreachable => Some(false),
            node::NodeVerdict::Excluded | node::NodeVerdict::Unknown => None,
        }
    }

    /// A deleted or excluded node is not repaired, so its incident closes when its alerts end.
    fn can_be_probed(&self, cell: &Cell, subject: &Subject) -> bool {
        Self::subject_state(cell, subject)
            .is_some_and(|state| state.verdict != node::NodeVerdict::Excluded)
    }

    fn candidate_subjects(&self, cell: &Cell, response: &Response) -> Vec<Subject> {
        let Some(label) = response.subject.iter().find(|label| *label != "cluster") else {
            return Vec::new();
        };
        let nodes = cell.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
        let nodes = nodes.into_iter().flat_map(|nodes| &nodes.nodes);
        let unhealthy = nodes.filter(|(_, state)| {
            matches!(state.verdict, node::NodeVerdict::NotReady | node::NodeVerdict::Unreachable)
                || (response.follows_triggers && !state.problems.is_empty())
        });
        let named = |name: &NodeName| vec![(label.clone(), name.to_string())];
        unhealthy.map(|(name, _)| cell.build_subject(response.name.as_str(), named(name))).collect()
    }

    /// One node's incident does not inhibit other responses.
    fn may_be_down(&self, _: &Cell) -> bool {
        false
    }

    /// An etcd probe never justifies removing a node.
    fn justifies_destruction(&self, _: Option<&Observation>, _: DestructionLevel) -> Option<bool> {
        None
    }

    fn has_recovered(&self, cell: &Cell, _: Option<&Observation>, subject: &Subject) -> bool {
        self.is_healthy(cell, subject) == Some(true)
    }

    fn guards(
        &self,
        cell: &Cell,
        subject: &Subject,
        limits: &Guards,
        approver_decides: bool,
    ) -> Vec<Guard> {
        let name = subject.node().unwrap_or_default();
        nodes::node_repair_guards(cell, name, limits.max_unhealthy_nodes, approver_decides)
    }

    fn recovery_message(&self) -> &'static str {
        "The node is ready and needs no repair."
    }

    fn verdict(&self, cell: &Cell, subject: &Subject) -> (String, String) {
        if cell.last_kubernetes_observation().is_none() {
            return unprobed_verdict(cell);
        }
        let gone = || ("unknown".into(), "the cluster has no such node".into());
        let describe = |state: &NodeState| (state.verdict.label().into(), state.describe());
        Self::subject_state(cell, subject).map_or_else(gone, describe)
    }
}

/// The API servers of a cluster.
#[derive(Debug)]
struct ApiServerComponent;

impl Component for ApiServerComponent {
    fn is_healthy(&self, cell: &Cell, _: &Subject) -> Option<bool> {
        match cell.last_kubernetes_observation()?.servers.verdict {
            api_server::ApiServerVerdict::Up => Some(true),
            api_server::ApiServerVerdict::Degraded | api_server::ApiServerVerdict::Down => {
                Some(false)
            }
            api_server::ApiServerVerdict::Unknown => None,
        }
    }

    fn can_be_probed(&self, cell: &Cell, _: &Subject) -> bool {
        cell.inventory().kubernetes.is_some()
    }

    fn may_be_down(&self, cell: &Cell) -> bool {
        cell.last_kubernetes_observation().is_none_or(|seen| !seen.servers.is_answering())
    }

    /// An etcd probe never justifies removing an API server.
    fn justifies_destruction(&self, _: Option<&Observation>, _: DestructionLevel) -> Option<bool> {
        None
    }

    fn has_recovered(&self, cell: &Cell, _: Option<&Observation>, _: &Subject) -> bool {
        cell.last_kubernetes_observation()
            .is_some_and(|seen| seen.servers.verdict == api_server::ApiServerVerdict::Up)
    }

    fn guards(&self, cell: &Cell, _: &Subject, _: &Guards, _: bool) -> Vec<Guard> {
        vec![nodes::etcd_health_guard(cell)]
    }

    fn recovery_message(&self) -> &'static str {
        "The API servers are up and need no repair."
    }

    fn verdict(&self, cell: &Cell, _: &Subject) -> (String, String) {
        let Some(KubernetesObservation { servers, nodes, .. }) = cell.last_kubernetes_observation()
        else {
            return unprobed_verdict(cell);
        };
        let is_up = |current| {
            matches!(
                current,
                ApiServerStatus::Ready
                    | ApiServerStatus::ReadyOnlyLocally
                    | ApiServerStatus::RejectsCredentials
            )
        };
        let down = servers.servers.iter().filter(|one| !is_up(one.status));
        let down = down.filter_map(|one| one.host.as_ref());
        let not_restarted = down
            .filter(|host| nodes.as_ref().is_some_and(|all| all.is_host_handled_externally(host)));
        let not_restarted = not_restarted.map(|host| {
            format!(
                "the node on {host} is cordoned or under maintenance, so its API server is not restarted"
            )
        });
        let reasons: Vec<String> =
            [servers.reason.clone()].into_iter().chain(not_restarted).collect();
        (servers.verdict.label().into(), reasons.join("; "))
    }
}

/// The network that a cluster's nodes share. It has no probe of its own. A response's `confirm` sets how many unready
/// nodes indicate a fault.
#[derive(Debug)]
struct NetworkComponent;

impl NetworkComponent {
    fn readable_node_judgement(cell: &Cell) -> Option<&node::Judgement> {
        cell.last_kubernetes_observation()?
            .nodes
            .as_ref()
            .filter(|nodes| nodes.read_error.is_none())
    }
}

impl Component for NetworkComponent {
    /// Healthy only if most nodes are ready. Unreachable and unknown nodes show neither a fault nor health.
    fn is_healthy(&self, cell: &Cell, _: &Subject) -> Option<bool> {
        let mut counts = Self::readable_node_judgement(cell)?.counts_by_verdict();
        counts.remove(&node::NodeVerdict::Excluded);
        let ready = counts.remove(&node::NodeVerdict::Ready)?;
        (ready > counts.values().sum()).then_some(true)
    }

    fn can_be_probed(&self, cell: &Cell, _: &Subject) -> bool {
        cell.inventory().kubernetes.is_some()
    }

    /// A network incident need not inhibit node repairs, because `max_unhealthy_nodes` already blocks them while many
    /// nodes are down.
    fn may_be_down(&self, _: &Cell) -> bool {
        false
    }

    fn justifies_destruction(&self, _: Option<&Observation>, _: DestructionLevel) -> Option<bool> {
        None
    }

    fn has_recovered(&self, cell: &Cell, _: Option<&Observation>, _: &Subject) -> bool {
        Self::readable_node_judgement(cell).is_some()
    }

    fn guards(&self, cell: &Cell, _: &Subject, _: &Guards, _: bool) -> Vec<Guard> {
        vec![nodes::etcd_health_guard(cell)]
    }

    fn recovery_message(&self) -> &'static str {
        "The number of unready nodes is now too low to suggest a shared fault."
    }

    fn verdict(&self, cell: &Cell, _: &Subject) -> (String, String) {
        let Some(nodes) = Self::readable_node_judgement(cell) else {
            let unread = |_| ("unknown".into(), "the nodes cannot be read".into());
            return cell
                .last_kubernetes_observation()
                .map_or_else(|| unprobed_verdict(cell), unread);
        };
        let counts = nodes.counts_by_verdict();
        let mut unhealthy =
            [node::NodeVerdict::NotReady, node::NodeVerdict::Unreachable].into_iter();
        let verdict =
            unhealthy.find(|one| counts.contains_key(one)).unwrap_or(node::NodeVerdict::Ready);
        let counts = counts
            .iter()
            .map(|(verdict, count)| format!("{count} {}", verdict.label().replace('_', " ")));
        (verdict.label().into(), counts.collect::<Vec<_>>().join(", "))
    }
}
