//! The run's variables in playbook expressions: `steps`, loop variables, and the names that steps give their
//! outputs with the key `register`.
//!
//! These values never change. Cluster readings are taken fresh, and are provided elsewhere. A called playbook sees only
//! its own parameters and steps, not those of its caller.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    path::Path,
    state::{Run, StepStatus},
};
use crate::rules::{
    action::Failure,
    bindings::run_value,
    expr::Value,
    playbook::model::{OnError, Step, StepKind, nested_steps},
    vocabulary::ALERT_VARIABLE,
};

/// The names that the steps of a scope see: `run`, `alert`, `params`, `steps`, `register` names, loop variables.
pub fn variables_in_scope(run: &Run, scope: &Path) -> BTreeMap<String, Value> {
    collect_variables(run, scope, &|_| true)
}

/// Like [`variables_in_scope`], but omits the steps that the expressions in `source` cannot read. A long run has
/// hundreds of steps.
pub fn variables_for_source(run: &Run, scope: &Path, source: &str) -> BTreeMap<String, Value> {
    let Some(referenced) = referenced_step_names(source) else {
        return variables_in_scope(run, scope);
    };
    collect_variables(run, scope, &|step| {
        referenced.contains(&step.name.as_str())
            || step.register.as_ref().is_some_and(|register| source.contains(register))
    })
}

/// Like [`variables_in_scope`] for the step at `path`, as if that step had finished with `output`.
pub(crate) fn variables_with_output(
    run: &Run,
    path: &Path,
    step: &Step,
    output: &Value,
) -> BTreeMap<String, Value> {
    let mut values = variables_in_scope(run, &path.scope());
    if let Some(Value::Map(steps)) = values.get_mut("steps") {
        let own = Value::map([("output", output.clone())]);
        Arc::make_mut(steps).insert(step.name.as_str().into(), own);
    }
    values.extend(step.register.clone().map(|name| (name, output.clone())));
    values
}

/// The `NAME` of each `steps.NAME.` in `source`. `None` if `steps` appears in any other form, which could refer to any
/// step.
fn referenced_step_names(source: &str) -> Option<Vec<&str>> {
    let found = source.match_indices("steps").map(|(at, word)| {
        let (name, _) = source[at + word.len()..].strip_prefix('.')?.split_once('.')?;
        name.bytes().all(|byte| byte == b'_' || byte.is_ascii_alphanumeric()).then_some(name)
    });
    found.collect()
}

fn collect_variables(
    run: &Run,
    scope: &Path,
    is_referenced: &dyn Fn(&Step) -> bool,
) -> BTreeMap<String, Value> {
    let mut collector = VariableCollector::new(&run.plan.params);
    let mut path = Path::root();
    let mut steps = run.plan.steps.as_slice();
    collector.add_scope_variables(run, steps, &path, is_referenced);
    for seg in scope.segs() {
        let Some(step) = steps.iter().find(|step| *step.name == *seg.name) else { break };
        path = path.step(Arc::clone(&seg.name));
        if let (StepKind::Foreach { item: name, .. }, Some(item)) = (&step.kind, &seg.item) {
            path = path.iteration(Arc::clone(item));
            collector.variables.insert(name.clone(), Value::Str(Arc::clone(item)));
        } else if let Some(params) = run.call_params.get(&path) {
            collector = VariableCollector::new(params);
        }
        steps = nested_steps(step).unwrap_or_default();
        // Add outer scopes first and inner ones last, so that an inner step shadows an outer step of the same name.
        collector.add_scope_variables(run, steps, &path, is_referenced);
    }
    collector.finish(run)
}

struct VariableCollector<'r> {
    params: &'r BTreeMap<String, Value>,
    steps: BTreeMap<Arc<str>, Value>,
    variables: BTreeMap<String, Value>,
    /// Whether a step without an output has `register: alert`. The variable `alert` must then have no value.
    is_alert_shadowed: bool,
}

impl<'r> VariableCollector<'r> {
    fn new(params: &'r BTreeMap<String, Value>) -> Self {
        Self {
            params,
            steps: BTreeMap::new(),
            variables: BTreeMap::new(),
            is_alert_shadowed: false,
        }
    }

    fn add_scope_variables(
        &mut self,
        run: &Run,
        steps: &[Step],
        scope: &Path,
        is_referenced: &dyn Fn(&Step) -> bool,
    ) {
        for step in steps.iter().filter(|step| is_referenced(step)) {
            let path = scope.step(step.name.as_str());
            let Some(value) = step_value(run, step, &path) else {
                self.is_alert_shadowed |= step.register.as_deref() == Some(ALERT_VARIABLE);
                continue;
            };
            if let (Some(register), Some(output)) = (&step.register, value.get("output")) {
                self.variables.insert(register.clone(), output.clone());
            }
            self.steps.insert(step.name.as_str().into(), value);
        }
    }

    fn finish(mut self, run: &Run) -> BTreeMap<String, Value> {
        self.variables.insert("steps".into(), Value::Map(Arc::new(self.steps)));
        self.variables.insert("run".into(), run_value(run));
        let params = self.params.iter().map(|(name, value)| (name.as_str(), value.clone()));
        self.variables.insert("params".into(), Value::map(params));
        if let Some(alert) = run.plan.alert.as_ref().filter(|_| !self.is_alert_shadowed) {
            self.variables.entry(ALERT_VARIABLE.into()).or_insert_with(|| alert.value());
        }
        self.variables
    }
}

