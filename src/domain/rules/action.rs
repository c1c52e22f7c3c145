//! The interface between rules and actions: action declarations, calls and their results.
//!
//! `targets` builds the catalogue of actions, from which validation, plans and the reference page are derived. No
//! action has more than one effect.

mod builder;
mod role;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

pub use self::role::Role;
use super::expr::{
    Type, Value,
    stored::{exact, exact_map},
};
use crate::{
    base::{
        id::{MemberName, RunId},
        time::Time,
    },
    inventory::platform::PlatformCapability,
};

/// The part of the cluster that an action changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ChangeScope {
    /// The action only reads.
    Nothing,
    /// Only quorate's own files and processes, such as copies, snapshots and restored directories.
    #[strum(serialize = "own files")]
    OwnFiles,
    /// Whether and how a service runs.
    Service,
    /// The etcd member list.
    Membership,
    /// The location of a member's data.
    Data,
    /// etcd's storage apart from the current keys: history, free pages and alarms.
    Store,
    /// Kubernetes nodes and the workloads on them.
    Nodes,
}

impl ChangeScope {
    /// Whether the change affects the cluster, and not just quorate's own files.
    pub fn affects_cluster(self) -> bool {
        match self {
            Self::Nothing | Self::OwnFiles => false,
            Self::Service | Self::Membership | Self::Data | Self::Store | Self::Nodes => true,
        }
    }

    /// The name shown in the catalogue.
    pub fn label(self) -> &'static str {
        self.into()
    }

    /// The values by which a playbook step can declare what its call changes, in the argument that
    /// `ActionSpec::changes_argument` names.
    pub const DECLARABLE_LABELS: &'static [&'static str] = &["nothing", "service", "data"];

    fn parse_declared(word: &str) -> Option<Self> {
        let all = [Self::Nothing, Self::Service, Self::Data];
        all.into_iter().find(|changes| changes.label() == word)
    }
}

/// How a resumed run handles a call that started but has no recorded result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnResume {
    /// Run the call again. The action cleans up after an interrupted attempt.
    Rerun,
    /// Check whether the call took effect. If so, use its output, and if not, run it again. If that stays unknown until
    /// the step's timeout, park the run.
    Probe,
    /// Park the run for an operator.
    Park,
}

/// The kind of files that an action leaves on its member's host after the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RetainedFileKind {
    /// A data directory, next to the member's current data.
    Data,
    /// A copy or snapshot in the backup directory.
    Copy,
}

/// The type of an argument.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArgType {
    /// The name of a member in the run's plan.
    Member,
    /// The name of a host in the run's plan.
    Host,
    /// The name of a node in the run's plan.
    Node,
    /// An etcd ID of 16 hex digits.
    Id,
    /// A named location for a member's data: `old`, `new`, `failed`, `scratch` or `backup`.
    Place,
    /// One of these strings.
    Word(&'static [&'static str]),
    /// Any string.
    Text,
    /// A command line: the literal absolute path of a program, followed by its arguments.
    Argv,
    /// An absolute path, usually from an earlier step's output.
    Path,
    /// A file on the server. A relative path starts at the configuration file's directory.
    ServerFile,
    /// An integer.
    Int,
    /// A list with items of this type.
    List(Box<ArgType>),
    /// A map from strings to values of this type.
    Map(Box<ArgType>),
    /// Any value, such as the step outputs passed to `etcd.choose_survivor: {among}`.
    Any,
}

impl ArgType {
    /// A list with items of this type.
    pub fn list(item: Self) -> Self {
        Self::List(Box::new(item))
    }

    /// A map from strings to values of this type.
    pub fn map(value: Self) -> Self {
        Self::Map(Box::new(value))
    }
}

/// The declaration of one argument of an action.
#[derive(Clone, Debug)]
pub struct ArgSpec {
    /// The argument's key in a playbook.
    pub name: &'static str,
    /// The argument's type.
    pub ty: ArgType,
    /// Whether the argument is required.
    pub required: bool,
    /// The argument's description, including any unit.
    pub help: &'static str,
}

