//! Pages and cards about alerts, incidents and losses.

pub(super) mod alert_details;
pub(super) mod alerts;
pub(super) mod diagnostics;
pub(super) mod incident;
pub(super) mod losses;
pub(super) mod outages;
pub(super) mod timeline;
