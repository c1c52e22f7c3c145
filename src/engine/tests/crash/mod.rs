//! Kills, stalls and shutdowns.

mod empty_store;
mod interruptions;
mod isolation;
mod shutdown;
mod stale_runs;
pub(crate) mod termination;
