//! Operator commands: approve, deny, resume, abandon, acknowledge, attest, pause and run.

pub(super) mod attestations;
mod handlers;
mod manual_run;
mod new_history;
mod node_attestation;
mod snooze;
pub mod types;

use super::CellDraft;

/// Executes operator commands.
pub(super) struct CommandHandler<'d> {
    pub(super) draft: &'d mut CellDraft,
}
