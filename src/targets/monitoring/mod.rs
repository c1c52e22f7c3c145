//! Clients for Prometheus, Alertmanager and notification channels.

pub(crate) mod alert_rules;
pub(crate) mod alertmanager;
pub mod history;
pub mod notice;
pub mod notify;
pub(crate) mod prometheus;
pub(crate) mod query;
mod query_api;
pub mod slack;
