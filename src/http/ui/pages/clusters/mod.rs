//! Pages and cards about clusters and their parts.

pub(super) mod backup_list;
pub(super) mod backups;
pub(super) mod cluster;
pub(super) mod doctor;
pub(super) mod health_chart;
pub(super) mod members;
pub(super) mod nodes;
pub(super) mod policy;
pub(super) mod short_names;
