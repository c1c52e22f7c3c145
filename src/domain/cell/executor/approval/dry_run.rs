//! Predicts from the last probe which steps of a plan would run, without running anything.
//!
//! A value that depends on a step's output stays a placeholder. A condition that an earlier step could change is shown
//! as it is now, and marked. `undo` and `finally` are left out.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::command_preview::{one_line, predicted_bindings};
use crate::{
    base::time::Time,
    cell::{Cell, variables::no_value_reason},
    rules::{
        bindings::Bindings,
        expr::{EvalError, Expr, Trace, Value},
        playbook::{
            model::{Arg, OnError, Step, StepKind},
            params::Param,
            reads::{defines, required_expressions},
        },
        vocabulary::{ALERT_VARIABLE, PROBE_VARIABLES},
    },
    run::{path::Path, plan::Plan},
};

/// The most characters shown of a value: enough for a member list, but not for a whole node.
const VALUE_CHARS_MAX: usize = 100;

/// The most loop items shown: enough for the members of any cluster. The loop's `in` condition shows the total.
const LOOP_ITEMS_MAX: usize = 9;

const NO_ALERT_MESSAGE: &str =
    "it reads `alert`, which a manual run does not have. Use a parameter instead";

/// The prediction for one step, or for one step of a loop iteration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepPrediction {
    /// The step's path, such as `fence[m2].stop`. An unknown loop item appears as `<m>`.
    pub path: String,
    /// The nesting depth in loops and calls.
    pub depth: usize,
    /// The action's name, or else the kind of step.
    pub does: String,
    /// `runs`, `skipped`, `fails`, or `open` if only the run can tell.
    pub outcome: String,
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

/// Predicts every step in order, followed by `verify`. Also says why the run would fail, if that is already certain.
pub fn predict(plan: &Plan, cell: &Cell, now: Time) -> (Vec<StepPrediction>, Option<String>) {
    let mut bindings = predicted_bindings(plan, cell, now);
    bindings.values.insert("steps".into(), Value::map([] as [(&str, Value); 0]));
    let has_alert = plan.alert.is_some();
    let mut walk = DryRunWalker {
        bindings,
        scope: UnboundVariables::new(has_alert),
        has_alert,
        has_changed: false,
        has_waited: false,
        out: Vec::new(),
        failures: Vec::new(),
    };
    walk.walk_steps(&plan.steps, &Path::root(), 0);
    if let Some(verify) = &plan.verify {
        let mut last = StepPrediction::new("verify".into(), 0, "wait".into());
        last.conditions.push(walk.evaluate_condition("verify", verify).0);
        walk.out.push(last);
    }
    let failure = walk.failures.into_iter().find(|(index, _)| walk.out[*index].outcome == "fails");
    let failure =
        failure.map(|(index, why)| format!("The step {} would fail: {why}", walk.out[index].path));
    (walk.out, failure)
}

impl StepPrediction {
    fn new(path: String, depth: usize, does: String) -> Self {
        let (outcome, conditions, holes) = ("runs".into(), Vec::new(), BTreeSet::new());
        Self {
            path,
            depth,
            does,
            outcome,
            irreversible: false,
            conditions,
            holes,
            phase: None,
            title: None,
        }
    }
}

/// The variables without a value in one playbook or loop iteration.
#[derive(Clone)]
struct UnboundVariables {
    /// The variables that will never have a value: the outputs of steps that are always skipped, and a missing alert.
    never: BTreeSet<String>,
    /// The parameters whose values the caller supplies only during the run.
    open: BTreeSet<String>,
}

impl UnboundVariables {
    fn new(has_alert: bool) -> Self {
        let never = (!has_alert).then(|| ALERT_VARIABLE.to_owned());
        Self { never: never.into_iter().collect(), open: BTreeSet::new() }
    }

    fn is_unknown_until_run(&self, path: &str) -> bool {
        match path.split('.').next().unwrap_or_default() {
            "params" => self.open.contains(path),
            root => {
                root != "cluster" && !PROBE_VARIABLES.contains(&root) && !self.never.contains(path)
            }
        }
    }
}

struct DryRunWalker {
    bindings: Bindings,
    scope: UnboundVariables,
    /// Whether the run has an alert.
    has_alert: bool,
    /// Whether a step so far may have changed the cluster.
    has_changed: bool,
    /// Whether a step so far waits, so that the cluster may have changed by itself.
    has_waited: bool,
    out: Vec<StepPrediction>,
    /// The steps whose failure would end the run: the index in `out`, and the reason.
    failures: Vec<(usize, String)>,
}

