//! The journal records of a run.
//!
//! A run's state is built only from these, by [`super::apply::apply`]. Steps are identified by path, such as
//! `rejoin[m2].add`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::{change::StepChange, path::Path, plan::Plan};
use crate::{
    base::{
        attribution::Attribution,
        id::{EtcdId, IncidentId, MemberName, RunId},
        kinds,
        time::Time,
    },
    etcd::{probe::evidence::MemberEvidence, recovery::loss::Loss},
    inventory::Mode,
    journal::legacy_text,
    rules::{
        action::Failure,
        expr::{Value, stored::exact_map},
        playbook::model::ApprovalSection,
    },
    run::{
        listing::CommandListing,
        reasons::{ApprovalReason, NodeObjection},
    },
};

/// How a run ended, also the `outcome` of an attempt.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Outcome {
    /// All steps finished and the result was verified.
    Succeeded,
    /// The run failed past its point of no return, or its rollback or cleanup is incomplete.
    Failed,
    /// The run failed before the point of no return and was fully rolled back.
    Undone,
    /// The run was cancelled before the point of no return and rolled back, for example because the cluster recovered.
    Cancelled,
    /// The run was abandoned, by an operator or to make way for a more urgent repair.
    #[serde(rename = "parked")]
    #[strum(serialize = "parked")]
    Abandoned,
}

impl Outcome {
    /// Every outcome.
    pub const ALL: [Self; 5] =
        [Self::Succeeded, Self::Failed, Self::Undone, Self::Cancelled, Self::Abandoned];

    /// The outcome's name in labels and JSON.
    pub fn label(self) -> &'static str {
        self.into()
    }

    /// The display name for an outcome label. `parked` is shown as "abandoned", because a finished run no longer waits
    /// for an operator.
    pub fn display_name(label: &str) -> &str {
        if label == Self::Abandoned.label() { "abandoned" } else { label }
    }
}

/// An operator's request to stop a run and roll it back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopRequest {
    /// The operator's name.
    pub by: String,
    /// The operator's reason, followed by a note on any step that cannot be rolled back.
    pub reason: String,
}

/// One of a step's two cleanup lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CleanupList {
    /// The `undo` list, which runs during a rollback.
    Undo,
    /// The `finally` list, which runs when the step's scope ends.
    Finally,
}

/// Identifies an entry in a step's `undo` or `finally` list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EntryKey {
    /// The step that has the list.
    pub step: Path,
    /// The list that has the entry.
    pub list: CleanupList,
    /// The zero-based position in the list.
    pub index: usize,
}

/// An approval request. It contains only the sections that the step's `show` lists, so the playbook controls what the
/// approver sees.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ApprovalRequest {
    /// The digest of the evidence that an approval is bound to.
    pub digest: String,
    /// Why approval is needed although the mode may not require it, and the objections that it accepts.
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        alias = "why",
        deserialize_with = "legacy_text::approval_reasons"
    )]
    pub reasons: Vec<ApprovalReason>,
    /// The objections to a node's repair among these reasons.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub objections: Vec<NodeObjection>,
    /// The chosen survivor.
    pub survivor: Option<MemberName>,
    /// The sections that the step's `show` lists.
    pub show: Vec<ApprovalSection>,
    /// The expected data loss, if shown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<Loss>,
    /// The readings of members and hosts as text, if shown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub evidence: Vec<String>,
    /// A summary of the evidence. Absent in requests from earlier versions.
    #[serde(rename = "gist", default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<ApprovalSummary>,
    /// The commands that follow.
    #[serde(flatten)]
    pub listing: CommandListing,
    /// What the remaining steps would do to Kubernetes objects, as far as that is known. Always shown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<StepChange>,
    /// The members whose hosts were reachable when approval was requested. The approver was not asked to power these
    /// hosts off, so one that becomes unreachable later must not be assumed to be off.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub reachable: BTreeSet<MemberName>,
    /// The members whose data an earlier run moved aside, as reported in this request.
    #[serde(rename = "aside", default, skip_serializing_if = "BTreeSet::is_empty")]
    pub quarantined_members: BTreeSet<MemberName>,
    /// When the request expires.
    pub until: Time,
}

