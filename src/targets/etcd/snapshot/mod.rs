//! Reads, compares, keeps and restores copies of a member's data.

pub(crate) mod backups;
pub(super) mod checksum;
pub mod choose;
pub mod encoding;
pub(super) mod etcdutl;
pub(crate) mod file;
pub(crate) mod listing;
pub mod moved;
pub(super) mod retention;
pub(super) mod scratch;
pub(super) mod scratch_tls;
pub(super) mod space;
pub(crate) mod transfer;
