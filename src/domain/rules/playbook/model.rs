//! The model of a parsed and validated playbook.
//!
//! Expressions and templates are compiled and type-checked, and names are resolved. The source is kept in
//! [`Playbook::text`] and stored with the plan, so that a run never depends on the file.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use super::{params::Param, traits::ActionTraits};
use crate::{
    base::{
        id::{MemberName, PlaybookName},
        time,
    },
    rules::{
        action::{ChangeScope, ErrorKind, Failure},
        expr::{EvalError, Expr, Syntax, Template, Type, Value, Variables, stored::exact},
    },
    safety::Check,
};

/// How long a run waits for `verify` to hold after its last step.
pub const VERIFY_TIMEOUT: Duration = Duration::from_mins(1);

/// What a playbook may destroy. This determines the guards that apply.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum DestructionLevel {
    /// Nothing that cannot be recreated.
    Nothing,
    /// An etcd member.
    Member,
    /// Data, possibly including acknowledged writes.
    Data,
}

/// The steps inside a loop or a call.
pub fn nested_steps(step: &Step) -> Option<&[Step]> {
    match &step.kind {
        StepKind::Foreach { steps, .. } | StepKind::Call { steps, .. } => Some(steps),
        StepKind::Action(_)
        | StepKind::Wait { .. }
        | StepKind::Expect { .. }
        | StepKind::Require { .. }
        | StepKind::RecordLoss { .. }
        | StepKind::RecordNote(_)
        | StepKind::Approve(_) => None,
    }
}

/// A validated playbook.
#[derive(Clone, Debug)]
pub struct Playbook {
    /// The playbook's name.
    pub name: PlaybookName,
    /// A one-line description.
    pub description: String,
    /// What the playbook may destroy.
    pub destroys: DestructionLevel,
    /// Whether it is meant only to be called by other playbooks, so that lists and forms leave it out.
    pub is_helper: bool,
    /// The declared parameters.
    pub params: Vec<Param>,
    /// The time limit of a run, excluding the wait for approval, `undo` and `finally`.
    pub timeout: Duration,
    /// The top-level steps, including those of phases and hooks.
    pub steps: Vec<Step>,
    /// A condition that must become true within 60 s of the last step.
    pub verify: Option<Expr>,
    /// The reason that is reported if `verify` does not hold.
    pub verify_message: Option<Template>,
    /// The playbook's YAML document, followed by those of its phases, its hooks and the playbooks that it calls.
    pub text: String,
    /// SHA-256 of [`Playbook::text`], hex.
    pub digest: String,
    /// A summary for checking the playbooks that call this one.
    pub summary: CalleeSummary,
}

impl Playbook {
    /// Whether the playbook changes nothing, records no loss and requests no approval.
    pub fn only_reads(&self) -> bool {
        fn is_read_only_step(step: &Step) -> bool {
            match &step.kind {
                StepKind::Action(call) => call.traits.changes == ChangeScope::Nothing,
                StepKind::Foreach { steps, .. } | StepKind::Call { steps, .. } => {
                    steps.iter().all(is_read_only_step)
                }
                StepKind::Wait { .. }
                | StepKind::Expect { .. }
                | StepKind::Require { .. }
                | StepKind::RecordNote(_) => true,
                StepKind::RecordLoss { .. } | StepKind::Approve(_) => false,
            }
        }
        self.steps.iter().all(is_read_only_step)
    }

    /// All action calls that a run may make, including those in `undo` and `finally`.
    pub fn action_calls(&self) -> Vec<&ActionCall> {
        collect_action_calls(&self.steps)
    }

    /// Whether the playbook can run on a schedule: it does not change the cluster, and needs no approval or parameters.
    pub fn may_be_scheduled(&self) -> bool {
        self.action_calls().iter().all(|call| !call.traits.changes.affects_cluster())
            && self.destroys == DestructionLevel::Nothing
            && !self.summary.irreversible
            && self.summary.approval_sections.is_empty()
            && self.params.iter().all(|param| !param.required)
    }

