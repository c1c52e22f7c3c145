//! Evaluates a checked tree within a step budget, called fuel.
//!
//! An absent reading stops evaluation with [`EvalError::Unknown`]. `&&`, `||`, `all` and `exists` ignore it if another
//! operand decides the result. An unknown takes precedence over an error, which may disappear once the reading is
//! known. Running out of fuel takes precedence over both, and is never ignored.

use std::sync::Arc;

use super::{
    CompiledExpr, EvalError, FUEL, MAX_HEIGHT, Value, Variables,
    reply::selected_reply_error,
    trace::Tracer,
    tree::{ExprNode, ExprNodeKind, ExprRegex, Loop, LoopKind, PathSelector, PathStep},
};

/// The number of string bytes that cost one step to process.
const BYTES_PER_STEP: usize = 16;

/// Evaluates an expression, and subtracts its cost from `fuel`.
pub(super) fn eval(
    compiled: &CompiledExpr,
    bindings: &dyn Variables,
    fuel: &mut u64,
    tracer: Option<&mut Tracer<'_>>,
) -> Result<Value, EvalError> {
    let empty = LoopSlot { value: Value::Null, origin: None, is_reply: false };
    let slots = vec![empty; compiled.slots];
    let source = &compiled.source;
    let mut evaluator = Evaluator { bindings, source, slots, fuel, tracer, reply_reads: 0 };
    let value = evaluator.eval(&compiled.root)?;
    // The result has a budget of its own, so that its size takes nothing from the steps that an expression may use.
    let mut result_fuel = FUEL;
    charge_for_value(&value, &mut result_fuel, 0)?;
    Ok(value)
}

/// Charges for every part of a value that leaves the evaluator, and limits its depth. Values share structure, so a short
/// expression can build one that no caller could copy or display.
pub(super) fn charge_for_value(
    value: &Value,
    fuel: &mut u64,
    depth: usize,
) -> Result<(), EvalError> {
    if depth > MAX_HEIGHT {
        return Err(EvalError::CostLimitExceeded);
    }
    charge(fuel, 1 + value.as_str().map_or(0, str::len) / BYTES_PER_STEP)?;
    for item in value.as_list().unwrap_or_default() {
        charge_for_value(item, fuel, depth + 1)?;
    }
    for (key, entry) in value.as_map().into_iter().flatten() {
        charge(fuel, key.len() / BYTES_PER_STEP)?;
        charge_for_value(entry, fuel, depth + 1)?;
    }
    Ok(())
}

fn charge(fuel: &mut u64, steps: usize) -> Result<(), EvalError> {
    let left = u64::try_from(steps).ok().and_then(|steps| fuel.checked_sub(steps));
    *fuel = left.unwrap_or(0);
    left.map(|_| ()).ok_or(EvalError::CostLimitExceeded)
}

/// The current value of a loop variable.
#[derive(Clone)]
struct LoopSlot {
    value: Value,
    /// The path of the item's list and its index there, for messages.
    origin: Option<(Arc<str>, usize)>,
    /// Whether the item comes from a JSON reply.
    is_reply: bool,
}

pub(super) struct Evaluator<'a, 't> {
    pub(super) bindings: &'a dyn Variables,
    source: &'a str,
    slots: Vec<LoopSlot>,
    fuel: &'a mut u64,
    tracer: Option<&'a mut Tracer<'t>>,
    /// How often a JSON reply has been read. If evaluating a node raises this count, its value comes from a reply.
    reply_reads: usize,
}

type BoolResult = Result<bool, EvalError>;
/// The items of a loop, and the path of their list.
type LoopItems = (Arc<Vec<Value>>, Option<Arc<str>>);

impl Evaluator<'_, '_> {
    pub(super) fn charge_fuel(&mut self, steps: usize) -> Result<(), EvalError> {
        charge(self.fuel, steps)
    }

    /// Charges fuel for work that is proportional to a string's length.
    pub(super) fn charge_fuel_for_text(&mut self, bytes: usize) -> Result<(), EvalError> {
        self.charge_fuel(bytes / BYTES_PER_STEP)
    }

    /// [`Value::to_display_text`], charged before it is built: values share structure, so the JSON can be huge.
    pub(super) fn display_text(&mut self, value: &Value) -> Result<Option<String>, EvalError> {
        if matches!(value, Value::List(_) | Value::Map(_)) {
            charge_for_value(value, self.fuel, 0)?;
        }
        Ok(value.to_display_text())
    }

