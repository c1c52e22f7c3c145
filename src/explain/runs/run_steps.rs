//! The API view of a run's steps. They are taken from its stored plan, so those that have not started are listed too.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use utoipa::ToSchema;

use crate::{FailureView, phases::PhaseStep};
use quorate_domain::{
    base::time::Time,
    cell::Cell,
    rules::{
        action::ChangeScope,
        bindings,
        expr::Value,
        playbook::model::{ActionCall, CleanupEntry, Step, StepKind},
    },
    run::{
        event::{CleanupList, EntryKey},
        path::Path,
        state::{Run, StepRun, StepStatus},
    },
};

/// A step of a run.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct StepView {
    /// Its path: `rejoin[m2].add`.
    pub path: String,
    /// Its nesting depth.
    pub depth: usize,
    /// What it does, if the playbook or its action has a title for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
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

pub(crate) fn verification_state(run: &Run, steps: &[StepView]) -> &'static str {
    let is_open =
        |step: &StepView| ["pending", "running", "in_doubt"].contains(&step.state.as_str());
    let is_reached = !steps.iter().filter(|step| step.depth == 0).any(is_open);
    match (run.verified, &run.verify_failure) {
        (true, _) => "done",
        (false, Some(_)) => "failed",
        (false, None) if is_reached && run.state() == "running" => "running",
        (false, None) => "pending",
    }
}

pub(crate) struct StepViewBuilder<'a> {
    cell: &'a Cell,
    run: &'a Run,
    cluster: Value,
    pub out: Vec<StepView>,
    /// For each step in `out`, whether it is pending but certain to be skipped.
    ruled_out: Vec<bool>,
}

impl<'a> StepViewBuilder<'a> {
    /// Builds the views of all of a run's steps.
    pub(crate) fn walk(cell: &'a Cell, run: &'a Run) -> Self {
        let cluster = bindings::cluster_value(cell.inventory());
        let mut builder = Self { cell, run, cluster, out: Vec::new(), ruled_out: Vec::new() };
        builder.add_steps(&run.plan.steps, &Path::root(), 0);
        builder
    }

    pub(crate) fn phase_steps(&self) -> impl Iterator<Item = PhaseStep<'_>> {
        let steps = self.out.iter().zip(&self.ruled_out);
        steps.map(|(step, is_out)| PhaseStep::of_step(step, *is_out))
    }

    fn add_steps(&mut self, steps: &[Step], scope: &Path, depth: usize) {
        let run = self.run;
        let params =
            if scope.is_root() { Some(&run.plan.params) } else { run.call_params.get(scope) };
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
            let has_begun = self.run.foreach_items.contains_key(&path)
                || self.run.call_params.contains_key(&path);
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
        view.title = self.cell.step_title(run, path);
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
            && let Some((asked, _)) =
                run.approval_request.as_ref().filter(|(asked, _)| asked == path)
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

pub(crate) fn step_kind_label(kind: &StepKind) -> &str {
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
        let (changed, output, failure) = match row.map(|row| &row.status) {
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
            title: None,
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
    match row.map(|row| &row.status) {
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
    let row = run.cleanup_entries.get(&EntryKey { step: path.clone(), list, index })?;
    let failure = match &row.status {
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
