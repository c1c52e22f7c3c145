//! Installing, reloading and upgrading quorate.

pub(crate) mod helm;
mod inbound_agents;
mod listener;
mod manifests;
mod package;
mod reload;
mod upgrades;
