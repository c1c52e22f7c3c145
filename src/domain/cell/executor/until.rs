//! Repeats a read-only action until its output satisfies the step's `until`.
//!
//! An output that does not satisfy it is journalled as a failed attempt. The delay, the count of attempts, a restart and
//! a resume therefore work as for any retry, and replaying the journal never evaluates the condition.

use super::RunExecutor;
use crate::{
    base::{id::RunId, text},
    cell::respond::variables::no_value_reason,
    rules::{
        action::{ErrorKind, Failure},
        bindings::{self, Bindings},
        expr::{EvalError, Value},
        playbook::{model::Until, traits::ActionTraits},
    },
    run::{event::RunEvent, path::Path, values},
};

/// The most values that a failure names, and the most characters of each.
const SHOWN_VALUES_MAX: usize = 4;
const VALUE_CHARS_MAX: usize = 120;
/// The most characters of the playbook's message, and of the reason why the condition has no value.
const MESSAGE_CHARS_MAX: usize = 500;
/// The most characters of the last output that are stored with the final failure.
const OUTPUT_CHARS_MAX: usize = 2000;

impl RunExecutor<'_> {
    /// The failed attempt to record instead of a step's success. `None` if the step has no `until`, or if it holds.
    /// An unusable JSON reply makes it the last attempt.
    pub(super) fn unmet_until_event(
        &self,
        id: RunId,
        path: &Path,
        traits: &ActionTraits,
        output: &Value,
    ) -> Option<RunEvent> {
        let run = self.draft.cell.state.runs.get(&id)?;
        let step = run.plan.step(path)?;
        let until = step.until.as_deref()?;
        // Evaluate the output in the form that later steps read from the journal.
        let stored = output.to_json();
        let output = traits.decode_output(&stored).unwrap_or(Value::Null);
        let cluster = self.draft.cell.inventory().clone();
        let mut variables = values::variables_with_output(run, path, step, &output);
        variables.insert("cluster".into(), bindings::cluster_value(&cluster));
        let variables = Bindings { values: variables, cluster, now: self.draft.now };
        let result = until.that.eval_bool(&variables);
        if result == Ok(true) {
            return None;
        }
        let failure_with_output = |kind: ErrorKind, message: String| Failure {
            output: text::truncate(&stored.to_string(), OUTPUT_CHARS_MAX).into_owned(),
            ..Failure::new(kind, message)
        };
        if let Err(EvalError::Reply { message, .. }) = &result {
            let cause = text::truncate(message, MESSAGE_CHARS_MAX);
            let failure = failure_with_output(
                ErrorKind::Invalid,
                format!("cannot evaluate `until`: {cause}. {}", self.where_to_see_outputs()),
            );
            return Some(RunEvent::StepFailed { step: path.clone(), failure, last: true });
        }
        let attempt = run.steps.get(path).map_or(1, |step_run| step_run.next_attempt_number() - 1);
        let run_timeout = self.run_timeout_failure(run);
        let is_last_attempt =
            attempt >= step.retry.attempts || run_timeout.is_some() || run.unwind.is_some();
        let mut message = describe_unmet(until, result.err().as_ref(), attempt, &variables);
        if let Some(timeout) = run_timeout {
            message = format!("{message} {}", timeout.message);
        }
        // Only the last failure is a timeout. An earlier one would count as the start of a wait for an unreachable host.
        let failure = if is_last_attempt {
            failure_with_output(ErrorKind::Timeout, message)
        } else {
            Failure::new(ErrorKind::Other, message)
        };
        Some(RunEvent::StepFailed { step: path.clone(), failure, last: is_last_attempt })
    }
}

/// The playbook's message if it can be evaluated, then the condition and the values that it read.
fn describe_unmet(
    until: &Until,
    error: Option<&EvalError>,
    attempts: u32,
    variables: &Bindings,
) -> String {
    let playbook_message =
        until.message.as_ref().and_then(|message| message.fill(variables).ok()?.to_text());
    let playbook_message = playbook_message
        .map(|message| text::sentence(&text::truncate(&message, MESSAGE_CHARS_MAX)));
    let cause = error
        .map(|error| format!(": {}", text::truncate(&no_value_reason(error), MESSAGE_CHARS_MAX)));
    let unmet = format!(
        "`{}` is not true after {}{}.",
        until.that.source().split_whitespace().collect::<Vec<_>>().join(" "),
        text::count(attempts, "attempt"),
        cause.unwrap_or_default()
    );
    let readings = until.that.trace(variables, &|_| false).readings.into_iter();
    let known = readings.filter_map(|(name, value)| {
        let json = value?.to_json().to_string();
        Some(format!(
            "{} = {}",
            text::truncate(&name, VALUE_CHARS_MAX),
            text::truncate(&json, VALUE_CHARS_MAX)
        ))
    });
    let known: Vec<String> = known.take(SHOWN_VALUES_MAX).collect();
    let seen = (!known.is_empty()).then(|| format!("Last seen: {}.", known.join(", ")));
    [playbook_message, Some(unmet), seen].into_iter().flatten().collect::<Vec<_>>().join(" ")
}
