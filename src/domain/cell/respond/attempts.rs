//! Records how a run ended, in its incident and in the attempt history of its subject.

use super::{IncidentHandler, decide::is_destructive};
use crate::{
    base::{
        id::{IncidentId, RunId},
        text,
        time::Time,
    },
    cell::{admit::guards::ladder::is_unanswered, effect::TelemetryEvent},
    incident::{
        IncidentEvent, Streaks,
        backoff::{Attempt, Subject},
        reason::{Decision, DecisionAction, Reason},
    },
    journal::record::{AttemptRecord, Record},
    rules::{action::ChangeScope, playbook::model::collect_action_calls},
    run::{
        event::Outcome,
        state::{Run, Unwind},
    },
};

impl IncidentHandler<'_> {
    /// Ends a pass down the ladder that is between rungs, because no further rung applies or the incident closes.
    /// Returns whether such a pass was in progress.
    pub(in crate::cell) fn end_ladder_pass(&mut self, id: IncidentId) -> bool {
        let incident =
            self.draft.incident(id).filter(|one| one.next_rung > 0 && !one.is_repairing());
        let last = incident.and_then(|incident| incident.runs.last().cloned());
        let Some((run, _, Some(outcome))) = last else { return false };
        self.write_incident_event(id, IncidentEvent::RungEnded { run, outcome, is_last: true });
        self.record_ladder_pass(id);
        true
    }

    /// Updates the incident and the attempt history when a run ends.
    pub(in crate::cell) fn handle_run_end(&mut self, run: RunId, outcome: Outcome) {
        let Some(ended) = self.draft.cell.state.runs.get(&run).cloned() else { return };
        if ended.plan.is_routine() {
            return;
        }
        if self.draft.cell.state.is_diagnostic(&ended) {
            return self.attach_diagnostic_output(run, outcome);
        }
        match ended.incident {
            Some(id) => self.end_rung(id, &ended, outcome),
            None => self.end_manual_run(&ended, outcome),
        }
    }

    /// A manual run counts as an attempt of its response, so cooldown and backoff apply. One that failed before any
    /// change does not count, and nor does a backup or one of the response's diagnostics.
    fn end_manual_run(&mut self, run: &Run, outcome: Outcome) {
        let is_backup =
            collect_action_calls(&run.plan.steps).iter().any(|call| call.traits.has_measurements);
        let is_exempt = (outcome == Outcome::Undone || is_backup)
            && !run.has_changed(ChangeScope::affects_cluster);
        let run_subject = self.draft.cell.subject_of_run(run);
        if !is_exempt && !run_subject.has_diagnostic_rung(&run.plan) {
            let subject = run_subject.subject;
            self.record_attempt(subject, run.id, outcome);
        }
    }

    fn end_rung(&mut self, id: IncidentId, run: &Run, outcome: Outcome) {
        let Some(incident) = self.draft.incident(id) else { return };
        let response = self.draft.cell.response(incident.subject.response.as_str());
        let rung = response.and_then(|one| one.rung_of(&run.plan.playbook, incident.next_rung));
        let (is_optional, is_retried) =
            rung.map_or((false, false), |(_, rung)| (rung.is_optional, rung.is_retried));
        let will_ask_again = is_retried && response.is_some_and(|one| is_unanswered(one, run));
        let has_failed = matches!(outcome, Outcome::Failed | Outcome::Undone);
        // The ladder stops after a run that was abandoned, destroyed data or escalated. After a snooze, it starts
        // again.
        let stops_ladder = run.unwind.as_ref().is_some_and(Unwind::is_abandoned)
            || is_destructive(run)
            || run.escalation().is_some()
            || incident.snooze_at(self.draft.now).is_some();
        let continues_ladder = !stops_ladder
            && response.is_some_and(|one| {
                incident.next_rung < one.ladder.len()
                    && !self.draft.cell.leaves_rung_untried(incident, one, run)
            })
            && (has_failed || will_ask_again || (is_optional && run.approval_failure().is_some()));
        let is_last = !continues_ladder && incident.open_runs().all(|(open, _)| open == run.id);
        let subject = incident.subject.clone();
        if !is_last {
            // Unless it was denied, an optional rung is offered again if a guard blocks the next one.
            let is_tried = !is_optional || run.denied.is_some();
            let streaks =
                Streaks { earlier_rung_already_tried: is_tried, ..self.draft.cell.streaks_of(id) };
            self.draft.cell.streaks.insert_mut(id, streaks);
        }
        self.write_incident_event(id, IncidentEvent::RungEnded { run: run.id, outcome, is_last });
        if is_last {
            self.record_ladder_pass(id);
        }
        if is_retried && !will_ask_again {
            self.record_attempt(subject, run.id, outcome);
        }
        if is_retried && has_failed {
            self.record_backoff(id, run);
        }
    }

    /// Records a pass down the ladder as one attempt, by its last run. The runs of rungs with `retry` are recorded one
    /// by one.
    fn record_ladder_pass(&mut self, id: IncidentId) {
        let cell = &self.draft.cell;
        let Some(incident) = cell.state.incidents.get(&id) else { return };
        let response = cell.response(incident.subject.response.as_str());
        let mut runs = incident.runs.iter();
        let last = runs.rfind(|(_, name, _)| !response.is_some_and(|one| one.retries(name)));
        let Some(&(run, _, Some(outcome))) = last else { return };
        let recent = cell.state.ledgers.get(&incident.subject).map(|ledger| &ledger.recent);
        if recent.into_iter().flatten().all(|attempt| attempt.run != run) {
            self.record_attempt(incident.subject.clone(), run, outcome);
        }
    }

    /// Counts the backoff of a rung with `retry`, although the next decision may be about a later rung. A decision that
    /// has paged an operator stays in force.
    fn record_backoff(&mut self, id: IncidentId, run: &Run) {
        let cell = &self.draft.cell;
        let Some((response, subject)) = cell.run_response_and_subject(run) else { return };
        let (response, playbook) = (response.clone(), &run.plan.playbook);
        let attempts = cell.attempts_for((&response, &subject), Some(playbook), self.draft.now);
        let Some(until) = attempts.backoff_until(&response.guards.backoff) else { return };
        let reason = Reason::Backoff;
        if self.draft.incident(id).is_some_and(|incident| incident.open_ask_or_escalation.is_some())
        {
            let response = subject.response;
            return self.draft.telemetry.push(TelemetryEvent::Skipped { response, reason });
        }
        let failed = text::count(attempts.failures, "failed attempt");
        let text = format!("After {failed}, {playbook} backs off until {}.", text::time(until));
        let decision = Decision { action: DecisionAction::Wait(until), reason: Some(reason), text };
        self.append_decision(id, &response, &decision);
    }

    /// The earliest time of the next approval request if this run's request is denied now.
    pub(in crate::cell) fn next_approval_request_time(&self, run: RunId) -> Option<Time> {
        let cell = &self.draft.cell;
        let requesting_run = cell.state.runs.get(&run).filter(|run| run.incident.is_some())?;
        let (response, subject) = cell.run_response_and_subject(requesting_run)?;
        let playbook = Some(&requesting_run.plan.playbook);
        let mut attempts = cell.attempts_for((response, &subject), playbook, self.draft.now);
        attempts.record_attempt(Attempt {
            denied: true,
            ..self.finished_attempt(run, Outcome::Cancelled)?
        });
        attempts.next_approval_request(&response.guards.backoff).map(|(_, at)| at)
    }

    fn record_attempt(&mut self, subject: Subject, run: RunId, outcome: Outcome) {
        if let Some(attempt) = self.finished_attempt(run, outcome) {
            self.draft.apply_record(Record::AttemptEnded(AttemptRecord { subject, attempt }));
        }
    }

    fn finished_attempt(&self, run: RunId, outcome: Outcome) -> Option<Attempt> {
        let run = self.draft.cell.state.runs.get(&run)?;
        Some(Attempt {
            run: run.id,
            playbook: run.plan.playbook.clone(),
            outcome,
            at: self.draft.now,
            approved: run.effective_approval().is_some(),
            destructive: is_destructive(run),
            denied: run.approval_failure().is_some(),
        })
    }
}
