//! The model of a parsed and validated scenario: events on a simulated cluster, and the expected behaviour of the
//! rules.
//!
//! Times are relative to the start of the timeline. The `trial` module runs scenarios.

use std::{collections::BTreeMap, time::Duration};

use self::state::SimulatedChange;
use super::{action::ErrorKind, expr::Expr};
use crate::{
    alert::labels::{Labels, Matchers},
    base::id::{ClusterName, ResponseName},
    inventory::{DisruptionBudget, LossBudget, Mode},
};

mod expect;
pub mod grammar;
pub(super) mod names;
mod object;
pub(super) mod parse;
mod query;
mod replies;
pub mod state;
#[cfg(test)]
mod tests;
mod timeline;

pub use self::query::ScriptedSeries;
pub use self::{
    object::ScriptedObject,
    replies::{ReplySource, ScriptedReplies, ScriptedReply},
};
pub use self::{query::ScriptedQuery, timeline::REVISIONS_MAX};

/// A validated scenario.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// The scenario's name.
    pub name: String,
    /// The file that defines the scenario.
    pub file: String,
    /// The line number of the scenario's name.
    pub line: usize,
    /// The response that expectations refer to by default.
    pub response: ResponseName,
    /// The simulated cluster.
    pub cluster: ScenarioCluster,
    /// How long the cluster was probed and healthy before the timeline starts.
    pub healthy_for: Duration,
    /// The events, in time order.
    pub timeline: Vec<Event>,
    /// The expectations to check.
    pub expect: Vec<Expectation>,
}

/// The configuration of a simulated cluster: a subset of an inventory entry.
#[derive(Clone, Debug)]
pub struct ScenarioCluster {
    /// The cluster's name.
    pub name: ClusterName,
    /// Whether the scenario sets the cluster's name explicitly. Only then does it take the settings of a cluster with
    /// that name in the configuration.
    pub is_named: bool,
    /// User-defined labels.
    pub labels: BTreeMap<String, String>,
    /// How much quorate may do without approval.
    pub mode: Mode,
    /// What opens incidents.
    pub triggers: crate::inventory::Triggers,
    /// The data loss that `auto` mode accepts without approval.
    pub loss_budget: Option<LossBudget>,
    /// How the etcd members are deployed.
    pub layout: &'static str,
    /// The names of the etcd members.
    pub members: Vec<String>,
    /// The most revisions per second that clients can write.
    pub write_rate_max: Option<u64>,
    /// The names of the Kubernetes nodes. Without any, the cluster has no Kubernetes.
    pub nodes: Vec<String>,
    /// The members whose hosts run an API server.
    pub control_planes: Vec<String>,
    /// Additional hosts, each with its address.
    pub hosts: BTreeMap<String, String>,
    /// The zone of each node that has one.
    pub zones: BTreeMap<String, String>,
    /// The labels of each node that has any.
    pub node_labels: BTreeMap<String, BTreeMap<String, String>>,
    /// The exceptions to `mode`.
    pub policy: Vec<crate::inventory::PolicyEntry>,
    /// The limits on disrupted nodes.
    pub disruption_budget: DisruptionBudget,
    /// The members and nodes whose hosts have a power controller.
    pub power: Vec<String>,
}

impl ScenarioCluster {
    /// Three members on hosts, with the defaults of an inventory entry, such as `mode: propose`.
    pub fn named(name: &str) -> Self {
        Self {
            name: name.into(),
            is_named: false,
            labels: BTreeMap::new(),
            mode: Mode::Propose,
            triggers: crate::inventory::Triggers::default(),
            loss_budget: None,
            layout: "hosts",
            members: ["m1", "m2", "m3"].map(String::from).into(),
            write_rate_max: None,
            nodes: Vec::new(),
            control_planes: Vec::new(),
            hosts: BTreeMap::new(),
            zones: BTreeMap::new(),
            node_labels: BTreeMap::new(),
            policy: Vec::new(),
            disruption_budget: DisruptionBudget::default(),
            power: Vec::new(),
        }
    }

    /// The names by which a scenario refers to machines: those of the members and nodes.
    fn machine_names(&self) -> Vec<String> {
        self.members.iter().chain(&self.nodes).cloned().collect()
    }
}

/// One entry of the timeline.
#[derive(Clone, Debug)]
pub struct Event {
    /// The time of the event, from the start of the timeline.
    pub at: Duration,
    /// The event's line number in the file.
    pub line: usize,
    /// The kind of event and its details.
    pub kind: ScenarioEventKind,
}

