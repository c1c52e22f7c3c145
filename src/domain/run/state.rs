//! The state of a run, built from its records. [`super::apply::apply`] is the only function that changes it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{
    event::{ApprovalRequest, EntryKey, Outcome, RunEvent, RunMode},
    path::Path,
    plan::Plan,
};
use crate::{
    base::{
        id::{EtcdId, IncidentId, RunId},
        shared::SharedMap,
        time::Time,
    },
    etcd::{probe::evidence::QuiescedMembers, recovery::loss::Loss},
    rules::{
        action::{ChangeScope, EARLY_OUTPUT_FIELD, ErrorKind, Failure},
        expr::Value,
        playbook::model::StepKind,
    },
};

/// The status of a step, or of an `undo` or `finally` entry.
#[derive(Clone, Debug, PartialEq)]
pub enum StepStatus {
    /// The start is journaled, but no result yet. After a restart, the effect is unknown.
    Started,
    /// The step succeeded.
    Done {
        /// The step's output.
        output: Json,
        /// Whether the step changed anything.
        changed: bool,
    },
    /// The step was not needed.
    Skipped,
    /// The latest attempt failed.
    Failed {
        /// The cause of the failure.
        failure: Failure,
        /// Whether this was the last attempt.
        last: bool,
    },
    /// A check showed that the started step had no effect, so it may be started again.
    Disproved,
    /// A check could not determine whether the step took effect. An operator must investigate.
    Doubted {
        /// What could not be determined.
        why: String,
    },
}

impl StepStatus {
    /// The status as text for logs and errors.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Done { .. } => "done",
            Self::Skipped => "skipped",
            Self::Failed { last: true, .. } => "failed permanently",
            Self::Failed { .. } => "failed",
            Self::Disproved => "disproved",
            Self::Doubted { .. } => "doubted",
        }
    }

    /// Whether the step failed permanently or is doubted.
    pub fn is_doubted_or_permanently_failed(&self) -> bool {
        match self {
            Self::Failed { last, .. } => *last,
            Self::Doubted { .. } => true,
            Self::Started | Self::Done { .. } | Self::Skipped | Self::Disproved => false,
        }
    }
}

/// The state of one step of a run, or of an `undo` or `finally` entry.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct StepRun {
    /// The current status.
    pub status: StepStatus,
    /// The number of attempts, including those that failed before the action ran.
    pub attempts: u32,
    /// The number of attempts that no longer count against the limit, because an operator resumed the run.
    pub attempts_before_resume: u32,
    /// Whether a start was ever journaled. If not, the step cannot have had any effect.
    pub started: bool,
    /// Whether an earlier attempt failed or was interrupted, and so may have taken effect. If a later attempt finds
    /// nothing to do, the step is still recorded as having changed something.
    pub earlier_attempt_may_have_acted: bool,
    /// Whether the step's actual effect was checked during the rollback.
    pub checked_in_rollback: bool,
    /// Whether the step is a point of no return that was started, and no check has shown that it had no effect.
    pub irreversible: bool,
    /// The error of the last attempt, if a check then showed that the attempt had no effect. It is kept here because
    /// the status no longer holds it.
    pub failure: Option<Failure>,
    /// The arguments of the last attempt.
    pub args: Json,
    /// The state of the target before the first attempt. Later attempts would see the step's own effects.
    pub before: Json,
    /// When the current series of attempts that failed with a transient error began. A resume restarts this timer.
    pub transient_since: Option<Time>,
    /// When the first attempt started.
    pub started_at: Time,
    /// When the status last changed.
    pub at: Time,
    /// The step's position in start order, from 0. A rollback follows this order in reverse.
    pub order: usize,
}

/// An operator's approval.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GrantedApproval {
    /// The operator's name.
    pub by: String,
    /// The operator's reason.
    pub reason: String,
    /// The digest of the evidence that was approved.
    pub digest: String,
    /// The most etcd revisions that may be lost.
    pub max_loss: Option<u64>,
    /// When the approval was given.
    pub at: Time,
}

/// A rollback or final cleanup in progress.
#[derive(Clone, Debug, PartialEq)]
pub struct Unwind {
    /// The run's outcome if all cleanup entries succeed.
    pub outcome: Outcome,
    /// The run's first error.
    pub failure: Failure,
    /// Whether `undo` entries run. If false, only finalizers run.
    pub undo: bool,
}

