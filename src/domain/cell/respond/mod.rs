//! Opens incidents from alerts, decides what to do about them and dispatches runs.

mod alerts;
mod attempts;
pub(super) mod decide;
mod denials;
mod diagnostics;
pub mod fault;
mod lifecycle;
mod observations;
mod open_requests;
pub(super) mod outages;
mod own_alerts;
mod parked_runs;
pub(super) mod preemption;
pub(super) mod quarantine;
mod schedule;
pub(super) mod subject;
pub(super) mod variables;

use super::CellDraft;

/// Opens, confirms and closes incidents, and dispatches their runs.
pub(super) struct IncidentHandler<'d> {
    pub(super) draft: &'d mut CellDraft,
}
