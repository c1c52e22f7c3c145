//! The validity period of a certificate that a cluster depends on.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::time::Time;

/// How long a certificate is valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// Whose it is, for people: `the client port of m1`.
    pub whose: String,
    /// From when.
    pub from: Time,
    /// Until when.
    pub until: Time,
}

impl Certificate {
    /// Whether it should have been renewed by now: two weeks before its end, and one that lives for
    /// days only in its last tenth.
    pub fn is_due(&self, now: Time) -> bool {
        let life = self.until.since(self.from);
        now.after((life / 10).min(RENEWED_BEFORE)) >= self.until
    }
}

/// Whoever renews certificates does so earlier; time enough for a person who never did.
const RENEWED_BEFORE: Duration = Duration::from_hours(14 * 24);
