//! Keeps interpolated values from changing the syntax of a query, a URL, a request body or a command.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

/// The syntax of the text around a `${…}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Syntax {
    /// A Prometheus query.
    Promql,
    /// A URL that is built from alert labels. A value stays within one path segment.
    Url,
    /// A program's argument in a position where options are recognised, or a URL that is not built from alert labels.
    /// In such a URL, an inserted value may span several path segments.
    Argument,
    /// A script, such as that of `sh -c`.
    Shell,
    /// Like `Argument`, with a value from a step's JSON reply. In a URL, each value stays within one path segment.
    ReplyArgument,
    /// A URL that starts with a value from a reply. That value is refused, because it would choose the server.
    ReplyBaseUrl,
    /// A request body with a value from a reply.
    ReplyBody,
    /// Plain text. Nothing is escaped, but a number or a bool becomes a string.
    Text,
}

/// Programs that parse a quoted string as a script again.
const REPARSING_PROGRAMS: [&str; 9] =
    ["eval", "ssh", "su", "trap", "watch", "sh", "bash", "dash", "zsh"];

impl Syntax {
    /// Escapes a value that follows the text `before`. Fails if no escaping is safe there.
    pub(in crate::rules) fn escape(self, before: &str, value: &str) -> Result<String, String> {
        match self {
            Self::Promql => escape_promql(before, value),
            Self::ReplyBaseUrl if before.is_empty() => Err(
                "a reply cannot choose the server. Write the URL's scheme and host in the playbook"
                    .to_owned(),
            ),
            Self::Url | Self::ReplyBaseUrl => escape_url(before, value),
            Self::ReplyArgument if is_url(before) => escape_url(before, value),
            Self::ReplyArgument => Self::Argument.escape(before, value),
            Self::ReplyBody => escape_body(before, value),
            Self::Argument if is_url(before) => escape_url_with_path(before, value),
            Self::Argument if before.is_empty() && value.starts_with('-') => Err(format!(
                "the program could read {value:?} as an option. Put `--` before it, or write `--name=${{…}}`"
            )),
            Self::Shell if !is_safe_in_script(before, value) => Err(format!(
                "{value:?} is not safe in a script. Pass it as a separate argument, which a shell reads as \"$1\""
            )),
            Self::Argument | Self::Shell | Self::Text => Ok(value.to_owned()),
        }
    }

    /// Whether a value that is written literally in the rules is inserted without escaping, like the text around it.
    pub(in crate::rules) fn trusts_literals(self) -> bool {
        matches!(self, Self::Argument | Self::Shell | Self::ReplyArgument | Self::ReplyBody)
    }
}

pub(in crate::rules) fn is_url(text: &str) -> bool {
    text.starts_with("http://") || text.starts_with("https://")
}

