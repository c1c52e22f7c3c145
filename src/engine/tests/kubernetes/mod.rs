//! Repairs of nodes, API servers and the pod network.

mod api_servers;
mod certificates;
mod concurrent_changes;
mod known_failures;
mod marks;
mod network;
pub(crate) mod node_runs;
mod nodes;
mod notices;
mod resources;