/// A Kubernetes RBAC rule that an action needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequiredRbacRule {
    /// The API group. Empty for the core group.
    pub group: &'static str,
    /// The resource, with any subresource, such as `pods/eviction`.
    pub resource: &'static str,
    /// The object's name, if the action always uses the same one.
    pub name: Option<&'static str>,
    /// The RBAC verbs, such as `get` and `patch`.
    pub verbs: &'static [&'static str],
}

impl RequiredRbacRule {
    /// A rule for every object of a resource.
    pub const fn new(
        group: &'static str,
        resource: &'static str,
        verbs: &'static [&'static str],
    ) -> Self {
        Self { group, resource, name: None, verbs }
    }
}

/// Validates the value of a literal argument when a playbook is loaded. The error is a message for the user.
pub type LiteralCheck = fn(&str) -> Result<(), String>;

/// The field of an action's `before` state that holds its output, if that is known in advance. The state is journalled
/// before the action starts, so `undo` can read this output even if the step has no result.
pub const EARLY_OUTPUT_FIELD: &str = "output";

/// The declaration of one action in the catalogue.
///
/// Start with [`ActionSpec::new`] and chain the builder methods, such as [`ActionSpec::with_args`] and
/// [`ActionSpec::fences_member`]. Each method sets one field.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a declaration of its own")]
pub struct ActionSpec {
    /// The action's name, such as `etcd.restore`.
    pub name: &'static str,
    /// A one-sentence description.
    pub help: &'static str,
    /// The arguments that the action accepts.
    pub args: Vec<ArgSpec>,
    /// The type of the action's output, which is a record.
    pub output: Type,
    /// The part of the cluster that the action changes.
    pub changes: ChangeScope,
    /// The name of an argument with which a call can declare what it changes. Its value is one of
    /// [`ChangeScope::DECLARABLE_LABELS`]. For such an action, `changes` is the worst case, used if a call declares
    /// nothing.
    pub changes_argument: Option<&'static str>,
    /// The name of the argument that holds a Prometheus query. Its values are escaped, and `verify.query` calls this
    /// action.
    pub promql_argument: Option<&'static str>,
    /// Whether the action cannot be rolled back. As a step, it must be at or after the point of no return. It is
    /// unrestricted in `undo` and `finally`.
    pub has_no_rollback: bool,
    /// How a resumed run handles an interrupted call.
    pub on_resume: OnResume,
    /// The action that rolls this one back, for the reference page and the check of `undo` entries.
    pub undo: Option<&'static str>,
    /// Whether the action takes its member out of service. From the start of the step, verdicts use the member's
    /// readings from before the step, so that the run's own change does not count as a fault.
    pub takes_member_out_of_service: bool,
    /// Whether the action starts its member. Once it completes, verdicts use the member's live readings again.
    pub returns_member_to_service: bool,
    /// Whether a call with an unknown outcome is safe to repeat, except during a rollback.
    pub is_safe_to_repeat: bool,
    /// Whether the action builds a new cluster, whose ID is in its output.
    pub builds_cluster: bool,
    /// Whether the action promotes the learner named by its `id` argument.
    pub promotes: bool,
    /// Whether the action stops, masks or moves a member that may be serving. It then needs an earlier `approve` step.
    pub fences: bool,
    /// Whether the action affects only a service that holds no data. Whatever state a call leaves the service in, the
    /// next run can detect that state and continue from it.
    pub stateless: bool,
    /// Whether the action chooses the survivor, the member whose data a rebuild keeps. It receives the earlier
    /// observations, and its output is a [`SurvivorChoice`](super::output::SurvivorChoice).
    pub selects_survivor: bool,
    /// Whether the action supplies a backup instead of a survivor, so that its playbook needs no survivor.
    pub supplies_backup: bool,
    /// Whether the action keeps the state that a restore replaces, which makes its playbook a roll-back.
    pub keeps_state: bool,
    /// Whether the output contains [`RunMeasurements`](crate::journal::routine::RunMeasurements).
    pub has_measurements: bool,
    /// What the action does with backups. If set, the executor tells it which ones must stay.
    pub backup_role: Option<crate::etcd::backups::BackupRole>,
    /// The output field that holds the size of a member's data, in bytes.
    pub data_size_field: Option<&'static str>,
    /// The output field whose text expressions can read as JSON, in `output.json`.
    pub json_field: Option<&'static str>,
    /// Whether the action verifies that all members hold the same data.
    pub verifies_data: bool,
    /// Whether an operator must review the action. A playbook that calls it requests approval in every mode.
    pub requires_approval: bool,
    /// Whether the action's writes survive a rollback. A run that started such an action ends as failed instead of
    /// undone. The action must fail with `denied` only if it wrote nothing.
    pub survives_rollback: bool,
    /// Whether the action only affects notifications. Its failure never fails or parks a run.
    pub only_affects_notifications: bool,
    /// Whether the `text` argument is sent to the `notify` channels when the action completes.
    pub sends_text: bool,
    /// Whether the action silences the alerts in its `alerts` argument. The engine first drops from that argument the
    /// alerts that a response matches, because a silenced alert cannot open an incident.
    pub silences: bool,
    /// Whether the action takes capacity away from the node in its `node` argument, or from that of its `host`, and so needs room in the cluster's
    /// disruption budget.
    pub disrupts: bool,
    /// The kind of files that the action leaves on its member's host.
    pub retained_files: Option<RetainedFileKind>,
    /// The action's role in the safety checks.
    pub role: Option<Role>,
    /// The Kubernetes permissions that the action may need. In a rule for the group `*`, the group and the `*` in the
    /// resource stand for those that a step's `kind` argument names.
    pub permissions: Vec<RequiredRbacRule>,
    /// The name of an argument that must be a literal, and the check of its value.
    pub literal_arg: Option<(&'static str, LiteralCheck)>,
    /// Whether the action's change outlasts a rollback unless its step has `undo` or `finally`.
    pub lasts_without_undo: bool,
    /// Whether the `before` state, which is journalled before the action starts, describes its change to Kubernetes
    /// objects, so that an approval request can show it.
    pub describes_change: bool,
    /// The title of a step that has none. `{kind}`, `{name}` and `{place}` stand for the Kubernetes object
    /// that its arguments name.
    pub title: Option<&'static str>,
    /// The Kubernetes permissions with which the action gives better results. It also works without them.
    pub optional_permissions: Vec<RequiredRbacRule>,
    /// The capabilities that the etcd members' platform must have.
    pub capabilities: &'static [PlatformCapability],
    /// Whether [`PlatformCapability::RepairMembers`] is enough too.
    pub is_for_member_repair: bool,
    /// The default timeout of one attempt.
    pub timeout: Duration,
}

/// The default timeout of a read-only action.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The default timeout of an action that changes something.
const WRITE_TIMEOUT: Duration = Duration::from_mins(1);

impl ActionSpec {
    /// Declares an action with no arguments, no output and all flags off.
    pub fn new(
        name: &'static str,
        changes: ChangeScope,
        on_resume: OnResume,
        help: &'static str,
    ) -> Self {
        Self {
            name,
            help,
            args: Vec::new(),
            output: Type::record([]),
            changes,
            changes_argument: None,
            promql_argument: None,
            has_no_rollback: false,
            on_resume,
            undo: None,
            takes_member_out_of_service: false,
            returns_member_to_service: false,
            is_safe_to_repeat: false,
            builds_cluster: false,
            promotes: false,
            fences: false,
            stateless: false,
            selects_survivor: false,
            supplies_backup: false,
            keeps_state: false,
            has_measurements: false,
            backup_role: None,
            data_size_field: None,
            json_field: None,
            verifies_data: false,
            requires_approval: false,
            survives_rollback: false,
            only_affects_notifications: false,
            role: None,
            sends_text: false,
            silences: false,
            disrupts: false,
            retained_files: None,
            permissions: Vec::new(),
            literal_arg: None,
            lasts_without_undo: false,
            describes_change: false,
            title: None,
            optional_permissions: Vec::new(),
            capabilities: &[],
            is_for_member_repair: false,
            timeout: if changes == ChangeScope::Nothing { READ_TIMEOUT } else { WRITE_TIMEOUT },
        }
    }

