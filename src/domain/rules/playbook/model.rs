//! A playbook that was read and found valid: a value of this type can be run.
//!
//! Expressions and templates are compiled and typed; names are resolved. Text that a person wrote
//! stays with it ([`Playbook::text`]): the plan stores it, so that a run never depends on the file.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use super::{params::Param, traits::ActionTraits};
use crate::{
    base::{
        id::{MemberName, PlaybookName},
        time,
    },
    rules::{
        action::{Changes, ErrorKind, Failure},
        expr::{EvalError, Expr, Syntax, Template, Type, Value, Variables, stored::exact},
    },
    safety::Check,
};

/// How long `verify` is waited for after the last step.
pub const VERIFY_TIMEOUT: Duration = Duration::from_mins(1);

/// What a playbook may destroy: decides which guards hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Destroys {
    /// Nothing that cannot be had again.
    Nothing,
    /// A member.
    Member,
    /// Possibly acknowledged data.
    Data,
}

/// One valid playbook.
#[derive(Clone, Debug)]
pub struct Playbook {
    /// Its name.
    pub name: PlaybookName,
    /// One line for people.
    pub description: String,
    /// What it may destroy.
    pub destroys: Destroys,
    /// Its parameters.
    pub params: Vec<Param>,
    /// Limit of the whole run; waiting for approval, undo and finalizers excluded.
    pub timeout: Duration,
    /// Its steps.
    pub steps: Vec<Step>,
    /// Must come true (within 60 s) after the last step.
    pub verify: Option<Expr>,
    /// The reason that is reported if `verify` does not hold.
    pub verify_message: Option<Template>,
    /// Its YAML document, followed by those of its phases, its hooks and the playbooks that it calls.
    pub text: String,
    /// SHA-256 of [`Playbook::text`], hex.
    pub digest: String,
    /// What a playbook that calls it must know.
    pub outline: Outline,
}

impl Playbook {
    /// Whether it changes nothing at all.
    pub fn only_reads(&self) -> bool {
        fn reads(step: &Step) -> bool {
            match &step.kind {
                StepKind::Action(call) => call.traits.changes == Changes::Nothing,
                StepKind::Foreach { steps, .. } | StepKind::Call { steps, .. } => {
                    steps.iter().all(reads)
                }
                StepKind::Wait { .. }
                | StepKind::Expect { .. }
                | StepKind::Require { .. }
                | StepKind::RecordNote(_) => true,
                StepKind::RecordLoss { .. } | StepKind::Approve(_) => false,
            }
        }
        self.steps.iter().all(reads)
    }

    /// All calls that a run of it may make.
    pub fn calls(&self) -> Vec<&ActionCall> {
        calls(&self.steps)
    }

    /// Whether it can run when nobody has asked for it: it changes nothing of the cluster, and needs nobody's word.
    pub fn may_be_scheduled(&self) -> bool {
        self.calls().iter().all(|call| !call.traits.changes.is_of_cluster())
            && self.destroys == Destroys::Nothing
            && !self.outline.irreversible
            && self.outline.questions.is_empty()
            && self.params.iter().all(|param| !param.required)
    }

    /// The members that a run with these parameters may destroy, where that is what it does to members.
    pub fn destroyed(&self, params: &BTreeMap<String, Value>) -> Vec<MemberName> {
        let named = self
            .params
            .iter()
            .filter(|param| self.destroys == Destroys::Member && param.ty.may_be_destroyed());
        let values = named.filter_map(|param| params.get(&param.name));
        let each = values.flat_map(|value| value.as_list().unwrap_or(std::slice::from_ref(value)));
        each.filter_map(Value::as_str).map(MemberName::from).collect()
    }
}

/// All calls that these steps may make.
pub fn calls(steps: &[Step]) -> Vec<&ActionCall> {
    let mut all = Vec::new();
    for step in steps {
        all.extend(step.undo.iter().chain(&step.finally).map(|entry| &entry.call));
        match &step.kind {
            StepKind::Action(call) => all.push(call),
            StepKind::Foreach { steps, .. } | StepKind::Call { steps, .. } => {
                all.extend(calls(steps));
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

/// Whether these steps start from a backup, and not from a member's data.
pub fn needs_no_survivor(steps: &[Step]) -> bool {
    calls(steps).iter().any(|call| call.traits.replaces_survivor)
}

/// What a caller must know of a playbook.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Outline {
    /// Its own document, followed by those of its phases and hooks.
    pub document: Arc<str>,
    /// The documents of all that it calls, by name.
    pub called: BTreeMap<PlaybookName, Arc<str>>,
    /// The type of its output: the outputs of its steps, by step.
    pub output: Type,
    /// Whether it has a point of no return.
    pub irreversible: bool,
    /// Whether it asks for sure.
    pub asks: bool,
    /// What its questions show.
    pub questions: Vec<Vec<Show>>,
    /// Whether it chooses a survivor.
    pub chooses: bool,
    /// Whether it records a loss.
    pub records_loss: bool,
    /// Loops inside each other.
    pub loops: usize,
    /// Calls inside each other.
    pub calls: usize,
    /// Steps in all.
    pub steps: usize,
    /// Why it is unsafe to run, if it or a playbook that it calls is.
    pub refusal: Option<String>,
}

/// One step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// Unique in the playbook.
    pub name: String,
    /// What it does.
    pub kind: StepKind,
    /// False: skipped; unknown: the step fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<Expr>,
    /// Limit of one try; of an `expect`, how long an unknown is read again. Without meaning on
    /// `foreach`, `call`, `wait` and `approve`.
    #[serde(with = "time::duration")]
    pub timeout: Duration,
    /// How often it is tried.
    #[serde(default, skip_serializing_if = "Retry::is_default")]
    pub retry: Retry,
    /// A second name for its output.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub register: Option<String>,
    /// What takes it back, in the order written.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undo: Vec<Entry>,
    /// What is armed at its start and runs when its scope ends, in the order written.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub finally: Vec<Entry>,
    /// The point of no return.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub irreversible: bool,
    /// Whether a failure ends the run (for `foreach`: whether a failed item does).
    #[serde(default)]
    pub on_error: OnError,
    /// The title of the phase or hook that it comes from. Only top-level steps have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// Whether a hook added it. It is set on the hook's own steps, not on those inside them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_hook: bool,
}

/// What a failed step means.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnError {
    /// The run fails.
    #[default]
    Fail,
    /// It is noted and the run goes on.
    Continue,
}

/// How a step is tried again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Retry {
    /// Tries in all, at least 1.
    pub attempts: u32,
    /// Between two tries.
    #[serde(with = "time::duration")]
    pub delay: Duration,
    /// Only these kinds are tried again; empty: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on: Vec<ErrorKind>,
}

