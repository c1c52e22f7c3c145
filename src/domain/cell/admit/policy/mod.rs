//! Decides whether a run is unattended, asks for approval or is off.
//!
//! `ModeQuery::decide` is the only place where the settings meet. Incidents, schedules, manual runs and
//! `quorate policy` all call it. A run that it leaves unattended still asks if a check or a budget objects later.

pub mod lints;
pub mod table;

use std::{collections::BTreeSet, fmt};

use super::guards::harm::Harm;
use crate::{
    base::id::NodeName,
    cell::{Cell, respond::subject::RunSubject},
    inventory::{Cluster, Mode},
    node::{
        labels::{LabelSelector, NodeLabels},
        others::KARPENTER_POOL_LABEL,
    },
    rules::{
        action::{Catalogue, Role},
        expr::Value,
        playbook::model::{DestructionLevel, Playbook},
        response::{RepairComponent, Response, Rung},
    },
    run::{plan::Plan, state::Run},
};

/// A node with this label and value is exempt from repairs.
const EXEMPT_LABEL: (&str, &str) = ("quorate.dev/repair", "false");

/// What starts a run.
#[derive(Clone, Copy, Debug)]
pub(in crate::cell) enum Trigger<'a> {
    /// An incident, at this rung.
    Rung(&'a Rung),
    /// The schedule, with the response that uses the playbook.
    Schedule(Option<&'a Response>),
    /// An operator, with the response that uses the playbook.
    Manual(Option<&'a Response>),
}

/// The setting that decided a run's mode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cell) enum Decider {
    /// The cluster's `mode`.
    Cluster(Mode),
    /// The engine, for this reason.
    Engine(&'static str),
    /// The node's [`EXEMPT_LABEL`].
    ExemptLabel,
    /// The policy entry with this index and text.
    Policy(usize, String),
    /// The policy entry with this index selects nodes, and the node's labels are unknown.
    UnknownLabels(usize),
    /// The override with this name.
    Override(String),
    /// The rung's own `mode`.
    Rung(Mode),
}

impl fmt::Display for Decider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster(mode) => write!(f, "the cluster's `mode: {}`", mode.label()),
            Self::Engine(reason) => write!(f, "quorate: {reason}"),
            Self::ExemptLabel => {
                write!(f, "the node's label `{}={}`", EXEMPT_LABEL.0, EXEMPT_LABEL.1)
            }
            Self::Policy(index, entry) => write!(f, "policy entry {}: `{entry}`", index + 1),
            Self::UnknownLabels(index) => {
                write!(f, "policy entry {}, since the node's labels are unknown", index + 1)
            }
            Self::Override(name) => write!(f, "the override {name}"),
            Self::Rung(mode) => write!(f, "the response's `mode: {}`", mode.label()),
        }
    }
}

/// A run's mode, and the reason for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cell) struct ModeDecision {
    pub(in crate::cell) mode: Mode,
    pub(in crate::cell) by: Decider,
}

impl ModeDecision {
    fn new(mode: Mode, by: Decider) -> Self {
        Self { mode, by }
    }

    /// Whether a policy entry names the playbook as unattended.
    pub(in crate::cell) fn is_allowed_by_policy(&self) -> bool {
        self.mode == Mode::Auto && matches!(self.by, Decider::Policy(..))
    }

    /// Whether a policy entry that names the playbook turns it off.
    pub(in crate::cell) fn is_turned_off_by_name(&self, cluster: &Cluster) -> bool {
        let is_named = |index: usize| !cluster.policy[index].playbooks.is_empty();
        self.mode == Mode::Observe
            && matches!(self.by, Decider::Policy(index, _) if is_named(index))
    }
}

/// The node that a run is about, as far as a policy can tell.
#[derive(Clone, Copy, Debug)]
enum NodeFacts<'a> {
    /// The run is about no node, or about one that no selector matches.
    Unselected,
    /// The node's labels are unknown.
    Unknown,
    /// The node has these labels.
    Labelled(&'a NodeLabels),
    /// The node is any of those that this selector matches.
    SelectedBy(&'a LabelSelector),
}

/// A playbook of a cluster, and what starts it.
#[derive(Clone, Copy)]
struct ModeQuery<'a> {
    cluster: &'a Cluster,
    catalogue: &'a Catalogue,
    playbook: &'a Playbook,
    trigger: Trigger<'a>,
}

