//! Installing, reloading and upgrading quorate.

mod helm;
mod manifests;
mod package;
mod reload;
mod upgrades;
