//! A kind of file as a JSON Schema. Draft 07: the newest that all editors read.

use serde_json::{Map, Value as Json, json};

use super::keys::described;
use quorate_domain::rules::form::{Form, Grammar, Key, Need};

const DURATION: &str = "^([0-9]+(ms|s|m|h|d|w))+$";
const SIZE: &str = "^[0-9]+(KiB|MiB|GiB)$";
/// What is shorter stands on one line: a schema is read in diffs.
const LINE_MAX: usize = 200;

/// The schema, as the text of a file.
pub fn schema(grammar: &Grammar) -> String {
    let mut root = of(&grammar.root);
    root["$schema"] = json!("http://json-schema.org/draft-07/schema#");
    root["$comment"] = json!("Made by `quorate schema`. `quorate check` finds more than this can.");
    root["title"] = json!(format!("quorate: {}", grammar.title));
    if !grammar.parts.is_empty() {
        root["definitions"] = grammar.parts.iter().map(|(name, form)| (*name, of(form))).collect();
    }
    format!("{}\n", written(&root, ""))
}

fn of(form: &Form) -> Json {
    let text = |pattern: &str| json!({"type": "string", "pattern": pattern});
    match form {
        Form::Anything => json!({}),
        Form::Nothing => json!({"type": "null"}),
        Form::Bool => json!({"type": "boolean"}),
        Form::Text(_, pattern) => pattern.map_or_else(|| json!({"type": "string"}), text),
        Form::Condition => json!({"type": ["string", "boolean"]}),
        Form::Words(words) => json!({"enum": words}),
        Form::Int(bounds) => with(
            json!({"type": "integer"}),
            [
                ("minimum", Some(*bounds.start()).filter(|low| *low > i64::MIN)),
                ("maximum", Some(*bounds.end()).filter(|high| *high < i64::MAX)),
            ],
        ),
        Form::Number(bounds) => {
            json!({"type": "number", "minimum": bounds.start(), "maximum": bounds.end()})
        }
        Form::Duration(_) => text(DURATION),
        Form::Size(_) => text(SIZE),
        Form::List(item, count) => with(
            json!({"type": "array", "items": of(item)}),
            [
                ("minItems", Some(*count.start()).filter(|low| *low > 0)),
                ("maxItems", Some(*count.end()).filter(|high| *high < usize::MAX)),
            ],
        ),
        Form::Map(names, value) => with(
            json!({"type": "object", "additionalProperties": of(value)}),
            [("propertyNames", names.map(text))],
        ),
        Form::Keys(keys) => object(keys),
        Form::Either(forms) => json!({"anyOf": forms.iter().map(of).collect::<Json>()}),
        // what stands beside a bare `$ref` does not count in this draft
        Form::Part(name) => json!({"allOf": [{"$ref": format!("#/definitions/{name}")}]}),
    }
}

fn object(keys: &[Key]) -> Json {
    let property = |key: &Key| {
        let told = [("description", Some(json!(described(key)))), ("default", key.default.clone())];
        (key.name.to_owned(), with(of(&key.form), told))
    };
    let properties: Map<String, Json> = keys.iter().map(property).collect();
    let named = |need| keys.iter().filter(move |key| key.need == need).map(|key| key.name);
    let required: Vec<Json> = named(Need::Required).map(Json::from).collect();
    let one_of: Vec<Json> = named(Need::OneOf).map(|name| json!({"required": [name]})).collect();
    with(
        json!({"type": "object", "properties": properties, "additionalProperties": false}),
        [("required", required), ("oneOf", one_of)]
            .map(|(name, all)| (name, Some(all).filter(|all| !all.is_empty()))),
    )
}

/// The schema with those keywords that have a value.
fn with<T: Into<Json>, const N: usize>(mut schema: Json, more: [(&str, Option<T>); N]) -> Json {
    for (name, value) in more {
        if let Some(value) = value {
            schema[name] = value.into();
        }
    }
    schema
}

fn written(value: &Json, indent: &str) -> String {
    let (line, inner) = (value.to_string(), format!("{indent}  "));
    let (open, items, close): (_, Vec<String>, _) = match value {
        Json::Object(pairs) if line.len() > LINE_MAX => {
            let pair = |(name, value)| format!("{}: {}", json!(name), written(value, &inner));
            ('{', pairs.iter().map(pair).collect(), '}')
        }
        Json::Array(items) if line.len() > LINE_MAX => {
            ('[', items.iter().map(|item| written(item, &inner)).collect(), ']')
        }
        _ => return line,
    };
    format!("{open}\n{inner}{}\n{indent}{close}", items.join(&format!(",\n{inner}")))
}
