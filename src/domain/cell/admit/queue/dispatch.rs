//! Puts incidents in the queue, and starts what the queue lets through.

use std::sync::Arc;

use super::{
    order::QueuedIncident,
    request::RunRequest,
    wait::{QueueEntry, Waiter},
};
use crate::{
    base::id::{IncidentId, RunId},
    cell::{CellDraft, respond::IncidentHandler},
};

impl IncidentHandler<'_> {
    /// Keeps an incident in the queue if it is already there for this rung. Returns false if it must be planned first.
    pub(in crate::cell) fn keep_queued(&mut self, id: IncidentId, rung: usize) -> bool {
        let queued = self.draft.cell.queue.incidents.get_mut(&id).filter(|one| one.rung == rung);
        queued.map(|queued| queued.is_outdated = false).is_some()
    }

    /// Adds an incident to the queue.
    pub(in crate::cell) fn enqueue(&mut self, id: IncidentId, rung: usize, request: RunRequest) {
        let (request, now) = (Arc::new(request), self.draft.now);
        let queued = QueuedIncident { rung, request, since: now, is_outdated: false };
        self.draft.cell.queue.incidents.insert_mut(id, queued);
    }
}

impl CellDraft {
    /// Starts the queued incidents and runs that can get what they need, and records why the others wait.
    pub(in crate::cell) fn serve_queue(&mut self) {
        let review = self.cell.review_queue(self.now);
        for waiter in review.starting {
            match waiter {
                Waiter::Run(id) => self.admit_run(id),
                Waiter::Incident(id) => self.start_queued_incident(id),
            }
        }
        for entry in &review.waiting {
            self.record_wait(entry);
        }
        if *self.cell.queue.waiting != review.waiting {
            self.cell.queue.waiting = Arc::new(review.waiting);
        }
    }

    /// Gives a run its locks. If it had to wait for them, or another run may have changed what it saw, it checks its
    /// evidence again as after a restart.
    pub(in crate::cell) fn admit_run(&mut self, id: RunId) {
        self.cell.queue.admitted.insert_mut(id);
        let started_at = self.cell.state.runs.get(&id).map(|run| run.started_at);
        if self.cell.queue_entry(Waiter::Run(id)).is_some()
            || self.cell.queue.wide_run_ended_at > started_at
        {
            self.executor(id).resume_after_interruption();
        }
    }

    fn start_queued_incident(&mut self, id: IncidentId) {
        let Some(queued) = self.cell.queue.incidents.get(&id).cloned() else { return };
        self.cell.queue.remove_incident(id);
        if !self.incident_handler().dispatch_if_unchanged(id, &queued.request.scope) {
            self.incident_handler().decide(id, None);
            self.wake_at(self.now); // The review gave this incident a share that others may now have.
        }
    }

    /// Journals the decision of a waiting incident, if its kind has changed.
    fn record_wait(&mut self, entry: &QueueEntry) {
        let Waiter::Incident(id) = entry.waiter else { return };
        let (action, reason) = entry.wait.action_and_reason();
        let current = self.incident(id).and_then(|incident| incident.decision.as_ref());
        let is_recorded = current.is_some_and(|current| {
            current.action == action.label() && current.reason.as_deref() == Some(reason.label())
        });
        let response =
            self.cell.response(entry.response.as_str()).filter(|_| !is_recorded).cloned();
        if let Some(response) = response {
            self.incident_handler().append_decision(id, &response, &entry.wait.decision());
        }
    }
}
