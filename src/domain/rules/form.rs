//! Describes the keys of each file format, for generating JSON Schemas and reference pages.
//!
//! Most descriptions come from a `keys!` declaration, together with their reader. The others are next to a
//! hand-written parser, and `tests/it/config/schemas/drift.rs` checks that both have the same keys. A description
//! accepts everything that its parser does, but only the parser checks types and dependencies between keys.

use std::time::Duration;

use serde_json::Value as Json;

use super::{
    document::API_VERSION,
    yaml::read::{Bounds, NamingConvention},
};
use crate::base::time::format_duration;

/// The schema of one file format.
#[derive(Clone, Debug)]
pub struct FileSchema {
    /// The name of the format.
    pub title: &'static str,
    /// The schema of a whole document.
    pub root: ValueSchema,
    /// Shared or recursive definitions, which [`ValueSchema::Part`] refers to by name.
    pub parts: Vec<(&'static str, ValueSchema)>,
}

impl FileSchema {
    /// The schema of a rule document of this `kind`, including the common header.
    pub fn for_rule_document(
        kind: &'static str,
        spec: Vec<KeySchema>,
        parts: Vec<(&'static str, ValueSchema)>,
    ) -> Self {
        let metadata = vec![
            required_key(
                "name",
                ValueSchema::name(NamingConvention::Kebab),
                "The name of the document. \
                Must be unique among documents of the same kind.",
            ),
            optional_key("description", ValueSchema::TEXT, "A one-line description."),
        ];
        let root = ValueSchema::Keys(vec![
            required_key(
                "apiVersion",
                ValueSchema::one_of_strings(&[API_VERSION]),
                "The version of this format.",
            ),
            required_key("kind", ValueSchema::one_of_strings(&[kind]), "The kind of document."),
            required_key(
                "metadata",
                ValueSchema::Keys(metadata),
                "The name and description of the document.",
            ),
            required_key("spec", ValueSchema::Keys(spec), "The content of the document."),
        ]);
        Self { title: kind, root, parts }
    }
}

/// The schema of one YAML value.
#[derive(Clone, Debug)]
pub enum ValueSchema {
    /// Any value.
    Anything,
    /// An empty value.
    Nothing,
    /// `true` or `false`.
    Bool,
    /// A string, with a description for the documentation and an optional unanchored pattern.
    Text(&'static str, Option<&'static str>),
    /// A boolean expression.
    Condition,
    /// One of these strings.
    Words(Vec<&'static str>),
    /// An integer within these bounds.
    Int(Bounds<i64>),
    /// An integer or decimal number within these bounds.
    Number(Bounds<f64>),
    /// A duration, such as `90s`.
    Duration(Bounds<Duration>),
    /// A size, such as `10MiB`. The bounds are in bytes.
    Size(Bounds<u64>),
    /// A list, with the schema of its items and bounds on its length.
    List(Box<ValueSchema>, Bounds<usize>),
    /// A map with user-defined keys: an optional pattern for the keys, and the schema of the values.
    Map(Option<&'static str>, Box<ValueSchema>),
    /// A map that allows only these keys.
    Keys(Vec<KeySchema>),
    /// Any one of these alternatives.
    Either(Vec<ValueSchema>),
    /// A reference to one of [`FileSchema::parts`].
    Part(&'static str),
}

impl ValueSchema {
    /// Any string.
    pub const TEXT: Self = Self::Text("a string", None);
    /// A string that may contain `${…}` expressions.
    pub const TEMPLATE: Self = Self::Text("a string that may contain `${…}`", None);
    /// A string of Alertmanager matchers.
    pub const MATCHERS: Self = Self::Text("quoted Alertmanager matchers", Some(r"^\s*\{"));

    /// A name that follows the convention `names`.
    pub fn name(names: NamingConvention) -> Self {
        Self::Text("a name", Some(names.pattern()))
    }

    /// One of these strings.
    pub fn one_of_strings(words: &[&'static str]) -> Self {
        Self::Words(words.to_vec())
    }

    /// A non-negative integer within `bounds`.
    pub fn unsigned_int(bounds: Bounds<u32>) -> Self {
        Self::Int(i64::from(*bounds.start())..=i64::from(*bounds.end()))
    }

    /// A list of `item` that may be empty.
    pub fn list(item: Self) -> Self {
        Self::List(Box::new(item), 0..=usize::MAX)
    }

    /// A non-empty list of `item`.
    pub fn non_empty_list(item: Self) -> Self {
        Self::List(Box::new(item), 1..=usize::MAX)
    }

    /// A map from any keys to `value`.
    pub fn map(value: Self) -> Self {
        Self::Map(None, Box::new(value))
    }

    /// A map to `value` whose keys follow the convention `names`.
    pub fn map_with_named_keys(names: NamingConvention, value: Self) -> Self {
        Self::Map(Some(names.pattern()), Box::new(value))
    }
}

/// Whether a key is required.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyRequirement {
    /// The key may be omitted, unless its description says otherwise.
    Optional,
    /// The key is required.
    Required,
    /// Exactly one of the map's `OneOf` keys is required.
    OneOf,
}

/// The description of one key of a map.
#[derive(Clone, Debug)]
pub struct KeySchema {
    /// The key's name in YAML.
    pub name: &'static str,
    /// The key's documentation, in complete sentences.
    pub about: &'static str,
    /// The schema of the key's value.
    pub form: ValueSchema,
    /// Whether the key is required.
    pub requirement: KeyRequirement,
    /// The default value, as it would be written in YAML.
    pub default: Option<Json>,
}

impl KeySchema {
    /// Sets the key's default value.
    #[must_use]
    pub fn with_default(self, default: impl Into<Json>) -> Self {
        Self { default: Some(default.into()), ..self }
    }

    /// Sets the key's default to a duration.
    #[must_use]
    pub fn with_default_duration(self, default: Duration) -> Self {
        self.with_default(format_duration(default))
    }
}

/// Describes an optional key.
pub fn optional_key(name: &'static str, form: ValueSchema, about: &'static str) -> KeySchema {
    KeySchema { name, about, form, requirement: KeyRequirement::Optional, default: None }
}

/// Describes a required key.
pub fn required_key(name: &'static str, form: ValueSchema, about: &'static str) -> KeySchema {
    KeySchema { requirement: KeyRequirement::Required, ..optional_key(name, form, about) }
}

/// Describes one of several alternative keys, of which exactly one is required.
pub fn alternative_key(name: &'static str, form: ValueSchema, about: &'static str) -> KeySchema {
    KeySchema { requirement: KeyRequirement::OneOf, ..optional_key(name, form, about) }
}

/// Formats a size in the largest unit that divides it exactly, such as `10MiB`.
pub fn format_size(bytes: u64) -> String {
    let mut units = [("GiB", 30), ("MiB", 20)].into_iter();
    let (unit, shift) =
        units.find(|(_, shift)| bytes.trailing_zeros() >= *shift).unwrap_or(("KiB", 10));
    format!("{}{unit}", bytes >> shift)
}
