//! The forms of the values in a `keys!` declaration.
//!
//! A range of `u32` or of `Duration` is a form, and so is a slice of keywords.

use std::{marker::PhantomData, path::PathBuf, time::Duration};

use super::Keys;
use crate::config::values::field::{self, BaseDir};
use quorate_domain::{
    alert::labels::Matchers,
    rules::{
        form::ValueSchema,
        response::parse::matchers,
        yaml::{
            Node,
            read::{self, Bounds, DiagnosticSink},
        },
    },
};

/// What the reference and the JSON Schema say about a value.
pub(in crate::config) trait Described {
    fn schema(&self) -> ValueSchema;
}

/// A description with its reader.
pub(in crate::config) trait Form<'n>: Described {
    type Value;

    /// Reads a value, or reports why it is invalid. Relative paths start at `folder`.
    fn read(
        &self,
        node: &'n Node,
        folder: &BaseDir<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) -> Option<Self::Value>;
}

impl Described for ValueSchema {
    fn schema(&self) -> ValueSchema {
        self.clone()
    }
}

/// A function delays the work of describing a large value, which most readers never need.
impl<F: Fn() -> ValueSchema> Described for F {
    fn schema(&self) -> ValueSchema {
        self()
    }
}

type Parser<T> = fn(&Node, &mut DiagnosticSink<'_>) -> Option<T>;
type PathParser<T> = fn(&Node, &BaseDir<'_>, &mut DiagnosticSink<'_>) -> Option<T>;

enum AnyParser<T> {
    Plain(Parser<T>),
    WithFolder(PathParser<T>),
}

pub(in crate::config) struct Parsed<T, D = ValueSchema>(D, AnyParser<T>);

/// A value that a function reads.
pub(in crate::config) const fn parsed<T, D>(described: D, parse: Parser<T>) -> Parsed<T, D> {
    Parsed(described, AnyParser::Plain(parse))
}

/// Like [`parsed`], for a function that needs the file's folder.
pub(in crate::config) const fn parsed_in<T, D>(described: D, parse: PathParser<T>) -> Parsed<T, D> {
    Parsed(described, AnyParser::WithFolder(parse))
}

/// The pattern for the names of members, hosts and tokens.
pub(in crate::config) const NAME_PATTERN: &str = "^[a-zA-Z0-9][a-zA-Z0-9._-]{0,62}$";

pub(in crate::config) const TEXT: Parsed<String> =
    parsed(ValueSchema::TEXT, |node, sink| read::text(node, sink).map(str::to_owned));
pub(in crate::config) const BOOL: Parsed<bool> = parsed(ValueSchema::Bool, read::boolean);
pub(in crate::config) const MATCHERS: Parsed<Matchers> = parsed(ValueSchema::MATCHERS, matchers);
pub(in crate::config) const NAME: Parsed<String> =
    parsed(ValueSchema::Text("a name", Some(NAME_PATTERN)), |node, sink| {
        let name = read::text(node, sink)?;
        field::check_name(name, &node.span, sink).then(|| name.to_owned())
    });
pub(in crate::config) const PATH: Parsed<PathBuf> =
    parsed_in(ValueSchema::Text("a path", Some(".")), |node, folder, sink| {
        folder.read_path(node, sink)
    });
pub(in crate::config) const FILE: Parsed<PathBuf> =
    parsed_in(ValueSchema::Text("a file path", Some(".")), |node, folder, sink| {
        folder.read_file_path(node, sink)
    });
pub(in crate::config) const HOST_PATH: Parsed<PathBuf> =
    parsed(ValueSchema::Text("an absolute path on the host", Some("^/")), |node, sink| {
        field::read_host_path(node, "", sink)
    });
pub(in crate::config) const URL: Parsed<String> =
    parsed(ValueSchema::Text("a URL", Some("^[hH][tT][tT][pP][sS]?://")), |node, sink| {
        field::read_url(node, false, sink)
    });
pub(in crate::config) const ADDRESS: Parsed<String> = parsed(
    ValueSchema::Text(
        "a URL with scheme, host and port",
        Some("^[hH][tT][tT][pP][sS]?://.*:[0-9]+/*$"),
    ),
    |node, sink| field::read_url(node, true, sink),
);
pub(in crate::config) const PORT: Bounds<u32> = 1..=65_535;
/// Describes an integer without bounds.
pub(in crate::config) const INTEGER: ValueSchema = ValueSchema::Int(i64::MIN..=i64::MAX);

/// Whether a value of this form names a file or folder on quorate's own machine.
pub(in crate::config) fn is_local_path(form: &ValueSchema) -> bool {
    [PATH.0, FILE.0].iter().any(
        |path| matches!((path, form), (ValueSchema::Text(a, _), ValueSchema::Text(b, _)) if a == b),
    )
}

/// A size such as `10MiB`, in bytes.
pub(in crate::config) struct Size(pub(in crate::config) Bounds<u64>);

/// One of an enum's values, by its label.
pub(in crate::config) struct OneOf<T: 'static>(
    pub(in crate::config) &'static [T],
    pub(in crate::config) fn(T) -> &'static str,
);

/// A list. Its invalid items are reported and left out.
pub(in crate::config) struct List<F>(pub(in crate::config) F);

/// Describes a list that must have an item.
pub(in crate::config) struct NonEmpty<D>(pub(in crate::config) D);

