//! The run-time values of expressions.
//!
//! A value never contains an unknown reading. An unknown entry is omitted from its map, and a list with an unknown
//! element is itself unknown.

use std::{cmp::Ordering, collections::BTreeMap, sync::Arc, time::Duration};

use crate::base::time::{Time, format_duration};

/// The value of an expression. Cloning is cheap.
#[derive(Clone, Debug, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Value {
    /// The literal `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Double(f64),
    /// A string.
    #[strum(serialize = "string")]
    Str(Arc<str>),
    /// A duration in milliseconds, which may be negative.
    Duration(i64),
    /// Milliseconds since the Unix epoch, UTC.
    Time(i64),
    /// A list of values.
    List(Arc<Vec<Value>>),
    /// A map or a record.
    Map(Arc<BTreeMap<Arc<str>, Value>>),
}

impl Value {
    /// Creates a string value.
    pub fn str(text: impl Into<Arc<str>>) -> Self {
        Self::Str(text.into())
    }

    /// Creates a list value.
    pub fn list(items: Vec<Self>) -> Self {
        Self::List(Arc::new(items))
    }

    /// Creates a map or record. If a key is repeated, the last value wins.
    pub fn map<K: Into<Arc<str>>>(entries: impl IntoIterator<Item = (K, Self)>) -> Self {
        Self::Map(Arc::new(entries.into_iter().map(|(key, value)| (key.into(), value)).collect()))
    }

    /// Converts from JSON, where `null` means unknown. Null fields are omitted, and a bare `null` or a list that
    /// contains one gives `None`. Integers above `i64::MAX` become `Double`.
    pub fn from_json(json: &serde_json::Value) -> Option<Self> {
        use serde_json::Value as Json;
        Some(match json {
            Json::Null => return None,
            Json::Bool(flag) => Self::Bool(*flag),
            Json::Number(number) => match number.as_i64() {
                Some(whole) => Self::Int(whole),
                None => Self::Double(number.as_f64()?),
            },
            Json::String(text) => Self::str(text.as_str()),
            Json::Array(items) => {
                Self::list(items.iter().map(Self::from_json).collect::<Option<_>>()?)
            }
            Json::Object(members) => Self::map(members.iter().filter_map(|(key, value)| {
                Self::from_json(value).map(|value| (key.as_str(), value))
            })),
        })
    }

    /// Converts from JSON in which `null` is a value, as in a reply. Integers above `i64::MAX` become strings, because
    /// they are usually IDs, and a `Double` would round them.
    pub fn from_json_with_nulls(json: &serde_json::Value) -> Self {
        if let Some(items) = json.as_array() {
            Self::list(items.iter().map(Self::from_json_with_nulls).collect())
        } else if let Some(members) = json.as_object() {
            Self::map(
                members
                    .iter()
                    .map(|(key, value)| (key.as_str(), Self::from_json_with_nulls(value))),
            )
        } else if json.is_u64() && !json.is_i64() {
            Self::str(json.to_string())
        } else {
            Self::from_json(json).unwrap_or(Self::Null)
        }
    }

    /// Converts to JSON. Durations become strings such as `"1m30s"`, times RFC 3339, and non-finite numbers `null`.
    pub fn to_json(&self) -> serde_json::Value {
        match self {
            Self::Null => serde_json::Value::Null,
            Self::Bool(flag) => (*flag).into(),
            Self::Int(whole) => (*whole).into(),
            Self::Double(number) => (*number).into(),
            Self::Str(text) => (&**text).into(),
            Self::Duration(millis) => duration_text(*millis).into(),
            Self::Time(millis) => Time(*millis).to_string().into(),
            Self::List(items) => items.iter().map(Self::to_json).collect(),
            Self::Map(entries) => {
                entries.iter().map(|(key, value)| (key.to_string(), value.to_json())).collect()
            }
        }
    }

    /// Formats the value for interpolation into a string. Returns `None` for null, lists and maps.
    pub fn to_text(&self) -> Option<String> {
        match self {
            Self::Bool(flag) => Some(flag.to_string()),
            Self::Int(whole) => Some(whole.to_string()),
            Self::Double(number) => Some(number.to_string()),
            Self::Str(text) => Some(text.as_ref().into()),
            Self::Duration(millis) => Some(duration_text(*millis)),
            Self::Time(millis) => Some(Time(*millis).to_string()),
            Self::Null | Self::List(_) | Self::Map(_) => None,
        }
    }

