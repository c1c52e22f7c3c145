//! The API view of a run: its state, its steps and its approval request.
//!
//! Steps are taken from the run's stored plan, so those that have not started are listed too.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use utoipa::ToSchema;

use super::{
    ApprovalRequestView, LossView, PhaseView, QueueEntryView, RetainedDataView, TransferView,
    phases::{self, PhaseStep},
    problem, progress, queue,
};
use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId, PlaybookName, RunId},
        time::Time,
    },
    cell::{Cell, ManualWorkItem, admission::Waiter},
    inventory::Mode,
    rules::{
        action::{ChangeScope, Failure},
        bindings,
        expr::Value,
        playbook::model::{ActionCall, CleanupEntry, Step, StepKind},
    },
    run::{
        event::{CleanupList, EntryKey, Outcome},
        parking,
        path::Path,
        state::{Run, StepRun, StepStatus},
    },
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
    #[serde(default)]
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
    #[serde(default)]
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
    #[serde(default)]
    pub cause: String,
    /// Changes that are still in effect.
    pub armed: Vec<String>,
    /// When the run was parked.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
}

/// A step of a run.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct StepView {
    /// Its path: `rejoin[m2].add`.
    pub path: String,
    /// Its nesting depth.
    pub depth: usize,
    /// The title of its phase or hook, if it is a top-level step of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// The action's name, or `foreach`, `call`, `wait`, `expect`, `record`, `approve`.
    pub does: String,
    /// Its state, such as `pending`, `running`, `done` or `failed`.
    pub state: String,
    /// Tries so far.
    pub attempts: u32,
    /// Whether it is the point of no return.
    pub irreversible: bool,
    /// Whether it changed anything.
    pub changed: Option<bool>,
    /// The arguments of the last try.
    #[serde(default, skip_serializing_if = "Json::is_null")]
    #[schema(value_type = Value)]
    pub args: Json,
    /// Its output.
    #[serde(default, skip_serializing_if = "Json::is_null")]
    #[schema(value_type = Value)]
    pub output: Json,
    /// Why it failed.
    pub failure: Option<FailureView>,
    /// When it first began.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub started_at: Option<Time>,
    /// When it last changed.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub at: Option<Time>,
    /// Its executed `undo` and `finally` entries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entries: Vec<CleanupEntryView>,
}

/// An entry of `undo` or `finally`.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = EntryView)]
pub struct CleanupEntryView {
    /// `undo` or `finally`.
    pub list: String,
    /// The action.
    pub does: String,
    /// `running`, `done`, `skipped` or `failed`.
    pub state: String,
    /// Why it failed.
    pub failure: Option<FailureView>,
    /// When it last changed.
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

    /// The summary view with the run's locks and its place in the queue, for lists.
    #[doc(hidden)]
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
            past_return: run.past_return.as_ref().map(ToString::to_string),
            ask: run.ask.as_ref().map(|(_, ask)| ApprovalRequestView::new(run, ask)),
            approval: run.approval.as_ref().map(|yes| ApprovalView {
                by: yes.by.clone(),
                reason: yes.reason.clone(),
                max_loss: yes.max_loss,
                at: Some(yes.at),
            }),
            denied: refusal.clone().filter(|_| !run.is_stopped()),
            stopped: refusal.filter(|_| run.is_stopped()),
            parked: run.parked.as_ref().map(|parked| ParkedView {
                why: parked.why.clone(),
                cause: parking::cause(parked).into(),
                armed: parked.armed.clone(),
                at: parked.at,
            }),
            waits: None,
            leftovers: Vec::new(),
            kept: None,
            description: String::new(),
            problem: String::new(),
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
        view.waits = cell.describe_host_wait(run);
        view.ask = view
            .ask
            .map(|ask| ask.with_forecast_and_history(cell, run).with_present_state(cell, run, now));
        view.kept = RetainedDataView::for_run(cell, run.id, now);
        let left = cell.remaining_manual_work(run, now).into_iter();
        view.leftovers =
            left.map(|ManualWorkItem { what, commands }| LeftoverView { what, commands }).collect();
        let params = run.plan.params.iter();
        view.params = params.map(|(name, value)| (name.clone(), value.to_json())).collect();
        let playbook = cell.setup.rules.playbooks.get(&run.plan.playbook);
        view.description = playbook.map(|one| one.description.clone()).unwrap_or_default();
        view.problem = problem::describe_run_target(cell, run);
        let losses = cell.state.losses.values().filter(|loss| loss.run == run.id);
        view.losses = losses.map(LossView::new).collect();
        view.remaining_seconds = progress::remaining_seconds(cell, run, now);
        let cluster = bindings::cluster_value(cell.inventory());
        let mut walk = StepViewBuilder { run, cluster, out: Vec::new(), ruled_out: Vec::new() };
        walk.add_steps(&run.plan.steps, &Path::root(), 0);
        let items = walk.out.iter().zip(&walk.ruled_out);
        let items = items.map(|(step, is_out)| PhaseStep::of_step(step, *is_out));
        let verify = run.plan.verify.as_ref().map(|_| verification_state(run, &walk.out));
        view.remaining_seconds =
            view.remaining_seconds.filter(|_| verify != Some("running") && view.queue.is_none());
        let items: Vec<_> = items.chain(verify.map(PhaseStep::of_verification)).collect();
        view.phases =
            phases::group_into_phases(&items, view.failure.is_some() || view.parked.is_some());
        view.steps = walk.out;
        view
    }

    /// The full view, plus the copies in progress.
    pub(crate) fn detailed_with_transfers(state: &EngineState, cell: &Cell, run: &Run) -> Self {
        let transfers = state.transfers.for_run(run.id).into_iter();
        let transfers =
            transfers.map(|one| TransferView::new(one, progress::largest_data_size(cell, run)));
        Self { transfers: transfers.collect(), ..Self::detailed(cell, run, state.now()) }
    }
}