impl ModeQuery<'_> {
    /// Decides in this order: `observe` mode, the engine, the policy, overrides and rungs, the cluster's mode.
    fn decide(&self, node: NodeFacts<'_>) -> ModeDecision {
        let Self { cluster, playbook, trigger, .. } = *self;
        match trigger {
            Trigger::Rung(rung) if rung.is_diagnostic => return self.by_rung(Some(rung)),
            Trigger::Schedule(_) if playbook.may_be_scheduled() => {
                return ModeDecision::new(Mode::Auto, Decider::Engine("it changes nothing"));
            }
            Trigger::Rung(_) | Trigger::Schedule(_) | Trigger::Manual(_) => {}
        }
        if cluster.mode == Mode::Observe && !playbook.only_reads() {
            return ModeDecision::new(Mode::Observe, Decider::Cluster(Mode::Observe));
        }
        let is_manual = matches!(trigger, Trigger::Manual(_));
        let mut configured = self.by_policy(node).unwrap_or_else(|| self.by_rung(self.rung()));
        // An operator may still start a repair that is off, and `observe` mode allows reads.
        if configured.mode == Mode::Observe
            && (is_manual || configured.by == Decider::Cluster(Mode::Observe))
        {
            configured.mode = Mode::Propose;
        }
        if configured.mode == Mode::Auto
            && self.uses_member_agents()
            && !configured.is_allowed_by_policy()
        {
            let reason = "it works through a member's agent, and no policy entry names it";
            configured = ModeDecision::new(Mode::Propose, Decider::Engine(reason));
        }
        match self.reason_to_always_ask().filter(|_| configured.mode != Mode::Observe) {
            Some(reason) => ModeDecision::new(Mode::Propose, Decider::Engine(reason)),
            None => configured,
        }
    }

    /// Whether the playbook changes members through `etcd.agents`, which a chart's upgrade turns on by itself. A
    /// promotion needs no agent, but is proposed only for a member that has one.
    fn uses_member_agents(&self) -> bool {
        self.cluster.etcd.member_agents().is_some()
            && !self.playbook.only_reads()
            && (self.playbook.platform_needs(self.catalogue).is_member_repair
                || self.has_role(Role::Promote))
    }

    fn reason_to_always_ask(&self) -> Option<&'static str> {
        let calls = self.playbook.action_calls();
        let mut specs = calls.iter().filter_map(|call| self.catalogue.get(call.action.as_str()));
        let is_destructive = self.playbook.destroys != DestructionLevel::Nothing;
        if self.playbook.needs_attestation() {
            Some("it needs an attestation")
        } else if specs.any(|spec| spec.requires_approval) {
            Some("one of its actions always needs approval")
        } else if is_destructive && matches!(self.trigger, Trigger::Manual(_)) {
            Some("a destructive manual run has no grace period")
        } else {
            None
        }
    }

    fn by_policy(&self, node: NodeFacts<'_>) -> Option<ModeDecision> {
        let (key, value) = EXEMPT_LABEL;
        if matches!(node, NodeFacts::Labelled(labels) if labels.get(key) == Some(value)) {
            return Some(ModeDecision::new(Mode::Observe, Decider::ExemptLabel));
        }
        // No grace period has shown that a manual run's node is really down.
        let ignores_auto = || {
            matches!(self.trigger, Trigger::Manual(_))
                && Harm::of(self.catalogue, self.playbook.destroys, &self.playbook.steps)
                    == Harm::Severe
        };
        self.cluster.policy.iter().enumerate().find_map(|(index, entry)| {
            if !entry.has_playbook(&self.playbook.name) {
                return None;
            }
            let is_match = match (&entry.nodes, node) {
                (None, _) => true,
                (Some(_), NodeFacts::Unselected) => false,
                (Some(_), NodeFacts::Unknown) => {
                    return Some(ModeDecision::new(Mode::Propose, Decider::UnknownLabels(index)));
                }
                (Some(selector), NodeFacts::Labelled(labels)) => selector.matches(labels),
                (Some(selector), NodeFacts::SelectedBy(other)) => selector.covers(other),
            };
            (is_match && !(entry.mode == Mode::Auto && ignores_auto()))
                .then(|| ModeDecision::new(entry.mode, Decider::Policy(index, entry.to_string())))
        })
    }

    /// The rung whose mode applies. A manual run follows only a rung that asks.
    fn rung(&self) -> Option<&Rung> {
        let (response, modes) = match self.trigger {
            Trigger::Rung(rung) => return Some(rung),
            Trigger::Schedule(response) => (response?, &Mode::ALL[..]),
            Trigger::Manual(response) => (response?, &[Mode::Propose][..]),
        };
        let rungs = response.ladder.iter().filter(|rung| rung.playbook == self.playbook.name);
        modes.iter().find_map(|mode| rungs.clone().find(|rung| rung.mode == Some(*mode)))
    }

    fn by_rung(&self, rung: Option<&Rung>) -> ModeDecision {
        let of_cluster = self.cluster.mode;
        match rung.map_or((None, None), |rung| (rung.mode, rung.mode_override.as_ref())) {
            (Some(mode), Some(by)) => ModeDecision::new(mode, Decider::Override(by.name.clone())),
            (Some(mode), None) => ModeDecision::new(mode, Decider::Rung(mode)),
            (None, _) => ModeDecision::new(of_cluster, Decider::Cluster(of_cluster)),
        }
    }
}

