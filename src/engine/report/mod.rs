//! Turns committed records and current state into logs, metrics, events and notices.

pub mod feed;
pub(crate) mod logs;
pub(crate) mod notices;
mod scrape;
pub mod transfers;
