//! How much evidence of quorate's own network a playbook needs. The more harm a mistake would do, the more it needs.

use crate::{
    base::text,
    cell::Cell,
    etcd::probe::{isolation::isolation_reason, observation::Observation},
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
        let is_severe = |call: &&ActionCall| {
            let spec = catalogue.get(call.action.as_str());
            call.traits.fences
                || spec.is_some_and(|spec| spec.disrupts || spec.role == Some(Role::PowerOff))
        };
        // Each of these actions needs an answer from the member's host.
        let starts = |call: &&ActionCall| {
            let role = catalogue.get(call.action.as_str()).and_then(|spec| spec.role);
            matches!(role, Some(Role::Start | Role::Unmask))
        };
        let only_starts = !calls.is_empty() && calls.iter().all(starts);
        if destroys != DestructionLevel::Nothing || calls.iter().any(is_severe) {
            Self::Severe
        } else if only_starts || only_backs_up(steps) {
            Self::None
        } else {
            Self::Some
        }
    }
}

impl Cell {
    pub(in crate::cell) fn harm_of(&self, destroys: DestructionLevel, steps: &[Step]) -> Harm {
        Harm::of(&self.setup.catalogue, destroys, steps)
    }

    /// Why a plan needs approval in any mode while the monitoring does not respond.
    pub(in crate::cell) fn reason_to_ask_without_monitoring(&self, plan: &Plan) -> Option<String> {
        let control = &self.last_observation()?.evidence.control;
        isolation_reason(control)?;
        let unreachable = control.iter().filter(|one| !one.reachable).map(|one| &one.target);
        (self.harm_of(plan.destroys, &plan.steps) == Harm::Severe).then(|| {
            format!(
                "quorate cannot reach {}, so nothing outside the cluster confirms what its probes show.",
                text::list(unreachable)
            )
        })
    }
}
