//! Views of runs, plans and approval requests.

pub(super) mod ask;
pub(super) mod change;
pub(super) mod commands;
pub(super) mod facts;
pub(super) mod kept;
pub(super) mod phases;
pub(super) mod plan;
pub(super) mod progress;
pub mod queue;
pub(super) mod requests;
pub(super) mod run;
pub(super) mod run_steps;
