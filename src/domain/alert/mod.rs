//! Alert state, and how repeats, resolves and late deliveries change it.
//!
//! This module does not correlate alerts, make decisions or write to disk. An alert is identified by its label set.
//! Senders repeat alerts, disagree on `startsAt`, deliver late or out of order, and may forget an alert. None of this
//! may duplicate an alert or suppress one that is firing.

mod alerts;
mod delivery;
mod fingerprint_index;
mod incoming;
mod known;
pub mod labels;
pub mod links;
mod owner;
mod packed;
mod pattern;
mod room;
mod row;
pub mod silence;
#[cfg(test)]
mod tests;

pub use self::{
    alerts::{AlertUpdate, Alerts},
    delivery::{AlertBatch, ListRequest},
    incoming::{ANNOTATIONS_BYTES_MAX, AlertArrival, Incoming},
    known::Alert,
    owner::OwnerId,
    room::{ALERT_OVERHEAD_BYTES, AlertCounts, AlertLimits, AlertTableFull},
    row::RowError,
};