/// The summary of the evidence that every approver must see.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ApprovalSummary {
    /// The state of the node or the API servers, if the run repairs those.
    pub subject: Option<String>,
    /// The etcd verdict and its reason.
    pub verdict: String,
    /// One line for each member that is not serving, with details that the verdict omits.
    #[serde(rename = "away")]
    pub down_members: Vec<String>,
    /// An alternative that loses no data, for runs that destroy data.
    pub instead: Option<String>,
    /// The survivor's revision.
    #[serde(rename = "kept")]
    pub survivor_revision: Option<i64>,
    /// Warnings for the approver that are not member readings: what is uncertain, what an operator has attested, and
    /// which data was not chosen.
    pub warnings: Vec<String>,
    /// The firing alerts of a `host` or `custom` response.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alerts: Vec<String>,
    /// The response's queries with their results.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub queries: Vec<String>,
    /// The backup that is restored, with its age.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// What a roll-back does to the keys. Clients keep changing these counts, so they are outside the digest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_changes: Option<Vec<crate::etcd::backups::PrefixChanges>>,
}

impl ApprovalRequest {
    /// Its reasons as one paragraph. `None` if only the mode requires the approval.
    pub fn why(&self) -> Option<String> {
        ApprovalReason::describe_all(&self.reasons)
    }

    /// Whether the request showed this objection. Requests of earlier releases are matched by the explanation.
    pub fn shows(&self, (objection, explanation): &(NodeObjection, String)) -> bool {
        self.objections.contains(objection)
            || legacy_text::shows_objection(&self.reasons, explanation)
    }

    /// Removes the sections that `show` does not list.
    #[must_use]
    pub fn retain_sections(mut self, show: &[ApprovalSection]) -> Self {
        let is_shown = |section| show.contains(&section);
        self.loss = self.loss.filter(|_| is_shown(ApprovalSection::Loss));
        if !is_shown(ApprovalSection::Evidence) {
            self.evidence.clear();
            self.summary = None;
        }
        if !is_shown(ApprovalSection::Commands) {
            self.listing = CommandListing::default();
        }
        self.show = show.to_vec();
        self
    }
}

