//! Finds the subject that a run repairs. A manual run shares the guards and attempts of the response that would start
//! it.

use std::sync::Arc;

use crate::{
    base::{id::IncidentId, time::Time},
    cell::{
        Cell,
        admit::{decision, guard::Guard},
        respond::fault::{Component, component_for},
    },
    incident::backoff::Subject,
    inventory::Mode,
    journal::health::{ClusterComponent, UnhealthyState},
    rules::{
        playbook::model::only_backs_up,
        response::{Guards, RepairComponent, Response},
    },
    run::{
        plan::Plan,
        reasons::{ApprovalCause, ApprovalReason},
        state::{Run, StepRun, StepStatus},
    },
};

/// The response name under which manual runs without a response are recorded.
const MANUAL_RESPONSE_NAME: &str = "by-hand";

/// The subject of a run, and the response that it belongs to.
#[derive(Debug)]
pub(in crate::cell) struct RunSubject<'c> {
    /// The response whose ladder has the run's playbook, if any.
    pub(in crate::cell) response: Option<&'c Arc<Response>>,
    /// The cluster or node under repair.
    pub(in crate::cell) subject: Subject,
    /// Its repair component.
    pub(in crate::cell) about: RepairComponent,
}

impl<'c> RunSubject<'c> {
    pub(in crate::cell) fn for_response(response: &'c Arc<Response>, subject: Subject) -> Self {
        Self { response: Some(response), subject, about: response.about }
    }

    /// The logic for the subject's repair component.
    pub(in crate::cell) fn component(&self) -> &'static dyn Component {
        component_for(self.about)
    }

    /// The response's guard settings. Without a response, there are no limits.
    pub(in crate::cell) fn guard_settings(&self) -> Guards {
        self.response.map_or_else(decision::no_guards, |response| response.guards.clone())
    }

    /// Whether the playbook is only a last resort, which the response marks by a rung that asks in every cluster mode.
    pub(in crate::cell) fn is_last_resort(&self, plan: &Plan) -> bool {
        self.has_rung_with_mode(plan, Mode::Propose)
    }

    /// Whether the response has a rung for this playbook that sets `mode`.
    pub(in crate::cell) fn has_rung_with_mode(&self, plan: &Plan, mode: Mode) -> bool {
        let mut rungs = self.response.iter().flat_map(|response| &response.ladder);
        rungs.any(|rung| rung.playbook == plan.playbook && rung.mode == Some(mode))
    }

    /// Whether the response uses this playbook as a diagnostic.
    pub(in crate::cell) fn has_diagnostic_rung(&self, plan: &Plan) -> bool {
        let mut rungs = self.response.iter().flat_map(|response| &response.ladder);
        rungs.any(|rung| rung.playbook == plan.playbook && rung.is_diagnostic)
    }

    /// The guards specific to the kind of subject, such as etcd or a node. If `approver_decides` is true, omits the
    /// guards that are left to the operator who approves the run.
    pub(in crate::cell) fn component_guards(
        &self,
        cell: &Cell,
        approver_decides: bool,
    ) -> Vec<Guard> {
        self.component().guards(cell, &self.subject, &self.guard_settings(), approver_decides)
    }

    /// The repair component's guards for a run in progress. If `is_approved`, omits those that an approver has decided.
    ///
    /// An approval always waives the limit on unhealthy nodes. It waives another guard's objection only if the request
    /// showed that objection, and never waives the etcd health guard. After the run's first change, the guard that
    /// protects excluded nodes (`NotExcluded`) is dropped, because the run may have cordoned the node itself.
    pub(in crate::cell) fn guards_during_run(
        &self,
        cell: &Cell,
        run: &Run,
        is_approved: bool,
    ) -> Vec<Guard> {
        let is_change =
            |step_run: &StepRun| matches!(step_run.status, StepStatus::Done { changed: true, .. });
        let has_made_change = run.non_notification_steps().any(is_change);
        let was_shown = |objection: &_| {
            run.approval_request.as_ref().is_some_and(|(_, ask)| ask.shows(objection))
        };
        let mut guards = self.component_guards(cell, /* approver_decides */ false);
        guards.retain(|guard| {
            if has_made_change && matches!(guard, Guard::NotExcluded(_)) {
                return false;
            }
            let has_unshown_objection =
                run.approval.is_some() && guard.node_objection().is_some_and(|it| !was_shown(it));
            !is_approved || has_unshown_objection || matches!(guard, Guard::Etcd(_))
        });
        guards
    }

    /// Since when the health record shows the subject as unhealthy.
    pub(in crate::cell) fn unhealthy_since(&self, cell: &Cell) -> Option<Time> {
        self.health_record(cell).map(|unhealthy| unhealthy.since)
    }

    /// The subject's entry in the health record, if it is unhealthy.
    pub(super) fn health_record<'s>(&self, cell: &'s Cell) -> Option<&'s UnhealthyState> {
        let part = match self.about {
            RepairComponent::Etcd => ClusterComponent::Etcd,
            RepairComponent::Api => ClusterComponent::Api,
            RepairComponent::Network | RepairComponent::Host | RepairComponent::Custom => {
                return None;
            }
            RepairComponent::Node => ClusterComponent::Node(self.subject.node()?.into()),
        };
        cell.state.health.get(&part)
    }

    /// The subject's state as one line of an approval request. `None` for etcd, which has its own lines.
    pub(in crate::cell) fn evidence_line(&self, cell: &Cell) -> Option<String> {
        let component_name = match self.about {
            RepairComponent::Etcd => return None,
            RepairComponent::Host | RepairComponent::Custom => {
                return Some(cell.subject_name(self.about, &self.subject));
            }
            RepairComponent::Api => "API servers",
            RepairComponent::Node | RepairComponent::Network => "nodes",
        };
        let (verdict, why) = self.component().verdict(cell, &self.subject);
        let mut names = self.subject.labels.iter().map(|(label, name)| format!("{label} {name}"));
        Some(format!("{}: {verdict}: {why}", names.next().unwrap_or_else(|| component_name.into())))
    }
}

