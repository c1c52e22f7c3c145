//! The operators and built-in functions. Arithmetic is checked and comparisons are exact. All work that grows with the
//! size of the operands counts towards the evaluation's cost limit (its *fuel*).

use std::{cmp::Ordering, sync::Arc};

use crate::{
    base::text,
    rules::expr::{
        EvalError, HostLookup, Value,
        ast::Op,
        eval::Evaluator,
        numbers, quantity,
        tree::{ExprNode, Function},
        value::{compare_values, truncate},
    },
};

impl Evaluator<'_, '_> {
    pub(crate) fn eval_binary(
        &mut self,
        node: &ExprNode,
        op: Op,
        x: &Value,
        y: &Value,
    ) -> Result<Value, EvalError> {
        match op {
            Op::Equal => self.values_equal(x, y).map(Value::Bool),
            Op::NotEqual => self.values_equal(x, y).map(|same| Value::Bool(!same)),
            Op::In => self.contains(node, x, y).map(Value::Bool),
            Op::Less => self.compare(node, op, x, y, Ordering::is_lt),
            Op::LessOrEqual => self.compare(node, op, x, y, Ordering::is_le),
            Op::Greater => self.compare(node, op, x, y, Ordering::is_gt),
            Op::GreaterOrEqual => self.compare(node, op, x, y, Ordering::is_ge),
            Op::Add => self.add(node, x, y),
            Op::Subtract | Op::Multiply | Op::Divide | Op::Remainder => {
                eval_arithmetic(node, op, x, y)
            }
        }
    }

