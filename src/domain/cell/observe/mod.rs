//! Schedules probes and applies their results to the cell.

mod etcd;
mod health;
mod hosts;
pub(super) mod nodes;
mod preflight;
