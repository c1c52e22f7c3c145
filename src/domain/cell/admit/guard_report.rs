//! Reports the result of each guard separately. A decision names only the first guard that blocks.
//!
//! To avoid a second implementation, each guard is evaluated by [`decide`] with facts in which all others pass.

use super::{
    decision::{Facts, GraceFacts, decide, no_guards},
    guard::Guard,
};
use crate::{
    base::time::Time,
    incident::{
        backoff::Ledger,
        reason::{Decision, Reason},
    },
    rules::response::Guards,
};

/// The result of one guard.
#[derive(Clone, Debug, PartialEq)]
pub struct GuardResult {
    /// The guard's reason code.
    pub reason: Reason,
    /// The condition for the guard to pass.
    pub about: &'static str,
    /// The decision if the guard blocks, or `None` if it passes.
    pub blocking_decision: Option<Decision>,
}

impl GuardResult {
    /// The result of a playbook's guard.
    pub fn from_playbook_guard(guard: &Guard, now: Time) -> Self {
        let (reason, about) = guard.reason_and_condition();
        Self { reason, about, blocking_decision: guard.blocking_decision(now) }
    }

    fn from_facts(facts: &Facts<'_>, reason: Reason, about: &'static str) -> Self {
        Self {
            reason,
            about,
            blocking_decision: Some(decide(facts)).filter(|decision| decision.reason.is_some()),
        }
    }
}

/// Facts in which only `ledger` and `guards` can block.
pub(in crate::cell) fn neutral_facts<'a>(
    now: Time,
    ledger: &'a Ledger,
    guards: &'a Guards,
) -> Facts<'a> {
    let (verdict, holds) = (String::new(), Some(true));
    Facts {
        now,
        ever_healthy: None,
        isolation: None,
        paused: None,
        maintenance: None,
        silenced: false,
        inhibited: None,
        grace: GraceFacts {
            complete: true,
            holds,
            until: now,
            is_new_incident: false,
            verdict,
            missing: None,
        },
        has_rung: true,
        rung_due_at: now,
        conflict: None,
        ledger,
        guards,
        playbook_guards: Vec::new(),
        observe_mode_playbook: None,
    }
}

/// The results of the guards that need no incident, in evaluation order.
pub fn results(facts: &Facts<'_>) -> Vec<GuardResult> {
    let (ledger, guards) = (Ledger::default(), no_guards());
    let neutral = || neutral_facts(facts.now, &ledger, &guards);
    let Facts {
        ever_healthy,
        isolation,
        paused,
        maintenance,
        grace,
        conflict,
        observe_mode_playbook,
        ..
    } = facts.clone();
    let general = [
        (Facts { ever_healthy, ..neutral() }, Reason::Forming, "the cluster has been seen healthy"),
        (Facts { isolation, ..neutral() }, Reason::Isolated, "quorate is not network-isolated"),
        (Facts { paused, ..neutral() }, Reason::Paused, "the cluster is not paused"),
        (Facts { maintenance, ..neutral() }, Reason::Maintenance, "no maintenance window is open"),
        (Facts { grace, ..neutral() }, Reason::NotConfirmed, "the verdict justifies this repair"),
        (Facts { conflict, ..neutral() }, Reason::Conflict, "no other run is in the way"),
    ];
    let general =
        general.iter().map(|(facts, reason, about)| GuardResult::from_facts(facts, *reason, about));
    let playbook_guards = facts
        .playbook_guards
        .iter()
        .map(|guard| GuardResult::from_playbook_guard(guard, facts.now));
    let mode = GuardResult::from_facts(
        &Facts { observe_mode_playbook, ..neutral() },
        Reason::Observe,
        "the mode is not `observe`",
    );
    general
        .chain(timing_results(facts.ledger, facts.guards, facts.now))
        .chain(playbook_guards)
        .chain([mode])
        .collect()
}

/// The results of the guards that limit when a response may try again.
pub fn timing_results(ledger: &Ledger, guards: &Guards, now: Time) -> Vec<GuardResult> {
    let evaluate = |reason, about, guards: Guards| {
        let mut ledger = ledger.clone();
        if reason != Reason::Approval {
            ledger.denials = 0;
        }
        if reason != Reason::Backoff {
            ledger.failures = 0;
        }
        GuardResult::from_facts(&neutral_facts(now, &ledger, &guards), reason, about)
    };
    let Guards { cooldown, tolerance, attempts, .. } = *guards;
    let backoff = || Guards { backoff: guards.backoff, ..no_guards() };
    vec![
        evaluate(Reason::Cooldown, "no cooldown is in effect", Guards { cooldown, ..no_guards() }),
        evaluate(
            Reason::Tolerance,
            "the failure has lasted longer than the tolerance",
            Guards { tolerance, ..no_guards() },
        ),
        evaluate(Reason::Approval, "no approval request was recently denied or expired", backoff()),
        evaluate(Reason::Backoff, "no backoff is in effect", backoff()),
        evaluate(Reason::Attempts, "attempts are left", Guards { attempts, ..no_guards() }),
    ]
}
