//! Repeats a probe that could not determine a voter's state, when an approval or a fence depends on it.
//!
//! Such a probe would void the approval or leave the verdict unknown, possibly after the survivor has been stopped.

use std::time::Duration;

use super::{
    POLL_INTERVAL, RunExecutor,
    cancel::is_cancellable_rebuild,
    in_flight::{ConclusiveProbeWait, ProbePurpose},
    variables::MaybeObservation,
};
use crate::{
    base::time::Time,
    etcd::{
        probe::{evidence::DataState, observation::Observation},
        verdict::MemberState,
    },
    run::{state::Run, todo::LocatedStep},
};

/// How long inconclusive probes are repeated. This exceeds the time for which the state of a crash-looping container
/// stays unknown.
const INCONCLUSIVE_PROBE_TIMEOUT: Duration = Duration::from_secs(20);

/// Whether a probe is inconclusive about a voter: it is unknown whether the voter is alive, or the voter is down and
/// the probe shows neither that its data is present nor that it is permanently lost.
pub(super) fn is_inconclusive(state: &MemberState) -> bool {
    let is_data_state_known = state.data == Some(DataState::Present) || state.permanence.is_some();
    state.voter && !state.quiesced && state.alive.is_none_or(|alive| !alive && !is_data_state_known)
}

impl RunExecutor<'_> {
    /// Returns the probe on which to base an approval request or, if `approved_digest` is set, the probe to validate
    /// that approval against. `None` while waiting.
    pub(super) fn probe_for_approval(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        not_before: Time,
        approved_digest: Option<&str>,
    ) -> Option<MaybeObservation> {
        let purpose = ProbePurpose::Approval(at.path.clone());
        let probe = self.probe_until(run, &purpose, not_before, |executor, probe| {
            let has_majority_or_passes_guards = || {
                probe.judgement.is_majority_alive()
                    || executor
                        .recheck_guards(
                            run,
                            probe,
                            Self::chosen_survivor(run).as_ref(),
                            /* skip_approver_guards */ true,
                        )
                        .is_ok()
            };
            (!probe.judgement.members.values().any(is_inconclusive)
                && (approved_digest.is_some() || has_majority_or_passes_guards()))
                || approved_digest
                    .is_some_and(|digest| executor.matches_approval_digest(run, probe, digest))
        })?;
        self.work.conclusive_probe_waits.remove(&purpose);
        Some(probe)
    }

    pub(super) fn matches_approval_digest(
        &self,
        run: &Run,
        probe: &Observation,
        digest: &str,
    ) -> bool {
        self.approval_digest(run, probe, Self::chosen_survivor(run).as_ref()) == digest
    }

    /// The first probe that passes `is_acceptable`, or the last one after `INCONCLUSIVE_PROBE_TIMEOUT`. `None` while
    /// waiting. Only a rebuild before its point of no return retries.
    pub(super) fn probe_until(
        &mut self,
        run: &Run,
        purpose: &ProbePurpose,
        not_before: Time,
        is_acceptable: impl Fn(&Self, &Observation) -> bool,
    ) -> Option<MaybeObservation> {
        let next = self.work.conclusive_probe_waits.get(purpose).and_then(|wait| wait.next);
        if next.is_some_and(|next| !self.is_due_else_schedule(next)) {
            return None;
        }
        let probe = self.probe_since(run, next.map_or(not_before, |next| next.max(not_before)))?;
        if !is_cancellable_rebuild(run)
            || probe.as_ref().is_some_and(|probe| is_acceptable(self, probe))
        {
            return Some(probe);
        }
        let (now, next) = (self.draft.now, self.draft.now.after(POLL_INTERVAL));
        let wait = self.work.conclusive_probe_waits.entry(purpose.clone());
        let wait = wait.or_insert(ConclusiveProbeWait { since: now, next: None });
        if now.since(wait.since) >= INCONCLUSIVE_PROBE_TIMEOUT {
            return Some(probe);
        }
        wait.next = Some(next);
        self.draft.wake_at(next);
        None
    }
}
