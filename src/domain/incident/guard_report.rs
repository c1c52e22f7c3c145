//! Reports what each guard says by itself. A decision names only the first guard that applies.
//!
//! No guard is written twice for that. Each is put to [`decide`] among facts that hold nothing else back.

use super::{
    backoff::Ledger,
    decision::{Decision, Facts, GraceFacts, Reason, decide, no_guards},
    guard::Guard,
};
use crate::{base::time::Time, rules::response::Guards};

/// One guard.
#[derive(Clone, Debug, PartialEq)]
pub struct Asked {
    /// The reason that it would give.
    pub reason: Reason,
    /// What has to be so for it to pass.
    pub about: &'static str,
    /// What it says where it does not.
    pub holds: Option<Decision>,
}

impl Asked {
    /// One that a playbook brings along.
    pub fn declared(guard: &Guard, now: Time) -> Self {
        let (reason, about) = guard.about();
        Self { reason, about, holds: guard.decision(now) }
    }

    fn among(facts: &Facts<'_>, reason: Reason, about: &'static str) -> Self {
        Self { reason, about, holds: Some(decide(facts)).filter(|said| said.reason.is_some()) }
    }
}

/// Facts against which no guard has anything.
pub(super) fn clear<'a>(now: Time, ledger: &'a Ledger, guards: &'a Guards) -> Facts<'a> {
    let (verdict, holds) = (String::new(), Some(true));
    Facts {
        now,
        ever_healthy: None,
        blind: None,
        paused: None,
        maintenance: None,
        silenced: false,
        inhibited: None,
        grace: GraceFacts {
            complete: true,
            holds,
            until: now,
            is_first: false,
            verdict,
            missing: None,
        },
        has_rung: true,
        rung_from: now,
        conflict: None,
        ledger,
        guards,
        declared: Vec::new(),
        observes: None,
    }
}

/// Those that need neither an incident nor a ledger, in the order in which they are asked.
pub fn standing(facts: &Facts<'_>) -> Vec<Asked> {
    let (ledger, guards) = (Ledger::default(), no_guards());
    let clear = || clear(facts.now, &ledger, &guards);
    let Facts { ever_healthy, blind, paused, maintenance, grace, conflict, observes, .. } =
        facts.clone();
    let each = [
        (Facts { ever_healthy, ..clear() }, Reason::Forming, "the cluster has been seen healthy"),
        (Facts { blind, ..clear() }, Reason::Blind, "quorate is not network-isolated"),
        (Facts { paused, ..clear() }, Reason::Paused, "the cluster is not paused"),
        (Facts { maintenance, ..clear() }, Reason::Maintenance, "no maintenance window is open"),
        (Facts { grace, ..clear() }, Reason::NotConfirmed, "the verdict justifies this repair"),
        (Facts { conflict, ..clear() }, Reason::Conflict, "no other run is in progress"),
    ];
    let each = each.iter().map(|(facts, reason, about)| Asked::among(facts, *reason, about));
    let declared = facts.declared.iter().map(|guard| Asked::declared(guard, facts.now));
    let mode =
        Asked::among(&Facts { observes, ..clear() }, Reason::Observe, "the mode is not `observe`");
    each.chain(declared).chain([mode]).collect()
}

/// Those that say when a response may try again.
pub fn pace(ledger: &Ledger, guards: &Guards, now: Time) -> Vec<Asked> {
    let ask = |reason, about, guards: Guards| {
        let mut ledger = ledger.clone();
        if reason != Reason::Approval {
            ledger.denials = 0;
        }
        if reason != Reason::Backoff {
            ledger.failures = 0;
        }
        Asked::among(&clear(now, &ledger, &guards), reason, about)
    };
    let Guards { cooldown, tolerance, attempts, .. } = *guards;
    let backoff = || Guards { backoff: guards.backoff, ..no_guards() };
    vec![
        ask(Reason::Cooldown, "no cooldown is in effect", Guards { cooldown, ..no_guards() }),
        ask(
            Reason::Tolerance,
            "the failure has lasted longer than the tolerance",
            Guards { tolerance, ..no_guards() },
        ),
        ask(Reason::Approval, "no approval request was recently denied or expired", backoff()),
        ask(Reason::Backoff, "no backoff is in effect", backoff()),
        ask(Reason::Attempts, "attempts are left", Guards { attempts, ..no_guards() }),
    ]
}
