//! The types of expressions, and the schema of the variables that they may use.
//!
//! A [`Type::Record`] has fixed fields, each of which may be absent at run time. A [`Type::Map`] has arbitrary keys.
//! [`Type::Any`] defers type checking to run time.

use std::{collections::BTreeMap, fmt, sync::Arc};

/// The type of an expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    /// Any type. It is checked at run time.
    Any,
    /// The literal `null`.
    Null,
    /// A boolean.
    Bool,
    /// A 64-bit integer.
    Int,
    /// A floating-point number.
    Double,
    /// A string.
    Str,
    /// An enum: a string with a fixed set of values. It can be used wherever a string can.
    Word(&'static [&'static str]),
    /// A span of time.
    Duration,
    /// A point in time.
    Time,
    /// A list whose items have one type.
    List(Arc<Type>),
    /// A map from strings to values of one type.
    Map(Arc<Type>),
    /// A record with fixed fields.
    Record(Arc<BTreeMap<Arc<str>, Type>>),
}

impl Type {
    /// The type of the variable in a loop over this type: a list's item, or a map's key.
    pub fn loop_item_type(&self) -> Option<Self> {
        match self {
            Self::List(item) => Some(item.as_ref().clone()),
            Self::Map(_) => Some(Self::Str),
            Self::Any => Some(Self::Any),
            Self::Null
            | Self::Bool
            | Self::Int
            | Self::Double
            | Self::Str
            | Self::Word(_)
            | Self::Duration
            | Self::Time
            | Self::Record(_) => None,
        }
    }

    /// The type of a record's field. Every field of `Any` is `Any`.
    pub fn field(&self, name: &str) -> Option<Self> {
        match self {
            Self::Record(fields) => fields.get(name).cloned(),
            Self::Any => Some(Self::Any),
            Self::List(_)
            | Self::Map(_)
            | Self::Null
            | Self::Bool
            | Self::Int
            | Self::Double
            | Self::Str
            | Self::Word(_)
            | Self::Duration
            | Self::Time => None,
        }
    }

    /// A list of `item`.
    pub fn list(item: Self) -> Self {
        Self::List(Arc::new(item))
    }

    /// A map from names to `value`.
    pub fn map(value: Self) -> Self {
        Self::Map(Arc::new(value))
    }

    /// A record with these fields.
    pub fn record<const N: usize>(fields: [(&str, Self); N]) -> Self {
        Self::record_of(fields.into_iter().map(|(name, ty)| (name.into(), ty)))
    }

    /// Like `record`, but takes the fields from an iterator.
    pub fn record_of(fields: impl IntoIterator<Item = (Arc<str>, Self)>) -> Self {
        Self::Record(Arc::new(fields.into_iter().collect()))
    }

    /// This type, with an enum widened to a string.
    pub(super) fn widen_enum(&self) -> Self {
        if matches!(self, Self::Word(_)) { Self::Str } else { self.clone() }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("any"),
            Self::Null => f.write_str("null"),
            Self::Bool => f.write_str("bool"),
            Self::Int => f.write_str("int"),
            Self::Double => f.write_str("double"),
            Self::Str => f.write_str("string"),
            Self::Word(words) => write!(f, "string ({})", words.join("|")),
            Self::Duration => f.write_str("duration"),
            Self::Time => f.write_str("time"),
            Self::List(item) => write!(f, "list of {item}"),
            Self::Map(value) => write!(f, "map of {value}"),
            Self::Record(_) => f.write_str("record"),
        }
    }
}

/// The variables that an expression may use. `now` is always available too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schema {
    /// Root variables by name.
    pub bindings: BTreeMap<Arc<str>, Type>,
}

impl Schema {
    /// A copy of the schema with the variable `name` added or replaced.
    #[must_use]
    pub fn with(&self, name: impl Into<Arc<str>>, ty: Type) -> Self {
        let mut bindings = self.bindings.clone();
        bindings.insert(name.into(), ty);
        Self { bindings }
    }
}
