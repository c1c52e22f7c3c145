//! The calls, probes and waits that a run has in flight. None of this is stored.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{approval::ChangePreviews, checks::CheckEvaluation};
use crate::{
    base::{id::RunId, shared::SharedMap, time::Time},
    cell::effect::{CallSite, ProbePace},
    etcd::probe::observation::Observation,
    rules::{action::Call, expr::Value},
    run::path::Path,
};

/// The work in flight of all open runs. It is kept in memory only, and requested again after a crash.
#[derive(Clone, Debug, Default)]
pub struct InFlightWork {
    pub(super) runs: SharedMap<RunId, InFlightRunWork>,
    /// The pace of the etcd probe in flight. Runs share one probe at a time, so more runs put no more load on etcd.
    pub(super) probe: Option<ProbePace>,
}

/// One run's work in flight.
#[derive(Clone, Debug, Default)]
pub(super) struct InFlightRunWork {
    /// How many consecutive probes have shown a reason to cancel the run.
    pub(super) cancel_streak: u32,
    /// Whether the run was interrupted by a restart, a resume or a stall, and has not fenced a member since.
    pub(super) was_interrupted: bool,
    /// How many times `RunExecutor::take_turn` has advanced the run since it last had to wait. Used to detect an
    /// endless loop.
    pub(super) turns: usize,
    /// The calls in flight, by the step or cleanup entry that made them.
    pub(super) calls: BTreeMap<CallSite, InFlightCall>,
    pub(super) waits: BTreeMap<WaitKey, ConditionWaitState>,
    /// The safety checks that are collecting evidence, by step.
    pub(super) evaluations: BTreeMap<Path, CheckEvaluation>,
    /// The changes that are being read for an approval request.
    pub(super) previews: Option<ChangePreviews>,
    /// The steps whose safety checks have passed since the run was last interrupted. The value is the member's WAL
    /// position, if it must be journalled with the step for a later check.
    pub(super) passed_safety_checks: BTreeMap<Path, Option<Value>>,
    /// The `foreach` iterations for which the loop's `until` condition was just found false, so the loop continues.
    pub(super) checked_iterations: BTreeSet<Path>,
    /// The run's last probe, which may have no result.
    pub(super) probe: Option<RunObservation>,
    /// The time from which the age of the run's last probe is measured. Kept when `probe` is cleared.
    pub(super) probe_age_from: Time,
    /// How often each step was restarted because the run's last probe was too old.
    pub(super) restarts: BTreeMap<Path, u8>,
    /// The steps that wait for a conclusive probe.
    pub(super) conclusive_probe_waits: BTreeMap<ProbePurpose, ConclusiveProbeWait>,
    /// How often each call missed its deadline to start.
    pub(super) missed_start_deadlines: BTreeMap<CallSite, u32>,
    /// When `Cell::step` last ran, if the run was working then. A long gap since this time shows that quorate stalled.
    pub(super) last_working_at: Option<Time>,
    /// The calls whose target was read before an interruption. That reading is stale, so it must be taken again.
    pub(super) outdated: BTreeSet<CallSite>,
    /// Whether the run waits for the probe in flight.
    pub(super) awaits_probe: bool,
    /// Readings from before this time are ignored, because an action has run since.
    pub(super) readings_valid_from: Time,
    /// Since when a quorum repair has waited for this run's rollback.
    pub(super) preempted_at: Option<Time>,
}

impl InFlightRunWork {
    /// The call in flight at `place`. A call that was prepared before an interruption is dropped.
    pub(super) fn call_at(&mut self, place: &CallSite) -> Option<InFlightCall> {
        let has_finished_reading = !matches!(self.calls.get(place), Some(InFlightCall::Reading(_)));
        if has_finished_reading
            && self.outdated.remove(place)
            && self.calls.get(place)?.is_not_started()
        {
            self.calls.remove(place);
        }
        self.calls.get(place).cloned()
    }
}

/// A probe made for a run.
#[derive(Clone, Debug)]
pub(super) struct RunObservation {
    pub(super) began: Time,
    /// When the result arrived.
    pub(super) at: Time,
    pub(super) observation: Option<Arc<Observation>>,
}

/// Why a step needs a probe that is conclusive about the voters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ProbePurpose {
    /// To request or accept an approval.
    Approval(Path),
    /// To record the readings of the member that it takes down.
    Readings(Path),
}

/// A wait for a conclusive probe.
#[derive(Clone, Debug)]
pub(super) struct ConclusiveProbeWait {
    pub(super) since: Time,
    /// When to probe again. `None` while the step is being restarted.
    pub(super) next: Option<Time>,
}

/// The phase of a call in flight.
#[derive(Clone, Debug)]
pub(super) enum InFlightCall {
    /// The target's state is being read.
    Reading(Call),
    /// The target's state has been read, and the call is about to start.
    Ready {
        call: Call,
        before: Value,
        /// When the target was read. The final probe before the point of no return must not be older.
        since: Time,
    },
    /// The action is running.
    Acting,
    /// The outcome of an earlier call is being checked.
    Probing(Call),
}

impl InFlightCall {
    pub(super) fn is_not_started(&self) -> bool {
        matches!(self, Self::Reading(_) | Self::Ready { .. })
    }
}

/// Identifies something that a run waits for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WaitKey {
    /// The condition of a step or entry.
    At(CallSite),
    /// A reading that the `when` of a step needs.
    When(Path),
    /// A reading that the arguments of a step, or of one of its cleanup entries, need.
    Args(Path),
    /// The playbook's `verify` condition.
    Verify,
    /// The outcome of an interrupted call.
    Probe(CallSite),
}

/// The state of a polled condition.
#[derive(Clone, Debug)]
pub(super) struct ConditionWaitState {
    /// When the wait began.
    pub(super) since: Time,
    /// When the wait's timeout began to count. It moves forward while a host is unreachable, to suspend the timeout.
    pub(super) timeout_from: Time,
    /// Since when the condition has been true.
    pub(super) true_since: Option<Time>,
    /// When to evaluate it next.
    pub(super) next: Time,
    /// Why it was not true at the last evaluation.
    pub(super) why_unmet: String,
}
