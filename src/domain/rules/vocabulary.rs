//! The enum values of the rule language, and the variables that each kind of expression may use.
//!
//! This module defines only types. The values come from the verdicts and the engine's bindings, and a field that is
//! missing at run time is an unknown reading.

use std::sync::Arc;

use super::{
    derived,
    expr::{Schema, Type},
};
use crate::inventory::platform::PlatformCapability;

/// Verdicts on quorum.
pub const QUORUM_VERDICTS: &[&str] = &[
    "forming",
    "single",
    "healthy",
    "degraded",
    "leaderless_alive",
    "lost",
    "unknown",
    "not_configured",
];
/// Verdicts on the API servers.
pub const API_VERDICTS: &[&str] = &["up", "degraded", "down", "unknown"];
/// Verdicts on a node.
pub const NODE_VERDICTS: &[&str] = &["ready", "not_ready", "unreachable", "excluded", "unknown"];
/// States of a run.
pub const RUN_STATES: &[&str] = &[
    "planned",
    "awaiting_approval",
    "running",
    "undoing",
    "finalizing",
    "parked",
    "succeeded",
    "failed",
    "cancelled",
];
/// The kinds of proof that a member is permanently lost.
pub const PERMANENCE_KINDS: &[&str] = &["disk_gone", "data_gone", "attested"];
/// The states of a member's data directory.
pub const DATA_STATES: &[&str] = &["present", "empty", "missing"];
/// The values of a cluster's `mode`.
pub const MODES: &[&str] = &["observe", "propose", "auto"];
/// The ways in which etcd members can be deployed.
pub const LAYOUTS: &[&str] = &["hosts", "static_pods", "statefulset", "endpoints"];
/// The named locations for a member's data, as in `etcd.data_out: {to}`.
pub const DATA_LOCATIONS: &[&str] = &["old", "new", "failed", "scratch", "backup"];

/// The names of the built-in variables, which user-defined names must not shadow.
pub const BUILTIN_VARIABLES: &[&str] = &[
    "cluster", "subject", "signals", "etcd", "nodes", "api", "hosts", "run", "params", "steps",
    "self", "ledger", "now", "away",
];

/// The name of the variable for the alert that started a run. Playbooks could use this name before the variable
/// existed, so they may shadow it.
pub(crate) const ALERT_VARIABLE: &str = "alert";

/// The variables that hold probe results.
pub(crate) const PROBE_VARIABLES: [&str; 4] = ["etcd", "hosts", "api", "nodes"];

/// The variables of a response's `when`: the alerts, the inventory entry and the repair history, but no probe results.
pub fn trigger_schema<'a>(
    signals: impl IntoIterator<Item = &'a str>,
    subject: impl IntoIterator<Item = &'a str>,
) -> Schema {
    let signal = Type::record([
        ("firing", Type::Int),
        ("resolved", Type::Int),
        ("age", Type::Duration),
        ("annotations", Type::map(Type::Str)),
        ("labels", Type::map(Type::Str)),
    ]);
    let signals = signals.into_iter().map(|name| (Arc::from(name), signal.clone()));
    let subject = subject.into_iter().map(|name| (Arc::from(name), Type::Str));
    Schema::default()
        .with("cluster", cluster_type())
        .with("subject", Type::record_of(subject))
        .with("signals", Type::record_of(signals))
        .with("ledger", ledger_type())
}

/// The variables of a response's other expressions, which include the probe results.
pub fn response_schema<'a>(
    signals: impl IntoIterator<Item = &'a str>,
    subject: impl IntoIterator<Item = &'a str>,
) -> Schema {
    with_probe_variables(&trigger_schema(signals, subject))
        .with("away", Type::list(Type::Str))
        .with("removed_members", Type::list(Type::Str))
        .with("damaged_members", Type::list(Type::Str))
}

/// The variables of a playbook before its first step. `params` is the record type of its parameters.
pub fn playbook_schema(params: Type) -> Schema {
    with_probe_variables(&Schema::default().with("cluster", cluster_type()))
        .with(
            "run",
            Type::record([
                ("id", Type::Str),
                (
                    "pending_upload",
                    Type::record([("backup", Type::Str), ("members", Type::list(Type::Str))]),
                ),
            ]),
        )
        .with(
            ALERT_VARIABLE,
            Type::record([("labels", Type::map(Type::Str)), ("annotations", Type::map(Type::Str))]),
        )
        .with("params", params)
        .with("steps", Type::record([]))
}

fn with_probe_variables(schema: &Schema) -> Schema {
    schema
        .with("etcd", etcd_type())
        .with("nodes", nodes_type())
        .with("api", api_type())
        .with("hosts", hosts_type())
}

