//! Commits records, replays them at startup, and compacts and expires the journal.

mod compact;
mod history;
pub mod journal;
pub(crate) mod recover;
mod retention;
pub(crate) mod uncertain_commit;
