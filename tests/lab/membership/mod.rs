//! Repairs of single members while the cluster has a quorum.

mod automatic_actions;
mod degraded;
mod disks;
mod joins;
mod moved;
pub(crate) mod replacement;
mod stale_data;
