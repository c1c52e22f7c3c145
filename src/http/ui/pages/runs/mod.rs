//! Pages and cards about runs and approval requests.

pub(super) mod approval;
pub(super) mod command_list;
pub(super) mod progress;
pub(super) mod queue;
pub(super) mod requests;
pub(super) mod run;
pub(crate) mod run_form;
pub(super) mod run_preview;
