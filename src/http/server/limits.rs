//! Timeouts and size limits that several modules share.

use std::time::Duration;

/// No answer takes longer: Alertmanager's own limit for a flush is 10 s at the least.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(9);

/// The largest body of the API, in bytes: a reason and some parameters.
pub const API_BODY_MAX: usize = 64 << 10;

/// Connections at once: more than the requests that all classes together may have under way, so
/// that there is always one to be had for somebody new. Alertmanagers, Prometheis and people need a
/// dozen.
pub(super) const CONNECTIONS_MAX: usize = 512;
