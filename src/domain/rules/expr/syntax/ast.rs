//! The syntax tree produced by the parser, before name resolution and type checking.

use std::{fmt, ops::Range};

use serde::{Deserialize, Serialize};

use crate::rules::expr::Value;

/// One node of the syntax tree.
#[derive(Clone, Debug)]
pub(crate) struct Ast {
    /// The byte range in the source, without enclosing parentheses.
    pub(crate) span: Range<usize>,
    /// The height of this subtree. A leaf has height 1.
    pub(crate) height: usize,
    pub(crate) kind: AstKind,
}

/// The syntactic form of a node, with its children.
#[derive(Clone, Debug)]
pub(crate) enum AstKind {
    Literal(Value),
    Name(String),
    Select(Box<Ast>, String),
    Index(Box<Ast>, Box<Ast>),
    Not(Box<Ast>),
    Negate(Box<Ast>),
    And(Box<Ast>, Box<Ast>),
    Or(Box<Ast>, Box<Ast>),
    /// Condition, value if true, value if false.
    Choose(Box<[Ast; 3]>),
    Binary(Op, Box<Ast>, Box<Ast>),
    Call {
        target: Option<Box<Ast>>,
        name: String,
        args: Vec<Ast>,
    },
    List(Vec<Ast>),
    Map(Vec<(Ast, Ast)>),
}

impl AstKind {
    /// The height of the tallest child, 0 for a leaf.
    pub(crate) fn child_height(&self) -> usize {
        let tallest = |nodes: &[Ast]| nodes.iter().map(|node| node.height).max().unwrap_or(0);
        match self {
            Self::Literal(_) | Self::Name(_) => 0,
            Self::Select(x, _) | Self::Not(x) | Self::Negate(x) => x.height,
            Self::Index(x, y) | Self::And(x, y) | Self::Or(x, y) | Self::Binary(_, x, y) => {
                x.height.max(y.height)
            }
            Self::Choose(parts) => tallest(parts.as_slice()),
            Self::Call { target, args, .. } => {
                tallest(args).max(target.as_ref().map_or(0, |node| node.height))
            }
            Self::List(items) => tallest(items),
            Self::Map(entries) => {
                entries.iter().map(|(key, value)| key.height.max(value.height)).max().unwrap_or(0)
            }
        }
    }
}

/// A binary operator that does not short-circuit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Op {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Equal,
    NotEqual,
    In,
}

impl Op {
    /// The operators grouped by precedence, lowest first.
    pub(crate) const PRECEDENCE_LEVELS: [&'static [Self]; 3] = [
        &[
            Self::Equal,
            Self::NotEqual,
            Self::LessOrEqual,
            Self::GreaterOrEqual,
            Self::Less,
            Self::Greater,
            Self::In,
        ],
        &[Self::Add, Self::Subtract],
        &[Self::Multiply, Self::Divide, Self::Remainder],
    ];

    /// The operator's symbol in the source.
    pub(crate) fn symbol(self) -> &'static str {
        match self {
            Self::Add => "+",
            Self::Subtract => "-",
            Self::Multiply => "*",
            Self::Divide => "/",
            Self::Remainder => "%",
            Self::Less => "<",
            Self::LessOrEqual => "<=",
            Self::Greater => ">",
            Self::GreaterOrEqual => ">=",
            Self::Equal => "==",
            Self::NotEqual => "!=",
            Self::In => "in",
        }
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.symbol())
    }
}
