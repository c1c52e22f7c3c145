//! The results of probing an etcd cluster, and the stored state from when it last had a quorum.

mod added_voters;
pub mod checkpoint;
pub mod continuity;
pub mod doubt;
pub mod evidence;
pub mod exit;
pub mod host_report;
pub(crate) mod isolation;
pub mod observation;
mod permanence;
mod promotion;
pub mod quorum_reads;
pub mod reading;
pub(crate) mod scrape_age;
pub(crate) mod source_config;
pub mod source_history;
pub mod source_trust;
