//! Reads, compares, keeps and restores copies of a member's data.

pub(crate) mod backups;
pub mod choose;
pub(super) mod etcdutl;
pub mod moved;
pub(super) mod retention;
pub(super) mod scratch;
pub(super) mod scratch_tls;
pub(super) mod space;
pub(crate) mod transfer;
