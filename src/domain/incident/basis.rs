//! The inputs of a decision, journalled with it so that an edited response can later be evaluated against them.
//!
//! The stored inputs never affect a repair. Both the original and the later result come from
//! [`Basis::evaluate_response`] on the same values, so they differ only if the responses do.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::grace::StreakProgress;
use crate::{
    base::{id::PlaybookName, time::Time},
    rules::expr::{Value, stored::exact_map},
};

/// The inputs of one decision, and the result that the response gave for them. They are stored so that an edited
/// response can later be evaluated against the same inputs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Basis {
    /// The variables of the response's expressions.
    #[serde(with = "exact_map")]
    pub(crate) values: BTreeMap<String, Value>,
    /// Whether nodes or hosts were left out of `values` to keep the record small.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
    /// How long `confirm` had held.
    #[serde(rename = "held")]
    pub confirm_streak: StreakProgress,
    /// The result of the response that was loaded then.
    #[serde(rename = "answer")]
    pub decision: ResponseDecision,
}

/// A response's own decision, ignoring pauses, other incidents and the playbook's guards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResponseDecision {
    /// Whether `when` holds.
    pub is_triggered: bool,
    /// Whether `confirm` has ever held for the whole grace period.
    pub was_confirmed: bool,
    /// `run`, `wait`, `skip`, `ask` or `escalate`.
    pub action: String,
    /// The reason for not running.
    pub reason: Option<String>,
    /// The end of a guard's wait.
    pub until: Option<Time>,
    /// The playbook of the next rung, once the grace period is complete.
    pub playbook: Option<PlaybookName>,
}
