//! Clients for Prometheus, Alertmanager and notification channels.

pub(crate) mod alert_rules;
pub(crate) mod alertmanager;
#[doc(hidden)]
pub mod history;
pub mod notice;
pub mod notify;
pub(crate) mod prometheus;
pub(crate) mod query;
mod query_api;
#[doc(hidden)]
pub mod slack;
