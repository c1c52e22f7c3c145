//! The functions of CEL's `math` extension, and the functions on Kubernetes quantities.
//!
//! A quantity is a double in its base unit, so arithmetic, comparisons and `math` apply to it.

use std::{cmp::Ordering, ops::Range};

use serde::{Deserialize, Serialize};

use crate::{
    base::text,
    rules::expr::{
        CompileProblem, EvalError, Type, Value,
        ast::{Ast, Op},
        check::{Checker, TypedNodeKind},
        eval::Evaluator,
        ops::invalid_arguments_error,
        quantity,
        tree::{ExprNode, ExprNodeKind, Function},
        value::compare_values,
    },
};

const NUMBER_TYPES: [Type; 2] = [Type::Int, Type::Double];

/// A function that is called as `math.NAME(…)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub(crate) enum MathFunction {
    Least,
    Greatest,
    Ceil,
    Floor,
    Round,
}

impl MathFunction {
    pub(crate) const ALL: [Self; 5] =
        [Self::Least, Self::Greatest, Self::Ceil, Self::Floor, Self::Round];

    pub(crate) fn name(self) -> &'static str {
        self.into()
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|function| function.name() == name)
    }

    /// Like `from_name`, but also knows the names that other languages use.
    pub(crate) fn from_common_name(name: &str) -> Option<Self> {
        match name {
            "min" => Some(Self::Least),
            "max" => Some(Self::Greatest),
            _ => Self::from_name(name),
        }
    }
}

impl Checker<'_> {
    pub(crate) fn check_math_call(
        &mut self,
        span: &Range<usize>,
        function: MathFunction,
        args: &[Ast],
    ) -> TypedNodeKind {
        let is_least_or_greatest = matches!(function, MathFunction::Least | MathFunction::Greatest);
        if args.is_empty() || (args.len() > 1 && !is_least_or_greatest) {
            let count = text::count(args.len(), "argument");
            let message = format!("math.{} does not take {count}", function.name());
            return self.fail(CompileProblem::new(span.clone(), message));
        }
        let mut wanted = NUMBER_TYPES.to_vec();
        if is_least_or_greatest && args.len() == 1 {
            wanted.extend([Type::Int, Type::Double, Type::Any].map(Type::list));
        }
        let checked: Vec<_> = args.iter().map(|arg| self.expect_type(arg, &wanted)).collect();
        let (nodes, types): (Vec<_>, Vec<_>) = checked.into_iter().collect::<Option<_>>()?;
        let mut types = types.into_iter().map(|ty| ty.loop_item_type().unwrap_or(ty));
        let first = types.next()?;
        let ty = match (is_least_or_greatest, types.all(|ty| ty == first)) {
            (false, _) => Type::Double,
            (true, true) => first,
            (true, false) => Type::Any,
        };
        Some((ExprNodeKind::Call(Function::Math(function), nodes), ty))
    }

    /// Checks a method of Kubernetes' CEL library for quantities. Each is an operator or a conversion here.
    pub(crate) fn check_quantity_method(
        &mut self,
        target: &Ast,
        name: &str,
        other: Option<&Ast>,
    ) -> TypedNodeKind {
        let mut as_double = |ast: &Ast| {
            let (node, _) = self.expect_type(ast, &NUMBER_TYPES)?;
            let kind = ExprNodeKind::Call(Function::Quantity, vec![node]);
            Some(ExprNode { span: ast.span.clone(), kind })
        };
        let receiver = as_double(target)?;
        let (op, ty) = match name {
            "asInteger" => {
                return Some((ExprNodeKind::Call(Function::Int, vec![receiver]), Type::Int));
            }
            "add" => (Op::Add, Type::Double),
            "sub" => (Op::Subtract, Type::Double),
            "isLessThan" => (Op::Less, Type::Bool),
            "isGreaterThan" => (Op::Greater, Type::Bool),
            _ => return Some((receiver.kind, Type::Double)),
        };
        Some((ExprNodeKind::Binary(op, Box::new(receiver), Box::new(as_double(other?)?)), ty))
    }
}

impl Evaluator<'_, '_> {
    pub(crate) fn call_math(
        &mut self,
        node: &ExprNode,
        function: MathFunction,
        args: &[Value],
    ) -> Result<Value, EvalError> {
        let invalid = || invalid_arguments_error(node, Function::Math(function), args);
        let numbers = if let [Value::List(items)] = args { items.as_slice() } else { args };
        self.charge_fuel(numbers.len())?;
        if numbers.iter().any(|value| as_double(value).is_none_or(f64::is_nan)) {
            return Err(invalid());
        }
        let order = |a: &&Value, b: &&Value| compare_values(a, b).unwrap_or(Ordering::Equal);
        let rounded = |round: fn(f64) -> f64| match args {
            [number] => as_double(number).map(|number| Value::Double(round(number))),
            _ => None,
        };
        let result = match function {
            MathFunction::Least => numbers.iter().min_by(order).cloned(),
            MathFunction::Greatest => numbers.iter().max_by(order).cloned(),
            MathFunction::Ceil => rounded(f64::ceil),
            MathFunction::Floor => rounded(f64::floor),
            MathFunction::Round => rounded(f64::round),
        };
        result.ok_or_else(invalid)
    }
}

fn as_double(value: &Value) -> Option<f64> {
    if let Value::Double(number) = value {
        return Some(*number);
    }
    #[expect(clippy::cast_precision_loss, reason = "what a conversion to double is")]
    value.as_int().map(|whole| whole as f64)
}

pub(crate) fn call_quantity(node: &ExprNode, args: &[Value]) -> Result<Value, EvalError> {
    let number = match args {
        [Value::Str(text)] => quantity::parse(text),
        [number] => as_double(number),
        _ => None,
    };
    let invalid =
        || EvalError::error(&node.span, "the value is not a quantity such as 10Gi or 500m");
    number.map(Value::Double).ok_or_else(invalid)
}

pub(crate) fn call_is_quantity(node: &ExprNode, args: &[Value]) -> Result<Value, EvalError> {
    let [Value::Str(text)] = args else {
        return Err(invalid_arguments_error(node, Function::IsQuantity, args));
    };
    Ok(Value::Bool(quantity::parse(text).is_some()))
}

pub(crate) fn call_format_quantity(node: &ExprNode, args: &[Value]) -> Result<Value, EvalError> {
    let number = args.first().and_then(as_double);
    let number =
        number.ok_or_else(|| invalid_arguments_error(node, Function::FormatQuantity, args))?;
    let invalid = || EvalError::error(&node.span, "a quantity must be from 0 to 8Ei");
    quantity::format(number).map(Value::str).ok_or_else(invalid)
}
