//! One cell's journal position, inbox and pending commit.

use std::{collections::VecDeque, sync::Arc};

use tokio_util::sync::DropGuard;

use crate::{
    effects::{
        cell_cancel::CellCancel,
        probe_limits::{Last, PATIENCE},
    },
    persistence::uncertain_commit::UncertainCommit,
};
use quorate_domain::{
    base::time::Time,
    cell::{
        Cell, Step,
        input::{Input, Looked},
    },
    etcd::probe::{evidence::MemberEvidence, reading::Cause},
};
use quorate_store::{Fence, StoreError, StreamName};
use quorate_targets::Target;

/// Inputs that one step takes: more wait for the next one, so that no cluster holds up the others.
const INPUTS_MAX: usize = 256;

/// Why a look counts as failed where only the disk did.
pub(crate) const UNWRITTEN: &str = "the probe results could not be stored";

/// One cell with what the shell keeps beside it.
#[derive(Debug)]
pub(crate) struct Slot {
    /// As it was last durable.
    pub(crate) cell: Arc<Cell>,
    /// Its systems.
    pub(crate) target: Arc<dyn Target>,
    /// Keeps its nodes at hand, where it has any; dropped, that ends.
    pub(crate) following: Option<DropGuard>,
    /// The fence of this owner.
    pub(crate) fence: Fence,
    /// When its last record was made: no later one is earlier.
    pub(crate) last_at: Time,
    /// Entries of its stream that no snapshot stands for.
    pub(crate) tail: u64,
    /// Entries of what is over that are still there, or may be.
    pub(crate) undropped: Vec<u64>,
    /// Some are being dropped.
    pub(crate) is_dropping: bool,
    /// The last snapshot tells of what was dropped since.
    pub(crate) has_dropped: bool,
    /// A snapshot is on its way.
    pub(crate) is_compacting: bool,
    /// What came in and was not stepped yet.
    pub(crate) inbox: VecDeque<Input>,
    /// The step whose commit is under way; boxed, as it holds a whole cell and is there seldom.
    pub(crate) committing: Option<Box<Committing>>,
    /// Not stepped before this time: its last commit did not become durable.
    pub(crate) not_before: Option<Time>,
    /// When its timer is set.
    pub(crate) timer: Option<Time>,
    /// Why it is not stepped any more.
    pub(crate) stopped: Option<String>,
    /// How the last look went.
    pub(crate) last: Last,
    /// Ends its effects.
    pub(crate) cell_cancel: CellCancel,
}

/// A step on its way to the disk.
#[derive(Debug)]
pub(crate) struct Committing {
    /// The step.
    pub(crate) step: Step,
    /// What it was made of, to be given again where it does not become durable.
    pub(crate) inputs: Vec<Input>,
    /// When it was made.
    pub(crate) at: Time,
    /// The systems that it was decided about: a reload may name others before it has landed.
    pub(crate) target: Arc<dyn Target>,
}

fn went(Looked { evidence, began, .. }: &Looked) -> Last {
    let is_silent = |one: &MemberEvidence| {
        let MemberEvidence { client, peer, metrics, process, data, up, .. } = one;
        [client.cause(), peer.cause(), metrics.cause(), process.cause(), data.cause(), up.cause()]
            .contains(&Some(Cause::Timeout))
    };
    let is_whole = !evidence.members.values().any(is_silent)
        && evidence.control.iter().all(|target| target.reachable);
    if evidence.voters.is_some() && is_whole {
        Last::Well
    } else if evidence.at.since(*began) >= PATIENCE {
        Last::Silent
    } else {
        Last::Other
    }
}

impl Slot {
    /// Puts something into the inbox; deliveries of alerts that follow one another are one.
    pub(crate) fn push(&mut self, input: Input) {
        match &input {
            Input::Looked(look) => self.last = went(look),
            Input::LookFailed(_) => self.last = Last::Silent,
            _ => {}
        }
        if let Input::Alerts { alerts, forgotten, .. } = &input
            && let Some(Input::Alerts { alerts: all, forgotten: gone, .. }) = self.inbox.back_mut()
        {
            all.extend_from_slice(alerts);
            gone.extend_from_slice(forgotten);
            return;
        }
        self.inbox.push_back(input);
    }

    /// What the next step is made of. A reload comes first: [`Self::target`] is the new one already.
    pub(super) fn take_inputs(&mut self) -> Vec<Input> {
        self.inbox.make_contiguous().sort_by_key(|input| !matches!(input, Input::Reload(_)));
        let later = self.inbox.split_off(self.inbox.len().min(INPUTS_MAX));
        std::mem::replace(&mut self.inbox, later).into()
    }

    /// Puts back what a step was made of, in front of what came since.
    pub(super) fn put_back(&mut self, inputs: Vec<Input>) {
        for input in inputs.into_iter().rev() {
            match input {
                Input::Ordered(..) | Input::Wake => {}
                // what was seen grows old while the disk does not answer
                Input::Looked(_) => self.inbox.push_front(Input::LookFailed(UNWRITTEN.into())),
                input => self.inbox.push_front(input),
            }
        }
    }
}

impl Slot {
    /// The commit under way, where its answer does not say whether it is there.
    pub(super) fn unsettled(&self, error: StoreError) -> Option<UncertainCommit> {
        let records = &self.committing.as_ref()?.step.records;
        // they were encoded before; what could not be would not be there
        let bodies = records.iter().filter_map(|record| record.encode().ok()).collect();
        let stream = StreamName::Cluster(self.cell.name().clone());
        Some(UncertainCommit { stream, from: self.cell.state.next, bodies, error })
    }
}