impl Default for Retry {
    fn default() -> Self {
        Self { attempts: 1, delay: Duration::ZERO, on: Vec::new() }
    }
}

impl Retry {
    /// Only this may be left out of a record, which must read back equal.
    fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Whether a try that failed like this is the last one; `tries` counts it too.
    pub fn is_last(&self, tries: u32, failure: &Failure) -> bool {
        tries >= self.attempts || !(self.on.is_empty() || self.on.contains(&failure.kind))
    }
}

/// An argument: literal where it holds no `${…}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Arg {
    /// A text that may hold `${…}`.
    Template(Template),
    /// A string whose `${…}` values are escaped.
    #[doc(hidden)]
    Escaped(Syntax, Template),
    /// Any other scalar.
    Literal(#[serde(with = "exact")] Value),
    /// A list.
    List(Vec<Arg>),
    /// A map.
    Map(BTreeMap<String, Arg>),
}

impl Destroys {
    /// All, the mildest first.
    pub const ALL: [Self; 3] = [Self::Nothing, Self::Member, Self::Data];

    /// The word in YAML.
    pub fn label(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Member => "member",
            Self::Data => "data",
        }
    }
}

impl Arg {
    /// The text, where nothing in it is filled in later.
    pub fn written(&self) -> Option<&str> {
        match self {
            Self::Template(template) if template.is_literal() => Some(template.source()),
            Self::Template(_)
            | Self::Escaped(..)
            | Self::Literal(_)
            | Self::List(_)
            | Self::Map(_) => None,
        }
    }

    /// The argument with every `${…}` filled in.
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

/// An action with unfilled arguments.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ActionCall {
    /// The action's name, as the catalogue had it.
    pub action: String,
    /// What the catalogue declared of it.
    pub traits: ActionTraits,
    /// Arguments by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub args: BTreeMap<String, Arg>,
}

/// An entry of `undo` or `finally`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// What it does.
    pub call: ActionCall,
    /// False: skipped; unknown: not run, and the run parks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<Expr>,
    /// Limit of one try.
    #[serde(with = "time::duration")]
    pub timeout: Duration,
    /// How often it is tried.
    #[serde(default, skip_serializing_if = "Retry::is_default")]
    pub retry: Retry,
}

/// What an approval shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Show {
    /// The readings.
    Evidence,
    /// The expected loss.
    Loss,
    /// All commands that follow.
    Commands,
}

impl Show {
    /// Everything that an approval request can show.
    pub(crate) const ALL: [Self; 3] = [Self::Evidence, Self::Loss, Self::Commands];
}

/// What a step does.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepKind {
    /// An action of the catalogue.
    Action(ActionCall),
    /// The steps once for each item.
    Foreach {
        /// A list of names.
        items: Expr,
        /// The name of the item inside.
        item: String,
        /// How many items are worked on at once; 1 is one after the other.
        at_once: usize,
        /// Stop before the next item when this is true.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<Expr>,
        /// The steps.
        steps: Vec<Step>,
    },
    /// The steps of another playbook, in a scope of their own.
    Call {
        /// Its name.
        playbook: PlaybookName,
        /// What it was given, by the name of its parameter.
        with: BTreeMap<String, Arg>,
        /// What it takes.
        params: Vec<Param>,
        /// Its steps.
        steps: Vec<Step>,
    },
    /// Wait until a condition holds for a while; unknown is *not yet*.
    Wait {
        /// The condition.
        until: Expr,
        /// How long it must hold without a break.
        #[serde(rename = "hold", with = "time::duration")]
        r#for: Duration,
        /// How long to wait in all.
        #[serde(with = "time::duration")]
        timeout: Duration,
        /// Between two looks.
        #[serde(with = "time::duration")]
        poll: Duration,
        /// The reason that is reported after a timeout.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        message: Option<Template>,
    },
    /// A condition that must hold now; unknown is read again until the step's timeout.
    Expect {
        /// The condition.
        that: Expr,
        /// What a person reads when it does not hold.
        message: Template,
    },
    /// Write down what may have been lost.
    RecordLoss {
        /// The output of `etcd.choose_survivor`.
        survivor: Template,
        /// The output of `etcd.restore`.
        rebuilt: Template,
    },
    /// Write a note into the journal.
    RecordNote(Template),
    /// Where the run asks.
    Approve(Vec<Show>),
    /// Evaluates a safety check earlier than the engine would.
    Require {
        /// The check.
        check: Check,
        /// `member`, `node` and `database`, as far as they are given.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        args: BTreeMap<String, Arg>,
    },
}
