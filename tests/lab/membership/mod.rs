//! Repairs of single members while the cluster has a quorum.

mod added;
mod automatic_actions;
mod corruption;
mod damaged;
mod degraded;
mod disks;
mod joins;
mod moved;
mod removed;
pub(crate) mod replacement;
mod stale_data;
pub(crate) mod stopped;
mod unstarted;