impl Unwind {
    /// Whether the run was abandoned, either by an operator who has investigated or to make way for a more urgent
    /// repair.
    pub fn is_abandoned(&self) -> bool {
        self.outcome == Outcome::Abandoned
    }
}

/// A parked run's reason.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Parked {
    /// What happened, and what is uncertain.
    pub why: String,
    /// The `undo` and `finally` entries that have not been completed.
    #[serde(rename = "armed")]
    pub pending_cleanup: Vec<String>,
    /// When the run was parked.
    pub at: Time,
}

/// The state of one execution of a playbook.
#[derive(Clone, Debug, PartialEq)]
pub struct Run {
    /// The run's ID.
    pub id: RunId,
    /// The positions of the run's records in the journal stream.
    pub record_positions: Vec<u64>,
    /// The incident that triggered the run.
    pub incident: Option<IncidentId>,
    /// The resolved playbook and its targets.
    pub plan: Arc<Plan>,
    /// Whether irreversible steps need approval.
    pub mode: RunMode,
    /// The operator or component that started the run.
    pub by: String,
    /// When the run began.
    pub started_at: Time,
    /// The time of the latest record.
    pub at: Time,
    /// The number of records applied, which identifies this state of the run.
    pub version: u64,
    /// Steps that have begun, by path.
    pub steps: SharedMap<Path, StepRun>,
    /// The `undo` and `finally` entries that have begun.
    pub cleanup_entries: BTreeMap<EntryKey, StepRun>,
    /// The items of loops that have begun.
    pub foreach_items: BTreeMap<Path, Vec<Arc<str>>>,
    /// The loops that `until` stopped, each with its first skipped item.
    pub stopped_loops: BTreeMap<Path, Arc<str>>,
    /// The parameters of calls that have begun.
    pub call_params: BTreeMap<Path, BTreeMap<String, Value>>,
    /// The members that this run stopped, masked or moved, each with its probe readings from before that. Verdicts use
    /// those readings, so that the run's own work does not look like a member failure.
    pub quiesced: QuiescedMembers,
    /// The open or answered approval request, and the step that made it.
    pub approval_request: Option<(Path, ApprovalRequest)>,
    /// The approval, if the request was approved.
    pub approval: Option<GrantedApproval>,
    /// The operator and the reason, if the request was denied or an operator stopped the run.
    pub denied: Option<(String, String)>,
    /// The time that does not count against the run's timeout: approval waits, and everything before the last resume.
    pub exempt_from_timeout: Duration,
    /// The ID of the new etcd cluster, if this run created one.
    pub built_cluster_id: Option<EtcdId>,
    /// The first point of no return that was started and not disproved.
    pub point_of_no_return: Option<Path>,
    /// The data loss as known at the point of no return.
    pub loss: Option<Loss>,
    /// The rollback or final cleanup, once it has begun.
    pub unwind: Option<Unwind>,
    /// The reason, if the run is parked.
    pub parked: Option<Parked>,
    /// Whether `verify` held.
    pub verified: bool,
    /// Why `verify` did not hold in time.
    pub verify_failure: Option<Failure>,
    /// The outcome, first error and end time of a finished run.
    pub finished: Option<(Outcome, Option<Failure>, Time)>,
    /// When the open approval request was made. `None` if none is open.
    pub(super) request_open_since: Option<Time>,
    /// When each approval request was made. Empty in a summary.
    pub(super) requested_at: Vec<Time>,
    /// The total time for which earlier approval requests were open. Zero in a summary.
    pub(super) approval_waited: Duration,
    /// The etcd members that the run had started to remove before its last resume. Resuming clears the retried steps
    /// from `steps` and `entries`, so these removals would otherwise be forgotten.
    pub(crate) removed_before_resume: BTreeSet<EtcdId>,
    pub(super) next_order: usize,
}

impl Run {
    /// Creates a run from its first record. Returns `None` unless that is `RunStarted`.
    pub fn start(id: RunId, event: &RunEvent, at: Time) -> Option<Self> {
        let RunEvent::RunStarted { incident, plan, mode, by } = event else { return None };
        Some(Self::new(id, (*incident, plan.clone(), *mode, by.clone()), at))
    }

