//! Playbook parameters and the validation of their values.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::{
    base::time::parse_duration,
    rules::expr::{Type, Value, stored::exact},
};

/// The type of a parameter.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
    strum::EnumString,
    strum::VariantNames,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ParamType {
    /// A string.
    String,
    /// An integer.
    Int,
    /// A finite floating-point number.
    Float,
    /// True or false.
    Bool,
    /// A duration, such as `5m`.
    Duration,
    /// A list of strings.
    List,
    /// The name of a member in the run's plan.
    Member,
    /// A voter in etcd's member list: its inventory name, or its peer URL if it has none.
    Voter,
    /// A list of voters.
    Voters,
    /// The name of a host in the run's plan.
    Host,
    /// The name of a node in the run's plan.
    Node,
}

/// A declared parameter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Param {
    /// The parameter's name.
    pub name: String,
    /// What the parameter means, in one line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The parameter's type.
    #[serde(rename = "type")]
    pub ty: ParamType,
    /// Whether the parameter is required.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub required: bool,
    /// The value that is used if none is given.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "maybe_exact")]
    pub default: Option<Value>,
    /// Smallest value of an int.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<i64>,
    /// Largest value of an int.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<i64>,
    /// Smallest value of a float.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub float_min: Option<f64>,
    /// Largest value of a float.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub float_max: Option<f64>,
    /// The regular expression that a string must match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pattern: Option<Pattern>,
}

/// A regular expression that must match a whole string. Equality compares the source text.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: String,
    anchored: regex::Regex,
}

impl Pattern {
    /// Compiles a pattern, with a size limit so that a rule file cannot exhaust memory.
    pub fn new(text: &str) -> Result<Self, regex::Error> {
        let anchored = format!("^(?:{text})$");
        let anchored = regex::RegexBuilder::new(&anchored).size_limit(64 << 10).build()?;
        Ok(Self { text: text.to_owned(), anchored })
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Serialize for Pattern {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&self.text)
    }
}

impl<'de> Deserialize<'de> for Pattern {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::new(&String::deserialize(from)?).map_err(de::Error::custom)
    }
}

/// [`exact`] for an optional value. `None` is omitted from the output.
mod maybe_exact {
    use super::{Deserializer, Serialize, Serializer, Value, exact};

    #[expect(clippy::ref_option, reason = "serde passes the field")]
    pub(super) fn serialize<S: Serializer>(
        value: &Option<Value>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        match value {
            Some(value) => exact::serialize(value, to),
            None => ().serialize(to),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Value>, D::Error> {
        exact::deserialize(from).map(Some)
    }
}

impl ParamType {
    /// The name used in YAML.
    pub fn label(self) -> &'static str {
        self.into()
    }

    /// Parses a parameter type's name.
    pub fn parse(word: &str) -> Option<Self> {
        word.parse().ok()
    }

    /// Whether a parameter of this type names members that a `destroys: member` playbook may destroy. A guard requires
    /// each of them to be permanently lost.
    pub fn names_destroyable_members(self) -> bool {
        matches!(self, Self::Member | Self::Voter | Self::Voters)
    }

    /// The type of the variable `params.NAME`.
    pub fn expression_type(self) -> Type {
        match self {
            Self::Int => Type::Int,
            Self::Float => Type::Double,
            Self::Bool => Type::Bool,
            Self::Duration => Type::Duration,
            Self::List | Self::Voters => Type::list(Type::Str),
            Self::String | Self::Member | Self::Voter | Self::Host | Self::Node => Type::Str,
        }
    }
}

impl Param {
    /// Converts `value` to the parameter's type, and checks its bounds and pattern. The error is a message for the
    /// user.
    ///
    /// Strings are parsed, because `--set bump=5` supplies one. Names are not checked against the inventory here.
    pub fn coerce_and_validate(&self, value: Value) -> Result<Value, String> {
        let type_error = || format!("`{}` must be of type {}", self.name, self.ty.label());
        let value = match (self.ty, value) {
            (ParamType::Int, Value::Str(text)) => {
                Value::Int(text.parse().map_err(|_| type_error())?)
            }
            (ParamType::Float, Value::Str(text)) => {
                Value::Double(text.parse().map_err(|_| type_error())?)
            }
            #[expect(clippy::cast_precision_loss, reason = "the parameter is declared as a float")]
            (ParamType::Float, Value::Int(integer)) => Value::Double(integer as f64),
            (ParamType::Bool, Value::Str(text)) => {
                Value::Bool(text.parse().map_err(|_| type_error())?)
            }
            (ParamType::Duration, Value::Str(text)) => {
                parse_duration_value(&text).ok_or_else(type_error)?
            }
            (ParamType::List | ParamType::Voters, Value::Str(text)) => {
                Value::list(text.split(',').map(|item| Value::Str(item.trim().into())).collect())
            }
            (_, value) => value,
        };
        let has_declared_type = match self.ty {
            ParamType::Int => value.as_int().is_some(),
            ParamType::Float => matches!(value, Value::Double(number) if number.is_finite()),
            ParamType::Bool => value.as_bool().is_some(),
            ParamType::Duration => matches!(value, Value::Duration(_)),
            ParamType::List | ParamType::Voters => value
                .as_list()
                .is_some_and(|items| items.iter().all(|item| item.as_str().is_some())),
            ParamType::String
            | ParamType::Member
            | ParamType::Voter
            | ParamType::Host
            | ParamType::Node => value.as_str().is_some(),
        };
        if !has_declared_type {
            return Err(type_error());
        }
        if let Some(integer) = value.as_int() {
            self.check_bounds(integer, self.min, self.max)?;
        }
        if let Value::Double(number) = value {
            self.check_bounds(number, self.float_min, self.float_max)?;
        }
        if let (Some(pattern), Some(text)) = (&self.pattern, value.as_str())
            && !pattern.anchored.is_match(text)
        {
            return Err(format!("`{}` does not match its pattern", self.name));
        }
        Ok(value)
    }

    fn check_bounds<T: Copy + PartialOrd + std::fmt::Display>(
        &self,
        number: T,
        min: Option<T>,
        max: Option<T>,
    ) -> Result<(), String> {
        if let Some(min) = min.filter(|min| number < *min) {
            return Err(format!("`{}` is {number}, but the minimum is {min}", self.name));
        }
        if let Some(max) = max.filter(|max| number > *max) {
            return Err(format!("`{}` is {number}, but the maximum is {max}", self.name));
        }
        Ok(())
    }
}

fn parse_duration_value(text: &str) -> Option<Value> {
    let millis = i64::try_from(parse_duration(text).ok()?.as_millis()).ok()?;
    Some(Value::Duration(millis))
}
