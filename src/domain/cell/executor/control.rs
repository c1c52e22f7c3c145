//! Steps without an action: loops, waits, `expect` and `verify`.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    ConditionWaitState, MadeProgress, POLL_INTERVAL, RunExecutor, WaitKey, checks::CHECK_TIMEOUT,
};
use crate::{
    base::{
        id::PlaybookName,
        time::{Time, format_duration},
    },
    cell::effect::CallSite,
    rules::{
        action::{ChangeScope, ErrorKind, Failure},
        expr::{EvalError, Expr, Template, Value},
        playbook::{
            model::{Arg, DestructionLevel, StepKind, nested_steps},
            params::Param,
        },
    },
    run::{
        event::RunEvent,
        next::VERIFY_TIMEOUT,
        path::Path,
        plan::{LOOP_ITEMS_MAX, Plan},
        state::{Run, Unwind},
        todo::LocatedStep,
    },
    safety::{self, CheckSubject},
};

const CONDITION_FALSE_MESSAGE: &str = "the condition is false";

/// The state of a condition that is polled.
enum ConditionPollResult {
    /// No result yet.
    Pending,
    /// The condition has held for long enough.
    True,
    /// The condition was just evaluated as false.
    False,
    /// The condition did not become true in time, for this reason.
    TimedOut(String),
    /// The condition cannot use a step's reply, for this reason. Waiting would not help.
    Failed(String),
}

