//! A member's host through the local transport: commands, processes, files.
//!
//! Nothing here knows etcd's API or a verdict. Every function that moves or starts something
//! checks its own precondition; none deletes the data that a member has ([`clean`] removes what it had), and
//! SIGKILL gets only a member that hangs, once a repair was approved that does not need it. Services beside members are in [`node`].

pub(crate) mod actions;
pub(crate) mod alone;
pub(super) mod child;
pub(crate) mod claim;
pub(crate) mod clean;
pub(crate) mod clients;
pub(crate) mod copy;
pub(crate) mod data;
pub(crate) mod files;
pub(crate) mod force;
mod hang_up;
pub(crate) mod lock;
mod manifests;
pub(crate) mod mounts;
pub(crate) mod node;
pub(crate) mod places;
pub(crate) mod port;
pub(crate) mod process;
pub(crate) mod questions;
pub mod remote;
pub(crate) mod run;
mod runtime;
pub(crate) mod service;
pub(crate) mod store;
mod tail;
mod told;
mod volumes;
pub(crate) mod wal;
mod walpb;
