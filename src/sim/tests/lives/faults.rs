//! Queues of faults that strike a later commit or request, and the kinds of fault that a simulation's report counts.
//!
//! The report counts a fault only when it occurs, not when it is queued. For example, a scripted action failure is not
//! counted if no run calls an action.

use std::collections::VecDeque;

use super::script::{CommitFailureMode, SimRequestFault, SimRequestKind};

/// A queue of faults that occur later. Each has the number of opportunities, such as commits or requests, that must
/// pass before it occurs.
#[derive(Debug)]
pub(super) struct ArmedFaults<T>(VecDeque<(u64, T)>);

impl<T> Default for ArmedFaults<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> ArmedFaults<T> {
    pub(super) fn arm(&mut self, fault: T, spared: u64) {
        self.0.push_back((spared, fault));
    }

    /// Counts one opportunity, and returns the fault that occurs at it, if any.
    pub(super) fn next_due_fault(&mut self) -> Option<T> {
        let (spared, _) = self.0.front_mut()?;
        if *spared > 0 {
            *spared -= 1;
            return None;
        }
        self.0.pop_front().map(|(_, fault)| fault)
    }
}

macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A kind of fault that occurred during a simulation.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Fault {
            $($(#[$doc])* $name,)*
        }

        impl Fault {
            /// Every kind.
            pub(crate) const ALL: &[Self] = &[$(Self::$name),*];
        }
    };
}

faults! {
    /// A member stopped, became unresponsive or unreachable, or lost its data.
    Member,
    /// Two members lost their machines.
    Majority,
    /// The members were partitioned from each other.
    Partition,
    /// quorate was isolated from the network.
    Blind,
    /// A delivery did not reach quorate, although quorate was running.
    Deaf,
    /// Many alerts arrived at once.
    Storm,
    /// The alerting rule fired for a cluster that had a leader.
    FalseAlarm,
    /// A delivery arrived twice.
    Duplicate,
    /// A delivery arrived after a later one.
    Reordering,
    /// quorate started after the wall clock had jumped.
    ClockJump,
    /// quorate's machine was suspended.
    Suspension,
    /// quorate was killed at an arbitrary moment.
    Kill,
    /// quorate was killed before a commit was durable.
    KillBeforeCommit,
    /// quorate was killed after a commit was durable, but before it got the result.
    KillAfterCommit,
    /// A commit failed.
    CommitNotDurable,
    /// A commit's outcome was unknown, and it had been written.
    CommitUnknownThere,
    /// A commit's outcome was unknown, and it had not been written.
    CommitUnknownGone,
    /// A probe or a run's read-only request failed.
    ReadFails,
    /// A read timed out.
    ReadHangs,
    /// A read panicked.
    ReadPanics,
    /// A read returned late.
    ReadLate,
    /// A read returned its result twice.
    ReadTwice,
    /// An action failed without taking effect.
    EffectFails,
    /// An action took effect, but returned an error.
    EffectFailsAfter,
    /// An action timed out without taking effect.
    EffectHangs,
    /// An action took effect, but timed out.
    EffectHangsAfter,
    /// An action took effect after its timeout.
    EffectLags,
    /// An action panicked.
    EffectPanics,
    /// An action returned late.
    EffectLate,
    /// An action returned its result twice.
    EffectTwice,
}

impl Fault {
    pub(super) fn from_commit_failure(hurt: CommitFailureMode) -> Self {
        match hurt {
            CommitFailureMode::NotDurable => Self::CommitNotDurable,
            CommitFailureMode::UnknownThere => Self::CommitUnknownThere,
            CommitFailureMode::UnknownGone => Self::CommitUnknownGone,
        }
    }

    pub(super) fn from_request_fault(asked: SimRequestKind, wrong: SimRequestFault) -> Self {
        let (read, effect) = match wrong {
            SimRequestFault::Fails(_) => (Self::ReadFails, Self::EffectFails),
            SimRequestFault::FailsAfter(_) => (Self::ReadFails, Self::EffectFailsAfter),
            SimRequestFault::Hangs => (Self::ReadHangs, Self::EffectHangs),
            SimRequestFault::HangsAfter => (Self::ReadHangs, Self::EffectHangsAfter),
            SimRequestFault::Lags(_) => (Self::ReadHangs, Self::EffectLags),
            SimRequestFault::Panics => (Self::ReadPanics, Self::EffectPanics),
            SimRequestFault::Late => (Self::ReadLate, Self::EffectLate),
            SimRequestFault::Twice => (Self::ReadTwice, Self::EffectTwice),
        };
        if asked == SimRequestKind::Act { effect } else { read }
    }
}
