//! The ways in which etcd is run and its hosts are reached.

mod actions;
pub(crate) mod agents;
mod environments;
mod k3s;
mod scripts;
mod ssh;
pub(crate) mod stateful_sets;
pub(crate) mod static_pods;
mod systemd;
