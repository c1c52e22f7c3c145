//! Decides what to do about an incident, records a changed decision and dispatches the run.

use std::sync::Arc;

use super::{IncidentHandler, preemption, subject::RunSubject};
use crate::{
    base::{
        id::{IncidentId, RunId},
        time::Time,
    },
    cell::{
        admit::{
            decision::Conflict,
            guards::{self, IncidentGuards},
            policy::Trigger,
        },
        effect::TelemetryEvent,
        respond::{
            fault::component_for,
            variables::{response_bindings, subject_signals},
        },
    },
    incident::{
        CurrentDecision, Incident, IncidentEvent,
        basis::Basis,
        reason::{Decision, DecisionAction, Reason},
    },
    inventory::Mode,
    journal::record::Record,
    rules::{
        expr::Value,
        playbook::{model::DestructionLevel, params::ParamType},
        response::{Response, Rung},
    },
    run::{
        alert::RunAlert,
        event::{RunEvent, RunRecord},
        plan::Plan,
        scope::RunScope,
        state::Run,
    },
};

impl IncidentHandler<'_> {
    /// Decides about every open incident.
    pub(in crate::cell) fn decide_all(&mut self) {
        for id in self.open_incident_ids() {
            self.decide(id, None);
        }
    }

    /// Decides again about each incident whose last decision was to wait until a time that has now passed. An incident
    /// that no probe has evaluated since quorate started waits for the probe in flight.
    pub(in crate::cell) fn decide_due(&mut self) {
        let is_due = |incident: &&Incident| {
            let until = incident.decision.as_ref().and_then(|current| current.until);
            let has_sample = self.draft.cell.streaks_of(incident.id).first_sample.is_some();
            until.is_some_and(|until| until <= self.draft.now)
                && (has_sample || self.draft.cell.probes.last_error.is_some())
        };
        let due = self.draft.cell.state.open_incidents().filter(is_due).map(|incident| incident.id);
        for id in due.collect::<Vec<_>>() {
            self.decide(id, None);
        }
    }

    /// Decides about one incident. If only other runs could hold its repair back, it joins the queue, which then starts
    /// it or records why it waits. `arrived` is the arrival time of the alert that triggered this, if any.
    pub(in crate::cell) fn decide(&mut self, id: IncidentId, arrived: Option<Time>) {
        let Some(response) = self.response_awaiting_decision(id) else { return };
        if let Some((open_run, _)) = self.draft.incident(id).and_then(|one| one.open_runs().next())
        {
            return self.decide_beside_request(id, &response, open_run);
        }
        if self.queue_diagnostic(id, &response) {
            return;
        }
        self.draft.arrivals.extend(arrived.map(|at| (id, at)));
        let (mut rung, mut decision) = self.decision_for(id, &response);
        let is_pass_over = decision.reason == Some(Reason::NoPlaybook)
            || self.should_restart_ladder(id, &response, &decision);
        if is_pass_over && self.end_ladder_pass(id) {
            // No later rung can run, so the next attempt starts at the first rung.
            (rung, decision) = self.decision_for(id, &response);
        }
        if let Some((index, rung)) = rung.filter(|_| decision.action == DecisionAction::Run) {
            if self.keep_queued(id, index) {
                return;
            }
            match self.plan_rung(id, &response, &rung) {
                Ok((run_subject, plan)) => {
                    let request = self.draft.cell.plan_request(
                        &run_subject,
                        &plan,
                        self.rung_mode(id, &rung, &plan),
                    );
                    return self.enqueue(id, index, request);
                }
                Err(error) => decision = unplannable_decision(&rung, &error),
            }
        }
        self.draft.cell.queue.remove_incident(id);
        if let DecisionAction::Wait(until) = decision.action {
            self.draft.wake_at(until);
        }
        self.append_decision(id, &response, &decision);
    }

    /// The response of an open incident that has no diagnostic at work, and no open run apart from one that waits for
    /// approval without locks.
    fn response_awaiting_decision(&self, id: IncidentId) -> Option<Arc<Response>> {
        let incident = self.draft.incident(id).filter(|one| {
            one.closed.is_none()
                && !one.is_diagnosing()
                && (!one.is_repairing()
                    || self.draft.cell.run_awaiting_approval_without_locks(one).is_some())
        })?;
        self.draft.cell.response(incident.subject.response.as_str()).cloned()
    }

    /// Starts the run of an incident that the queue lets through. Returns false if the incident may no longer run, or
    /// needs other locks than it queued for.
    pub(in crate::cell) fn dispatch_if_unchanged(
        &mut self,
        id: IncidentId,
        scope: &RunScope,
    ) -> bool {
        let Some(response) = self.response_awaiting_decision(id) else { return false };
        let (has_open_run, has_paged) = self.draft.incident(id).map_or((false, false), |one| {
            (one.is_repairing(), one.open_ask_or_escalation.is_some())
        });
        if !has_open_run && self.dispatch_diagnostic(id, &response) {
            return true;
        }
        let (rung, decision) = self.decision_for(id, &response);
        let Some((index, rung)) = rung.filter(|_| decision.action == DecisionAction::Run) else {
            return false;
        };
        if has_open_run && !self.may_run_beside_request(id, (index, &rung), &decision) {
            return false;
        }
        let plan = self.plan_rung(id, &response, &rung).ok().map(|(_, plan)| plan);
        let Some(plan) = plan.filter(|plan| plan.scope == *scope) else { return false };
        // A retry may fail again, so it does not resolve a page.
        let has_run = |one: &Incident| one.runs.iter().any(|(_, name, _)| *name == rung.playbook);
        if !(has_paged && rung.is_retried && self.draft.incident(id).is_some_and(has_run)) {
            self.append_decision(id, &response, &decision);
        }
        self.dispatch_run(id, &response, (index, &rung), plan);
        true
    }

    /// The decision for an incident, with the rung that it applies to. `Run` means that the incident may join the
    /// queue.
    ///
    /// While a run works on the same subject or holds a lock that the repair needs, the cluster is in a transient
    /// state, which other guards could misjudge.
    /// The decision is then `conflict`, so that no operator is paged.
    pub(in crate::cell) fn decision_for(
        &self,
        id: IncidentId,
        response: &Arc<Response>,
    ) -> (Option<(usize, Rung)>, Decision) {
        let (cell, now) = (&self.draft.cell, self.draft.now);
        let (rung, decision) = guards::decision_with_conflict(
            guards::cluster_wide_conflict(cell),
            cell,
            id,
            response,
            now,
        );
        if decision.action == DecisionAction::Run {
            let repair =
                (!cell.repairs_quorum(response)).then(|| cell.ready_quorum_repair(now)).flatten();
            let Some(text) = repair.map(preemption::quorum_priority_message) else {
                return (rung, decision);
            };
            return (
                rung,
                Decision { action: DecisionAction::Skip, reason: Some(Reason::Conflict), text },
            );
        }
        let may_conflict =
            decision.reason != Some(Reason::Conflict) && cell.state.open_runs().next().is_some();
        let blocking = rung.as_ref().filter(|_| may_conflict);
        let blocking = blocking
            .and_then(|(_, rung)| cell.blocking_run(&cell.rung_request(id, response, rung)?));
        let Some((run, text)) = blocking else { return (rung, decision) };
        // A run that a quorum repair would preempt must not hide that the repair needs an operator.
        if matches!(decision.action, DecisionAction::Ask | DecisionAction::Escalate)
            && cell.repairs_quorum(response)
            && run.incident.is_some()
            && cell.is_preemptible_run(run)
            && !preemption::touches_etcd(cell, run)
        {
            return (rung, decision);
        }
        guards::decision_with_conflict(
            Some(Conflict { text, needs_operator: false }),
            cell,
            id,
            response,
            now,
        )
    }

    /// Whether to restart the ladder from its first rung. It restarts if guards block the next rung's playbook, and an
    /// earlier rung may work now: it has become eligible again, or another member has failed since the last run began.
    /// It does not restart if only one attempt is left, which is reserved for the later rungs.
    fn should_restart_ladder(
        &self,
        id: IncidentId,
        response: &Response,
        decision: &Decision,
    ) -> bool {
        let Some(incident) = self.draft.incident(id) else { return false };
        let limit = &response.guards.attempts;
        let tried =
            self.draft.cell.attempts_for((response, &incident.subject), None, self.draft.now);
        let tried = tried.attempts_within(limit.per, self.draft.now);
        decision.reason.is_some_and(Reason::is_playbook_specific)
            && (!self.draft.cell.streaks_of(id).earlier_rung_already_tried
                || self.has_worsened(incident, response))
            && tried + 1 < limit.max as usize
            && self.earlier_rung_applies(incident, response)
    }

    /// Whether another part of the subject has failed since the incident's last run began.
    fn has_worsened(&self, incident: &Incident, response: &Response) -> bool {
        let cell = &self.draft.cell;
        let run = incident.runs.last().and_then(|(run, ..)| cell.state.runs.get(run));
        let failure = component_for(response.about).latest_failure(cell);
        run.zip(failure).is_some_and(|(run, failure)| failure > run.started_at)
    }

    /// Whether a rung before the next one applies. Those with `retry` are left out, because they need no new pass.
    pub(super) fn earlier_rung_applies(&self, incident: &Incident, response: &Response) -> bool {
        let signals =
            subject_signals(&self.draft.cell, &incident.subject, response, self.draft.now);
        let bindings =
            response_bindings(&self.draft.cell, &incident.subject, &signals, self.draft.now);
        let mut earlier = response.ladder.iter().take(incident.next_rung);
        earlier.any(|rung| {
            !rung.is_diagnostic
                && !rung.is_retried
                && !incident.has_already_run_once_rung(rung)
                && rung.applies(&bindings)
        })
    }

    /// Journals a decision if it has changed.
    pub(in crate::cell) fn append_decision(
        &mut self,
        id: IncidentId,
        response: &Response,
        decision: &Decision,
    ) {
        let arrived = self.draft.arrivals.remove(&id);
        let Some(incident) = self.draft.incident(id) else { return };
        let reason = decision.reason.map(|reason| reason.label().to_owned());
        let same = incident.decision.as_ref().filter(|current| {
            current.action == decision.action.label() && current.reason == reason
        });
        if same.is_some_and(|current| !is_decision_text_outdated(decision, current, self.draft.now))
        {
            return;
        }
        let verdict = (decision.reason == Some(Reason::NotConfirmed))
            .then(|| component_for(response.about).verdict(&self.draft.cell, &incident.subject).0);
        let guards = || IncidentGuards::new(&self.draft.cell, incident, response, self.draft.now);
        let playbook = (decision.reason == Some(Reason::Observe))
            .then(|| Some(guards().rung()?.1.playbook.clone()))
            .flatten();
        if same.is_none() {
            let response = incident.subject.response.clone();
            let latency = decision_latency(incident.decision.as_ref(), arrived, self.draft.now);
            self.draft.telemetry.extend(latency.map(TelemetryEvent::DecisionLatency));
            let skipped =
                decision.reason.map(|reason| TelemetryEvent::Skipped { response, reason });
            self.draft.telemetry.extend(skipped);
        }
        let event = IncidentEvent::Decided {
            playbook,
            action: decision.action.label().into(),
            reason,
            text: decision.text.clone(),
            until: match decision.action {
                DecisionAction::Wait(until) => Some(until),
                DecisionAction::Run
                | DecisionAction::Skip
                | DecisionAction::Ask
                | DecisionAction::Escalate => None,
            },
            verdict,
            basis: Basis::is_stored_for(decision.reason).then(|| self.decision_basis(id)).flatten(),
        };
        self.write_incident_event(id, event);
    }

    /// The current inputs of an incident's decision, to journal with it.
    fn decision_basis(&self, id: IncidentId) -> Option<Box<Basis>> {
        let incident = self.draft.incident(id).filter(|incident| {
            incident.snooze_at(self.draft.now).is_none()
                && self.draft.cell.escalating_run(incident).is_none()
        })?;
        let subject = &incident.subject;
        let response = self.draft.cell.response(subject.response.as_str())?;
        let signals = subject_signals(&self.draft.cell, subject, response, self.draft.now);
        let values = response_bindings(&self.draft.cell, subject, &signals, self.draft.now).values;
        let rung = IncidentGuards::new(&self.draft.cell, incident, response, self.draft.now).rung();
        let playbook = rung.map(|(_, rung)| &rung.playbook);
        let ledger = self.draft.cell.attempts_for((response, subject), playbook, self.draft.now);
        let held = self.draft.cell.streaks_of(id).confirming.progress();
        Some(Box::new(Basis::new(values, held, response, (incident, &ledger), self.draft.now)))
    }

    /// Resolves a rung into the subject and plan of its run. An `Err` says why that failed.
    pub(super) fn plan_rung<'r>(
        &self,
        id: IncidentId,
        response: &'r Arc<Response>,
        rung: &Rung,
    ) -> Result<(RunSubject<'r>, Plan), String> {
        let incident = self.draft.incident(id).ok_or("the incident no longer exists")?;
        let rules = &self.draft.cell.setup.rules;
        let playbook = rules.playbooks.get(&rung.playbook).ok_or("the playbook is not loaded")?;
        let subject = &incident.subject;
        let signals = subject_signals(&self.draft.cell, subject, response, self.draft.now);
        let bindings = response_bindings(&self.draft.cell, subject, &signals, self.draft.now);
        let mut params = guards::rung_params(rung, &bindings)?;
        for param in playbook.params.iter().filter(|param| param.ty == ParamType::Host) {
            if let Some(Value::Str(instance)) = params.get_mut(&param.name)
                && let Ok(host) = self.draft.cell.host_of_instance(instance)
            {
                *instance = host.as_str().into();
            }
        }
        let mut plan =
            self.draft.cell.plan(playbook, params).map_err(|errors| errors.join("; "))?;
        plan.alert = RunAlert::of_incident(&signals, &incident.alert);
        let run_subject = RunSubject::for_response(response, subject.clone());
        plan.scope = self.draft.cell.run_scope(&plan, &run_subject, self.draft.now);
        Ok((run_subject, plan))
    }

    /// The mode that the configuration gives a rung's plan. If the incident or its response is gone, the run must ask.
    pub(super) fn configured_mode(&self, id: IncidentId, rung: &Rung, plan: &Plan) -> Mode {
        let cell = &self.draft.cell;
        let run_subject = self.draft.incident(id).and_then(|incident| {
            let response = cell.response(incident.subject.response.as_str())?;
            Some(RunSubject::for_response(response, incident.subject.clone()))
        });
        run_subject.map_or(Mode::Propose, |run_subject| {
            cell.decide_plan_mode(&run_subject, plan, Trigger::Rung(rung)).mode
        })
    }

    /// The mode in which a rung's plan runs now.
    pub(super) fn rung_mode(&self, id: IncidentId, rung: &Rung, plan: &Plan) -> Mode {
        let mode = self.configured_mode(id, rung, plan);
        let has_reason_to_ask = mode == Mode::Auto
            && !rung.is_diagnostic
            && !self.draft.cell.reasons_to_ask(Some(id), plan, self.draft.now).is_empty();
        if has_reason_to_ask { Mode::Propose } else { mode }
    }

    /// Journals the start of a run. The executor begins it in the same call of `Cell::step`.
    pub(super) fn dispatch_run(
        &mut self,
        id: IncidentId,
        response: &Response,
        (index, rung): (usize, &Rung),
        plan: Plan,
    ) {
        let run = RunId(self.draft.cell.ids.next_id(self.draft.now));
        let playbook = rung.playbook.clone();
        let dispatched = if rung.is_diagnostic {
            IncidentEvent::DiagnosticStarted { run, playbook, rung: index }
        } else {
            IncidentEvent::Dispatched { run, playbook, rung: index }
        };
        self.write_incident_event(id, dispatched);
        let mode = self.rung_mode(id, rung, &plan);
        let event = RunEvent::RunStarted {
            incident: Some(id),
            plan: Arc::new(plan),
            mode: mode.into(),
            by: format!("response {}", response.name),
        };
        self.draft.apply_record(Record::Run(RunRecord { run, event }));
        self.draft.admit_run(run);
    }
}

