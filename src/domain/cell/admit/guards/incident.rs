//! Evaluates the guards for the rungs of one incident.

use std::time::Duration;

use super::{
    GuardInputs,
    harm::Harm,
    incident_facts,
    ladder::{IndexedRung, Ladder, escalate_repeated_failures},
    playbook_guards, rung_params,
};
use crate::{
    base::{id::PlaybookName, text, time::Time},
    cell::{
        Cell,
        admit::{
            decision::{self, Conflict, Facts},
            guard::Guard,
            policy::{Decider, ModeDecision, Trigger},
            suitability::skipped_rungs_note,
        },
        respond::{
            fault::component_for,
            variables::{response_bindings, subject_signals},
        },
    },
    incident::{
        Incident,
        backoff::Ledger,
        correlation::Signal,
        reason::{Decision, DecisionAction, Reason},
    },
    inventory::Mode,
    rules::{
        bindings::Bindings,
        playbook::params::ParamType,
        response::{RepairComponent, Response, Rung},
    },
    run::state::Run,
};

/// An incident, with the variables of its response as they are now.
pub(in crate::cell) struct IncidentGuards<'a, 'r> {
    cell: &'a Cell,
    incident: &'a Incident,
    response: &'r Response,
    signals: Vec<Signal>,
    pub(in crate::cell) bindings: Bindings,
    now: Time,
}

impl<'a, 'r> IncidentGuards<'a, 'r> {
    pub(in crate::cell) fn new(
        cell: &'a Cell,
        incident: &'a Incident,
        response: &'r Response,
        now: Time,
    ) -> Self {
        let signals = subject_signals(cell, &incident.subject, response, now);
        let bindings = response_bindings(cell, &incident.subject, &signals, now);
        Self { cell, incident, response, signals, bindings, now }
    }