fn cluster_type() -> Type {
    let host =
        Type::record([("address", Type::Str), ("zone", Type::Str), ("control_plane", Type::Bool)]);
    Type::record([
        ("name", Type::Str),
        ("labels", Type::map(Type::Str)),
        ("mode", Type::Word(MODES)),
        ("triggers", Type::list(Type::Word(crate::inventory::Triggers::WORDS))),
        ("has_power", Type::Bool),
        (
            "etcd",
            Type::record([
                ("bucket", Type::Str),
                ("layout", Type::Word(LAYOUTS)),
                ("capabilities", Type::list(Type::Word(PlatformCapability::LABELS))),
            ]),
        ),
        ("hosts", Type::map(host)),
    ])
}

fn ledger_type() -> Type {
    Type::record([
        ("attempts", Type::Int),
        ("last_success", Type::Time),
        ("incident_attempts", Type::Int),
        ("unhealthy_for", Type::Duration),
        ("open_loss", Type::Bool),
    ])
}

fn etcd_type() -> Type {
    let certificates = Type::record([
        ("due", Type::list(Type::Str)),
        ("current", Type::list(Type::Str)),
        ("expired", Type::Bool),
        ("own_expired", Type::Bool),
    ]);
    let fields = etcd_fields().into_iter().chain(derived::etcd_types());
    let probed = [("certificates", certificates), ("leaderless", Type::list(Type::Str))];
    Type::record_of(fields.chain(probed.map(|(name, ty)| (Arc::from(name), ty))))
}

/// The fields of `etcd` that hold readings. The output of `etcd.assess` has them too.
pub fn etcd_fields() -> Vec<(Arc<str>, Type)> {
    let member = Type::record([
        ("id", Type::Str),
        ("host", Type::Str),
        ("alive", Type::Bool),
        ("serving", Type::Bool),
        ("quiet", Type::Bool),
        ("earned", Type::Bool),
        ("leader", Type::Bool),
        ("follows", Type::Bool),
        ("learner", Type::Bool),
        ("started", Type::Bool),
        ("revision", Type::Int),
        ("hash", Type::Int),
        ("size_bytes", Type::Int),
        ("used_bytes", Type::Int),
        ("quota_bytes", Type::Int),
        ("disk_free_bytes", Type::Int),
        ("fsync_ms", Type::Int),
        ("commit_ms", Type::Int),
        ("data", Type::Word(DATA_STATES)),
        ("unmounted", Type::Str),
        ("forces", Type::Str),
        ("taken", Type::Str),
        ("replaced", Type::Str),
        ("may_run", Type::Bool),
        ("closed", Type::Bool),
        ("permanence", Type::Word(PERMANENCE_KINDS)),
        ("held", Type::Bool),
    ]);
    [
        ("verdict", Type::Word(QUORUM_VERDICTS)),
        ("reason", Type::Str),
        ("has_quorum", Type::Bool),
        ("voters", Type::list(Type::Str)),
        ("members", Type::map(member)),
        ("alarms", Type::list(Type::Str)),
        (
            "committed",
            Type::record([("revision", Type::Int), ("index", Type::Int), ("term", Type::Int)]),
        ),
        ("id", Type::Str),
        ("given_up", Type::list(Type::record([("cluster", Type::Str), ("member", Type::Str)]))),
        ("survivor", Type::Str),
        (
            "loss",
            Type::record([("lower", Type::Int), ("upper", Type::Int), ("window", Type::Duration)]),
        ),
    ]
    .map(|(name, ty)| (Arc::from(name), ty))
    .into()
}

fn nodes_type() -> Type {
    let status = Type::Word(&["True", "False", "Unknown"]);
    let condition =
        Type::record([("status", status), ("reason", Type::Str), ("since", Type::Time)]);
    Type::map(Type::record([
        ("conditions", Type::map(condition)),
        ("problems", Type::list(Type::Str)),
        ("remedy", Type::Word(crate::node::conditions::Remedy::LABELS)),
        ("verdict", Type::Word(NODE_VERDICTS)),
        ("ready", Type::Bool),
        ("since", Type::Time),
        ("recovered_at", Type::Time),
        ("runtime_down", Type::Bool),
        ("stuck_pods", Type::list(Type::Str)),
        ("lease_fresh", Type::Bool),
        ("renewed_twice_since", Type::Time),
        ("cordoned", Type::Bool),
        ("zone", Type::Str),
        ("labels", Type::map(Type::Str)),
        ("host", Type::Str),
        ("deleting", Type::Bool),
        ("control_plane", Type::Bool),
    ]))
}

fn api_type() -> Type {
    let server =
        Type::record([("host", Type::Str), ("ready", Type::Bool), ("kept_away", Type::Bool)]);
    Type::record([
        ("verdict", Type::Word(API_VERDICTS)),
        ("servers", Type::list(server)),
        ("not_ready", Type::list(Type::Str)),
    ])
}

fn hosts_type() -> Type {
    let service = Type::record([("running", Type::Bool)]);
    Type::map(Type::record([
        ("reachable", Type::Bool),
        ("service", Type::map(service)),
        ("free_bytes", Type::Int),
        ("power", Type::Word(crate::host::power::PowerState::LABELS)),
        ("keep_off", Type::Bool),
    ]))
}
