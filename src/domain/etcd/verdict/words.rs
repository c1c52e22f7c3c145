//! What people are told of a member beside how it counts. Nothing is judged here.

use crate::etcd::probe::evidence::{Attestation, ListedMember, MemberEvidence};

/// The state of a voter that was added and never came up.
pub(in crate::etcd) fn never_started(listed: &ListedMember) -> String {
    format!("was added as voter {} and has never started, but counts towards quorum", listed.id)
}

pub(super) fn attested(word: &Attestation) -> String {
    format!("{} attested that it is permanently lost: {}", word.by, word.reason)
}

/// What was said of it and may not be heard, or not yet.
pub(super) fn unheard(readings: &MemberEvidence) -> impl Iterator<Item = &str> {
    let all = [readings.process.unheard(), readings.data.unheard(), readings.up.unheard()];
    all.into_iter().flatten()
}