    /// Declares an action that changes nothing, so that an interrupted call is simply rerun.
    pub fn read_only(name: &'static str, help: &'static str) -> Self {
        Self::new(name, ChangeScope::Nothing, OnResume::Rerun, help)
    }

    /// What a call changes, and how it resumes after an interruption. `string_argument` looks up the call's string
    /// arguments. A call that declares that it changes nothing is simply rerun.
    pub fn scope_and_resume_policy<'a>(
        &self,
        string_argument: impl FnOnce(&str) -> Option<&'a str>,
    ) -> (ChangeScope, OnResume) {
        match self.changes_argument.and_then(string_argument).and_then(ChangeScope::parse_declared)
        {
            Some(ChangeScope::Nothing) => (ChangeScope::Nothing, OnResume::Rerun),
            Some(changes) => (changes, self.on_resume),
            None => (self.changes, self.on_resume),
        }
    }
}

/// All actions, by name.
pub type Catalogue = Arc<BTreeMap<&'static str, ActionSpec>>;

/// An action call with evaluated arguments, as it is journalled, displayed and executed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Call {
    /// The action's name.
    pub action: String,
    /// The arguments that were given, by name.
    #[serde(with = "exact_map")]
    pub args: BTreeMap<String, Value>,
    /// The run that makes the call. Its ID determines the paths of the run's files, and the `--initial-cluster-token`
    /// of a restored cluster.
    pub run: RunId,
    /// When the step's first `Started` event was journalled, so it is the same for every retry. Actions use it as their
    /// timestamp, and to tell whether a process started before or after the step.
    pub started_at: Time,
    /// Recently finished runs from the same store. A run claims the cluster with a file on the hosts. If one of these
    /// runs could not remove its claim from an unresponsive host, the leftover claim does not block this call.
    #[serde(skip)]
    pub finished_runs: Vec<RunId>,
    /// Whether the step has started before, so that an earlier call may have had an effect.
    #[serde(skip)]
    pub is_repeated: bool,
    /// For a deletion, the UIDs of the Kubernetes objects that the approval request listed. It deletes no others.
    #[serde(skip)]
    pub approved_uids: Option<Vec<String>>,
}

