//! Loading, validating and reloading configurations and rules.

mod builtin;
mod files;
mod missing_keys;
mod reload;
mod schemas;
