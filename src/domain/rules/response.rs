//! The model of a parsed and validated response, which maps alerts to a confirmation, guards and a ladder of playbooks.
//!
//! Expressions are compiled and type-checked. The loader in `rules` checks that the ladder's playbooks exist.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use self::definitions::{Definition, RungVariables};
use super::{
    expr::{EvalError, Expr, Template, Value, Variables},
    playbook::model::Arg,
};
use crate::{
    alert::labels::{Labels, Matchers},
    base::id::{PlaybookName, ResponseName},
    inventory::{
        Cluster, Mode, Triggers,
        platform::{PlatformCapability, PlatformNeeds},
    },
};

mod definitions;
pub(in crate::rules) mod diagnostic;
mod impact;
pub mod parse;

pub use self::impact::Impact;

/// The component that a response repairs. It determines which verdict is used, what cancels a run, and which guards
/// apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum RepairComponent {
    /// The cluster's etcd.
    Etcd,
    /// One Kubernetes node.
    Node,
    /// The API servers.
    Api,
    /// The network that the nodes share: the network plugin and kube-proxy.
    Network,
    /// A host that an alert label identifies.
    Host,
    /// Anything else that alert labels identify.
    Custom,
}

impl RepairComponent {
    /// All components.
    pub const ALL: [Self; 6] =
        [Self::Etcd, Self::Node, Self::Api, Self::Network, Self::Host, Self::Custom];

    /// The name used in YAML.
    pub fn label(self) -> &'static str {
        self.into()
    }

    /// Whether repairs go through Kubernetes, and therefore end if etcd or the API servers fail.
    pub fn is_repaired_through_kubernetes(self) -> bool {
        match self {
            Self::Etcd | Self::Host | Self::Custom => false,
            Self::Node | Self::Api | Self::Network => true,
        }
    }

    /// Whether the evidence is the user's own alerts and queries instead of quorate's probes.
    pub fn uses_custom_evidence(self) -> bool {
        matches!(self, Self::Host | Self::Custom)
    }

    /// Parses a component's name.
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|about| about.label() == word)
    }
}

/// A validated response.
#[derive(Clone, Debug)]
pub struct Response {
    /// The response's name.
    pub name: ResponseName,
    /// A one-line description.
    pub description: String,
    /// The component that the response repairs.
    pub about: RepairComponent,
    /// The alert labels whose values identify an incident. `cluster` is the name in the inventory.
    pub subject: Vec<String>,
    /// The signals, which are named groups of alerts. An alert belongs to a signal if it satisfies any of the signal's
    /// matcher lists.
    pub signals: BTreeMap<String, Vec<Matchers>>,
    /// The condition that opens an incident.
    pub when: Expr,
    /// Whether quorate's own probes can open an incident without an alert (`watch` in YAML).
    pub is_always_probe_triggered: bool,
    /// Whether the cluster's `triggers` decide what opens an incident (`watch: auto` in YAML).
    pub follows_triggers: bool,
    /// How long after it is resolved an alert is still counted in the variable `signals.NAME.resolved`.
    pub memory: Duration,
    /// How long an alert still counts as firing if it is not repeated.
    pub stale_after: Duration,
    /// How long `confirm` must hold before a repair starts.
    pub grace: Grace,
    /// Prometheus queries by name. Expressions read their results.
    pub queries: BTreeMap<String, Template>,
    /// The condition that must hold in every probe of the grace period.
    pub confirm: Expr,
    /// By alert name, the condition under which that alert describes the fault that probes show. While it is true,
    /// an Alertmanager silence of that name keeps the repair from starting.
    pub silenced_by: BTreeMap<String, Expr>,
    /// The responses that must wait while this one has an open incident and its component's health is in doubt.
    pub inhibits: Vec<ResponseName>,
    /// How long the inhibited responses continue to wait after a recovery.
    pub quarantine: Option<RecoveryQuarantine>,
    /// The preconditions for a repair.
    pub guards: Guards,
    /// How many of the response's runs may work at once. With `None`, they take turns, and may lock more.
    pub concurrency: Option<Concurrency>,
    /// The playbooks to try, in order.
    pub ladder: Vec<Rung>,
    /// The settings for approval requests.
    pub approval: Approval,
    /// How long a node must be healthy before the cordon and taint of its repair are removed. With `None`, they stay.
    pub return_to_service: Option<Duration>,
    /// How much its fault matters, unless a probe shows a problem of a known kind.
    pub impact: Impact,
    /// The response's YAML document.
    pub text: String,
    /// SHA-256 of [`Response::text`], hex.
    pub digest: String,
}

