//! A parked run on a cluster that has lost its quorum.
//!
//! One run works on a cluster at a time, and one that is parked waits for a person. That may take a night, and
//! the repair of one member must not keep a whole cluster down for as long. So it is taken back; past its point of
//! no return its finalizers clean up. That is tried once. Where it parks again somebody has to look, and what a
//! person began, or what may have destroyed data, is never ended unasked: then it is told who is in the way, and
//! what ends that.

use std::time::Duration;

use super::{Cell, Draft, quarantine::inhibited};
use crate::domain::{
    etcd::observation::Observation,
    journal::record::Record,
    rules::{
        action::{ErrorKind, Failure},
        playbook::model::Destroys,
    },
    run::{
        event::{Outcome, RunEvent, RunRecord},
        parking,
        state::{Run, Stage},
    },
};

/// For how long the quorum must be gone: as long as it has to be before anything is rebuilt.
const GONE_FOR: Duration = Duration::from_mins(1);

impl Cell {
    /// Which parked run keeps a cluster without a quorum from being repaired, and what a person does about it.
    pub(super) fn blocked_by(&self, look: &Observation) -> Option<String> {
        let run = self
            .state
            .open_run()
            .filter(|run| run.parked.is_some() && look.judgement.lacks_quorum())?;
        if self.ends_by_itself(run, look) {
            return None;
        }
        let (id, cluster) = (run.id, self.name());
        let given_up = if run.past_return.is_none() {
            "has what it did taken back"
        } else {
            "has its finalizers clean up"
        };
        Some(format!(
            "{id} is parked, and {cluster} has no quorum: nothing repairs that until you end the run. \
             `quorate abandon {id} --reason …` {given_up}; `quorate resume {id} --reason …` lets it go on"
        ))
    }

    /// Whether a parked run may be ended unasked.
    fn ends_by_itself(&self, run: &Run, look: &Observation) -> bool {
        let answers = run.incident.and_then(|id| self.state.incidents.get(&id));
        let is_lesser = answers.is_some_and(|incident| {
            let mut all = self.setup.rules.responses.values();
            all.any(|other| other.inhibits.contains(&incident.subject.response))
        });
        // only who has looked can say what became of a step in doubt
        let mut stages = run.steps.values().chain(run.entries.values()).map(|row| &row.stage);
        let is_in_doubt = stages.any(|stage| matches!(stage, Stage::Doubted { .. }));
        is_lesser
            && !is_in_doubt
            && (run.unwind.is_none() || only_fails_to_start(run))
            && run.plan.destroys != Destroys::Data
            && !self.setup.is_retired
            && self.claimed_by_another(look).is_none()
    }
}

/// Whether all that keeps a run from being taken back is a member that does not start: given up, it leaves one
/// that is down on its own data, as any crash does.
fn only_fails_to_start(run: &Run) -> bool {
    let left = parking::left(run);
    run.plan.destroys == Destroys::Nothing
        && run.unwind.as_ref().is_some_and(|unwind| !unwind.is_given_up())
        && !left.is_empty()
        && left.iter().all(|(_, entry)| entry.call.traits.releases)
}

impl Draft {
    /// Gives up a run that waits for an API server or a dead host, which may in turn wait for the next run.
    fn end_if_nobody_is_needed(&mut self) {
        let run = self.cell.state.open_run();
        let Some(run) = run.filter(|run| self.cell.is_parked_needlessly(run, self.now)) else {
            return;
        };
        let why = "it was parked, nothing of it needs a person, and other repairs must not wait";
        let cause = run.parked.as_ref().map_or("", parking::cause);
        let is_done = parking::is_at_its_end(run);
        let done = if is_done { "all its steps are done, and that stays; " } else { "" };
        let failure = Failure::new(ErrorKind::Unavailable, format!("{done}{why}: {cause}"));
        let undo = run.past_return.is_none() && !is_done;
        let event = RunEvent::UnwindStarted { outcome: Outcome::Parked, failure, undo };
        self.write(Record::Run(RunRecord { run: run.id, event }));
    }

    /// Ends a parked run of less weight once the quorum has been gone for long enough; not while somebody has
    /// paused the cluster, who may be at work on it.
    pub(super) fn end_if_blocking(&mut self) {
        self.end_if_nobody_is_needed();
        let Some(look) = self.cell.sight.look.clone() else { return };
        if !look.judgement.lacks_quorum() {
            self.cell.sight.without_quorum = None;
            return;
        }
        let since = *self.cell.sight.without_quorum.get_or_insert(self.now);
        let run = self.cell.state.open_run().filter(|run| run.parked.is_some());
        let Some(run) = run.filter(|run| self.cell.ends_by_itself(run, &look)) else { return };
        let answers = run.incident.and_then(|id| Some(&self.incident(id)?.subject.response));
        if answers.is_none_or(|response| inhibited(&self.cell, response, self.now).is_none()) {
            return; // nobody wants to repair it yet
        }
        if self.now.since(since) < GONE_FOR || self.cell.is_left_to_people(self.now) {
            return;
        }
        let undo = run.past_return.is_none();
        let outcome = match (&run.unwind, undo) {
            (Some(_), _) => Outcome::Parked, // given up
            (None, true) => Outcome::Cancelled,
            (None, false) => Outcome::Failed,
        };
        let why = "it was parked while the cluster lost its quorum: a more urgent repair needs the cluster";
        let failure = Failure::new(ErrorKind::RefusedByGuard, why);
        let event = RunEvent::UnwindStarted { outcome, failure, undo };
        self.write(Record::Run(RunRecord { run: run.id, event }));
    }
}
