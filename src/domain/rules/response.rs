//! A response that was read and found valid: which alerts, held for how long, confirmed by which
//! verdict, lead to which playbooks, under which guards.
//!
//! Expressions are compiled and typed. Whether the playbooks of the ladder exist is checked across
//! files (`rules`).

use std::{collections::BTreeMap, ops::Range, time::Duration};

use super::{
    expr::{EvalError, Expr, Template, Value, Variables},
    playbook::model::Arg,
};
use crate::{
    alert::labels::{Labels, Matchers},
    base::id::{PlaybookName, ResponseName},
    inventory::Mode,
};

pub mod parse;

/// A fault domain: whose verdict says whether a subject is well, what cancels a run, and which guards
/// apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum About {
    /// The cluster's etcd.
    Etcd,
    /// One of its nodes.
    Node,
    /// Its API servers.
    Api,
    /// What its nodes share: the network plugin, and kube-proxy.
    Network,
    /// A host that an alert label identifies.
    Host,
    /// Anything else that alert labels identify.
    Custom,
}

impl About {
    /// Every fault domain.
    pub const ALL: [Self; 6] =
        [Self::Etcd, Self::Node, Self::Api, Self::Network, Self::Host, Self::Custom];

    /// The word in YAML.
    pub fn label(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Node => "node",
            Self::Api => "api",
            Self::Network => "network",
            Self::Host => "host",
            Self::Custom => "custom",
        }
    }

    /// Whether its repairs go through Kubernetes, and so end when etcd or the API servers go.
    pub fn is_of_kubernetes(self) -> bool {
        match self {
            Self::Etcd | Self::Host | Self::Custom => false,
            Self::Node | Self::Api | Self::Network => true,
        }
    }

    /// Whether the evidence is the user's own alerts and queries instead of quorate's probes.
    pub fn is_own(self) -> bool {
        matches!(self, Self::Host | Self::Custom)
    }

    /// The fault domain that a word names.
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|about| about.label() == word)
    }
}

/// One valid response.
#[derive(Clone, Debug)]
pub struct Response {
    /// Its name.
    pub name: ResponseName,
    /// One line for people.
    pub description: String,
    /// The fault domain in which its subjects are well or not.
    pub about: About,
    /// Alert labels whose values tell incidents apart; `cluster` is the inventory entry.
    pub subject: Vec<String>,
    /// Signals by name: any of the matchers.
    pub signals: BTreeMap<String, Vec<Matchers>>,
    /// Opens the incident.
    pub when: Expr,
    /// Whether what is seen opens it, too, without any alert.
    pub opens_by_poll: bool,
    /// How long a resolved alert still counts as context, from its resolve.
    pub memory: Duration,
    /// How long a firing alert without repeat counts as firing.
    pub stale_after: Duration,
    /// How long the verdict must have held.
    pub grace: Grace,
    /// Prometheus queries by name. Expressions read their results.
    pub queries: BTreeMap<String, Template>,
    /// Must hold in every sample of the grace.
    pub confirm: Expr,
    /// Responses that are blocked while the verdict is lost, `leaderless_alive` or unknown.
    pub inhibits: Vec<ResponseName>,
    /// How long the inhibition goes on after a recovery.
    pub quarantine: Option<Quarantine>,
    /// Reasons not to act now.
    pub guards: Guards,
    /// What is tried, in order.
    pub ladder: Vec<Rung>,
    /// Who approves, and for how long that is waited for.
    pub approval: Approval,
    /// The YAML document it was read from.
    pub text: String,
    /// SHA-256 of [`Response::text`], hex.
    pub digest: String,
}

impl Response {
    /// Evaluates `confirm`. Whatever it says, the result is unknown while a query has no value or the host is not
    /// found, and false while a user's own alert is not firing.
    pub(crate) fn confirms(&self, known: &dyn Variables) -> Result<bool, EvalError> {
        let read = |root: &str, name: &str| known.root(root)?.get(name).cloned();
        let firing = |name: &String| read("signals", name)?.get("firing").and_then(Value::as_int);
        if self.about.is_own() && self.signals.keys().all(|name| firing(name) == Some(0)) {
            return Ok(false);
        }
        let unknown = |path| Err(EvalError::Unknown { path, span: 0..0 });
        if self.about == About::Host && known.root("host").is_none() {
            return unknown("host".into());
        }
        match self.queries.keys().find(|name| read("queries", name).is_none()) {
            Some(name) => unknown(format!("queries.{name}")),
            None => self.confirm.truth(known),
        }
    }

    /// Whether an alert of this name can give one of its signals.
    pub fn listens_to(&self, alertname: &str) -> bool {
        self.signals.values().flatten().any(|matchers| matchers.allows("alertname", alertname))
    }

