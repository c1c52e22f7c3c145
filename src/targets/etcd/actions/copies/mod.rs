//! Actions that take, keep and test snapshots and backups.

pub(super) mod backup;
pub(super) mod bucket;
pub(super) mod check;
pub(super) mod keep_state;
pub(super) mod list;
pub(super) mod load;
pub(super) mod rehearse;
pub(super) mod save;
pub(super) mod scratch;
pub(super) mod snapshot;
pub(super) mod trial;
