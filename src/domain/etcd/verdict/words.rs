//! What people are told of a member beside how it counts. Nothing is judged here.

use crate::etcd::probe::evidence::{Attestation, ListedMember, MemberEvidence};

/// What to do about a voter that was added and never came up.
pub(in crate::etcd) fn never_started(listed: &ListedMember) -> String {
    format!(
        "it was added as a voter and has never started, and it counts against the quorum: start it with \
         --initial-cluster-state=existing, or take it out: etcdctl member remove {}",
        listed.id
    )
}

pub(super) fn attested(word: &Attestation) -> String {
    format!("{} attested that it will not come back: {}", word.by, word.reason)
}

/// What was said of it and may not be heard, or not yet.
pub(super) fn unheard(readings: &MemberEvidence) -> impl Iterator<Item = &str> {
    let all = [readings.process.unheard(), readings.data.unheard(), readings.up.unheard()];
    all.into_iter().flatten()
}
