//! What contradicts a run about a member that it stopped, masked or moved.
//!
//! Of such a member the readings from before count, so that what a run did itself proves nothing. What
//! it did not do does: these tell the two apart.

use crate::{
    base::id::EtcdId,
    etcd::probe::{
        evidence::{DataState, ListedMember, MemberEvidence},
        reading::Cause,
    },
};

/// How long a start without data lasts at most until it gives up. Its peer port shakes hands all that time.
const TRY_MS: u64 = 5_000;

/// Whether a quiesced member contradicts the run that quiesced it: its process runs, and it is not the one
/// that ran before; or it answers, and it did not before.
///
/// One that had no log, has none and answers nowhere is gone: its service tries it until our stop takes effect.
pub(super) fn is_contradicted(current: &MemberEvidence, before: &MemberEvidence) -> bool {
    let runs_anew = match (current.process.value(), before.process.value()) {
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
    let is_a_try = started.is_some_and(|at| at.0.abs_diff(current.process.at.0) < TRY_MS);
    // a log that a process makes below a mount point is shown as present
    let is_blank = |readings: &MemberEvidence| {
        readings.data.value().is_some_and(|data| data.state != DataState::Present && !data.unopened)
            || (is_a_try && readings.data.unmounted().is_some())
    };
    let only_listens = is_a_try && current.peer.cause() == Some(Cause::Tls);
    let is_silent = !(current.client.has_answered()
        || (current.peer.has_answered() && !only_listens)
        || current.metrics.has_answered());
    (runs_anew && !(is_blank(before) && is_blank(current) && is_silent))
        || (current.client.value().is_some() && before.client.value().is_none())
}

/// Whether data of a dead member is there now that was not when a run quiesced it. No run puts any
/// there: it came back by another hand, as with a volume that is mounted late, and may hold what nobody
/// has read.
pub(super) fn has_data_back(
    current: &MemberEvidence,
    before: &MemberEvidence,
    listed: Option<&ListedMember>,
) -> bool {
    let found = |readings: &MemberEvidence| {
        let data = readings.data.value().filter(|data| data.state == DataState::Present);
        data.map(|data| data.owner)
    };
    let was_dead =
        before.client.value().is_none() && !matches!(before.process.value(), Some(Some(_)));
    let is_own =
        |owner: Option<EtcdId>| owner.zip(listed).is_none_or(|(owner, listed)| owner == listed.id);
    was_dead && found(before).is_none() && found(current).is_some_and(is_own)
}
