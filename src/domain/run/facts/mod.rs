//! Facts that follow from a run's plan and records.

mod attestation;
mod held;
mod promoted;
pub(crate) mod transcript;
