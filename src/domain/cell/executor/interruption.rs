//! Continues a run after an interruption: a restart, a stall or a broken connection.
//!
//! While quorate was away, the run was parked or a try was cut off, people may have finished the repair by hand. What
//! was begun is never skipped, for it may yet take effect, and its undo and finalizers have to stay: it fails. Only a
//! removal has none ([`Run::may_skip_again`]).

use std::time::Duration;

use super::{AGE_MAX, Draft, Moved, cancel::gives_back};
use crate::{
    base::{
        id::{EtcdId, MemberName, RunId},
        time::Time,
    },
    cell::{effect::Place, variables::missing},
    etcd::probe::observation::Observation,
    inventory::Member,
    journal::record::{Record, WordEnded},
    rules::{
        action::{Changes, Done, ErrorKind, Failure},
        expr::Value,
        playbook::model::{ActionCall, Step, StepKind},
    },
    run::{
        event::RunEvent,
        path::Path,
        state::{Run, Stage, StepRun},
        todo::At,
    },
};

/// Tries of a step up to which a broken connection counts as chance.
const LOST_MAX: u32 = 3;

/// How old the last readings of the hosts may be on which a run that was taken up destroys data: in more time people
/// build a cluster there.
const READ_MAX: Duration = Duration::from_secs(30);
const TOO_OLD: &str = "the hosts were read for the point of no return before quorate was away or its store was slow: the next attempt reads them anew";

/// How often a step is begun anew for the age of its look: what is read before it may take that long each time.
const ANEW_MAX: u8 = 3;

impl Draft {
    /// A step whose connection broke goes on as after a crash: it is done again, with all that is asked before that,
    /// where it took no effect or may be repeated. Any other result is handed back.
    pub(super) fn unless_lost(
        &mut self,
        id: RunId,
        place: &Place,
        result: Result<Done, Failure>,
    ) -> Option<Result<Done, Failure>> {
        let failure = match result {
            Err(failure) if failure.was_lost => Failure { was_lost: false, ..failure },
            result => return Some(result),
        };
        let (Place::Step(step), Some(run)) = (place, self.cell.state.runs.get(&id)) else {
            return Some(Err(failure));
        };
        let is_chance = run.steps.get(step).is_some_and(|row| row.attempts <= LOST_MAX);
        if !is_chance || (failure.still_running && !run.repeats(step)) {
            return Some(Err(failure));
        }
        let step = step.clone();
        let event = if failure.still_running {
            let failure = Failure::new(ErrorKind::Other, failure.message);
            RunEvent::StepFailed { step, failure, last: false }
        } else {
            RunEvent::StepDisproved { step, finding: failure.message }
        };
        self.record(id, event);
        None
    }

    /// A point of no return that its target refuses, having found that nothing was done, is not passed: the run goes back.
    pub(super) fn refused_or_failed(&mut self, id: RunId, step: &Path, failure: Failure) {
        let run = self.cell.state.runs.get(&id).filter(|run| run.unwind.is_none());
        let is_final =
            |step: &Step| matches!(&step.kind, StepKind::Action(call) if call.traits.is_final);
        let is_return = run.is_some_and(|run| {
            run.past_return.as_ref() == Some(step) && run.plan.step(step).is_some_and(is_final)
        });
        let is_refused = failure.did_nothing && failure.kind == ErrorKind::RefusedByGuard;
        if is_refused {
            self.end_word_on_spared(id, step, &failure.message);
        }
        if !(is_return && is_refused) {
            return self.failed_try(id, step, failure, false);
        }
        let (step, finding) = (step.clone(), failure.message.clone());
        self.record(id, RunEvent::StepDisproved { step: step.clone(), finding });
        self.record(id, RunEvent::StepFailed { step, failure, last: true });
    }

    /// A removal that finds its member alive ends the word on it: no look sees one that the inventory does not name.
    fn end_word_on_spared(&mut self, run: RunId, step: &Path, why: &str) {
        let Some((traits, call)) = self.stored_call(run, &Place::Step(step.clone())) else {
            return;
        };
        let Some(id) = call.text("id").filter(|_| traits.is_final).and_then(EtcdId::parse) else {
            return;
        };
        if let Some((member, _)) =
            self.cell.state.attested.iter().find(|(_, word)| word.id == Some(id))
        {
            self.write(Record::WordEnded(WordEnded {
                member: member.clone(),
                why: why.to_owned(),
            }));
        }
    }

