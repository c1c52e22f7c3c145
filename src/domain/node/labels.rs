//! A node's labels, and Kubernetes label selectors.

use std::{collections::BTreeMap, fmt, sync::Arc};

use crate::rules::expr::Value;

/// The longest label value, and the longest name in a key.
const NAME_LEN_MAX: usize = 63;
/// The longest prefix of a key.
const PREFIX_LEN_MAX: usize = 253;

/// The labels of one node. They are stored as an expression value, so that a probe does not copy them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeLabels(Arc<BTreeMap<Arc<str>, Value>>);

// All values are strings.
impl Eq for NodeLabels {}

impl<K: Into<Arc<str>>, V: Into<Arc<str>>> FromIterator<(K, V)> for NodeLabels {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(pairs: I) -> Self {
        let pairs = pairs.into_iter().map(|(key, value)| (key.into(), Value::str(value)));
        Self(Arc::new(pairs.collect()))
    }
}

impl NodeLabels {
    /// The value of a label.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.as_str()
    }

    pub(crate) fn to_value(&self) -> Value {
        Value::Map(self.0.clone())
    }
}

/// A label selector, as `kubectl get --selector` takes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelSelector {
    source: String,
    requirements: Vec<Requirement>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Requirement {
    key: String,
    /// `None` accepts any value.
    values: Option<Vec<String>>,
    is_negated: bool,
}

/// Why a label selector cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SelectorError {
    /// The selector, or a part between commas, is empty.
    #[error("a requirement is missing")]
    Empty,
    /// A key is invalid.
    #[error("`{0}` is not a label key")]
    Key(String),
    /// A value is invalid.
    #[error("`{0}` is not a label value")]
    Value(String),
    /// The text after a key has no known form.
    #[error("`{0}` is not a requirement")]
    Requirement(String),
}

impl LabelSelector {
    /// Parses requirements that are separated by commas.
    pub fn parse(source: &str) -> Result<Self, SelectorError> {
        let mut is_in_set = false;
        let parts = source.split(|c| {
            is_in_set = (is_in_set || c == '(') && c != ')';
            c == ',' && !is_in_set
        });
        let requirements = parts.map(|part| Requirement::parse(part.trim()));
        Ok(Self {
            source: source.trim().into(),
            requirements: requirements.collect::<Result<_, _>>()?,
        })
    }

    /// Whether the labels meet every requirement.
    pub fn matches(&self, labels: &NodeLabels) -> bool {
        self.requirements.iter().all(|one| {
            let is_listed = |value: &str| {
                one.values.as_ref().is_none_or(|all| all.iter().any(|it| it == value))
            };
            labels.get(&one.key).is_some_and(is_listed) != one.is_negated
        })
    }

    /// Whether this selector is certain to match every node that `other` matches.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        self.requirements.iter().all(|own| other.requirements.iter().any(|it| it.implies(own)))
    }
}

impl fmt::Display for LabelSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.source)
    }
}

impl Requirement {
    fn parse(text: &str) -> Result<Self, SelectorError> {
        if text.is_empty() {
            return Err(SelectorError::Empty);
        }
        if let Some(key) = text.strip_prefix('!') {
            return Ok(Self { key: parse_key(key.trim())?, values: None, is_negated: true });
        }
        let (key, rest) = text.split_at(text.find([' ', '=', '!', '(']).unwrap_or(text.len()));
        let (key, rest) = (parse_key(key)?, rest.trim());
        let set = |operator: &str| {
            let items = rest.strip_prefix(operator)?.trim().strip_prefix('(')?.strip_suffix(')')?;
            (!items.trim().is_empty()).then(|| items.split(',').collect::<Vec<_>>())
        };
        let one = |operator: &str| rest.strip_prefix(operator).map(|value| vec![value]);
        let (values, is_negated) = if rest.is_empty() {
            return Ok(Self { key, values: None, is_negated: false });
        } else if let Some(values) = one("!=").or_else(|| set("notin")) {
            (values, true)
        } else if let Some(values) = one("==").or_else(|| one("=")).or_else(|| set("in")) {
            (values, false)
        } else {
            return Err(SelectorError::Requirement(text.into()));
        };
        let values = values.into_iter().map(str::trim).map(|value| {
            let is_valid = value.is_empty() || is_name(value);
            is_valid.then(|| value.to_owned()).ok_or_else(|| SelectorError::Value(value.into()))
        });
        Ok(Self { key, values: Some(values.collect::<Result<_, _>>()?), is_negated })
    }

    fn implies(&self, other: &Self) -> bool {
        let (inner, outer) = if self.is_negated { (other, self) } else { (self, other) };
        let is_subset = outer.values.as_ref().is_none_or(|outer| {
            inner.values.as_ref().is_some_and(|inner| inner.iter().all(|it| outer.contains(it)))
        });
        self.key == other.key && self.is_negated == other.is_negated && is_subset
    }
}

fn parse_key(key: &str) -> Result<String, SelectorError> {
    let is_prefix = |prefix: &str| {
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(c);
        (1..=PREFIX_LEN_MAX).contains(&prefix.len()) && prefix.chars().all(is_allowed)
    };
    let is_valid = key
        .split_once('/')
        .map_or(is_name(key), |(prefix, name)| is_prefix(prefix) && is_name(name));
    is_valid.then(|| key.to_owned()).ok_or_else(|| SelectorError::Key(key.into()))
}

fn is_name(text: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
    text.len() <= NAME_LEN_MAX
        && text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.chars().all(|c| is_alphanumeric(c) || "-_.".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_match_like_kubectl() {
        let labels: NodeLabels = [("pool", "web"), ("example.com/gpu", "")].into_iter().collect();
        for (selector, expected) in [
            ("pool=web", true),
            ("pool == web", true),
            ("pool=batch", false),
            ("pool!=web", false),
            ("role!=database", true),
            ("pool in (batch, web), example.com/gpu", true),
            ("pool in(batch),example.com/gpu", false),
            ("pool notin (web)", false),
            ("role notin (database)", true),
            ("example.com/gpu=", true),
            ("role=", false),
            ("!role", true),
            ("!pool", false),
        ] {
            let parsed = LabelSelector::parse(selector).unwrap();
            assert_eq!(parsed.matches(&labels), expected, "{selector}");
        }
    }

    #[test]
    fn malformed_selectors_are_refused() {
        for selector in [
            "",
            "a=b,",
            "pool: web",
            "pool=web batch",
            "pool in web",
            "pool in ()",
            "pool in (a",
            "pool=~web",
            "pool=\"web\"",
            "!pool=web",
            "=web",
            "A.com/b",
            "pool=é",
        ] {
            assert!(LabelSelector::parse(selector).is_err(), "{selector}");
        }
    }

    #[test]
    fn wider_selector_covers_narrower() {
        for (wide, narrow) in
            [("a", "a=1"), ("a in (1,2)", "a=2,b"), ("a!=1", "a notin (1,2)"), ("a!=1", "!a")]
        {
            let [wide, narrow] = [wide, narrow].map(|it| LabelSelector::parse(it).unwrap());
            assert!(wide.covers(&narrow) && !narrow.covers(&wide), "{wide} {narrow}");
        }
    }
}
