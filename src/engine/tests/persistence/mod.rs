//! The journal: durability, format and snapshots.

mod commit_outcomes;
mod durability;
mod record_format;
mod snapshots;
