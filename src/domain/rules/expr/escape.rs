//! Keeps interpolated values from changing the syntax of a query, a URL or a command.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

/// The syntax of the text around a `${…}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Syntax {
    /// A Prometheus query.
    Promql,
    /// A URL.
    Url,
    /// A program's argument in a position where options are recognised.
    Argument,
    /// The script of `sh -c`.
    Shell,
}

impl Syntax {
    /// Escapes a value that follows the text `before`. Fails if no escaping is safe there.
    pub(super) fn escape(self, before: &str, value: &str) -> Result<String, String> {
        let is_option = value.starts_with('-');
        match self {
            Self::Promql => promql(before, value),
            Self::Url => url(before, value),
            Self::Argument if is_option && before.is_empty() => Err(format!(
                "the program could read {value:?} as an option. Put `--` before it, or write `--name=${{…}}`"
            )),
            Self::Shell if is_option || value.is_empty() || !is_plain(value, "-_.:/") => {
                Err(format!(
                    "{value:?} is not safe in a shell script. Pass it as a separate argument and read it as \"$1\""
                ))
            }
            Self::Argument | Self::Shell => Ok(value.to_owned()),
        }
    }
}

fn is_plain(value: &str, punctuation: &str) -> bool {
    value.chars().all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

fn url(before: &str, value: &str) -> Result<String, String> {
    // A leading expression is the base URL.
    let Some((_, rest)) = before.split_once("://") else { return Ok(value.to_owned()) };
    if !rest.contains(['/', '?', '#']) {
        let is_host = !value.is_empty() && is_plain(value, "-_.:[]");
        let host = is_host.then(|| value.to_owned());
        return host.ok_or_else(|| format!("{value:?} is not valid in the host of a URL"));
    }
    // URL parsers resolve these segments even if they are percent-encoded.
    if !rest.contains(['?', '#']) && matches!(value, "" | "." | "..") {
        return Err(format!("{value:?} would change the path of the URL"));
    }
    let mut encoded = String::new();
    for byte in value.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(byte.into());
        } else {
            write!(encoded, "%{byte:02X}").expect("writing to a string cannot fail");
        }
    }
    Ok(encoded)
}

fn promql(before: &str, value: &str) -> Result<String, String> {
    let (quote, is_regex) = open_string(before).ok_or(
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

/// The quote of the string in which a partial query ends, and whether that string follows `=~` or `!~`.
fn open_string(query: &str) -> Option<(char, bool)> {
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