    /// Compares two values. Every element visited counts towards the evaluation's cost limit, because values share
    /// structure, so a short expression can build one with billions of elements.
    fn values_equal(&mut self, x: &Value, y: &Value) -> Result<bool, EvalError> {
        self.charge_fuel(1)?;
        match (x, y) {
            (Value::List(a), Value::List(b)) => {
                if a.len() != b.len() {
                    return Ok(false);
                }
                for (a, b) in a.iter().zip(b.iter()) {
                    if !self.values_equal(a, b)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            (Value::Map(a), Value::Map(b)) => {
                if a.len() != b.len() {
                    return Ok(false);
                }
                for ((a_key, a), (b_key, b)) in a.iter().zip(b.iter()) {
                    if a_key != b_key || !self.values_equal(a, b)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            (Value::Str(a), Value::Str(b)) => {
                self.charge_fuel_for_text(a.len().min(b.len()))?;
                Ok(a == b)
            }
            _ => Ok(x == y),
        }
    }

    fn contains(&mut self, node: &ExprNode, x: &Value, y: &Value) -> Result<bool, EvalError> {
        match (x, y) {
            (_, Value::List(items)) => {
                for item in items.iter() {
                    if self.values_equal(x, item)? {
                        return Ok(true);
                    }
                }
                Ok(false)
            }
            (Value::Str(key), Value::Map(entries)) => {
                self.charge_fuel_for_text(key.len())?;
                Ok(entries.contains_key(key))
            }
            _ => Err(invalid_operands_error(node, Op::In, x, y)),
        }
    }

    fn compare(
        &mut self,
        node: &ExprNode,
        op: Op,
        x: &Value,
        y: &Value,
        wanted: fn(Ordering) -> bool,
    ) -> Result<Value, EvalError> {
        if let (Value::Str(a), Value::Str(b)) = (x, y) {
            self.charge_fuel_for_text(a.len().min(b.len()))?;
        }
        let order = compare_values(x, y).ok_or_else(|| invalid_operands_error(node, op, x, y))?;
        Ok(Value::Bool(wanted(order)))
    }

    fn add(&mut self, node: &ExprNode, x: &Value, y: &Value) -> Result<Value, EvalError> {
        match (x, y) {
            (Value::Str(a), Value::Str(b)) => {
                self.charge_fuel_for_text(a.len() + b.len())?;
                Ok(Value::str(format!("{a}{b}")))
            }
            (Value::List(a), Value::List(b)) => {
                self.charge_fuel(a.len() + b.len())?;
                Ok(Value::list(a.iter().chain(b.iter()).cloned().collect()))
            }
            _ => eval_arithmetic(node, Op::Add, x, y),
        }
    }

    pub(crate) fn call_function(
        &mut self,
        node: &ExprNode,
        function: Function,
        args: &[Value],
    ) -> Result<Value, EvalError> {
        self.charge_fuel_for_text(text_bytes_read(function, args))?;
        match function {
            Function::Age => self.call_age(node, args),
            Function::FormatBytes => call_format_bytes(node, args),
            Function::QuantityBytes => call_quantity_bytes(node, args),
            Function::Quantity => numbers::call_quantity(node, args),
            Function::IsQuantity => numbers::call_is_quantity(node, args),
            Function::FormatQuantity => numbers::call_format_quantity(node, args),
            Function::Math(function) => self.call_math(node, function, args),
            Function::Quorum => call_quorum(node, args),
            Function::Size => call_size(node, args),
            Function::String => self.call_string(node, args),
            Function::Int => call_int(node, args),
            Function::Double => call_double(node, args),
            Function::StartsWith => {
                call_string_predicate(node, function, args, |text, part| text.starts_with(part))
            }
            Function::EndsWith => {
                call_string_predicate(node, function, args, |text, part| text.ends_with(part))
            }
            Function::Contains => {
                call_string_predicate(node, function, args, |text, part| text.contains(part))
            }
            Function::Join => self.call_join(node, args),
            Function::Text(method) => self.call_string_method(node, method, args),
            Function::HostOf(lookup) => self.call_host_lookup(node, lookup, args),
        }
    }

    fn call_join(&mut self, node: &ExprNode, args: &[Value]) -> Result<Value, EvalError> {
        let invalid = || invalid_arguments_error(node, Function::Join, args);
        let [Value::List(items), Value::Str(separator)] = args else { return Err(invalid()) };
        self.charge_fuel(items.len())?;
        let texts = items.iter().map(|item| item.as_str().ok_or_else(invalid));
        let texts = texts.collect::<Result<Vec<_>, _>>()?;
        let size: usize = texts.iter().map(|text| text.len() + separator.len()).sum();
        self.charge_fuel_for_text(size)?;
        Ok(Value::str(texts.join(separator)))
    }

    fn call_age(&mut self, node: &ExprNode, args: &[Value]) -> Result<Value, EvalError> {
        let [Value::Time(since)] = args else {
            return Err(invalid_arguments_error(node, Function::Age, args));
        };
        let age = self.bindings.now().checked_sub(*since);
        age.map(Value::Duration).ok_or_else(|| EvalError::error(&node.span, "overflow"))
    }

    fn call_string(&mut self, node: &ExprNode, args: &[Value]) -> Result<Value, EvalError> {
        if let [Value::Str(text)] = args {
            return Ok(Value::Str(text.clone()));
        }
        let text = args.first().map(|value| self.display_text(value)).transpose()?.flatten();
        let text: Arc<str> =
            text.ok_or_else(|| invalid_arguments_error(node, Function::String, args))?.into();
        self.charge_fuel_for_text(text.len())?;
        Ok(Value::Str(text))
    }

    fn call_host_lookup(
        &mut self,
        node: &ExprNode,
        lookup: HostLookup,
        args: &[Value],
    ) -> Result<Value, EvalError> {
        let [Value::Str(name)] = args else {
            return Err(invalid_arguments_error(node, Function::HostOf(lookup), args));
        };
        self.bindings.host_of(lookup, name).ok_or_else(|| EvalError::Unknown {
            path: format!("hosts.{}({name})", lookup.method_name()),
            span: node.span.clone(),
        })
    }
}

fn eval_arithmetic(node: &ExprNode, op: Op, x: &Value, y: &Value) -> Result<Value, EvalError> {
    type ValueConstructor = fn(i64) -> Value;
    let (make, a, b): (ValueConstructor, i64, i64) = match (op, x, y) {
        (_, Value::Int(a), Value::Int(b)) => (Value::Int, *a, *b),
        (_, Value::Double(a), Value::Double(b)) => return eval_float_arithmetic(node, op, *a, *b),
        (Op::Add | Op::Subtract, Value::Duration(a), Value::Duration(b))
        | (Op::Subtract, Value::Time(a), Value::Time(b)) => (Value::Duration, *a, *b),
        (Op::Add | Op::Subtract, Value::Time(a), Value::Duration(b))
        | (Op::Add, Value::Duration(a), Value::Time(b)) => (Value::Time, *a, *b),
        _ => return Err(invalid_operands_error(node, op, x, y)),
    };
    let result = match op {
        Op::Add => a.checked_add(b),
        Op::Subtract => a.checked_sub(b),
        Op::Multiply => a.checked_mul(b),
        Op::Divide | Op::Remainder if b == 0 => {
            return Err(EvalError::error(&node.span, "division by zero"));
        }
        Op::Divide => a.checked_div(b),
        Op::Remainder => a.checked_rem(b),
        Op::Less
        | Op::LessOrEqual
        | Op::Greater
        | Op::GreaterOrEqual
        | Op::Equal
        | Op::NotEqual
        | Op::In => return Err(invalid_operands_error(node, op, x, y)),
    };
    result.map(make).ok_or_else(|| EvalError::error(&node.span, "overflow"))
}

fn eval_float_arithmetic(node: &ExprNode, op: Op, a: f64, b: f64) -> Result<Value, EvalError> {
    Ok(Value::Double(match op {
        Op::Add => a + b,
        Op::Subtract => a - b,
        Op::Multiply => a * b,
        Op::Divide => a / b,
        Op::Remainder
        | Op::Less
        | Op::LessOrEqual
        | Op::Greater
        | Op::GreaterOrEqual
        | Op::Equal
        | Op::NotEqual
        | Op::In => {
            return Err(invalid_operands_error(node, op, &Value::Double(a), &Value::Double(b)));
        }
    }))
}

/// An upper bound on the string bytes that a call reads from its arguments.
fn text_bytes_read(function: Function, args: &[Value]) -> usize {
    let mut lengths = args.iter().filter_map(Value::as_str).map(str::len);
    if function == Function::String {
        0 // A string is returned as it is.
    } else if matches!(function, Function::StartsWith | Function::EndsWith | Function::Contains) {
        lengths.next().unwrap_or(0) // A part that is longer than the text is not read.
    } else {
        lengths.sum()
    }
}

fn call_size(node: &ExprNode, args: &[Value]) -> Result<Value, EvalError> {
    let size = match args {
        [Value::Str(text)] => text.chars().count(),
        [Value::List(items)] => items.len(),
        [Value::Map(entries)] => entries.len(),
        _ => return Err(invalid_arguments_error(node, Function::Size, args)),
    };
    i64::try_from(size).map(Value::Int).map_err(|_| EvalError::error(&node.span, "overflow"))
}

fn call_string_predicate(
    node: &ExprNode,
    function: Function,
    args: &[Value],
    predicate: fn(&str, &str) -> bool,
) -> Result<Value, EvalError> {
    let [Value::Str(text), Value::Str(part)] = args else {
        return Err(invalid_arguments_error(node, function, args));
    };
    Ok(Value::Bool(predicate(text, part)))
}

fn call_format_bytes(node: &ExprNode, args: &[Value]) -> Result<Value, EvalError> {
    let [Value::Int(size)] = args else {
        return Err(invalid_arguments_error(node, Function::FormatBytes, args));
    };
    let negative = || EvalError::error(&node.span, "a size cannot be negative");
    u64::try_from(*size).ok().map(|size| Value::str(text::bytes(size))).ok_or_else(negative)
}

fn call_quantity_bytes(node: &ExprNode, args: &[Value]) -> Result<Value, EvalError> {
    let [Value::Str(text)] = args else {
        return Err(invalid_arguments_error(node, Function::QuantityBytes, args));
    };
    let invalid = || EvalError::error(&node.span, "the value is not a size such as 10Gi or 500M");
    quantity::parse_bytes(text).map(Value::Int).ok_or_else(invalid)
}

/// The size of a majority of `n` voters.
fn call_quorum(node: &ExprNode, args: &[Value]) -> Result<Value, EvalError> {
    match args {
        [Value::Int(voters)] if *voters >= 0 => Ok(Value::Int(voters / 2 + 1)),
        [Value::Int(_)] => Err(EvalError::error(&node.span, "quorum of a negative number")),
        _ => Err(invalid_arguments_error(node, Function::Quorum, args)),
    }
}

fn call_int(node: &ExprNode, args: &[Value]) -> Result<Value, EvalError> {
    let whole = match args {
        [Value::Int(whole)] => Some(*whole),
        [Value::Double(number)] => truncate(*number),
        [Value::Str(text)] => text.parse().ok(),
        _ => return Err(invalid_arguments_error(node, Function::Int, args)),
    };
    whole
        .map(Value::Int)
        .ok_or_else(|| EvalError::error(&node.span, "cannot convert the value to int"))
}

fn call_double(node: &ExprNode, args: &[Value]) -> Result<Value, EvalError> {
    let number = match args {
        [Value::Double(number)] => Some(*number),
        #[expect(clippy::cast_precision_loss, reason = "what a conversion to double is")]
        [Value::Int(whole)] => Some(*whole as f64),
        [Value::Str(text)] => text.parse().ok(),
        _ => return Err(invalid_arguments_error(node, Function::Double, args)),
    };
    number
        .map(Value::Double)
        .ok_or_else(|| EvalError::error(&node.span, "cannot convert the value to double"))
}

fn invalid_operands_error(node: &ExprNode, op: Op, x: &Value, y: &Value) -> EvalError {
    let message = format!("invalid operation: {} {op} {}", x.type_name(), y.type_name());
    if matches!((x, y), (Value::Int(_), Value::Double(_)) | (Value::Double(_), Value::Int(_))) {
        return EvalError::error(
            &node.span,
            format!("{message}; {}", crate::rules::expr::MIXED_NUMBERS_HELP),
        );
    }
    EvalError::error(&node.span, message)
}

pub(crate) fn invalid_arguments_error(
    node: &ExprNode,
    function: Function,
    args: &[Value],
) -> EvalError {
    let types: Vec<_> = args.iter().map(Value::type_name).collect();
    EvalError::error(
        &node.span,
        format!("{}() cannot be applied to {}", function.name(), types.join(", ")),
    )
}
