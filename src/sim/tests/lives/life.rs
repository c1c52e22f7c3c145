//! The state of a simulation: its event queue, clusters and pending requests.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use super::{
    super::world::SimClusterModel,
    dice::SimRng,
    faults::{ArmedFaults, Fault},
    intake::SimIntake,
    laws::InvariantChecker,
    report::{InjectedEngineBug, Report},
    script::{AlertStormSize, CommitFailureMode, SimRequestFault, SimRequestKind},
};
use quorate_domain::{
    alert::Incoming,
    base::time::Time,
    cell::{
        Cell, CellConfig, CellTransition,
        effect::{ActionCallRequest, EtcdProbeRequest},
        input::Input,
    },
    etcd::probe::evidence::LastKnownState,
    journal::record::FollowUp,
    rules::action::Call,
};

/// The start time of every simulation.
pub(super) const SIMULATION_START: Time = Time(1_800_000_000_000);
/// A queued event. A leading `u64` is the number of the quorate process that the event belongs to, and most such events
/// are ignored once that process has ended. A `usize` is the cluster's index, except in `Script`.
#[derive(Debug)]
pub(super) enum SimEvent {
    /// A cell's timer expires.
    Wake(u64, usize),
    /// An input arrives for a cell.
    Input(u64, usize, Box<Input>),
    /// A commit completes.
    Landed(u64, usize),
    /// A probe completes.
    Look(u64, usize, Box<PendingSimRequest>),
    /// A call reaches the model.
    Effect(u64, usize, Box<PendingSimRequest>),
    /// Stored alerts are passed to a cell.
    Handed(u64, usize),
    /// The alerting rule is evaluated.
    Rule(usize),
    /// The last alert delivery is sent again, as a duplicate.
    Again(usize),
    /// A delayed delivery arrives. Holds the number of deliveries that had been accepted when it was sent.
    Delayed(usize, Vec<Incoming>, u64),
    /// The alerts of a storm resolve.
    Subsides(usize, AlertStormSize, Time),
    /// The retention sweep runs.
    Sweep(usize),
    /// The operator checks a cluster.
    Person(usize),
    /// quorate restarts.
    Start(u64),
    /// The scripted event with this index occurs.
    Script(usize),
}

/// A cell step whose commit is pending.
#[derive(Debug)]
pub(super) struct PendingSimCommit {
    pub(super) step: CellTransition,
    pub(super) inputs: Vec<Input>,
    pub(super) at: Time,
    /// The failure injected into this commit, if any.
    pub(super) hurt: Option<CommitFailureMode>,
}

/// An encoded record in the simulated journal.
#[derive(Clone, Debug)]
pub(super) struct SimJournalRecord {
    pub(super) kind: &'static str,
    pub(super) body: String,
    pub(super) at: Time,
}

/// One cluster: its machines, its durable state, and its cell while quorate runs.
#[derive(Debug)]
pub(super) struct SimClusterSlot {
    pub(super) world: SimClusterModel,
    pub(super) setup: Arc<CellConfig>,
    pub(super) journal: Vec<SimJournalRecord>,
    pub(super) observed: Option<LastKnownState>,
    pub(super) cell: Option<Cell>,
    pub(super) inbox: VecDeque<Input>,
    pub(super) committing: Option<PendingSimCommit>,
    /// After a failed commit, the time before which the cell is not stepped again.
    pub(super) not_before: Option<Time>,
    /// When the cell's timer expires, in true time.
    pub(super) timer: Option<Time>,
    pub(super) last_at: Time,
    /// The failures queued for later commits.
    pub(super) hurts: ArmedFaults<CommitFailureMode>,
    /// The kills of quorate queued for later commits: whether the commit becomes durable first, and how long quorate
    /// stays down.
    pub(super) kills: ArmedFaults<(bool, Duration)>,
    /// The faults queued for later requests of each kind.
    pub(super) wrongs: BTreeMap<SimRequestKind, ArmedFaults<SimRequestFault>>,
    /// Whether the operator runs the rebuild by hand once quorate's attempts are used up.
    pub(super) is_helped: bool,
    /// Until when the operator gives random commands and fixes nothing.
    pub(super) troubled: Option<Time>,
    /// The last hour counted as having a fault.
    pub(super) struck_in: Option<u64>,
    /// The last hour counted as having an open incident or run.
    pub(super) urgent_in: Option<u64>,
    /// Until when a delayed action is still running on each member.
    pub(super) busy: BTreeMap<String, Time>,
    /// Since when the cluster has had a leader without a break.
    pub(super) led_since: Option<Time>,
    pub(super) laws: InvariantChecker,
    pub(super) patience: OperatorResumeCount,
}

/// A running simulation.
pub(super) struct FaultSimulation {
    pub(super) now: Time,
    pub(super) dice: SimRng,
    pub(super) slots: Vec<SimClusterSlot>,
    pub(super) intake: SimIntake,
    pub(super) report: Report,
    pub(super) sabotage: InjectedEngineBug,
    /// The number of the current or last quorate process. `is_up` says whether it is running.
    pub(super) process: u64,
    pub(super) is_up: bool,
    /// How far quorate's clock is ahead of the true time, in milliseconds. It is set from `wall` at each start.
    pub(super) ahead: i64,
    /// How far the clock of quorate's machine is ahead of the true time, in milliseconds. quorate reads that clock only
    /// when it starts.
    pub(super) wall: i64,
    /// Until when quorate's machine is suspended.
    pub(super) asleep: Time,
    pub(super) queue: BTreeMap<(Time, u64), SimEvent>,
    /// The number of events queued so far. It orders events that are due at the same time.
    pub(super) count: u64,
}

impl FaultSimulation {
    /// The number of whole hours since the simulation started.
    pub(super) fn elapsed_hours(&self) -> u64 {
        self.now.since(SIMULATION_START).as_secs() / 3600
    }

    /// Counts a fault in cluster `at`. The cluster's first fault in each hour also adds one to the report's `hours`.
    pub(super) fn count_fault(&mut self, at: usize, fault: Fault) {
        let hour = self.elapsed_hours();
        self.report.hours += u64::from(self.slots[at].struck_in.replace(hour) != Some(hour));
        *self.report.faults.entry(fault).or_default() += 1;
    }
}

/// A pending probe or call.
#[derive(Debug)]
pub(super) enum PendingSimRequest {
    Look(EtcdProbeRequest, Time, Option<SimRequestFault>),
    RunLook(Time, Option<SimRequestFault>),
    Call(ActionCallRequest, CallFaultState),
    Prove(FollowUp, Call),
}

/// The injected fault and the timing of one call.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallFaultState {
    /// The fault injected into the call, if any.
    pub(super) wrong: Option<SimRequestFault>,
    /// When the call times out.
    pub(super) deadline: Time,
    /// Whether the action continues even if the process that started it has ended.
    pub(super) is_at_work: bool,
    /// True if an earlier call on the same member runs for longer than this call waits for the member's lock.
    pub(super) is_locked_out: bool,
}

/// How often the operator has resumed a parked run.
#[derive(Debug, Default)]
pub(super) struct OperatorResumeCount {
    pub(super) resumed: u32,
}
