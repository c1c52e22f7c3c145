//! The etcd client, probes and actions.

pub mod actions;
pub(crate) mod bucket;
pub(crate) mod built;
pub(crate) mod claims;
pub(crate) mod client;
pub(crate) mod discovery;
pub(crate) mod preflight;
pub(crate) mod probe;
pub mod snapshot;