    /// Like [`Value::to_text`], but writes a list or a map as JSON.
    pub(crate) fn to_display_text(&self) -> Option<String> {
        let is_nested = matches!(self, Self::List(_) | Self::Map(_));
        if is_nested { Some(self.to_json().to_string()) } else { self.to_text() }
    }

    /// The name of the value's type, for messages.
    pub fn type_name(&self) -> &'static str {
        self.into()
    }

    /// The string, if the value is one.
    pub fn as_str(&self) -> Option<&str> {
        if let Self::Str(text) = self { Some(text) } else { None }
    }

    /// The boolean, if the value is one.
    pub fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(flag) = self { Some(*flag) } else { None }
    }

    /// The integer, if the value is one.
    pub fn as_int(&self) -> Option<i64> {
        if let Self::Int(whole) = self { Some(*whole) } else { None }
    }

    /// The items, if it is a list.
    pub fn as_list(&self) -> Option<&[Self]> {
        if let Self::List(items) = self { Some(items) } else { None }
    }

    /// The entries, if it is a map.
    pub fn as_map(&self) -> Option<&BTreeMap<Arc<str>, Self>> {
        if let Self::Map(entries) = self { Some(entries) } else { None }
    }

    /// Looks up a key. Returns `None` if it is missing or the value is not a map.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.as_map()?.get(key)
    }

    /// Whether the value's size exceeds `limit`. Strings and keys count their bytes, and other values count as one.
    pub(super) fn is_larger_than(&self, limit: usize) -> bool {
        let mut left = limit;
        !self.fits_size_budget(&mut left)
    }

    fn fits_size_budget(&self, left: &mut usize) -> bool {
        let own_size = if let Self::Str(text) = self { text.len() } else { 1 };
        let Some(rest) = left.checked_sub(own_size) else { return false };
        *left = rest;
        if let Self::List(items) = self {
            return items.iter().all(|item| item.fits_size_budget(left));
        }
        self.as_map().is_none_or(|entries| {
            entries.iter().all(|(key, value)| {
                let rest = left.checked_sub(key.len());
                *left = rest.unwrap_or(0);
                rest.is_some() && value.fits_size_budget(left)
            })
        })
    }
}

/// Integers and doubles compare by exact value. Values of any other two types are never equal.
impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::List(a), Self::List(b)) => a == b,
            (Self::Map(a), Self::Map(b)) => a == b,
            _ => compare_values(self, other) == Some(Ordering::Equal),
        }
    }
}

/// Compares two numbers, strings, durations or times. Returns `None` if they are not comparable.
pub(super) fn compare_values(a: &Value, b: &Value) -> Option<Ordering> {
    match (a, b) {
        (Value::Int(a), Value::Int(b))
        | (Value::Duration(a), Value::Duration(b))
        | (Value::Time(a), Value::Time(b)) => Some(a.cmp(b)),
        (Value::Double(a), Value::Double(b)) => a.partial_cmp(b),
        (Value::Int(a), Value::Double(b)) => compare_int_to_double(*a, *b),
        (Value::Double(a), Value::Int(b)) => compare_int_to_double(*b, *a).map(Ordering::reverse),
        (Value::Str(a), Value::Str(b)) => Some(a.cmp(b)),
        _ => None,
    }
}

/// 2^63, the first double above every `i64`.
const I64_LIMIT_AS_F64: f64 = 9_223_372_036_854_775_808.0;

fn compare_int_to_double(whole: i64, number: f64) -> Option<Ordering> {
    if number >= I64_LIMIT_AS_F64 {
        return Some(Ordering::Less);
    }
    if number < -I64_LIMIT_AS_F64 {
        return Some(Ordering::Greater);
    }
    let fraction = 0.0_f64.partial_cmp(&number.fract())?;
    Some(whole.cmp(&truncate(number)?).then(fraction))
}

/// The integer part of a number, or `None` if it does not fit an `i64`.
pub(super) fn truncate(number: f64) -> Option<i64> {
    #[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
    (-I64_LIMIT_AS_F64..I64_LIMIT_AS_F64).contains(&number).then_some(number as i64)
}

fn duration_text(millis: i64) -> String {
    let text = format_duration(Duration::from_millis(millis.unsigned_abs()));
    if millis < 0 { format!("-{text}") } else { text }
}
