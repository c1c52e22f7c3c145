//! The script of a simulation. Events are listed in advance, so that a failing script can be rerun with fewer of them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::super::SimulatedMemberState;
use quorate_domain::rules::action::ErrorKind;

/// The clusters and events of one simulation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Script {
    /// The seed for everything that is not scripted, such as call durations and operator commands.
    pub seed: u64,
    /// The settings of each cluster.
    pub clusters: Vec<SimClusterSettings>,
    /// The total duration of the simulation.
    pub length: Duration,
    /// The time after which no more faults occur.
    pub calm_from: Duration,
    /// The scripted events, in time order.
    pub events: Vec<ScheduledScriptEvent>,
}

/// The settings of one simulated cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SimClusterSettings {
    /// Whether the cluster is in `propose` mode rather than `auto`.
    pub asks: bool,
    /// The loss budget, in revisions.
    pub budget: u64,
    /// The interval between probes while the cluster is healthy.
    pub look_every: Duration,
    /// Whether the simulated operator runs the rebuild by hand once quorate's attempts are used up.
    pub is_helped: bool,
}

/// A scripted event, with its time and cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ScheduledScriptEvent {
    /// The time since the start of the simulation.
    pub at: Duration,
    /// The index of the affected cluster.
    pub cluster: usize,
    /// The event.
    pub what: ScriptEvent,
}

/// An event that a script can contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ScriptEvent {
    /// The member with this index changes state.
    Member(usize, SimulatedMemberState),
    /// Two members lose their machines at once: the majority.
    MajorityGone,
    /// The members are partitioned from each other (`true`), or reconnected.
    Partition(bool),
    /// quorate is isolated from the network (`true`), or reconnected.
    Blind(bool),
    /// Clients perform this many writes.
    Write(i64),
    /// The alert sender is cut off from quorate (`true`), or reconnected.
    Deaf(bool),
    /// Many node and pod alerts arrive at once.
    Storm(AlertStormSize),
    /// The last delivery is repeated after this delay.
    Again(Duration),
    /// The next delivery is delayed by this long, so later ones may overtake it.
    Delayed(Duration),
    /// The alerting rule fires for this long, regardless of the cluster's state.
    FalseAlarm(Duration),
    /// For this long, the operator gives random commands and fixes nothing. Afterwards the network is healed and the
    /// operator cooperates.
    Trouble(Duration),
    /// quorate is killed, and restarts after this long.
    Kill(Duration),
    /// Quorate is killed at a commit of the cluster, before or after it is durable.
    KillAtCommit {
        /// Whether the commit is durable before the kill.
        is_durable: bool,
        /// How long quorate stays down.
        down: Duration,
        /// The number of commits that succeed first.
        spared: u64,
    },
    /// A commit of the cluster fails in this way, after the given number of successful ones.
    Commit(CommitFailureMode, u64),
    /// quorate's machine is suspended for this long.
    Suspended(Duration),
    /// The wall clock is offset from the true time by this many milliseconds. quorate sees this at its next start.
    WallClock(i64),
    /// A request of this kind misbehaves, after the given number of successful ones.
    Wrong(SimRequestKind, SimRequestFault, u64),
    /// The operator gives a random command.
    Person,
}

/// A burst of alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AlertStormSize {
    /// The number of alerts.
    pub count: u64,
    /// How many of them are about a node that is not ready, and may open an incident each.
    pub nodes: u64,
}

/// How a commit fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CommitFailureMode {
    /// The commit fails, and nothing is written.
    NotDurable,
    /// The outcome is reported as unknown, and the commit is written.
    UnknownThere,
    /// The outcome is reported as unknown, and nothing is written.
    UnknownGone,
}

/// The kind of request that a fault applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum SimRequestKind {
    /// A periodic probe of the cluster.
    Look,
    /// A probe that a run requests.
    RunLook,
    /// An action's read of the state that it is about to change.
    Before,
    /// The action itself.
    Act,
    /// The check of whether an earlier attempt of an action took effect.
    Probe,
}

/// How a request misbehaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SimRequestFault {
    /// The request fails with this error. An action has no effect.
    Fails(ErrorKind),
    /// The action takes effect, but returns this error.
    FailsAfter(ErrorKind),
    /// The request times out. An action has no effect.
    Hangs,
    /// The action takes effect, but times out.
    HangsAfter,
    /// The action times out, and takes effect this much later.
    Lags(Duration),
    /// The request panics.
    Panics,
    /// The request returns late, but within its timeout.
    Late,
    /// The request returns its result twice.
    Twice,
}

/// Members of every cluster.
pub(super) const MEMBERS: [&str; 3] = ["m1", "m2", "m3"];

/// How long a simulation continues after its last fault. This is long enough to detect a run that stays open for two
/// hours.
pub(super) const FAULT_FREE_PERIOD: Duration = Duration::from_mins(150);
