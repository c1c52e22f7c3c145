//! The methods of CEL's strings extension. Positions count code points, as `size()` does.
//!
//! A result is charged to the evaluation's cost limit before it is built, which bounds its size.

use serde::{Deserialize, Serialize};

use crate::rules::expr::{
    EvalError, Type, Value,
    eval::Evaluator,
    ops::invalid_arguments_error,
    tree::{ExprNode, Function},
};

/// A method of strings.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    strum::EnumString,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "camelCase")]
pub(crate) enum StringMethod {
    CharAt,
    IndexOf,
    LastIndexOf,
    LowerAscii,
    Replace,
    Split,
    Substring,
    Trim,
    UpperAscii,
}

impl StringMethod {
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        name.parse().ok()
    }

    pub(crate) fn name(self) -> &'static str {
        self.into()
    }

    /// The types of the arguments of a call that has `count` of them. `None` if there is no such overload.
    pub(crate) fn argument_types(self, count: usize) -> Option<Vec<Type>> {
        let (required, mut types) = match self {
            Self::LowerAscii | Self::Trim | Self::UpperAscii => (0, vec![]),
            Self::CharAt => (1, vec![Type::Int]),
            Self::Substring => (1, vec![Type::Int, Type::Int]),
            Self::IndexOf | Self::LastIndexOf | Self::Split => (1, vec![Type::Str, Type::Int]),
            Self::Replace => (2, vec![Type::Str, Type::Str, Type::Int]),
        };
        let is_valid = (required..=types.len()).contains(&count);
        types.truncate(count);
        is_valid.then_some(types)
    }

    pub(crate) fn result_type(self) -> Type {
        match self {
            Self::IndexOf | Self::LastIndexOf => Type::Int,
            Self::Split => Type::list(Type::Str),
            Self::CharAt
            | Self::LowerAscii
            | Self::Replace
            | Self::Substring
            | Self::Trim
            | Self::UpperAscii => Type::Str,
        }
    }
}

impl Evaluator<'_, '_> {
    /// Calls a method. The first of `args` is the string that it is called on.
    pub(crate) fn call_string_method(
        &mut self,
        node: &ExprNode,
        method: StringMethod,
        args: &[Value],
    ) -> Result<Value, EvalError> {
        let invalid = || invalid_arguments_error(node, Function::Text(method), args);
        let [Value::Str(text), rest @ ..] = args else { return Err(invalid()) };
        let text: &str = text;
        // Every optional argument is an integer.
        let optional_int = |optional_args: &[Value]| {
            optional_args.first().map(|x| x.as_int().ok_or_else(invalid)).transpose()
        };
        let offset_or = |index: Option<i64>, default: usize| {
            index.map_or(Ok(default), |index| byte_offset(node, text, index))
        };
        Ok(match (method, rest) {
            (StringMethod::LowerAscii, []) => Value::str(text.to_ascii_lowercase()),
            (StringMethod::UpperAscii, []) => Value::str(text.to_ascii_uppercase()),
            (StringMethod::Trim, []) => Value::str(text.trim()),
            (StringMethod::CharAt, [Value::Int(index)]) => {
                let tail = &text[byte_offset(node, text, *index)?..];
                Value::str(tail.chars().take(1).collect::<String>())
            }
            (StringMethod::Substring, [Value::Int(start), optional_args @ ..]) => {
                let range = byte_offset(node, text, *start)?
                    ..offset_or(optional_int(optional_args)?, text.len())?;
                let reversed =
                    || EvalError::error(&node.span, "the substring ends before it starts");
                Value::str(text.get(range).ok_or_else(reversed)?)
            }
            (StringMethod::IndexOf, [Value::Str(part), optional_args @ ..]) => {
                let from = offset_or(optional_int(optional_args)?, 0)?;
                position_value(text, text[from..].find(&**part).map(|at| from + at))
            }
            (StringMethod::LastIndexOf, [Value::Str(part), optional_args @ ..]) => {
                let end = offset_or(optional_int(optional_args)?, text.len())? + part.len();
                let head = (0..=end.min(text.len())).rev().find_map(|end| text.get(..end));
                position_value(text, head.and_then(|head| head.rfind(&**part)))
            }
            (StringMethod::Replace, [Value::Str(old), Value::Str(new), optional_args @ ..]) => {
                let count =
                    text.matches(&**old).take(count_limit(optional_int(optional_args)?)).count();
                self.charge_fuel(count)?;
                self.charge_fuel_for_text(count.saturating_mul(new.len()))?;
                Value::str(text.replacen(&**old, new, count))
            }
            (StringMethod::Split, [Value::Str(separator), optional_args @ ..]) => {
                self.split(text, separator, count_limit(optional_int(optional_args)?))?
            }
            (_, _) => return Err(invalid()),
        })
    }

    /// Splits `text` into at most `limit` parts. An empty separator splits it into code points.
    fn split(&mut self, text: &str, separator: &str, limit: usize) -> Result<Value, EvalError> {
        if !separator.is_empty() {
            self.charge_fuel(text.splitn(limit, separator).count())?;
            return Ok(Value::list(text.splitn(limit, separator).map(Value::str).collect()));
        }
        self.charge_fuel(text.chars().take(limit).count())?;
        let starts = || text.char_indices().map(|(at, _)| at).take(limit);
        let ends = starts().skip(1).chain([text.len()]);
        Ok(Value::list(starts().zip(ends).map(|(from, to)| Value::str(&text[from..to])).collect()))
    }
}

/// The most replacements or parts. A missing or negative limit means all.
fn count_limit(limit: Option<i64>) -> usize {
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// The byte offset of the code point at `index`. The end of the string is a valid position.
fn byte_offset(node: &ExprNode, text: &str, index: i64) -> Result<usize, EvalError> {
    let mut offsets = text.char_indices().map(|(at, _)| at).chain([text.len()]);
    usize::try_from(index).ok().and_then(|index| offsets.nth(index)).ok_or_else(|| {
        let size = text.chars().count();
        EvalError::error(&node.span, format!("index {index} is outside a string of size {size}"))
    })
}

/// The position of the code point at a byte offset, or -1 if there is no offset.
fn position_value(text: &str, offset: Option<usize>) -> Value {
    let position = offset.and_then(|at| i64::try_from(text[..at].chars().count()).ok());
    Value::Int(position.unwrap_or(-1))
}
