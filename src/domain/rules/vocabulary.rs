//! The enum values of the rule language, and the variables that each kind of expression may use.

use strum::VariantNames;

use super::{
    bindings::VARIABLES,
    expr::{Schema, Type},
};
use crate::etcd::probe::evidence::{DataState, Permanence};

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
pub const PERMANENCE_KINDS: &[&str] = Permanence::VARIANTS;
/// The states of a member's data directory.
pub const DATA_STATES: &[&str] = DataState::VARIANTS;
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
    let (signals, subject) = (Vec::from_iter(signals), Vec::from_iter(subject));
    let schema = with_variables(Schema::default(), &["cluster", "ledger"], &[]);
    with_variables(with_variables(schema, &["subject"], &subject), &["signals"], &signals)
}

/// The variables of a response's other expressions, which include the probe results.
pub fn response_schema<'a>(
    signals: impl IntoIterator<Item = &'a str>,
    subject: impl IntoIterator<Item = &'a str>,
) -> Schema {
    let schema = with_variables(trigger_schema(signals, subject), &PROBE_VARIABLES, &[]);
    with_variables(schema, &["away", "removed_members", "damaged_members"], &[])
}

/// The variables of a playbook before its first step. `params` is the record type of its parameters.
pub fn playbook_schema(params: Type) -> Schema {
    let schema = with_variables(Schema::default().with("params", params), &PROBE_VARIABLES, &[]);
    with_variables(schema, &["cluster", "run", ALERT_VARIABLE, "steps"], &[])
}

/// Adds these variables to a schema. `field_names` are the fields of one whose field names come from a rule file.
pub(super) fn with_variables(
    mut schema: Schema,
    variables: &[&str],
    field_names: &[&str],
) -> Schema {
    let chosen = VARIABLES.iter().filter(|variable| variables.contains(&variable.name));
    schema.bindings.extend(chosen.map(|it| (it.name.into(), it.shape.to_type(field_names))));
    schema
}