fn verification_state(run: &Run, steps: &[StepView]) -> &'static str {
    let is_open =
        |step: &StepView| ["pending", "running", "in_doubt"].contains(&step.state.as_str());
    let is_reached = !steps.iter().filter(|step| step.depth == 0).any(is_open);
    match (run.verified, &run.unverified) {
        (true, _) => "done",
        (false, Some(_)) => "failed",
        (false, None) if is_reached && run.state() == "running" => "running",
        (false, None) => "pending",
    }
}

struct StepViewBuilder<'a> {
    run: &'a Run,
    cluster: Value,
    out: Vec<StepView>,
    /// For each step in `out`, whether it is pending but certain to be skipped.
    ruled_out: Vec<bool>,
}

impl StepViewBuilder<'_> {
    fn add_steps(&mut self, steps: &[Step], scope: &Path, depth: usize) {
        let run = self.run;
        let params = if scope.is_root() { Some(&run.plan.params) } else { run.calls.get(scope) };
        let params = params
            .map(|all| Value::map(all.iter().map(|(name, value)| (name.as_str(), value.clone()))));
        for step in steps {
            let path = scope.step(step.name.as_str());
            let view = self.step_view(step, &path, depth);
            let place = self.out.len();
            let condition = step.when.as_ref().zip(params.as_ref());
            self.ruled_out.push(condition.is_some_and(|(when, params)| {
                view.state == "pending"
                    && bindings::is_statically_false(&self.cluster, params, when)
            }));
            self.out.push(view);
            match &step.kind {
                StepKind::Foreach { steps: inner, .. } => {
                    for item in self.run.loop_items(&path) {
                        self.add_steps(inner, &path.iteration(item.clone()), depth + 1);
                    }
                }
                StepKind::Call { .. } if self.out[place].state == "skipped" => {}
                StepKind::Call { steps: inner, .. } => self.add_steps(inner, &path, depth + 1),
                StepKind::Action(_)
                | StepKind::Wait { .. }
                | StepKind::Expect { .. }
                | StepKind::Require { .. }
                | StepKind::RecordLoss { .. }
                | StepKind::RecordNote(_)
                | StepKind::Approve(_) => continue,
            }
            let has_begun =
                self.run.items.contains_key(&path) || self.run.calls.contains_key(&path);
            if !self.run.steps.contains_key(&path) && has_begun {
                let inside = self.out[place + 1..].iter();
                let words: Vec<_> = inside.map(|step| step.state.as_str()).collect();
                self.out[place].state = loop_state(&words, self.run.finished.is_some()).into();
            }
        }
    }

    fn step_view(&self, step: &Step, path: &Path, depth: usize) -> StepView {
        let run = self.run;
        let mut view = StepView::new(path, step_kind_label(&step.kind), run, run.steps.get(path));
        view.depth = depth;
        view.phase.clone_from(&step.phase);
        view.irreversible = step.irreversible;
        let writes = match &step.kind {
            StepKind::Action(call) => call.traits.changes != ChangeScope::Nothing,
            StepKind::Foreach { .. }
            | StepKind::Call { .. }
            | StepKind::Wait { .. }
            | StepKind::Expect { .. }
            | StepKind::Require { .. }
            | StepKind::RecordLoss { .. }
            | StepKind::RecordNote(_)
            | StepKind::Approve(_) => false,
        };
        view.changed = view.changed.filter(|_| writes);
        if matches!(step.kind, StepKind::Approve(_))
            && let Some((asked, _)) = run.ask.as_ref().filter(|(asked, _)| asked == path)
            && !run.steps.contains_key(asked)
        {
            view.state = approval_step_state(run).into();
        }
        let undo =
            step.undo.iter().enumerate().map(|(index, entry)| (CleanupList::Undo, index, entry));
        let finally = step.finally.iter().enumerate();
        let entries =
            undo.chain(finally.map(|(index, entry)| (CleanupList::Finally, index, entry)));
        view.entries =
            entries.filter_map(|(list, index, e)| entry_view(run, path, list, index, e)).collect();
        apply_rollback_state(&mut view);
        view
    }
}

