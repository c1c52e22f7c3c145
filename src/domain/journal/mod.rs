//! The journal: its record types, the cluster state that they produce, and snapshots of that state.

pub mod cluster;
pub mod decoder;
pub(crate) mod departures;
pub mod disruptions;
pub mod doubts;
pub mod health;
pub mod health_history;
mod health_index;
pub mod kept;
pub mod legacy_text;
pub mod record;
pub mod routine;
pub mod schema1;
pub mod snapshot;
