//! Describes the keys of a file format, for its reference page and its JSON Schema.

use quorate_domain::{
    base::time::format_duration,
    rules::form::{FileSchema, KeyRequirement, KeySchema, ValueSchema, format_size},
};

/// Describes a key: its meaning, its type, whether it is required, and its default.
pub fn describe_key(key: &KeySchema) -> String {
    let need = match key.requirement {
        KeyRequirement::Optional => None,
        KeyRequirement::Required => Some("required"),
        KeyRequirement::OneOf => Some("exactly one of the alternative keys is required"),
    };
    let default = key.default.as_ref().map(|value| match value.as_str() {
        Some(text) => format!("default `{text}`"),
        None => format!("default `{value}`"),
    });
    let is_plain =
        matches!(key.form, ValueSchema::Keys(_) | ValueSchema::Anything) || is_action(key.name);
    let facts = [(!is_plain).then(|| describe_type(&key.form)), need.map(str::to_owned), default];
    let facts: Vec<String> = facts.into_iter().flatten().collect();
    if facts.is_empty() || is_action(key.name) {
        return key.about.to_owned();
    }
    format!("{} ({})", key.about, facts.join("; "))
}

/// Whether a key names an action, such as `etcd.restore`. Actions are documented from the catalogue instead.
fn is_action(name: &str) -> bool {
    name.contains('.')
}

/// Describes a value's type in English, with its unit and bounds.
fn describe_type(form: &ValueSchema) -> String {
    match form {
        ValueSchema::Anything => "any value".into(),
        ValueSchema::Nothing => "no value".into(),
        ValueSchema::Bool => "`true` or `false`".into(),
        ValueSchema::Text(noun, _) => (*noun).into(),
        ValueSchema::Condition => "a condition".into(),
        ValueSchema::Words(words) => format!("`{}`", words.join("`, `")),
        ValueSchema::Int(bounds) => match (*bounds.start(), *bounds.end()) {
            (i64::MIN, i64::MAX) => "an integer".into(),
            (low, i64::MAX) => format!("an integer, {low} or more"),
            (low, high) => format!("an integer, {low} to {high}"),
        },
        ValueSchema::Number(bounds) => format!("a number, {} to {}", bounds.start(), bounds.end()),
        ValueSchema::Duration(bounds) => {
            let [low, high] = [*bounds.start(), *bounds.end()].map(format_duration);
            format!("a duration, {low} to {high}")
        }
        ValueSchema::Size(bounds) => {
            format!("a size, {} to {}", format_size(*bounds.start()), format_size(*bounds.end()))
        }
        ValueSchema::List(item, count) if *count.end() < usize::MAX => {
            format!(
                "a list of {} to {} items where each item is {}",
                count.start(),
                count.end(),
                describe_type(item)
            )
        }
        ValueSchema::List(item, _) => format!("a list where each item is {}", describe_type(item)),
        ValueSchema::Map(_, value) => format!("a map where each value is {}", describe_type(value)),
        ValueSchema::Keys(_) => "a map".into(),
        ValueSchema::Either(forms) => {
            forms.iter().map(describe_type).collect::<Vec<_>>().join(", or ")
        }
        ValueSchema::Part(name) => format!("of type `{name}`"),
    }
}

/// A key's path, such as `ladder[].with`, and its description.
pub type KeyDoc = (String, String);

/// All keys except actions, by section. The top-level keys come first, under an empty section name.
pub fn key_docs_by_section(grammar: &FileSchema) -> Vec<(&'static str, Vec<KeyDoc>)> {
    let parts = grammar.parts.iter().filter(|(name, _)| !is_action(name));
    let all = [("", &grammar.root)].into_iter().chain(parts.map(|(name, form)| (*name, form)));
    let listed = all.map(|(name, form)| {
        let mut entries = Vec::new();
        collect_key_docs(name, form, &mut entries);
        (name, entries)
    });
    listed.collect()
}

fn collect_key_docs(path: &str, form: &ValueSchema, entries: &mut Vec<KeyDoc>) {
    match form {
        ValueSchema::Keys(keys) => {
            for key in keys.iter().filter(|key| !is_action(key.name)) {
                let path = format!("{path}{}{}", if path.is_empty() { "" } else { "." }, key.name);
                entries.push((path.clone(), describe_key(key)));
                collect_key_docs(&path, &key.form, entries);
            }
        }
        ValueSchema::List(item, _) => collect_key_docs(&format!("{path}[]"), item, entries),
        ValueSchema::Map(_, value) => collect_key_docs(&format!("{path}.NAME"), value, entries),
        ValueSchema::Either(forms) => {
            for form in forms {
                collect_key_docs(path, form, entries);
            }
        }
        _ => {}
    }
}