    /// That quorate or its disk stood still is a break, too. No member is taken down on an old look, and nothing
    /// is changed by a record that takes longer than until this time to write. `Err`: come again.
    pub(super) fn stale_at(
        &mut self,
        run: &Run,
        at: &At<'_>,
        call: &ActionCall,
    ) -> Result<Option<Time>, Moved> {
        if !call.traits.changes.is_of_cluster()
            || at.step.irreversible
            || self.cell.aim_of(run).about.is_of_kubernetes()
        {
            return Ok(None);
        }
        let driving = &mut self.cell.driving;
        let is_waiting = driving.looking.is_some() && driving.begun_anew.contains_key(&at.path);
        let times = driving.begun_anew.entry(at.path.clone()).or_default();
        let is_old = call.traits.fences && self.now.since(driving.seen_until) > AGE_MAX;
        if is_old && !is_waiting && *times < ANEW_MAX {
            *times += 1;
            driving.seen_until = self.now;
            self.take_up();
            return Err(true);
        }
        let look = driving.look.as_ref().and_then(|seen| seen.look.clone());
        if call.traits.fences
            && gives_back(run)
            && look.is_some_and(|look| self.give_back(run.id, &look))
        {
            return Err(true);
        }
        Ok(Some(self.begin_within(&Place::Step(at.path.clone()))))
    }

    /// Until when a call has to begin that is decided now. A disk that is always slow gets through.
    pub(super) fn begin_within(&self, place: &Place) -> Time {
        self.now.after(AGE_MAX * (self.cell.driving.late.get(place).unwrap_or(&0) + 1))
    }

    /// While its run is at work the cell is stepped every few seconds. Where it was not, quorate stood still, or its
    /// disk hung or was full.
    pub(super) fn notice_standstill(&mut self) {
        if self.cell.driving.expectant_at.take().is_some_and(|at| self.now.since(at) > AGE_MAX) {
            self.take_up();
        }
    }

    /// See [`Self::notice_standstill`]; at the end of a step.
    pub(super) fn keep_time(&mut self) {
        // what a person approves is compared with what is there then
        if self.cell.state.open_run().is_some_and(|run| run.is_active() && !run.is_asking()) {
            self.cell.driving.expectant_at = Some(self.now);
            self.wake_at(self.now.after(AGE_MAX / 2));
        }
    }

    /// Goes on as after a restart: all that was about to begin, in any iteration, is asked about anew.
    pub(in crate::cell) fn take_up(&mut self) {
        self.forget_readings();
        let driving = &mut self.cell.driving;
        driving.is_taken_up = true;
        // nothing was read meanwhile: that time counts neither against a condition nor for it
        for waiting in driving.waits.values_mut() {
            (waiting.began, waiting.holds) = (self.now, None);
        }
        let unbegun = driving.under_way.iter().filter(|(_, one)| one.is_unbegun());
        driving.outdated.extend(unbegun.map(|(place, _)| place.clone()));
    }

    /// A run destroys data only where the host of each member that it has fenced answers: on one that quorate cannot ask
    /// people may have built a cluster, and no word on its member was about that. `Err`: come again.
    pub(super) fn may_pass_return(&mut self, run: &Run, at: &At<'_>) -> Result<(), Moved> {
        if !at.step.irreversible || !gives_back(run) {
            return Ok(());
        }
        let fresh = self.fresh();
        let Some(look) = self.look_since(run, fresh).ok_or(false)? else { return Ok(()) };
        let Some(why) = self.unheard_fence(run, &look) else { return Ok(()) };
        self.cancel(run.id, &why);
        Err(true)
    }

    /// What is said of a host that does not answer, where the run has fenced a member.
    pub(super) fn unheard_fence(&self, run: &Run, look: &Observation) -> Option<String> {
        let is_unseen = |member: &&Member| {
            look.evidence.hosts.get(&member.host).is_some_and(|host| !host.reachable)
        };
        let fenced = run.quiesced.keys().map(MemberName::as_str);
        let mut fenced = fenced.filter_map(|name| self.cell.inventory().member(name));
        let Member { name, host, .. } = fenced.find(is_unseen)?;
        Some(format!(
            "{host} does not answer any more since {name} was fenced there, and people may have built a cluster on it. \
             Bring it back, or let quorate in again where it is denied (`quorate doctor` tells). If it stays away, this run parks: power it off, `quorate abandon` the run and `quorate attest` \
             {name}; the next one goes on without it"
        ))
    }

