//! Decides whether to run, wait, skip, ask or escalate, always with one reason.
//!
//! The decision is a pure function of [`Facts`]. The guards for every playbook are checked first, then those that this
//! playbook declares ([`super::guard`]). The first guard that blocks gives the reason.

use std::time::Duration;

use super::guard::Guard;
use crate::{
    base::{text, time::Time},
    incident::{
        backoff::Ledger,
        reason::{Decision, DecisionAction, Reason},
    },
    rules::response::{AttemptLimit, Backoff, Guards, MaxUnhealthy},
    run::event::Outcome,
};

/// Guard settings with no cooldown, tolerance, backoff or attempt limit. They are used where those limits do not apply
/// or were already checked, as in a preview or for a run that has started.
pub fn no_guards() -> Guards {
    Guards {
        tolerance: Duration::ZERO,
        cooldown: Duration::ZERO,
        backoff: Backoff::default(),
        attempts: AttemptLimit { max: u32::MAX, per: Duration::ZERO },
        max_unhealthy_nodes: MaxUnhealthy::default(),
    }
}

/// The state of an incident's grace period.
#[derive(Clone, Debug, PartialEq)]
pub struct GraceFacts {
    /// Whether `confirm` has held for the whole grace period.
    pub complete: bool,
    /// Whether `confirm` held in the last sample. `None` if unknown.
    pub holds: Option<bool>,
    /// When to decide again: when `confirm` will have held for the whole grace period or, if it does not hold, one
    /// grace period after the incident opened. If that time has passed, the time of the next probe.
    pub until: Time,
    /// Whether the incident is new: it opened less than one grace period ago, or is still waiting for its first probe.
    pub is_new_incident: bool,
    /// The last verdict and its reason, for display.
    pub verdict: String,
    /// The reading that was missing, where the sample was unknown.
    pub missing: Option<String>,
}

/// Another run that occupies the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// A sentence that names the run.
    pub text: String,
    /// Whether only an operator can end the run.
    pub needs_operator: bool,
}

/// All inputs of a decision.
#[derive(Clone, Debug)]
pub struct Facts<'a> {
    /// The current time.
    pub now: Time,
    /// Whether the cluster was ever seen healthy; `None` where that does not matter.
    pub ever_healthy: Option<bool>,
    /// Why quorate appears to be network-isolated, if it does.
    pub isolation: Option<&'a str>,
    /// Who paused the cluster, why and until when.
    pub paused: Option<String>,
    /// The end of the current maintenance window, if any.
    pub maintenance: Option<Time>,
    /// Whether an Alertmanager silence covers the incident's alerts, which blocks its repair.
    pub silenced: bool,
    /// A sentence that names the response that inhibits this one, if any.
    pub inhibited: Option<String>,
    /// The state of the grace period.
    pub grace: GraceFacts,
    /// Whether a rung of the ladder applies.
    pub has_rung: bool,
    /// When the rung's `after` delay ends.
    pub rung_due_at: Time,
    /// The run that occupies the cluster, if any.
    pub conflict: Option<Conflict>,
    /// The subject's earlier attempts.
    pub ledger: &'a Ledger,
    /// The response's guards.
    pub guards: &'a Guards,
    /// The guards for this playbook and its repair component, in evaluation order.
    pub playbook_guards: Vec<Guard>,
    /// The playbook that would run, if the mode is `observe`.
    pub observe_mode_playbook: Option<String>,
}

/// Evaluates the guards in order. The first that blocks determines the decision.
pub fn decide(facts: &Facts<'_>) -> Decision {
    check_cluster_state(facts)
        .or_else(|| check_confirmation(facts))
        .or_else(|| check_timing(facts))
        .or_else(|| {
            facts.playbook_guards.iter().find_map(|guard| guard.blocking_decision(facts.now))
        })
        .or_else(|| observe_mode_decision(facts.observe_mode_playbook.as_deref()?))
        .unwrap_or_else(|| Decision {
            action: DecisionAction::Run,
            reason: None,
            text: "No guard blocks the repair.".into(),
        })
}

#[expect(clippy::unnecessary_wraps, reason = "every guard answers with an option")]
fn blocking_decision(
    action: DecisionAction,
    reason: Reason,
    text: impl Into<String>,
) -> Option<Decision> {
    Some(Decision::blocked(action, reason, text))
}

/// The decision in `observe` mode when no other guard blocks: report the playbook, but do not run it.
fn observe_mode_decision(playbook: &str) -> Option<Decision> {
    let text = format!(
        "{playbook} would be run now, but the mode is `observe`. To get an approval request instead, set `mode: propose` \
         in the cluster's entry under `clusters`, or in the override that sets `observe`. Changes take effect within \
         seconds."
    );
    blocking_decision(DecisionAction::Skip, Reason::Observe, text)
}

/// The guards on the cluster's general state: never healthy, network-isolated, paused, in maintenance, silenced or
/// inhibited.
fn check_cluster_state(facts: &Facts<'_>) -> Option<Decision> {
    if facts.ever_healthy == Some(false) {
        let text = "quorate has never seen this cluster's voters, so the cluster may still be forming. Repairs start \
                    only after quorate has seen it healthy.";
        return blocking_decision(DecisionAction::Skip, Reason::Forming, text);
    }
    if let Some(why) = facts.isolation {
        let text = format!("quorate may be network-isolated, so it starts no repair: {why}.");
        return blocking_decision(DecisionAction::Skip, Reason::Isolated, text);
    }
    if let Some(pause) = &facts.paused {
        return blocking_decision(DecisionAction::Skip, Reason::Paused, text::sentence(pause));
    }
    if let Some(until) = facts.maintenance {
        let text = format!("The cluster is in a maintenance window until {}.", text::time(until));
        return blocking_decision(DecisionAction::Wait(until), Reason::Maintenance, text);
    }
    if facts.silenced {
        return blocking_decision(
            DecisionAction::Skip,
            Reason::Silenced,
            "The alerts that trigger this response are silenced.",
        );
    }
    if let Some(inhibition) = &facts.inhibited {
        return blocking_decision(DecisionAction::Skip, Reason::Inhibited, inhibition.as_str());
    }
    None
}