impl Cell {
    /// The mode of a playbook that is about these nodes. If they differ, the most cautious one applies.
    pub(in crate::cell) fn decide_mode<'n>(
        &self,
        playbook: &str,
        trigger: Trigger<'_>,
        nodes: impl IntoIterator<Item = &'n str>,
    ) -> ModeDecision {
        let Some(playbook) = self.setup.rules.playbooks.get(playbook) else {
            return ModeDecision::new(Mode::Propose, Decider::Engine("its playbook is not loaded"));
        };
        let (cluster, catalogue) = (self.inventory(), &self.setup.catalogue);
        let query = ModeQuery { cluster, catalogue, playbook, trigger };
        let nodes: BTreeSet<_> = nodes.into_iter().collect();
        let each = nodes.into_iter().map(|name| {
            query.decide(self.node_labels(name).map_or(NodeFacts::Unknown, NodeFacts::Labelled))
        });
        each.min_by_key(|one| Mode::ALL.iter().position(|mode| *mode == one.mode))
            .unwrap_or_else(|| query.decide(NodeFacts::Unselected))
    }

    /// The mode of a plan, which is about its subject's node and those in its parameters.
    pub(in crate::cell) fn decide_plan_mode(
        &self,
        run_subject: &RunSubject<'_>,
        plan: &Plan,
        trigger: Trigger<'_>,
    ) -> ModeDecision {
        let subject_node =
            run_subject.subject.node().filter(|_| run_subject.about == RepairComponent::Node);
        let nodes = plan.nodes.keys().map(NodeName::as_str).chain(subject_node);
        let decision = self.decide_mode(plan.playbook.as_str(), trigger, nodes.clone());
        let is_auto_without_policy =
            decision.mode == Mode::Auto && !decision.is_allowed_by_policy();
        if is_auto_without_policy && self.competes_with_karpenter(plan, nodes) {
            return ModeDecision::new(Mode::Propose, Decider::Engine("Karpenter manages the node"));
        }
        decision
    }

    /// Whether a plan repairs one of Karpenter's nodes. Before its version 1.15, Karpenter's own repair cannot be
    /// paused. `despite` accepts that risk, but does not allow deleting the node.
    fn competes_with_karpenter<'n>(
        &self,
        plan: &Plan,
        mut nodes: impl Iterator<Item = &'n str>,
    ) -> bool {
        let is_managed = |name| {
            self.node_labels(name).and_then(|labels| labels.get(KARPENTER_POOL_LABEL)).is_some()
        };
        if !nodes.any(is_managed) {
            return false;
        }
        let playbook = self.setup.rules.playbooks.get(&plan.playbook);
        let calls = playbook.map_or_default(|playbook| playbook.action_calls());
        let specs: Vec<_> = calls
            .iter()
            .filter_map(|call| self.setup.catalogue.get(call.action.as_str()))
            .collect();
        let pauses_controllers =
            specs.iter().any(|spec| spec.args.iter().any(|arg| arg.name == "despite"));
        let deletes_node = specs.iter().any(|spec| spec.role == Some(Role::DeleteNode));
        let despite = plan.params.get("despite").and_then(Value::as_list).unwrap_or_default();
        let is_accepted = despite.iter().any(|name| name.as_str() == Some("karpenter"));
        pauses_controllers && (!is_accepted || deletes_node)
    }

    /// The mode in which an open run would start now.
    pub(in crate::cell) fn decide_run_mode(&self, run: &Run) -> ModeDecision {
        let run_subject = self.subject_of_run(run);
        let response = run_subject.response.map(AsRef::as_ref);
        let trigger = match run.incident.and_then(|id| self.state.incidents.get(&id)) {
            // After a reload, the rung may be elsewhere in the ladder, or gone.
            Some(incident) => response
                .and_then(|one| one.rung_of(&run.plan.playbook, incident.next_rung))
                .map_or(Trigger::Schedule(response), |(_, rung)| Trigger::Rung(rung)),
            None if run.plan.is_routine() => Trigger::Schedule(response),
            None => Trigger::Manual(response),
        };
        self.decide_plan_mode(&run_subject, &run.plan, trigger)
    }

    /// A node's labels, if the last probe has read them.
    fn node_labels(&self, name: &str) -> Option<&NodeLabels> {
        let all = self
            .last_kubernetes_observation()?
            .nodes
            .as_ref()
            .filter(|all| all.read_error.is_none())?;
        all.nodes.get(name)?.node.labels.as_ref()
    }
}
