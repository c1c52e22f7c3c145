//! What happens in a life, written down before it begins: so that a life that fails can be lived again
//! with less in it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::super::State;
use quorate_domain::rules::action::ErrorKind;

/// A life of some clusters under one quorate.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Script {
    /// What is not written down (how long a call takes, what a person says) is drawn from it.
    pub seed: u64,
    /// The clusters.
    pub clusters: Vec<Kind>,
    /// When it ends, from its beginning.
    pub length: Duration,
    /// From then on nothing goes wrong any more.
    pub calm_from: Duration,
    /// What happens, in order.
    pub events: Vec<Planned>,
}

/// One cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kind {
    /// Whether a person is asked.
    pub asks: bool,
    /// How many revisions may be lost unasked.
    pub budget: u64,
    /// Between two looks while all is well.
    pub look_every: Duration,
    /// Whether a person runs the rebuild by hand once quorate's attempts are used up.
    pub is_helped: bool,
}

/// Something that happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Planned {
    /// When, from the beginning.
    pub at: Duration,
    /// To which cluster.
    pub cluster: usize,
    /// What.
    pub what: Happening,
}

/// What can happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Happening {
    /// To a member.
    Member(usize, State),
    /// Two members lose their machines at once: the majority.
    MajorityGone,
    /// The members do not reach one another, or do again.
    Partition(bool),
    /// We reach nothing, or do again.
    Blind(bool),
    /// Clients write.
    Write(i64),
    /// The alert's sender cannot reach us, or can again.
    Deaf(bool),
    /// Alerts about parts of the cluster, all at once.
    Storm(Storm),
    /// The last delivery comes once more, so much later.
    Again(Duration),
    /// The next delivery is so long on its way that later ones may come first.
    Delayed(Duration),
    /// The rule fires for so long, whatever the cluster does.
    FalseAlarm(Duration),
    /// For so long people say anything and mend nothing; then the network is whole again, and they do what they
    /// are asked.
    Trouble(Duration),
    /// Quorate is killed, and comes back.
    Kill(Duration),
    /// Quorate is killed at a commit of the cluster, before or after it is durable.
    KillAtCommit {
        /// Whether it is durable.
        is_durable: bool,
        /// How long it stays away.
        down: Duration,
        /// How many commits go well before.
        spared: u64,
    },
    /// What becomes of a commit of the cluster, after so many that go well.
    Commit(Hurt, u64),
    /// The machine of quorate is suspended.
    Suspended(Duration),
    /// The wall clock is set; seen at the next start.
    WallClock(i64),
    /// Something goes wrong at a question of this kind, after so many that go well.
    Wrong(Asked, Wrong, u64),
    /// A person says anything.
    Person,
}

/// Many alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Storm {
    /// How many.
    pub count: u64,
    /// How many of them are about a node that is not ready, and may open an incident each.
    pub nodes: u64,
}

/// What becomes of a commit that is not durable as it should be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hurt {
    /// Nothing of it is there.
    NotDurable,
    /// Not known, and it is there.
    UnknownThere,
    /// Not known, and it is not there.
    UnknownGone,
}

/// A kind of question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Asked {
    /// A look at the cluster.
    Look,
    /// A run's own look.
    RunLook,
    /// What stands there.
    Before,
    /// An effect.
    Act,
    /// Whether an effect took place.
    Probe,
}

/// What goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wrong {
    /// It answers with an error; an effect did not take place.
    Fails(ErrorKind),
    /// An effect takes place, and the answer is an error.
    FailsAfter(ErrorKind),
    /// No answer in time; an effect did not take place.
    Hangs,
    /// No answer in time; an effect took place.
    HangsAfter,
    /// No answer in time, and the effect takes place later.
    Lags(Duration),
    /// It breaks off.
    Panics,
    /// It answers late, in time.
    Late,
    /// It answers twice.
    Twice,
}

/// Members of every cluster.
pub(super) const MEMBERS: [&str; 3] = ["m1", "m2", "m3"];

/// How long a life goes on once it is calm: a run that is open for two hours then breaks a law.
pub(super) const CALM_FOR: Duration = Duration::from_mins(150);
