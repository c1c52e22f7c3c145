//! The expression language of responses and playbooks. It has CEL's grammar, is type-checked at load time, and is
//! evaluated with three-valued logic and a cost limit.
//!
//! An unknown reading is *absent*. Accessing it stops evaluation with [`EvalError::Unknown`], which `&&`, `||`, `all`
//! and `exists` ignore if the other operand decides the result. [`Expr::compile`] checks names, fields, types and enum
//! values against a [`Schema`], so a missing key at run time is always an absent reading and never a typo.
//!
//! Protobuf messages, bytes, unsigned integers and assignments are deliberately unsupported. An expression can read the
//! outside world only through [`Variables`].

mod calls;
mod check;
pub(super) mod escape;
mod eval;
mod functions;
mod named;
mod near;
pub mod reply;
pub mod stored;
mod substitute;
mod syntax;
pub mod template;
mod trace;
mod tree;
pub mod types;
mod typing;
pub mod value;

#[cfg(test)]
mod tests;

use std::{fmt, ops::Range, sync::Arc};

use serde::{Deserialize, Serialize};

pub use self::escape::Syntax;
use self::functions::{numbers, ops, quantity, strings};
pub(crate) use self::substitute::Substitutions;
use self::syntax::{ast, lex, parse};
pub use self::{
    calls::callable_names,
    named::{NameKind, named_in_expression, named_in_template},
    near::nearest_name,
    template::Template,
    trace::Trace,
    types::{Schema, Type},
    value::Value,
};

/// The maximum length of an expression, in bytes.
pub const MAX_SOURCE: usize = 4096;
/// The maximum nesting depth of brackets, calls and conditionals.
pub const MAX_NESTING: usize = 48;
/// The maximum number of consecutive operators or field and index selections, as in `a + b + c` or `a.b[0].c`. `&&` and
/// `||` are not counted.
pub const MAX_CHAIN: usize = 96;
/// The maximum height of a syntax tree: the longest allowed chain of operators inside the deepest allowed nesting.
/// Checking and evaluation are recursive, so this bounds their stack use (under 512 KiB in a debug build).
const MAX_HEIGHT: usize = MAX_NESTING + MAX_CHAIN;
/// The maximum nesting depth of loops such as `all` and `map`.
pub const MAX_LOOPS: usize = 2;
/// The maximum number of evaluation steps for one expression.
///
/// A loop over 5,000 nodes with a 40-step body takes 200,000 steps, which leaves enough for an inner loop over the
/// members. Two nested loops over 5,000 nodes (75 million steps) do not fit. A million steps take about 50 ms, so a
/// hostile expression cannot delay a decision.
pub const FUEL: u64 = 1_000_000;

/// A compile error in an expression or template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompileProblem {
    /// Byte range of the source text.
    pub span: Range<usize>,
    /// A description of the error, without a final full stop.
    pub message: String,
    /// A suggested fix.
    pub help: Option<String>,
}

impl CompileProblem {
    fn new(span: Range<usize>, message: impl Into<String>) -> Self {
        Self { span, message: message.into(), help: None }
    }

    fn with_help(self, help: impl Into<String>) -> Self {
        Self { help: Some(help.into()), ..self }
    }

    /// Shifts the span for an enclosing text in which the expression starts at `offset`.
    fn shifted(self, offset: usize) -> Self {
        Self { span: self.span.start + offset..self.span.end + offset, ..self }
    }
}

impl fmt::Display for CompileProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.help.as_ref().map_or(Ok(()), |help| write!(f, ", {help}"))
    }
}

/// Why an expression has no value. Spans are byte ranges of the source text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    /// A reading that was needed is absent.
    #[error("{path} is not known")]
    Unknown {
        /// The reading with its index values filled in, like `etcd.members.m2.revision`.
        path: String,
        /// The span of the source that accessed the reading.
        span: Range<usize>,
    },
    /// An operation failed: overflow, division by zero, or an `Any` value of the wrong type.
    #[error("{message}")]
    Error {
        /// A description of the error, without a final full stop.
        message: String,
        /// The part of the source that failed.
        span: Range<usize>,
    },
    /// A step's JSON reply is unusable, or lacks what the expression needs. Evaluating it again would not help.
    #[error("{message}")]
    Reply {
        /// A description of the error and its remedy, without a final full stop.
        message: String,
        /// The part of the source that failed.
        span: Range<usize>,
    },
    /// The evaluation exceeded its cost limit. Unlike other errors, this one is not ignored by `&&`, `||`, `all` or `exists`, even if another operand would decide the result.
    #[error("the expression exceeded its evaluation cost limit")]
    CostLimitExceeded,
}

impl EvalError {
    fn error(span: &Range<usize>, message: impl Into<String>) -> Self {
        Self::Error { span: span.clone(), message: message.into() }
    }

    /// Shifts the span for an enclosing text in which the expression starts at `offset`.
    fn shifted(self, offset: usize) -> Self {
        let shift = |span: Range<usize>| span.start + offset..span.end + offset;
        match self {
            Self::Unknown { path, span } => Self::Unknown { path, span: shift(span) },
            Self::Error { message, span } => Self::Error { message, span: shift(span) },
            Self::Reply { message, span } => Self::Reply { message, span: shift(span) },
            Self::CostLimitExceeded => Self::CostLimitExceeded,
        }
    }
}

