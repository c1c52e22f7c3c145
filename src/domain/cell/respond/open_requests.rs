//! Keeps an incident's open approval request in line with what its ladder would choose now.

use std::sync::Arc;

use super::IncidentHandler;
use crate::{
    base::id::{IncidentId, RunId},
    cell::{Cell, admit::guards::IncidentGuards},
    incident::{
        Incident,
        reason::{Decision, DecisionAction},
    },
    inventory::Mode,
    rules::response::{Response, Rung},
    run::state::Run,
};

impl Cell {
    /// The incident's only open run, if it waits for approval and holds no lock.
    pub(in crate::cell) fn run_awaiting_approval_without_locks(
        &self,
        incident: &Incident,
    ) -> Option<&Run> {
        let mut open = incident.open_runs();
        let run = self.state.runs.get(&open.next()?.0)?;
        (open.next().is_none() && run.awaits_approval_before_changes() && !self.holds_locks(run))
            .then_some(run)
    }
}

impl IncidentHandler<'_> {
    /// Whether a rung may run although a later one of its incident waits for approval.
    pub(super) fn may_run_beside_request(
        &self,
        id: IncidentId,
        (index, rung): (usize, &Rung),
        decision: &Decision,
    ) -> bool {
        let is_earlier = self.draft.incident(id).is_some_and(|one| index + 1 < one.next_rung);
        rung.is_retried && is_earlier && decision.action == DecisionAction::Run
    }

    /// Queues an earlier rung that is due while `request` waits. If that rung needs approval itself, it replaces the
    /// request instead, so that operators never have two for one incident.
    pub(super) fn decide_beside_request(
        &mut self,
        id: IncidentId,
        response: &Arc<Response>,
        request: RunId,
    ) {
        if !response.ladder.iter().any(|rung| rung.is_retried) {
            return;
        }
        let (rung, decision) = self.decision_for(id, response);
        let due =
            rung.filter(|(index, rung)| self.may_run_beside_request(id, (*index, rung), &decision));
        let Some((index, rung)) = due else { return self.draft.cell.queue.remove_incident(id) };
        if self.keep_queued(id, index) {
            return;
        }
        let Ok((run_subject, plan)) = self.plan_rung(id, response, &rung) else { return };
        if self.rung_mode(id, &rung, &plan) == Mode::Auto {
            let queued = self.draft.cell.plan_request(&run_subject, &plan, Mode::Auto);
            self.enqueue(id, index, queued);
        } else if self.configured_mode(id, &rung, &plan) != Mode::Auto {
            let why =
                format!("The request is withdrawn, because {} is possible now.", rung.playbook);
            self.draft.executor(request).cancel(request, &why);
        }
    }

    /// Whether a run's request is still the repair that its ladder would offer, with the same parameters and mode.
    pub(in crate::cell) fn is_still_offered(&self, run: &Run) -> bool {
        let is_offered = || {
            let incident = self.draft.incident(run.incident?)?;
            let response = self.draft.cell.response(incident.subject.response.as_str())?;
            let (index, rung) = response.rung_of(&run.plan.playbook, incident.next_rung)?;
            let (_, plan) = self.plan_rung(incident.id, response, rung).ok()?;
            let guards = IncidentGuards::new(&self.draft.cell, incident, response, self.draft.now);
            let is_same = plan.params == run.plan.params
                && self.rung_mode(incident.id, rung, &plan) == Mode::from(run.mode);
            Some(is_same && guards.still_offers((index, rung)))
        };
        is_offered() == Some(true)
    }
}
