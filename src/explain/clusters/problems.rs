//! The API view of a cluster's current problems, and of next steps.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use quorate_domain::{
    base::{
        id::{IncidentId, RunId},
        text,
        time::Time,
    },
    cell::{
        Cell,
        problems::{Command, Handling, Impact, Instruction, Problem, ProblemKind},
    },
};
use quorate_engine::state::EngineState;

/// The most problems of one cluster that get their next step, which takes an evaluation of rules and guards.
const ADVISED_MAX: usize = 100;

/// The kinds of problem that lie in quorate itself, and so are not known to the cluster's cell.
pub(crate) const UNMANAGED: &str = "unmanaged";
pub(crate) const STORE_FAILING: &str = "store_failing";

pub(crate) const JOURNAL_FAILING_ADVICE: &str = "Check the disk of quorate's store, which is failing or hanging. Until it accepts \
    writes again, nothing is repaired and this status may be out of date.";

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
    pub(crate) fn say(text: impl Into<String>) -> Self {
        Instruction::say(text).into()
    }

    pub fn with(text: impl Into<String>, command: Command) -> Self {
        Instruction::with(text, command).into()
    }

    /// The step as lines for a terminal. A command ends its line, so that it can be pasted.
    pub fn lines(&self) -> Vec<String> {
        match (&self.command, self.action.as_deref()) {
            (None, _) => vec![self.text.clone()],
            (Some(script), Some("shell")) => {
                let indented = script.lines().map(|line| format!("  {line}"));
                [self.text.clone()].into_iter().chain(indented).collect()
            }
            (Some(command), _) => vec![format!("{}: {command}", self.text)],
        }
    }
}

impl ProblemView {
    /// A cluster's first `limit` problems, the most urgent first, and how many it has.
    pub fn list(state: &EngineState, cell: &Cell, limit: usize) -> (Vec<Self>, usize) {
        let (now, name) = (state.now(), cell.name());
        let store = state.is_store_failing().then(|| {
            Self::of_server(
                STORE_FAILING,
                "quorate cannot write to its store.".into(),
                JOURNAL_FAILING_ADVICE,
            )
        });
        let stopped = state.why_stopped(name).map(|why| {
            let summary = format!("quorate has stopped managing {name}: {}", text::sentence(&why));
            Self::of_server(
                UNMANAGED,
                summary,
                "Restart quorate. It has stopped managing this cluster.",
            )
        });
        let (own, problems): (Vec<_>, _) =
            (store.into_iter().chain(stopped).collect(), cell.problems(now));
        let total = own.len() + problems.len();
        let views = problems.iter().enumerate().map(|(index, problem)| {
            if index < ADVISED_MAX { Self::advised(cell, problem, now) } else { Self::new(problem) }
        });
        (own.into_iter().chain(views).take(limit).collect(), total)
    }

    fn new(problem: &Problem) -> Self {
        Self {
            kind: problem.kind.label().into(),
            subject: problem.subject.labels().into_iter().collect(),
            since: Some(problem.since),
            impact: problem.impact.label().into(),
            summary: problem.summary.clone(),
            incident: problem.incident,
            run: problem.run,
            handling: None,
            due: None,
            next: Vec::new(),
        }
    }

    /// A problem with its next step.
    pub fn advised(cell: &Cell, problem: &Problem, now: Time) -> Self {
        let step = cell.next_step(problem, now);
        Self {
            handling: Some(step.handling.label().into()),
            due: if let Handling::Due(due) = step.handling { due } else { None },
            next: step.instructions.into_iter().map(NextStepView::from).collect(),
            ..Self::new(problem)
        }
    }

    fn of_server(kind: &str, summary: String, advice: &str) -> Self {
        Self {
            kind: kind.into(),
            subject: BTreeMap::new(),
            since: None,
            impact: Impact::AtRisk.label().into(),
            summary,
            incident: None,
            run: None,
            handling: Some(Handling::Operator.label().into()),
            due: None,
            next: vec![NextStepView::say(advice)],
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
