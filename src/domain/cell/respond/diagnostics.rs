//! Runs the diagnostic rungs of an incident, and attaches their output to it.
//!
//! A diagnostic goes through the queue like a repair, so the response's `concurrency` limits it. Starting one journals
//! no `run` decision, because that would resolve an open page.

use std::sync::Arc;

use super::{IncidentHandler, subject::RunSubject};
use crate::{
    base::id::{IncidentId, RunId},
    cell::admit::guards,
    incident::IncidentEvent,
    inventory::Mode,
    journal::record::Record,
    rules::{
        action::{ErrorKind, Failure},
        response::{Response, Rung},
    },
    run::{
        event::{Outcome, RunEvent, RunRecord},
        plan::Plan,
        transcript::{transcript, truncate_transcript},
    },
};

impl IncidentHandler<'_> {
    /// Queues the incident's next diagnostic. Returns false if none is due.
    pub(super) fn queue_diagnostic(&mut self, id: IncidentId, response: &Arc<Response>) -> bool {
        let Some(((index, _), run_subject, plan)) = self.plan_due_diagnostic(id, response) else {
            return false;
        };
        if !self.keep_queued(id, index) {
            let request = self.draft.cell.plan_request(&run_subject, &plan, Mode::Auto);
            self.enqueue(id, index, request);
        }
        true
    }

    /// Starts the incident's next diagnostic. Returns false if none is due.
    pub(super) fn dispatch_diagnostic(&mut self, id: IncidentId, response: &Arc<Response>) -> bool {
        let Some((rung, _, plan)) = self.plan_due_diagnostic(id, response) else { return false };
        self.dispatch_run(id, response, rung, plan);
        true
    }

    /// Plans the next diagnostic that is due. One that cannot be planned is recorded as failed.
    fn plan_due_diagnostic<'r>(
        &mut self,
        id: IncidentId,
        response: &'r Arc<Response>,
    ) -> Option<((usize, &'r Rung), RunSubject<'r>, Plan)> {
        loop {
            let (index, rung) =
                guards::due_diagnostic(&self.draft.cell, id, response, self.draft.now)?;
            let error = match self.plan_rung(id, response, rung) {
                Ok((run_subject, plan)) => return Some(((index, rung), run_subject, plan)),
                Err(error) => error,
            };
            let event = IncidentEvent::DiagnosticEnded {
                playbook: rung.playbook.clone(),
                outcome: Outcome::Failed,
                output: truncate_transcript(format!(
                    "The playbook cannot be planned for this incident: {error}"
                )),
            };
            self.write_incident_event(id, event);
        }
    }

    /// Attaches the output of a finished diagnostic to its incident.
    pub(super) fn attach_diagnostic_output(&mut self, id: RunId, outcome: Outcome) {
        let Some(run) = self.draft.cell.state.runs.get(&id) else { return };
        let Some(incident) = run.incident else { return };
        let event = IncidentEvent::DiagnosticEnded {
            playbook: run.plan.playbook.clone(),
            // There was nothing to roll back.
            outcome: if outcome == Outcome::Undone { Outcome::Failed } else { outcome },
            output: transcript(run),
        };
        self.write_incident_event(incident, event);
    }

    /// Abandons the diagnostics that have parked. They have changed nothing, and would otherwise page an operator and
    /// hold back the repair.
    pub(in crate::cell) fn abandon_parked_diagnostics(&mut self) {
        let state = &self.draft.cell.state;
        let parked = state.open_runs().filter_map(|run| {
            let cause = &run.parked.as_ref().filter(|_| state.is_diagnostic(run))?.why;
            Some((run.id, format!("The diagnostic was abandoned instead of being parked: {cause}")))
        });
        for (run, message) in parked.collect::<Vec<_>>() {
            let failure = Failure::new(ErrorKind::Other, message);
            let event = RunEvent::UnwindStarted {
                outcome: Outcome::Abandoned,
                failure,
                undo: true,
                stop: None,
                abandoned: None,
            };
            self.draft.apply_record(Record::Run(RunRecord { run, event }));
            self.draft.wake_at(self.draft.now);
        }
    }
}
