//! Actions that apply manifests, and restart or roll back workloads.

pub(super) mod apply;
mod manifest;
pub(super) mod rollout;
pub(crate) mod undo;
pub(super) mod workload;
