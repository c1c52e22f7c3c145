//! Operations on a member's host: services, processes and files. They run in the server or in the host's agent.
//!
//! Every function that moves or starts something checks its own precondition. None deletes a member's current data.
//! SIGKILL is sent only to a hung member, and only after the approval of a repair that does not need that member.

pub(crate) mod actions;
mod connections;
pub(crate) mod detect;
pub(crate) mod identity;
pub(crate) mod image_tools;
pub(crate) mod kubeadm_pki;
pub(crate) mod node;
pub(crate) mod process;
pub(crate) mod questions;
pub mod remote;
pub(crate) mod service;
pub(crate) mod storage;