/// An event in the journal of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum RunEvent {
    /// The plan was fixed and the run began.
    RunStarted {
        /// The incident that triggered the run; `None` for a manual run.
        incident: Option<IncidentId>,
        /// The resolved playbook and its targets.
        plan: Arc<Plan>,
        /// Whether irreversible steps need approval.
        mode: RunMode,
        /// The operator or component that started the run.
        by: String,
    },
    /// The items of a loop were fixed.
    ForeachStarted {
        /// The loop.
        step: Path,
        /// The items, in execution order.
        items: Vec<Arc<str>>,
    },
    /// A loop's `until` became true, so the remaining items are skipped.
    ForeachStopped {
        /// The loop.
        step: Path,
        /// The first skipped item.
        item: Arc<str>,
    },
    /// The parameters of a called playbook were fixed.
    CallStarted {
        /// The call.
        step: Path,
        /// The parameters by name, including defaults.
        #[serde(with = "exact_map")]
        params: BTreeMap<String, Value>,
    },
    /// A step was skipped because its `when` was false.
    StepSkipped {
        /// The step.
        step: Path,
    },
    /// A step's action is about to run.
    StepStarted {
        /// The step.
        step: Path,
        /// The attempt number, from 1.
        attempt: u32,
        /// The evaluated arguments.
        args: Json,
        /// The state of the target before the action.
        before: Json,
        /// The member that this step quiesces (stops, masks or moves the data of), with its readings from before the
        /// step.
        #[serde(rename = "held", default, skip_serializing_if = "Option::is_none")]
        quiesced: Option<(MemberName, Box<MemberEvidence>)>,
        /// Whether the step is the point of no return.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        irreversible: bool,
        /// The data that is known to be lost if the run continues. Set only if the step is the point of no return.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        loss: Option<Box<Loss>>,
    },
    /// A step succeeded.
    StepDone {
        /// The step.
        step: Path,
        /// The step's output.
        output: Json,
        /// Whether the step changed anything.
        changed: bool,
        /// The member that is no longer quiesced.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        released: Option<MemberName>,
        /// The ID of the new etcd cluster, if this step created one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        built: Option<EtcdId>,
    },
    /// An attempt failed. Without a preceding `StepStarted`, it failed before the action ran.
    StepFailed {
        /// The step.
        step: Path,
        /// The cause of the failure.
        failure: Failure,
        /// Whether this was the last attempt.
        last: bool,
    },
    /// A step with an unknown result was found to have had no effect, or its action never ran.
    StepDisproved {
        /// The step.
        step: Path,
        /// The observation that proves it.
        finding: String,
    },
    /// A check could not determine whether a started step took effect.
    StepDoubted {
        /// The step.
        step: Path,
        /// What is unknown, and why.
        why: String,
    },
    /// An `undo` or `finally` entry is about to run.
    EntryStarted {
        /// The entry.
        #[serde(flatten)]
        entry: EntryKey,
        /// The attempt number, from 1.
        attempt: u32,
        /// The evaluated arguments.
        args: Json,
        /// The state of the target before the action.
        before: Json,
    },
    /// An `undo` or `finally` entry succeeded.
    EntryDone {
        /// The entry.
        #[serde(flatten)]
        entry: EntryKey,
        /// Whether the entry changed anything.
        changed: bool,
        /// The member that is no longer quiesced.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        released: Option<MemberName>,
    },
    /// An `undo` or `finally` entry was not needed.
    EntrySkipped {
        /// The entry.
        #[serde(flatten)]
        entry: EntryKey,
        /// The reason for skipping it.
        why: String,
    },
    /// An attempt of an `undo` or `finally` entry failed. After the last attempt, the rest of its list is skipped.
    EntryFailed {
        /// The entry.
        #[serde(flatten)]
        entry: EntryKey,
        /// The cause of the failure.
        failure: Failure,
        /// Whether this was the last attempt.
        last: bool,
    },
    /// An `undo` or `finally` entry was not run, because its condition or arguments could not be determined.
    EntryDoubted {
        /// The entry.
        #[serde(flatten)]
        entry: EntryKey,
        /// What could not be determined.
        why: String,
    },
    /// The run requested approval.
    ApprovalAsked {
        /// The step that waits for approval.
        step: Path,
        /// The approval request.
        ask: Box<ApprovalRequest>,
    },
    /// An operator approved the request.
    Approved {
        /// The operator's name.
        by: String,
        /// The operator's reason.
        reason: String,
        /// The digest of the evidence that was approved.
        digest: String,
        /// The most revisions that this approval allows the run to lose at the point of no return.
        max_loss: Option<u64>,
    },
    /// An operator denied the request.
    Denied {
        /// The operator's name.
        by: String,
        /// The operator's reason.
        reason: String,
    },
    /// The run began to unwind: it runs `undo` and `finally` entries, then finishes.
    UnwindStarted {
        /// The run's outcome if all entries succeed.
        outcome: Outcome,
        /// The run's first error, or why it was cancelled.
        failure: Failure,
        /// Whether `undo` entries run. If false, only finalizers run.
        undo: bool,
        /// The operator's request, if one stopped the run.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        stop: Option<StopRequest>,
        /// The operator who abandoned the run, if one did.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        abandoned: Option<Attribution>,
    },
    /// The run was parked and needs an operator.
    RunParked {
        /// What happened, and what is uncertain.
        why: String,
        /// The `undo` and `finally` entries that have not been completed.
        #[serde(rename = "armed")]
        pending_cleanup: Vec<String>,
    },
    /// An operator resumed the parked run.
    RunResumed {
        /// The operator's name.
        by: String,
        /// The operator's reason.
        reason: String,
        /// The paths to retry: a step, a whole iteration or call, or a step whose cleanup entries are retried. See
        /// [`super::resume`].
        retry: Vec<Path>,
        /// The new digest of the members' addresses and directories ([`Plan::locations_digest`]), if the run continues with a
        /// changed inventory entry.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        places: Option<String>,
    },
    /// The playbook's `verify` condition became true.
    Verified,
    /// The playbook's `verify` condition did not become true in time.
    VerifyFailed {
        /// The cause of the failure.
        failure: Failure,
    },
    /// The run finished.
    RunFinished {
        /// How the run ended.
        outcome: Outcome,
        /// The run's first error.
        failure: Option<Failure>,
    },
}

