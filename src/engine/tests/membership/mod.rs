//! Repairs of single members while the cluster has a quorum.

mod degraded;
mod discovered;
mod moved;
mod parked_runs;
mod pods;
mod removed;
