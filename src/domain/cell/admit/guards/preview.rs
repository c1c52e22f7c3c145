//! Plans a manual run and evaluates its guards. `quorate run`, `quorate plan` and the advice share this.

use std::{collections::BTreeMap, sync::Arc};

use super::{GuardInputs, playbook_guards, with_manual_run_facts};
use crate::{
    base::{id::PlaybookName, time::Time},
    cell::{
        Cell,
        admit::{
            decision::{Facts, decide},
            guard_report::{self, GuardResult},
        },
        commands::types::OperatorCommandError,
    },
    incident::reason::{Decision, Reason},
    rules::{
        expr::{Value, nearest_name},
        playbook::model::Playbook,
    },
    run::plan::{Plan, RequestedRunSettings},
};

/// The guards that an operator may override. They are about timing, and never about safety.
pub const OVERRIDABLE_GUARDS: [Reason; 7] = [
    Reason::Paused,
    Reason::Maintenance,
    Reason::Cooldown,
    Reason::Tolerance,
    Reason::Approval,
    Reason::Backoff,
    Reason::Attempts,
];

/// A manual run that has not started.
#[derive(Clone, Debug)]
pub struct ManualPlan<'c> {
    cell: &'c Cell,
    now: Time,
    /// Its playbook.
    pub playbook: Arc<Playbook>,
    /// Its plan.
    pub plan: Plan,
}

impl Cell {
    /// Plans a manual run with the parameters that an operator has given. For a `StatefulSet`, a playbook
    /// `NAME-statefulset` takes the place of `NAME`.
    pub fn plan_manual_run(
        &self,
        playbook: &str,
        params: BTreeMap<String, Value>,
        now: Time,
    ) -> Result<ManualPlan<'_>, OperatorCommandError> {
        let playbooks = &self.setup.rules.playbooks;
        let is_stateful_set = self.inventory().hosting_cluster.is_some();
        let for_pods = playbooks.get(format!("{playbook}-statefulset").as_str());
        let found = for_pods.filter(|_| is_stateful_set).or(playbooks.get(playbook));
        let playbook = found.cloned().ok_or_else(|| {
            let meant = nearest_name(playbook, playbooks.keys().map(PlaybookName::as_str));
            let hint = meant.map_or_default(|name| format!("; did you mean `{name}`?"));
            OperatorCommandError::NotFound(format!("playbook {playbook}{hint}"))
        })?;
        let plan = self.plan(&playbook, self.setup.rules.manual_params(&playbook.name, params));
        let mut plan = plan.map_err(|errors| OperatorCommandError::Invalid(errors.join("; ")))?;
        plan.manual_or_scheduled = Some(RequestedRunSettings::default()); // Marks the run as manual.
        plan.scope = self.run_scope(&plan, &self.manual_plan_subject(&plan, now), now);
        Ok(ManualPlan { cell: self, now, playbook, plan })
    }
}

impl ManualPlan<'_> {
    fn judge<T>(&self, overrides: &[Reason], judge: impl FnOnce(&Facts<'_>) -> T) -> T {
        let run_subject = self.cell.manual_plan_subject(&self.plan, self.now);
        with_manual_run_facts(
            self.cell,
            (&self.playbook, &self.plan, &run_subject),
            overrides,
            self.now,
            judge,
        )
    }

    /// The decision that its start gets with these overrides.
    pub fn decide(&self, overrides: &[Reason]) -> Decision {
        self.judge(overrides, decide)
    }

    /// The overrides with which it starts, or else the decision of a guard that cannot be overridden.
    pub fn needed_overrides(&self) -> Result<Vec<Reason>, Decision> {
        let mut overrides = Vec::new();
        // Each round adds one of the overridable guards, or returns.
        loop {
            // `quorate run` has the etcd tools checked first. Without an incident, no probe has done that yet.
            let decision = self.decide(&[overrides.as_slice(), &[Reason::Capability]].concat());
            match decision.reason {
                None => return Ok(overrides),
                Some(reason)
                    if OVERRIDABLE_GUARDS.contains(&reason) && !overrides.contains(&reason) =>
                {
                    overrides.push(reason);
                }
                Some(_) => return Err(decision),
            }
        }
    }

    /// The result of each guard that its start must pass, and of those that are left to its approver.
    pub fn guard_results(&self) -> (Vec<GuardResult>, Vec<GuardResult>) {
        let Self { cell, plan, now, .. } = self;
        self.judge(&[], |facts| {
            let at_dispatch =
                GuardInputs::at_dispatch(plan.destroys, plan.members_at_risk.clone(), &plan.steps);
            let mut unattended = cell
                .manual_plan_subject(plan, *now)
                .component_guards(cell, /* approver_decides */ false);
            let inputs = GuardInputs { approver_decides: false, ..at_dispatch };
            unattended.extend(playbook_guards(cell, &inputs, cell.last_observation()));
            let left_to_approver =
                unattended.iter().filter(|guard| !facts.playbook_guards.contains(guard));
            let left_to_approver =
                left_to_approver.map(|guard| GuardResult::from_playbook_guard(guard, *now));
            (guard_report::results(facts), left_to_approver.collect())
        })
    }
}