    pub(super) fn eval(&mut self, node: &ExprNode) -> Result<Value, EvalError> {
        self.charge_fuel(1)?;
        match &node.kind {
            ExprNodeKind::Literal(value) => Ok(value.clone()),
            ExprNodeKind::Now => Ok(Value::Time(self.bindings.now())),
            ExprNodeKind::Root(name) => {
                let found = self.root_variable(node, name);
                self.trace_reading(node, &[], &[], found.as_ref().ok());
                found
            }
            ExprNodeKind::Slot(slot, _) => {
                self.reply_reads += usize::from(self.slots[*slot].is_reply);
                Ok(self.slots[*slot].value.clone())
            }
            ExprNodeKind::Path(base, steps) => self.eval_path(base, steps, &mut vec![]),
            ExprNodeKind::Not(x) => self.eval_bool(x).map(|flag| Value::Bool(!flag)),
            ExprNodeKind::Negate(x) => self.negate(node, x),
            ExprNodeKind::And(x, y) => self.eval_logical_op(x, y, false).map(Value::Bool),
            ExprNodeKind::Or(x, y) => self.eval_logical_op(x, y, true).map(Value::Bool),
            ExprNodeKind::Choose(parts) => {
                let [condition, yes, no] = &**parts;
                if self.eval_bool(condition)? { self.eval(yes) } else { self.eval(no) }
            }
            ExprNodeKind::Binary(op, x, y) => {
                let (x, y) = (self.eval(x)?, self.eval(y)?);
                self.eval_binary(node, *op, &x, &y)
            }
            ExprNodeKind::Has(path) => self.eval_has(path).map(Value::Bool),
            ExprNodeKind::Fold(loop_node) => self.eval_loop(loop_node),
            ExprNodeKind::Call(function, args) => {
                let args = self.eval_all(args)?;
                self.call_function(node, *function, &args)
            }
            ExprNodeKind::Matches(x, pattern) => self.eval_matches(x, pattern),
            ExprNodeKind::List(items) => self.eval_all(items).map(Value::list),
            ExprNodeKind::Map(entries) => {
                let entries = entries.iter().map(|(key, x)| Ok((key.clone(), self.eval(x)?)));
                entries.collect::<Result<_, EvalError>>().map(|map| Value::Map(Arc::new(map)))
            }
        }
    }

