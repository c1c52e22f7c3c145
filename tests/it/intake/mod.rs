//! Receiving alerts.

mod senders;
pub(crate) mod webhook;
