//! From alerts to a decision: correlation, grace periods, guards and modes.

mod attestations;
mod cardinality;
mod correlation;
mod grace;
mod guards;
pub(crate) mod maintenance;
mod modes;
pub(crate) mod policy;
mod preflight;
pub(crate) mod problems;
mod schedules;
mod silences;
mod snoozes;
mod withdrawals;
