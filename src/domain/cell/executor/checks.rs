//! Evaluates safety checks, and collects the probes and readings that they ask for.
//!
//! The evidence belongs to one evaluation and is not journalled, so a run collects it again after any interruption.

use std::{collections::BTreeMap, time::Duration};

use super::{
    ConditionWaitState, MadeProgress, POLL_INTERVAL, RunExecutor, variables::MaybeObservation,
};
use crate::{
    cell::{
        effect::{ActionCallRequest, CallKey, CallPhase, CallSite, Effect},
        input::ActionPhaseOutcome,
    },
    rules::{
        action::{Call, ErrorKind, Failure},
        expr::Value,
        playbook::model::Arg,
    },
    run::{path::Path, state::Run, todo::LocatedStep},
    safety::{
        ActionHistory, Check, CheckSubject, SafetyCheckInput, SafetyRead, SafetyReadResults,
        UnmetCheck,
    },
};

/// How long the engine repeats an inconclusive check before it refuses the action.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// An evaluation in progress.
#[derive(Clone, Debug)]
pub(super) struct CheckEvaluation {
    waiting: ConditionWaitState,
    probe: Option<MaybeObservation>,
    has_nodes: bool,
    readings: SafetyReadResults,
    requested: BTreeMap<CallSite, SafetyRead>,
}

impl CheckEvaluation {
    fn new(waiting: ConditionWaitState) -> Self {
        Self {
            waiting,
            probe: None,
            has_nodes: false,
            readings: SafetyReadResults::new(),
            requested: BTreeMap::new(),
        }
    }
}

