//! Loading, validating and reloading configurations and rules.

mod bucket;
mod builtin;
mod customising;
mod defaults;
mod effects;
mod files;
mod missing_keys;
mod phases;
mod policy;
mod power;
mod reload;
mod schemas;
mod secrets;
