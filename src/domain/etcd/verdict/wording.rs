//! Texts that explain a member's state to operators.

use crate::etcd::probe::evidence::{Attestation, ListedMember, MemberEvidence};

/// Describes a voter that was added but has never started.
pub(in crate::etcd) fn describe_never_started(listed: &ListedMember) -> String {
    format!("was added as voter {} and has never started, but counts towards quorum", listed.id)
}

pub(super) fn describe_attestation(attestation: &Attestation) -> String {
    format!("{} attested that it is permanently lost: {}", attestation.by, attestation.reason)
}

/// The details of the host and Prometheus readings that were ignored as untrusted.
pub(super) fn untrusted_reading_details(readings: &MemberEvidence) -> impl Iterator<Item = &str> {
    let all = [
        readings.process.untrusted_detail(),
        readings.data.untrusted_detail(),
        readings.up.untrusted_detail(),
    ];
    all.into_iter().flatten()
}
