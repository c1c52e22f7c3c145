//! The disruption budget and the circuit breaker, which limit the nodes that quorate takes out of service unattended.
//!
//! The queue reserves room for a run before it starts. The executor checks again before each disruptive step, and
//! requests approval if there is no room, so no playbook can bypass the budget.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use super::wait::Wait;
use crate::{
    base::{id::NodeName, text, time::Time},
    cell::{Cell, CellDraft},
    journal::{
        disruptions::{DisruptedNode, DisruptionEvent, OpenBreaker},
        record::Record,
    },
    node::verdict::{NodeState, NodeVerdict},
    rules::{
        action::{Call, Role},
        response::NodeLimit,
    },
    run::state::Run,
};

/// The minimum number of nodes per hour if `per_hour` is a percentage above zero.
const BREAKER_NODES_MIN: usize = 2;
/// The most node names in a message.
const LISTED_NODES_MAX: usize = 5;
/// How long the Kubernetes watch may take to show a run's last changes to a node.
const WATCH_DELAY_MAX: Duration = Duration::from_secs(2);

/// How long a node can still look ready after its machine was switched off. The node controller waits 50 seconds.
const STALE_READINESS_MAX: Duration = Duration::from_secs(90);

/// The use of a cluster's disruption budget.
#[derive(Clone, Debug, PartialEq)]
pub struct DisruptionStatus {
    /// The nodes that are out of service because of quorate.
    pub nodes: Vec<NodeName>,
    /// The most nodes that may be out of service at once without approval.
    pub limit: usize,
    /// How many nodes were disrupted without approval in the last hour.
    pub last_hour: usize,
    /// The most nodes that may be disrupted without approval in an hour before the circuit breaker trips.
    pub hourly_limit: usize,
    /// If the circuit breaker is open: when it tripped, and sentences that say why and how to reset it.
    pub breaker: Option<(Time, String)>,
}

/// The limit that one more disruption would exceed.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::cell) enum BudgetShortage {
    /// The limit `nodes`, or `per_zone` if `zone` is set. `used` names the nodes that count against it.
    Nodes { zone: Option<Arc<str>>, limit: usize, used: String },
    /// Ready nodes are already disrupted in another zone.
    OtherZone { zone: Arc<str>, used: String },
    /// Runs in progress will use up the rest of `per_hour`.
    Hourly { limit: usize },
}

impl fmt::Display for BudgetShortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes { zone, limit, used } => {
                let place = zone.as_ref().map_or(String::new(), |zone| format!(" in zone {zone}"));
                let limit = text::count(limit, "node");
                write!(
                    f,
                    "The `disruption_budget` allows {limit}{place} to be out of service at once"
                )?;
                if used.is_empty() {
                    f.write_str(", which is too few for this repair.")
                } else {
                    write!(f, ", and is used by {used}.")
                }
            }
            Self::OtherZone { zone, used } => write!(
                f,
                "The `disruption_budget` allows ready nodes to be disrupted in one zone at a time, and is used by \
                 {used} in zone {zone}."
            ),
            Self::Hourly { limit } => write!(
                f,
                "The `disruption_budget` allows {} per hour, and runs in progress will reach that limit.",
                text::count(limit, "node")
            ),
        }
    }
}

fn list_nodes<'n>(mut nodes: impl Iterator<Item = &'n NodeName>) -> String {
    let mut names: Vec<String> =
        nodes.by_ref().take(LISTED_NODES_MAX).map(ToString::to_string).collect();
    let more = nodes.count();
    names.extend((more > 0).then(|| format!("{more} more")));
    text::list(names)
}

fn describe_trip(open: &OpenBreaker) -> String {
    format!(
        "The circuit breaker tripped at {}, because repairs would have disrupted more than {} in an hour.",
        text::time(open.at),
        text::count(open.limit, "node")
    )
}

/// A node's zone, and whether it was ready before its disruption.
type Placement<'c> = (Option<&'c Arc<str>>, bool);

/// The nodes that count against the budget: those that are disrupted, and those that working runs have reserved.
pub(super) struct BudgetUsage<'c> {
    cell: &'c Cell,
    counted: BTreeMap<&'c NodeName, Placement<'c>>,
    /// The nodes that were disrupted without approval in the last hour.
    recent: BTreeSet<&'c NodeName>,
    /// The nodes that working runs may disrupt without approval.
    reserved_unattended: BTreeSet<&'c NodeName>,
    /// Whether budget may be freed without an operator, because a disruptive run is working or has only just ended.
    may_free_itself: bool,
    /// The number of nodes in each zone, counted on first use.
    zone_sizes: OnceCell<BTreeMap<&'c Arc<str>, usize>>,
}

