//! Masks secrets in error messages and in the source lines that diagnostics quote.
//!
//! This works on plain text, because a file with a syntax error has no structure. Masking keeps the length in bytes,
//! so spans stay valid.

use std::{ops::Range, sync::LazyLock};

use regex::bytes::Regex;

use super::{codes, diagnostic::Diagnostic};

/// The endings of key and parameter names whose values are secret.
const SECRET_NAME_PATTERN: &str = "(?:passw(?:or)?d|passphrase|pwd|secret|token|bearer|authorization|cookie|credentials?\
    |(?:api|access|secret|routing|private|integration)[_-]?key|key-data)";

/// Matches the secrets that can be recognised without a key, such as a password in a URL. The secret is the capture
/// group that matched.
static SECRET_VALUE_REGEX: LazyLock<Regex> = LazyLock::new(|| {
    let shapes = [
        // The second slash is optional, because a URL that was read as a file path has lost it. The password may
        // contain `/`, `@` or a space.
        r#"://?[^\s:/@\[]*:(?:([^\d\s"'][^"'\n]*)|([^\s"]+))@"#,
        r#"https?://?([^\s:/@"']+)@"#,
        r#"https?://?[^\s"'?]*\?([^\s"']+)"#,
        // The path of a chat webhook is its credential.
        r#"https://?(?:[^\s/"']*hook[^\s/"']*|[^\s"']*/(?:web)?hooks)/([^\s"']+)"#,
        &format!(r#"{SECRET_NAME_PATTERN}=('[^'\n]*'|[^\s&"']+)"#),
        r"tokens: *\[([^{\]\n]+)\]",
        r"PRIVATE KEY-----([^-]+)-----END",
    ];
    case_insensitive_regex(&shapes.join("|"))
});

static SECRET_KEY_REGEX: LazyLock<Regex> =
    LazyLock::new(|| case_insensitive_regex(&format!(r#"{SECRET_NAME_PATTERN}["']?:"#)));

/// A key that names the file of a secret.
static SECRET_FILE_KEY_REGEX: LazyLock<Regex> = LazyLock::new(|| {
    case_insensitive_regex(&format!(r#"(?:{SECRET_NAME_PATTERN}|url)_file["']?:"#))
});

fn case_insensitive_regex(source: &str) -> Regex {
    Regex::new(&format!("(?i-u){source}")).expect("the pattern is constant and valid")
}

/// Masks the URL credentials, `password=` parameters and private keys in a message.
pub fn mask(message: &str) -> String {
    mask_ranges(message, secret_value_ranges(message))
}

/// Masks the secrets in the text of a file, given that file's diagnostics.
///
/// An unknown key could hold anything, so its value is masked too, unless the key is a misspelling of a harmless one.
pub fn mask_file<'d>(text: &str, diagnostics: impl Iterator<Item = &'d Diagnostic>) -> String {
    let is_harmless = |key: &str| !key.contains("_file") && !key.contains("token");
    let unknown = diagnostics
        .filter(|diagnostic| diagnostic.id == codes::UNKNOWN_KEY.id)
        .filter(|diagnostic| !diagnostic.meant_key.as_deref().is_some_and(is_harmless))
        .filter_map(|diagnostic| {
            let colon = text.get(diagnostic.span.end..)?.find(':')?;
            scalar_after(text, diagnostic.span.end + colon + 1)
        });
    mask_ranges(text, secret_ranges_in_file(text).into_iter().chain(unknown))
}

/// The byte ranges of the secrets in a YAML or JSON text.
fn secret_ranges_in_file(text: &str) -> Vec<Range<usize>> {
    let keys = SECRET_KEY_REGEX.find_iter(text.as_bytes());
    let values = keys.filter_map(|key| scalar_after(text, key.end()));
    // Do not mask a value that contains `${`. It is a template and not the secret itself, and an error inside it must
    // stay readable.
    values
        .filter(|value| !text[value.clone()].contains("${"))
        .chain(secret_value_ranges(text))
        .chain(inline_secret_ranges(text))
        .collect()
}

/// Whether the value at `span` may be a secret that was written directly under a `_file` key, which expects a path.
pub fn may_be_inline_secret(text: &str, span: &Range<usize>) -> bool {
    let line_start =
        text.get(..span.start).and_then(|before| before.rfind('\n')).map_or(0, |at| at + 1);
    let Some(text) = text.get(line_start..span.end) else { return false };
    inline_secret_ranges(text).any(|value| line_start + value.start >= span.start)
}

/// The values of `_file` keys that do not look like a path: a single word, or a URL.
fn inline_secret_ranges(text: &str) -> impl Iterator<Item = Range<usize>> {
    let values = SECRET_FILE_KEY_REGEX
        .find_iter(text.as_bytes())
        .filter_map(|key| scalar_after(text, key.end()));
    values.filter(|value| !text[value.clone()].contains('/') || text[value.clone()].contains("://"))
}

fn secret_value_ranges(text: &str) -> impl Iterator<Item = Range<usize>> {
    let matches = SECRET_VALUE_REGEX.captures_iter(text.as_bytes());
    matches.filter_map(|groups| Some(groups.iter().skip(1).flatten().next()?.range()))
}

/// The scalar that follows a key's colon on the same line, without its quotes.
fn scalar_after(text: &str, colon_end: usize) -> Option<Range<usize>> {
    let start = text.len() - text[colon_end..].trim_start_matches([' ', '\t']).len();
    let rest = &text[start..];
    let first = rest.chars().next().filter(|first| !"{[#\r\n".contains(*first))?;
    if matches!(first, '"' | '\'') {
        let mut chars = rest.char_indices().skip(1).peekable();
        while let Some((at, c)) = chars.next() {
            let is_doubled = c == '\'' && chars.peek().is_some_and(|(_, next)| *next == c);
            if (first == '"' && c == '\\') || (first == '\'' && is_doubled) {
                chars.next();
            } else if c == first || c == '\n' {
                return Some(start + 1..start + at);
            }
        }
        return Some(start + 1..text.len());
    }
    // Inside braces, a comma ends the value.
    let is_flow = text[..start].bytes().rev().find(|byte| b"{\n".contains(byte)) == Some(b'{');
    let length = rest.find(|c| c == '\n' || (is_flow && matches!(c, ',' | '}')));
    Some(start..start + rest[..length.unwrap_or(rest.len())].trim_end().len())
}

fn mask_ranges(text: &str, ranges: impl Iterator<Item = Range<usize>>) -> String {
    let mut bytes = text.as_bytes().to_vec();
    for range in ranges {
        bytes[range].iter_mut().filter(|byte| **byte != b'\n').for_each(|byte| *byte = b'*');
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
