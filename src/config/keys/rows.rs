//! The kinds of key in a `keys!` declaration.

use std::marker::PhantomData;

use serde_json::Value as Json;

use super::{
    Keys,
    forms::{Form, nested},
};
use crate::config::values::field::BaseDir;
use quorate_domain::rules::{
    form::{KeyRequirement, KeySchema, optional_key},
    yaml::{
        Node, ScalarValue, Style, YamlValue,
        read::{DiagnosticSink, MapReader},
    },
};

/// How one field is described and read.
pub(in crate::config) trait Row<'n> {
    type Field;

    fn describe(&self, name: &'static str, about: &'static str) -> Vec<KeySchema>;

    fn take(
        &self,
        name: &'static str,
        map: &mut MapReader<'n>,
        folder: &BaseDir<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) -> Self::Field;
}

/// Describes a row, whose forms are inferred from the type of its field.
pub(in crate::config) fn describe_row<'n, T>(
    row: &impl Row<'n, Field = T>,
    name: &'static str,
    about: &'static str,
) -> Vec<KeySchema> {
    row.describe(name, about)
}

/// A key whose field is `None` if it is absent or invalid.
pub(in crate::config) struct Plain<F> {
    form: F,
    need: KeyRequirement,
    default: Option<Json>,
}

pub(in crate::config) fn required<F>(form: F) -> Plain<F> {
    Plain { form, need: KeyRequirement::Required, default: None }
}

pub(in crate::config) fn optional<F>(form: F) -> Plain<F> {
    Plain { form, need: KeyRequirement::Optional, default: None }
}

/// One of several keys, of which a map needs exactly one. The code that uses the fields checks that.
pub(in crate::config) fn alternative<F>(form: F) -> Plain<F> {
    Plain { form, need: KeyRequirement::OneOf, default: None }
}

impl<F> Plain<F> {
    /// States a default in the reference only. The code that uses the field applies it.
    pub(in crate::config) fn documented_default(self, default: impl Into<Json>) -> Self {
        Self { default: Some(default.into()), ..self }
    }
}

impl<'n, F: Form<'n>> Row<'n> for Plain<F> {
    type Field = Option<F::Value>;

    fn describe(&self, name: &'static str, about: &'static str) -> Vec<KeySchema> {
        let (form, default) = (self.form.schema(), self.default.clone());
        vec![KeySchema { name, about, form, need: self.need, default }]
    }

    fn take(
        &self,
        name: &'static str,
        map: &mut MapReader<'n>,
        folder: &BaseDir<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) -> Self::Field {
        let is_required = self.need == KeyRequirement::Required;
        let node = if is_required { map.require(name, sink) } else { map.get(name) };
        self.form.read(node?, folder, sink)
    }
}

pub(in crate::config) struct Defaulted<F>(F, Json);

/// An optional key with a default, which is a scalar as a user would write it.
pub(in crate::config) fn or<F>(form: F, default: impl Into<Json>) -> Defaulted<F> {
    Defaulted(form, default.into())
}

impl<'n, T, F: for<'any> Form<'any, Value = T>> Row<'n> for Defaulted<F> {
    type Field = T;

    fn describe(&self, name: &'static str, about: &'static str) -> Vec<KeySchema> {
        vec![optional_key(name, self.0.schema(), about).with_default(self.1.clone())]
    }

    fn take(
        &self,
        name: &'static str,
        map: &mut MapReader<'n>,
        folder: &BaseDir<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) -> T {
        let Self(form, default) = self;
        let given = map.get(name).and_then(|node| form.read(node, folder, sink));
        given.unwrap_or_else(|| {
            let scalar = match default {
                Json::Bool(value) => ScalarValue::Bool(*value),
                Json::String(text) => ScalarValue::Str(text.clone()),
                other => other.as_i64().map_or(ScalarValue::Null, ScalarValue::Int),
            };
            let node = Node { span: 0..0, kind: YamlValue::Scalar(scalar, Style::Plain) };
            form.read(&node, folder, sink).expect("a default fits its form")
        })
    }
}

pub(in crate::config) struct Section<K>(PhantomData<K>);

/// An optional map of further keys. If it is omitted, they have their defaults.
pub(in crate::config) fn section<K>() -> Section<K> {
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
        folder: &BaseDir<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) -> K {
        optional(nested()).take(name, map, folder, sink).unwrap_or_else(K::omitted)
    }
}

pub(in crate::config) struct Flattened<K>(PhantomData<K>);

/// The keys of another declaration, in the same map.
pub(in crate::config) fn flatten<K>() -> Flattened<K> {
    Flattened(PhantomData)
}

impl<'n, K: Keys<'n>> Row<'n> for Flattened<K> {
    type Field = K;

    fn describe(&self, _: &'static str, _: &'static str) -> Vec<KeySchema> {
        K::describe()
    }

    fn take(
        &self,
        _: &'static str,
        map: &mut MapReader<'n>,
        folder: &BaseDir<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) -> K {
        K::take(map, folder, sink)
    }
}

/// A reserved key, which is reported as not supported yet.
pub(in crate::config) struct Reserved;

impl<'n> Row<'n> for Reserved {
    type Field = ();

    fn describe(&self, _: &'static str, _: &'static str) -> Vec<KeySchema> {
        Vec::new()
    }

    fn take(
        &self,
        name: &'static str,
        map: &mut MapReader<'n>,
        _: &BaseDir<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) {
        map.reject_unsupported(&[name], sink);
    }
}
