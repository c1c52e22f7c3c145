//! Real Prometheus and Alertmanager servers, and notification channels.

mod coverage;
mod deployments;
pub(crate) mod history;
mod inhibition;
mod notices;
pub(crate) mod notifications;
pub(crate) mod own_alerts;
mod pipeline;
mod probe_triggers;
mod victoria_metrics;
