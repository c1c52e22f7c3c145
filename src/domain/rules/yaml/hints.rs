//! Detects common mistakes that break the YAML syntax: missing quotes or brackets, and characters that only look
//! like a space.
//!
//! `when: !x` is a YAML tag, and `{a: ${b}}` opens a second map. The parser's own error mentions brackets, so these
//! hints point to the missing quotes instead.

use std::ops::Range;

/// A mistake found in the text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SyntaxMistake {
    /// A value that begins with `!` without quotes.
    Tag(Range<usize>),
    /// `${…}` without quotes inside `{…}` or `[…]`.
    Flow(Range<usize>),
    /// A `{` or `[` that is never closed.
    Unclosed(Range<usize>),
}

impl SyntaxMistake {
    fn start(&self) -> usize {
        let (Self::Tag(span) | Self::Flow(span) | Self::Unclosed(span)) = self;
        span.start
    }
}

/// The likely causes of the syntax error at byte `at`. An unclosed bracket makes all later lines look wrong, so it is
/// reported alone. The scan of a line ends at a tag, which can therefore hide a closing bracket.
pub(super) fn explain_syntax_error(text: &str, at: usize) -> Vec<SyntaxMistake> {
    let (unclosed, others): (Vec<_>, Vec<_>) =
        find_mistakes(text).into_iter().partition(|it| matches!(it, SyntaxMistake::Unclosed(_)));
    let is_before_error = |mistake: &SyntaxMistake| mistake.start() <= at;
    let has_tag =
        others.iter().any(|it| matches!(it, SyntaxMistake::Tag(_)) && is_before_error(it));
    match unclosed.into_iter().filter(is_before_error).max_by_key(SyntaxMistake::start) {
        Some(bracket) if !has_tag => vec![bracket],
        Some(_) | None => others,
    }
}

/// Finds all such mistakes in `text`, skipping block scalars and comments.
fn find_mistakes(text: &str) -> Vec<SyntaxMistake> {
    let mut found = Vec::new();
    let mut open_brackets = Vec::new();
    let mut block_parent_indent: Option<usize> = None;
    let mut offset = 0;
    for line in text.split_inclusive('\n') {
        let indent = line.len() - line.trim_start().len();
        let is_in_block_scalar =
            block_parent_indent.is_some_and(|parent| line.trim().is_empty() || indent > parent);
        if !is_in_block_scalar {
            block_parent_indent = None;
            scan_line_for_mistakes(line, offset, &mut open_brackets, &mut found);
            let code = line.trim_end();
            let header = [" |", " >", " |-", " >-", " |+", " >+"];
            if open_brackets.is_empty() && header.iter().any(|end| code.ends_with(end)) {
                // `- key: >-` nests below the key, not below the dash.
                let dash =
                    code.trim_start().len() - code.trim_start().trim_start_matches("- ").len();
                block_parent_indent = Some(indent + dash);
            }
        }
        offset += line.len();
    }
    found.extend(open_brackets.into_iter().map(|(_, at)| SyntaxMistake::Unclosed(at..at + 1)));
    found
}

/// The last character up to the line of byte `at` that looks like a space or like nothing, where YAML needs a real
/// space: in the indentation, or after a `:` or a `-`. Returns its span and its name.
pub(super) fn find_lookalike_space(text: &str, at: usize) -> Option<(Range<usize>, String)> {
    let end = text[at..].find('\n').map_or(text.len(), |length| at + length);
    text[..end].char_indices().rev().find_map(|(index, c)| {
        let name = match c {
            '\u{a0}' | '\u{202f}' => "a non-breaking space",
            '\u{200b}' | '\u{2060}' => "a zero-width space",
            _ if c.is_whitespace() && !c.is_ascii() => "a Unicode space",
            _ => return None,
        };
        let before = text[..index].rsplit('\n').next().unwrap_or_default();
        let is_structural = before.trim_matches([' ', '-']).is_empty() || before.ends_with(':');
        let name = format!("{name} (U+{:04X})", u32::from(c));
        (is_structural && !before.contains('#')).then(|| (index..index + c.len_utf8(), name))
    })
}

/// Suggests a fix for the syntax error at byte `at`, based on that line and the parser's message `info`.
pub(super) fn suggest_syntax_fix(text: &str, at: usize, info: &str) -> Option<&'static str> {
    let line = &text[text[..at].rfind('\n').map_or(0, |end| end + 1)..];
    let mut indentation = line.chars().take_while(|c| [' ', '\t'].contains(c));
    if info.contains("escape") {
        Some(
            "inside double quotes, a backslash starts an escape sequence: use single quotes or \\\\",
        )
    } else if indentation.any(|c| c == '\t') {
        Some("this line is indented with a tab, but YAML allows only spaces")
    } else if ["indent", "expected key", "expected '-'", "mapping values"]
        .iter()
        .any(|it| info.contains(it))
    {
        Some("indent all keys of a map, and all items of a list, by the same number of spaces")
    } else {
        None
    }
}

/// `open_brackets` has the closing character and the offset of each bracket that is open.
fn scan_line_for_mistakes(
    line: &str,
    offset: usize,
    open_brackets: &mut Vec<(char, usize)>,
    found: &mut Vec<SyntaxMistake>,
) {
    let mut quote: Option<char> = None;
    let mut previous_char = ' ';
    let mut expects_value = false;
    let indent = line.len() - line.trim_start().len();
    let mut chars = line.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        if let Some(mark) = quote {
            if c == '\\' && mark == '"' {
                chars.next();
            } else if c == mark {
                quote = None;
            }
            previous_char = c;
            continue;
        }
        match c {
            '#' if previous_char.is_whitespace() => return,
            '"' | '\'' if previous_char.is_whitespace() || "[{,:(".contains(previous_char) => {
                quote = Some(c);
            }
            '$' if !open_brackets.is_empty() && line[at + 1..].starts_with('{') => {
                let end =
                    line[at..].find('}').map_or(line.trim_end().len(), |length| at + length + 1);
                found.push(SyntaxMistake::Flow(offset + at..offset + end));
                while chars.next_if(|(next, _)| *next < end).is_some() {}
            }
            '{' | '[' if !open_brackets.is_empty() || expects_value || at == indent => {
                open_brackets.push((if c == '{' { '}' } else { ']' }, offset + at));
            }
            '}' | ']' => {
                while let Some((_, start)) =
                    open_brackets.pop().filter(|(closing, _)| *closing != c)
                {
                    found.push(SyntaxMistake::Unclosed(start..start + 1));
                }
            }
            '!' if expects_value && line[at + 1..].starts_with(|c: char| !c.is_whitespace()) => {
                let end = line.trim_end().len();
                found.push(SyntaxMistake::Tag(offset + at..offset + end));
                return;
            }
            _ => {}
        }
        if !c.is_whitespace() {
            expects_value = false;
        }
        if (c == ':' || c == '-') && line[at + 1..].starts_with(char::is_whitespace) {
            expects_value = true;
        }
        previous_char = c;
    }
    if quote.is_some() {
        open_brackets.clear(); // The quote may hide their closing brackets.
    }
}
