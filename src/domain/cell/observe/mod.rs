//! Schedules probes and applies their results to the cell.

mod discovery;
mod divergence;
mod etcd;
mod health;
mod history;
mod hosts;
pub(super) mod instance;
mod losses;
pub(super) mod nodes;
mod pods;
pub(super) mod power;
mod preflight;
pub(super) mod queries;

use super::CellDraft;

/// Schedules probes and applies their results.
pub(super) struct Observer<'d> {
    pub(super) draft: &'d mut CellDraft,
}
