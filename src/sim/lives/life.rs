//! What there is in a life: its queue's events, the clusters, and what is under way.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use super::{
    super::world::World,
    dice::Dice,
    faults::{Armed, Fault},
    intake::Intake,
    laws::Laws,
    report::{Report, Sabotage},
    script::{Asked, Hurt, Storm, Wrong},
};
use quorate_domain::{
    alert::Incoming,
    base::time::Time,
    cell::{
        Cell, Setup, Step,
        effect::{CallWanted, LookWanted},
        input::Input,
    },
    etcd::probe::evidence::Observed,
    journal::record::FollowUp,
    rules::action::Call,
};

/// When every life begins.
pub(super) const EPOCH: Time = Time(1_800_000_000_000);
/// An event of the queue. What belongs to a process carries its number, and is nothing after its end.
#[derive(Debug)]
pub(super) enum Event {
    /// A cell asked to be stepped.
    Wake(u64, usize),
    /// An answer for a cell.
    Input(u64, usize, Box<Input>),
    /// A commit has its answer.
    Landed(u64, usize),
    /// A look reads.
    Look(u64, usize, Box<Waiting>),
    /// An effect takes place on the model, or not.
    Effect(u64, usize, Box<Waiting>),
    /// Alerts are handed over.
    Handed(u64, usize),
    /// The rule is evaluated.
    Rule(usize),
    /// A delivery comes once more.
    Again(usize),
    /// A delivery that was long on its way comes, with the number of those that were taken before it left.
    Delayed(usize, Vec<Incoming>, u64),
    /// The alerts of a storm resolve.
    Subsides(usize, Storm, Time),
    /// What is over is forgotten.
    Sweep(usize),
    /// A person looks.
    Person(usize),
    /// Quorate is started again.
    Start(u64),
    /// Something of the script.
    Script(usize),
}

/// A step whose records are on their way.
#[derive(Debug)]
pub(super) struct Committing {
    pub(super) step: Step,
    pub(super) inputs: Vec<Input>,
    pub(super) at: Time,
    pub(super) hurt: Option<Hurt>,
}

/// One record as it is kept.
#[derive(Clone, Debug)]
pub(super) struct Kept {
    pub(super) kind: &'static str,
    pub(super) body: String,
    pub(super) at: Time,
}

/// One cluster: its machines, what is durable of it, and its cell while quorate runs.
#[derive(Debug)]
pub(super) struct Slot {
    pub(super) world: World,
    pub(super) setup: Arc<Setup>,
    pub(super) journal: Vec<Kept>,
    pub(super) observed: Option<Observed>,
    pub(super) cell: Option<Cell>,
    pub(super) inbox: VecDeque<Input>,
    pub(super) committing: Option<Committing>,
    pub(super) not_before: Option<Time>,
    /// When its cell is woken next, by the true time.
    pub(super) timer: Option<Time>,
    pub(super) last_at: Time,
    pub(super) hurts: Armed<Hurt>,
    pub(super) kills: Armed<(bool, Duration)>,
    pub(super) wrongs: BTreeMap<Asked, Armed<Wrong>>,
    pub(super) is_helped: bool,
    /// Until when people say anything, and mend nothing.
    pub(super) troubled: Option<Time>,
    /// The last hour that was counted as one with a fault, and as one with something open.
    pub(super) struck_in: Option<u64>,
    pub(super) urgent_in: Option<u64>,
    /// Until when an effect is at work on a member.
    pub(super) busy: BTreeMap<String, Time>,
    /// Since when the cluster has had a leader without a break.
    pub(super) led_since: Option<Time>,
    pub(super) laws: Laws,
    pub(super) patience: Patience,
}

/// A life under way.
pub(super) struct Life {
    pub(super) now: Time,
    pub(super) dice: Dice,
    pub(super) slots: Vec<Slot>,
    pub(super) intake: Intake,
    pub(super) report: Report,
    pub(super) sabotage: Sabotage,
    /// The number of the process that runs, and whether one does.
    pub(super) process: u64,
    pub(super) is_up: bool,
    /// What quorate's clock is ahead of the true time, while it runs.
    pub(super) ahead: i64,
    /// What the wall clock is ahead.
    pub(super) wall: i64,
    /// Until when the machine of quorate sleeps.
    pub(super) asleep: Time,
    pub(super) queue: BTreeMap<(Time, u64), Event>,
    pub(super) count: u64,
}

impl Life {
    /// Which hour of the life it is.
    pub(super) fn hour(&self) -> u64 {
        self.now.since(EPOCH).as_secs() / 3600
    }

    /// Counts a fault that struck a cluster, and its hour once.
    pub(super) fn struck(&mut self, at: usize, fault: Fault) {
        let hour = self.hour();
        self.report.hours += u64::from(self.slots[at].struck_in.replace(hour) != Some(hour));
        *self.report.faults.entry(fault).or_default() += 1;
    }
}

/// A question on its way to the machines.
#[derive(Debug)]
pub(super) enum Waiting {
    Look(LookWanted, Time, Option<Wrong>),
    RunLook(Time, Option<Wrong>),
    Call(CallWanted, CallWay),
    Prove(FollowUp, Call),
}

/// How a call goes.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallWay {
    pub(super) wrong: Option<Wrong>,
    /// When its limit is over.
    pub(super) deadline: Time,
    /// Whether it goes on whoever began it.
    pub(super) is_at_work: bool,
    /// Whether an earlier one is at work for longer than is waited.
    pub(super) is_locked_out: bool,
}

/// How often a person tried.
#[derive(Debug, Default)]
pub(super) struct Patience {
    pub(super) resumed: u32,
}
