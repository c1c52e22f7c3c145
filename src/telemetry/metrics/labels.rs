//! Labels as pairs of names and values.

use std::borrow::Cow;

use quorate_domain::base::id::{ClusterName, MemberName, PlaybookName, ResponseName};

/// The labels of one series. Values that are not from closed lists are escaped by the encoder.
pub type SeriesLabels = Vec<(&'static str, Cow<'static, str>)>;

/// Builds a label set from `name: value` pairs. Values must implement [`LabelValue`].
#[macro_export]
macro_rules! labels {
    ($($key:ident: $value:expr),*) => {
        vec![$((stringify!($key), $crate::metrics::LabelValue::text(&$value))),*]
    };
}

/// A type that can be used as a label value.
pub trait LabelValue {
    fn text(&self) -> Cow<'static, str>;
}

impl LabelValue for &'static str {
    fn text(&self) -> Cow<'static, str> {
        Cow::Borrowed(self)
    }
}

impl<T: LabelValue> LabelValue for &T {
    fn text(&self) -> Cow<'static, str> {
        T::text(self)
    }
}

macro_rules! owned_values {
    ($($name:ident),*) => {$(
        impl LabelValue for $name {
            fn text(&self) -> Cow<'static, str> {
                Cow::Owned(self.as_str().into())
            }
        }
    )*};
}
owned_values!(String, ClusterName, MemberName, PlaybookName, ResponseName);
