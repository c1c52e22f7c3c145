//! Lets a quorum repair preempt any less important run. No response has to declare this.
//!
//! The less important run is cancelled before its next step, unless it is past its point of no return. The quorum
//! repair waits only for a run that has locked the control plane. If that run has not touched etcd, a rollback that
//! fails or takes too long is abandoned, and the changes that remain are listed with the run.

use super::IncidentHandler;
use crate::{
    base::{id::RunId, time::Time},
    cell::{Cell, admit::guards::decision_with_conflict},
    incident::{Incident, reason::DecisionAction},
    journal::record::Record,
    rules::{
        action::{ChangeScope, ErrorKind, Failure},
        playbook::model::{DestructionLevel, StepKind},
        response::{RepairComponent, Response},
    },
    run::{
        event::{Outcome, RunEvent, RunRecord},
        parking,
        state::Run,
    },
};

impl Cell {
    /// Whether a response repairs a lost quorum: its ladder can rebuild the cluster.
    pub(in crate::cell) fn repairs_quorum(&self, response: &Response) -> bool {
        let playbooks = &self.setup.rules.playbooks;
        let mut ladder = response.ladder.iter().filter_map(|rung| playbooks.get(&rung.playbook));
        response.about == RepairComponent::Etcd
            && ladder.any(|one| one.destroys == DestructionLevel::Data)
    }

    /// Whether an incident is open for a quorum that is lost now.
    pub fn is_quorum_outage(&self, incident: &Incident) -> bool {
        let response = self.response(incident.subject.response.as_str());
        incident.closed.is_none()
            && self.last_observation().is_some_and(|probe| probe.judgement.is_lost() == Some(true))
            && response.is_some_and(|response| self.repairs_quorum(response))
    }

    /// The incident whose quorum repair would start now if no run held the cluster.
    pub(super) fn ready_quorum_repair(&self, now: Time) -> Option<&Incident> {
        self.last_observation().filter(|probe| probe.judgement.lacks_quorum())?;
        self.state.open_incidents().filter(|one| !one.is_repairing()).find(|incident| {
            self.response(incident.subject.response.as_str()).is_some_and(|response| {
                self.repairs_quorum(response)
                    && decision_with_conflict(None, self, incident.id, response, now).1.action
                        == DecisionAction::Run
            })
        })
    }

    /// Whether a run is less important than a quorum repair.
    pub(super) fn is_preemptible_run(&self, run: &Run) -> bool {
        let response = self.run_response_and_subject(run).map(|(response, _)| response);
        run.plan.destroys != DestructionLevel::Data
            && !response.is_some_and(|response| self.repairs_quorum(response))
    }

    /// Why a run must yield to a quorum repair now, if it must. A manual run that began during the outage does not
    /// yield, because it may be the operator's own repair.
    pub(in crate::cell) fn preemption_reason(&self, run: &Run, now: Time) -> Option<String> {
        if self.setup.is_removed_from_inventory
            || !self.is_preemptible_run(run)
            || run.plan.scope.locks.is_empty()
        {
            return None;
        }
        let repair = self.ready_quorum_repair(now).or_else(|| self.running_quorum_repair())?;
        (run.incident.is_some() || run.started_at < repair.opened_at)
            .then(|| quorum_priority_message(repair))
    }

    /// The incident whose run is repairing the lost quorum.
    fn running_quorum_repair(&self) -> Option<&Incident> {
        self.last_observation().filter(|probe| probe.judgement.lacks_quorum())?;
        let run = self.state.control_plane_run().filter(|run| !self.is_preemptible_run(run))?;
        self.state.incidents.get(&run.incident?)
    }
}

/// The message for a run or incident that must yield to this quorum repair.
pub(in crate::cell) fn quorum_priority_message(repair: &Incident) -> String {
    format!(
        "etcd has lost quorum, so {} takes priority ({}).",
        repair.subject.response,
        repair.id.short()
    )
}

/// Whether a run has begun a step that changes an etcd member, its data or the membership.
pub(in crate::cell) fn touches_etcd(cell: &Cell, run: &Run) -> bool {
    if cell.is_unrelated_to_etcd(run) {
        return false;
    }
    run.steps.iter().filter(|(_, step_run)| step_run.started).any(|(path, step_run)| {
        let Some(StepKind::Action(action)) = run.plan.step(path).map(|step| &step.kind) else {
            return false;
        };
        match action.traits.changes {
            ChangeScope::Data | ChangeScope::Membership | ChangeScope::Store => true,
            ChangeScope::Service => action.traits.member_argument(&step_run.args).is_some(),
            ChangeScope::Nothing | ChangeScope::OwnFiles | ChangeScope::Nodes => false,
        }
    })
}

impl IncidentHandler<'_> {
    /// Abandons a parked run that does not touch etcd and would keep a quorum repair waiting.
    pub(super) fn abandon_preempted_run(&mut self, id: RunId) {
        let cell = &self.draft.cell;
        let run = cell
            .state
            .runs
            .get(&id)
            .filter(|run| cell.blocks_quorum_repair(run) && !touches_etcd(cell, run));
        let Some(run) = run else { return };
        let Some(parked) = &run.parked else { return };
        let Some(why) = self.draft.cell.preemption_reason(run, self.draft.now) else { return };
        let message = format!("{why} This run was abandoned. It had parked: {}", parked.why);
        let failure = Failure::new(ErrorKind::RefusedByGuard, message);
        let undo = run.point_of_no_return.is_none() && !parking::is_parked_on_final_cleanup(run);
        let event = RunEvent::UnwindStarted {
            outcome: Outcome::Abandoned,
            failure,
            undo,
            stop: None,
            abandoned: None,
        };
        self.draft.apply_record(Record::Run(RunRecord { run: run.id, event }));
    }
}
