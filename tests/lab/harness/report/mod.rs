//! Reads what quorate did, and reports it after the tests.

pub(super) mod activity;
pub(crate) mod store;
pub(super) mod table;
