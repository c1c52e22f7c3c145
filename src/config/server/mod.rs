//! Reads the sections that configure the server itself.

pub(super) mod api;
pub(super) mod listener;
pub(super) mod notify;
pub(super) mod postgres;
pub(super) mod root;
mod slack;
