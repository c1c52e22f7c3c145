//! Work that outlasts a run: retention, leftover changes and follow-up checks.

pub(super) mod follow_ups;
pub(super) mod leftovers;
mod marks;
mod retention;

use super::Draft;

/// Cleans up after runs, and checks their results later.
pub(super) struct Cleaner<'d> {
    pub(super) draft: &'d mut Draft,
}