impl Call {
    /// Creates the first call of a step.
    pub fn new(
        action: impl Into<String>,
        args: BTreeMap<String, Value>,
        run: RunId,
        started_at: Time,
    ) -> Self {
        Self {
            action: action.into(),
            args,
            run,
            started_at,
            finished_runs: Vec::new(),
            is_repeated: false,
            approved_uids: None,
        }
    }

    /// Whether a claim on the cluster by `run` blocks this call.
    pub fn is_blocked_by_claim(&self, run: RunId) -> bool {
        run != self.run && !self.finished_runs.contains(&run)
    }

    /// The `member` argument, if there is one.
    pub fn member(&self) -> Option<MemberName> {
        self.text("member").map(MemberName::from)
    }

    /// The value of a string argument.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.args.get(name).and_then(Value::as_str)
    }

    /// The value of an integer argument.
    pub fn int(&self, name: &str) -> Option<i64> {
        self.args.get(name).and_then(Value::as_int)
    }
}

/// The result of a successful call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CallSuccess {
    /// The output: a map of the type that the action declares.
    #[serde(with = "exact")]
    pub output: Value,
    /// Whether the call changed anything. False if the desired state already held.
    pub changed: bool,
}

impl CallSuccess {
    /// A result whose output has these fields.
    pub fn new<'a>(fields: impl IntoIterator<Item = (&'a str, Value)>, changed: bool) -> Self {
        Self { output: Value::map(fields), changed }
    }
}

