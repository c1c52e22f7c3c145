//! The API view of a run: its state, its result and its approval request.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use utoipa::ToSchema;

use crate::{
    ApprovalRequestView, ChangeView, LossView, PhaseView, QueueEntryView, RetainedDataView,
    StepView, TransferView,
    phases::{self, PhaseStep},
    problem, progress, queue,
    run_steps::{StepViewBuilder, verification_state},
    status,
};
use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId, PlaybookName, RunId},
        text,
        time::Time,
    },
    cell::{Cell, ManualWorkItem, admit::queue::Waiter, problems::Command},
    inventory::Mode,
    rules::action::{ErrorKind, Failure},
    run::{event::Outcome, state::Run},
};
use quorate_engine::state::EngineState;

/// A run.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RunView {
    /// Its id.
    #[schema(value_type = String)]
    pub id: RunId,
    /// The cluster.
    #[schema(value_type = String)]
    pub cluster: ClusterName,
    /// Its playbook.
    #[schema(value_type = String)]
    pub playbook: PlaybookName,
    /// The incident that started it.
    #[schema(value_type = Option<String>)]
    pub incident: Option<IncidentId>,
    /// Its state, such as `running`, `awaiting_approval` or `parked`.
    pub state: String,
    /// The locks that it holds now.
    pub locks: Vec<String>,
    /// Its place in the queue, while it waits for a lock or a budget. It does no work then, whatever its `state`.
    pub queue: Option<QueueEntryView>,
    /// The values of its subject labels other than `cluster`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub subject: BTreeMap<String, String>,
    /// `propose` or `auto`.
    pub mode: String,
    /// Who or what dispatched it.
    pub by: String,
    /// Whether it is scheduled work, such as a backup, and not a repair.
    pub routine: bool,
    /// When it began.
    #[schema(value_type = String, format = DateTime)]
    pub started_at: Time,
    /// When its last record was made.
    #[schema(value_type = String, format = DateTime)]
    pub updated_at: Time,
    /// When it ended.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub finished_at: Option<Time>,
    /// How it ended.
    pub outcome: Option<String>,
    /// Its first error.
    pub failure: Option<FailureView>,
    /// The step that was its point of no return, where that was passed.
    pub past_return: Option<String>,
    /// Its approval request, also after a decision.
    pub ask: Option<ApprovalRequestView>,
    /// The approval.
    pub approval: Option<ApprovalView>,
    /// The denial.
    pub denied: Option<ApprovalView>,
    /// The operator's stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<ApprovalView>,
    /// Whether it has made changes that a rollback cannot undo. Omitted in lists.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_changes: bool,
    /// Why it is parked.
    pub parked: Option<ParkedView>,
    /// The host that it is waiting for, after the point of no return or during a rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits: Option<String>,
    /// Manual work that remains if it was abandoned after the point of no return.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leftovers: Vec<LeftoverView>,
    /// The data that it retains on hosts after it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<RetainedDataView>,
    /// The description of its playbook. Omitted in lists.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The current condition of the cluster or node that it repairs, in one sentence.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub problem: String,
    /// What it has done to Kubernetes objects, except what was rolled back. Omitted in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<ChangeView>,
    /// One sentence for each message that a step failed to send. Omitted in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsent: Vec<String>,
    /// The data loss that it recorded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub losses: Vec<LossView>,
    /// Its progress by phase.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub phases: Vec<PhaseView>,
    /// Its snapshots and copies in progress.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transfers: Vec<TransferView>,
    /// Its estimated remaining time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_seconds: Option<u64>,
    /// Its steps.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub steps: Vec<StepView>,
    /// Its parameters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = Object)]
    pub params: BTreeMap<String, Json>,
}

/// A remaining manual task.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct LeftoverView {
    /// The task.
    pub what: String,
    /// The commands that complete it.
    pub commands: Vec<String>,
}

/// The failure of a step or run.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct FailureView {
    /// The kind of error.
    pub kind: String,
    /// What failed, on what, and what to do.
    pub message: String,
    /// The script's output up to the failure.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub output: String,
}