impl<'c> BudgetUsage<'c> {
    pub(super) fn new(cell: &'c Cell, now: Time) -> Self {
        let disruptions = &cell.state.disruptions;
        let counted =
            disruptions.nodes.iter().map(|(name, one)| (name, (one.zone.as_ref(), one.was_ready)));
        Self {
            cell,
            counted: counted.collect(),
            recent: disruptions.recently_unattended(now).collect(),
            reserved_unattended: BTreeSet::new(),
            may_free_itself: disruptions.nodes.values().any(|one| {
                let has_ended =
                    cell.state.runs.get(&one.run).is_some_and(|run| run.finished.is_some());
                has_ended && !cell.is_end_observed(one)
            }),
            zone_sizes: OnceCell::new(),
        }
    }

    fn placement(&self, name: &NodeName) -> Placement<'c> {
        let state = self.cell.node(name.as_str());
        let is_ready = state.is_some_and(|state| state.verdict == NodeVerdict::Ready);
        (state.and_then(|state| state.node.zone.as_ref()), is_ready)
    }

    pub(super) fn reserve(&mut self, nodes: &'c BTreeSet<NodeName>, is_unattended: bool) {
        for name in nodes {
            self.may_free_itself = true;
            let placement = self.placement(name);
            self.counted.entry(name).or_insert(placement);
            self.reserved_unattended.extend(is_unattended.then_some(name));
        }
    }

    /// Why an unattended run that may disrupt `nodes` must stay in the queue. `None` if there is room, or if waiting
    /// would not help: the run then starts, and requests approval.
    pub(super) fn wait_for(&self, nodes: &BTreeSet<NodeName>) -> Option<Wait> {
        let could_fit =
            !self.counted.is_empty() && nodes.len() <= self.cell.max_nodes_out_of_service();
        if nodes.is_empty() || !could_fit || self.trips_breaker(nodes) {
            return None;
        }
        let shortage = self.shortage(nodes).or_else(|| {
            let limit = self.cell.hourly_disruption_limit();
            let new = self.count_new_this_hour(nodes);
            (new > 0 && self.recent.union(&self.reserved_unattended).count() + new > limit)
                .then_some(BudgetShortage::Hourly { limit })
        })?;
        Some(Wait::Budget { shortage, needs_operator: !self.may_free_itself })
    }

    /// Those of `nodes` that do not count against the budget yet.
    fn not_yet_counted<'n>(
        &self,
        nodes: &'n BTreeSet<NodeName>,
    ) -> impl Iterator<Item = &'n NodeName> {
        nodes.iter().filter(|name| !self.counted.contains_key(name))
    }

    /// How many of `nodes` were not already disrupted without approval in the last hour.
    fn count_new_this_hour(&self, nodes: &BTreeSet<NodeName>) -> usize {
        nodes.iter().filter(|name| !self.recent.contains(name)).count()
    }

    /// Whether disrupting `nodes` without approval would trip the circuit breaker, or it is already open.
    fn trips_breaker(&self, nodes: &BTreeSet<NodeName>) -> bool {
        let new = self.count_new_this_hour(nodes);
        self.cell.state.disruptions.breaker.is_some()
            || (new > 0 && self.recent.len() + new > self.cell.hourly_disruption_limit())
    }

    fn zone_limit(&self, zone: &Arc<str>) -> usize {
        let Some(limit) = self.cell.inventory().disruption_budget.per_zone else {
            return usize::MAX;
        };
        let sizes = self.zone_sizes.get_or_init(|| {
            let nodes =
                self.cell.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
            let mut sizes = BTreeMap::new();
            for zone in nodes
                .iter()
                .flat_map(|all| all.nodes.values())
                .filter_map(|one| one.node.zone.as_ref())
            {
                *sizes.entry(zone).or_default() += 1;
            }
            sizes
        });
        limit.limit_for_total(sizes.get(zone).copied().unwrap_or_default())
    }

    /// The limit that disrupting `nodes` would exceed.
    pub(super) fn shortage(&self, nodes: &BTreeSet<NodeName>) -> Option<BudgetShortage> {
        let not_yet_counted: Vec<Placement<'_>> =
            self.not_yet_counted(nodes).map(|name| self.placement(name)).collect();
        let used_by = |is_included: &dyn Fn(Placement<'_>) -> bool| {
            list_nodes(
                self.counted.iter().filter(|(_, one)| is_included(**one)).map(|(name, _)| *name),
            )
        };
        let all = || self.counted.values().chain(&not_yet_counted);
        let limit = self.cell.max_nodes_out_of_service();
        if !nodes.is_empty() && all().count() > limit {
            return Some(BudgetShortage::Nodes { zone: None, limit, used: used_by(&|_| true) });
        }
        not_yet_counted.iter().find_map(|(zone, is_ready)| {
            let zone = (*zone)?;
            let limit = self.zone_limit(zone);
            if all().filter(|(its_zone, _)| *its_zone == Some(zone)).count() > limit {
                let used = used_by(&|(its_zone, _)| its_zone == Some(zone));
                return Some(BudgetShortage::Nodes { zone: Some(zone.clone()), limit, used });
            }
            let other = all()
                .filter(|(_, was_ready)| *is_ready && *was_ready)
                .find_map(|(its_zone, _)| its_zone.filter(|it| *it != zone))?;
            let used = used_by(&|one| one == (Some(other), true));
            let used = if used.is_empty() { "this repair".to_owned() } else { used };
            Some(BudgetShortage::OtherZone { zone: other.clone(), used })
        })
    }
}

