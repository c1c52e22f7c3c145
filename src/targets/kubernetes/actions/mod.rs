//! The actions of the catalogue that are about nodes and what runs on them, one file per family.
//!
//! Each reads the node anew, from whichever API server answers, and changes it only as it was read.

mod apply;
mod checks;
mod cordon;
mod delete;
mod drain;
mod drain_check;
pub(super) mod gitops;
mod healers;
mod health_checks;
mod hold;
mod joining;
mod kured;
mod lease;
mod machine;
mod machine_check;
mod manifest;
pub(super) mod marks;
mod node_check;
mod pods;
mod rollout;
pub(super) mod subject;
mod taint;
mod upgrade;
mod workload;

pub(super) use self::{kured::stale_lock as stale_kured_lock, machine_check::overdue};
use crate::action::Action;

/// All of them.
pub(crate) fn all() -> Vec<Box<dyn Action>> {
    vec![
        Box::new(cordon::Cordon::new()),
        Box::new(cordon::Uncordon::new()),
        Box::new(taint::Put::new()),
        Box::new(taint::TakeOff::new()),
        Box::new(drain_check::CheckDrain::new()),
        Box::new(drain::Drain::new()),
        Box::new(rollout::Restart::new()),
        Box::new(rollout::Network::new()),
        Box::new(apply::Diff::new()),
        Box::new(apply::Apply::new()),
        Box::new(delete::Delete::new()),
        Box::new(joining::Read::new()),
        Box::new(joining::Forget::new()),
        Box::new(healers::Check::new()),
        Box::new(healers::Pause::new()),
        Box::new(healers::Resume::new()),
        Box::new(health_checks::Pause::new()),
        Box::new(health_checks::Resume::new()),
        Box::new(gitops::Pause::new()),
        Box::new(gitops::Resume::new()),
    ]
}
