//! Kills, restarts and power cuts during a repair.

mod child_processes;
mod durability;
mod host_outages;
mod overtaken_runs;
mod power_loss;
mod random_kills;
pub(crate) mod restart;
mod step_boundaries;
mod stopped_cell;
