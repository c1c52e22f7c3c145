//! etcd: its API, looks at its members, and the actions of the catalogue that are about it.

pub mod actions;
pub(crate) mod bucket;
pub(crate) mod built;
pub(crate) mod claims;
pub(crate) mod client;
pub(crate) mod preflight;
pub(crate) mod probe;
pub mod snapshot;