    /// A run that has just begun.
    pub(super) fn new(
        id: RunId,
        (incident, plan, mode, by): (Option<IncidentId>, Arc<Plan>, RunMode, String),
        at: Time,
    ) -> Self {
        Self {
            id,
            record_positions: Vec::new(),
            incident,
            plan,
            mode,
            by,
            started_at: at,
            at,
            version: 1,
            steps: SharedMap::new_sync(),
            cleanup_entries: BTreeMap::new(),
            foreach_items: BTreeMap::new(),
            stopped_loops: BTreeMap::new(),
            call_params: BTreeMap::new(),
            quiesced: QuiescedMembers::new(),
            approval_request: None,
            approval: None,
            denied: None,
            exempt_from_timeout: Duration::ZERO,
            built_cluster_id: None,
            point_of_no_return: None,
            loss: None,
            unwind: None,
            parked: None,
            verified: false,
            verify_failure: None,
            finished: None,
            request_open_since: None,
            requested_at: Vec::new(),
            removed_before_resume: BTreeSet::new(),
            approval_waited: Duration::ZERO,
            next_order: 0,
        }
    }

    /// The state of a step, looked up by the text form of its path.
    pub fn step(&self, path: &str) -> Option<&StepRun> {
        self.steps.get(&path.parse::<Path>().ok()?)
    }

    /// Whether a step is an action that changes nothing, however it ends.
    pub(super) fn only_reads(&self, step: &Path) -> bool {
        self.plan.step(step).is_some_and(|step| match &step.kind {
            StepKind::Action(action) => action.traits.changes == ChangeScope::Nothing,
            StepKind::Foreach { .. }
            | StepKind::Call { .. }
            | StepKind::Wait { .. }
            | StepKind::Expect { .. }
            | StepKind::Require { .. }
            | StepKind::RecordLoss { .. }
            | StepKind::RecordNote(_)
            | StepKind::Approve(_) => false,
        })
    }

    /// Whether a step only affects notifications.
    fn only_affects_notifications(&self, step: &Path) -> bool {
        let kind = self.plan.step(step).map(|step| &step.kind);
        matches!(kind, Some(StepKind::Action(call)) if call.traits.only_affects_notifications)
    }

    /// The steps that have begun, except those that only affect notifications.
    pub fn non_notification_steps(&self) -> impl Iterator<Item = &StepRun> {
        self.steps
            .iter()
            .filter(|(path, _)| !self.only_affects_notifications(path))
            .map(|(_, state)| state)
    }

    /// The items of a loop, except those that `until` skipped.
    pub fn loop_items(&self, loop_path: &Path) -> impl Iterator<Item = &Arc<str>> {
        let first_skipped = self.stopped_loops.get(loop_path);
        let items = self.foreach_items.get(loop_path).into_iter().flatten();
        items.take_while(move |item| Some(*item) != first_skipped)
    }

    /// Whether any step in a scope has begun.
    pub fn has_begun(&self, scope: &Path) -> bool {
        fn is_first_in_scope<T>(first: Option<(&Path, T)>, scope: &Path) -> bool {
            first.is_some_and(|(path, _)| path.is_in(scope))
        }
        is_first_in_scope(self.steps.range(scope..).next(), scope)
            || is_first_in_scope(self.foreach_items.range(scope..).next(), scope)
            || is_first_in_scope(self.call_params.range(scope..).next(), scope)
    }

    /// Whether the run is waiting for approval and has not changed the cluster.
    pub fn awaits_approval_before_changes(&self) -> bool {
        self.is_awaiting_approval() && !self.has_changed(ChangeScope::affects_cluster)
    }

    /// Whether an approval request is open.
    pub fn is_awaiting_approval(&self) -> bool {
        self.request_open_since.is_some() && self.parked.is_none()
    }

    /// When the open request would have expired without its renewals. It identifies the request.
    pub fn first_request_expiry(&self) -> Option<Time> {
        let (_, request) = self.approval_request.as_ref()?;
        let first = self.approval_request_times().last().copied();
        let extension = self.request_open_since.zip(first).map(|(last, first)| last.since(first));
        Some(request.until.before(extension.unwrap_or_default()))
    }

    /// Whether a step has started whose kind of change matches `is_wanted`.
    pub fn has_changed(&self, is_wanted: impl Fn(ChangeScope) -> bool) -> bool {
        self.has_called(|_, changes| is_wanted(changes))
    }

