//! Keeping a rebuild from splitting the cluster.

pub(crate) mod blank_members;
mod concurrent_changes;
mod custom_playbooks;
mod forks;
mod manual_restore;
mod new_history;
mod old_members;
mod other_operators;
mod unresponsive_hosts;
mod unstartable;