    /// Whether the playbook only maintains etcd's database, and needs no parameters. It can run on a schedule too, but
    /// under the guards and the approval of a repair.
    pub fn is_database_maintenance(&self) -> bool {
        changes_only_store(&self.steps)
            && self.destroys == DestructionLevel::Nothing
            && !self.summary.irreversible
            && self.params.iter().all(|param| !param.required)
    }

    /// The members that a run with these parameters may destroy. Empty unless `destroys` is `member`.
    pub fn members_at_risk(&self, params: &BTreeMap<String, Value>) -> Vec<MemberName> {
        let named = self.params.iter().filter(|param| {
            self.destroys == DestructionLevel::Member && param.ty.names_destroyable_members()
        });
        let values = named.filter_map(|param| params.get(&param.name));
        let each = values.flat_map(|value| value.as_list().unwrap_or(std::slice::from_ref(value)));
        each.filter_map(Value::as_str).map(MemberName::from).collect()
    }
}

/// All action calls that these steps may make, including those in nested steps, `undo` and `finally`.
pub fn collect_action_calls(steps: &[Step]) -> Vec<&ActionCall> {
    let mut all = Vec::new();
    for step in steps {
        all.extend(step.undo.iter().chain(&step.finally).map(|entry| &entry.call));
        match &step.kind {
            StepKind::Action(call) => all.push(call),
            StepKind::Foreach { steps, .. } | StepKind::Call { steps, .. } => {
                all.extend(collect_action_calls(steps));
            }
            StepKind::Wait { .. }
            | StepKind::Expect { .. }
            | StepKind::Require { .. }
            | StepKind::RecordNote(_)
            | StepKind::RecordLoss { .. }
            | StepKind::Approve(_) => {}
        }
    }
    all
}

/// Whether these steps report measurements, as a backup or a drill does, and change nothing in the cluster.
pub(crate) fn only_backs_up(steps: &[Step]) -> bool {
    let calls = collect_action_calls(steps);
    calls.iter().any(|call| call.traits.has_measurements)
        && calls.iter().all(|call| !call.traits.changes.affects_cluster())
}

/// Whether these steps change etcd's store, and nothing else in the cluster.
pub(crate) fn changes_only_store(steps: &[Step]) -> bool {
    let calls = collect_action_calls(steps);
    let changes = calls.iter().map(|call| call.traits.changes);
    let mut changes = changes.filter(|scope| scope.affects_cluster()).peekable();
    changes.peek().is_some() && changes.all(|scope| scope == ChangeScope::Store)
}

/// Whether these steps start from a backup, and not from a member's data.
pub fn needs_no_survivor(steps: &[Step]) -> bool {
    collect_action_calls(steps).iter().any(|call| call.traits.supplies_backup)
}

/// Whether these steps return a running cluster to a backup, and keep the state that they replace.
pub(crate) fn is_roll_back(steps: &[Step]) -> bool {
    let calls = collect_action_calls(steps);
    calls.iter().any(|call| call.traits.keeps_state)
        && calls.iter().any(|call| call.traits.supplies_backup)
}

/// A summary of a playbook, used to check the playbooks that call it.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct CalleeSummary {
    /// The playbook's own document, followed by those of its phases and hooks.
    pub document: Arc<str>,
    /// The documents of all playbooks that it calls, directly or indirectly, by name.
    pub called: BTreeMap<PlaybookName, Arc<str>>,
    /// The output type: a record of the steps' outputs, by step name.
    pub output: Type,
    /// Whether the playbook has a point of no return.
    pub irreversible: bool,
    /// Whether the playbook, or one that it always calls, has an `approve` step without `when` and outside any loop.
    pub has_unconditional_approval: bool,
    /// The `show` list of each `approve` step.
    pub approval_sections: Vec<Vec<ApprovalSection>>,
    /// Whether the playbook chooses a survivor.
    pub chooses_survivor: bool,
    /// Whether the playbook records a loss.
    pub records_loss: bool,
    /// The maximum nesting depth of loops.
    pub loop_depth: usize,
    /// The maximum nesting depth of playbook calls.
    pub call_depth: usize,
    /// The total number of steps, including those of called playbooks.
    pub step_count: usize,
    /// The reason, if this playbook or one that it calls is unsafe to run.
    pub refusal: Option<String>,
}

