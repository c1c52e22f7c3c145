//! A member's files: its data directory, WAL, copies, claim and lock.

pub(crate) mod claim;
pub(crate) mod cleanup;
pub(crate) mod copy;
pub(crate) mod data;
pub(crate) mod database;
pub(crate) mod files;
pub(crate) mod lock;
pub(crate) mod mounts;
pub(crate) mod paths;
pub(crate) mod v2_keys;
mod volumes;
pub(crate) mod wal;
pub(crate) mod wal_tail;
mod walpb;
