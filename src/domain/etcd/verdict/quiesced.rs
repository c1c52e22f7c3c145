//! Detects outside changes to a member that a run has stopped, masked or moved.
//!
//! Such a member is judged by its earlier readings, so that the run's own work is not taken as evidence. Changes that
//! the run did not make must still count.

use crate::{
    base::id::EtcdId,
    etcd::probe::{
        evidence::{DataState, ListedMember, MemberEvidence},
        reading::UnknownReadingCause,
    },
};

/// The longest that a member without data runs before it exits. Its peer port accepts TLS handshakes meanwhile.
const DATALESS_UPTIME_MAX_MS: u64 = 5_000;

/// Whether a member was started after a run took it down: it has a new process, or its client port has begun to answer.
///
/// A new process is ignored if the member had no WAL, still has none and answers on no port. Such a member exits at
/// startup, and its service manager keeps restarting it until the run's stop takes effect.
pub(super) fn was_restarted(current: &MemberEvidence, before: &MemberEvidence) -> bool {
    let has_new_process = match (current.process.value(), before.process.value()) {
        (Some(Some(now)), Some(Some(then))) => {
            now.pid != then.pid
                || (now.started_at.is_some()
                    && then.started_at.is_some()
                    && now.started_at != then.started_at)
        }
        (Some(Some(_)), Some(None) | None) => true,
        (Some(None) | None, _) => false,
    };
    let started = current.process.value().and_then(|process| process.as_ref()?.started_at);
    let has_just_started =
        started.is_some_and(|at| at.0.abs_diff(current.process.at.0) < DATALESS_UPTIME_MAX_MS);
    // An unmounted volume counts as having no WAL. Had the new process created one under the mount point, the data
    // would have been read as present.
    let has_no_wal =
        |readings: &MemberEvidence| {
            readings.data.value().is_some_and(|data| {
                data.state != DataState::Present && !data.is_only_volume_checked
            }) || (has_just_started && readings.data.unmounted_detail().is_some())
        };
    let is_only_tls_handshake =
        has_just_started && current.peer.cause() == Some(UnknownReadingCause::Tls);
    let is_unresponsive = !(current.client.has_answered()
        || (current.peer.has_answered() && !is_only_tls_handshake)
        || current.metrics.has_answered());
    (has_new_process && !(has_no_wal(before) && has_no_wal(current) && is_unresponsive))
        || (current.client.value().is_some() && before.client.value().is_none())
}

/// Whether a down member's data has reappeared since a run took the member down. No run puts it there, so the cause is
/// external, such as a late mount. That data may hold writes that the run has not read.
pub(super) fn has_data_reappeared(
    current: &MemberEvidence,
    before: &MemberEvidence,
    listed: Option<&ListedMember>,
) -> bool {
    let owner_if_present = |readings: &MemberEvidence| {
        let data = readings.data.value().filter(|data| data.state == DataState::Present);
        data.map(|data| data.owner)
    };
    let was_down =
        before.client.value().is_none() && !matches!(before.process.value(), Some(Some(_)));
    let is_own =
        |owner: Option<EtcdId>| owner.zip(listed).is_none_or(|(owner, listed)| owner == listed.id);
    was_down && owner_if_present(before).is_none() && owner_if_present(current).is_some_and(is_own)
}
