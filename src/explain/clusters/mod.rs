//! Views of clusters and their parts.

pub(super) mod backups;
pub(super) mod cluster;
pub(super) mod doctor;
pub(super) mod health;
pub(super) mod nodes;
pub(super) mod policy;
pub(super) mod power;
pub(super) mod problems;