    fn eval_has(&mut self, path: &ExprNode) -> BoolResult {
        match self.eval(path) {
            Ok(_) => Ok(true),
            Err(EvalError::Unknown { path, .. }) if !self.is_known_later(&path) => Ok(false),
            Err(EvalError::Reply { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn root_variable(&self, node: &ExprNode, name: &str) -> Result<Value, EvalError> {
        self.bindings.root(name).ok_or_else(|| unknown_reading_error(node, name))
    }

    fn is_known_later(&self, path: &str) -> bool {
        self.tracer.as_ref().is_some_and(|tracer| tracer.is_known_later(path))
    }

    /// Reports a reading to the tracer, if there is one.
    fn trace_reading(
        &mut self,
        base: &ExprNode,
        steps: &[PathStep],
        indexes: &[Value],
        found: Option<&Value>,
    ) {
        let path = self.tracer.is_some().then(|| self.format_path(base, steps, indexes));
        if let Some((tracer, path)) = self.tracer.as_mut().zip(path) {
            tracer.record(path, found);
        }
    }

    fn eval_all(&mut self, nodes: &[ExprNode]) -> Result<Vec<Value>, EvalError> {
        nodes.iter().map(|node| self.eval(node)).collect()
    }

    fn eval_bool(&mut self, node: &ExprNode) -> BoolResult {
        let value = self.eval(node)?;
        value.as_bool().ok_or_else(|| {
            EvalError::error(&node.span, format!("expected bool, found {}", value.type_name()))
        })
    }

    /// Evaluates `&&` (`decisive` is false) or `||` (`decisive` is true). An operand that equals `decisive` decides the
    /// result, even if the other operand is unknown or fails.
    fn eval_logical_op(&mut self, x: &ExprNode, y: &ExprNode, decisive: bool) -> BoolResult {
        let first = self.eval_bool(x);
        if first == Ok(decisive) || first == Err(EvalError::CostLimitExceeded) {
            return first;
        }
        let second = self.eval_bool(y);
        if second == Ok(decisive) { second } else { more_severe_result(first, second) }
    }

    fn negate(&mut self, node: &ExprNode, x: &ExprNode) -> Result<Value, EvalError> {
        let value = self.eval(x)?;
        let negated = if let Value::Int(whole) = value {
            whole.checked_neg().map(Value::Int)
        } else if let Value::Duration(millis) = value {
            millis.checked_neg().map(Value::Duration)
        } else if let Value::Double(number) = value {
            Some(Value::Double(-number))
        } else {
            return Err(EvalError::error(
                &node.span,
                format!("cannot negate {}", value.type_name()),
            ));
        };
        negated.ok_or_else(|| EvalError::error(&node.span, "overflow"))
    }

    fn eval_matches(&mut self, x: &ExprNode, pattern: &ExprRegex) -> Result<Value, EvalError> {
        let value = self.eval(x)?;
        let Value::Str(text) = &value else {
            let message = format!("matches() cannot be applied to {}", value.type_name());
            return Err(EvalError::error(&x.span, message));
        };
        self.charge_fuel(text.len())?;
        Ok(Value::Bool(pattern.is_match(text)))
    }

    /// Evaluates a path, and appends the values of its index expressions to `indexes`.
    fn eval_path(
        &mut self,
        base: &ExprNode,
        steps: &[PathStep],
        indexes: &mut Vec<Value>,
    ) -> Result<Value, EvalError> {
        let earlier_reads = self.reply_reads;
        // Report the root variable to the tracer only if it is absent. Otherwise the whole path is reported below.
        let start = if let ExprNodeKind::Root(name) = &base.kind {
            self.charge_fuel(1)?;
            self.root_variable(base, name)
                .inspect_err(|_| self.trace_reading(base, &[], &[], None))?
        } else {
            self.eval(base)?
        };
        let mut is_reply = self.reply_reads > earlier_reads;
        let mut current = &start;
        for (step_index, step) in steps.iter().enumerate() {
            self.charge_fuel(1)?;
            let next = match &step.selector {
                PathSelector::Field(_) if is_reply && matches!(current, Value::Null) => None,
                PathSelector::Field(name) => {
                    if !is_reply && let Some(reply_error) = selected_reply_error(current, name) {
                        // An empty error means that the reply was parsed.
                        if !reply_error.is_empty() {
                            let path = self.format_path(base, &steps[..=step_index], indexes);
                            let selects_field = step_index + 1 < steps.len();
                            return Err(EvalError::unusable_reply(
                                &path,
                                reply_error,
                                &step.span,
                                selects_field,
                            ));
                        }
                        is_reply = true;
                        self.reply_reads += 1;
                    }
                    let Value::Map(entries) = current else {
                        let message = format!("{} has no fields", current.type_name());
                        return Err(EvalError::error(&step.span, message));
                    };
                    entries.get(name)
                }
                PathSelector::Index(index) => {
                    let index = self.eval(index)?;
                    self.charge_fuel_for_text(index.as_str().map_or(0, str::len))?;
                    let found = element_at(current, &index, step)?;
                    indexes.push(index);
                    found
                }
            };
            let Some(next) = next else {
                self.trace_reading(base, &steps[..=step_index], indexes, None);
                let path = self.format_path(base, &steps[..=step_index], indexes);
                if is_reply {
                    return Err(EvalError::missing_from_reply(&path, &step.span));
                }
                return Err(EvalError::Unknown { path, span: step.span.clone() });
            };
            current = next;
        }
        self.trace_reading(base, steps, indexes, Some(current));
        Ok(current.clone())
    }

    /// Formats a path for messages, with the values of its indexes filled in.
    fn format_path(&self, base: &ExprNode, steps: &[PathStep], indexes: &[Value]) -> String {
        let mut path = if let ExprNodeKind::Root(name) = &base.kind {
            String::from(&**name)
        } else if let ExprNodeKind::Slot(slot, name) = &base.kind {
            match &self.slots[*slot].origin {
                Some((list, position)) => format!("{list}.{position}"),
                None => String::from(&**name),
            }
        } else {
            self.source.get(base.span.clone()).unwrap_or("…").into()
        };
        let mut indexes = indexes.iter();
        for step in steps {
            path.push('.');
            match &step.selector {
                PathSelector::Field(name) => path.push_str(name),
                PathSelector::Index(_) => {
                    let index = indexes.next().and_then(Value::to_text);
                    path.push_str(index.as_deref().unwrap_or("…"));
                }
            }
        }
        path
    }

    /// Evaluates the collection that a loop iterates over, and its path if it has one.
    fn eval_loop_items(&mut self, collection: &ExprNode) -> Result<LoopItems, EvalError> {
        let mut indexes = vec![];
        let (value, path) = if let ExprNodeKind::Path(base, steps) = &collection.kind {
            let value = self.eval_path(base, steps, &mut indexes)?;
            (value, Some(self.format_path(base, steps, &indexes)))
        } else {
            let is_named =
                matches!(collection.kind, ExprNodeKind::Root(_) | ExprNodeKind::Slot(..));
            (self.eval(collection)?, is_named.then(|| self.format_path(collection, &[], &[])))
        };
        if let Value::List(items) = &value {
            return Ok((items.clone(), path.map(Arc::from)));
        }
        let Value::Map(entries) = &value else {
            let message = format!("{} is neither a list nor a map", value.type_name());
            return Err(EvalError::error(&collection.span, message));
        };
        self.charge_fuel(entries.len())?;
        let keys = entries.keys().map(|key| Value::Str(key.clone()));
        Ok((Arc::new(keys.collect()), None))
    }

    fn eval_loop(&mut self, loop_node: &Loop) -> Result<Value, EvalError> {
        let earlier_reads = self.reply_reads;
        let (items, path) = self.eval_loop_items(&loop_node.collection)?;
        let is_reply = self.reply_reads > earlier_reads;
        let mut kept = vec![];
        let mut count = 0_usize;
        let mut combined = Ok(loop_node.kind == LoopKind::All);
        for (position, item) in items.iter().enumerate() {
            let origin = path.clone().map(|path| (path, position));
            self.slots[loop_node.slot] = LoopSlot { value: item.clone(), origin, is_reply };
            match loop_node.kind {
                LoopKind::All | LoopKind::Exists => {
                    let decisive = loop_node.kind == LoopKind::Exists;
                    let body_result = self.eval_bool(&loop_node.body);
                    if body_result == Ok(decisive)
                        || body_result == Err(EvalError::CostLimitExceeded)
                    {
                        return body_result.map(Value::Bool);
                    }
                    combined = more_severe_result(combined, body_result);
                }
                LoopKind::ExistsOne => count += usize::from(self.eval_bool(&loop_node.body)?),
                LoopKind::Filter => {
                    if self.eval_bool(&loop_node.body)? {
                        kept.push(item.clone());
                    }
                }
                LoopKind::Map => kept.push(self.eval(&loop_node.body)?),
            }
        }
        match loop_node.kind {
            LoopKind::All | LoopKind::Exists => combined.map(Value::Bool),
            LoopKind::ExistsOne => Ok(Value::Bool(count == 1)),
            LoopKind::Filter | LoopKind::Map => Ok(Value::list(kept)),
        }
    }
}

fn unknown_reading_error(node: &ExprNode, path: &str) -> EvalError {
    EvalError::Unknown { path: path.into(), span: node.span.clone() }
}

/// The item at an index or key; `None` is an absent reading.
fn element_at<'v>(
    collection: &'v Value,
    index: &Value,
    step: &PathStep,
) -> Result<Option<&'v Value>, EvalError> {
    match (collection, index) {
        (Value::Map(entries), Value::Str(key)) => Ok(entries.get(key)),
        (Value::List(items), Value::Int(position)) => {
            Ok(usize::try_from(*position).ok().and_then(|position| items.get(position)))
        }
        _ => {
            let message =
                format!("{} cannot be indexed by {}", collection.type_name(), index.type_name());
            Err(EvalError::error(&step.span, message))
        }
    }
}

/// Combines two operands when neither decides the result. The more severe failure wins.
fn more_severe_result(a: BoolResult, b: BoolResult) -> BoolResult {
    let rank = |result: &BoolResult| match result {
        Ok(_) => 0,
        Err(EvalError::Error { .. } | EvalError::Reply { .. }) => 1,
        Err(EvalError::Unknown { .. }) => 2,
        Err(EvalError::CostLimitExceeded) => 3,
    };
    if rank(&b) > rank(&a) { b } else { a }
}
