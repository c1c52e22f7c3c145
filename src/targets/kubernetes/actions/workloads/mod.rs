//! Actions that apply manifests and restart workloads.

pub(super) mod apply;
mod manifest;
pub(super) mod rollout;
pub(super) mod workload;
