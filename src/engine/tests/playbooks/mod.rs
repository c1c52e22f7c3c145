//! Custom playbooks and manual runs.

mod capabilities;
mod compatibility;
mod continue_on_error;
mod expression_types;
mod incidental;
pub(crate) mod manual_runs;
mod preemption;
mod replies;
mod scripts;
mod survivor_backup;
mod unknown_arguments;
mod until;