impl Response {
    /// Whether probes open this response's incidents in `cluster`.
    pub fn is_probe_triggered_in(&self, cluster: &Cluster) -> bool {
        self.is_always_probe_triggered || (self.follows_triggers && cluster.has_probe_trigger())
    }

    /// Whether alerts open this response's incidents in `cluster`.
    pub(crate) fn is_alert_triggered_in(&self, cluster: &Cluster) -> bool {
        !self.follows_triggers || cluster.triggers != Triggers::Probes
    }

    /// Evaluates `confirm`, with two exceptions:
    ///
    /// - It is false if no alert is firing and alerts are the only evidence: the response is about `host` or `custom`,
    ///   or it is about a node that is ready and probes do not open its incidents.
    /// - Otherwise it is unknown if a Prometheus query has no value, or the host of a `host` response is not found.
    pub(crate) fn evaluate_confirm(&self, variables: &dyn Variables) -> Result<bool, EvalError> {
        let read_field = |root: &str, name: &str| variables.root(root)?.get(name).cloned();
        let firing_count =
            |name: &String| read_field("signals", name)?.get("firing").and_then(Value::as_int);
        // Probes find the subject's node ready, and they do not open this response's incidents.
        let is_alert_only_evidence = || {
            let label = self.subject.iter().find(|label| *label == "node");
            let node = read_field(
                "subject",
                label.or(self.subject.iter().find(|label| *label != "cluster"))?,
            )?;
            let is_ready =
                read_field("nodes", node.as_str()?)?.get("verdict")?.as_str()? == "ready";
            let has_probe_trigger = read_field("cluster", "triggers").is_some_and(|triggers| {
                triggers
                    .as_list()
                    .is_some_and(|all| all.iter().any(|it| it.as_str() == Some("probes")))
            });
            Some(
                is_ready
                    && !self.is_always_probe_triggered
                    && !(self.follows_triggers && has_probe_trigger),
            )
        };
        if (self.about.uses_custom_evidence()
            || (self.about == RepairComponent::Node && is_alert_only_evidence() == Some(true)))
            && self.signals.keys().all(|name| firing_count(name) == Some(0))
        {
            return Ok(false);
        }
        let unknown = |path| Err(EvalError::Unknown { path, span: 0..0 });
        if self.about == RepairComponent::Host && variables.root("host").is_none() {
            return unknown("host".into());
        }
        match self.queries.keys().find(|name| read_field("queries", name).is_none()) {
            Some(name) => unknown(format!("queries.{name}")),
            None => self.confirm.eval_bool(variables),
        }
    }

    /// Whether an alert with this name can match one of the signals.
    pub fn listens_to(&self, alertname: &str) -> bool {
        self.signals.values().flatten().any(|matchers| matchers.allows("alertname", alertname))
    }

    /// The first rung in the range `rungs` whose condition holds, and its index. Diagnostic rungs are left out.
    pub fn first_eligible_rung(
        &self,
        rungs: Range<usize>,
        variables: &dyn Variables,
    ) -> Option<(usize, &Rung)> {
        let mut rungs = self.ladder.iter().enumerate().skip(rungs.start).take(rungs.len());
        rungs.find(|(_, rung)| !rung.is_diagnostic && rung.applies(variables))
    }

    /// Whether a rung with `retry` runs this playbook.
    pub fn retries(&self, playbook: &PlaybookName) -> bool {
        self.ladder.iter().any(|rung| rung.is_retried && rung.playbook == *playbook)
    }

    /// The last rung before the index `next` that runs this playbook, and its index.
    pub(crate) fn rung_of(&self, playbook: &PlaybookName, next: usize) -> Option<(usize, &Rung)> {
        self.ladder.iter().enumerate().take(next).rfind(|(_, rung)| rung.playbook == *playbook)
    }

    /// The names of the signals that an alert with these labels matches.
    pub fn matching_signals<'a>(&'a self, labels: &'a Labels) -> impl Iterator<Item = &'a str> {
        let any_matches =
            |matchers: &Vec<Matchers>| matchers.iter().any(|matcher| matcher.matches(labels));
        self.signals.iter().filter(move |(_, all)| any_matches(all)).map(|(name, _)| name.as_str())
    }
}

