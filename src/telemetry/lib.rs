//! quorate's logs and metrics.
//!
//! This crate makes no decisions and does not depend on the engine. Events are counted through typed methods. Gauges
//! are computed at scrape time, so they cannot drift from the state that they report.

pub mod log;
pub mod metrics;