/// An approval, a denial or a stop.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ApprovalView {
    /// The user.
    pub by: String,
    /// The reason.
    pub reason: String,
    /// The most revisions that the approver agreed to lose.
    pub max_loss: Option<u64>,
    /// The time of an approval. Null otherwise.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub at: Option<Time>,
}

/// Why a run is parked.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ParkedView {
    /// The cause, with advice.
    pub why: String,
    /// The cause without the advice.
    pub cause: String,
    /// Changes that are still in effect.
    pub armed: Vec<String>,
    /// When the run was parked.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
}

impl From<&Failure> for FailureView {
    fn from(failure: &Failure) -> Self {
        let (message, output) = (failure.message.clone(), failure.output.clone());
        Self { kind: failure.kind.label().into(), message, output }
    }
}

impl RunView {
    /// The display name of the run's outcome, or its state if it has not finished, or `queued`.
    pub fn status_label(&self) -> &str {
        if self.queue.is_some() {
            return queue::QUEUED_STATE;
        }
        self.outcome.as_deref().map_or(&self.state, Outcome::display_name)
    }

    /// The message of the `escalate` step that stopped the run.
    pub fn escalation(&self) -> Option<&str> {
        let failure = self.failure.as_ref().filter(|it| it.kind == ErrorKind::Escalated.label())?;
        Some(&failure.message)
    }

    /// Like `status_label`, but says why a run ended without a repair.
    pub fn badge_label(&self) -> &str {
        match self.status_label() {
            "undone" if self.denied.is_some() => "denied",
            "undone" | "failed" if self.escalation().is_some() => "escalated",
            "undone" if self.stopped.is_some() => "stopped",
            "undone" if self.ask.as_ref().is_some_and(|ask| ask.expired) => "expired",
            "undone" if !self.steps.is_empty() && status::describe_rollback(self).is_none() => {
                "failed"
            }
            other => other,
        }
    }

    /// The summary view with the run's locks and its place in the queue, for lists.
    pub fn with_locks_and_queue(cell: &Cell, run: &Run) -> Self {
        Self {
            locks: queue::held_locks(cell, run),
            queue: QueueEntryView::find(cell, Waiter::Run(run.id)),
            subject: queue::run_subject(cell, run),
            ..Self::summary(run)
        }
    }

    /// The summary view. It has no locks and no place in the queue, because only the run's cell knows them.
    pub fn summary(run: &Run) -> Self {
        let finished = run.finished.as_ref();
        let unwinding = run.unwind.as_ref().map(|unwind| &unwind.failure);
        let failure = finished.and_then(|(_, failure, _)| failure.as_ref()).or(unwinding);
        let refusal = run.denied.as_ref().map(|(by, reason)| ApprovalView {
            by: by.clone(),
            reason: reason.clone(),
            max_loss: None,
            at: None,
        });
        Self {
            id: run.id,
            cluster: run.plan.cluster.clone(),
            playbook: run.plan.playbook.clone(),
            incident: run.incident,
            state: run.state().into(),
            locks: Vec::new(),
            queue: None,
            subject: BTreeMap::new(),
            mode: Mode::from(run.mode).label().into(),
            by: run.by.clone(),
            routine: run.plan.is_routine(),
            started_at: run.started_at,
            updated_at: run.at,
            finished_at: finished.map(|(.., at)| *at),
            outcome: finished.map(|(outcome, ..)| outcome.label().into()),
            failure: failure.map(FailureView::from),
            past_return: run.point_of_no_return.as_ref().map(ToString::to_string),
            ask: run.approval_request.as_ref().map(|(_, ask)| ApprovalRequestView::new(run, ask)),
            approval: run.approval.as_ref().map(|yes| ApprovalView {
                by: yes.by.clone(),
                reason: yes.reason.clone(),
                max_loss: yes.max_loss,
                at: Some(yes.at),
            }),
            denied: refusal.clone().filter(|_| !run.is_stopped()),
            stopped: refusal.filter(|_| run.is_stopped()),
            parked: run.parked.as_ref().map(|parked| ParkedView {
                why: format!(
                    "{} Investigate, then run `{}` or `{}`.",
                    text::sentence(&parked.why),
                    Command::Resume(run.id).line(),
                    Command::Abandon(run.id).line()
                ),
                cause: parked.why.clone(),
                armed: parked.pending_cleanup.clone(),
                at: parked.at,
            }),
            keeps_changes: false,
            waits: None,
            leftovers: Vec::new(),
            kept: None,
            description: String::new(),
            problem: String::new(),
            changes: Vec::new(),
            unsent: Vec::new(),
            losses: Vec::new(),
            phases: Vec::new(),
            transfers: Vec::new(),
            remaining_seconds: None,
            steps: Vec::new(),
            params: BTreeMap::new(),
        }
    }