/// The grace period, during which every probe must confirm the failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grace {
    /// The length of the grace period.
    pub r#for: Duration,
    /// The minimum number of probes.
    pub samples: u32,
    /// The maximum time between two probes. Probes run at half this interval.
    pub max_gap: Duration,
}

/// The period after a recovery in which inhibited responses continue to wait.
#[derive(Clone, Debug)]
pub struct RecoveryQuarantine {
    /// The condition that ends the quarantine.
    pub until: Expr,
    /// The minimum length of the quarantine.
    pub at_least: Duration,
    /// The maximum length of the quarantine.
    pub at_most: Duration,
}

/// The preconditions for a repair.
#[derive(Clone, Debug, PartialEq)]
pub struct Guards {
    /// How long the subject must be unhealthy before a repair starts.
    pub tolerance: Duration,
    /// The minimum time between a successful repair and the next one.
    pub cooldown: Duration,
    /// The delay after a failed attempt.
    pub backoff: Backoff,
    /// How many repairs are attempted before the incident is escalated.
    pub attempts: AttemptLimit,
    /// Node responses only: how many nodes may be unhealthy at once.
    pub max_unhealthy_nodes: MaxUnhealthy,
}

/// The number of unhealthy nodes above which no node is repaired, because the cause is probably shared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MaxUnhealthy {
    /// The limit for the whole cluster.
    pub cluster: Option<NodeLimit>,
    /// The limit for each zone.
    pub zone: Option<NodeLimit>,
}

/// A limit on a number of nodes, either absolute or as a percentage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeLimit {
    /// An absolute number of nodes.
    Nodes(usize),
    /// A percentage of all nodes.
    Percent(usize),
}

impl NodeLimit {
    /// The limit out of `total` nodes. A non-zero percentage allows at least one, even in a two-node cluster.
    pub fn limit_for_total(self, total: usize) -> usize {
        match self {
            Self::Nodes(count) => count,
            Self::Percent(0) => 0,
            Self::Percent(percent) => (total * percent / 100).max(1),
        }
    }
}

/// The limit on the number of a response's runs that work at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Concurrency {
    /// A count, or a percentage of the cluster's nodes.
    pub limit: NodeLimit,
    /// The lowest value that `limit` can yield.
    pub min: usize,
    /// The highest value that `limit` can yield.
    pub max: usize,
}

impl Concurrency {
    /// The limit in a cluster with this many nodes.
    pub fn limit_for_total(self, total: usize) -> usize {
        self.limit.limit_for_total(total).max(self.min).min(self.max)
    }
}

impl Default for Guards {
    /// The default guards. They also apply to a manual run of a playbook that is in no response's ladder.
    fn default() -> Self {
        Self {
            tolerance: Duration::ZERO,
            cooldown: Duration::from_mins(5),
            backoff: Backoff::default(),
            attempts: AttemptLimit::default(),
            max_unhealthy_nodes: MaxUnhealthy::default(),
        }
    }
}

/// The exponential backoff after failed attempts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Backoff {
    /// The delay after the first failure.
    pub initial: Duration,
    /// The factor by which each further failure multiplies the delay.
    pub factor: f64,
    /// The maximum delay.
    pub max: Duration,
    /// The random variation of the delay, as a fraction from 0 to 1.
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

/// A limit on the number of repair attempts in a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttemptLimit {
    /// The maximum number of attempts, after which the incident is escalated.
    pub max: u32,
    /// The period over which attempts are counted.
    pub per: Duration,
}

impl Default for AttemptLimit {
    fn default() -> Self {
        Self { max: 3, per: Duration::from_hours(24) }
    }
}

/// One entry of a response's ladder of playbooks.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent YAML key")]
pub struct Rung {
    /// The playbook to run.
    pub playbook: PlaybookName,
    /// The minimum time between confirming the failure and running this rung.
    pub after: Duration,
    /// The rung is skipped if this condition is false or unknown.
    pub when: Option<Expr>,
    /// Replaces the cluster's mode for this rung. With `propose`, approval is always requested. With `auto` it is not,
    /// so `auto` is allowed only for playbooks that destroy nothing.
    pub mode: Option<Mode>,
    /// The override that has set `mode`.
    pub(crate) mode_override: Option<ModeOverride>,
    /// Whether the rung is only an offer. If its approval request is denied or expires, the ladder continues. Overrides
    /// do not count it in `rung`, and remove its approval only if they name its playbook, so that adding such a rung
    /// does not change what an existing override means.
    pub is_optional: bool,
    /// Whether the rung only collects information. It runs once per incident, and is not part of any attempt.
    pub is_diagnostic: bool,
    /// Whether the rung is tried again after a failure, also while later rungs have their turn (`retry` in YAML).
    pub is_retried: bool,
    /// Whether the rung is passed over once its playbook has run in this incident.
    pub(crate) runs_once: bool,
    /// The playbook's parameters.
    pub with: BTreeMap<String, Arg>,
    /// The named expressions that `when` and `with` can use, in order (`let` in YAML).
    pub(crate) definitions: Vec<Definition>,
    /// The platform capabilities that the playbook needs. The loader sets them once it has parsed the playbooks.
    pub(crate) platform_needs: PlatformNeeds,
}

