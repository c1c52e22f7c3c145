//! The properties that the simulation checks after every step.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::cell;
use crate::harness::EngineHarness;
use quorate_domain::{
    base::{
        id::{NodeName, RunId},
        time::Time,
    },
    cell::Cell,
    run::{
        scope::Lock,
        state::{Run, StepRun},
    },
};

/// The simulated cluster's `disruption_budget.nodes`.
pub(super) const DISRUPTED_NODES_MAX: usize = 2;
/// The simulated cluster's `disruption_budget.per_hour`.
pub(super) const HOURLY_NODES_MAX: usize = 3;
/// The `concurrency` of each response that repairs several subjects at once.
const CONCURRENCY: [(&str, usize); 3] = [("node-not-ready", 2), ("worn-node", 3), ("disk", 2)];
/// The circuit breaker's hour, less the time by which a cordon may be seen late.
const HOUR: Duration = Duration::from_secs(3595);

/// Checks the properties, and remembers what they compare between steps.
#[derive(Default)]
pub(super) struct PropertyChecker {
    /// The runs that held their locks at the last step.
    holders: BTreeSet<RunId>,
    /// The model's cordons at the last step.
    cordons: Vec<(NodeName, RunId)>,
    /// When each node was last cordoned without approval, since the last reset of the circuit breaker.
    unapproved: BTreeMap<NodeName, Time>,
}

impl PropertyChecker {
    pub(super) fn check(&mut self, bed: &EngineHarness) {
        let cell = cell(bed);
        let holders: Vec<&Run> =
            cell.state.open_runs().filter(|run| cell.holds_locks(run)).collect();
        check_locks(&cell, &holders);
        self.check_concurrency(&cell, &holders);
        self.check_disruptions(&cell, bed);
        check_shared_pause(&cell, bed);
    }

    pub(super) fn record_breaker_reset(&mut self) {
        self.unapproved.clear();
    }

    /// A run is admitted only while its response is below its limit.
    fn check_concurrency(&mut self, cell: &Cell, holders: &[&Run]) {
        for (response, limit) in CONCURRENCY {
            let working: Vec<RunId> = holders
                .iter()
                .filter(|run| !run.waits_for_operator() && response_of(cell, run) == Some(response))
                .map(|run| run.id)
                .collect();
            let has_admitted = working.iter().any(|run| !self.holders.contains(run));
            assert!(!has_admitted || working.len() <= limit, "{response} works on {working:?}");
        }
        self.holders = holders.iter().map(|run| run.id).collect();
    }

    /// A cordon without approval exceeds neither the budget nor the hourly limit, judged by the model's own cordons.
    fn check_disruptions(&mut self, cell: &Cell, bed: &EngineHarness) {
        let (cordons, now) = (bed.target.cordons_by_runs(), bed.now());
        let (approved, unapproved): (Vec<_>, Vec<_>) = cordons
            .iter()
            .filter(|cordon| !self.cordons.contains(cordon))
            .partition(|(_, run)| cell.state.runs.get(run).unwrap().approval.is_some());
        // An approved cordon of the same step may have come second.
        let counted = cordons.len() - approved.len();
        assert!(
            unapproved.is_empty() || counted <= DISRUPTED_NODES_MAX,
            "over budget: {cordons:?}"
        );
        self.unapproved.retain(|_, at| now.since(*at) < HOUR);
        self.unapproved.extend(unapproved.iter().map(|(node, _)| (node.clone(), now)));
        assert!(
            self.unapproved.len() <= HOURLY_NODES_MAX,
            "over the hourly limit: {:?}",
            self.unapproved
        );
        self.cordons = cordons;
    }
}

/// The response of a run's incident, or the one whose guards a manual run follows.
pub(super) fn response_of<'c>(cell: &'c Cell, run: &'c Run) -> Option<&'c str> {
    let response = match run.incident {
        Some(id) => &cell.state.incidents.get(&id)?.subject.response,
        None => run.plan.manual_or_scheduled.as_ref()?.response.as_ref()?,
    };
    Some(response.as_str())
}

/// No two runs hold one lock. Only a quorum repair may hold the cluster while older runs off the control plane end.
fn check_locks(cell: &Cell, holders: &[&Run]) {
    let preempts = |repair: &Run, other: &Run| {
        response_of(cell, repair) == Some("etcd-quorum-lost")
            && !other.plan.scope.locks.contains(&Lock::ControlPlane)
            && other.started_at <= repair.started_at
    };
    for (nth, &one) in holders.iter().enumerate() {
        for &other in &holders[..nth] {
            let (own, theirs) = (&one.plan.scope.locks, &other.plan.scope.locks);
            let overlap = !own.is_disjoint(theirs)
                || (own.contains(&Lock::Cluster) && !theirs.is_empty())
                || (theirs.contains(&Lock::Cluster) && !own.is_empty());
            assert!(
                !overlap || preempts(one, other) || preempts(other, one),
                "{} holds {own:?} while {} holds {theirs:?}",
                one.id,
                other.id
            );
        }
    }
}

/// A run keeps its share of the pause until its cleanup begins, and no run that succeeded still has one.
fn check_shared_pause(cell: &Cell, bed: &EngineHarness) {
    let sharing = bed.target.shared_pause_holders();
    for run in cell.state.open_runs() {
        let has_paused = run.step("healers").and_then(StepRun::output).is_some();
        let needs_pause = has_paused && run.cleanup_entries.is_empty();
        assert!(!needs_pause || sharing.contains(&run.id), "the pause of {} ended early", run.id);
    }
    for run in sharing.iter().filter_map(|id| cell.state.runs.get(id)) {
        assert_ne!(run.state(), "succeeded", "{} left its pause behind", run.id);
    }
}
