//! One cell's journal position, inbox and pending commit.

use std::{collections::VecDeque, sync::Arc};

use tokio_util::sync::DropGuard;

use crate::{
    effects::{
        cell_cancel::CellCancelTokens,
        probe_limits::{LastProbeOutcome, SLOW_PROBE_THRESHOLD},
    },
    persistence::uncertain_commit::UncertainCommit,
};
use quorate_domain::{
    base::time::Time,
    cell::{
        Cell, CellTransition,
        input::{EtcdProbeResult, Input},
    },
    etcd::probe::{evidence::MemberEvidence, reading::UnknownReadingCause},
};
use quorate_store::{Fence, StoreError, StreamName};
use quorate_targets::Target;

/// The most inputs in one step. The rest wait for the next step, so that one cluster cannot delay the others.
const INPUTS_MAX: usize = 256;

/// The failure reason for a probe that succeeded but whose results could not be committed.
pub(crate) const PROBE_NOT_STORED_REASON: &str = "the probe results could not be stored";

/// One cell, with the main loop's bookkeeping for it.
#[derive(Debug)]
pub(crate) struct CellSlot {
    /// The cell's last durable state.
    pub(crate) cell: Arc<Cell>,
    /// The target through which the cluster is probed and repaired.
    pub(crate) target: Arc<dyn Target>,
    /// The guard of the watch on the cluster's Kubernetes nodes, if it has one. Dropping it stops the watch.
    pub(crate) following: Option<DropGuard>,
    /// The fencing token that this process got when it claimed the cluster's journal stream.
    pub(crate) fence: Fence,
    /// The time of the last record. Later records never have an earlier time.
    pub(crate) last_at: Time,
    /// The number of entries after the last snapshot.
    pub(crate) tail: u64,
    /// Positions of expired entries that may not have been deleted yet.
    pub(crate) undropped: Vec<u64>,
    /// Whether a deletion of expired entries is in progress.
    pub(crate) is_dropping: bool,
    /// Whether the last snapshot of the cell's state refers to journal entries that have since been deleted.
    pub(crate) has_dropped: bool,
    /// Whether a snapshot is in progress.
    pub(crate) is_compacting: bool,
    /// Inputs that wait for the next step.
    pub(crate) inbox: VecDeque<Input>,
    /// The step whose commit is pending. Boxed, because it holds a whole cell and is usually absent.
    pub(crate) committing: Option<Box<UncommittedStep>>,
    /// After a failed commit, the earliest time of the next step.
    pub(crate) not_before: Option<Time>,
    /// When the cell's timer expires.
    pub(crate) timer: Option<Time>,
    /// Why the cell was stopped, if it was.
    pub(crate) stopped: Option<String>,
    /// How the last probe went.
    pub(crate) last: LastProbeOutcome,
    /// Cancels the cell's effects.
    pub(crate) cell_cancel: CellCancelTokens,
}

/// A cell step whose commit is pending.
#[derive(Debug)]
pub(crate) struct UncommittedStep {
    /// The step's records, effects and next state.
    pub(crate) step: CellTransition,
    /// The step's inputs, which are queued again if the commit fails.
    pub(crate) inputs: Vec<Input>,
    /// The time of the step.
    pub(crate) at: Time,
    /// The target at the time of the step. A reload may replace the slot's target before the commit completes.
    pub(crate) target: Arc<dyn Target>,
}

fn classify_probe(EtcdProbeResult { evidence, began, .. }: &EtcdProbeResult) -> LastProbeOutcome {
    let is_silent = |one: &MemberEvidence| {
        let MemberEvidence { client, peer, metrics, process, data, up, .. } = one;
        [client.cause(), peer.cause(), metrics.cause(), process.cause(), data.cause(), up.cause()]
            .contains(&Some(UnknownReadingCause::Timeout))
    };
    let is_whole = !evidence.members.values().any(is_silent)
        && evidence.control.iter().all(|target| target.reachable);
    if evidence.quorum_read.is_some() && is_whole {
        LastProbeOutcome::Well
    } else if evidence.at.since(*began) >= SLOW_PROBE_THRESHOLD {
        LastProbeOutcome::Silent
    } else {
        LastProbeOutcome::Other
    }
}

impl CellSlot {
    /// Adds an input to the inbox. Consecutive batches of alerts are merged.
    pub(crate) fn push_input(&mut self, input: Input) {
        match &input {
            Input::EtcdProbed(look) => self.last = classify_probe(look),
            Input::EtcdProbeFailed(_) => self.last = LastProbeOutcome::Silent,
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

    /// Takes the inputs for the cell's next step. Reloads come first: [`Self::target`] already follows the new
    /// configuration, so the cell must adopt it too before it handles other inputs.
    pub(super) fn take_inputs(&mut self) -> Vec<Input> {
        self.inbox.make_contiguous().sort_by_key(|input| !matches!(input, Input::Reload(_)));
        let later = self.inbox.split_off(self.inbox.len().min(INPUTS_MAX));
        std::mem::replace(&mut self.inbox, later).into()
    }

    /// Returns a failed step's inputs to the front of the inbox. Commands are dropped, since they already got an error.
    pub(super) fn requeue_inputs(&mut self, inputs: Vec<Input>) {
        for input in inputs.into_iter().rev() {
            match input {
                Input::OperatorCommand(..) | Input::AddressProbed(..) | Input::Wake => {}
                // Discard probe results, which become stale while the store is failing.
                Input::EtcdProbed(_) => {
                    self.inbox.push_front(Input::EtcdProbeFailed(PROBE_NOT_STORED_REASON.into()));
                }
                input => self.inbox.push_front(input),
            }
        }
    }
}

impl CellSlot {
    /// Describes the pending commit, so that its unknown outcome can be read back from the store.
    pub(super) fn to_uncertain_commit(&self, error: StoreError) -> Option<UncertainCommit> {
        let records = &self.committing.as_ref()?.step.records;
        // These records were encoded for the commit, so encoding them again succeeds.
        let bodies = records.iter().filter_map(|record| record.encode().ok()).collect();
        let stream = StreamName::Cluster(self.cell.name().clone());
        Some(UncertainCommit { stream, from: self.cell.state.next_position, bodies, error })
    }
}
