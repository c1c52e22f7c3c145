//! Tracks whether an incident still needs the operator that it asked for.
//!
//! A decision reports only the first guard that blocks. Another run, a pause or a restart can therefore hide the guard
//! that asked for an operator while its cause remains. Such a decision must not resolve the page.

use super::{
    CurrentDecision,
    reason::{DecisionAction, Reason},
};

/// The `ask` or `escalate` decision that is open after `decision`: `decision` itself, or else `earlier` if its
/// cause remains. `verdict` is the verdict label that was journalled with `decision`.
pub(super) fn call_after_decision(
    earlier: Option<CurrentDecision>,
    decision: &CurrentDecision,
    verdict: Option<&str>,
) -> Option<CurrentDecision> {
    if [DecisionAction::Ask, DecisionAction::Escalate]
        .iter()
        .any(|action| action.label() == decision.action)
    {
        return Some(decision.clone());
    }
    earlier.filter(|earlier| !resolves_call(earlier, decision, verdict))
}

/// Whether `decision` shows that the cause of `call`, an earlier `ask` or `escalate` decision, is gone.
#[expect(clippy::wildcard_enum_match_arm, reason = "a new reason must not resolve a page")]
fn resolves_call(
    call: &CurrentDecision,
    decision: &CurrentDecision,
    verdict: Option<&str>,
) -> bool {
    let reason = |current: &CurrentDecision| Reason::parse(current.reason.as_deref()?);
    let (Some(cause), Some(reason)) = (reason(call), reason(decision)) else { return true };
    match reason {
        Reason::Observe | Reason::OwnStore => true,
        // A `confirm` condition that tests for a specific verdict is also false while the verdict is `unknown`, which
        // does not show that the fault is gone.
        Reason::NotConfirmed => verdict != Some("unknown"),
        Reason::NoPlaybook => cause.is_playbook_specific(),
        // `Reason` is ordered like the guards. If a later guard blocks, the guard of `cause` has passed.
        Reason::Version | Reason::Capability => cause < reason,
        // The incident now waits only for runs in progress.
        Reason::Budget => cause == Reason::Budget,
        Reason::Conflict
        | Reason::Cooldown
        | Reason::Tolerance
        | Reason::Approval
        | Reason::Backoff => cause == Reason::Conflict,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::time::Time;

    fn decision(action: &str, reason: Option<Reason>, text: &str) -> CurrentDecision {
        let (action, text) = (action.to_owned(), text.to_owned());
        let reason = reason.map(|reason| reason.label().to_owned());
        CurrentDecision { action, reason, text, until: None, at: Time(0) }
    }

    #[test]
    fn only_later_guards_end_calls() {
        for (cause, reason, text, stays) in [
            (Reason::Attempts, Some(Reason::Conflict), "", true),
            (Reason::Attempts, Some(Reason::Inhibited), "", true),
            (Reason::Attempts, Some(Reason::Grace), "", true),
            (Reason::Attempts, Some(Reason::Backoff), "", true),
            (Reason::Attempts, Some(Reason::NotConfirmed), "The verdict is ready: x.", false),
            (Reason::Attempts, Some(Reason::Capability), "", false),
            (Reason::Attempts, None, "", false),
            (Reason::Permanence, Some(Reason::Capability), "", true),
            (Reason::Permanence, Some(Reason::Observe), "", false),
            (Reason::Conflict, Some(Reason::Backoff), "", false),
        ] {
            let call = call_after_decision(None, &decision("escalate", Some(cause), ""), None);
            let call = call_after_decision(call, &decision("skip", reason, text), None);
            assert_eq!(call.is_some(), stays, "{cause}, then {reason:?} {text}");
        }
    }

    #[test]
    fn journalled_verdict_overrides_text() {
        for (verdict, text, stays) in
            [("unknown", "Reworded.", true), ("ready", "The verdict is unknown: x.", false)]
        {
            let call = Some(decision("escalate", Some(Reason::Attempts), ""));
            let skip = decision("skip", Some(Reason::NotConfirmed), text);
            assert_eq!(
                call_after_decision(call, &skip, Some(verdict)).is_some(),
                stays,
                "{verdict}"
            );
        }
    }
}
