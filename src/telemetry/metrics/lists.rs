//! The fixed sets of label values.
//!
//! They are listed here so that every series can exist from startup. The corresponding enums are defined elsewhere.

pub use quorate_domain::rules::vocabulary::RUN_STATES;

/// The kinds of webhook sender.
pub const WEBHOOK_SOURCES: &[&str] = &["alertmanager", "grafana", "prometheus"];
/// The HTTP status codes of webhook responses. Any other code is counted as `other`.
pub const WEBHOOK_STATUS_CODES: &[(u16, &str)] = &[
    (200, "200"),
    (400, "400"),
    (401, "401"),
    (403, "403"),
    (404, "404"),
    (413, "413"),
    (422, "422"),
    (503, "503"),
];
/// Alert statuses.
pub const ALERT_STATUSES: &[&str] = &["firing", "resolved"];
/// Phases of an open incident.
pub const INCIDENT_PHASES: &[&str] = &["pending", "confirmed", "repairing", "quarantine"];

/// How attempts end.
pub const ATTEMPT_OUTCOMES: &[&str] = &["succeeded", "failed", "undone", "cancelled", "parked"];
/// The reasons for delaying a repair that count as a backoff skip.
pub const BACKOFFS: &[&str] = &["cooldown", "tolerance", "backoff"];
/// The verdicts for etcd and for the API servers.
pub const VERDICTS: &[(&str, &[&str])] = &[
    ("etcd", &["forming", "single", "healthy", "degraded", "leaderless_alive", "lost", "unknown"]),
    ("api", &["up", "degraded", "down", "unknown"]),
];
/// Verdicts on a node.
pub const NODE_VERDICTS: &[&str] = &["ready", "not_ready", "unreachable", "excluded", "unknown"];
/// The label values for the lower and the upper bound on the revisions that a repair may have lost.
pub const LOSS_BOUNDS: &[&str] = &["lower", "upper"];
/// The kinds of follow-up check that continue after a run. `proof` compares the members' data again, `zombies` watches
/// for old members that return, and `marks` tracks what a run had to leave on Kubernetes objects.
pub const FOLLOW_UP_KINDS: &[&str] = &["proof", "zombies", "marks"];
/// How a rollback step ends.
pub const UNDO_OUTCOMES: &[&str] = &["undone", "undo_failed"];
