//! The calls, probes and waits that a run has in flight. None of this is stored.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::checks::Evaluation;
use crate::{
    base::{id::RunId, time::Time},
    cell::effect::Place,
    etcd::probe::observation::Observation,
    rules::{action::Call, expr::Value},
    run::path::Path,
};

/// What a cell's run has under way. In memory only: after a crash it is asked for again.
#[derive(Clone, Debug, Default)]
pub struct InFlight {
    pub(super) run: Option<RunId>,
    /// Whether it had begun before a restart, a resume or a standstill, and has taken no member down since.
    pub(super) is_taken_up: bool,
    /// Turns since it last had nothing to do.
    pub(super) turns: usize,
    pub(super) under_way: BTreeMap<Place, UnderWay>,
    pub(super) waits: BTreeMap<Wait, Waiting>,
    /// The safety checks that are collecting evidence, by step.
    pub(super) evaluations: BTreeMap<Path, Evaluation>,
    /// The steps whose safety checks have passed since the last interruption, with the WAL position to journal.
    pub(super) cleared: BTreeMap<Path, Option<Value>>,
    /// Iterations for which `until` was just found false.
    pub(super) checked: BTreeSet<Path>,
    /// The last look for this run; it may have brought nothing.
    pub(super) look: Option<RunObservation>,
    /// Until when its last look, whatever it has done since, says how the cluster stood.
    pub(super) seen_until: Time,
    /// How often a step was begun anew because that was too long ago.
    pub(super) begun_anew: BTreeMap<Path, u8>,
    /// What a look was not good enough for.
    pub(super) missed: BTreeMap<Need, Missed>,
    /// How often a call came too late to begin.
    pub(super) late: BTreeMap<Place, u32>,
    /// The time of the last step, where that left the run at work.
    pub(super) expectant_at: Option<Time>,
    /// What was about to begin at a standstill.
    pub(super) outdated: BTreeSet<Place>,
    /// When the look that is under way was asked for.
    pub(super) looking: Option<Time>,
    /// Nothing that was read before this time counts: an effect came since.
    pub(super) floor: Time,
    /// Since when a quorum repair has waited for this run's rollback.
    pub(super) preempted_at: Option<Time>,
}

impl InFlight {
    /// What is under way at a place. What was made ready before a standstill is dropped.
    pub(super) fn at(&mut self, place: &Place) -> Option<UnderWay> {
        let is_read = !matches!(self.under_way.get(place), Some(UnderWay::Reading(_)));
        if is_read && self.outdated.remove(place) && self.under_way.get(place)?.is_unbegun() {
            self.under_way.remove(place);
        }
        self.under_way.get(place).cloned()
    }
}

/// A look of a run.
#[derive(Clone, Debug)]
pub(super) struct RunObservation {
    pub(super) began: Time,
    /// When it came in.
    pub(super) at: Time,
    pub(super) look: Option<Arc<Observation>>,
}

/// What a step needs a look for that misses nobody.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    /// Its question, or the answer to that.
    Consent(Path),
    /// The readings of the member that it quiesces.
    Readings(Path),
}

/// The wait for a look that shows a member.
#[derive(Clone, Debug)]
pub(super) struct Missed {
    pub(super) since: Time,
    /// When it is looked at again; none while its step is begun anew.
    pub(super) next: Option<Time>,
}

/// A call at one place.
#[derive(Clone, Debug)]
pub(super) enum UnderWay {
    /// What stands there is read.
    Reading(Call),
    /// What stands there is known; it is about to start.
    Ready {
        call: Call,
        before: Value,
        /// Evidence for the point of no return must not be older.
        since: Time,
    },
    /// It acts.
    Acting,
    /// Reality is asked about an earlier call.
    Probing(Call),
}

impl UnderWay {
    pub(super) fn is_unbegun(&self) -> bool {
        matches!(self, Self::Reading(_) | Self::Ready { .. })
    }
}

/// What may be waited for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Wait {
    /// A condition at a place.
    At(Place),
    /// A reading that the `when` of a step needs.
    When(Path),
    /// `verify`.
    Verify,
    /// What a probe finds at a place.
    Probe(Place),
}

/// A condition that is read again and again.
#[derive(Clone, Debug)]
pub(super) struct Waiting {
    pub(super) since: Time,
    /// From when its time counts: it stands still while a host is away.
    pub(super) began: Time,
    /// Since when it holds.
    pub(super) holds: Option<Time>,
    /// When it is read next.
    pub(super) next: Time,
    /// Why it did not hold the last time.
    pub(super) missed: String,
}