    /// The first of these rungs that applies, with its place.
    pub fn rung_for(&self, rungs: Range<usize>, known: &dyn Variables) -> Option<(usize, &Rung)> {
        let mut rungs = self.ladder.iter().enumerate().skip(rungs.start).take(rungs.len());
        rungs.find(|(_, rung)| rung.when.as_ref().is_none_or(|when| when.truth(known) == Ok(true)))
    }

    /// The signals that these labels give.
    pub fn signals_of<'a>(&'a self, labels: &'a Labels) -> impl Iterator<Item = &'a str> {
        let hit = |matchers: &Vec<Matchers>| matchers.iter().any(|matcher| matcher.matches(labels));
        self.signals.iter().filter(move |(_, all)| hit(all)).map(|(name, _)| name.as_str())
    }
}

/// The window in which the verdict must hold, made of samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grace {
    /// How long.
    pub r#for: Duration,
    /// At least this many samples.
    pub samples: u32,
    /// No two samples further apart; a look is taken every half of it.
    pub max_gap: Duration,
}

/// Inhibition after a recovery.
#[derive(Clone, Debug)]
pub struct Quarantine {
    /// Ends it.
    pub until: Expr,
    /// Not before.
    pub at_least: Duration,
    /// Not after.
    pub at_most: Duration,
}

/// Reasons not to act now.
#[derive(Clone, Debug, PartialEq)]
pub struct Guards {
    /// Unhealthy at least this long before a repair.
    pub tolerance: Duration,
    /// After a success.
    pub cooldown: Duration,
    /// After a failure.
    pub backoff: Backoff,
    /// How many attempts until a person is asked.
    pub attempts: Attempts,
    /// Node responses only: how many nodes may be unhealthy at once.
    pub max_unhealthy_nodes: MaxUnhealthy,
}

/// How many nodes may be unhealthy at once; more are no fault of single nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MaxUnhealthy {
    /// In the whole cluster.
    pub cluster: Option<Most>,
    /// In each zone.
    pub zone: Option<Most>,
}

/// A number of nodes, or a share of all there are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Most {
    /// So many.
    Nodes(usize),
    /// So many in a hundred.
    Percent(usize),
}

impl Most {
    /// How many that are of so many. Where any share is allowed, one is: of two nodes, too, one may be ill.
    pub fn of(self, all: usize) -> usize {
        match self {
            Self::Nodes(most) => most,
            Self::Percent(0) => 0,
            Self::Percent(percent) => (all * percent / 100).max(1),
        }
    }
}

impl Default for Guards {
    /// The guards of a run by hand that no response's ladder names.
    fn default() -> Self {
        Self {
            tolerance: Duration::ZERO,
            cooldown: Duration::from_mins(5),
            backoff: Backoff::default(),
            attempts: Attempts::default(),
            max_unhealthy_nodes: MaxUnhealthy::default(),
        }
    }
}

/// How the wait after failures grows.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Backoff {
    /// After the first failure.
    pub initial: Duration,
    /// Each further failure multiplies by this.
    pub factor: f64,
    /// Never longer.
    pub max: Duration,
    /// Share of random spread, 0 to 1.
    pub jitter: f64,
}

impl Default for Backoff {
    fn default() -> Self {
        Self {
            initial: Duration::from_mins(1),
            factor: 2.0,
            max: Duration::from_hours(1),
            jitter: 0.1,
        }
    }
}

/// How many attempts in a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempts {
    /// At most this many …
    pub max: u32,
    /// … in this window; then a person is asked.
    pub per: Duration,
}

impl Default for Attempts {
    fn default() -> Self {
        Self { max: 3, per: Duration::from_hours(24) }
    }
}

/// One rung of the ladder.
#[derive(Clone, Debug)]
pub struct Rung {
    /// What is run.
    pub playbook: PlaybookName,
    /// Not earlier than this after the confirmation.
    pub after: Duration,
    /// False or unknown: passed over.
    pub when: Option<Expr>,
    /// In place of the cluster's: `propose` always asks; `auto`, only where it destroys nothing, does not.
    pub mode: Option<Mode>,
    /// The playbook's parameters.
    pub with: BTreeMap<String, Arg>,
}

/// Roles, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Sees.
    Viewer,
    /// Starts, pauses, acknowledges.
    Operator,
    /// Approves what cannot be undone.
    Approver,
}

impl Role {
    /// All roles, weakest first.
    pub const ALL: [Self; 3] = [Self::Viewer, Self::Operator, Self::Approver];

    /// The word in YAML and JSON.
    pub fn label(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Approver => "approver",
        }
    }

    /// The role that a word names.
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.label() == word)
    }
}

/// Who approves, and for how long that is waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Approval {
    /// The weakest role that may.
    pub role: Role,
    /// Then the run is cancelled.
    pub timeout: Duration,
}

impl Default for Approval {
    fn default() -> Self {
        Self { role: Role::Approver, timeout: Duration::from_mins(15) }
    }
}
