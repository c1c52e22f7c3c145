//! Repairs on each platform that runs etcd, such as systemd, static pods and k3s, and over each way to reach a host.

mod actions;
pub(crate) mod agents;
mod certificates;
mod distributions;
pub(crate) mod endpoints;
mod environments;
mod k3s;
mod scripts;
mod ssh;
mod ssh_settings;
pub(crate) mod stateful_sets;
pub(crate) mod static_pods;
mod systemd;
