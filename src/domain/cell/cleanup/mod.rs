//! Work that outlasts a run: retention, leftover changes and follow-up checks.

mod backups;
pub(super) mod follow_ups;
pub(super) mod leftovers;
mod marks;
mod retention;
mod return_to_service;

use super::CellDraft;

/// Cleans up after runs, and checks their results later.
pub(super) struct RunCleaner<'d> {
    pub(super) draft: &'d mut CellDraft,
}