/// Describes a value that has one of two forms. They nest for more.
pub(in crate::config) struct Either<A, B>(pub(in crate::config) A, pub(in crate::config) B);

pub(in crate::config) struct Nested<K>(PhantomData<K>);

/// A map of further keys.
pub(in crate::config) fn nested<K>() -> Nested<K> {
    Nested(PhantomData)
}

/// A value that stays a YAML node, because reading it depends on other keys.
pub(in crate::config) struct Unread<D>(pub(in crate::config) D);

/// An unread value that has its own section in the reference.
pub(in crate::config) const fn part(name: &'static str) -> Unread<ValueSchema> {
    Unread(ValueSchema::Part(name))
}

impl<D: Described> Described for NonEmpty<D> {
    fn schema(&self) -> ValueSchema {
        ValueSchema::non_empty_list(self.0.schema())
    }
}

impl<A: Described, B: Described> Described for Either<A, B> {
    fn schema(&self) -> ValueSchema {
        ValueSchema::Either(match self.1.schema() {
            ValueSchema::Either(others) => [vec![self.0.schema()], others].concat(),
            other => vec![self.0.schema(), other],
        })
    }
}

impl<T, D: Described> Described for Parsed<T, D> {
    fn schema(&self) -> ValueSchema {
        self.0.schema()
    }
}

impl<T, D: Described> Form<'_> for Parsed<T, D> {
    type Value = T;

    fn read(&self, node: &Node, folder: &BaseDir<'_>, sink: &mut DiagnosticSink<'_>) -> Option<T> {
        match self.1 {
            AnyParser::Plain(parse) => parse(node, sink),
            AnyParser::WithFolder(parse) => parse(node, folder, sink),
        }
    }
}

impl Described for Bounds<u32> {
    fn schema(&self) -> ValueSchema {
        ValueSchema::unsigned_int(self.clone())
    }
}

impl Form<'_> for Bounds<u32> {
    type Value = u32;

    fn read(&self, node: &Node, _: &BaseDir<'_>, sink: &mut DiagnosticSink<'_>) -> Option<u32> {
        read::count(node, self, sink)
    }
}

impl Described for Bounds<Duration> {
    fn schema(&self) -> ValueSchema {
        ValueSchema::Duration(self.clone())
    }
}

impl Form<'_> for Bounds<Duration> {
    type Value = Duration;

    fn read(
        &self,
        node: &Node,
        _: &BaseDir<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) -> Option<Duration> {
        read::duration(node, self, sink)
    }
}

impl Described for Size {
    fn schema(&self) -> ValueSchema {
        ValueSchema::Size(self.0.clone())
    }
}

impl Form<'_> for Size {
    type Value = u64;

    fn read(&self, node: &Node, _: &BaseDir<'_>, sink: &mut DiagnosticSink<'_>) -> Option<u64> {
        field::read_byte_size(node, &self.0, sink)
    }
}

impl Described for &[&'static str] {
    fn schema(&self) -> ValueSchema {
        ValueSchema::one_of_strings(self)
    }
}

impl Form<'_> for &[&'static str] {
    type Value = &'static str;

    fn read(
        &self,
        node: &Node,
        _: &BaseDir<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) -> Option<&'static str> {
        read::read_keyword(node, self, sink)
    }
}

impl<T: Copy> OneOf<T> {
    fn labels(&self) -> Vec<&'static str> {
        self.0.iter().copied().map(self.1).collect()
    }
}

impl<T: Copy> Described for OneOf<T> {
    fn schema(&self) -> ValueSchema {
        ValueSchema::Words(self.labels())
    }
}

impl<T: Copy> Form<'_> for OneOf<T> {
    type Value = T;

    fn read(&self, node: &Node, _: &BaseDir<'_>, sink: &mut DiagnosticSink<'_>) -> Option<T> {
        let label = read::read_keyword(node, &self.labels(), sink)?;
        self.0.iter().copied().find(|value| self.1(*value) == label)
    }
}

impl<D: Described> Described for List<D> {
    fn schema(&self) -> ValueSchema {
        ValueSchema::list(self.0.schema())
    }
}

impl<'n, F: Form<'n>> Form<'n> for List<F> {
    type Value = Vec<F::Value>;

    fn read(
        &self,
        node: &'n Node,
        folder: &BaseDir<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) -> Option<Self::Value> {
        let items = read::list(node, sink)?;
        Some(items.iter().filter_map(|item| self.0.read(item, folder, sink)).collect())
    }
}

impl<'n, K: Keys<'n>> Described for Nested<K> {
    fn schema(&self) -> ValueSchema {
        K::schema()
    }
}

impl<'n, K: Keys<'n>> Form<'n> for Nested<K> {
    type Value = K;

    fn read(
        &self,
        node: &'n Node,
        folder: &BaseDir<'_>,
        sink: &mut DiagnosticSink<'_>,
    ) -> Option<K> {
        K::read(node, folder, sink)
    }
}

impl<D: Described> Described for Unread<D> {
    fn schema(&self) -> ValueSchema {
        self.0.schema()
    }
}

impl<'n, D: Described> Form<'n> for Unread<D> {
    type Value = &'n Node;

    fn read(
        &self,
        node: &'n Node,
        _: &BaseDir<'_>,
        _: &mut DiagnosticSink<'_>,
    ) -> Option<&'n Node> {
        Some(node)
    }
}
