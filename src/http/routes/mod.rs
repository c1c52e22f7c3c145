//! The request handlers. The router is in the crate root.

pub(crate) mod alert_names;
pub(crate) mod audit;
pub(crate) mod commands;
pub(crate) mod doctor;
pub(crate) mod health;
pub(crate) mod lists;
pub(crate) mod me;
pub(crate) mod payload;
pub(crate) mod plans;
pub mod reload;
pub(crate) mod stream;
pub(crate) mod webhook;
pub(crate) mod why;
