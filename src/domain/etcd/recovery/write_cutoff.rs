//! The stored record of when a cluster stopped accepting writes.

use serde::{Deserialize, Serialize};

use crate::base::{id::MemberName, small::SmallMap, time::Time};

/// The write cutoff: evidence that no majority of the voters could write after a certain time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCutoff {
    /// No write was acknowledged after this time.
    pub at: Time,
    /// The voters that could not write then, because they were down or reported no leader.
    #[serde(rename = "closed")]
    pub non_writing_voters: Vec<MemberName>,
    /// Whether so many of them are permanently lost that no majority can write again.
    pub is_final: bool,
    /// The highest revision reported by then. A higher one later shows further writes.
    pub revision: i64,
    /// Each voter's count of leader changes. An increase shows that a majority existed since.
    #[serde(default)]
    #[serde(rename = "elections")]
    pub leader_changes: SmallMap<MemberName, i64>,
    /// When a voter's count of leader changes was last seen to increase. A majority existed until about then, so `at`
    /// cannot be earlier.
    #[serde(default)]
    #[serde(rename = "elected")]
    pub last_election_seen_at: Option<Time>,
}

/// Tracks periods whose length quorate could not measure. quorate measures its own downtime by the wall clock. That is
/// unreliable if its internal clock was ahead of the wall clock, as it is after the wall clock is set back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservationGaps {
    /// Whether quorate's clock was ahead of the wall clock at the last probe.
    #[serde(rename = "is_ahead")]
    pub is_ahead_of_wall_clock: bool,
    /// The time of the last restart or wall clock jump that followed a period of unknown length.
    #[serde(rename = "gap")]
    pub last_gap_end: Option<Time>,
}

impl ObservationGaps {
    /// Whether all time since `since` was measured.
    pub fn is_measured_since(self, since: Time) -> bool {
        self.last_gap_end.is_none_or(|gap| gap < since)
    }
}
