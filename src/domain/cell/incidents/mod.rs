//! Opens incidents from alerts, decides what to do about them and dispatches runs.

mod alerts;
mod attempts;
pub(super) mod decide;
mod denials;
mod diagnostics;
mod lifecycle;
mod observations;
mod open_requests;
pub(super) mod outages;
mod parked_runs;
pub(super) mod preemption;
pub(super) mod quarantine;
mod schedule;
pub(super) mod subject;

use super::CellDraft;

/// Opens, confirms and closes incidents, and dispatches their runs.
pub(super) struct IncidentHandler<'d> {
    pub(super) draft: &'d mut CellDraft,
}
