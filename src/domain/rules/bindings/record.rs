//! Declares the fields of a variable once, for the type checker, the reference and evaluation.
//!
//! ```text
//! records! {
//!     SERVICE = fn service_value(seen: &ServiceReading) {
//!         /// Whether the service is running.
//!         running: Bool => seen.process.is_some();
//!     }
//! }
//! ```
//!
//! This defines the constant `SERVICE`, which describes the fields, and a function that builds the record. A field's
//! doc comment is its text in the reference. A field whose value is `None` is omitted, so it evaluates to *unknown*. A
//! field without `=>` is only described, and other code may add its value.

use std::{sync::Arc, time::Duration};

use crate::{
    base::{id::EtcdId, time::Time},
    rules::expr::{Type, Value},
};

/// A variable, or a field of one.
pub(in crate::rules) struct Field {
    pub name: &'static str,
    pub shape: Shape,
    /// A field that has fields of its own needs a description only if something applies to all of them.
    pub about: &'static str,
}

/// A [`Type`] as a constant, with the descriptions of its fields.
pub(in crate::rules) enum Shape {
    Bool,
    Int,
    Double,
    Str,
    Word(&'static [&'static str]),
    Duration,
    Time,
    List(&'static Shape),
    Map(&'static Shape),
    Record(&'static [Field]),
    /// A record whose field names come from a rule file.
    Named(&'static Shape),
    /// Fields that belong to the enclosing record.
    Inline(&'static [Field]),
}

impl Shape {
    /// The type. `names` are the fields of a [`Shape::Named`].
    pub(in crate::rules) fn to_type(&self, names: &[&str]) -> Type {
        match self {
            Self::Bool => Type::Bool,
            Self::Int => Type::Int,
            Self::Double => Type::Double,
            Self::Str => Type::Str,
            Self::Word(words) => Type::Word(words),
            Self::Duration => Type::Duration,
            Self::Time => Type::Time,
            Self::List(item) => Type::list(item.to_type(names)),
            Self::Map(value) => Type::map(value.to_type(names)),
            Self::Record(fields) | Self::Inline(fields) => {
                Type::record_of(flatten(fields).map(|it| (it.name.into(), it.shape.to_type(names))))
            }
            Self::Named(value) => {
                Type::record_of(names.iter().map(|name| (Arc::from(*name), value.to_type(&[]))))
            }
        }
    }
}

/// The fields of a record, with each [`Shape::Inline`] replaced by its own.
pub(in crate::rules) fn flatten(fields: &[Field]) -> impl Iterator<Item = &Field> {
    fields.iter().flat_map(|field| {
        if let Shape::Inline(inner) = field.shape { inner } else { std::slice::from_ref(field) }
    })
}

/// A Rust value that a field can hold.
pub(super) trait Reading {
    /// `None` if the reading is unknown.
    fn into_value(self) -> Option<Value>;
}

impl<T: Reading> Reading for Option<T> {
    fn into_value(self) -> Option<Value> {
        self?.into_value()
    }
}

macro_rules! readings {
    ($($type:ty => $convert:expr,)*) => {$(
        impl Reading for $type {
            fn into_value(self) -> Option<Value> {
                Some(self).map($convert)
            }
        }
    )*};
}

readings! {
    Value => std::convert::identity,
    bool => Value::Bool,
    i64 => Value::Int,
    u64 => |count| Value::Int(count.try_into().unwrap_or(i64::MAX)),
    usize => |count| Value::Int(count.try_into().unwrap_or(i64::MAX)),
    &str => Value::str,
    &String => |text| Value::str(text.as_str()),
    &Arc<str> => |text| Value::Str(text.clone()),
    EtcdId => |id| Value::str(id.to_string()),
    Duration => |span| Value::Duration(span.as_millis().try_into().unwrap_or(i64::MAX)),
    Time => |at| Value::Time(at.0),
}

/// A list of the known items.
pub(super) fn list(items: impl IntoIterator<Item: Reading>) -> Value {
    Value::list(items.into_iter().filter_map(Reading::into_value).collect())
}

/// A map of the known entries.
pub(super) fn map<'k>(entries: impl IntoIterator<Item = (&'k str, impl Reading)>) -> Value {
    Value::map(entries.into_iter().filter_map(|(key, value)| Some((key, value.into_value()?))))
}

/// Adds the fields of `more` to `record`, replacing those with the same names.
pub(super) fn extend(record: &mut Value, more: Value) {
    if let (Value::Map(fields), Value::Map(more)) = (record, more) {
        Arc::make_mut(fields).extend(Arc::unwrap_or_clone(more));
    }
}

/// Describes fields, in the syntax of [`records!`] without values.
macro_rules! fields {
    ($($(#[doc = $about:literal])* $field:ident: $shape:expr;)*) => {{
        use $crate::rules::bindings::record::{Field, Shape::*};
        &[$(Field { name: stringify!($field), shape: $shape, about: concat!($($about),*).trim_ascii_start() }),*]
    }};
}

macro_rules! records {
    ($(
        $(#[$meta:meta])*
        $name:ident = $vis:vis fn $build:ident($($parameter:ident: $type:ty),*) {
            $($(#[doc = $about:literal])* $field:ident: $shape:expr $(=> $value:expr)?;)*
        }
    )*) => {$(
        pub(in crate::rules) const $name: &[$crate::rules::bindings::record::Field] =
            $crate::rules::bindings::record::fields! { $($(#[doc = $about])* $field: $shape;)* };

        $(#[$meta])*
        $vis fn $build($($parameter: $type),*) -> $crate::rules::expr::Value {
            use $crate::rules::bindings::record;
            record::map([$($((stringify!($field), record::Reading::into_value($value)),)?)*])
        }
    )*};
}
pub(in crate::rules) use {fields, records};