fn has_only_safe_chars(value: &str, punctuation: &str) -> bool {
    value.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

/// Whether a value stays within one word of a script, and cannot be read as an option.
fn is_safe_in_script(before: &str, value: &str) -> bool {
    let is_word = |word: &str| {
        let is_safe = |c: char| c.is_alphanumeric() || "-_.:/@%+,=".contains(c);
        !word.is_empty() && !word.starts_with('-') && word.chars().all(is_safe)
    };
    is_word(value) || (ends_in_quotes(before) && value.split(' ').all(is_word))
}

/// Whether a partial script is certain to end in a quoted string that is not parsed again.
fn ends_in_quotes(script: &str) -> bool {
    let mut words = script.split(|c: char| !c.is_ascii_alphanumeric());
    if words.any(|word| REPARSING_PROGRAMS.contains(&word))
        || ["$(", "${", "$'", "`", "<<", "#", "\\"].iter().any(|sign| script.contains(sign))
    {
        return false;
    }
    let open_quote = script.chars().fold(None, |open_quote, c| match open_quote {
        None if matches!(c, '"' | '\'') => Some(c),
        Some(quote) if quote == c => None,
        _ => open_quote,
    });
    open_quote.is_some()
}

fn escape_url(before: &str, value: &str) -> Result<String, String> {
    // A leading expression is the base URL.
    let Some((_, rest)) = before.split_once("://") else { return Ok(value.to_owned()) };
    if !rest.contains(['/', '?', '#']) {
        let is_host = !value.is_empty() && has_only_safe_chars(value, "-_.:[]");
        let host = is_host.then(|| value.to_owned());
        return host.ok_or_else(|| format!("{value:?} is not valid in the host of a URL"));
    }
    // Reject `.`, `..` and empty values in a path. Escaping would not help, because URL parsers resolve dot segments
    // even if they are percent-encoded.
    if !rest.contains(['?', '#']) && matches!(value, "" | "." | "..") {
        return Err(format!("{value:?} would change the path of the URL"));
    }
    Ok(percent_encode(value, "-._~"))
}

/// Like [`escape_url`], but a value may be a path, and may already be percent-encoded.
fn escape_url_with_path(before: &str, value: &str) -> Result<String, String> {
    let rest = before.split_once("://").map_or("", |(_, rest)| rest);
    let has_host = rest.contains(['.', ':']) && rest.ends_with(|c: char| c.is_ascii_alphanumeric());
    if !(rest.contains(['/', '?', '#']) || (has_host && value.starts_with('/'))) {
        return escape_url(before, value);
    }
    let decoded = value.to_ascii_lowercase().replace("%2e", ".").replace("%2f", "/");
    let changes_path = decoded.split('/').any(|segment| matches!(segment, "." | ".."))
        || (value.is_empty() && rest.ends_with('/'));
    if changes_path && !rest.contains(['?', '#']) {
        return Err(format!("{value:?} would change the path of the URL"));
    }
    Ok(percent_encode(value, "-._~/%:@,=+*!()"))
}

fn percent_encode(value: &str, kept: &str) -> String {
    let mut encoded = String::new();
    for byte in value.bytes() {
        if byte.is_ascii_alphanumeric() || kept.as_bytes().contains(&byte) {
            encoded.push(byte.into());
        } else {
            write!(encoded, "%{byte:02X}").expect("writing to a string cannot fail");
        }
    }
    encoded
}

/// Escapes a value in a JSON string. Elsewhere the body's format is unknown, so only a plain word or number is accepted.
fn escape_body(before: &str, value: &str) -> Result<String, String> {
    if ends_in_json_string(before) {
        let quoted = serde_json::Value::from(value).to_string();
        return Ok(quoted[1..quoted.len() - 1].to_owned());
    }
    let is_word = !value.is_empty() && has_only_safe_chars(value, "-_.");
    is_word.then(|| value.to_owned()).ok_or_else(|| {
        "the value could change the structure of `body`. Use `json` or `query` instead".to_owned()
    })
}

/// Whether a partial JSON object or list ends inside a string, and not after a backslash.
fn ends_in_json_string(json: &str) -> bool {
    let (mut is_in_string, mut is_escaped) = (false, false);
    for c in json.chars() {
        is_in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
    }
    json.trim_start().starts_with(['{', '[']) && is_in_string && !is_escaped
}

fn escape_promql(before: &str, value: &str) -> Result<String, String> {
    let (quote, is_regex) = unclosed_promql_string(before).ok_or(
        "in a query, ${…} must be inside a quoted string, as in up{job=\"${subject.job}\"}",
    )?;
    let value = if is_regex { regex::escape(value) } else { value.to_owned() };
    let mut escaped = String::new();
    for c in value.chars() {
        if c == quote || c == '\\' {
            escaped.extend(['\\', c]);
        } else if c.is_control() || c == char::REPLACEMENT_CHARACTER {
            write!(escaped, "\\u{:04x}", u32::from(c)).expect("writing to a string cannot fail");
        } else {
            escaped.push(c);
        }
    }
    Ok(escaped)
}

/// If a partial query ends inside a string, returns that string's quote character and whether it is a regular
/// expression, that is, whether it follows `=~` or `!~`.
fn unclosed_promql_string(query: &str) -> Option<(char, bool)> {
    let (mut chars, mut is_regex) = (query.chars(), false);
    loop {
        match chars.next()? {
            '#' => _ = chars.find(|c| *c == '\n')?,
            '`' => _ = chars.find(|c| *c == '`')?,
            quote @ ('"' | '\'') => loop {
                match chars.next() {
                    None => return Some((quote, is_regex)),
                    Some('\\') => _ = chars.next()?,
                    Some(c) if c == quote => break,
                    Some(_) => {}
                }
            },
            c if c.is_whitespace() => {}
            c => is_regex = c == '~',
        }
    }
}
