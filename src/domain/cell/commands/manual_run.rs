//! Starts a playbook on an operator's request, under the same guards as a response.
//!
//! An operator can override guards about timing, but never those about safety. A run that can lose data still needs an
//! approval.

use std::sync::Arc;

use super::{
    CommandHandler,
    types::{ManualRunRequest, OperatorCommandError},
};
use crate::{
    base::{attribution::Attribution, id::RunId, text},
    cell::{
        admit::{
            guards::{
                self,
                preview::{ManualPlan, OVERRIDABLE_GUARDS},
            },
            policy::Trigger,
        },
        respond::subject::RunSubject,
    },
    incident::reason::{Decision, DecisionAction, Reason},
    inventory::Mode,
    journal::record::Record,
    rules::playbook::model::Playbook,
    run::{
        event::{RunEvent, RunRecord},
        plan::{Plan, RequestedRunSettings},
    },
};

impl CommandHandler<'_> {
    /// Starts a manual run, or returns the guard that blocks it.
    pub(super) fn start_manual_run(
        &mut self,
        request: ManualRunRequest,
    ) -> Result<RunId, OperatorCommandError> {
        let ManualRunRequest { cluster: _, playbook, params, attribution, overrides } = request;
        if let Some(reason) = overrides.iter().find(|reason| !OVERRIDABLE_GUARDS.contains(reason)) {
            return Err(OperatorCommandError::Invalid(not_overridable_message(*reason)));
        }
        let planned = self.draft.cell.plan_manual_run(playbook.as_str(), params, self.draft.now)?;
        let decision = planned.decide(&overrides);
        let ManualPlan { playbook, mut plan, .. } = planned;
        let run_subject = self.draft.cell.manual_plan_subject(&plan, self.draft.now);
        plan.manual_or_scheduled =
            Some(self.manual_run_settings(&playbook, &run_subject, &overrides, &attribution));
        plan.scope = self.draft.cell.run_scope(&plan, &run_subject, self.draft.now);
        if decision.action != DecisionAction::Run {
            return Err(self.blocking_guard_error(&plan, &run_subject, &decision));
        }
        // A guard that needs an operator's judgement forces an approval request in every mode.
        let guards =
            run_subject.component_guards(&self.draft.cell, /* approver_decides */ false);
        let needs_approval = guards.iter().any(|guard| {
            guard
                .blocking_decision(self.draft.now)
                .is_some_and(|decision| decision.action == DecisionAction::Ask)
        });
        let trigger = Trigger::Manual(run_subject.response.map(AsRef::as_ref));
        let mode = self.draft.cell.decide_plan_mode(&run_subject, &plan, trigger).mode;
        let mode = if needs_approval { Mode::Propose } else { mode };
        let run = RunId(self.draft.cell.ids.next_id(self.draft.now));
        let despite: Vec<&str> = overrides.iter().map(|reason| reason.label()).collect();
        let despite = if despite.is_empty() {
            String::new()
        } else {
            format!(", overriding {}", despite.join(", "))
        };
        let event = RunEvent::RunStarted {
            incident: None,
            plan: Arc::new(plan),
            mode: mode.into(),
            by: format!("{} (manual run{despite}): {}", attribution.by, attribution.reason),
        };
        self.draft.apply_record(Record::Run(RunRecord { run, event }));
        Ok(run)
    }

    fn manual_run_settings(
        &self,
        playbook: &Playbook,
        run_subject: &RunSubject<'_>,
        overrides: &[Reason],
        attribution: &Attribution,
    ) -> RequestedRunSettings {
        let cell = &self.draft.cell;
        let pause = guards::pause_text(cell, self.draft.now);
        let window = cell.maintenance_end(None, self.draft.now);
        RequestedRunSettings {
            attribution: Some(attribution.clone()),
            response: run_subject.response.map(|response| response.name.clone()),
            labels: run_subject.subject.labels.clone(),
            overridden_pause: pause.filter(|_| overrides.contains(&Reason::Paused)),
            overridden_maintenance_end: window.filter(|_| overrides.contains(&Reason::Maintenance)),
            // A backup or drill yields to repairs, even if it has no schedule.
            is_routine: playbook.may_be_scheduled()
                && (playbook.action_calls().iter().any(|call| call.traits.has_measurements)
                    || cell.inventory().schedule.iter().any(|(name, _)| *name == playbook.name)),
            pending_upload: None,
        }
    }

    fn blocking_guard_error(
        &self,
        plan: &Plan,
        run_subject: &RunSubject<'_>,
        decision: &Decision,
    ) -> OperatorCommandError {
        let reason = decision.reason.filter(|reason| OVERRIDABLE_GUARDS.contains(reason));
        let remedy = reason.map_or(String::new(), |reason| {
            format!(" To run it anyway, add `--override {reason}`.")
        });
        let cell = &self.draft.cell;
        // `Propose` matches the request that `guards::conflicting_run` has checked.
        let run = cell
            .blocking_run(&cell.plan_request(run_subject, plan, Mode::Propose))
            .map(|(run, _)| run.id);
        if run.is_some() && decision.reason == Some(Reason::Conflict) {
            return OperatorCommandError::Conflict { message: decision.text.clone(), run };
        }
        let reason = decision.reason.map_or("", Reason::label);
        let message = format!(
            "{} was not started ({reason}): {}{remedy}",
            plan.playbook,
            text::sentence(&decision.text)
        );
        OperatorCommandError::Conflict { message, run }
    }
}

/// Explains that a guard cannot be overridden, and what to do instead.
fn not_overridable_message(reason: Reason) -> String {
    let left_to_approver =
        [Reason::LossBudget, Reason::LossOpen, Reason::DailyLimit, Reason::Budget];
    if left_to_approver.contains(&reason) {
        return format!(
            "The guard {reason} cannot be overridden. Omit the override, and answer the run's approval request with \
             `quorate approve`."
        );
    }
    if reason == Reason::Permanence {
        let text = "The guard permanence cannot be overridden. If a member is permanently lost, use `quorate attest`.";
        return text.into();
    }
    let overridable = OVERRIDABLE_GUARDS.map(Reason::label).join(", ");
    format!("The guard {reason} cannot be overridden. Only these can: {overridable}.")
}
