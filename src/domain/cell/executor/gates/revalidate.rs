//! Gates that repeat earlier checks after a restart, a stall or an approval.

use std::time::Duration;

use super::{Blocked, Gates};
use crate::{
    base::time::Time,
    cell::{
        effect::Place,
        executor::{AGE_MAX, cancel::gives_back},
    },
    rules::{
        action::{Changes, ErrorKind, Failure},
        playbook::model::{Step, StepKind},
    },
    run::{
        state::{Stage, StepRun},
        todo::At,
    },
    safety::Check,
};

/// The `require` steps that are repeated after an interruption. They guard fences, which no gate checks for them.
const REPEATED: [Check; 4] =
    [Check::QuorumStillLost, Check::NotAVoter, Check::SingleCluster, Check::QuorumPreserved];

/// The maximum age of host readings when a resumed run passes its point of no return. Given more time, operators may
/// have built a cluster on those hosts.
const READ_MAX: Duration = Duration::from_secs(30);
const TOO_OLD: &str = "the host checks are out of date because quorate was down or its store was slow. The next attempt repeats them";

/// How often a step restarts because its probe is too old. Reading its target may take that long every time.
const ANEW_MAX: u8 = 3;

impl Gates<'_, '_> {
    /// After an interruption, repeats the `expect` and `require` steps since the last change. Earlier ones may no
    /// longer hold because of the run's own work. This applies before the first change and before a fence.
    pub(super) fn check_expectations(&mut self) -> Result<(), Blocked> {
        let Self { run, at, action, .. } = *self;
        let changes = |step: &Step| matches!(&step.kind, StepKind::Action(call) if call.traits.changes.is_of_cluster());
        // Without an `approve` step, every `expect` ran before the engine's own approval request.
        let was_asked = || {
            run.approval.is_some()
                && run.passed_digest().is_none()
                && !run.has_changed(Changes::is_of_cluster)
                && !self.executor.draft.cell.aim_of(run).about.is_of_kubernetes()
        };
        if !changes(at.step) || !(self.executor.draft.cell.driving.is_taken_up || was_asked()) {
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
            has_read
                && Some(row.order) > last_done
                && self.executor.draft.now.since(row.at) > READ_MAX
        };
        if at.step.irreversible && gives_back(run) && rows().any(is_old) {
            self.executor.cancel(run.id, TOO_OLD);
            return Err(Blocked::Changed);
        }
        if last.is_some() && !action.traits.fences {
            return Ok(());
        }
        let fresh = run
            .approval
            .iter()
            .map(|yes| yes.at)
            .fold(self.executor.fresh(), Time::max)
            .min(self.executor.draft.now);
        for (path, row, step) in rows().filter(|(_, row, _)| Some(row.order) > last) {
            let earlier = At { path: path.clone(), step };
            let Some(said) = row.output().map_or(Ok(None), |_| self.repeat(&earlier, fresh))?
            else {
                continue;
            };
            let why = format!(
                "step {path} no longer holds. Check whether someone else has repaired the cluster. {said}"
            );
            if run.past_return.is_none() {
                self.executor.cancel(run.id, &why);
            } else {
                self.executor.fail_unstarted(run, at, Failure::new(ErrorKind::RefusedByGuard, why));
            }
            return Err(Blocked::Changed);
        }
        Ok(())
    }

    /// Evaluates an earlier step again. Returns the reason if it no longer holds.
    fn repeat(&mut self, at: &At<'_>, fresh: Time) -> Result<Option<String>, Blocked> {
        let (executor, run) = (&mut *self.executor, self.run);
        if let StepKind::Expect { that, message } = &at.step.kind {
            return Ok(
                match executor.truth(run, Some(at), that, fresh, &[]).ok_or(Blocked::Waiting)? {
                    Ok(true) => None,
                    Ok(false) => Some(executor.refusal(run, at, message).ok_or(Blocked::Waiting)?),
                    Err(error) => Some(executor.unknown(&error)),
                },
            );
        }
        let StepKind::Require { check, args } = &at.step.kind else { return Ok(None) };
        if !REPEATED.contains(check) {
            return Ok(None);
        }
        let result = executor.evaluate_step(run, at, *check, args).ok_or(Blocked::Waiting)?;
        Ok(result.err().map(|failure| failure.message))
    }

    /// Treats a stall of quorate or its disk as an interruption, so that no member is fenced on an old probe. Returns
    /// the time by which the call must start.
    pub(super) fn check_freshness(&mut self) -> Result<Option<Time>, Blocked> {
        let Self { run, at, action, .. } = *self;
        if !action.traits.changes.is_of_cluster()
            || at.step.irreversible
            || self.executor.draft.cell.aim_of(run).about.is_of_kubernetes()
        {
            return Ok(None);
        }
        let driving = &mut self.executor.draft.cell.driving;
        let is_waiting = driving.looking.is_some() && driving.begun_anew.contains_key(&at.path);
        let times = driving.begun_anew.entry(at.path.clone()).or_default();
        let is_old =
            action.traits.fences && self.executor.draft.now.since(driving.seen_until) > AGE_MAX;
        if is_old && !is_waiting && *times < ANEW_MAX {
            *times += 1;
            driving.seen_until = self.executor.draft.now;
            self.executor.take_up();
            return Err(Blocked::Changed);
        }
        let look = driving.look.as_ref().and_then(|seen| seen.look.clone());
        if action.traits.fences
            && gives_back(run)
            && look.is_some_and(|look| self.executor.give_back(run.id, &look))
        {
            return Err(Blocked::Changed);
        }
        Ok(Some(self.executor.begin_within(&Place::Step(at.path.clone()))))
    }
}