    /// The rung that is next.
    #[expect(clippy::redundant_closure_for_method_calls, reason = "the path fixes a lifetime")]
    pub(in crate::cell) fn rung(&self) -> Option<IndexedRung<'r>> {
        self.with_ladder(|ladder| ladder.choose())
    }

    /// Whether the ladder would choose this rung again if its open request expired now.
    pub(in crate::cell) fn still_offers(&self, (index, rung): IndexedRung<'_>) -> bool {
        let Self { cell, incident, response, now, .. } = *self;
        !cell.is_silenced(response, &incident.subject, &self.signals, now)
            && cell.state.pause(now).is_none()
            && self.mode_of(rung).mode != Mode::Observe
            && self.with_ladder(|ladder| ladder.still_offers((index, rung)))
    }

    fn with_ladder<T>(&self, read: impl FnOnce(&Ladder<'_, 'r>) -> T) -> T {
        let Self { cell, incident, response, .. } = *self;
        let can_run = |rung: &Rung| self.decide(Some(rung), None).action == DecisionAction::Run;
        let (bindings, mode_of) = (&self.bindings, &|rung: &Rung| self.mode_of(rung));
        read(&Ladder { cell, incident, response, bindings, mode_of, can_run: &can_run })
    }

    /// The mode that the configuration gives a rung.
    fn mode_of(&self, rung: &Rung) -> ModeDecision {
        let playbook = self.cell.setup.rules.playbooks.get(&rung.playbook);
        let mut node_params = playbook
            .iter()
            .flat_map(|it| &it.params)
            .filter(|it| it.ty == ParamType::Node)
            .peekable();
        let params = node_params.peek().and_then(|_| rung_params(rung, &self.bindings).ok());
        let param_nodes = node_params.filter_map(|param| {
            params.as_ref()?.get(&param.name).or(param.default.as_ref())?.as_str()
        });
        let subject_node =
            self.incident.subject.node().filter(|_| self.response.about == RepairComponent::Node);
        self.cell.decide_mode(
            rung.playbook.as_str(),
            Trigger::Rung(rung),
            param_nodes.chain(subject_node),
        )
    }

    /// Replaces a decision about a fault that is still there while the incident is snoozed.
    fn apply_snooze(&self, decision: Decision) -> Decision {
        use Reason::{Inhibited, NotConfirmed, Unknown};
        let is_about_evidence = matches!(decision.reason, Some(NotConfirmed | Unknown | Inhibited));
        let Some(snooze) = self.incident.snooze_at(self.now).filter(|_| !is_about_evidence) else {
            return decision;
        };
        Decision::blocked(DecisionAction::Wait(snooze.until), Reason::Approval, snooze.describe())
    }

    /// Replaces a decision about the next attempt if a playbook has handed the incident to an operator.
    fn apply_escalation(&self, decision: Decision) -> Decision {
        use Reason::{Attempts, Backoff, Cooldown, NoPlaybook, Tolerance};
        let is_about_attempt = decision.reason.is_none_or(|reason| {
            reason.is_playbook_specific()
                || matches!(reason, Attempts | Backoff | Cooldown | NoPlaybook | Tolerance)
        });
        let run = self.cell.escalating_run(self.incident).filter(|_| is_about_attempt);
        let Some((run, message)) = run.zip(run.and_then(Run::escalation)) else { return decision };
        let text =
            format!("{} needs an operator at {}", run.plan.playbook, text::sentence(message));
        Decision::blocked(DecisionAction::Escalate, Attempts, text)
    }

    /// The decision about a rung. `conflict` is a run that is in its way.
    pub(super) fn decide(&self, rung: Option<&Rung>, conflict: Option<Conflict>) -> Decision {
        let Self { cell, incident, response, now, .. } = *self;
        let (subject, name) = (&incident.subject, rung.map(|rung| &rung.playbook));
        let playbook = name.and_then(|name| cell.setup.rules.playbooks.get(name));
        let observe_mode =
            rung.map(|rung| self.mode_of(rung)).filter(|it| it.mode == Mode::Observe);
        let mut attempts = cell.attempts_for((response, subject), name, now);
        // A cooldown keeps unattended repairs from repeating. During an outage, an operator is asked at once.
        let needs_approval = rung.is_some_and(|rung| self.mode_of(rung).mode == Mode::Propose);
        let mut limits = response.guards.clone();
        let is_in_cooldown =
            attempts.last_success().is_some_and(|at| at.after(limits.cooldown) > now);
        if needs_approval && is_in_cooldown && cell.is_outage_of(response, now) {
            limits.cooldown = Duration::ZERO;
        }
        if incident.is_retry_due {
            attempts = Ledger { unhealthy_since: attempts.unhealthy_since, ..Ledger::default() };
        }
        let harm = playbook.map_or(Harm::Some, |one| cell.harm_of(one.destroys, &one.steps));
        let facts = Facts {
            isolation: harm.objection(cell.last_observation(), /* approver_decides */ true),
            has_rung: rung.is_some(),
            rung_due_at: rung
                .map_or(now, |rung| incident.confirmed_at.unwrap_or(now).after(rung.after)),
            conflict,
            playbook_guards: playbook.zip(rung).map_or_else(Vec::new, |(playbook, rung)| {
                let params = rung_params(rung, &self.bindings).unwrap_or_default();
                let destroyed = playbook.members_at_risk(&params);
                let guard_inputs =
                    GuardInputs::at_dispatch(playbook.destroys, destroyed, &playbook.steps);
                let mut guards = if playbook.only_reads() {
                    Vec::new()
                } else {
                    let (component, approver_decides) = (component_for(response.about), false);
                    component.guards(cell, subject, &response.guards, approver_decides)
                };
                // The run checks this guard again, and then requests approval.
                guards.retain(|it| !(incident.is_retry_due && matches!(it, Guard::Unhealthy(_))));
                guards.extend(cell.removal_guard(playbook, &params));
                guards.extend(playbook_guards(cell, &guard_inputs, cell.last_observation()));
                guards
            }),
            observe_mode_playbook: name
                .filter(|_| observe_mode.is_some())
                .map(PlaybookName::to_string),
            ..incident_facts(
                cell,
                incident,
                response,
                (&self.signals, &self.bindings),
                (&attempts, &limits),
                now,
            )
        };
        let mut decision = decision::decide(&facts);
        let remaining = response.ladder.get(incident.next_rung..).unwrap_or_default();
        if decision.reason == Some(Reason::NoPlaybook)
            && let Some(note) = skipped_rungs_note(remaining, &self.bindings, cell.inventory())
        {
            decision.text = format!("{} {note}", decision.text);
        }
        if let Some((observe_mode, name)) =
            observe_mode.zip(name).filter(|_| decision.reason == Some(Reason::Observe))
            && matches!(observe_mode.by, Decider::Policy(..) | Decider::ExemptLabel)
        {
            decision.text =
                format!("{name} would be run now, but it is turned off by {}.", observe_mode.by);
        }
        if let Some(rung) = rung {
            decision = escalate_repeated_failures(decision, (response, rung), &attempts);
        }
        self.apply_snooze(self.apply_escalation(decision))
    }
}
