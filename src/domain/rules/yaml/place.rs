//! Maps a byte range in a scalar's *value* to its position in the file.
//!
//! The value and the source are scanned in parallel. Extra whitespace in the source (line folds, indentation) is
//! skipped, and an escape sequence counts as one character. If they cannot be aligned, the scalar's start is used.

use std::ops::Range;

use super::{Node, ScalarValue, Style, YamlValue};

/// The byte range in the file that corresponds to `range` in the value of `node`.
///
/// The result is exact for plain and quoted strings, and for the non-whitespace characters of a block scalar. If
/// alignment fails, it is the scalar's first byte.
pub fn locate(text: &str, node: &Node, range: &Range<usize>) -> Range<usize> {
    let YamlValue::Scalar(ScalarValue::Str(value), style) = &node.kind else {
        return node.span.clone();
    };
    let fallback = || node.span.start..(node.span.start + 1).min(node.span.end);
    let Some(source) = text.get(node.span.clone()) else { return node.span.clone() };
    let opening_quote_len = match style {
        Style::Plain | Style::Block => 0,
        Style::Single | Style::Double => 1,
    };
    let ends = value_range_in_source(source, opening_quote_len, value, *style, range);
    ends.map_or_else(fallback, |(start, end)| node.span.start + start..node.span.start + end)
}

/// Start of the first and end of the last character of `range`, as offsets into `source`.
fn value_range_in_source(
    source: &str,
    mut at: usize,
    value: &str,
    style: Style,
    range: &Range<usize>,
) -> Option<(usize, usize)> {
    let mut start = None;
    let mut end = None;
    for (offset, wanted) in value.char_indices() {
        if end.is_some() && offset >= range.end {
            break;
        }
        let (from, next) = next_char_range(source, at, wanted, style)?;
        if offset >= range.start {
            start.get_or_insert(from);
            end = Some(next);
        }
        at = next;
    }
    match (start, end) {
        (Some(start), Some(end)) => Some((start, end)),
        // The range starts after the value's last character, as for an `unexpected end` error. Return an empty range
        // there.
        (_, _) => Some((at, at)),
    }
}

/// The source range of the value's next character, `wanted`, searching from `at`.
fn next_char_range(
    source: &str,
    mut at: usize,
    wanted: char,
    style: Style,
) -> Option<(usize, usize)> {
    loop {
        let rest = source.get(at..)?;
        let found = rest.chars().next()?;
        if style == Style::Double && found == '\\' {
            let length = match rest.chars().nth(1)? {
                'x' => 4,
                'u' => 6,
                'U' => 10,
                // An escaped line break joins two lines and produces no character.
                '\n' => {
                    at += rest.len() - rest[2..].trim_start().len();
                    continue;
                }
                other => 1 + other.len_utf8(),
            };
            return Some((at, at + length));
        }
        if style == Style::Single && found == '\'' && wanted == '\'' {
            return Some((at, at + 2));
        }
        if found == wanted || (found.is_whitespace() && wanted.is_whitespace()) {
            return Some((at, at + found.len_utf8()));
        }
        if !found.is_whitespace() {
            return None;
        }
        at += rest.len() - rest.trim_start().len();
    }
}
