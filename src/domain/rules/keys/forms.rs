//! The forms of the values in a `keys!` declaration.
//!
//! A range of numbers or durations is a form. So are a naming convention, a slice of keywords, and an array of keywords
//! with their meanings. A form that only describes its value, such as a [`ValueSchema`], leaves it a YAML node.

use std::{collections::BTreeMap, marker::PhantomData, time::Duration};

use super::Keys;
use crate::{
    alert::labels::Matchers,
    rules::{
        codes,
        form::ValueSchema,
        response::parse::matchers,
        yaml::{
            Node, YamlValue,
            read::{self, Bounds, DiagnosticSink, MapReader, NamingConvention},
        },
    },
};

/// How a value is described and read.
pub trait Form<'n> {
    /// The result of reading.
    type Value;

    /// What the reference and the JSON Schema say about the value.
    fn schema(&self) -> ValueSchema;

    /// Reads a value, or reports why it is invalid.
    fn read(&self, node: &'n Node, sink: &mut DiagnosticSink<'_>) -> Option<Self::Value>;
}

/// A form without a reader.
pub trait Description {
    /// See [`Form::schema`].
    fn describe(&self) -> ValueSchema;
}

impl<'n, D: Description> Form<'n> for D {
    type Value = &'n Node;

    fn schema(&self) -> ValueSchema {
        self.describe()
    }

    fn read(&self, node: &'n Node, _: &mut DiagnosticSink<'_>) -> Option<&'n Node> {
        Some(node)
    }
}

impl Description for ValueSchema {
    fn describe(&self) -> ValueSchema {
        self.clone()
    }
}

/// A function delays the work of describing a large value, which most readers never need.
impl<F: Fn() -> ValueSchema> Description for F {
    fn describe(&self) -> ValueSchema {
        self()
    }
}

/// Describes a value of a form without reading it, because that depends on other keys.
#[derive(Debug)]
pub struct Unread<F>(pub F);

impl<F: Form<'static>> Description for Unread<F> {
    fn describe(&self) -> ValueSchema {
        self.0.schema()
    }
}

/// Describes a list that must have an item.
#[derive(Debug)]
pub struct NonEmpty<F>(pub F);

impl<F: Form<'static>> Description for NonEmpty<F> {
    fn describe(&self) -> ValueSchema {
        ValueSchema::non_empty_list(self.0.schema())
    }
}

/// Describes a value that has one of two forms. They nest for more.
#[derive(Debug)]
pub struct Either<A, B>(pub A, pub B);

impl<A: Form<'static>, B: Form<'static>> Description for Either<A, B> {
    fn describe(&self) -> ValueSchema {
        let choices =
            |schema| if let ValueSchema::Either(all) = schema { all } else { vec![schema] };
        ValueSchema::Either([self.0.schema(), self.1.schema()].map(choices).concat())
    }
}

/// Describes a value that has its own section in the reference.
pub const fn part(name: &'static str) -> ValueSchema {
    ValueSchema::Part(name)
}