/// The guards on the evidence: the grace period, an unknown or unconfirmed verdict, and a ladder without a matching
/// rung.
fn check_confirmation(facts: &Facts<'_>) -> Option<Decision> {
    let grace = &facts.grace;
    if !grace.complete && (grace.is_new_incident || grace.holds == Some(true)) {
        // The text stays on display while the probes change, so it does not quote the verdict.
        let until = text::time(grace.until);
        let text = if grace.holds == Some(true) {
            format!("The grace period lasts until at least {until}.")
        } else {
            format!("The incident is new, so quorate keeps probing until at least {until}.")
        };
        return blocking_decision(DecisionAction::Wait(grace.until), Reason::Grace, text);
    }
    match grace.holds {
        None => {
            let missing = grace.missing.as_deref().unwrap_or("a reading");
            let text = format!(
                "The verdict is {} Missing evidence: {}",
                text::sentence(&grace.verdict),
                text::sentence(missing)
            );
            return blocking_decision(DecisionAction::Skip, Reason::Unknown, text);
        }
        Some(false) => {
            let verdict = text::sentence(&grace.verdict);
            let text = format!("The verdict is {verdict} This repair does not apply.");
            return blocking_decision(DecisionAction::Skip, Reason::NotConfirmed, text);
        }
        Some(true) => {}
    }
    if !facts.has_rung {
        let text = "No playbook in the response's ladder applies.";
        return blocking_decision(DecisionAction::Skip, Reason::NoPlaybook, text);
    }
    None
}

/// The guards that delay or limit attempts: another run in progress, the cooldown after a success, a failure that is
/// too recent to repair (`tolerance`), a denied or expired approval request, the backoff, the attempt limit and the
/// rung's `after` delay.
fn check_timing(facts: &Facts<'_>) -> Option<Decision> {
    let (now, guards, ledger) = (facts.now, facts.guards, facts.ledger);
    if let Some(conflict) = &facts.conflict {
        let action =
            if conflict.needs_operator { DecisionAction::Escalate } else { DecisionAction::Skip };
        return blocking_decision(action, Reason::Conflict, conflict.text.as_str());
    }
    let until = ledger.last_success().map(|at| at.after(guards.cooldown)).filter(|at| *at > now);
    if let Some(until) = until {
        let text = format!("The last run ended recently. In cooldown until {}.", text::time(until));
        return blocking_decision(DecisionAction::Wait(until), Reason::Cooldown, text);
    }
    let tolerated_until = ledger.unhealthy_since.unwrap_or(now).after(guards.tolerance);
    if guards.tolerance > Duration::ZERO && tolerated_until > now {
        let text = format!(
            "The failure is recent and is tolerated until {}.",
            text::time(tolerated_until)
        );
        return blocking_decision(DecisionAction::Wait(tolerated_until), Reason::Tolerance, text);
    }
    if let Some((run, until)) =
        ledger.next_approval_request(&guards.backoff).filter(|(_, at)| *at > now)
    {
        let text = format!(
            "{} was not approved, or was stopped. If the failure persists, quorate requests approval again at {}.",
            run.short(),
            text::time(until)
        );
        return blocking_decision(DecisionAction::Wait(until), Reason::Approval, text);
    }
    if let Some(until) = ledger.backoff_until(&guards.backoff).filter(|until| *until > now) {
        let failed = text::count(ledger.failures, "failed attempt");
        let text = format!("After {failed}, quorate backs off until {}.", text::time(until));
        return blocking_decision(DecisionAction::Wait(until), Reason::Backoff, text);
    }
    if ledger.attempts_within(guards.attempts.per, now) >= guards.attempts.max as usize {
        let text = attempt_limit_message(ledger, guards.attempts);
        return blocking_decision(DecisionAction::Escalate, Reason::Attempts, text);
    }
    if facts.rung_due_at > now {
        let text =
            format!("The ladder's next playbook is due at {}.", text::time(facts.rung_due_at));
        return blocking_decision(DecisionAction::Wait(facts.rung_due_at), Reason::Grace, text);
    }
    None
}

/// The message for the attempt limit: when it lifts, and which setting raises it.
fn attempt_limit_message(ledger: &Ledger, limit: AttemptLimit) -> String {
    let tried = ledger.recent.iter().rev();
    let mut tried = tried.filter(|a| a.outcome != Outcome::Cancelled && !a.denied);
    let oldest = tried.nth((limit.max as usize).saturating_sub(1));
    let until = oldest
        .map_or_else(String::new, |a| format!("at {}, or ", text::time(a.at.after(limit.per))));
    format!(
        "The limit of {} within {} is reached, so an operator must investigate. The next attempt can start \
         {until}when you raise `guards.attempts` in the response. Changes take effect within seconds.",
        text::count(limit.max, "attempt"),
        crate::base::time::format_duration(limit.per)
    )
}

#[cfg(test)]
mod tests;