/// The mode of a run, as stored in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunMode {
    /// The run needs an operator's approval. See [`Mode::Propose`].
    Propose,
    /// The mode itself requires no approval. See [`Mode::Auto`].
    Auto,
}

impl From<Mode> for RunMode {
    fn from(mode: Mode) -> Self {
        match mode {
            // A run in `observe` mode needs approval, as in `propose`.
            Mode::Observe | Mode::Propose => Self::Propose,
            Mode::Auto => Self::Auto,
        }
    }
}

impl From<RunMode> for Mode {
    fn from(mode: RunMode) -> Self {
        match mode {
            RunMode::Propose => Self::Propose,
            RunMode::Auto => Self::Auto,
        }
    }
}

kinds! { RunEvent {
    Self::RunStarted { .. } => "run_started",
    Self::ForeachStarted { .. } => "foreach_started",
    Self::ForeachStopped { .. } => "foreach_stopped",
    Self::CallStarted { .. } => "call_started",
    Self::StepSkipped { .. } => "step_skipped",
    Self::StepStarted { .. } => "step_started",
    Self::StepDone { .. } => "step_done",
    Self::StepFailed { .. } => "step_failed",
    Self::StepDisproved { .. } => "step_disproved",
    Self::StepDoubted { .. } => "step_doubted",
    Self::EntryStarted { entry: EntryKey { list: CleanupList::Undo, .. }, .. } => "undo_started",
    Self::EntryDone { entry: EntryKey { list: CleanupList::Undo, .. }, .. } => "undo_done",
    Self::EntrySkipped { entry: EntryKey { list: CleanupList::Undo, .. }, .. } => "undo_skipped",
    Self::EntryFailed { entry: EntryKey { list: CleanupList::Undo, .. }, .. } => "undo_failed",
    Self::EntryDoubted { entry: EntryKey { list: CleanupList::Undo, .. }, .. } => "undo_doubted",
    Self::EntryStarted { entry: EntryKey { list: CleanupList::Finally, .. }, .. } => "finalizer_started",
    Self::EntryDone { entry: EntryKey { list: CleanupList::Finally, .. }, .. } => "finalizer_done",
    Self::EntrySkipped { entry: EntryKey { list: CleanupList::Finally, .. }, .. } => "finalizer_skipped",
    Self::EntryFailed { entry: EntryKey { list: CleanupList::Finally, .. }, .. } => "finalizer_failed",
    Self::EntryDoubted { entry: EntryKey { list: CleanupList::Finally, .. }, .. } => "finalizer_doubted",
    Self::ApprovalAsked { .. } => "approval_asked",
    Self::Approved { .. } => "approved",
    Self::Denied { .. } => "denied",
    Self::UnwindStarted { .. } => "unwind_started",
    Self::RunParked { .. } => "run_parked",
    Self::RunResumed { .. } => "run_resumed",
    Self::Verified => "verified",
    Self::VerifyFailed { .. } => "verify_failed",
    Self::RunFinished { .. } => "run_finished",
} }

/// A run event together with the ID of its run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunRecord {
    /// The run.
    pub run: RunId,
    /// What happened.
    #[serde(flatten)]
    pub event: RunEvent,
}
