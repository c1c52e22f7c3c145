//! etcd: its API, looks at its members, and the actions of the catalogue that are about it.

pub mod actions;
pub(crate) mod around;
pub(crate) mod backups;
pub(crate) mod built;
pub(crate) mod capable;
mod channel;
pub mod choose;
pub(crate) mod claims;
pub(crate) mod client;
mod control;
pub(crate) mod examine;
mod kept;
pub(crate) mod metrics;
pub(crate) mod names;
pub(crate) mod pages;
pub(crate) mod probe;
pub(crate) mod scratch;
mod scratch_tls;
pub(crate) mod silences;
pub(crate) mod tool;
pub(crate) mod user;
pub(crate) mod voice;
mod voters;