/// The value of `steps.NAME` in expressions: `{output}` for a finished step or call, and `{output, failed, why, kind}`
/// for a loop. `None` if the step or call has not finished, or the loop has not begun.
fn step_value(run: &Run, step: &Step, path: &Path) -> Option<Value> {
    match &step.kind {
        StepKind::Foreach { steps, .. } => {
            let mut finished: BTreeMap<Arc<str>, Value> = BTreeMap::new();
            let (mut failed, mut why, mut kind) = (Vec::new(), Vec::new(), Vec::new());
            for item in run.foreach_items.get(path)? {
                let scope = path.iteration(Arc::clone(item));
                match scope_completion(run, steps, &scope) {
                    CompletionStatus::Failed => {
                        failed.push(Value::Str(Arc::clone(item)));
                        if let Some(failure) = failure_in(run, &scope) {
                            why.push((&**item, Value::str(failure.message.as_str())));
                            kind.push((&**item, Value::str(failure.kind.label())));
                        }
                    }
                    CompletionStatus::Unfinished => {}
                    CompletionStatus::Finished => {
                        finished.insert(Arc::clone(item), scope_outputs(run, steps, &scope));
                    }
                }
            }
            let output = Value::Map(Arc::new(finished));
            let (failed, why, kind) = (Value::list(failed), Value::map(why), Value::map(kind));
            let fields = [("output", output), ("failed", failed), ("why", why), ("kind", kind)];
            Some(Value::map(fields))
        }
        StepKind::Call { steps, .. } => {
            run.call_params.get(path)?;
            let is_finished = scope_completion(run, steps, path) == CompletionStatus::Finished;
            is_finished.then(|| Value::map([("output", scope_outputs(run, steps, path))]))
        }
        StepKind::Action(call) => {
            let output = call.traits.decode_output(run.steps.get(path)?.output()?);
            Some(Value::map([("output", output.unwrap_or_else(empty_map))]))
        }
        StepKind::Wait { .. }
        | StepKind::Expect { .. }
        | StepKind::Require { .. }
        | StepKind::RecordLoss { .. }
        | StepKind::RecordNote(_)
        | StepKind::Approve(_) => {
            let output = Value::from_json(run.steps.get(path)?.output()?);
            Some(Value::map([("output", output.unwrap_or_else(empty_map))]))
        }
    }
}

/// The failure of the first step in a scope that failed permanently.
fn failure_in<'r>(run: &'r Run, scope: &Path) -> Option<&'r Failure> {
    let steps_in_scope = run.steps.range(scope..).take_while(|(path, _)| path.is_in(scope));
    let failed = steps_in_scope.filter_map(|(_, state)| match &state.status {
        StepStatus::Failed { failure, last: true } => Some((state.order, failure)),
        StepStatus::Failed { .. }
        | StepStatus::Started
        | StepStatus::Done { .. }
        | StepStatus::Skipped
        | StepStatus::Disproved
        | StepStatus::Doubted { .. } => None,
    });
    failed.min_by_key(|(order, _)| *order).map(|(_, failure)| failure)
}

/// The outputs of a finished scope's steps, by step name.
fn scope_outputs(run: &Run, steps: &[Step], scope: &Path) -> Value {
    let outputs = steps.iter().filter_map(|step| {
        let value = step_value(run, step, &scope.step(step.name.as_str()))?;
        Some((step.name.as_str(), value.get("output")?.clone()))
    });
    Value::map(outputs)
}

/// Whether a scope is unfinished, finished or failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CompletionStatus {
    Unfinished,
    Finished,
    Failed,
}

fn scope_completion(run: &Run, steps: &[Step], scope: &Path) -> CompletionStatus {
    for step in steps {
        let completion = step_completion(run, step, &scope.step(step.name.as_str()));
        if completion != CompletionStatus::Finished {
            return completion;
        }
    }
    CompletionStatus::Finished
}

fn step_completion(run: &Run, step: &Step, path: &Path) -> CompletionStatus {
    let continues_on_error = step.on_error == OnError::Continue;
    let status_on_failure =
        if continues_on_error { CompletionStatus::Finished } else { CompletionStatus::Failed };
    match run.steps.get(path).map(|state| &state.status) {
        Some(StepStatus::Done { .. } | StepStatus::Skipped) => return CompletionStatus::Finished,
        Some(StepStatus::Failed { last: true, .. }) => return status_on_failure,
        Some(
            StepStatus::Started
            | StepStatus::Failed { .. }
            | StepStatus::Disproved
            | StepStatus::Doubted { .. },
        )
        | None => {}
    }
    let (Some(steps), Some(scopes)) = (nested_steps(step), nested_scopes(run, path)) else {
        return CompletionStatus::Unfinished;
    };
    let mut found = CompletionStatus::Finished;
    for scope in scopes {
        match scope_completion(run, steps, &scope) {
            CompletionStatus::Failed if !continues_on_error => return CompletionStatus::Failed,
            CompletionStatus::Unfinished => found = CompletionStatus::Unfinished,
            CompletionStatus::Failed | CompletionStatus::Finished => {}
        }
    }
    found
}

/// The iterations of a loop, or the scope of a call; `None` where it has not begun.
fn nested_scopes(run: &Run, path: &Path) -> Option<Vec<Path>> {
    if run.call_params.contains_key(path) {
        return Some(vec![path.clone()]);
    }
    run.foreach_items.get(path)?;
    Some(run.loop_items(path).map(|item| path.iteration(Arc::clone(item))).collect())
}

fn empty_map() -> Value {
    Value::Map(Arc::default())
}
