//! How the process of a member that is down has ended.

use serde::{Deserialize, Serialize};

use crate::base::time::Time;

/// How a member's last process ended, according to its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberExit {
    /// Its supervisor recorded a failure, or is trying to run it.
    Crashed,
    /// Its WAL has not changed since the host booted.
    Rebooted,
    /// It was shut down cleanly.
    Stopped,
    /// No supervisor has a record, and it did not close its WAL. A crash leaves that behind, but so does SIGTERM while
    /// etcd still waits for its first quorum.
    Unclosed {
        /// When the process opened its WAL or last began a new file, by the host's clock.
        opened_at: Time,
    },
}
