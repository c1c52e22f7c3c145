//! Evaluates the guards for `quorate plan`, without an incident or a grace period.

use super::{GuardInputs, conflicting_run, facts_without_incident, playbook_guards};
use crate::{
    base::time::Time,
    cell::{Cell, policy::Trigger},
    incident::{
        backoff::Ledger,
        decision::{Decision, decide, no_guards},
        guard_report::{self, GuardResult},
    },
    inventory::Mode,
    run::plan::Plan,
};

/// The guards' results for a plan, combined and one by one.
#[derive(Clone, Debug)]
pub struct GuardPreview {
    /// The decision, which the first blocking guard in `guards` determines.
    pub decision: Decision,
    /// The guards behind the decision, in evaluation order.
    pub guards: Vec<GuardResult>,
    /// The guards that are shown but do not affect `decision`: the response's rate limits, and those that are left to
    /// the operator who approves the run.
    pub beside: Vec<GuardResult>,
}

/// Evaluates the guards for a plan against the last probe.
pub fn preview_guards(cell: &Cell, plan: &Plan, now: Time) -> GuardPreview {
    let aim = cell.manual_plan_subject(plan, now);
    let declares = |by_person| GuardInputs {
        by_person,
        harm: cell.harm_of(plan.destroys, &plan.steps),
        of_domain: aim.fault_domain_guards(cell, false),
        ..GuardInputs::at_dispatch(plan.destroys, plan.destroyed.clone(), &plan.steps)
    };
    let trigger = Trigger::Schedule(aim.response.map(AsRef::as_ref));
    let is_unattended = cell.decide_plan_mode(&aim, plan, trigger).is_allowed_by_policy()
        || cell.inventory().mode == Mode::Auto;
    let (own, unhurried) = (declares(!is_unattended), (&Ledger::default(), &no_guards()));
    let facts = facts_without_incident(
        cell,
        aim.fault_domain(),
        cell.last_observation(),
        &own,
        now,
        conflicting_run(
            cell,
            &Plan { scope: cell.run_scope(plan, &aim, now), ..plan.clone() },
            &aim,
        ),
        unhurried,
    );
    let mut beside = Vec::new();
    if let Some(response) = aim.response {
        let mut ledger = cell.attempts_for((response, &aim.subject), Some(&plan.playbook), now);
        ledger.unhealthy_since = ledger.unhealthy_since.or_else(|| aim.unhealthy_since(cell));
        beside = guard_report::timing_results(&ledger, &response.guards, now);
    }
    let unasked = playbook_guards(cell, &declares(false), cell.last_observation());
    let weighed = unasked.iter().filter(|guard| !facts.declared.contains(guard));
    beside.extend(weighed.map(|guard| GuardResult::from_playbook_guard(guard, now)));
    GuardPreview {
        decision: decide(&facts),
        guards: guard_report::cluster_state_results(&facts),
        beside,
    }
}