/// One step of a playbook.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// The step's name, which is unique in the playbook.
    pub name: String,
    /// What the step does, in words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// The action or control construct that the step runs.
    pub kind: StepKind,
    /// The step's condition. The step is skipped if it is false, and fails if it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<Expr>,
    /// The timeout of one attempt. For `expect`, how long an unknown result is re-evaluated. Unused for `foreach`,
    /// `call`, `wait` and `approve`.
    #[serde(with = "time::duration")]
    pub timeout: Duration,
    /// The retry policy.
    #[serde(default, skip_serializing_if = "Retry::is_default")]
    pub retry: Retry,
    /// The condition that an action's output must satisfy. Until it does, the action is repeated as `retry` allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Box<Until>>,
    /// An additional variable name for the step's output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub register: Option<String>,
    /// The actions that roll the step back, run in the order written.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undo: Vec<CleanupEntry>,
    /// Cleanup actions. They are registered when the step starts, and run in the order written when the enclosing loop
    /// iteration, called playbook or run ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub finally: Vec<CleanupEntry>,
    /// Whether this step is the point of no return.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub irreversible: bool,
    /// Whether a failure ends the run (for `foreach`: whether a failed item does).
    #[serde(default)]
    pub on_error: OnError,
    /// The title of the phase or hook that the step comes from. Only top-level steps have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// Whether a hook added the step. It is set on the hook's own steps, not on those inside them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_hook: bool,
}

/// The condition that ends the repetition of a read-only action. It reads no probe results.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Until {
    /// The condition. An unknown result counts as *not yet*.
    pub that: Expr,
    /// The reason that is reported if the condition does not hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<Template>,
}

/// How a run reacts to a failed step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnError {
    /// The run fails.
    #[default]
    Fail,
    /// The failure is recorded and the run continues.
    Continue,
}

/// The retry policy of a step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Retry {
    /// The total number of attempts, at least 1.
    pub attempts: u32,
    /// The delay after the first attempt.
    #[serde(with = "time::duration")]
    pub delay: Duration,
    /// How much the delay grows with each further attempt. `None` keeps it constant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub factor: Option<u32>,
    /// The error kinds to retry. Empty means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on: Vec<ErrorKind>,
}

impl Default for Retry {
    fn default() -> Self {
        Self { attempts: 1, delay: Duration::ZERO, factor: None, on: Vec::new() }
    }
}

impl Retry {
    /// The longest delay between two attempts.
    pub(crate) const DELAY_MAX: Duration = Duration::from_hours(1);

    /// The delay after this number of failed attempts.
    pub(crate) fn delay_after(&self, tries: u32) -> Duration {
        let growth = self.factor.unwrap_or(1).saturating_pow(tries.saturating_sub(1));
        self.delay.saturating_mul(growth).min(Self::DELAY_MAX)
    }

    /// Whether this is the default retry policy. Serialisation may omit only that one, because a missing policy is read
    /// back as the default.
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether no retry follows this failure. `tries` includes the failed attempt.
    pub fn is_final_attempt(&self, tries: u32, failure: &Failure) -> bool {
        tries >= self.attempts || !(self.on.is_empty() || self.on.contains(&failure.kind))
    }
}

/// An unevaluated argument of an action or playbook.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Arg {
    /// A string that may contain `${…}`.
    Template(Template),
    /// A string whose `${…}` values are escaped.
    Escaped(Syntax, Template),
    /// Any other literal value.
    Literal(#[serde(with = "exact")] Value),
    /// A list.
    List(Vec<Arg>),
    /// A map.
    Map(BTreeMap<String, Arg>),
}

impl DestructionLevel {
    /// All levels, the least destructive first.
    pub const ALL: [Self; 3] = [Self::Nothing, Self::Member, Self::Data];

    /// The name used in YAML.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

impl Arg {
    /// The argument's text, if it is a string without `${…}`.
    pub fn literal_text(&self) -> Option<&str> {
        match self {
            Self::Template(template) if template.is_literal() => Some(template.source()),
            Self::Template(_)
            | Self::Escaped(..)
            | Self::Literal(_)
            | Self::List(_)
            | Self::Map(_) => None,
        }
    }

