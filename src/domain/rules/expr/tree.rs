//! The checked tree, in which names are resolved, types are verified and patterns are compiled.

use std::{ops::Range, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{HostLookup, Value, ast::Op, numbers::MathFunction, strings::StringMethod};

/// One node of the checked tree.
#[derive(Debug, PartialEq)]
pub(super) struct ExprNode {
    /// Byte range of the source.
    pub(super) span: Range<usize>,
    pub(super) kind: ExprNodeKind,
}

/// The operation of a node, with its operands.
#[derive(Debug, PartialEq)]
pub(super) enum ExprNodeKind {
    Literal(Value),
    Now,
    /// A top-level variable, such as `etcd`.
    Root(Arc<str>),
    /// A loop variable: its slot index, and its name for messages.
    Slot(usize, Arc<str>),
    /// A value followed by field and index selections, any of which may be absent at run time.
    Path(Box<ExprNode>, Vec<PathStep>),
    Not(Box<ExprNode>),
    Negate(Box<ExprNode>),
    And(Box<ExprNode>, Box<ExprNode>),
    Or(Box<ExprNode>, Box<ExprNode>),
    /// Condition, value if true, value if false.
    Choose(Box<[ExprNode; 3]>),
    Binary(Op, Box<ExprNode>, Box<ExprNode>),
    Has(Box<ExprNode>),
    /// A loop, such as `all` or `map`.
    Fold(Box<Loop>),
    Call(Function, Vec<ExprNode>),
    Matches(Box<ExprNode>, ExprRegex),
    List(Vec<ExprNode>),
    Map(Vec<(Arc<str>, ExprNode)>),
}

/// The maximum size of a compiled pattern, in bytes.
const MAX_PATTERN_BYTES: usize = 64 << 10;
/// The maximum nesting depth of a pattern.
const MAX_PATTERN_NESTING: u32 = 32;

/// A compiled regular expression. Equality compares the source text.
#[derive(Debug)]
pub(super) struct ExprRegex(regex::Regex);

impl ExprRegex {
    /// Compiles a pattern within the size and nesting limits.
    pub(super) fn new(text: &str) -> Result<Self, regex::Error> {
        let built = regex::RegexBuilder::new(text)
            .size_limit(MAX_PATTERN_BYTES)
            .dfa_size_limit(MAX_PATTERN_BYTES)
            .nest_limit(MAX_PATTERN_NESTING)
            .build();
        built.map(Self)
    }

    /// The pattern's source text.
    pub(super) fn as_str(&self) -> &str {
        self.0.as_str()
    }

    /// Whether some part of `text` matches.
    pub(super) fn is_match(&self, text: &str) -> bool {
        self.0.is_match(text)
    }
}

impl PartialEq for ExprRegex {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

/// One selection of a path.
#[derive(Debug, PartialEq)]
pub(super) struct PathStep {
    /// The source from the path's beginning to the end of this selection.
    pub(super) span: Range<usize>,
    pub(super) selector: PathSelector,
}

/// The selector of a path step: a field name or an index expression.
#[derive(Debug, PartialEq)]
pub(super) enum PathSelector {
    Field(Arc<str>),
    Index(ExprNode),
}

/// A loop over the items of a list or the keys of a map.
#[derive(Debug, PartialEq)]
pub(super) struct Loop {
    pub(super) kind: LoopKind,
    pub(super) collection: ExprNode,
    /// The index of the slot that holds the loop variable.
    pub(super) slot: usize,
    pub(super) body: ExprNode,
}

/// The kind of loop, which determines how the items' results are combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LoopKind {
    All,
    Exists,
    ExistsOne,
    Filter,
    Map,
}

impl LoopKind {
    /// Looks up a loop kind by its method name.
    pub(super) fn from_method_name(name: &str) -> Option<Self> {
        Some(match name {
            "all" => Self::All,
            "exists" => Self::Exists,
            "exists_one" => Self::ExistsOne,
            "filter" => Self::Filter,
            "map" => Self::Map,
            _ => return None,
        })
    }
}

/// A built-in function whose arguments are all evaluated before the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Function {
    Age,
    FormatBytes,
    QuantityBytes,
    Quantity,
    IsQuantity,
    FormatQuantity,
    Math(MathFunction),
    Quorum,
    Size,
    String,
    Int,
    Double,
    StartsWith,
    EndsWith,
    Contains,
    Join,
    Text(StringMethod),
    HostOf(HostLookup),
}

impl Function {
    /// The function's name, for messages.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Age => "age",
            Self::FormatBytes => "format_bytes",
            Self::QuantityBytes => "quantity_bytes",
            Self::Quantity => "quantity",
            Self::IsQuantity => "isQuantity",
            Self::FormatQuantity => "format_quantity",
            Self::Math(function) => function.name(),
            Self::Quorum => "quorum",
            Self::Size => "size",
            Self::String => "string",
            Self::Int => "int",
            Self::Double => "double",
            Self::StartsWith => "startsWith",
            Self::EndsWith => "endsWith",
            Self::Contains => "contains",
            Self::Join => "join",
            Self::Text(method) => method.name(),
            Self::HostOf(of) => of.method_name(),
        }
    }
}
