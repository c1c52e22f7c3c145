//! The doubts about a cluster's history, and the backups that they protect.
//!
//! A *doubt* is a finding that etcd serves data that does not continue the revisions that quorate saw before.
//!
//! A doubt ends in one of three ways: an operator accepts the new history, quorate rebuilds or restores the cluster, or
//! the former history serves again. The first two give up that history, and leave a loss record.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::cluster::ClusterState;
use crate::{
    base::{attribution::Attribution, id::LossId, time::Time},
    etcd::{probe::doubt::HistoryDoubt, recovery::loss::LossState},
};

/// How long the last backup of a former history is kept after its loss was acknowledged.
const PIN_AFTER_ACKNOWLEDGEMENT: Duration = Duration::from_hours(30 * 24);

/// See [`Record::DoubtChanged`](super::record::Record::DoubtChanged).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum DoubtEvent {
    /// A cluster was seen to serve another history.
    Raised(HistoryDoubt),
    /// The former history serves again.
    Cleared,
    /// An operator gave up the former history.
    Accepted {
        /// The record of what that lost.
        loss: LossId,
        /// The operator and their reason.
        #[serde(flatten)]
        attribution: Attribution,
    },
}

/// A cluster's doubts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryDoubts {
    /// The open doubts, oldest first. There are several if different clusters took the former one's place in turn.
    pub open: Vec<HistoryDoubt>,
    /// The doubts whose former history was given up, each with the record of that loss.
    given_up: Vec<(HistoryDoubt, LossId)>,
}

impl HistoryDoubts {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.given_up.is_empty()
    }

    /// The doubts that arose after `time` and were not cleared, whether or not they are still open.
    pub(crate) fn raised_after(&self, time: Time) -> impl Iterator<Item = &HistoryDoubt> {
        let given_up = self.given_up.iter().map(|(doubt, _)| doubt);
        given_up.chain(&self.open).filter(move |doubt| doubt.since > time)
    }

    pub(super) fn apply(&mut self, event: &DoubtEvent) {
        match event {
            DoubtEvent::Raised(doubt) => self.open.push(doubt.clone()),
            DoubtEvent::Cleared => self.open.clear(),
            DoubtEvent::Accepted { loss, .. } => self.give_up_former_history(*loss),
        }
    }

    pub(super) fn give_up_former_history(&mut self, loss: LossId) {
        self.given_up.extend(self.open.drain(..).map(|doubt| (doubt, loss)));
    }
}

impl ClusterState {
    /// When a rebuild, a restore or an accepted history began the history that was seen at `seen`.
    pub fn history_began_at(&self, seen: Time) -> Option<Time> {
        let accepted = self.doubts.given_up.iter().filter_map(|(_, loss)| self.losses.get(loss));
        self.rebuild_losses().chain(accepted).map(|loss| loss.at).filter(|at| *at <= seen).max()
    }

    /// The times at or before each of which the newest backup must be kept, in order.
    ///
    /// A doubt counts while it is open, and until 30 days after its loss is acknowledged. It gives the time at which
    /// the former history was last seen. It also gives the time at which it arose, because that history's last backup
    /// may have been stored after its last probe.
    pub fn backup_pins(&self, now: Time) -> Vec<Time> {
        let is_recent = |at: Time| now.since(at) < PIN_AFTER_ACKNOWLEDGEMENT;
        let given_up = self.doubts.given_up.iter().filter(|(_, loss)| {
            self.losses.get(loss).is_none_or(|loss| match &loss.state {
                LossState::Possible => true,
                LossState::Acknowledged { at, .. } => is_recent(*at),
                LossState::Nothing => is_recent(loss.at),
            })
        });
        let doubts = given_up.map(|(doubt, _)| doubt).chain(&self.doubts.open);
        let mut pins: Vec<Time> = doubts.flat_map(|it| [it.last_seen, it.since]).collect();
        pins.sort_unstable();
        pins.dedup();
        pins
    }
}
