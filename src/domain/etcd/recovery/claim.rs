//! The claim with which a run reserves a cluster while it repairs it. It is a file beside the members' data, or a
//! Kubernetes Lease for a `StatefulSet`.
//!
//! Other quorate servers, which do not share this server's journal, find the claim and leave the cluster alone. It
//! expires after an hour without renewal, so a lost server cannot reserve a cluster for ever.

use std::{fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::base::{
    id::RunId,
    text,
    time::{Time, format_duration},
};

/// How long a claim lasts without renewal. This leaves time to fix a server that failed during a repair.
const CLAIM_TTL: Duration = Duration::from_hours(1);
/// How often a waiting run renews its claim.
const RENEWAL_INTERVAL: Duration = Duration::from_mins(5);

/// A run's claim on a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The run.
    pub run: RunId,
    /// The server that owns the run, for display: `quorate on db1 (process 4242)`.
    pub by: String,
    /// When the claim was placed.
    pub since: Time,
    /// The time since the last renewal. The host that stores the claim measures it, because the servers' clocks may
    /// differ.
    #[serde(rename = "silent", default)]
    pub since_renewal: Duration,
}

impl Claim {
    /// Whether the claim has not expired.
    pub fn is_in_force(&self) -> bool {
        self.since_renewal < CLAIM_TTL
    }

    /// Whether the claim is due for renewal.
    pub fn is_due(&self) -> bool {
        self.since_renewal >= RENEWAL_INTERVAL
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { run, by, since, .. } = self;
        write!(
            f,
            "{by} has been working on this cluster in {} since {}. This server makes no changes until that run ends \
             or has not renewed its claim for {}.",
            run.short(),
            text::time(*since),
            format_duration(CLAIM_TTL)
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Covers requirement E21 (tests/README.md).
    #[test]
    fn claim_expires_without_renewal() {
        let silent = |minutes| {
            let (run, silent) = (RunId(uuid::Uuid::nil()), Duration::from_mins(minutes));
            Claim { run, by: "x".into(), since: Time(0), since_renewal: silent }
        };
        assert!(silent(59).is_in_force() && !silent(60).is_in_force());
        assert!(!silent(4).is_due() && silent(5).is_due());
    }
}
