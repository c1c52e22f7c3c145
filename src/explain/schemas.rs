//! Schemas of the domain types that views embed. The domain crate does not depend on `utoipa`.
//!
//! `tests/it/api/openapi.rs` fails if a response has a field that is missing here.
#![expect(dead_code, reason = "only the derived schemas are used")]

use utoipa::ToSchema;

/// A summary of the evidence for an approval request.
#[derive(ToSchema)]
pub(super) struct EvidenceSummary {
    /// The condition of the node or API servers, if the run repairs those.
    subject: Option<String>,
    /// The condition of etcd.
    verdict: String,
    /// A line for each member that is not serving.
    away: Vec<String>,
    /// An alternative that loses no data.
    instead: Option<String>,
    /// The survivor's revision.
    kept: Option<i64>,
    /// Uncertainties, attestations and overridden guards.
    warnings: Vec<String>,
    /// The backup that is restored, with its age.
    backup: Option<String>,
    /// What a roll-back does to the keys under each main prefix. The digest does not cover these counts.
    key_changes: Option<Vec<PrefixChanges>>,
}

/// What a roll-back does to the keys under one prefix.
#[derive(ToSchema)]
pub(super) struct PrefixChanges {
    /// The prefix. Empty for all keys outside the listed prefixes.
    prefix: String,
    /// The keys that only the backup has.
    added: u64,
    /// The keys that have another value in the backup.
    changed: u64,
    /// The keys that the backup lacks.
    removed: u64,
}

/// A member's data that a run moved aside.
#[derive(ToSchema)]
pub(super) struct RetainedData {
    /// The member.
    member: String,
    /// Its host.
    host: String,
    /// The paths on that host.
    folders: Vec<String>,
    /// When the data was deleted.
    #[schema(format = DateTime)]
    removed_at: Option<String>,
}

/// The prediction for one step of a plan.
#[derive(ToSchema)]
pub(super) struct PredictedStep {
    /// The step's path, such as `fence[m2].stop`.
    path: String,
    /// The nesting depth in loops and calls.
    depth: usize,
    /// The action or kind of step.
    does: String,
    /// `runs`, `skipped`, `fails`, or `open` if it cannot be predicted.
    outcome: String,
    /// Whether the step is the point of no return.
    irreversible: bool,
    /// Its conditions, in order of evaluation.
    conditions: Vec<PredictedCondition>,
    /// Inputs that are known only during the run.
    holes: Vec<String>,
    /// The title of its phase or hook.
    phase: Option<String>,
    /// The title that the playbook gives it.
    title: Option<String>,
}

/// A condition of a step, evaluated against the current state.
#[derive(ToSchema)]
pub(super) struct PredictedCondition {
    /// The YAML key, such as `when` or `until`.
    key: String,
    /// The expression.
    source: String,
    /// Its current value.
    value: Option<String>,
    /// Inputs that are known only during the run.
    holes: Vec<String>,
    /// The missing reading or the error that prevents evaluation.
    missing: Option<String>,
    /// Whether an earlier step can change the value.
    may_change: bool,
    /// The readings that it uses.
    readings: Vec<String>,
}
