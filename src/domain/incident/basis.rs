//! What a decision rested on, as far as a response has a say in it: journalled with the decision, so that an edited
//! response can be asked the same question later.
//!
//! Nothing that acts ever reads it. Both answers, the one of then and the one of now, come from [`Basis::ask`] on the
//! same values, so they differ only where the responses do.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::grace::Progress;
use crate::{
    base::{id::PlaybookName, time::Time},
    rules::expr::{Value, stored::exact_map},
};

/// The readings at one decision.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Basis {
    /// The variables of the response's expressions.
    #[serde(with = "exact_map")]
    pub(super) values: BTreeMap<String, Value>,
    /// Whether nodes or hosts were left out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_partial: bool,
    /// For how long `confirm` held.
    pub held: Progress,
    /// What the response of then said.
    pub answer: Answer,
}

/// What a response says by itself: without pauses, other incidents and what a playbook declares.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// Whether `when` holds.
    pub is_triggered: bool,
    /// Whether `confirm` has ever held for the whole grace.
    pub was_confirmed: bool,
    /// As in a decision.
    pub action: String,
    /// Likewise.
    pub reason: Option<String>,
    /// Until when a guard waits.
    pub until: Option<Time>,
    /// The playbook of the rung that is next, once the grace is over.
    pub playbook: Option<PlaybookName>,
}