/// The form of an enum: its values, each with its label.
pub fn one_of<T: Copy, const N: usize>(
    all: [T; N],
    label: fn(T) -> &'static str,
) -> [(&'static str, T); N] {
    all.map(|value| (label(value), value))
}

/// Any string.
pub const TEXT: Parsed<String> =
    parsed(ValueSchema::TEXT, |node, sink| read::text(node, sink).map(str::to_owned));
/// `true` or `false`.
pub const BOOL: Parsed<bool> = parsed(ValueSchema::Bool, read::boolean);
/// A string of Alertmanager matchers.
pub const MATCHERS: Parsed<Matchers> = parsed(ValueSchema::MATCHERS, matchers);
/// The name of a rule document or a cluster.
pub const KEBAB_NAME: NamingConvention = NamingConvention::Kebab;
/// The name of a step, a signal or a parameter.
pub const SNAKE_NAME: NamingConvention = NamingConvention::Snake;
/// Describes an integer without bounds.
pub const INTEGER: ValueSchema = ValueSchema::Int(i64::MIN..=i64::MAX);
/// Describes a boolean expression.
pub const CONDITION: ValueSchema = ValueSchema::Condition;
/// Describes a string that may contain `${…}`.
pub const TEMPLATE: ValueSchema = ValueSchema::TEMPLATE;
/// Describes a map with any keys and values.
pub const ANY_MAP: Unread<Map<ValueSchema>> = Unread(Map(ValueSchema::Anything));

/// See [`parsed`].
#[derive(Debug)]
pub struct Parsed<T, F = ValueSchema>(F, fn(&Node, &mut DiagnosticSink<'_>) -> Option<T>);

/// A value that is described as `form`, and that a function reads.
pub const fn parsed<T, F>(
    form: F,
    parse: fn(&Node, &mut DiagnosticSink<'_>) -> Option<T>,
) -> Parsed<T, F> {
    Parsed(form, parse)
}

impl<T, F: Form<'static>> Form<'_> for Parsed<T, F> {
    type Value = T;

    fn schema(&self) -> ValueSchema {
        self.0.schema()
    }

    fn read(&self, node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<T> {
        let Self(_, parse) = self;
        parse(node, sink)
    }
}

impl Form<'_> for Bounds<u32> {
    type Value = u32;

    fn schema(&self) -> ValueSchema {
        ValueSchema::unsigned_int(self.clone())
    }

    fn read(&self, node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<u32> {
        read::count(node, self, sink)
    }
}

impl Form<'_> for Bounds<f64> {
    type Value = f64;

    fn schema(&self) -> ValueSchema {
        ValueSchema::Number(self.clone())
    }

    fn read(&self, node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<f64> {
        read::number(node, self, sink)
    }
}

impl Form<'_> for Bounds<Duration> {
    type Value = Duration;

    fn schema(&self) -> ValueSchema {
        ValueSchema::Duration(self.clone())
    }

    fn read(&self, node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Duration> {
        read::duration(node, self, sink)
    }
}

impl<'n> Form<'n> for NamingConvention {
    type Value = &'n str;

    fn schema(&self) -> ValueSchema {
        ValueSchema::name(*self)
    }

    fn read(&self, node: &'n Node, sink: &mut DiagnosticSink<'_>) -> Option<&'n str> {
        Self::read(*self, node, sink)
    }
}

impl Form<'_> for &[&'static str] {
    type Value = &'static str;

    fn schema(&self) -> ValueSchema {
        ValueSchema::one_of_strings(self)
    }

    fn read(&self, node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Self::Value> {
        read::read_keyword(node, self, sink)
    }
}

impl<T: Copy, const N: usize> Form<'_> for [(&'static str, T); N] {
    type Value = T;

    fn schema(&self) -> ValueSchema {
        ValueSchema::one_of_strings(&self.map(|(word, _)| word))
    }

    fn read(&self, node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<T> {
        let got = read::read_keyword(node, &self.map(|(word, _)| word), sink)?;
        self.iter().find(|(word, _)| *word == got).map(|(_, meaning)| *meaning)
    }
}

/// A list. Its invalid items are reported and left out.
#[derive(Debug)]
pub struct List<F>(pub F);

impl<'n, F: Form<'n>> Form<'n> for List<F> {
    type Value = Vec<F::Value>;

    fn schema(&self) -> ValueSchema {
        ValueSchema::list(self.0.schema())
    }

    fn read(&self, node: &'n Node, sink: &mut DiagnosticSink<'_>) -> Option<Self::Value> {
        let items = read::list(node, sink)?;
        Some(items.iter().filter_map(|item| self.0.read(item, sink)).collect())
    }
}

/// A list that must have an item, with the message and the help for an empty one.
#[derive(Debug)]
pub struct AtLeastOne<F>(pub List<F>, pub &'static str, pub &'static str);

impl<'n, F: Form<'n>> Form<'n> for AtLeastOne<F> {
    type Value = Vec<F::Value>;

    fn schema(&self) -> ValueSchema {
        let Self(List(item), ..) = self;
        ValueSchema::non_empty_list(item.schema())
    }

    fn read(&self, node: &'n Node, sink: &mut DiagnosticSink<'_>) -> Option<Self::Value> {
        let Self(list, message, help) = self;
        if matches!(&node.kind, YamlValue::Seq(items) if items.is_empty()) {
            sink.add_help(&codes::OUT_OF_RANGE, &node.span, *message, *help);
        }
        list.read(node, sink)
    }
}

/// A map with any keys. Its invalid values are reported and left out.
#[derive(Debug)]
pub struct Map<F>(pub F);

impl<'n, F: Form<'n>> Form<'n> for Map<F> {
    type Value = BTreeMap<String, F::Value>;

    fn schema(&self) -> ValueSchema {
        ValueSchema::map(self.0.schema())
    }

    fn read(&self, node: &'n Node, sink: &mut DiagnosticSink<'_>) -> Option<Self::Value> {
        let pairs = MapReader::of(node, sink)?.take_remaining().into_iter();
        Some(
            pairs
                .filter_map(|(key, it)| Some((key.name.clone(), self.0.read(it, sink)?)))
                .collect(),
        )
    }
}

/// See [`nested`].
#[derive(Debug)]
pub struct Nested<K>(PhantomData<K>);

/// A map of further keys.
pub fn nested<K>() -> Nested<K> {
    Nested(PhantomData)
}

impl<'n, K: Keys<'n>> Form<'n> for Nested<K> {
    type Value = K;

    fn schema(&self) -> ValueSchema {
        K::schema()
    }

    fn read(&self, node: &'n Node, sink: &mut DiagnosticSink<'_>) -> Option<K> {
        K::read(node, sink)
    }
}
