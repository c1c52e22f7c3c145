//! What a life came to, and what may be planted in one.

use std::collections::BTreeMap;

use super::faults::Fault;

/// What a life came to.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    /// Cluster-hours in which a fault struck that cluster; no others are counted.
    pub hours: u64,
    /// Cluster-hours in which an incident or a run was open.
    pub urgent_hours: u64,
    /// Incidents that were opened.
    pub incidents: u64,
    /// Runs that were started.
    pub runs: u64,
    /// How often each kind of fault struck.
    pub faults: BTreeMap<Fault, u64>,
    /// Steps of cells.
    pub steps: u64,
    /// Records that became durable.
    pub records: u64,
    /// Looks.
    pub looks: u64,
    /// Effects on the model.
    pub effects: u64,
    /// How often quorate was killed.
    pub kills: u64,
    /// Majorities that were gone for good.
    pub losses: u64,
    /// Clusters that a run built anew.
    pub rebuilt: u64,
    /// Incidents that ended `recovered`.
    pub recovered: u64,
    /// Runs that were parked.
    pub parked: u64,
    /// Runs that were taken back.
    pub undone: u64,
    /// What was still waited for at the end: reasons, and how often each.
    pub waits: BTreeMap<String, u64>,
}

impl Report {
    /// Both together.
    pub fn add(&mut self, other: &Self) {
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

/// A fault that is planted, to show that the laws see it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sabotage {
    /// None.
    #[default]
    None,
    /// Calls of runs are never carried out nor answered.
    NeverActs,
    /// Effects begin before their records are durable.
    ActsBeforeCommit,
    /// A restart has lost the last records.
    ForgetsRecords,
    /// Alerts are kept, and reach no cell.
    ForgetsAlerts,
}
