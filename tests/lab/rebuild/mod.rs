//! Rebuilds after a lost quorum.

pub(crate) mod abandoned;
mod alarms;
mod approval;
mod backup_age;
mod backup_retention;
mod backups;
pub(crate) mod bucket;
mod builtin;
mod clients_ahead;
pub(crate) mod etcd_auth;
pub(crate) mod failures;
mod forced;
pub(crate) mod losses;
mod lost_majority;
mod other_losses;
mod prepared;
mod report;
pub(crate) mod roll_back;
pub(crate) mod server_backups;
mod snapshot_files;
mod starts;
mod survivors;
mod unsettled_version;
