//! Predicts which of the steps that are walked would run.
//!
//! A condition that an earlier step could change is shown as it is now, and marked.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{one_line, scope::Scope};
use crate::{
    cell::respond::variables::no_value_reason,
    rules::{
        expr::{EvalError, Expr, Trace, Value},
        playbook::{
            model::{Arg, OnError, Step, StepKind},
            reads::{defines, required_expressions},
        },
        vocabulary::{ALERT_VARIABLE, PROBE_VARIABLES},
    },
    run::{path::Path, plan::Plan},
};

/// The most characters shown of a value: enough for a member list, but not for a whole node.
const VALUE_CHARS_MAX: usize = 100;

const NO_ALERT_MESSAGE: &str =
    "it reads `alert`, which a manual run does not have. Use a parameter instead";

/// What would become of a step.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum StepOutcome {
    /// It would run.
    #[default]
    Runs,
    /// Its condition is false now.
    Skipped,
    /// It would fail.
    Fails,
    /// Only the run can tell.
    Open,
}

impl StepOutcome {
    /// The name used in JSON.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// The prediction for one step, or for one step of a loop iteration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepPrediction {
    /// The step's path, such as `fence[m2].stop`. An unknown loop item appears as `<m>`.
    pub path: String,
    /// The nesting depth in loops and calls.
    pub depth: usize,
    /// The action's name, or else the kind of step.
    pub does: String,
    /// Whether it calls a playbook.
    #[serde(skip)]
    pub is_call: bool,
    /// What would become of it.
    pub outcome: StepOutcome,
    /// Whether it is the point of no return.
    pub irreversible: bool,
    /// Its conditions, in the order in which a run reads them.
    pub conditions: Vec<EvaluatedCondition>,
    /// The values in its arguments that are unknown until the run.
    pub holes: BTreeSet<String>,
    /// The title of its phase or hook, if it is a top-level step of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<String>,
    /// The title that the playbook gives it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
}

/// An expression and its current value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvaluatedCondition {
    /// The YAML key of the expression: `when`, `in`, `until`, `expect` or `verify`.
    pub key: String,
    /// The expression's text.
    pub source: String,
    /// Its value; `None` where it has none.
    pub value: Option<String>,
    /// If the expression has no value because it needs inputs that are only known during the run, their names.
    pub holes: BTreeSet<String>,
    /// If the expression has no value because a reading is missing or evaluation failed, the explanation.
    pub missing: Option<String>,
    /// Whether it reads cluster state that an earlier step may change.
    pub may_change: bool,
    /// The readings that it uses, such as `etcd.verdict = "lost"`.
    pub readings: Vec<String>,
}

#[derive(Default)]
pub(super) struct Outcomes {
    /// Whether a step so far may have changed the cluster.
    has_changed: bool,
    /// Whether a step so far waits, so that the cluster may have changed by itself.
    has_waited: bool,
    steps: Vec<StepPrediction>,
    /// The steps whose failure would end the run: the index in `steps`, and the reason.
    failures: Vec<(usize, String)>,
}

impl Outcomes {
    /// Predicts a step without those inside it, and returns its index.
    pub(super) fn add(&mut self, step: &Step, path: &Path, scope: &mut Scope) -> usize {
        let mut prediction = StepPrediction {
            path: path.to_string(),
            depth: path.depth(),
            does: describe_step_kind(&step.kind),
            is_call: matches!(step.kind, StepKind::Call { .. }),
            irreversible: step.irreversible,
            phase: step.phase.clone(),
            title: step.title.clone(),
            ..StepPrediction::default()
        };
        if defines(step, ALERT_VARIABLE) {
            scope.never_set.remove(ALERT_VARIABLE);
        }
        if let Some(when) = &step.when {
            let (when, value) = self.evaluate("when", when, scope);
            prediction.outcome = match value.as_ref().and_then(Value::as_bool) {
                Some(true) => StepOutcome::Runs,
                Some(false) => StepOutcome::Skipped,
                None if when.missing.is_some() && !when.may_change => StepOutcome::Fails,
                None => StepOutcome::Open,
            };
            if prediction.outcome == StepOutcome::Skipped && !when.may_change {
                scope.never_set.insert(format!("steps.{}", step.name));
                scope.never_set.extend(step.register.clone());
            }
            prediction.conditions.push(when);
        }
        if self.fails_without_alert(step, &prediction, scope) {
            self.fail(&mut prediction, NO_ALERT_MESSAGE.to_owned(), /* is_certain */ true);
        } else if matches!(prediction.outcome, StepOutcome::Runs | StepOutcome::Open) {
            self.evaluate_step(step, &mut prediction, scope);
        }
        self.steps.push(prediction);
        self.steps.len() - 1
    }