impl RunExecutor<'_> {
    /// Executes a `require` step.
    pub(super) fn execute_require_step(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        check: Check,
        args: &BTreeMap<String, Arg>,
    ) -> MadeProgress {
        match self.evaluate_require_check(run, at, check, args) {
            None => return false,
            Some(Ok(())) => self.record_unchanged_success(run, at, &Value::map::<&str>([])),
            Some(Err(failure)) => self.record_failed_attempt(
                run.id, &at.path, failure, /* failed_before_start */ true,
            ),
        }
        true
    }

    /// Evaluates the check of a `require` step. `None` while evidence is being collected.
    pub(super) fn evaluate_require_check(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        check: Check,
        args: &BTreeMap<String, Arg>,
    ) -> Option<Result<(), Failure>> {
        let subject = match self.evaluate_args(run, at, args, &[])? {
            Ok(args) => CheckSubject::from_args(&args),
            Err(error) => {
                return Some(Err(Failure::new(
                    ErrorKind::Invalid,
                    self.explain_eval_error(&error),
                )));
            }
        };
        self.evaluate_safety_checks(run, (&at.path, at.step.timeout), &subject, |facts| {
            check.evaluate(facts)
        })
    }

    /// Evaluates `checks` for the step at `path`. `None` while evidence is being collected.
    pub(super) fn evaluate_safety_checks<T>(
        &mut self,
        run: &Run,
        (path, timeout): (&Path, Duration),
        subject: &CheckSubject,
        checks: impl Fn(&SafetyCheckInput<'_>) -> Result<T, UnmetCheck>,
    ) -> Option<Result<T, Failure>> {
        let now = self.draft.now;
        let new_evaluation = || {
            CheckEvaluation::new(ConditionWaitState {
                next: self.freshness_cutoff().min(now),
                ..ConditionWaitState::starting_at(now)
            })
        };
        let evaluation = self.work.evaluations.get(path).cloned();
        let mut evaluation = evaluation.unwrap_or_else(new_evaluation);
        self.suspend_wait_timeout(run, &mut evaluation.waiting);
        let history = ActionHistory::of(run, &self.draft.cell.setup.catalogue);
        while evaluation.requested.is_empty() && self.is_due_else_schedule(evaluation.waiting.next)
        {
            let cell = &self.draft.cell;
            let kubernetes = cell.last_kubernetes_observation();
            let outcome = checks(&SafetyCheckInput {
                run,
                history: &history,
                cluster: cell.inventory(),
                subject,
                probe: evaluation.probe.as_ref().map(Option::as_deref),
                nodes: evaluation.has_nodes.then(|| kubernetes?.nodes.as_ref()),
                servers: kubernetes.map(|seen| &seen.servers),
                machines: cell.machines(),
                readings: &evaluation.readings,
            });
            let not_before = evaluation.waiting.next.max(self.freshness_cutoff());
            let result = match outcome {
                Ok(value) => Ok(value),
                Err(UnmetCheck::Violated(why)) => Err(Failure::new(ErrorKind::RefusedByGuard, why)),
                Err(UnmetCheck::Unreadable(failure)) => {
                    Err(Failure::new(failure.kind, failure.message))
                }
                Err(UnmetCheck::Unknown(why))
                    if now.since(evaluation.waiting.timeout_from) >= timeout =>
                {
                    Err(Failure::new(ErrorKind::RefusedByGuard, why))
                }
                Err(UnmetCheck::Unknown(_)) => {
                    evaluation = CheckEvaluation::new(ConditionWaitState {
                        next: now.after(POLL_INTERVAL),
                        ..evaluation.waiting
                    });
                    continue;
                }
                Err(UnmetCheck::NeedsProbe) => {
                    evaluation.probe = self.probe_since(run, not_before);
                    if evaluation.probe.is_none() {
                        break;
                    }
                    continue;
                }
                Err(UnmetCheck::NeedsNodes) => {
                    evaluation.has_nodes = self.ensure_nodes_probed_since(not_before).is_some();
                    if !evaluation.has_nodes {
                        break;
                    }
                    continue;
                }
                Err(UnmetCheck::NeedsReadings(reads)) => {
                    let requests = reads.into_iter().map(|it| self.request_reading(run, path, it));
                    evaluation.requested.extend(requests);
                    continue;
                }
            };
            self.work.evaluations.remove(path);
            return Some(result);
        }
        self.work.evaluations.insert(path.clone(), evaluation);
        None
    }

    fn request_reading(
        &mut self,
        run: &Run,
        path: &Path,
        read: SafetyRead,
    ) -> (CallSite, SafetyRead) {
        let (role, args) = read.role_and_args();
        let spec = self.draft.cell.setup.catalogue.values().find(|spec| spec.role == Some(role));
        // If the catalogue has no action for this reading, call an empty action name. That call is refused, so the
        // safety check fails.
        let (action, timeout) = spec.map_or(("", CHECK_TIMEOUT), |spec| (spec.name, spec.timeout));
        let mut call = Call::new(action, args, run.id, self.draft.now);
        self.add_force_new_cluster_arg(&mut call);
        call.args.extend(
            run.built_cluster_id.map(|id| ("built".to_owned(), Value::str(id.to_string()))),
        );
        let place = CallSite::Reading(format!("{path}: {read:?}"), self.draft.now);
        let key = CallKey { run: run.id, place: place.clone() };
        let phase = CallPhase::Act(Value::map::<&str>([]));
        let request =
            ActionCallRequest { key, call, phase, timeout, begin_by: None, stale_at: None };
        self.draft.effects.push(Effect::Call(Box::new(request)));
        (place, read)
    }

    /// Stores the result of a reading that a safety check requested. It is ignored if that check's evaluation has been
    /// discarded since.
    pub(super) fn store_reading(&mut self, place: &CallSite, answer: ActionPhaseOutcome) {
        let mut evaluations = self.work.evaluations.values_mut();
        let found = evaluations.find_map(|one| Some((one.requested.remove(place)?, one)));
        if let (Some((read, evaluation)), ActionPhaseOutcome::Acted(result)) = (found, answer) {
            evaluation.readings.insert(read, result.map(|done| done.output.to_json()));
        }
    }
}
