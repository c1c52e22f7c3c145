//! JSON replies: the `json` field of a step's output.
//!
//! The server derives the field from the stored text whenever an expression needs it, so it takes no space in the
//! journal and works with every agent. Unlike a probe reading, a reply never changes. An expression that cannot use one
//! therefore fails with [`EvalError::Reply`], which is not retried.

use std::{ops::Range, sync::Arc};

use serde_json::Value as Json;

use super::{
    EvalError, Value,
    lex::{ExprToken, Lexer},
};
use crate::rules::vocabulary::BUILTIN_VARIABLES;

/// The output field that holds the parsed reply. It is absent if the text cannot be parsed.
pub const JSON_FIELD: &str = "json";
/// The output field that says why [`JSON_FIELD`] is absent. It is empty otherwise.
pub const JSON_ERROR_FIELD: &str = "json_error";
/// The size in bytes at which actions truncate a reply. A text of this size may be incomplete, so it is not parsed.
pub const REPLY_BYTES_MAX: usize = 16 * 1024;
/// The maximum nesting depth of a reply. Its values are journalled as arguments, and the parser of journal records has
/// a depth limit too.
const REPLY_DEPTH_MAX: usize = 32;

/// Why a text cannot be read as JSON. The messages never quote the text, because they are logged.
#[derive(Debug, thiserror::Error)]
enum ParseError {
    #[error("the reply is empty. Check that the request or command returns JSON")]
    Empty,
    #[error("the reply is not JSON ({0}). Make the request or command return only JSON")]
    Syntax(#[source] serde_json::Error),
    #[error("the reply is too large. Request less data, so that it is under {} KiB", REPLY_BYTES_MAX >> 10)]
    TooLarge,
    #[error(
        "the reply has more than {} levels of nesting. Request only a part of it",
        REPLY_DEPTH_MAX
    )]
    TooDeep,
}

fn parse(text: &str) -> Result<Value, ParseError> {
    if text.len() >= REPLY_BYTES_MAX {
        return Err(ParseError::TooLarge);
    }
    let text = text.trim_start_matches('\u{feff}');
    if text.trim().is_empty() {
        return Err(ParseError::Empty);
    }
    let json: Json = serde_json::from_str(text).map_err(ParseError::Syntax)?;
    if nesting_depth(&json) > REPLY_DEPTH_MAX {
        return Err(ParseError::TooDeep);
    }
    Ok(Value::from_json_with_nulls(&json))
}

fn nesting_depth(json: &Json) -> usize {
    let deepest = match json {
        Json::Array(items) => items.iter().map(nesting_depth).max(),
        Json::Object(members) => members.values().map(nesting_depth).max(),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => return 0,
    };
    deepest.unwrap_or(0) + 1
}

/// Parses the text in an output's field `source`, and adds [`JSON_FIELD`] and [`JSON_ERROR_FIELD`].
pub(in crate::rules) fn add_json_fields(output: &mut Value, source: &str) {
    let parsed = parse(output.get(source).and_then(Value::as_str).unwrap_or_default());
    let Value::Map(fields) = output else { return };
    let fields = Arc::make_mut(fields);
    let error = parsed.as_ref().err().map_or_default(ToString::to_string);
    fields.insert(JSON_ERROR_FIELD.into(), Value::str(error));
    if let Ok(json) = parsed {
        fields.insert(JSON_FIELD.into(), json);
    }
}

/// If `field` selects the reply in a step's `output`, returns why the reply cannot be used, or `""` if it can.
pub(super) fn selected_reply_error<'v>(output: &'v Value, field: &str) -> Option<&'v str> {
    if field == JSON_FIELD { output.get(JSON_ERROR_FIELD)?.as_str() } else { None }
}

/// The names in an expression, split at their dots. A selection that follows a bracket starts with an empty name, so
/// `a.b[c].d` gives `[a, b]`, `[c]` and `["", d]`.
pub(in crate::rules) fn dotted_names(expression: &str) -> Vec<Vec<&str>> {
    let mut lexer = Lexer::new(expression, 0);
    let mut found: Vec<Vec<&str>> = Vec::new();
    let mut previous = ExprToken::End;
    while let Ok((token, _)) = lexer.next_token()
        && token != ExprToken::End
    {
        if let ExprToken::Name(name) = token {
            match found.last_mut().filter(|_| previous == ExprToken::Sign(".")) {
                Some(names) => names.push(name),
                None => found.push(vec![name]),
            }
        } else if token == ExprToken::Sign(".") && !matches!(previous, ExprToken::Name(_)) {
            found.push(vec![""]);
        }
        previous = token;
    }
    found
}

/// Whether an expression selects the reply of a step: through `steps`, `self` or a variable that `register` defines.
pub(in crate::rules) fn reads_reply(expression: &str) -> bool {
    dotted_names(expression).iter().any(|names| match names.as_slice() {
        ["steps", _, fields @ ..] | ["self", fields @ ..] => fields.contains(&JSON_FIELD),
        [root, fields @ ..] => !BUILTIN_VARIABLES.contains(root) && fields.contains(&JSON_FIELD),
        [] => false,
    })
}

impl EvalError {
    /// The error for a field or item that a reply lacks.
    pub(super) fn missing_from_reply(path: &str, span: &Range<usize>) -> Self {
        let message = format!(
            "the reply has no `{path}`. Check the name, or test for an optional field with `has(…)`"
        );
        Self::Reply { message, span: span.clone() }
    }

    /// The error for selecting a reply that could not be parsed. `has(output.json)` is then false. If the path
    /// selects a field of the reply, even `has(output.json.error)` fails, so that an error page does not pass for a
    /// reply without that field.
    pub(super) fn unusable_reply(
        path: &str,
        why: &str,
        span: &Range<usize>,
        selects_field: bool,
    ) -> Self {
        if selects_field {
            return Self::error(span, why);
        }
        Self::Reply { message: format!("`{path}` has no value: {why}"), span: span.clone() }
    }

    /// Turns a failed operation into [`EvalError::Reply`] if `expression` reads a reply.
    pub(super) fn attribute_to_reply(self, expression: &str) -> Self {
        match self {
            Self::Error { message, span } if reads_reply(expression) => {
                let message = format!("cannot use `{}`: {message}", expression.trim());
                Self::Reply { message, span }
            }
            Self::Error { .. }
            | Self::Unknown { .. }
            | Self::Reply { .. }
            | Self::CostLimitExceeded => self,
        }
    }
}