/// The kind of host lookup: `hosts.of_node(x)` or `hosts.of_member(x)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HostLookup {
    /// A Kubernetes node, by its name.
    Node,
    /// An etcd member, by its inventory name.
    Member,
}

impl HostLookup {
    fn method_name(self) -> &'static str {
        match self {
            Self::Node => "of_node",
            Self::Member => "of_member",
        }
    }
}

/// The source of variable values during evaluation.
pub trait Variables {
    /// The value of a root variable; `None` is an unknown reading.
    fn root(&self, name: &str) -> Option<Value>;
    /// The name of the host that runs a node or member, or `None` if it is unknown.
    fn host_of(&self, kind: HostLookup, name: &str) -> Option<Value>;
    /// The time of this evaluation, in milliseconds since the Unix epoch.
    fn now(&self) -> i64;
}

/// Whether `part` appears verbatim as the whole condition, or as an operand of its top-level `&&` chain.
pub(super) fn has_conjunct(condition: &str, part: &str) -> bool {
    fn contains_conjunct(node: &ast::Ast, source: &str, part: &str) -> bool {
        if let ast::AstKind::And(left, right) = &node.kind {
            return contains_conjunct(left, source, part) || contains_conjunct(right, source, part);
        }
        source.get(node.span.clone()) == Some(part)
    }
    parse::parse(condition).is_ok_and(|root| contains_conjunct(&root, condition, part))
}

/// A compiled expression. Cloning is cheap.
#[derive(Clone)]
pub struct Expr(Arc<CompiledExpr>);

struct CompiledExpr {
    source: Box<str>,
    ty: Type,
    root: tree::ExprNode,
    /// The number of slots needed for loop variables.
    slots: usize,
}

/// The advice for arithmetic that mixes an int and a double.
pub(crate) const MIXED_NUMBERS_HELP: &str =
    "convert one side with double(x) or int(x), as in int(math.ceil(double(x) * 1.2))";

impl Expr {
    /// Parses and checks an expression. Fails with at least one problem.
    pub fn compile(source: &str, schema: &Schema) -> Result<Self, Vec<CompileProblem>> {
        let ast = parse::parse(source).map_err(|problem| vec![problem])?;
        let checked = check::check(&ast, schema)?;
        Ok(Self(Arc::new(CompiledExpr {
            source: source.into(),
            ty: checked.ty,
            root: checked.root,
            slots: checked.slots,
        })))
    }

    /// Like [`Expr::compile`], but the result must be a bool. Any other known type is reported as a problem that spans the
    /// whole source.
    pub fn compile_bool(source: &str, schema: &Schema) -> Result<Self, Vec<CompileProblem>> {
        let expr = Self::compile(source, schema)?;
        if matches!(expr.ty(), Type::Bool | Type::Any) {
            return Ok(expr);
        }
        let message = format!("expected a condition (bool), found {}", expr.ty());
        Err(vec![CompileProblem::new(0..source.len(), message)])
    }

    /// The part of the source that has no static type, such as a Kubernetes object's field, and is used in arithmetic
    /// with a double. `schema` is the one that the expression was compiled with.
    pub(crate) fn untyped_operand_of_double(&self, schema: &Schema) -> Option<&str> {
        let span = check::find_untyped_operand(&parse::parse(self.source()).ok()?, schema)?;
        self.source().get(span)
    }

    /// The result type, or [`Type::Any`] if it is known only at run time.
    pub fn ty(&self) -> &Type {
        &self.0.ty
    }

    /// The expression's source text.
    pub fn source(&self) -> &str {
        &self.0.source
    }

    /// Evaluates the expression in at most [`FUEL`] steps.
    pub fn eval(&self, bindings: &dyn Variables) -> Result<Value, EvalError> {
        let mut fuel = FUEL;
        self.eval_with_fuel(bindings, &mut fuel)
    }

    /// Evaluates the expression as a condition. A result that is not a bool is an error.
    pub fn eval_bool(&self, bindings: &dyn Variables) -> Result<bool, EvalError> {
        let value = self.eval(bindings)?;
        value.as_bool().ok_or_else(|| {
            let message = format!("expected bool, found {}", value.type_name());
            EvalError::error(&(0..self.source().len()), message).attribute_to_reply(self.source())
        })
    }

    /// Evaluates the expression and records the readings that it uses. `is_known_later` is called with the path of each
    /// absent value, and returns whether that value will be known later, as a step's output will.
    pub fn trace(&self, bindings: &dyn Variables, is_known_later: &dyn Fn(&str) -> bool) -> Trace {
        let (mut tracer, mut fuel) = (trace::Tracer::new(is_known_later), FUEL);
        let value = eval::eval(&self.0, bindings, &mut fuel, Some(&mut tracer));
        tracer.finish(value)
    }

    fn eval_with_fuel(&self, bindings: &dyn Variables, fuel: &mut u64) -> Result<Value, EvalError> {
        eval::eval(&self.0, bindings, fuel, None)
            .map_err(|error| error.attribute_to_reply(self.source()))
    }
}

/// Compares the source and the tree. Types are ignored, because a stored expression does not keep them.
impl PartialEq for Expr {
    fn eq(&self, other: &Self) -> bool {
        let (a, b) = (&self.0, &other.0);
        a.source == b.source && a.slots == b.slots && a.root == b.root
    }
}

impl fmt::Debug for Expr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Expr({:?}: {})", self.source(), self.ty())
    }
}