impl Cell {
    /// Why a plan that would run unattended needs approval: the monitoring is down, a silence may cover its alerts,
    /// its alert may be about another cluster, or it starts members that were stopped on purpose.
    pub(in crate::cell) fn reasons_to_ask(
        &self,
        incident: Option<IncidentId>,
        plan: &Plan,
        now: Time,
    ) -> Vec<ApprovalReason> {
        let monitoring = self.reason_to_ask_without_monitoring(incident, plan, now);
        let stop = self.reason_to_ask_after_stop(incident, plan, now);
        let incident = incident.and_then(|id| self.state.incidents.get(&id));
        let incident = incident.filter(|_| !only_backs_up(&plan.steps));
        let silence = incident.and_then(|one| self.reason_to_ask_for_silence(&one.subject, now));
        let origin =
            incident.and_then(|one| self.reason_to_ask_for_origin(&one.subject, plan, now));
        ApprovalReason::collect([
            (ApprovalCause::Monitoring, monitoring),
            (ApprovalCause::Silence, silence),
            (ApprovalCause::AlertOrigin, origin),
            (ApprovalCause::Stopped, stop),
            (ApprovalCause::Discovered, self.reason_to_ask_for_discovered(plan)),
        ])
    }

    /// The subject of a manual plan. If several responses use its playbook, one whose fault is confirmed now is
    /// preferred. If no response uses the playbook, the subject comes from the plan's parameters.
    pub(in crate::cell) fn manual_plan_subject(&self, plan: &Plan, now: Time) -> RunSubject<'_> {
        let uses_playbook = |response: &&Arc<Response>| {
            response.ladder.iter().any(|rung| rung.playbook == plan.playbook)
        };
        // If several responses use the playbook, prefer the others to `host` and `custom` responses. Those have no etcd
        // or node guards, so choosing one would bypass them.
        let (custom, guarded): (Vec<_>, Vec<_>) = self
            .setup
            .rules
            .responses
            .values()
            .filter(uses_playbook)
            .partition(|one| one.about.uses_custom_evidence());
        let responses = if guarded.is_empty() { custom } else { guarded };
        let mut all = responses.into_iter().map(|response| {
            RunSubject::for_response(
                response,
                self.build_subject(
                    response.name.as_str(),
                    subject_labels_from_plan(response, plan),
                ),
            )
        });
        let Some(first) = all.next() else { return self.subject_from_plan_nodes(plan) };
        let is_confirmed = |run_subject: &RunSubject<'_>| {
            let response = run_subject.response.filter(|response| {
                self.is_fault_confirmed(response, &run_subject.subject, None, now)
            });
            response.is_some()
        };
        if is_confirmed(&first) { first } else { all.find(is_confirmed).unwrap_or(first) }
    }

    /// The subject of a plan that belongs to no response.
    pub(super) fn subject_from_plan_nodes(&self, plan: &Plan) -> RunSubject<'_> {
        let node = plan.nodes.keys().next().map(|name| ("node".to_owned(), name.to_string()));
        let about = if node.is_some() { RepairComponent::Node } else { RepairComponent::Etcd };
        RunSubject {
            response: None,
            subject: self.build_subject(MANUAL_RESPONSE_NAME, node.into_iter().collect()),
            about,
        }
    }

    /// Builds a subject in this cluster.
    pub(in crate::cell) fn build_subject(
        &self,
        response: &str,
        labels: Vec<(String, String)>,
    ) -> Subject {
        Subject { cluster: self.name().clone(), response: response.into(), labels }
    }

    /// The subject that a run repairs.
    pub(in crate::cell) fn subject_of_run(&self, run: &Run) -> RunSubject<'_> {
        match self.run_response_and_subject(run) {
            Some((response, subject)) => RunSubject::for_response(response, subject),
            None => self.subject_from_plan_nodes(&run.plan),
        }
    }

    /// A run's response and subject. For a manual run, this is the response that would have started it.
    pub fn run_response_and_subject(&self, run: &Run) -> Option<(&Arc<Response>, Subject)> {
        let Some(incident) = run.incident else {
            let settings = run.plan.manual_or_scheduled.as_ref()?;
            let response = self.response(settings.response.as_ref()?.as_str())?;
            let subject = self.build_subject(response.name.as_str(), settings.labels.clone());
            return Some((response, subject));
        };
        let subject = self.state.incidents.get(&incident)?.subject.clone();
        Some((self.response(subject.response.as_str())?, subject))
    }
}

/// Recovers the subject labels from a plan's parameters, using the rung's `with` to map them.
fn subject_labels_from_plan(response: &Response, plan: &Plan) -> Vec<(String, String)> {
    let rung = response.ladder.iter().find(|rung| rung.playbook == plan.playbook);
    let given = |label: &String| {
        let param = rung?.param_set_to(&format!("subject.{label}"))?;
        Some((label.clone(), plan.params.get(param)?.as_str()?.to_owned()))
    };
    response.subject.iter().filter_map(given).collect()
}