    /// Before the first change of a run that was taken up, and before it takes a member down: what it has expected since
    /// its last change holds still. Against earlier expectations its own work may stand. `Err`: come again.
    pub(super) fn may_go_on(
        &mut self,
        run: &Run,
        at: &At<'_>,
        call: &ActionCall,
    ) -> Result<(), Moved> {
        let changes = |step: &Step| matches!(&step.kind, StepKind::Action(call) if call.traits.changes.is_of_cluster());
        // where the playbook has no question of its own, all that it expects has come before ours
        let was_asked = || {
            run.approval.is_some()
                && run.passed_digest().is_none()
                && !run.has_changed(Changes::is_of_cluster)
                && !self.cell.aim_of(run).about.is_of_kubernetes()
        };
        if !changes(at.step) || !(self.cell.driving.is_taken_up || was_asked()) {
            return Ok(());
        }
        let rows =
            || run.steps.iter().filter_map(|(path, row)| Some((path, row, run.plan.step(path)?)));
        let begun = rows()
            .filter(|(_, row, step)| row.started && row.stage != Stage::Disproved && changes(step));
        let last = begun.map(|(_, row, _)| row.order).max();
        let done = rows().filter(|(_, row, step)| row.output().is_some() && changes(step));
        let last_done = done.map(|(_, row, _)| row.order).max();
        let is_old = |(_, row, step): (_, &StepRun, &Step)| {
            let has_read = matches!(step.kind, StepKind::Action(_)) && row.output().is_some();
            has_read && Some(row.order) > last_done && self.now.since(row.at) > READ_MAX
        };
        if at.step.irreversible && gives_back(run) && rows().any(is_old) {
            self.cancel(run.id, TOO_OLD);
            return Err(true);
        }
        if last.is_some() && !call.traits.fences {
            return Ok(());
        }
        let fresh =
            run.approval.iter().map(|yes| yes.at).fold(self.fresh(), Time::max).min(self.now);
        for (path, row, step) in rows().filter(|(_, row, _)| Some(row.order) > last) {
            let (StepKind::Expect { that, message }, Stage::Done { .. }) = (&step.kind, &row.stage)
            else {
                continue;
            };
            let expected = At { path: path.clone(), step };
            let truth = self.truth(run, Some(&expected), that, fresh, &[]).ok_or(false)?;
            if truth == Ok(true) {
                continue;
            }
            let said = self.text(run, &expected, message).ok_or(false)?.ok();
            let said = said.as_ref().and_then(Value::as_str).filter(|_| truth == Ok(false));
            let why = format!(
                "what step {path} had found is not so any more, or not known. \
                 Look at the cluster: people may have done the rest{}",
                said.map(|said| format!(". {said}")).unwrap_or_default()
            );
            if run.past_return.is_none() {
                self.cancel(run.id, &why);
            } else {
                self.fail_unstarted(run, at, Failure::new(ErrorKind::RefusedByGuard, why));
            }
            return Err(true);
        }
        Ok(())
    }

    /// Whether a step may take a member down now, or begin its start once more. `Err`: come again.
    pub(super) fn may_fence(
        &mut self,
        run: &Run,
        at: &At<'_>,
        call: &ActionCall,
    ) -> Result<(), Moved> {
        let was_begun = run.steps.get(&at.path).is_some_and(|row| row.started);
        let is_asked = call.traits.fences || (call.traits.releases && was_begun);
        if !is_asked || !(was_begun || self.cell.driving.is_taken_up) {
            return Ok(());
        }
        let fresh = self.fresh();
        // the cell's own looks would find that, too, but none has to come in before this step
        let mut is_seen = true;
        if call.traits.fences && gives_back(run) {
            let look = self.look_since(run, fresh).ok_or(false)?;
            is_seen = look.is_some();
            if look.is_some_and(|look| self.give_back(run.id, &look)) {
                return Err(true);
            }
        }
        if let Some(when) = at.step.when.as_ref().filter(|_| was_begun) {
            let why = match self.truth(run, Some(at), when, fresh, &[]).ok_or(false)? {
                Ok(true) => None,
                Ok(false) => Some("holds no more".to_owned()),
                Err(error) => {
                    Some(format!("cannot be evaluated ({} is not known)", missing(&error)))
                }
            };
            if let Some(why) = why {
                let text = format!(
                    "it was begun and is not done again, for its `when` {why}: {}. Look at the cluster: people \
                     may have done the rest",
                    when.source()
                );
                self.fail_unstarted(run, at, Failure::new(ErrorKind::RefusedByGuard, text));
                return Err(true);
            }
        }
        self.cell.driving.is_taken_up &= !(is_seen && call.traits.fences);
        Ok(())
    }
}
