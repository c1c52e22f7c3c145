//! Evaluates the guards for `quorate plan`, without an incident or a grace period.

use super::{Declares, at_work, declared, facts};
use crate::{
    base::time::Time,
    cell::Cell,
    incident::{
        backoff::Ledger,
        decision::{Decision, decide, no_guards},
        guard_report::{self, Asked},
    },
    inventory::Mode,
    run::plan::Plan,
};

/// What the guards say of a plan, together and one by one.
#[derive(Clone, Debug)]
pub struct Guarded {
    /// The first of `guards` that holds.
    pub decision: Decision,
    /// Those that the decision rests on, in its order.
    pub guards: Vec<Asked>,
    /// Those that it leaves out: the pace of the playbook's response, and what whoever approves has to weigh.
    pub beside: Vec<Asked>,
}

/// Asks them, by the last look.
pub fn guarded(cell: &Cell, plan: &Plan, now: Time) -> Guarded {
    let aim = cell.aim(plan, now);
    let declares = |by_person| Declares {
        by_person,
        of_domain: aim.guards(cell, false),
        ..Declares::at_dispatch(plan.destroys, plan.destroyed.clone(), &plan.steps)
    };
    let (own, unhurried) =
        (declares(cell.inventory().mode != Mode::Auto), (&Ledger::default(), &no_guards()));
    let facts = facts(cell, aim.domain(), cell.look(), &own, now, at_work(cell), unhurried);
    let mut beside = Vec::new();
    if let Some(response) = aim.response {
        let mut ledger = cell.state.ledgers.get(&aim.subject).cloned().unwrap_or_default();
        ledger.unhealthy_since = ledger.unhealthy_since.or_else(|| aim.ill_since(cell));
        beside = guard_report::pace(&ledger, &response.guards, now);
    }
    let unasked = declared(cell, &declares(false), cell.look());
    let weighed = unasked.iter().filter(|guard| !facts.declared.contains(guard));
    beside.extend(weighed.map(|guard| Asked::declared(guard, now)));
    Guarded { decision: decide(&facts), guards: guard_report::standing(&facts), beside }
}
