//! Parses scalar values. This is the only module that calls `serde_yaml`.
//!
//! Each scalar is parsed separately from its source text. `serde_yaml` is archived upstream, and replacing it would
//! affect only this module.

use super::ScalarValue;

/// Parses one scalar from its source text, including any quotes or block header.
///
/// Returns `None` if `serde_yaml` does not parse it as a scalar. The caller then uses the event's text.
pub(super) fn parse_scalar(source: &str) -> Option<ScalarValue> {
    match as_obvious_string(source) {
        Some(text) => Some(ScalarValue::Str(text.to_owned())),
        None => parse_with_serde(source),
    }
}

/// Whether an unquoted scalar has only the characters of numbers, booleans and null. Any other must not be passed to
/// [`parse_scalar`]: `serde_yaml` would read `--- [&a x, *a]` as a document, outside the limits on depth and aliases.
pub(super) fn may_be_non_string(value: &str) -> bool {
    value.bytes().all(|c| c.is_ascii_alphanumeric() || b"+-._~".contains(&c))
}

/// A fast path for scalars that are obviously strings, as most are. Running a parser on each would dominate startup
/// with ten thousand clusters.
fn as_obvious_string(source: &str) -> Option<&str> {
    for quote in ['"', '\''] {
        let inner = source.strip_prefix(quote).and_then(|rest| rest.strip_suffix(quote));
        if let Some(inner) = inner {
            let is_escape = |c: char| c == quote || (quote == '"' && c == '\\');
            let is_plain = |c: char| c == ' ' || c.is_ascii_graphic() && !is_escape(c);
            return inner.chars().all(is_plain).then_some(inner);
        }
    }
    // A duration such as `90s`.
    let count = source.strip_suffix(['s', 'm', 'h']).filter(|count| !count.is_empty());
    if count.is_some_and(|count| count.bytes().all(|c| c.is_ascii_digit())) {
        return Some(source);
    }
    let is_plain = |c: u8| c.is_ascii_alphanumeric() || matches!(c, b'_' | b'-' | b'.' | b'/');
    let has_string_start = source.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/');
    let keywords = ["null", "true", "false"];
    let is_keyword = keywords.iter().any(|word| source.eq_ignore_ascii_case(word));
    (has_string_start && !is_keyword && source.bytes().all(is_plain)).then_some(source)
}

fn parse_with_serde(source: &str) -> Option<ScalarValue> {
    match serde_yaml::from_str::<serde_yaml::Value>(source).ok()? {
        serde_yaml::Value::Null => Some(ScalarValue::Null),
        serde_yaml::Value::Bool(flag) => Some(ScalarValue::Bool(flag)),
        serde_yaml::Value::Number(number) => Some(match (number.as_i64(), number.as_f64()) {
            (Some(int), _) => ScalarValue::Int(int),
            (None, Some(float)) => ScalarValue::Float(float),
            (None, None) => ScalarValue::Str(source.to_owned()),
        }),
        serde_yaml::Value::String(text) => Some(ScalarValue::Str(text)),
        serde_yaml::Value::Sequence(_)
        | serde_yaml::Value::Mapping(_)
        | serde_yaml::Value::Tagged(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn assert_fast_path_agrees(source: &str) {
        if let Some(text) = as_obvious_string(source) {
            assert_eq!(
                parse_with_serde(source),
                Some(ScalarValue::Str(text.to_owned())),
                "{source}"
            );
        }
    }

    #[test]
    fn fast_path_accepts_only_obvious_strings() {
        for source in [
            "m1",
            "/var/lib/etcd",
            "\"https://10.0.0.1:2379\"",
            "'a # b'",
            "e5",
            "inf",
            "90s",
            r#"'a == "\b"'"#,
        ] {
            assert!(as_obvious_string(source).is_some(), "{source}");
            assert_fast_path_agrees(source);
        }
        for source in
            ["1", "-1", "~", "True", "NULL", ".inf", "a: b", "", "\"a\\n\"", "'it''s'", "'"]
        {
            assert_eq!(as_obvious_string(source), None, "{source}");
        }
    }

    proptest! {
        #[test]
        fn fast_path_matches_serde_yaml(source in "[\"']?[ -~]{0,6}[\"']?", word in "[a-zA-Z/.0-9_-]{1,5}") {
            assert_fast_path_agrees(&source);
            assert_fast_path_agrees(&word);
        }
    }
}