    /// The full view, including steps, phases and losses.
    pub fn detailed(cell: &Cell, run: &Run, now: Time) -> Self {
        let mut view = Self::with_locks_and_queue(cell, run);
        view.keeps_changes = run.unwind.is_some() && cell.lasting_change(run).is_some();
        view.waits = cell.describe_host_wait(run);
        view.ask = view
            .ask
            .map(|ask| ask.with_forecast_and_history(cell, run).with_present_state(cell, run, now));
        view.kept = RetainedDataView::for_run(cell, run.id, now);
        let left = cell.remaining_manual_work(run, now).into_iter();
        view.leftovers = left
            .map(|ManualWorkItem { description: what, commands }| LeftoverView { what, commands })
            .collect();
        let params = run.plan.params.iter();
        view.params = params.map(|(name, value)| (name.clone(), value.to_json())).collect();
        let playbook = cell.setup.rules.playbooks.get(&run.plan.playbook);
        view.description = match playbook.filter(|one| one.digest == run.plan.digest) {
            Some(playbook) => playbook.description.clone(),
            None => run
                .plan
                .description()
                .or_else(|| Some(playbook?.description.clone()))
                .unwrap_or_default(),
        };
        view.problem = problem::describe_run_target(cell, run);
        let losses = cell.state.losses.values().filter(|loss| loss.run == run.id);
        view.losses = losses.map(LossView::new).collect();
        view.remaining_seconds = progress::remaining_seconds(cell, run, now);
        view.changes = run.object_changes().iter().map(ChangeView::done).collect();
        let walk = StepViewBuilder::walk(cell, run);
        view.unsent = unsent_messages(cell, &walk.out);
        let items = walk.phase_steps();
        let verify = run.plan.verify.as_ref().map(|_| verification_state(run, &walk.out));
        view.remaining_seconds =
            view.remaining_seconds.filter(|_| verify != Some("running") && view.queue.is_none());
        let items: Vec<_> = items.chain(verify.map(PhaseStep::of_verification)).collect();
        view.phases =
            phases::group_into_phases(&items, view.failure.is_some() || view.parked.is_some());
        // The step that asks has not run, whatever became of the request.
        let asked = run
            .approval_request
            .as_ref()
            .filter(|_| run.approval.is_none())
            .map(|(step, _)| step.to_string());
        for phase in view.phases.iter_mut().filter(|it| it.step.is_some() && it.step == asked) {
            phase.state =
                if run.is_awaiting_approval() { "awaiting_approval" } else { "not_approved" }
                    .into();
        }
        view.steps = walk.out;
        view
    }

    /// The full view, plus the copies in progress.
    pub fn detailed_with_transfers(state: &EngineState, cell: &Cell, run: &Run) -> Self {
        let transfers = state.transfers.for_run(run.id).into_iter();
        let transfers =
            transfers.map(|one| TransferView::new(one, progress::largest_data_size(cell, run)));
        Self { transfers: transfers.collect(), ..Self::detailed(cell, run, state.now()) }
    }
}

/// A run continues past a failed message, so its outcome does not show one.
fn unsent_messages(cell: &Cell, steps: &[StepView]) -> Vec<String> {
    let calls = steps.iter().flat_map(|step| {
        let entries = step.entries.iter().map(move |entry| (step, &entry.does, &entry.failure));
        std::iter::once((step, &step.does, &step.failure)).chain(entries)
    });
    let failed = calls.filter(|(_, action, _)| cell.sends_message(action)).filter_map(
        |(step, _, failure)| {
            let cause = text::sentence(&failure.as_ref()?.message);
            Some(format!("The message of step {} was not sent: {cause}", step.path))
        },
    );
    failed.collect()
}
