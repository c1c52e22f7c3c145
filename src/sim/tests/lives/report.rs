//! The statistics of a simulation, and the deliberate bugs that test its invariants.

use std::collections::BTreeMap;

use super::faults::Fault;

/// The statistics of one or more simulations.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Report {
    /// Cluster-hours in which a fault occurred in that cluster.
    pub hours: u64,
    /// Cluster-hours in which an incident or a run was open.
    pub urgent_hours: u64,
    /// Incidents that were opened.
    pub incidents: u64,
    /// Runs that were started.
    pub runs: u64,
    /// How often each kind of fault occurred.
    pub faults: BTreeMap<Fault, u64>,
    /// Steps of cells.
    pub steps: u64,
    /// Records that became durable.
    pub records: u64,
    /// Cluster probes that were started.
    pub looks: u64,
    /// Actions that succeeded on the model.
    pub effects: u64,
    /// How often quorate was killed.
    pub kills: u64,
    /// Majorities that were permanently lost.
    pub losses: u64,
    /// Runs that succeeded after passing their point of no return.
    pub rebuilt: u64,
    /// Incidents that ended `recovered`.
    pub recovered: u64,
    /// Runs that were parked.
    pub parked: u64,
    /// Runs that were rolled back.
    pub undone: u64,
    /// The incidents that were still open at the end, counted by the reason that they wait.
    pub waits: BTreeMap<String, u64>,
}

impl Report {
    /// Adds another report's counts to this one.
    pub(crate) fn add(&mut self, other: &Self) {
        for (mine, theirs) in [
            (&mut self.hours, other.hours),
            (&mut self.urgent_hours, other.urgent_hours),
            (&mut self.incidents, other.incidents),
            (&mut self.runs, other.runs),
            (&mut self.steps, other.steps),
            (&mut self.records, other.records),
            (&mut self.looks, other.looks),
            (&mut self.effects, other.effects),
            (&mut self.kills, other.kills),
            (&mut self.losses, other.losses),
            (&mut self.rebuilt, other.rebuilt),
            (&mut self.recovered, other.recovered),
            (&mut self.parked, other.parked),
            (&mut self.undone, other.undone),
        ] {
            *mine += theirs;
        }
        for (fault, count) in &other.faults {
            *self.faults.entry(*fault).or_default() += count;
        }
        for (reason, count) in &other.waits {
            *self.waits.entry(reason.clone()).or_default() += count;
        }
    }
}

/// A deliberate engine bug, used to show that the invariants detect it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum InjectedEngineBug {
    /// No bug.
    #[default]
    None,
    /// The engine never performs an action, so the action's result never arrives.
    NeverActs,
    /// Effects begin before their records are durable.
    ActsBeforeCommit,
    /// Each restart loses the last record of every journal.
    ForgetsRecords,
    /// Alerts are stored, but never reach a cell.
    ForgetsAlerts,
}