    pub(super) fn may_run(&self, index: usize) -> bool {
        matches!(self.steps[index].outcome, StepOutcome::Runs | StepOutcome::Open)
    }

    /// Ends the step at `index`, once those inside it have been added.
    pub(super) fn close(&mut self, step: &Step, index: usize) {
        if step.on_error == OnError::Continue {
            self.failures.retain(|(failed, _)| *failed < index);
        }
        // If a loop or call is undecided, so are the steps inside it.
        if self.steps[index].outcome == StepOutcome::Open {
            for inside in
                self.steps[index..].iter_mut().filter(|it| it.outcome != StepOutcome::Skipped)
            {
                inside.outcome = StepOutcome::Open;
            }
        }
    }

    pub(super) fn add_verification(&mut self, plan: &Plan, scope: &Scope) {
        let Some(verify) = &plan.verify else { return };
        let (path, does) = ("verify".into(), "wait".into());
        let conditions = vec![self.evaluate("verify", verify, scope).0];
        self.steps.push(StepPrediction { path, does, conditions, ..StepPrediction::default() });
    }

    /// The predictions, and why the run would fail if that is certain.
    pub(super) fn finish(self) -> (Vec<StepPrediction>, Option<String>) {
        let mut failures = self.failures.iter().map(|(index, why)| (&self.steps[*index], why));
        let failure = failures.find(|(step, _)| step.outcome == StepOutcome::Fails);
        let failure =
            failure.map(|(step, why)| format!("The step {} would fail: {why}", step.path));
        (self.steps, failure)
    }

    /// Whether a step is certain to fail because the run has no alert. `prediction` has the result of its `when`.
    fn fails_without_alert(&self, step: &Step, prediction: &StepPrediction, scope: &Scope) -> bool {
        let needs_alert = |expr: &Expr| {
            let Trace { value, holes, .. } = scope.trace(expr);
            holes.is_empty()
                && matches!(value, Err(EvalError::Unknown { path, .. }) if path == ALERT_VARIABLE)
        };
        // A failed notification does not end the run.
        let only_affects_notifications =
            matches!(&step.kind, StepKind::Action(call) if call.traits.only_affects_notifications);
        if only_affects_notifications
            || prediction.conditions.iter().any(|when| when.may_change || self.has_waited)
        {
            return false;
        }
        step.when.as_ref().is_some_and(needs_alert)
            || (prediction.outcome == StepOutcome::Runs
                && required_expressions(step).into_iter().any(needs_alert))
    }

    fn evaluate_step(&mut self, step: &Step, prediction: &mut StepPrediction, scope: &Scope) {
        let is_reached = prediction.outcome == StepOutcome::Runs;
        match &step.kind {
            StepKind::Action(call) => {
                prediction.holes = call.args.values().flat_map(|arg| scope.holes(arg)).collect();
                let refusal = call.args.values().find_map(|arg| why_arg_is_refused(arg, scope));
                if let Some(why) = refusal.filter(|_| is_reached) {
                    self.fail(prediction, why, /* is_certain */ false);
                }
                if let Some(until) = &step.until {
                    prediction.conditions.push(self.evaluate("until", &until.that, scope).0);
                    self.has_waited = true;
                }
                self.has_changed |= call.traits.changes.affects_cluster();
            }
            StepKind::Wait { until, .. } => {
                prediction.conditions.push(self.evaluate("until", until, scope).0);
                self.has_waited = true;
            }
            StepKind::Expect { that, message } => {
                let (that, value) = self.evaluate("expect", that, scope);
                match value.as_ref().and_then(Value::as_bool) {
                    Some(true) => {}
                    Some(false) if !that.may_change && is_reached => {
                        let why = message.fill(&scope.known).ok().and_then(|text| text.to_text());
                        self.fail(
                            prediction,
                            why.unwrap_or_else(|| format!("`{}` is false", that.source)),
                            /* is_certain */ false,
                        );
                    }
                    Some(false) | None => prediction.outcome = StepOutcome::Open,
                }
                prediction.conditions.push(that);
            }
            StepKind::Foreach { items, until, .. } => {
                let (items, value) = self.evaluate("in", items, scope);
                prediction.conditions.push(items);
                prediction
                    .conditions
                    .extend(until.iter().map(|until| self.evaluate("until", until, scope).0));
                if value.as_ref().and_then(Value::as_list).is_none() {
                    prediction.outcome = StepOutcome::Open;
                }
            }
            StepKind::Call { with, .. } => {
                prediction.holes = with.values().flat_map(|arg| scope.holes(arg)).collect();
            }
            StepKind::Require { .. } => prediction.outcome = StepOutcome::Open,
            StepKind::RecordLoss { .. } | StepKind::RecordNote(_) | StepKind::Approve(_) => {}
        }
    }

