//! Real Prometheus and Alertmanager servers, and notification channels.

mod deployments;
mod notices;
mod notifications;
mod own_alerts;
mod pipeline;