/// The state of an `approve` step that has no record of its own, derived from the run's approval request.
fn approval_step_state(run: &Run) -> &'static str {
    match (run.is_awaiting_approval(), &run.approval) {
        (true, _) => "running",
        (false, Some(_)) => "done",
        (false, None) => "failed",
    }
}

/// The state of a loop or call that has no record of its own, derived from the states of its inner steps.
fn loop_state(inner: &[&str], has_ended: bool) -> &'static str {
    let any = |word: &str| inner.contains(&word);
    if any("failed") {
        "failed"
    } else if any("running") || any("pending") || any("in_doubt") {
        if has_ended { "failed" } else { "running" }
    } else {
        "done"
    }
}

pub(super) fn step_kind_label(kind: &StepKind) -> &str {
    match kind {
        StepKind::Action(ActionCall { action, .. }) => action,
        StepKind::Foreach { .. } => "foreach",
        StepKind::Call { .. } => "call",
        StepKind::Wait { .. } => "wait",
        StepKind::Expect { .. } => "expect",
        StepKind::Require { .. } => "require",
        StepKind::RecordLoss { .. } | StepKind::RecordNote(_) => "record",
        StepKind::Approve(_) => "approve",
    }
}

impl StepView {
    /// The note that a `record` step left for the operator.
    pub fn note(&self) -> Option<&str> {
        self.output.get("note")?.as_str().filter(|_| self.does == "record")
    }

    fn new(path: &Path, does: &str, run: &Run, row: Option<&StepRun>) -> Self {
        let (changed, output, failure) = match row.map(|row| &row.stage) {
            Some(StepStatus::Done { output, changed }) => (Some(*changed), output.clone(), None),
            Some(StepStatus::Failed { failure, .. }) => (None, Json::Null, Some(failure.into())),
            Some(StepStatus::Disproved) => {
                (None, Json::Null, row.and_then(|row| row.failure.as_ref()).map(FailureView::from))
            }
            Some(StepStatus::Started | StepStatus::Skipped | StepStatus::Doubted { .. }) | None => {
                (None, Json::Null, None)
            }
        };
        Self {
            path: path.to_string(),
            depth: 0,
            phase: None,
            does: does.into(),
            state: step_state_name(run, row).into(),
            attempts: row.map_or(0, |row| row.attempts),
            irreversible: false,
            changed,
            args: row.map_or(Json::Null, |row| row.args.clone()),
            output,
            failure,
            started_at: row.map(|row| row.started_at),
            at: row.map(|row| row.at),
            entries: Vec::new(),
        }
    }
}

/// The name of a step's state. A started step is `running` while its run is active, and `in_doubt` once the run is
/// parked or finished.
fn step_state_name(run: &Run, row: Option<&StepRun>) -> &'static str {
    match row.map(|row| &row.stage) {
        Some(StepStatus::Disproved) if row.is_some_and(|row| row.failure.is_some()) => "failed",
        None | Some(StepStatus::Disproved) => "pending",
        Some(StepStatus::Started | StepStatus::Failed { last: false, .. }) if run.is_active() => {
            "running"
        }
        Some(StepStatus::Started | StepStatus::Doubted { .. }) => "in_doubt",
        Some(StepStatus::Done { .. }) => "done",
        Some(StepStatus::Skipped) => "skipped",
        Some(StepStatus::Failed { .. }) => "failed",
    }
}

/// Sets a step's state to `undone` or `undo_failed` according to its `undo` entries. A step that changed something is
/// not `undone` if all of them were skipped.
fn apply_rollback_state(view: &mut StepView) {
    let mut undo = view.entries.iter().filter(|entry| entry.list == "undo").peekable();
    if undo.peek().is_none() {
        return;
    }
    let words: Vec<_> = undo.map(|entry| entry.state.as_str()).collect();
    if words.contains(&"failed") {
        view.state = "undo_failed".into();
    } else if words.iter().all(|word| matches!(*word, "done" | "skipped"))
        && (words.contains(&"done") || view.changed != Some(true))
    {
        view.state = "undone".into();
    }
}

fn entry_view(
    run: &Run,
    path: &Path,
    list: CleanupList,
    index: usize,
    entry: &CleanupEntry,
) -> Option<CleanupEntryView> {
    let row = run.entries.get(&EntryKey { step: path.clone(), list, index })?;
    let failure = match &row.stage {
        StepStatus::Failed { failure, .. } => Some(failure.into()),
        StepStatus::Started
        | StepStatus::Done { .. }
        | StepStatus::Skipped
        | StepStatus::Disproved
        | StepStatus::Doubted { .. } => None,
    };
    let list = match list {
        CleanupList::Undo => "undo",
        CleanupList::Finally => "finally",
    };
    Some(CleanupEntryView {
        list: list.into(),
        does: entry.call.action.clone(),
        state: step_state_name(run, Some(row)).into(),
        failure,
        at: row.at,
    })
}
