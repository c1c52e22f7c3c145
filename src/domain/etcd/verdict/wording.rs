//! Texts that explain a member's state to operators.

use super::member::MemberLiveness;
use crate::etcd::probe::evidence::{Attestation, ListedMember, MemberEvidence};

/// Describes a voter that was added but has never started.
pub(in crate::etcd) fn describe_never_started(listed: &ListedMember) -> String {
    format!("was added as voter {} and has never started, but counts towards quorum", listed.id)
}

pub(super) fn describe_attestation(attestation: &Attestation) -> String {
    format!("{} attested that it is permanently lost: {}", attestation.by, attestation.reason)
}

/// The details of the ignored readings that would have settled something. Once a member is known to be down, only the
/// state of its data is open.
pub(super) fn untrusted_reading_details<'a>(
    readings: &'a MemberEvidence,
    liveness: &MemberLiveness,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let is_liveness_undecided = !matches!(liveness, MemberLiveness::Gone);
    let all = [
        readings.process.untrusted_detail().filter(|_| is_liveness_undecided),
        readings.data.untrusted_detail(),
        readings.up.untrusted_detail().filter(|_| is_liveness_undecided),
    ];
    all.into_iter().flatten()
}