/// Why a run may not disrupt its nodes without approval.
pub(in crate::cell) enum DisruptionObjection {
    /// The circuit breaker is open, or this run trips it.
    Breaker,
    /// The budget has no room.
    Budget(BudgetShortage),
}

impl Cell {
    /// The number of the cluster's nodes. `None` until they have been read.
    pub(in crate::cell) fn node_count(&self) -> Option<usize> {
        Some(self.last_kubernetes_observation()?.nodes.as_ref()?.nodes.len())
    }

    fn max_nodes_out_of_service(&self) -> usize {
        self.inventory()
            .disruption_budget
            .nodes
            .limit_for_total(self.node_count().unwrap_or_default())
    }

    fn hourly_disruption_limit(&self) -> usize {
        let limit = self.inventory().disruption_budget.per_hour;
        let least = if matches!(limit, NodeLimit::Percent(1..)) { BREAKER_NODES_MIN } else { 0 };
        limit.limit_for_total(self.node_count().unwrap_or_default()).max(least)
    }

    /// The use of the disruption budget.
    pub fn disruption_status(&self, now: Time) -> DisruptionStatus {
        let disruptions = &self.state.disruptions;
        DisruptionStatus {
            nodes: disruptions.nodes.keys().cloned().collect(),
            limit: self.max_nodes_out_of_service(),
            last_hour: disruptions.recently_unattended(now).count(),
            hourly_limit: self.hourly_disruption_limit(),
            breaker: disruptions
                .breaker
                .as_ref()
                .map(|open| (open.at, self.describe_breaker(open))),
        }
    }

    fn describe_breaker(&self, open: &OpenBreaker) -> String {
        format!("{} {}", describe_trip(open), self.breaker_advice())
    }

    fn breaker_advice(&self) -> String {
        format!(
            "While the breaker is open, every cordon, drain or deletion needs approval. Check whether the alerts are \
             false, then run `quorate reset-breaker {} --reason '…'`.",
            self.name()
        )
    }

    /// What an approver should know about the budget as it is now, which may differ from when the run asked.
    pub fn disruption_warning(&self, run: &Run, now: Time) -> Option<String> {
        let is_open =
            self.state.disruptions.breaker.is_some() && !run.plan.scope.disrupts.is_empty();
        self.budget_warning(run, now).or_else(|| is_open.then(|| self.breaker_advice()))
    }

    /// A warning that approving the run exceeds the budget. Runs that are already approved count too.
    pub(in crate::cell) fn budget_warning(&self, run: &Run, now: Time) -> Option<String> {
        self.node_count()?;
        let mut usage = BudgetUsage::new(self, now);
        for other in
            self.state.open_runs().filter(|other| other.id != run.id && other.approval.is_some())
        {
            usage.reserve(&other.plan.scope.disrupts, false);
        }
        Some(format!("{} Approving exceeds the budget.", usage.shortage(&run.plan.scope.disrupts)?))
    }

    /// The limit that the run's disruptions would exceed now. `None` until the nodes have been read.
    pub(in crate::cell) fn budget_shortage(&self, run: &Run, now: Time) -> Option<BudgetShortage> {
        self.node_count()?;
        BudgetUsage::new(self, now).shortage(&run.plan.scope.disrupts)
    }

