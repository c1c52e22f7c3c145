//! Rules for recovering a cluster: data loss, approvals, claims and start order.

pub mod claim;
pub mod cutoff_detection;
pub mod digest;
pub mod election;
pub mod loss;
pub mod manual;
pub(crate) mod new_history;
pub(crate) mod total_loss;
pub mod write_cutoff;
