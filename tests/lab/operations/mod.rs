//! Installing, reloading and upgrading quorate.

mod manifests;
mod package;
mod reload;
mod upgrades;