    /// Whether the run has started an action for which `is_wanted` returns true, given the action's name and what it
    /// changes. A step is ignored if its only attempt was shown to have had no effect.
    pub fn has_called(&self, is_wanted: impl Fn(&str, ChangeScope) -> bool) -> bool {
        let had_no_effect =
            |state: &StepRun| state.status == StepStatus::Disproved && state.attempts == 1;
        let started = self.steps.iter().filter(|(_, state)| state.started && !had_no_effect(state));
        let mut kinds = started.filter_map(|(path, _)| Some(&self.plan.step(path)?.kind));
        kinds.any(|kind| matches!(kind, StepKind::Action(call) if is_wanted(call.action.as_str(), call.traits.changes)))
    }

    /// A started step whose action matches `is_wanted` and may have taken effect. A step does not count if its only
    /// attempt was refused or found nothing to do.
    pub fn step_with_possible_effect(&self, is_wanted: impl Fn(&str) -> bool) -> Option<&Path> {
        let did_nothing = |state: &StepRun| match &state.status {
            StepStatus::Done { changed, .. } => !changed,
            StepStatus::Failed { failure, .. } => {
                failure.did_nothing || failure.kind == ErrorKind::Denied
            }
            StepStatus::Started
            | StepStatus::Doubted { .. }
            | StepStatus::Skipped
            | StepStatus::Disproved => false,
        };
        let started = self.steps.iter().filter(|(_, state)| state.started);
        let mut paths = started
            .filter(|(_, state)| state.attempts > 1 || !did_nothing(state))
            .map(|(path, _)| path);
        paths.find(|path| {
            let kind = self.plan.step(path).map(|step| &step.kind);
            matches!(kind, Some(StepKind::Action(call)) if is_wanted(&call.action))
        })
    }

    /// A step whose action matches `is_wanted`, that changed something and has neither `undo` nor `finally`.
    pub fn step_with_permanent_effect(&self, is_wanted: impl Fn(&str) -> bool) -> Option<&Path> {
        let done = self
            .steps
            .iter()
            .filter(|(_, state)| matches!(state.status, StepStatus::Done { changed: true, .. }));
        done.map(|(path, _)| path).find(|path| {
            let step =
                self.plan.step(path).filter(|it| it.undo.is_empty() && it.finally.is_empty());
            matches!(step.map(|it| &it.kind), Some(StepKind::Action(call)) if is_wanted(&call.action))
        })
    }

    /// The operator's approval that the run is acting on, if any. `None` if a later `approve` step has since passed
    /// automatically on different evidence, because an approval covers only the request that it answered.
    pub fn effective_approval(&self) -> Option<&GrantedApproval> {
        let last = self.last_approval_digest();
        self.approval.as_ref().filter(|approval| last.is_none_or(|last| last == approval.digest))
    }

    /// The evidence digest recorded by the last `approve` step that passed, whether automatically or by approval.
    pub fn last_approval_digest(&self) -> Option<&str> {
        let digests = self.steps.iter().filter_map(|(path, state)| {
            Some((state.order, self.plan.step(path)?.kind.approval_digest(state.output()?)?))
        });
        digests.max_by_key(|(order, _)| *order).map(|(_, digest)| digest)
    }

    /// The failure that began the run's rollback, or else the one that ended it.
    pub(crate) fn first_failure(&self) -> Option<&Failure> {
        let last = self.finished.as_ref().and_then(|(_, failure, _)| failure.as_ref());
        self.unwind.as_ref().map(|unwind| &unwind.failure).or(last)
    }

    /// The message of the `escalate` step that stopped the run.
    pub fn escalation(&self) -> Option<&str> {
        let failure = self.first_failure().filter(|it| it.kind == ErrorKind::Escalated)?;
        Some(&failure.message)
    }

    /// The failure that stops the run if its last approval request was denied or expired.
    pub fn approval_failure(&self) -> Option<Failure> {
        if let Some((by, reason)) = &self.denied {
            return Some(Failure::new(ErrorKind::Denied, format!("denied by {by}: {reason}")));
        }
        let (step, _) = self.approval_request.as_ref().filter(|_| self.approval.is_none())?;
        match &self.steps.get(step)?.status {
            StepStatus::Failed { failure, .. } => {
                let message = format!("step {step}: {}", failure.message);
                Some(Failure::new(failure.kind, message))
            }
            StepStatus::Started
            | StepStatus::Done { .. }
            | StepStatus::Skipped
            | StepStatus::Disproved
            | StepStatus::Doubted { .. } => None,
        }
    }