impl DryRunWalker {
    fn walk_steps(&mut self, steps: &[Step], scope: &Path, depth: usize) {
        for step in steps {
            let path = scope.step(step.name.as_str());
            let mut told =
                StepPrediction::new(path.to_string(), depth, describe_step_kind(&step.kind));
            told.irreversible = step.irreversible;
            told.phase.clone_from(&step.phase);
            told.title.clone_from(&step.title);
            let place = self.out.len();
            if defines(step, ALERT_VARIABLE) {
                self.scope.never.remove(ALERT_VARIABLE);
            }
            let may_run = self.step_may_run(step, &mut told);
            if self.fails_without_alert(step, &told) {
                told.outcome = "fails".into();
                self.failures.push((place, NO_ALERT_MESSAGE.to_owned()));
                self.out.push(told);
            } else if may_run {
                self.walk_step(step, &path, told);
            } else {
                self.out.push(told);
            }
            if step.on_error == OnError::Continue {
                self.failures.retain(|(index, _)| *index < place);
            }
            // If a loop or call is undecided, so are the steps inside it.
            if self.out[place].outcome == "open" {
                for inside in self.out[place..].iter_mut().filter(|one| one.outcome != "skipped") {
                    inside.outcome = "open".into();
                }
            }
        }
    }

    /// Evaluates `when`, and returns whether the step may run.
    fn step_may_run(&mut self, step: &Step, told: &mut StepPrediction) -> bool {
        let Some(when) = &step.when else { return true };
        let (when, value) = self.evaluate_condition("when", when);
        let outcome = match value.as_ref().and_then(Value::as_bool) {
            Some(true) => "runs",
            Some(false) => "skipped",
            None if when.missing.is_some() && !when.may_change => "fails",
            None => "open",
        };
        let is_never = outcome == "skipped" && !when.may_change;
        if is_never {
            self.scope.never.insert(format!("steps.{}", step.name));
            self.scope.never.extend(step.register.clone());
        }
        told.outcome = outcome.into();
        told.conditions.push(when);
        matches!(outcome, "runs" | "open")
    }

    /// Whether a step is certain to fail because the run has no alert. `told` has the result of its `when`.
    fn fails_without_alert(&self, step: &Step, told: &StepPrediction) -> bool {
        let needs_alert = |expr: &Expr| {
            let Trace { value, holes, .. } = self.trace_expr(expr);
            holes.is_empty()
                && matches!(value, Err(EvalError::Unknown { path, .. }) if path == ALERT_VARIABLE)
        };
        // A failed notification does not end the run.
        let is_incidental =
            matches!(&step.kind, StepKind::Action(call) if call.traits.is_incidental);
        if is_incidental || told.conditions.iter().any(|when| when.may_change || self.has_waited) {
            return false;
        }
        step.when.as_ref().is_some_and(needs_alert)
            || (told.outcome == "runs" && required_expressions(step).into_iter().any(needs_alert))
    }

    fn walk_step(&mut self, step: &Step, path: &Path, mut told: StepPrediction) {
        let depth = told.depth + 1;
        match &step.kind {
            StepKind::Action(call) => {
                told.holes =
                    call.args.values().flat_map(|arg| self.unknown_variables(arg)).collect();
                let refusal = call.args.values().find_map(|arg| self.why_arg_is_refused(arg));
                if let Some(why) = refusal.filter(|_| told.outcome == "runs") {
                    told.outcome = "fails".into();
                    self.note_failure(&told, why);
                }
                if let Some(until) = &step.until {
                    told.conditions.push(self.evaluate_condition("until", &until.that).0);
                    self.has_waited = true;
                }
                self.has_changed |= call.traits.changes.affects_cluster();
            }
            StepKind::Wait { until, .. } => {
                told.conditions.push(self.evaluate_condition("until", until).0);
                self.has_waited = true;
            }
            StepKind::Expect { that, message } => {
                let (that, value) = self.evaluate_condition("expect", that);
                match value.as_ref().and_then(Value::as_bool) {
                    Some(true) => {}
                    Some(false) if !that.may_change && told.outcome == "runs" => {
                        told.outcome = "fails".into();
                        let why = message.fill(&self.bindings).ok().and_then(|text| text.to_text());
                        let why = why.unwrap_or_else(|| format!("`{}` is false", that.source));
                        self.note_failure(&told, why);
                    }
                    Some(false) | None => told.outcome = "open".into(),
                }
                told.conditions.push(that);
            }
            StepKind::Foreach { items, item, until, steps, .. } => {
                let (items, value) = self.evaluate_condition("in", items);
                told.conditions.push(items);
                told.conditions
                    .extend(until.iter().map(|until| self.evaluate_condition("until", until).0));
                let names = value.as_ref().and_then(Value::as_list);
                if names.is_none() {
                    told.outcome = "open".into();
                }
                self.out.push(told);
                return self.walk_loop(item, names, steps, path, depth);
            }
            StepKind::Call { with, params, steps, .. } => {
                told.holes = with.values().flat_map(|arg| self.unknown_variables(arg)).collect();
                self.out.push(told);
                return self.walk_called_playbook(with, params, steps, path, depth);
            }
            StepKind::Require { .. } => told.outcome = "open".into(),
            StepKind::RecordLoss { .. } | StepKind::RecordNote(_) | StepKind::Approve(_) => {}
        }
        self.out.push(told);
    }

