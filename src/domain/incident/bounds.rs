//! Limits on the number of subjects and incidents, since alert labels are external input.
//!
//! Each limit is per cluster and response, so a runaway label affects no other response. A subject that is a whole
//! cluster is never refused, as each response has only one.

use std::collections::BTreeSet;

use super::backoff::Subject;
use crate::base::id::ResponseName;

/// The most subjects with labels, such as nodes, that one response may have in one cluster at once.
pub const SUBJECTS_MAX: usize = 5_000;
/// The most open incidents about subjects with labels that one response may have in one cluster.
pub const INCIDENTS_MAX: usize = 1_000;

/// Whether the limits apply to a subject. One without labels is a whole cluster, and is exempt.
pub fn is_subject_to_limits(subject: &Subject) -> bool {
    !subject.labels.is_empty()
}

/// Tracks which responses of a cluster have reached a limit.
#[derive(Clone, Debug, Default)]
pub struct CardinalityLimit {
    at_limit: BTreeSet<ResponseName>,
}

impl CardinalityLimit {
    /// Records that a limit refused one of the response's subjects or incidents. Returns whether this is the first
    /// refusal since the limit was reached.
    pub fn record_refusal(&mut self, response: &ResponseName) -> bool {
        self.at_limit.insert(response.clone())
    }

    /// Marks a response as no longer at its limit once its `count` has fallen to 90% of `max`, and returns
    /// whether that changed its state. The margin prevents flapping at the limit.
    pub fn clear_if_below_limit(
        &mut self,
        response: &ResponseName,
        count: usize,
        max: usize,
    ) -> bool {
        count <= max - max / 10 && self.at_limit.remove(response)
    }

    /// The responses that are at the limit.
    pub fn responses_at_limit(&self) -> impl Iterator<Item = &ResponseName> {
        self.at_limit.iter()
    }
}