/// Whether a run destroyed data, or may have.
pub(in crate::cell) fn is_destructive(run: &Run) -> bool {
    run.plan.destroys == DestructionLevel::Data && run.point_of_no_return.is_some()
}

/// The time since the alert arrived, or since the previous decision's wait ended.
fn decision_latency(
    before: Option<&CurrentDecision>,
    arrived: Option<Time>,
    now: Time,
) -> Option<std::time::Duration> {
    let since = arrived.or_else(|| before.and_then(|current| current.until));
    since.map(|since| now.since(since))
}

/// The decision for a playbook that cannot be planned. It escalates with the reason `no_playbook`.
fn unplannable_decision(rung: &Rung, error: &str) -> Decision {
    let text = format!(
        "Playbook {} cannot be planned for this incident: {}. Correct the playbook, or the rung's `with` in the \
         response.",
        rung.playbook,
        error.trim_end_matches('.')
    );
    Decision { action: DecisionAction::Escalate, reason: Some(Reason::NoPlaybook), text }
}

/// Whether a decision with an unchanged reason must be journalled again, because the old text names an outdated
/// verdict, time or playbook.
fn is_decision_text_outdated(decision: &Decision, before: &CurrentDecision, now: Time) -> bool {
    let verdict = |text: &str| text.split([':', ';']).next().map(str::to_owned);
    let has_wait_ended = before.until.is_some_and(|until| until <= now);
    match decision.action {
        // A reload may move the end of a maintenance window.
        DecisionAction::Wait(until) if decision.reason == Some(Reason::Maintenance) => {
            before.until != Some(until)
        }
        DecisionAction::Wait(until) => has_wait_ended && until > now,
        DecisionAction::Run
        | DecisionAction::Skip
        | DecisionAction::Ask
        | DecisionAction::Escalate => {
            // In `observe` mode, the text names the playbook that would run.
            let is_observe_mode = decision.reason == Some(Reason::Observe);
            let quotes_verdict =
                matches!(decision.reason, Some(Reason::NotConfirmed | Reason::Unknown));
            (is_observe_mode && decision.text != before.text)
                || (quotes_verdict && verdict(&decision.text) != verdict(&before.text))
        }
    }
}
