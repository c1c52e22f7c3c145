//! A macro that generates both the list of journal record kinds and the match that names them.
//!
//! The match is exhaustive, so a missing event does not compile. A test requires a golden sample for every kind in the
//! list.

/// Implements `kind()` and the list `KINDS` for an enum. Arms after `else` delegate to a nested record, and add nothing
/// to the list.
macro_rules! kinds {
    ($enum_name:ident { $($event:pat => $kind:literal,)* } $(else { $($other:pat => $nested_kind:expr,)* })?) => {
        impl $enum_name {
            /// The kinds of this enum's variants, without those of nested records.
            pub const KINDS: &[&'static str] = &[$($kind),*];

            /// The name under which the journal stores this record.
            pub fn kind(&self) -> &'static str {
                match self {
                    $($event => $kind,)*
                    $($($other => $nested_kind,)*)?
                }
            }
        }
    };
}

pub(crate) use kinds;
