//! What a file may hold, key by key, with what each means: JSON Schemas and reference pages are made from it.
//!
//! It decides nothing: the readers do. The table of each kind of file stands beside its reader and takes bounds,
//! defaults and closed lists from there, and `tests/it/config/schemas/drift.rs` asks the readers whether they know the same
//! keys. A form takes all that its reader takes; what depends on another key, or on types, only the reader finds.

use std::time::Duration;

use serde_json::Value as Json;

use super::{
    document::API_VERSION,
    yaml::read::{Bounds, Names},
};
use crate::base::time::format_duration;

/// One kind of file.
#[derive(Clone, Debug)]
pub struct Grammar {
    /// What it is called.
    pub title: &'static str,
    /// What a document of it holds.
    pub root: Form,
    /// What stands at several places, or inside itself, by the name that [`Form::Part`] has for it.
    pub parts: Vec<(&'static str, Form)>,
}

impl Grammar {
    /// Of rules of a `kind`, with the head that all of them have.
    pub fn of_rules(kind: &'static str, spec: Vec<Key>, parts: Vec<(&'static str, Form)>) -> Self {
        let metadata = vec![
            need(
                "name",
                Form::name(Names::Kebab),
                "The name of the document. \
                Must be unique among documents of the same kind.",
            ),
            key("description", Form::TEXT, "A one-line description."),
        ];
        let root = Form::Keys(vec![
            need("apiVersion", Form::words(&[API_VERSION]), "The version of this format."),
            need("kind", Form::words(&[kind]), "The kind of document."),
            need("metadata", Form::Keys(metadata), "The name and description of the document."),
            need("spec", Form::Keys(spec), "The content of the document."),
        ]);
        Self { title: kind, root, parts }
    }
}

/// What may stand at a place.
#[derive(Clone, Debug)]
pub enum Form {
    /// Any value.
    Anything,
    /// No value.
    Nothing,
    /// `true` or `false`.
    Bool,
    /// A text: what people call it, and a pattern that it has somewhere.
    Text(&'static str, Option<&'static str>),
    /// An expression that is true or false.
    Condition,
    /// One of these words.
    Words(Vec<&'static str>),
    /// A whole number.
    Int(Bounds<i64>),
    /// Any number.
    Number(Bounds<f64>),
    /// As `90s`.
    Duration(Bounds<Duration>),
    /// As `10MiB`; the bounds are bytes.
    Size(Bounds<u64>),
    /// A list of so many items.
    List(Box<Form>, Bounds<usize>),
    /// A map whose keys people choose, and the pattern of those.
    Map(Option<&'static str>, Box<Form>),
    /// A map of these keys and no other.
    Keys(Vec<Key>),
    /// Any of these.
    Either(Vec<Form>),
    /// One of [`Grammar::parts`].
    Part(&'static str),
}

impl Form {
    /// Any text.
    pub const TEXT: Self = Self::Text("a string", None);
    /// A text in which `${…}` is filled in.
    pub const TEMPLATE: Self = Self::Text("a string that may contain `${…}`", None);
    /// Which alerts are meant.
    pub const MATCHERS: Self = Self::Text("quoted Alertmanager matchers", Some(r"^\s*\{"));

    /// A name of rules.
    pub fn name(names: Names) -> Self {
        Self::Text("a name", Some(names.pattern()))
    }

    /// One of these words.
    pub fn words(words: &[&'static str]) -> Self {
        Self::Words(words.to_vec())
    }

    /// A whole number that counts something.
    pub fn count(bounds: Bounds<u32>) -> Self {
        Self::Int(i64::from(*bounds.start())..=i64::from(*bounds.end()))
    }

    /// Any number of these.
    pub fn list(item: Self) -> Self {
        Self::List(Box::new(item), 0..=usize::MAX)
    }

    /// One of these at least.
    pub fn some(item: Self) -> Self {
        Self::List(Box::new(item), 1..=usize::MAX)
    }

    /// From any names to these.
    pub fn map(value: Self) -> Self {
        Self::Map(None, Box::new(value))
    }

    /// From names of rules to these.
    pub fn named(names: Names, value: Self) -> Self {
        Self::Map(Some(names.pattern()), Box::new(value))
    }
}

/// Whether a key must be there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// It may be left out, unless its description says when not.
    Optional,
    /// It must be there.
    Required,
    /// Of the keys of its map that say so, exactly one must be there.
    OneOf,
}

/// One key of a map.
#[derive(Clone, Debug)]
pub struct Key {
    /// As it is written.
    pub name: &'static str,
    /// What it means, in whole sentences.
    pub about: &'static str,
    /// What it holds.
    pub form: Form,
    /// Whether it must be there.
    pub need: Need,
    /// What holds where it is left out, as it would be written.
    pub default: Option<Json>,
}

impl Key {
    /// The same, with what holds where it is left out.
    #[must_use]
    pub fn or(self, default: impl Into<Json>) -> Self {
        Self { default: Some(default.into()), ..self }
    }

    /// The same for a duration.
    #[must_use]
    pub fn or_span(self, default: Duration) -> Self {
        self.or(format_duration(default))
    }
}

/// A key that may be left out.
pub fn key(name: &'static str, form: Form, about: &'static str) -> Key {
    Key { name, about, form, need: Need::Optional, default: None }
}

/// A key that must be there.
pub fn need(name: &'static str, form: Form, about: &'static str) -> Key {
    Key { need: Need::Required, ..key(name, form, about) }
}

/// A key that stands in the place of others.
pub fn one_of(name: &'static str, form: Form, about: &'static str) -> Key {
    Key { need: Need::OneOf, ..key(name, form, about) }
}

/// Bytes in the largest unit that they are a whole number of: `10MiB`.
pub fn format_size(bytes: u64) -> String {
    let mut units = [("GiB", 30), ("MiB", 20)].into_iter();
    let (unit, shift) =
        units.find(|(_, shift)| bytes.trailing_zeros() >= *shift).unwrap_or(("KiB", 10));
    format!("{}{unit}", bytes >> shift)
}
