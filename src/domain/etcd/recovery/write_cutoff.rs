//! The stored record of when a cluster stopped accepting writes.

use serde::{Deserialize, Serialize};

use crate::base::{id::MemberName, small::SmallMap, time::Time};

/// What shows that no majority of the voters could write any more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ended {
    /// The last write was made before.
    pub at: Time,
    /// The voters that could not write then: dead, or without a leader by their own word.
    pub closed: Vec<MemberName>,
    /// Whether so many of them have lost their data that no majority can ever write again.
    pub is_final: bool,
    /// The highest revision that was told by then: where it grows, somebody wrote since.
    pub revision: i64,
    /// How often each voter had seen a leader elected: where one has seen another since, there was a majority.
    #[serde(default)]
    pub elections: SmallMap<MemberName, i64>,
    /// When such an election was noticed: no end is earlier.
    #[serde(default)]
    pub elected: Option<Time>,
}

/// For how long quorate was down, only the wall clock tells; and not where its own clock was ahead of that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// Whether its own was ahead at the last look.
    pub is_ahead: bool,
    /// The last start, or leap of the wall clock, before which any time may have passed.
    pub gap: Option<Time>,
}

impl Timing {
    /// Whether all that has passed since then was counted.
    pub fn is_measured(self, since: Time) -> bool {
        self.gap.is_none_or(|gap| gap < since)
    }
}