/// An override's change to a rung's mode.
#[derive(Clone, Debug)]
pub(crate) struct ModeOverride {
    /// The override's name.
    pub(crate) name: String,
    /// Whether it removes the approval.
    pub(crate) is_auto: bool,
    /// Whether it sets `auto` on a rung that had `mode: propose`, without selecting it by `playbook` or `rung`.
    pub(crate) removes_approval_implicitly: bool,
}

impl Rung {
    /// The variables that the rung's `when` and `with` can use: those of the response, and those that its `let`
    /// defines.
    pub(crate) fn variables<'a>(
        &'a self,
        response_variables: &'a dyn Variables,
    ) -> RungVariables<'a> {
        RungVariables::new(&self.definitions, response_variables)
    }

    /// The capabilities that the playbook needs and `cluster.etcd.capabilities` lacks.
    pub(crate) fn missing_capabilities(
        &self,
        variables: &dyn Variables,
    ) -> Vec<PlatformCapability> {
        let cluster = variables.root("cluster");
        let etcd = cluster.as_ref().and_then(|cluster| cluster.get("etcd"));
        let Some(present) = etcd.and_then(|etcd| etcd.get("capabilities")?.as_list()) else {
            return Vec::new();
        };
        self.platform_needs
            .missing(|need| present.iter().any(|one| one.as_str() == Some(need.label())))
    }

    /// Whether `when` is true or omitted, and the platform has the capabilities that the playbook needs. An optional
    /// or diagnostic rung never applies if its own mode is `observe`, in which it would block the rest of the ladder.
    pub(crate) fn applies(&self, response_variables: &dyn Variables) -> bool {
        if (self.is_optional || self.is_diagnostic) && self.mode == Some(Mode::Observe) {
            return false;
        }
        if !self.missing_capabilities(response_variables).is_empty() {
            return false;
        }
        let Some(when) = &self.when else { return true };
        self.variables(response_variables).evaluate(|variables| when.eval_bool(variables))
            == Ok(true)
    }

    /// The name of the playbook parameter that the rung's `with` sets to exactly `${expression}`, either directly or
    /// through a name that the rung's `let` gives to that expression.
    pub(crate) fn param_set_to(&self, expression: &str) -> Option<&str> {
        let mut aliases = vec![expression];
        for Definition { name, expr } in &self.definitions {
            if aliases.contains(&expr.source()) {
                aliases.push(name);
            }
        }
        let is_alias = |text: &str| aliases.iter().any(|alias| text == format!("${{{alias}}}"));
        let is_set = |arg: &Arg| matches!(arg, Arg::Template(text) if is_alias(text.source()));
        self.with.iter().find(|(_, arg)| is_set(arg)).map(|(param, _)| param.as_str())
    }
}

/// A user's role, in order of increasing privilege.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Role {
    /// Has read-only access.
    Viewer,
    /// Can also start runs, pause clusters and acknowledge losses.
    Operator,
    /// Can also approve irreversible repairs.
    Approver,
}

impl Role {
    /// All roles, the least privileged first.
    pub const ALL: [Self; 3] = [Self::Viewer, Self::Operator, Self::Approver];

    /// The name used in YAML and JSON.
    pub fn label(self) -> &'static str {
        self.into()
    }

    /// Parses a role's name.
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.label() == word)
    }
}

/// The settings for a response's approval requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Approval {
    /// The minimum role required to approve.
    pub role: Role,
    /// How long to wait for approval before the run is cancelled.
    pub timeout: Duration,
    /// Whether an unanswered request is renewed while its repair is still the best one (`renew` in YAML).
    pub is_renewed: bool,
}

impl Default for Approval {
    fn default() -> Self {
        Self { role: Role::Approver, timeout: Duration::from_mins(15), is_renewed: false }
    }
}
