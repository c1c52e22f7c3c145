//! Rebuilds after a lost quorum.

pub(crate) mod abandoned;
mod alarms;
mod approval;
pub(crate) mod early_refusal;
mod end_to_end;
mod in_doubt;
mod other_servers;
mod retention;
mod roll_back_to_backup;
mod rollback;
mod starts;
pub(crate) mod total_loss;
pub(crate) mod uncertain_members;
mod unreachable_hosts;
