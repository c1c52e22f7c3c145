//! Faults that wait for their moment, and the kinds of those that struck.
//!
//! What a script plans is not counted: a failure of an effect is none where no run comes by.

use std::collections::VecDeque;

use super::script::{Asked, Hurt, Wrong};

/// Faults in the order in which they strike, each with the number of chances that it lets pass.
#[derive(Debug)]
pub(super) struct Armed<T>(VecDeque<(u64, T)>);

impl<T> Default for Armed<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> Armed<T> {
    pub(super) fn arm(&mut self, fault: T, spared: u64) {
        self.0.push_back((spared, fault));
    }

    /// One chance: the fault that takes it.
    pub(super) fn chance(&mut self) -> Option<T> {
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
        /// A kind of fault that struck.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault {
            $($(#[$doc])* $name,)*
        }

        impl Fault {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$name),*];
        }
    };
}

faults! {
    /// A member stopped, fell silent, was cut off or lost its data.
    Member,
    /// Two members lost their machines.
    Majority,
    /// The members did not reach one another.
    Partition,
    /// We reached nothing.
    Blind,
    /// A delivery did not reach quorate, although it ran.
    Deaf,
    /// Many alerts were taken at once.
    Storm,
    /// The rule began to fire about a cluster with a leader.
    FalseAlarm,
    /// A delivery was taken twice.
    Duplicate,
    /// A delivery was taken after a later one.
    Reordering,
    /// Quorate started with a clock that was set.
    ClockJump,
    /// Its machine was suspended.
    Suspension,
    /// It was killed at any moment.
    Kill,
    /// It was killed at a commit that was not durable yet.
    KillBeforeCommit,
    /// It was killed at a commit that was durable, before the answer.
    KillAfterCommit,
    /// A commit failed.
    CommitNotDurable,
    /// Nobody knew of a commit, and it was there.
    CommitUnknownThere,
    /// Nobody knew of a commit, and it was not there.
    CommitUnknownGone,
    /// A look or a question of a run failed.
    ReadFails,
    /// It had no answer in time.
    ReadHangs,
    /// It broke off.
    ReadPanics,
    /// It answered late.
    ReadLate,
    /// It answered twice.
    ReadTwice,
    /// An effect failed.
    EffectFails,
    /// It took place, and failed.
    EffectFailsAfter,
    /// It had no answer in time.
    EffectHangs,
    /// It took place, and had no answer in time.
    EffectHangsAfter,
    /// It took place after its time was over.
    EffectLags,
    /// It broke off.
    EffectPanics,
    /// It answered late.
    EffectLate,
    /// It answered twice.
    EffectTwice,
}

impl Fault {
    pub(super) fn of_commit(hurt: Hurt) -> Self {
        match hurt {
            Hurt::NotDurable => Self::CommitNotDurable,
            Hurt::UnknownThere => Self::CommitUnknownThere,
            Hurt::UnknownGone => Self::CommitUnknownGone,
        }
    }

    pub(super) fn of_question(asked: Asked, wrong: Wrong) -> Self {
        let (read, effect) = match wrong {
            Wrong::Fails(_) => (Self::ReadFails, Self::EffectFails),
            Wrong::FailsAfter(_) => (Self::ReadFails, Self::EffectFailsAfter),
            Wrong::Hangs => (Self::ReadHangs, Self::EffectHangs),
            Wrong::HangsAfter => (Self::ReadHangs, Self::EffectHangsAfter),
            Wrong::Lags(_) => (Self::ReadHangs, Self::EffectLags),
            Wrong::Panics => (Self::ReadPanics, Self::EffectPanics),
            Wrong::Late => (Self::ReadLate, Self::EffectLate),
            Wrong::Twice => (Self::ReadTwice, Self::EffectTwice),
        };
        if asked == Asked::Act { effect } else { read }
    }
}