    /// Why a run that has no approval needs one before it disrupts its nodes. `None` until the nodes have been read.
    pub(in crate::cell) fn disruption_objection(
        &self,
        run: &Run,
        now: Time,
    ) -> Option<DisruptionObjection> {
        let nodes = &run.plan.scope.disrupts;
        let is_own =
            |name| self.state.disruptions.nodes.get(name).is_some_and(|one| one.run == run.id);
        if run.approval.is_some() || nodes.iter().all(is_own) || self.node_count().is_none() {
            return None;
        }
        if BudgetUsage::new(self, now).trips_breaker(nodes) {
            return Some(DisruptionObjection::Breaker);
        }
        self.budget_shortage(run, now).map(DisruptionObjection::Budget)
    }

    /// Whether the run that disrupted a node has ended, and the last probe of the nodes shows all its changes.
    fn is_end_observed(&self, disrupted: &DisruptedNode) -> bool {
        let probed_at = self.last_kubernetes_observation().map(|seen| seen.began);
        let may_look_ready = disrupted.was_switched_off && disrupted.was_ready;
        let delay = if may_look_ready { STALE_READINESS_MAX } else { WATCH_DELAY_MAX };
        self.state.runs.get(&disrupted.run).is_none_or(|run| {
            run.finished.as_ref().is_some_and(|(.., at)| Some(at.after(delay)) <= probed_at)
        })
    }

    /// Whether a node that quorate disrupted is back in service, or gone. `state` is the node as it is now.
    fn is_released(&self, disrupted: &DisruptedNode, state: Option<&NodeState>) -> bool {
        let Some(state) = state.filter(|state| state.node.uid == disrupted.uid) else {
            return true;
        };
        self.is_end_observed(disrupted)
            && !state.node.cordoned
            && !state.node.deleting
            && !state.node.taints.iter().any(|taint| disrupted.taints.contains(&*taint.key))
            && (state.verdict == NodeVerdict::Ready || !disrupted.was_ready)
    }
}

impl CellDraft {
    /// Why the run must request approval before it disrupts its nodes. Trips the circuit breaker if that is the reason.
    pub(in crate::cell) fn reason_to_ask_for_disruption(&mut self, run: &Run) -> Option<String> {
        if let DisruptionObjection::Budget(shortage) =
            self.cell.disruption_objection(run, self.now)?
        {
            return Some(shortage.to_string());
        }
        if self.cell.state.disruptions.breaker.is_none() {
            let limit = self.cell.hourly_disruption_limit();
            self.apply_record(Record::DisruptionChanged(DisruptionEvent::BreakerTripped { limit }));
        }
        self.cell.state.disruptions.breaker.as_ref().map(describe_trip)
    }

    /// Counts the node of a disruptive call against the budget.
    pub(in crate::cell) fn record_disruption(&mut self, run: &Run, call: &Call) {
        let named = call.text("node").and_then(|name| run.plan.nodes.get_key_value(name));
        let of_host = || {
            let (name, state) = self.cell.machines().node_of(call.text("host")?)?;
            run.plan.scope.disrupts.contains(name).then_some((name, &state.node.uid))
        };
        let Some((node, uid)) = named.or_else(of_host) else { return };
        let recorded = self.cell.state.disruptions.nodes.get(node).filter(|one| one.uid == *uid);
        let mut disruption = recorded.cloned().unwrap_or_else(|| {
            let (zone, was_ready) = BudgetUsage::new(&self.cell, self.now).placement(node);
            DisruptedNode {
                run: run.id,
                uid: uid.clone(),
                host: self.cell.node(node.as_str()).and_then(|state| state.host.clone()),
                zone: zone.cloned(),
                was_ready,
                was_switched_off: false,
                taints: BTreeSet::new(),
            }
        });
        disruption.run = run.id;
        let spec = self.cell.setup.catalogue.get(call.action.as_str());
        disruption.was_switched_off |= spec.is_some_and(|spec| spec.role == Some(Role::PowerOff));
        disruption.taints.extend(call.text("key").map(str::to_owned));
        if recorded != Some(&disruption) {
            let (node, approved) = (node.clone(), run.approval.is_some());
            let event = DisruptionEvent::NodeDisrupted { node, disruption, approved };
            self.apply_record(Record::DisruptionChanged(event));
        }
    }

    /// Frees the budget of the nodes that the last probe shows as restored or deleted.
    pub(in crate::cell) fn release_restored_nodes(&mut self) {
        let Some(seen) = self.cell.last_kubernetes_observation() else { return };
        let Some(nodes) = seen.nodes.as_ref().filter(|nodes| nodes.read_error.is_none()) else {
            return;
        };
        let disrupted = self.cell.state.disruptions.nodes.iter();
        let released =
            disrupted.filter(|(name, one)| self.cell.is_released(one, nodes.nodes.get(*name)));
        for node in released.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.apply_record(Record::DisruptionChanged(DisruptionEvent::NodeReleased { node }));
        }
    }
}