/// The kinds of timeline event.
#[derive(Clone, Debug)]
pub enum ScenarioEventKind {
    /// The state of the cluster changes.
    State(Vec<SimulatedChange>),
    /// Alerts are delivered in one webhook request, each with these annotations.
    Alerts(Vec<Labels>, ScenarioAlertStatus, Option<Labels>),
    /// An operator runs a subcommand of `quorate`, such as `approve`.
    Command(ScenarioCommand),
    /// An operator attests that this member is permanently lost.
    Attest(String),
    /// An operator attests that this node's machine is off.
    AttestOff(String),
    /// Clients write this many revisions.
    Write(i64),
    /// The next calls of an action fail.
    Fail {
        /// The action's name.
        action: String,
        /// The kind of error.
        error: ErrorKind,
        /// The number of calls that fail. `None` means all.
        times: Option<u32>,
    },
    /// The result of a query changes.
    Query(ScriptedQuery),
    /// quorate is killed, and started again.
    Restart,
    /// An operator runs a command on the run for this node.
    CommandForNode(ScenarioCommand, String),
    /// An operator resets the circuit breaker.
    ResetBreaker,
    /// The replies to requests, commands, reads of logs or Jobs change.
    Replies(ScriptedReplies),
    /// A Kubernetes object is created or changed.
    Object(ScriptedObject),
    /// The result of a query becomes these series.
    Series(ScriptedQuery, ScriptedSeries),
}

/// The status of a simulated alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScenarioAlertStatus {
    /// The alert is firing.
    Firing,
    /// The alert is firing, but Alertmanager suppresses it.
    Silenced,
    /// The alert is resolved.
    Resolved,
}

impl ScenarioAlertStatus {
    /// Each status with its name in YAML.
    pub const WORDS: [(&str, Self); 3] =
        [("firing", Self::Firing), ("silenced", Self::Silenced), ("resolved", Self::Resolved)];
}

/// An operator command without arguments. It applies to the cluster, an open run or its open loss record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScenarioCommand {
    /// As `quorate approve`.
    Approve,
    /// As `quorate deny`.
    Deny,
    /// As `quorate resume`.
    Resume,
    /// As `quorate abandon`.
    Abandon,
    /// As `quorate ack`.
    Ack,
    /// As `quorate pause`.
    Pause,
    /// As `quorate unpause`.
    Unpause,
}

impl ScenarioCommand {
    /// Each command with its key in a timeline entry.
    pub const WORDS: [(&str, Self); 7] = [
        ("approve", Self::Approve),
        ("deny", Self::Deny),
        ("resume", Self::Resume),
        ("abandon", Self::Abandon),
        ("ack", Self::Ack),
        ("pause", Self::Pause),
        ("unpause", Self::Unpause),
    ];

    /// Whether the command applies to a run, so that a node can select which.
    fn applies_to_run(self) -> bool {
        matches!(self, Self::Approve | Self::Deny | Self::Resume | Self::Abandon)
    }
}

/// A set of conditions that must hold at some time between `from` and `until`. With `at`, the two are equal.
#[derive(Clone, Debug)]
pub struct Expectation {
    /// The expectation's line number in the file.
    pub line: usize,
    /// The earliest time that counts.
    pub from: Duration,
    /// The latest time that counts.
    pub until: Duration,
    /// The response whose incidents are checked.
    pub response: ResponseName,
    /// If set, only the incidents for this node are checked.
    pub node: Option<String>,
    /// The facts that must all hold for one incident at the same time.
    pub facts: Vec<ExpectedFact>,
    /// The readings to check, each with its expected value as a string.
    pub readings: Vec<(SampledValue, String)>,
}

/// An expected property of a subject's last incident or of that incident's last run, checked against the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedFact {
    /// The incident's current decision.
    Decision(String),
    /// The reason for the current decision.
    Reason(String),
    /// The playbook of the run.
    Playbook(String),
    /// The state of the run, or its outcome.
    Run(String),
    /// These steps completed in this order, possibly with others between them.
    Steps(Vec<String>),
    /// These steps were rolled back in this order.
    Undone(Vec<String>),
    /// The incident's phase.
    Incident(String),
    /// The outcome with which the incident closed.
    Outcome(String),
    /// The total number of runs of the selected incidents.
    Runs(usize),
    /// The number of selected incidents.
    Incidents(usize),
    /// The step with this name or path started with at least these arguments.
    Args(String, serde_json::Value),
    /// The step with this name or path has at least this output.
    Output(String, serde_json::Value),
}

/// A value that is sampled while a scenario runs.
#[derive(Clone, Debug)]
pub enum SampledValue {
    /// A series of quorate's own metrics.
    Metric(Series),
    /// The value of an expression, evaluated as in a response.
    State(Expr),
}

/// A metric series, identified by its name and all its labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Series {
    /// The metric's name.
    pub name: String,
    /// The series' labels.
    pub labels: BTreeMap<String, String>,
}

impl Series {
    /// Reads `name` or `name{label="value",…}`.
    pub fn parse(text: &str) -> Option<Self> {
        let (name, matchers) = text.split_at(text.find('{').unwrap_or(text.len()));
        let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
        if name.is_empty() || !name.chars().all(is_name) {
            return None;
        }
        let mut labels = BTreeMap::new();
        if !matchers.is_empty() {
            let matchers = Matchers::parse(matchers).ok().filter(Matchers::has_only_equalities)?;
            labels.extend(
                matchers.equalities().map(|(name, value)| (name.to_owned(), value.to_owned())),
            );
        }
        Some(Self { name: name.to_owned(), labels })
    }
}

impl std::fmt::Display for Series {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let labels: Vec<_> =
            self.labels.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
        write!(f, "{}{{{}}}", self.name, labels.join(","))
    }
}
