//! Generates, records and delays traffic.

pub(super) mod acknowledged;
pub(crate) mod filter;
pub(crate) mod http;
pub(crate) mod https;
pub(super) mod relay;
pub(super) mod slow_link;
pub(super) mod webhook;
pub(super) mod writer;