    /// Notes that `step`, which is about to be appended to `out`, would fail. Does nothing if the cluster could change
    /// first: an earlier step waits, or may change what the step's conditions read.
    fn note_failure(&mut self, step: &StepPrediction, why: String) {
        if !self.has_waited && step.conditions.iter().all(|when| !when.may_change) {
            self.failures.push((self.out.len(), why));
        }
    }

    /// Why the run would refuse this argument: a `${…}` value that is already known cannot be safely escaped for the
    /// URL, query or command around it.
    fn why_arg_is_refused(&self, arg: &Arg) -> Option<String> {
        match arg {
            Arg::Escaped(_, text) if text.fill(&self.bindings).is_ok() => {
                arg.fill(&self.bindings).err().as_ref().map(no_value_reason)
            }
            Arg::List(items) => items.iter().find_map(|item| self.why_arg_is_refused(item)),
            Arg::Escaped(..) | Arg::Template(_) | Arg::Literal(_) | Arg::Map(_) => None,
        }
    }

    /// Predicts each loop iteration. If the items are unknown, predicts one with a placeholder.
    fn walk_loop(
        &mut self,
        item: &str,
        names: Option<&[Value]>,
        steps: &[Step],
        path: &Path,
        depth: usize,
    ) {
        let names =
            names.map(|names| names.iter().take(LOOP_ITEMS_MAX).map(Value::as_str).collect());
        for name in names.unwrap_or_else(|| vec![None]) {
            let outer = (self.bindings.values.clone(), self.scope.clone());
            self.bindings.values.extend(name.map(|name| (item.to_owned(), Value::str(name))));
            let name = name.map_or_else(|| format!("<{item}>"), str::to_owned);
            self.walk_steps(steps, &path.iteration(name), depth);
            (self.bindings.values, self.scope) = outer;
        }
    }

    /// Predicts a called playbook, which has its own parameters and scope.
    fn walk_called_playbook(
        &mut self,
        with: &BTreeMap<String, Arg>,
        params: &[Param],
        steps: &[Step],
        path: &Path,
        depth: usize,
    ) {
        let (mut given, mut scope) = (Vec::new(), UnboundVariables::new(self.has_alert));
        for param in params {
            let Some(arg) = with.get(&param.name) else {
                given.extend(param.default.clone().map(|value| (param.name.as_str(), value)));
                continue;
            };
            match arg.fill(&self.bindings).ok().filter(|_| self.unknown_variables(arg).is_empty()) {
                Some(value) => given.push((param.name.as_str(), value)),
                None => drop(scope.open.insert(format!("params.{}", param.name))),
            }
        }
        let outer = (self.bindings.values.clone(), std::mem::replace(&mut self.scope, scope));
        self.bindings.values.insert("params".into(), Value::map(given));
        self.walk_steps(steps, path, depth);
        (self.bindings.values, self.scope) = outer;
    }

    fn trace_expr(&self, expr: &Expr) -> Trace {
        let mut trace = expr.trace(&self.bindings, &|path| self.scope.is_unknown_until_run(path));
        if trace.value.is_ok() {
            trace.holes.clear(); // The result does not depend on the unknown inputs.
        }
        trace
    }

    fn unknown_variables(&self, arg: &Arg) -> BTreeSet<String> {
        match arg {
            Arg::Literal(_) => BTreeSet::new(),
            Arg::Template(text) | Arg::Escaped(_, text) => {
                text.expressions().flat_map(|one| self.trace_expr(one).holes).collect()
            }
            Arg::List(items) => {
                items.iter().flat_map(|item| self.unknown_variables(item)).collect()
            }
            Arg::Map(fields) => {
                fields.values().flat_map(|field| self.unknown_variables(field)).collect()
            }
        }
    }

    fn evaluate_condition(&self, key: &str, expr: &Expr) -> (EvaluatedCondition, Option<Value>) {
        let Trace { value, readings, is_cut, holes, roots } = self.trace_expr(expr);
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
    format!(
        "{}…{}",
        &text[..end],
        count.map(|count| format!(" ({count} in total)")).unwrap_or_default()
    )
}
