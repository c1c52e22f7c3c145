//! Evaluates safety checks, and collects the probes and readings that they ask for.
//!
//! The evidence belongs to one evaluation and is not journalled, so a run collects it again after any interruption.

use std::{collections::BTreeMap, time::Duration};

use super::{Executor, Moved, POLL, Waiting, variables::MaybeLook};
use crate::{
    base::id::RunId,
    cell::{
        effect::{Ask, CallKey, CallWanted, Effect, Place},
        input::Answered,
    },
    rules::{
        action::{Call, ErrorKind, Failure},
        expr::Value,
        playbook::model::Arg,
    },
    run::{path::Path, state::Run, todo::At},
    safety::{Check, Facts, History, Read, Readings, Subject, Unmet},
};

/// How long the engine repeats an inconclusive check before it refuses the action.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// An evaluation in progress.
#[derive(Clone, Debug)]
pub(super) struct Evaluation {
    waiting: Waiting,
    probe: Option<MaybeLook>,
    has_nodes: bool,
    readings: Readings,
    requested: BTreeMap<Place, Read>,
}

impl Evaluation {
    fn new(waiting: Waiting) -> Self {
        Self {
            waiting,
            probe: None,
            has_nodes: false,
            readings: Readings::new(),
            requested: BTreeMap::new(),
        }
    }
}

impl Executor<'_> {
    /// Executes a `require` step.
    pub(super) fn require(
        &mut self,
        run: &Run,
        at: &At<'_>,
        check: Check,
        args: &BTreeMap<String, Arg>,
    ) -> Moved {
        match self.evaluate_step(run, at, check, args) {
            None => return false,
            Some(Ok(())) => self.done(run, at, &Value::map::<&str>([])),
            Some(Err(failure)) => self.failed_try(run.id, &at.path, failure, true),
        }
        true
    }

    /// Evaluates the check of a `require` step. `None` while evidence is being collected.
    pub(super) fn evaluate_step(
        &mut self,
        run: &Run,
        at: &At<'_>,
        check: Check,
        args: &BTreeMap<String, Arg>,
    ) -> Option<Result<(), Failure>> {
        let subject = match self.fill(run, at, args, &[])? {
            Ok(args) => Subject::of(&args),
            Err(error) => return Some(Err(Failure::new(ErrorKind::Invalid, self.unknown(&error)))),
        };
        self.evaluate(run, (&at.path, at.step.timeout), &subject, |facts| check.evaluate(facts))
    }

    /// Evaluates `rule` for the step at `path`. `None` while evidence is being collected.
    pub(super) fn evaluate<T>(
        &mut self,
        run: &Run,
        (path, timeout): (&Path, Duration),
        subject: &Subject,
        rule: impl Fn(&Facts<'_>) -> Result<T, Unmet>,
    ) -> Option<Result<T, Failure>> {
        let now = self.draft.now;
        let first =
            || Evaluation::new(Waiting { next: self.fresh().min(now), ..Waiting::from(now) });
        let evaluation = self.draft.cell.driving.evaluations.get(path).cloned();
        let mut evaluation = evaluation.unwrap_or_else(first);
        self.stand_still(run, &mut evaluation.waiting);
        let history = History::of(run, &self.draft.cell.setup.catalogue);
        while evaluation.requested.is_empty() && self.is_time(evaluation.waiting.next) {
            let cell = &self.draft.cell;
            let outcome = rule(&Facts {
                run,
                history: &history,
                cluster: cell.inventory(),
                subject,
                probe: evaluation.probe.as_ref().map(Option::as_deref),
                nodes: evaluation.has_nodes.then(|| cell.nodes_seen()?.nodes.as_ref()),
                readings: &evaluation.readings,
            });
            let not_before = evaluation.waiting.next.max(self.fresh());
            let result = match outcome {
                Ok(value) => Ok(value),
                Err(Unmet::Violated(why)) => Err(Failure::new(ErrorKind::RefusedByGuard, why)),
                Err(Unmet::Unreadable(failure)) => Err(Failure::new(failure.kind, failure.message)),
                Err(Unmet::Unknown(why)) if now.since(evaluation.waiting.began) >= timeout => {
                    Err(Failure::new(ErrorKind::RefusedByGuard, why))
                }
                Err(Unmet::Unknown(_)) => {
                    evaluation =
                        Evaluation::new(Waiting { next: now.after(POLL), ..evaluation.waiting });
                    continue;
                }
                Err(Unmet::NeedsProbe) => {
                    evaluation.probe = self.look_since(run, not_before);
                    if evaluation.probe.is_none() {
                        break;
                    }
                    continue;
                }
                Err(Unmet::NeedsNodes) => {
                    evaluation.has_nodes = self.nodes_since(not_before).is_some();
                    if !evaluation.has_nodes {
                        break;
                    }
                    continue;
                }
                Err(Unmet::NeedsReadings(reads)) => {
                    evaluation
                        .requested
                        .extend(reads.into_iter().map(|read| self.request(run, path, read)));
                    continue;
                }
            };
            self.draft.cell.driving.evaluations.remove(path);
            return Some(result);
        }
        self.draft.cell.driving.evaluations.insert(path.clone(), evaluation);
        None
    }

    fn request(&mut self, run: &Run, path: &Path, read: Read) -> (Place, Read) {
        let (role, args) = read.call();
        let spec = self.draft.cell.setup.catalogue.values().find(|spec| spec.role == Some(role));
        // A catalogue without the action refuses the call, so the check fails.
        let (action, timeout) = spec.map_or(("", CHECK_TIMEOUT), |spec| (spec.name, spec.timeout));
        let mut call = Call::new(action, args, run.id, self.draft.now);
        self.add_flag(&mut call);
        call.args.extend(run.built.map(|id| ("built".to_owned(), Value::str(id.to_string()))));
        let place = Place::Reading(format!("{path}: {read:?}"), self.draft.now);
        let key = CallKey { run: run.id, place: place.clone() };
        let what = Ask::Act(Value::map::<&str>([]));
        let wanted = CallWanted { key, call, what, timeout, begin_by: None, stale_at: None };
        self.draft.effects.push(Effect::Call(Box::new(wanted)));
        (place, read)
    }

    /// Stores the answer to a reading. An evaluation that has been discarded ignores it.
    pub(super) fn store_reading(&mut self, run: RunId, place: &Place, answer: Answered) {
        let driving = &mut self.draft.cell.driving;
        let mut evaluations = driving.evaluations.values_mut().filter(|_| driving.run == Some(run));
        let found = evaluations.find_map(|one| Some((one.requested.remove(place)?, one)));
        if let (Some((read, evaluation)), Answered::Acted(result)) = (found, answer) {
            evaluation.readings.insert(read, result.map(|done| done.output.to_json()));
        }
    }
}
