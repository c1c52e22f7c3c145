//! Declares the keys of a map in a configuration or rule file once, for its reader, the JSON Schema and the reference.
//!
//! ```text
//! keys! {
//!     struct PagerDutyKeys {
//!         /// The file that contains the routing key.
//!         routing_key_file: Option<PathBuf> = required(FILE);
//!         /// The base URL of the Events API.
//!         url: String = or(URL, "https://events.pagerduty.com");
//!     }
//! }
//! ```
//!
//! A field's name is the key, and its doc comment is the key's text in the reference. The expression is a kind of key
//! from [`rows`] with a form from [`forms`]. Every key is read, so that all problems are reported at once. A required
//! key's field is therefore an `Option`, which is `None` after an error. A value whose meaning depends on other keys
//! stays a YAML node, for the code that uses the fields to read.

pub mod forms;
pub mod rows;

use super::{
    form::{KeySchema, ValueSchema},
    yaml::{
        Key, Node, YamlValue,
        read::{DiagnosticSink, MapReader, report_unknown_key},
    },
};

/// A map with fixed keys. [`keys!`] implements it.
pub trait Keys<'n>: Sized {
    /// The keys, in the order of the reference.
    fn describe() -> Vec<KeySchema>;

    /// Reads its keys from a map that may have others.
    fn take(map: &mut MapReader<'n>, sink: &mut DiagnosticSink<'_>) -> Self;

    fn schema() -> ValueSchema {
        ValueSchema::Keys(Self::describe())
    }

    /// Reads a map, and reports its unknown keys. `None` if the node is no map.
    fn read(node: &'n Node, sink: &mut DiagnosticSink<'_>) -> Option<Self> {
        let mut map = MapReader::of(node, sink)?;
        let keys = Self::take(&mut map, sink);
        map.finish(sink);
        Some(keys)
    }

    /// The values of a section that was omitted.
    fn omitted() -> Self {
        static EMPTY: Node = Node { span: 0..0, kind: YamlValue::Map(Vec::new()) };
        Self::read(&EMPTY, &mut DiagnosticSink::new("", "")).expect("the node is a map")
    }

    /// Reports `name` as unknown if `map` has it. For a key that does not exist beside the map's other settings.
    fn reject(map: &Node, name: &str, sink: &mut DiagnosticSink<'_>) {
        if let Some(key) = key_of(map, name) {
            let known = Self::describe().into_iter().map(|key| key.name);
            report_unknown_key(key, &known.filter(|it| *it != name).collect::<Vec<_>>(), sink);
        }
    }
}

/// Reports an optional key as missing, where the map's other settings require it.
pub fn require(map: &Node, name: &'static str, sink: &mut DiagnosticSink<'_>) {
    if map.get(name).is_none()
        && let Some(mut map) = MapReader::of(map, sink)
    {
        map.require(name, sink);
    }
}

/// A map's key, for its position.
pub fn key_of<'n>(map: &'n Node, name: &str) -> Option<&'n Key> {
    let YamlValue::Map(pairs) = &map.kind else { return None };
    pairs.iter().map(|(key, _)| key).find(|key| key.name == name)
}

/// The key that a field stands for.
pub fn key_name(field: &'static str) -> &'static str {
    field.trim_start_matches("r#").trim_start_matches('_')
}

/// Declares structs that implement [`Keys`]. The module's documentation has an example.
#[macro_export]
macro_rules! keys {
    ($(
        $(#[$meta:meta])*
        $vis:vis struct $name:ident $(<$lifetime:lifetime>)? {
            $($(#[doc = $about:literal])* $field:ident: $type:ty = $row:expr;)*
        }
    )*) => {$(
        $(#[$meta])*
        #[allow(clippy::struct_field_names, reason = "the fields have the names of the keys")]
        $vis struct $name $(<$lifetime>)? {
            $($vis $field: $type,)*
        }

        const _: () = {
            use $crate::rules::{form, yaml::read};
            #[allow(unused_imports, reason = "a declaration may need no form")]
            use $crate::rules::keys::{forms::*, key_name, rows::*};

            impl<'n> $crate::rules::keys::Keys<'n> for $name $(<$lifetime>)? {
                fn describe() -> Vec<form::KeySchema> {
                    [$(describe_row::<$type>(
                        &$row,
                        key_name(stringify!($field)),
                        concat!($($about),*).trim_start(),
                    )),*]
                    .concat()
                }

                fn take(map: &mut read::MapReader<'n>, sink: &mut read::DiagnosticSink<'_>) -> Self {
                    Self { $($field: Row::take(&$row, key_name(stringify!($field)), map, sink),)* }
                }
            }
        };
    )*};
}
pub use keys;