    /// Evaluates the argument, including every `${…}` in it.
    pub fn fill(&self, bindings: &dyn Variables) -> Result<Value, EvalError> {
        Ok(match self {
            Self::Template(template) => template.fill(bindings)?,
            Self::Escaped(syntax, template) => template.fill_escaped(*syntax, bindings)?,
            Self::Literal(value) => value.clone(),
            Self::List(items) => {
                Value::list(items.iter().map(|item| item.fill(bindings)).collect::<Result<_, _>>()?)
            }
            Self::Map(fields) => {
                let fields =
                    fields.iter().map(|(name, arg)| Ok((name.as_str(), arg.fill(bindings)?)));
                Value::map(fields.collect::<Result<Vec<_>, EvalError>>()?)
            }
        })
    }
}

/// A call of an action whose arguments are not yet evaluated.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ActionCall {
    /// The action's name in the catalogue.
    pub action: String,
    /// The action's declarations, copied from the catalogue.
    pub traits: ActionTraits,
    /// Arguments by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub args: BTreeMap<String, Arg>,
}

/// An entry of `undo` or `finally`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CleanupEntry {
    /// The action to run.
    pub call: ActionCall,
    /// The entry's condition. If it is false, the entry is skipped. If it is unknown, the entry is not run and the run
    /// parks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<Expr>,
    /// The timeout of one attempt.
    #[serde(with = "time::duration")]
    pub timeout: Duration,
    /// The retry policy.
    #[serde(default, skip_serializing_if = "Retry::is_default")]
    pub retry: Retry,
}

/// A section of an approval request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ApprovalSection {
    /// The probe results.
    Evidence,
    /// The expected loss.
    Loss,
    /// The commands that will run after approval.
    Commands,
}

impl ApprovalSection {
    /// Everything that an approval request can show.
    pub(crate) const ALL: [Self; 3] = [Self::Evidence, Self::Loss, Self::Commands];
}

/// The action or control construct of a step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepKind {
    /// Calls an action from the catalogue.
    Action(ActionCall),
    /// Runs steps once for each item of a list.
    Foreach {
        /// An expression that yields a list of names.
        items: Expr,
        /// The name of the loop variable.
        item: String,
        /// The number of items that run concurrently. 1 means serial.
        at_once: usize,
        /// No further item starts once this condition is true.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<Expr>,
        /// The loop body.
        steps: Vec<Step>,
    },
    /// Runs the steps of another playbook in a separate scope.
    Call {
        /// The called playbook's name.
        playbook: PlaybookName,
        /// The arguments, by parameter name.
        with: BTreeMap<String, Arg>,
        /// The called playbook's declared parameters.
        params: Vec<Param>,
        /// The called playbook's steps.
        steps: Vec<Step>,
    },
    /// Waits until a condition has held for some time. An unknown result counts as *not yet*.
    Wait {
        /// The condition to wait for.
        until: Expr,
        /// How long the condition must hold continuously.
        #[serde(rename = "hold", with = "time::duration")]
        r#for: Duration,
        /// How long to wait before the step fails.
        #[serde(with = "time::duration")]
        timeout: Duration,
        /// The interval between probes.
        #[serde(with = "time::duration")]
        poll: Duration,
        /// The reason that is reported after a timeout.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        message: Option<Template>,
    },
    /// Fails unless a condition holds now. An unknown result is re-evaluated until the step's timeout.
    Expect {
        /// The condition that must hold.
        that: Expr,
        /// The message that is reported if the condition does not hold.
        message: Template,
    },
    /// Creates a loss record.
    RecordLoss {
        /// The output of `etcd.choose_survivor`.
        survivor: Template,
        /// The output of `etcd.restore`.
        rebuilt: Template,
    },
    /// Writes a note to the journal.
    RecordNote(Template),
    /// Requests approval, showing these sections.
    Approve(Vec<ApprovalSection>),
    /// Evaluates a safety check earlier than the engine would.
    Require {
        /// The check.
        check: Check,
        /// The arguments `member`, `node`, `host` and `database`, where given.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        args: BTreeMap<String, Arg>,
    },
}