impl RunExecutor<'_> {
    pub(super) fn expand_step(&mut self, run: &Run, at: &LocatedStep<'_>) -> MadeProgress {
        match self.evaluate_step_condition(run, at) {
            Some(true) => {}
            Some(false) => return true,
            None => return false,
        }
        match &at.step.kind {
            StepKind::Foreach { items, .. } => self.expand_loop(run, at, items),
            StepKind::Call { playbook, with, params, .. } => {
                self.expand_call(run, at, playbook, with, params)
            }
            StepKind::Action(_)
            | StepKind::Wait { .. }
            | StepKind::Expect { .. }
            | StepKind::Require { .. }
            | StepKind::RecordLoss { .. }
            | StepKind::RecordNote(_)
            | StepKind::Approve(_) => false, // These steps have no children to expand.
        }
    }

    fn expand_call(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        playbook: &PlaybookName,
        with: &BTreeMap<String, Arg>,
        params: &[Param],
    ) -> MadeProgress {
        let Some(filled) = self.evaluate_args(run, at, with, &[]) else { return false };
        let filled = filled.map_err(|error| self.explain_eval_error(&error));
        let given = filled.and_then(|given| {
            run.plan.validate_params(playbook, params, given).map_err(|errors| errors.join("; "))
        });
        match given {
            Ok(params) => {
                self.record_run_event(
                    run.id,
                    RunEvent::CallStarted { step: at.path.clone(), params },
                );
            }
            Err(why) => self.fail_unstarted(run, at, Failure::new(ErrorKind::Invalid, why)),
        }
        true
    }

    fn expand_loop(&mut self, run: &Run, at: &LocatedStep<'_>, items: &Expr) -> MadeProgress {
        let wait = (WaitKey::At(CallSite::Step(at.path.clone())), at.step.timeout);
        let Some(found) = self
            .evaluate_until_known(run, at, wait, items.source(), |bindings| items.eval(bindings))
        else {
            return false;
        };
        match found {
            Ok(value) => match ordered_loop_items(&value, &run.plan) {
                Ok(items) => {
                    self.record_run_event(
                        run.id,
                        RunEvent::ForeachStarted { step: at.path.clone(), items },
                    );
                }
                Err(error) => {
                    let text = format!("`in: {}` {error}", items.source());
                    self.fail_unstarted(run, at, Failure::new(ErrorKind::Invalid, text));
                }
            },
            Err(error) => {
                let text = format!(
                    "cannot list the items of the loop: {}",
                    self.explain_eval_error(&error)
                );
                self.fail_unstarted(run, at, Failure::new(ErrorKind::Invalid, text));
            }
        }
        true
    }

    pub(super) fn check_loop_until(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        until: &Expr,
        item: &Arc<str>,
    ) -> MadeProgress {
        let not_before = self.freshness_cutoff();
        let Some(truth) = self.evaluate_condition(run, Some(at), until, not_before, &[]) else {
            return false;
        };
        if truth == Ok(true) {
            let event = RunEvent::ForeachStopped { step: at.path.clone(), item: item.clone() };
            self.record_run_event(run.id, event);
        } else if let Err(EvalError::Reply { message, .. }) = truth
            && let Some(step) = nested_steps(at.step).unwrap_or_default().first()
        {
            // A started loop has no result of its own, so fail the step that would run next.
            let path = at.path.iteration(item.clone()).step(step.name.as_str());
            let text = format!("cannot tell whether the loop should stop: {message}");
            self.fail_unstarted(
                run,
                &LocatedStep { path, step },
                Failure::new(ErrorKind::Invalid, text),
            );
        } else {
            self.work.checked_iterations.insert(at.path.iteration(item.clone()));
        }
        true
    }

    pub(super) fn execute_wait_step(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        (until, message): (&Expr, Option<&Template>),
        [r#for, timeout, poll]: [Duration; 3],
    ) -> MadeProgress {
        let wait = WaitKey::At(CallSite::Step(at.path.clone()));
        match self.poll_condition(run, Some(at), &wait, until, [r#for, timeout, poll], &[]) {
            ConditionPollResult::Pending | ConditionPollResult::False => false,
            ConditionPollResult::True => {
                self.record_unchanged_success(run, at, &Value::map([] as [(&str, Value); 0]));
                true
            }
            ConditionPollResult::TimedOut(why_unmet) => {
                let reason = self.timeout_reason(run, Some(at), (until, message));
                self.fail_unstarted(run, at, timeout_failure(timeout, &reason, &why_unmet));
                true
            }
            ConditionPollResult::Failed(why) => {
                self.fail_unstarted(run, at, Failure::new(ErrorKind::Invalid, why));
                true
            }
        }
    }

    pub(super) fn execute_expect_step(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        that: &Expr,
        message: &Template,
    ) -> MadeProgress {
        let wait = WaitKey::At(CallSite::Step(at.path.clone()));
        let limits = [Duration::ZERO, at.step.timeout, POLL_INTERVAL];
        match self.poll_condition(run, Some(at), &wait, that, limits, &[]) {
            ConditionPollResult::Pending => false,
            ConditionPollResult::True => {
                self.record_unchanged_success(run, at, &Value::map([] as [(&str, Value); 0]));
                true
            }
            ConditionPollResult::False => {
                let Some(text) = self.expect_failure_message(run, at, message) else {
                    return false;
                };
                self.fail_unstarted(run, at, Failure::new(ErrorKind::RefusedByGuard, text));
                true
            }
            ConditionPollResult::TimedOut(text) => {
                self.fail_unstarted(run, at, Failure::new(ErrorKind::Timeout, text));
                true
            }
            ConditionPollResult::Failed(why) => {
                self.fail_unstarted(run, at, Failure::new(ErrorKind::Invalid, why));
                true
            }
        }
    }

    /// Why the run's last probe gave no verdict or no voters, as a suffix for an error message.
    pub(super) fn why_probe_was_inconclusive(&self) -> String {
        let probe = self.work.probe.as_ref().and_then(|seen| seen.observation.as_ref());
        match probe.map(|probe| &probe.judgement) {
            Some(judgement) if judgement.is_unknown() => format!(" ({})", judgement.reason),
            Some(judgement) if judgement.voters.is_empty() && judgement.lacks_quorum() => {
                format!(
                    " (the cluster has no quorum, so its voters are unknown: {})",
                    judgement.reason
                )
            }
            Some(_) | None => String::new(),
        }
    }

    pub(super) fn execute_verify(&mut self, run: &Run, verify: &Expr) -> MadeProgress {
        // Run the engine's safety checks before the playbook's `verify` expression. Do not repeat them while polling
        // for that expression to become true.
        if !self.work.waits.contains_key(&WaitKey::Verify) {
            let checks = safety::checks_before_success(run);
            let passed = self.evaluate_safety_checks(
                run,
                (&Path::root(), CHECK_TIMEOUT),
                &CheckSubject::default(),
                |facts| checks.iter().try_for_each(|check| check.evaluate(facts)),
            );
            let Some(passed) = passed else { return false };
            if let Err(failure) = passed {
                self.record_run_event(run.id, RunEvent::VerifyFailed { failure });
                return true;
            }
        }
        let limits = [Duration::ZERO, VERIFY_TIMEOUT, POLL_INTERVAL];
        match self.poll_condition(run, None, &WaitKey::Verify, verify, limits, &[]) {
            ConditionPollResult::Pending | ConditionPollResult::False => return false,
            ConditionPollResult::True => self.record_run_event(run.id, RunEvent::Verified),
            ConditionPollResult::TimedOut(why_unmet) => {
                let reason =
                    self.timeout_reason(run, None, (verify, run.plan.verify_message.as_ref()));
                let mut failure = timeout_failure(VERIFY_TIMEOUT, &reason, &why_unmet);
                failure.message.insert_str(0, "`verify` ");
                self.record_run_event(run.id, RunEvent::VerifyFailed { failure });
            }
            ConditionPollResult::Failed(why) => {
                let failure = Failure::new(ErrorKind::Invalid, format!("`verify` failed: {why}"));
                self.record_run_event(run.id, RunEvent::VerifyFailed { failure });
            }
        }
        self.work.waits.remove(&WaitKey::Verify);
        true
    }

    /// Evaluates the `when` of an `undo` or `finally` entry, retrying for up to `limit` while its value is unknown.
    /// `None` while waiting.
    pub(super) fn evaluate_entry_condition(
        &mut self,
        run: &Run,
        at: &LocatedStep<'_>,
        place: &CallSite,
        (when, self_value): (&Expr, &Value),
        limit: Duration,
    ) -> Option<Result<bool, Failure>> {
        let wait = WaitKey::At(place.clone());
        let extra = [("self", self_value.clone())];
        // For an abandoned membership change without quorum, evaluate `when` only once. Polling would be futile: the
        // voters stay unknown until quorum is back, and the quorum repair is waiting for this run to end.
        let is_polling_futile = run.unwind.as_ref().is_some_and(Unwind::is_abandoned)
            && run.plan.destroys != DestructionLevel::Data
            && run.has_changed(|what| what == ChangeScope::Membership)
            && self
                .draft
                .cell
                .last_observation()
                .is_some_and(|probe| probe.judgement.lacks_quorum());
        let result = if is_polling_futile {
            match self.evaluate_condition(run, Some(at), when, self.freshness_cutoff(), &extra)? {
                Ok(is_needed) => return Some(Ok(is_needed)),
                Err(error) => ConditionPollResult::TimedOut(self.explain_eval_error(&error)),
            }
        } else {
            self.poll_condition(
                run,
                Some(at),
                &wait,
                when,
                [Duration::ZERO, limit, POLL_INTERVAL],
                &extra,
            )
        };
        match result {
            ConditionPollResult::Pending => None,
            ConditionPollResult::True => Some(Ok(true)),
            ConditionPollResult::False => Some(Ok(false)),
            ConditionPollResult::TimedOut(why_unmet) | ConditionPollResult::Failed(why_unmet) => {
                let why = format!("cannot tell whether the step is needed: {why_unmet}");
                Some(Err(Failure::new(ErrorKind::Invalid, why)))
            }
        }
    }

    /// Polls a condition if that is due, and returns its state.
    fn poll_condition(
        &mut self,
        run: &Run,
        at: Option<&LocatedStep<'_>>,
        wait: &WaitKey,
        condition: &Expr,
        [r#for, timeout, poll]: [Duration; 3],
        extra: &[(&str, Value)],
    ) -> ConditionPollResult {
        let now = self.draft.now;
        let next = self.just_arrived_probe_start().filter(|_| r#for.is_zero()).unwrap_or(now);
        let new_wait = || ConditionWaitState { next, ..ConditionWaitState::starting_at(now) };
        let mut waiting = self.work.waits.remove(wait).unwrap_or_else(new_wait);
        self.suspend_wait_timeout(run, &mut waiting);
        self.work.waits.insert(wait.clone(), waiting.clone());
        let deadline = waiting.timeout_from.after(timeout);
        self.draft.wake_at(deadline);
        if now < waiting.next {
            self.draft.wake_at(waiting.next);
            return self.time_out_if_overdue(wait, &waiting, deadline);
        }
        let not_before = waiting.next.max(self.work.readings_valid_from);
        let Some(truth) = self.evaluate_condition(run, at, condition, not_before, extra) else {
            return self.time_out_if_overdue(wait, &waiting, deadline);
        };
        self.update_wait_state(wait, waiting, &truth, [r#for, poll], deadline)
    }

    fn update_wait_state(
        &mut self,
        wait: &WaitKey,
        mut waiting: ConditionWaitState,
        truth: &Result<bool, EvalError>,
        [r#for, poll]: [Duration; 2],
        deadline: Time,
    ) -> ConditionPollResult {
        let now = self.draft.now;
        waiting.next = now.after(poll);
        let mut is_false = false;
        match truth {
            Ok(true) => {
                let since = *waiting.true_since.get_or_insert(now);
                if now.since(since) >= r#for {
                    self.work.waits.remove(wait);
                    return ConditionPollResult::True;
                }
                waiting.next = waiting.next.min(since.after(r#for));
            }
            Ok(false) => {
                is_false = true;
                (waiting.true_since, waiting.why_unmet) =
                    (None, CONDITION_FALSE_MESSAGE.to_owned());
            }
            Err(EvalError::Reply { message, .. }) => {
                self.work.waits.remove(wait);
                return ConditionPollResult::Failed(message.clone());
            }
            Err(error) => {
                (waiting.true_since, waiting.why_unmet) = (None, self.explain_eval_error(error));
            }
        }
        self.draft.wake_at(waiting.next);
        self.work.waits.insert(wait.clone(), waiting.clone());
        match self.time_out_if_overdue(wait, &waiting, deadline) {
            ConditionPollResult::Pending if is_false => ConditionPollResult::False,
            result @ (ConditionPollResult::Pending
            | ConditionPollResult::True
            | ConditionPollResult::False
            | ConditionPollResult::TimedOut(_)
            | ConditionPollResult::Failed(_)) => result,
        }
    }

    fn time_out_if_overdue(
        &mut self,
        wait: &WaitKey,
        waiting: &ConditionWaitState,
        deadline: Time,
    ) -> ConditionPollResult {
        if self.draft.now < deadline {
            return ConditionPollResult::Pending;
        }
        self.work.waits.remove(wait);
        ConditionPollResult::TimedOut(waiting.why_unmet.clone())
    }
}

impl ConditionWaitState {
    pub(super) fn starting_at(now: Time) -> Self {
        let why_unmet = "no conclusive probe arrived in time".to_owned();
        Self { since: now, timeout_from: now, true_since: None, next: now, why_unmet }
    }
}

fn timeout_failure(timeout: Duration, reason: &str, why_unmet: &str) -> Failure {
    let detail = if why_unmet == CONDITION_FALSE_MESSAGE {
        String::new()
    } else {
        format!(" ({why_unmet})")
    };
    Failure::new(
        ErrorKind::Timeout,
        format!("timed out after {}: {reason}{detail}", format_duration(timeout)),
    )
}

/// A loop's items without duplicates: members in inventory order, then other names sorted. Fails unless the whole value
/// is a list of names.
fn ordered_loop_items(value: &Value, plan: &Plan) -> Result<Vec<Arc<str>>, String> {
    let type_error = |found: &Value| format!("is {}, expected a list of names", found.type_name());
    let names = value.as_list().ok_or_else(|| type_error(value))?;
    let name = |item: &Value| {
        let name = item.as_str().map(Arc::from);
        name.ok_or_else(|| format!("has {} in its list, expected names", item.type_name()))
    };
    let mut items = names.iter().map(name).collect::<Result<Vec<Arc<str>>, _>>()?;
    items.sort();
    items.dedup();
    if items.len() > LOOP_ITEMS_MAX {
        return Err(format!("has {} items, more than {LOOP_ITEMS_MAX}", items.len()));
    }
    let inventory_position =
        |item: &Arc<str>| plan.members.iter().position(|name| name.as_str() == &**item);
    items.sort_by_key(|item| inventory_position(item).unwrap_or(usize::MAX));
    Ok(items)
}