/// A count or size in an output. It saturates at the largest integer.
pub fn int_value(number: impl TryInto<i64>) -> Value {
    Value::Int(number.try_into().unwrap_or(i64::MAX))
}

/// A list of strings in an output.
pub fn string_list(items: impl IntoIterator<Item = impl ToString>) -> Value {
    Value::list(items.into_iter().map(|item| Value::str(item.to_string())).collect())
}

/// The result of checking whether an interrupted call took effect.
///
/// `Done` and `NotDone` need positive evidence. A missing process, response or reading proves nothing, because it may
/// have existed and gone away.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum InterruptedCallStatus {
    /// The call took effect, with this result.
    Done(CallSuccess),
    /// The call did not take effect. It may be repeated, and needs no rollback.
    NotDone {
        /// The observation that rules out that the call took effect.
        finding: String,
    },
    /// The outcome cannot be determined, for this reason. An operator must check.
    Unknown(String),
}

impl InterruptedCallStatus {
    /// Creates a `NotDone` result with this evidence.
    pub fn not_done(finding: impl Into<String>) -> Self {
        Self::NotDone { finding: finding.into() }
    }
}

/// The kinds of error that `retry.on` can select.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
    strum::EnumIter,
    strum::EnumString,
    strum::VariantNames,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ErrorKind {
    /// The call timed out.
    Timeout,
    /// The target system does not respond.
    Unavailable,
    /// etcd is temporarily rejecting membership changes.
    UnhealthyCluster,
    /// etcd rejects a new learner because it already has one.
    TooManyLearners,
    /// The learner has not caught up.
    NotInSync,
    /// Another actor changed the target.
    Conflict,
    /// The revision changed during a comparison.
    Moved,
    /// Permission was denied, or an operator denied or stopped the run.
    Denied,
    /// The target does not exist.
    NotFound,
    /// An argument or the current state is invalid.
    Invalid,
    /// A guard refused the call.
    RefusedByGuard,
    /// A tool failed (etcdutl, a service command).
    Tool,
    /// A disk has too little free space.
    DiskFull,
    /// An `escalate` step has handed the incident to an operator.
    Escalated,
    /// Any other error.
    Other,
}

impl ErrorKind {
    /// The name used in YAML, JSON and messages.
    pub fn label(self) -> &'static str {
        self.into()
    }

    /// Parses an error kind's name.
    pub fn parse(word: &str) -> Option<Self> {
        word.parse().ok()
    }
}

/// The error of a failed call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The kind of error, which `retry.on` matches.
    pub kind: ErrorKind,
    /// A message that says what failed, where, and what to do about it.
    pub message: String,
    /// Whether retries and rollback must leave the member alone until an operator has checked it. True if part of the
    /// call may still be running, or if something else has used the data that the call would move.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub still_running: bool,
    /// Whether the call is known to have changed nothing. If false, it may have.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub did_nothing: bool,
    /// Whether the connection to the host broke during the call, and the host, once reconnected, reported that the call
    /// had no effect or that its effect is unknown. Never journalled.
    #[serde(skip)]
    pub connection_was_lost: bool,
    /// The output of a user's script up to the failure. It is stored with the run but never logged, because it may
    /// contain anything.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub output: String,
}

impl Failure {
    /// The result of a call of `escalate`.
    pub fn escalation(call: &Call) -> Self {
        Self::new(ErrorKind::Escalated, call.text("text").unwrap_or_default()).before_any_change()
    }

    /// A failure of this kind.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let (message, output) = (message.into(), String::new());
        Self {
            kind,
            message,
            still_running: false,
            did_nothing: false,
            connection_was_lost: false,
            output,
        }
    }

    /// Marks the failure as known to have changed nothing.
    #[must_use]
    pub fn before_any_change(self) -> Self {
        Self { did_nothing: true, ..self }
    }

    /// Whether the failure may be transient: the target was unreachable or did not respond in time.
    pub fn may_be_transient(&self) -> bool {
        matches!(self.kind, ErrorKind::Unavailable | ErrorKind::Timeout)
    }
}
