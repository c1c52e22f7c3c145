//! Repairs of nodes, API servers and the pod network on a real control plane.

mod api_servers;
mod attestation;
pub(crate) mod changes;
mod cloud_nodes;
mod combined_outage;
pub(crate) mod concurrency;
pub(crate) mod controllers;
mod correlation;
mod drain_obstacles;
mod drains;
mod eviction_webhooks;
pub(crate) mod gitops;
pub(crate) mod health_check_limits;
pub(crate) mod health_checks;
mod inside_channels;
mod karpenter;
mod kubeconfigs;
mod kubelets;
pub(crate) mod managed;
pub(crate) mod nodes;
pub(crate) mod rbac;
mod replaced_machines;
pub(crate) mod resources;
