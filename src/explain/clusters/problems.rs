//! The API view of a cluster's current problems, and of next steps.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    condition::record_of,
    next::{Handling, Instruction, next_step},
};
use quorate_domain::{
    base::{
        id::{IncidentId, RunId},
        text,
        time::Time,
    },
    cell::{
        Cell,
        problems::{Command, Problem, ProblemKind},
    },
    rules::response::Impact,
};

/// The most problems of one cluster that get their next step, which takes an evaluation of rules and guards.
const ADVISED_MAX: usize = 100;

/// Something that is wrong with a cluster now.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ProblemView {
    /// What is wrong, such as `no_leader`, `member_down` or `node_down`.
    pub kind: String,
    /// What it is about, such as a `member` or a `node`. Empty for the whole cluster.
    pub subject: BTreeMap<String, String>,
    /// When it began. Null for a fault of quorate itself.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub since: Option<Time>,
    /// `outage`, `at_risk` or `upkeep`.
    pub impact: String,
    /// What is wrong, in words.
    pub summary: String,
    /// Whether another problem explains it, or says the same.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub symptom: bool,
    /// The id of the incident, run or loss for which `why` explains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub explained_by: Option<String>,
    /// The open incident that handles it.
    #[schema(value_type = Option<String>)]
    pub incident: Option<IncidentId>,
    /// The open run that works on it, or that waits for an operator.
    #[schema(value_type = Option<String>)]
    pub run: Option<RunId>,
    /// Who acts next: `repairing` (a run is working), `due` (quorate continues by itself), `held` (by a pause, a silence,
    /// maintenance or `observe` mode) or `operator`. Null after a cluster's first 100 problems.
    pub handling: Option<String>,
    /// When quorate continues by itself, if that is known.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub due: Option<Time>,
    /// What to do, in order. Empty if `summary` says it, or if `handling` is null.
    pub next: Vec<NextStepView>,
}

/// One thing for an operator to know or do.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NextStepView {
    /// What to do. It leads up to `command`, if there is one.
    pub text: String,
    /// The kind of command, such as `run`, `approve`, `attest`, `inspect`, or `shell` for another program.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// The command line. Only a `shell` command can have several lines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The command, from which the UI makes a button.
    #[serde(skip)]
    pub typed: Option<Command>,
}

impl From<Instruction> for NextStepView {
    fn from(Instruction { text, command }: Instruction) -> Self {
        Self {
            text,
            action: command.as_ref().map(|command| command.label().to_owned()),
            command: command.as_ref().map(Command::line),
            typed: command,
        }
    }
}

impl NextStepView {
    pub fn say(text: impl Into<String>) -> Self {
        Instruction::say(text).into()
    }

    pub fn with(text: impl Into<String>, command: Command) -> Self {
        Instruction::with(text, command).into()
    }

    /// Whether the command is a script for other programs.
    pub fn is_shell(&self) -> bool {
        self.action.as_deref() == Some("shell")
    }

    /// The step as lines for a terminal. A command ends its line, so that it can be pasted.
    pub fn lines(&self) -> Vec<String> {
        match &self.command {
            None => vec![self.text.clone()],
            Some(script) if self.is_shell() => {
                let indented = script.lines().map(|line| format!("  {line}"));
                [self.text.clone()].into_iter().chain(indented).collect()
            }
            Some(command) => vec![format!("{}: {command}", self.text)],
        }
    }
}

impl ProblemView {
    /// The views of the first `limit` of a cluster's problems.
    pub(crate) fn list(cell: &Cell, problems: &[Problem], limit: usize, now: Time) -> Vec<Self> {
        let each = problems.iter().take(limit).enumerate();
        each.map(|(index, problem)| Self::new(cell, problem, (index < ADVISED_MAX).then_some(now)))
            .collect()
    }

    /// A problem, with its next step if `now` is given.
    pub fn new(cell: &Cell, problem: &Problem, now: Option<Time>) -> Self {
        let step = now.map(|now| next_step(cell, problem, now));
        let handling = step.as_ref().map(|step| step.handling);
        Self {
            kind: problem.kind.label().into(),
            subject: problem.subject.labels().into_iter().collect(),
            since: (!problem.kind.stops_quorate()).then_some(problem.since),
            impact: problem.impact.label().into(),
            summary: problem.summary.clone(),
            symptom: problem.is_symptom,
            incident: problem.incident,
            run: problem.run,
            explained_by: record_of(cell, problem).map(|it| it.id()),
            handling: handling.map(|it| it.label().into()),
            due: if let Some(Handling::Due(due)) = handling { due } else { None },
            next: step.into_iter().flat_map(|step| step.instructions).map(Into::into).collect(),
        }
    }

    /// Whether the problem is of this kind.
    pub fn is(&self, kind: ProblemKind) -> bool {
        self.kind == kind.label()
    }

    /// Whether the problem has this impact.
    pub fn has_impact(&self, impact: Impact) -> bool {
        self.impact == impact.label()
    }

    /// Whether the problem is about this node.
    pub fn is_about_node(&self, node: &str) -> bool {
        self.subject.get("node").is_some_and(|name| name == node)
    }

    /// The next steps for a page that does not state the problem elsewhere: the first one begins with the summary.
    pub fn introduced_steps(&self) -> Vec<NextStepView> {
        let mut steps = self.next.clone();
        match steps.first_mut() {
            Some(first) => first.text = format!("{} {}", text::sentence(&self.summary), first.text),
            None => steps.push(NextStepView::say(&self.summary)),
        }
        steps
    }
}