    /// Marks the step that is added next as failing. Unless that `is_certain`, the run is not said to fail if the
    /// cluster could change first: an earlier step waits, or may change what the step's conditions read.
    fn fail(&mut self, step: &mut StepPrediction, why: String, is_certain: bool) {
        step.outcome = StepOutcome::Fails;
        if is_certain || (!self.has_waited && step.conditions.iter().all(|when| !when.may_change)) {
            self.failures.push((self.steps.len(), why));
        }
    }

    fn evaluate(
        &self,
        key: &str,
        expr: &Expr,
        scope: &Scope,
    ) -> (EvaluatedCondition, Option<Value>) {
        let Trace { value, readings, is_truncated: is_cut, holes, roots } = scope.trace(expr);
        let readings = readings.iter().map(|(path, found)| match found {
            Some(found) => format!("{path} = {}", format_truncated(found)),
            None => format!("{path} is absent"),
        });
        let condition = EvaluatedCondition {
            key: key.into(),
            source: one_line(expr.source()),
            value: value.as_ref().ok().map(format_truncated),
            missing: value.as_ref().err().filter(|_| holes.is_empty()).map(no_value_reason),
            holes,
            may_change: self.has_changed
                && PROBE_VARIABLES.iter().any(|live| roots.contains(*live)),
            readings: readings.chain(is_cut.then(|| "and more".to_owned())).collect(),
        };
        (condition, value.ok())
    }
}

/// Why the run would refuse this argument: a `${…}` value that is already known cannot be safely escaped for the
/// URL, query or command around it.
fn why_arg_is_refused(arg: &Arg, scope: &Scope) -> Option<String> {
    match arg {
        Arg::Escaped(_, text) if text.fill(&scope.known).is_ok() => {
            arg.fill(&scope.known).err().as_ref().map(no_value_reason)
        }
        Arg::List(items) => items.iter().find_map(|item| why_arg_is_refused(item, scope)),
        Arg::Escaped(..) | Arg::Template(_) | Arg::Literal(_) | Arg::Map(_) => None,
    }
}

fn describe_step_kind(kind: &StepKind) -> String {
    match kind {
        StepKind::Action(call) => call.action.clone(),
        StepKind::Foreach { item, .. } => format!("for each {item}"),
        StepKind::Call { playbook, .. } => format!("calls {playbook}"),
        StepKind::Wait { .. } => "wait".into(),
        StepKind::Expect { .. } => "expect".into(),
        StepKind::Require { check, .. } => format!("require {}", check.name()),
        StepKind::RecordLoss { .. } | StepKind::RecordNote(_) => "record".into(),
        StepKind::Approve(_) => "approve".into(),
    }
}

fn format_truncated(value: &Value) -> String {
    let text = value.to_json().to_string();
    let Some((end, _)) = text.char_indices().nth(VALUE_CHARS_MAX) else { return text };
    let count = value.as_list().map(<[Value]>::len).or_else(|| value.as_map().map(BTreeMap::len));
    format!("{}…{}", &text[..end], count.map_or_default(|count| format!(" ({count} in total)")))
}
