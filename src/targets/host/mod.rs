//! A member's host through the local transport: commands, processes, files.
//!
//! Nothing here knows etcd's API or a verdict. Every function that moves or starts something
//! checks its own precondition; none deletes the data that a member has ([`storage::cleanup`] removes what it had), and
//! SIGKILL gets only a member that hangs, once a repair was approved that does not need it. Services beside members are in [`node`].

pub(crate) mod actions;
mod connections;
pub(crate) mod node;
pub(crate) mod process;
pub(crate) mod questions;
pub mod remote;
pub(crate) mod service;
pub(crate) mod storage;
