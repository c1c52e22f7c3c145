//! Finds the steps and cleanup entries that can run now.

pub(super) mod forward;
pub(crate) mod lists;