    /// Whether the run is neither finished nor parked.
    pub fn is_active(&self) -> bool {
        self.finished.is_none() && self.parked.is_none()
    }

    /// Whether a step with an unknown result is repeated automatically, because repeating its action is harmless. Never
    /// during a rollback, which must not assume that the step had no effect: a member that was signalled to stop may
    /// still exit.
    pub fn repeats_automatically(&self, path: &Path) -> bool {
        let step = self.plan.step(path).map(|step| &step.kind);
        let repeats = matches!(step, Some(StepKind::Action(call)) if call.traits.is_safe_to_repeat);
        repeats && self.unwind.is_none()
    }

    /// Whether a resume repeats a step whose result is unknown. This applies to starting a member past the point of no
    /// return, which harms neither a running member nor its data.
    pub fn repeats_on_resume(&self, path: &Path) -> bool {
        let step = self.plan.step(path).map(|step| &step.kind);
        let starts_member =
            matches!(step, Some(StepKind::Action(call)) if call.traits.returns_member_to_service);
        starts_member && self.point_of_no_return.is_some() && self.unwind.is_none()
    }

    /// The run's working time up to `now`, excluding waits for an operator.
    pub fn working_time(&self, now: Time) -> Duration {
        let waiting =
            self.request_open_since.map_or(Duration::ZERO, |open_since| now.since(open_since));
        now.since(self.started_at).saturating_sub(self.exempt_from_timeout).saturating_sub(waiting)
    }

    /// The time up to `now` for which the run's approval requests were open.
    pub fn approval_time(&self, now: Time) -> Duration {
        self.approval_waited
            + self.request_open_since.map_or(Duration::ZERO, |open_since| now.since(open_since))
    }

    /// When the run requested approval, oldest first.
    pub fn approval_request_times(&self) -> &[Time] {
        &self.requested_at
    }

    /// The name of the run's state, from a fixed set.
    pub fn state(&self) -> &'static str {
        match (&self.finished, &self.parked, &self.unwind) {
            (Some((Outcome::Succeeded, ..)), ..) => "succeeded",
            (Some((Outcome::Cancelled, ..)), ..) => "cancelled",
            (Some(_), ..) => "failed",
            (None, Some(_), _) => "parked",
            (None, None, Some(unwind)) if unwind.undo => "undoing",
            (None, None, Some(_)) => "finalizing",
            (None, None, None) if self.is_awaiting_approval() => "awaiting_approval",
            (None, None, None) if !self.has_begun(&Path::root()) => "planned",
            (None, None, None) => "running",
        }
    }

    /// The display name of the run's outcome, or of its state if it has not finished.
    pub fn display_status(&self) -> &'static str {
        self.finished
            .as_ref()
            .map_or(self.state(), |(outcome, ..)| Outcome::display_name(outcome.label()))
    }
}

impl StepRun {
    pub(super) fn new(at: Time, order: usize) -> Self {
        Self {
            status: StepStatus::Started,
            attempts: 0,
            attempts_before_resume: 0,
            started: false,
            earlier_attempt_may_have_acted: false,
            checked_in_rollback: false,
            irreversible: false,
            failure: None,
            args: Json::Null,
            before: Json::Null,
            transient_since: None,
            started_at: at,
            at,
            order,
        }
    }

    /// The output that the step's `undo` and `finally` see. Without a result, it is the output that the action recorded
    /// before it started, if any.
    pub(crate) fn output_for_cleanup(&self) -> Option<&Json> {
        self.output().or_else(|| self.before.get(EARLY_OUTPUT_FIELD))
    }

    /// The output of the step's action, or `None` unless the step has succeeded.
    pub fn output(&self) -> Option<&Json> {
        match &self.status {
            StepStatus::Done { output, .. } => Some(output),
            StepStatus::Started
            | StepStatus::Skipped
            | StepStatus::Failed { .. }
            | StepStatus::Disproved
            | StepStatus::Doubted { .. } => None,
        }
    }

    /// Whether an operator has resumed the step since its last attempt.
    pub fn is_resumed_since_attempt(&self) -> bool {
        self.attempts_before_resume > 0 && self.attempts_before_resume == self.attempts
    }

    /// The number of the next attempt, counting only those that count against the limit.
    pub fn next_attempt_number(&self) -> u32 {
        self.attempts - self.attempts_before_resume.min(self.attempts) + 1
    }
}
