//! Work that outlasts a run: retention, leftover changes and follow-up checks.

pub(super) mod follow_ups;
pub(super) mod leftovers;
mod marks;
mod retention;
