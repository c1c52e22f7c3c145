//! A YAML tree in which every key and value has its byte range in the file.
//!
//! The structure and the spans come from granit-parser's events. Only `serde_yaml` decides a scalar's type, through
//! `scalar`, so that two parsers cannot disagree about it. Error-prone constructs are rejected with specific
//! diagnostics: tags, duplicate keys, and an unquoted `${…}` inside `{…}`. This module does not interpret the keys.

use std::ops::Range;

mod build;
mod hints;
mod place;
pub mod read;
mod scalar;

pub use build::documents_with_scaled_limits;
pub use build::{YamlProblem, documents};
pub use place::locate;

/// The maximum file size, 1 MiB. The longest shipped playbook is 9 KiB.
pub const FILE_BYTES_MAX: usize = 1 << 20;

/// The maximum number of keys and values in a file. The longest shipped playbook has 600. Each takes microseconds to
/// parse, so a hostile 1 MiB file takes under a second.
pub const NODES_MAX: usize = 20_000;

/// The maximum nesting depth. The deepest part of a playbook, an `undo` argument inside a `foreach`, is at level 12.
pub const DEPTH_MAX: usize = 32;

/// One document of a file.
#[derive(Clone, Debug)]
pub struct Document {
    /// Byte range in the file, leading comments included.
    pub span: Range<usize>,
    /// The root value.
    pub root: Node,
}

/// A YAML value with its span.
#[derive(Clone, Debug)]
pub struct Node {
    /// The byte range in the file. It includes quotes, but not the header of a block scalar.
    pub span: Range<usize>,
    /// The node's content.
    pub kind: YamlValue,
}

/// The content of a YAML node.
#[derive(Clone, Debug)]
pub enum YamlValue {
    /// A single value.
    Scalar(ScalarValue, Style),
    /// A list.
    Seq(Vec<Node>),
    /// A map, in the order written; keys are unique.
    Map(Vec<(Key, Node)>),
}

/// A map key with its span.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// The key's text.
    pub name: String,
    /// Byte range in the file.
    pub span: Range<usize>,
}

/// The value of a scalar.
#[derive(Clone, Debug, PartialEq)]
pub enum ScalarValue {
    /// An empty value, or `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A 64-bit integer.
    Int(i64),
    /// Any other number.
    Float(f64),
    /// A string.
    Str(String),
}

/// The quoting style of a scalar. It determines how an offset in the value maps to an offset in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// Without quotes.
    Plain,
    /// `'…'`.
    Single,
    /// `"…"`.
    Double,
    /// `|` or `>`.
    Block,
}

impl Node {
    /// The string, if the node is one.
    pub fn as_str(&self) -> Option<&str> {
        match &self.kind {
            YamlValue::Scalar(ScalarValue::Str(text), _) => Some(text),
            YamlValue::Scalar(..) | YamlValue::Seq(_) | YamlValue::Map(_) => None,
        }
    }

    /// Whether the node is empty or `null`.
    pub fn is_null(&self) -> bool {
        matches!(self.kind, YamlValue::Scalar(ScalarValue::Null, _))
    }

    /// The value under a key of a map.
    pub fn get(&self, name: &str) -> Option<&Node> {
        match &self.kind {
            YamlValue::Map(pairs) => {
                pairs.iter().find(|(key, _)| key.name == name).map(|(_, node)| node)
            }
            YamlValue::Scalar(..) | YamlValue::Seq(_) => None,
        }
    }

    /// A description of the node's type for messages, such as "a list".
    pub fn type_description(&self) -> &'static str {
        match &self.kind {
            YamlValue::Scalar(ScalarValue::Null, _) => "an empty value",
            YamlValue::Scalar(ScalarValue::Bool(_), _) => "a boolean",
            YamlValue::Scalar(ScalarValue::Int(_), _) => "an integer",
            YamlValue::Scalar(ScalarValue::Float(_), _) => "a decimal number",
            YamlValue::Scalar(ScalarValue::Str(_), _) => "a string",
            YamlValue::Seq(_) => "a list",
            YamlValue::Map(_) => "a map",
        }
    }
}

#[cfg(test)]
mod tests;
