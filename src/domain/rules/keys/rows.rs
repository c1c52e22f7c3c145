//! The kinds of key in a `keys!` declaration.

use std::{marker::PhantomData, time::Duration};

use serde_json::Value as Json;

use super::{
    Keys,
    forms::{Form, nested},
};
use crate::{
    base::time::format_duration,
    rules::{
        form::{KeyRequirement, KeySchema, optional_key},
        yaml::{
            Key, Node, ScalarValue, Style, YamlValue,
            read::{DiagnosticSink, MapReader},
        },
    },
};

/// One line of a `keys!` declaration: how its field is described and read.
pub trait Row<'n> {
    /// The type of the field.
    type Field;

    /// The keys that the field stands for.
    fn describe(&self, name: &'static str, about: &'static str) -> Vec<KeySchema>;

    /// Takes the field's keys from the map, and reads them.
    fn take(
        &self,
        name: &'static str,
        map: &mut MapReader<'n>,
        sink: &mut DiagnosticSink<'_>,
    ) -> Self::Field;
}

/// Describes a row, whose forms are inferred from the type of its field.
pub fn describe_row<'n, T>(
    row: &impl Row<'n, Field = T>,
    name: &'static str,
    about: &'static str,
) -> Vec<KeySchema> {
    row.describe(name, about)
}

/// A key whose field is `None` if it is absent or invalid.
#[derive(Debug)]
pub struct Plain<F> {
    form: F,
    need: KeyRequirement,
    /// Whether reading reports the key if it is missing.
    is_enforced: bool,
    default: Option<Json>,
}

/// A key that is reported if it is missing.
pub fn required<F>(form: F) -> Plain<F> {
    Plain { is_enforced: true, ..optional(form).documented_as_required() }
}

/// A key that may be omitted.
pub fn optional<F>(form: F) -> Plain<F> {
    Plain { form, need: KeyRequirement::Optional, is_enforced: false, default: None }
}

/// One of several keys, of which a map needs exactly one. The code that uses the fields checks that.
pub fn alternative<F>(form: F) -> Plain<F> {
    Plain { need: KeyRequirement::OneOf, ..optional(form) }
}

impl<F> Plain<F> {
    /// Marks the key as required in the reference only. The code that uses the field reports it if it is missing.
    #[must_use]
    pub fn documented_as_required(self) -> Self {
        Self { need: KeyRequirement::Required, ..self }
    }

    /// States a default in the reference only. The code that uses the field applies it.
    #[must_use]
    pub fn documented_default(self, default: impl Into<Json>) -> Self {
        Self { default: Some(default.into()), ..self }
    }

    /// Like [`Plain::documented_default`], for a duration.
    #[must_use]
    pub fn documented_duration(self, default: Duration) -> Self {
        self.documented_default(format_duration(default))
    }

    /// Leaves an optional key's value unread, and keeps the key too, for reporting at its position.
    pub fn with_key(self) -> WithKey<F> {
        WithKey(self)
    }
}

impl<'n, F: Form<'n>> Row<'n> for Plain<F> {
    type Field = Option<F::Value>;

    fn describe(&self, name: &'static str, about: &'static str) -> Vec<KeySchema> {
        let (form, default) = (self.form.schema(), self.default.clone());
        vec![KeySchema { name, about, form, requirement: self.need, default }]
    }

    fn take(
        &self,
        name: &'static str,
        map: &mut MapReader<'n>,
        sink: &mut DiagnosticSink<'_>,
    ) -> Self::Field {
        let node = if self.is_enforced { map.require(name, sink) } else { map.get(name) };
        self.form.read(node?, sink)
    }
}

/// See [`Plain::with_key`].
#[derive(Debug)]
pub struct WithKey<F>(Plain<F>);

impl<'n, F: Form<'n>> Row<'n> for WithKey<F> {
    type Field = Option<(&'n Key, &'n Node)>;

    fn describe(&self, name: &'static str, about: &'static str) -> Vec<KeySchema> {
        self.0.describe(name, about)
    }

    fn take(
        &self,
        name: &'static str,
        map: &mut MapReader<'n>,
        _: &mut DiagnosticSink<'_>,
    ) -> Self::Field {
        map.entry(name)
    }
}

/// See [`or`].
#[derive(Debug)]
pub struct Defaulted<F>(F, Json);

/// An optional key with a default, which is a scalar as a user would write it.
pub fn or<F>(form: F, default: impl Into<Json>) -> Defaulted<F> {
    Defaulted(form, default.into())
}

impl<'n, T, F: for<'any> Form<'any, Value = T>> Row<'n> for Defaulted<F> {
    type Field = T;

    fn describe(&self, name: &'static str, about: &'static str) -> Vec<KeySchema> {
        let Self(form, default) = self;
        vec![optional_key(name, form.schema(), about).with_default(default.clone())]
    }

    fn take(
        &self,
        name: &'static str,
        map: &mut MapReader<'n>,
        sink: &mut DiagnosticSink<'_>,
    ) -> T {
        let Self(form, default) = self;
        let given = map.get(name).and_then(|node| form.read(node, sink));
        given.unwrap_or_else(|| {
            let scalar = match default {
                Json::Bool(value) => ScalarValue::Bool(*value),
                Json::String(text) => ScalarValue::Str(text.clone()),
                Json::Number(number) => number.as_i64().map_or(ScalarValue::Null, ScalarValue::Int),
                Json::Null | Json::Array(_) | Json::Object(_) => ScalarValue::Null,
            };
            let node = Node { span: 0..0, kind: YamlValue::Scalar(scalar, Style::Plain) };
            form.read(&node, sink).expect("a default fits its form")
        })
    }
}

/// See [`section`].
#[derive(Debug)]
pub struct Section<K>(PhantomData<K>);

/// An optional map of further keys. If it is omitted, they have their defaults.
pub fn section<K>() -> Section<K> {
    Section(PhantomData)
}

impl<'n, K: Keys<'n>> Row<'n> for Section<K> {
    type Field = K;

    fn describe(&self, name: &'static str, about: &'static str) -> Vec<KeySchema> {
        vec![optional_key(name, K::schema(), about)]
    }

    fn take(
        &self,
        name: &'static str,
        map: &mut MapReader<'n>,
        sink: &mut DiagnosticSink<'_>,
    ) -> K {
        optional(nested()).take(name, map, sink).unwrap_or_else(K::omitted)
    }
}

/// See [`flatten`].
#[derive(Debug)]
pub struct Flattened<K>(PhantomData<K>);

/// The keys of another declaration, in the same map.
pub fn flatten<K>() -> Flattened<K> {
    Flattened(PhantomData)
}

impl<'n, K: Keys<'n>> Row<'n> for Flattened<K> {
    type Field = K;

    fn describe(&self, _: &'static str, _: &'static str) -> Vec<KeySchema> {
        K::describe()
    }

    fn take(&self, _: &'static str, map: &mut MapReader<'n>, sink: &mut DiagnosticSink<'_>) -> K {
        K::take(map, sink)
    }
}

/// A reserved key, which is reported as not supported yet.
#[derive(Debug)]
pub struct Reserved;

impl<'n> Row<'n> for Reserved {
    type Field = ();

    fn describe(&self, _: &'static str, _: &'static str) -> Vec<KeySchema> {
        Vec::new()
    }

    fn take(&self, name: &'static str, map: &mut MapReader<'n>, sink: &mut DiagnosticSink<'_>) {
        map.reject_unsupported(&[name], sink);
    }
}
