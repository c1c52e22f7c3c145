//! How much evidence of quorate's own network a playbook needs. The more harm a mistake would do, the more it needs.

use crate::{
    base::{
        id::{IncidentId, NodeName},
        text,
        time::Time,
    },
    cell::{Cell, admit::policy::Trigger},
    etcd::probe::{
        isolation::{isolation_reason, without_silent_monitoring},
        observation::Observation,
    },
    node::verdict::NodeVerdict,
    rules::{
        action::{Catalogue, Role},
        playbook::model::{
            ActionCall, DestructionLevel, Step, collect_action_calls, only_backs_up,
        },
    },
    run::plan::Plan,
};

/// The harm that a playbook can do if the fault exists only in quorate's view of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cell) enum Harm {
    /// It only takes a backup or starts stopped members. It may run even if quorate is isolated.
    None,
    /// It changes something else. It needs quorate not to be isolated.
    Some,
    /// It destroys data, switches a machine off or disrupts a node. To run unattended, it also needs the control
    /// targets to respond, including Prometheus and Alertmanager.
    Severe,
}

impl Harm {
    /// Why the state of quorate's own network blocks a playbook. `approver_decides` is false for an unattended run.
    pub(super) fn objection(
        self,
        probe: Option<&Observation>,
        approver_decides: bool,
    ) -> Option<&str> {
        let probe = probe.filter(|_| self != Self::None)?;
        let is_severe_and_unattended = self == Self::Severe && !approver_decides;
        let is_monitoring_down =
            is_severe_and_unattended && isolation_reason(&probe.evidence.control).is_some();
        let monitoring_objection =
            is_monitoring_down.then_some("Prometheus or Alertmanager does not respond");
        probe.judgement.isolation.as_deref().or(monitoring_objection)
    }

    /// Classifies a playbook by its declaration and its actions.
    pub(in crate::cell) fn of(
        catalogue: &Catalogue,
        destroys: DestructionLevel,
        steps: &[Step],
    ) -> Self {
        let mut calls = collect_action_calls(steps);
        calls.retain(|call| call.traits.changes.affects_cluster());
        // Each of these actions needs an answer from the member's host.
        let starts = |call: &&ActionCall| {
            let role = catalogue.get(call.action.as_str()).and_then(|spec| spec.role);
            matches!(role, Some(Role::Start | Role::Unmask))
        };
        let only_starts = !calls.is_empty() && calls.iter().all(starts);
        if destroys != DestructionLevel::Nothing
            || calls.iter().any(|call| is_severe(catalogue, call))
        {
            Self::Severe
        } else if only_starts || only_backs_up(steps) {
            Self::None
        } else {
            Self::Some
        }
    }
}

fn is_severe(catalogue: &Catalogue, call: &ActionCall) -> bool {
    let spec = catalogue.get(call.action.as_str());
    call.traits.fences
        || spec.is_some_and(|spec| spec.disrupts || spec.role == Some(Role::PowerOff))
}

impl Cell {
    pub(in crate::cell) fn harm_of(&self, destroys: DestructionLevel, steps: &[Step]) -> Harm {
        Harm::of(&self.setup.catalogue, destroys, steps)
    }

    /// The harm of a plan, given `probe`. The monitoring may have run on a dead worker, so the fence of a worker does
    /// not need it if the policy names that fence and other evidence shows that quorate's own network works.
    pub(in crate::cell) fn harm_of_plan(
        &self,
        incident: Option<IncidentId>,
        plan: &Plan,
        probe: &Observation,
        now: Time,
    ) -> Harm {
        let needs_no_monitoring =
            self.fenced_worker(plan).zip(incident).is_some_and(|(node, incident)| {
                self.is_named_by_policy(incident, plan, node)
                    && self.is_only_node_unreachable(node, probe, now)
            });
        if needs_no_monitoring { Harm::Some } else { self.harm_of(plan.destroys, &plan.steps) }
    }

    /// The worker that a plan switches off, if it does nothing else that is severe, apart from cordoning and tainting it.
    fn fenced_worker<'p>(&self, plan: &'p Plan) -> Option<&'p NodeName> {
        let node = plan.nodes.keys().next().filter(|_| plan.nodes.len() == 1)?;
        let host = self.node(node.as_str())?.host.as_ref()?;
        let only_fences = collect_action_calls(&plan.steps).into_iter().all(|call| {
            !is_severe(&self.setup.catalogue, call)
                || matches!(self.role_of(call), Some(Role::Cordon | Role::Taint | Role::PowerOff))
        });
        let is_fence = plan.destroys == DestructionLevel::Nothing
            && only_fences
            && self.plan_has_role(plan, Role::PowerOff);
        let touches_only_worker = self.is_worker(node.as_str())
            && !plan.scope.locks_cluster_or_control_plane()
            && plan.locked_hosts().all(|locked| locked == host);
        (is_fence && touches_only_worker).then_some(node)
    }

    /// Whether a policy entry makes the plan unattended on this node. A mode or an override is not enough.
    fn is_named_by_policy(&self, incident: IncidentId, plan: &Plan, node: &NodeName) -> bool {
        let incident = self.state.incidents.get(&incident);
        let response = incident.and_then(|it| self.response(it.subject.response.as_str()));
        let rung =
            response.and_then(|it| it.ladder.iter().find(|rung| rung.playbook == plan.playbook));
        rung.is_some_and(|rung| {
            self.decide_mode(plan.playbook.as_str(), Trigger::Rung(rung), [node.as_str()])
                .is_allowed_by_policy()
        })
    }

    /// Whether the `control_targets` and the node's power controller answer, and most other nodes renew their leases.
    /// A lease counts only while the API server answers.
    fn is_only_node_unreachable(&self, node: &NodeName, probe: &Observation, now: Time) -> bool {
        let control_targets = without_silent_monitoring(&probe.evidence.control, self.inventory());
        let host = self.node(node.as_str()).and_then(|state| state.host.as_ref());
        let power_state = host.and_then(|host| self.power_reading(host, now)?.1.state());
        let nodes = self.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
        let others = nodes.into_iter().flat_map(|all| &all.nodes).filter(|(name, state)| {
            let is_left_out = state.verdict == NodeVerdict::Excluded
                && !self.state.disruptions.nodes.contains_key(*name);
            *name != node && !is_left_out
        });
        let renewing = others.clone().filter(|(_, state)| state.lease_fresh == Some(true)).count();
        control_targets.iter().all(|target| target.reachable)
            && power_state.is_some()
            && renewing * 2 > others.count()
    }

    /// Why a plan needs approval in any mode while the monitoring does not respond.
    pub(in crate::cell) fn reason_to_ask_without_monitoring(
        &self,
        incident: Option<IncidentId>,
        plan: &Plan,
        now: Time,
    ) -> Option<String> {
        let probe = self.last_observation()?;
        let control = &probe.evidence.control;
        isolation_reason(control)?;
        let unreachable = control.iter().filter(|one| !one.reachable).map(|one| &one.target);
        (self.harm_of_plan(incident, plan, probe, now) == Harm::Severe).then(|| {
            format!(
                "quorate cannot reach {}, so nothing outside the cluster confirms what its probes show.",
                text::list(unreachable)
            )
        })
    }
}
