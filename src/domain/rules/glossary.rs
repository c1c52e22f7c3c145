//! The documentation of the variables and functions of expressions.

use super::{
    bindings::{
        VARIABLES,
        record::{Field, Shape, flatten},
    },
    expr::Type,
};

/// The path of a variable or field, its type if it is a leaf, and its description.
pub type VariableDoc = (String, Option<Type>, &'static str);

/// The name and description of each function.
#[rustfmt::skip]
pub const FUNCTIONS: &[(&str, &str)] = &[
    ("add", "`quantity.add(other)`: the sum of two quantities or numbers, like `+`."),
    ("age", "`age(time)`: the duration since the given time."),
    ("all", "`list.all(x, condition)`: whether the condition holds for every item, or for every key of a map. \
        True for an empty list."),
    ("asApproximateFloat", "`quantity.asApproximateFloat()`: a quantity as a double, which it already is."),
    ("asInteger", "`quantity.asInteger()`: a quantity as an integer, without its fraction."),
    ("ceil", "`math.ceil(x)`: the next whole number upwards, as a double. Use `int()` to get an integer."),
    ("charAt", "`string.charAt(index)`: the character at a position, or an empty string at the end. Positions count \
        code points from 0. One outside the string is an error."),
    ("contains", "`string.contains(part)`: whether the string contains the substring."),
    ("double", "`double(x)`: converts a number or string to a floating-point number."),
    ("duration", "`duration(\"5m\")`: a duration. The argument must be a string literal."),
    ("endsWith", "`string.endsWith(suffix)`: whether the string ends with the suffix."),
    ("exists", "`list.exists(x, condition)`: whether the condition holds for at least one item."),
    ("exists_one", "`list.exists_one(x, condition)`: whether the condition holds for exactly one item."),
    ("filter", "`list.filter(x, condition)`: the items for which the condition holds."),
    ("floor", "`math.floor(x)`: the next whole number downwards, as a double."),
    ("format_bytes", "`format_bytes(1536)`: a number of bytes as text with a binary unit, such as `1.5 KiB`."),
    ("format_quantity", "`format_quantity(quantity(\"8Gi\") * 1.2)`: a number as a Kubernetes quantity, here `10Gi`. \
        It is exact if a unit allows up to five digits, and otherwise rounded up to the largest binary unit of which it \
        has at least four. A fraction below 1024 is written in `m`."),
    ("greatest", "`math.greatest(a, b, …)` or `math.greatest(list)`: the maximum."),
    ("has", "`has(etcd.members[m].revision)`: whether a reading is known. Never unknown itself."),
    ("indexOf", "`string.indexOf(part)` or `string.indexOf(part, from)`: the position of the first occurrence, or -1."),
    ("int", "`int(x)`: converts a number or string to an integer."),
    ("isGreaterThan", "`quantity.isGreaterThan(other)`: the same as `>`."),
    ("isLessThan", "`quantity.isLessThan(other)`: the same as `<`."),
    ("isQuantity", "`isQuantity(string)`: whether `quantity` accepts the string."),
    ("join", "`list.join(\", \")`: joins the items into one string. The separator is optional."),
    ("lastIndexOf", "`string.lastIndexOf(part)` or `string.lastIndexOf(part, from)`: the position of the last \
        occurrence that starts no later than `from`, or -1."),
    ("least", "`math.least(a, b, …)` or `math.least(list)`: the minimum."),
    ("lowerAscii", "`string.lowerAscii()`: the string with its ASCII letters in lower case."),
    ("map", "`list.map(x, value)`: a list with the value computed for each item."),
    ("matches", "`string.matches(\"^a\")`: whether any part of the string matches the regular expression, which must \
        be a string literal."),
    ("of_member", "`hosts.of_member(name)`: the name of a member's host."),
    ("of_node", "`hosts.of_node(name)`: the name of a node's host."),
    ("quantity", "`quantity(\"10Gi\")`: a Kubernetes quantity as a double in its base unit, such as bytes or cores."),
    ("quantity_bytes", "`quantity_bytes(\"10Gi\")`: the bytes in a Kubernetes quantity, as an integer, rounded up."),
    ("quorum", "`quorum(n)`: the size of a majority of `n` voters."),
    ("replace", "`string.replace(old, new)` or `string.replace(old, new, limit)`: replaces every occurrence of a \
        substring, or the first `limit`."),
    ("round", "`math.round(x)`: the nearest whole number, as a double. A half is rounded away from zero."),
    ("size", "`size(x)` or `x.size()`: the length of a string, list or map."),
    ("split", "`string.split(separator)` or `string.split(separator, limit)`: the list of the parts between the \
        separators. With `limit`, the last part is the rest of the string."),
    ("startsWith", "`string.startsWith(prefix)`: whether the string starts with the prefix."),
    ("string", "`string(x)`: converts a value to a string. A list or a map becomes JSON."),
    ("sub", "`quantity.sub(other)`: the difference of two quantities or numbers, like `-`."),
    ("substring", "`string.substring(start)` or `string.substring(start, end)`: the characters from `start` up to, \
        but not including, `end`."),
    ("trim", "`string.trim()`: the string without leading and trailing white space."),
    ("upperAscii", "`string.upperAscii()`: the string with its ASCII letters in upper case."),
];

/// Every documented variable and field.
pub fn variables() -> Vec<VariableDoc> {
    VARIABLES.iter().flat_map(|variable| describe(variable, "")).collect()
}

#[expect(clippy::wildcard_enum_match_arm, reason = "any other shape adds nothing to the path")]
fn describe(field: &Field, parent: &str) -> Vec<VariableDoc> {
    let path = format!("{parent}{}", field.name);
    let (suffix, item) = match &field.shape {
        Shape::Map(value) => ("[NAME]", *value),
        Shape::Named(value) => (".NAME", *value),
        Shape::List(item @ Shape::Record(_)) => ("[]", *item),
        other => ("", other),
    };
    let Shape::Record(fields) = item else {
        return vec![(path + suffix, Some(item.to_type(&[])), field.about)];
    };
    let prefix = format!("{path}{suffix}.");
    let record_doc = (!field.about.is_empty()).then_some((path, None, field.about));
    record_doc
        .into_iter()
        .chain(flatten(fields).flat_map(|field| describe(field, &prefix)))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::rules::{expr::callable_names, vocabulary::BUILTIN_VARIABLES};

    #[test]
    fn every_variable_is_described() {
        let variables = variables();
        for (path, _, about) in &variables {
            assert!(!about.is_empty(), "{path}");
        }
        for root in BUILTIN_VARIABLES {
            assert!(variables.iter().any(|(path, ..)| path.starts_with(root)), "{root}");
        }
    }

    #[test]
    fn glossary_matches_functions() {
        let told: BTreeSet<&str> = FUNCTIONS.iter().map(|(name, _)| *name).collect();
        assert_eq!(told, callable_names().collect());
    }
}
