//! Checks that the grammar tables, from which schemas are generated, agree with the parsers.
//!
//! For each position in a table, the test builds a document with an invalid value there. The parser's diagnostic
//! reveals the keys, values or bounds that it accepts.

use std::{collections::BTreeSet, path::Path};

use quorate::{
    config,
    domain::{
        base::time::format_duration,
        rules::{
            self,
            diagnostic::Diagnostic,
            form::{FileSchema, KeyRequirement, KeySchema, ValueSchema, format_size},
            playbook, response, scenario,
        },
    },
    targets::dispatch::catalogue::catalogue,
};
use serde_json::{Value, json};

/// A word that resembles no valid one, so the parser lists every choice instead of suggesting one.
const UNKNOWN_WORD: &str = "zzzzzzzz";

type DiagnosticsParser<'r> = &'r dyn Fn(&str) -> Vec<Diagnostic>;

fn rule_diagnostics(text: &str) -> Vec<Diagnostic> {
    rules::load(&[("a.yaml".to_owned(), text.to_owned())], &catalogue()).1
}

#[test]
fn response_grammar_matches_parser() {
    assert_grammar_matches_parser(&response::parse::grammar::grammar(), &rule_diagnostics);
}

#[test]
fn playbook_grammar_matches_parser() {
    assert_grammar_matches_parser(
        &playbook::parse::grammar::playbook_file_schema(&catalogue()),
        &rule_diagnostics,
    );
}

#[test]
fn scenario_grammar_matches_parser() {
    assert_grammar_matches_parser(&scenario::grammar::grammar(), &rule_diagnostics);
}

#[test]
fn config_grammar_matches_parser() {
    assert_grammar_matches_parser(&config::grammar(), &|text| {
        config::load("a", text, Path::new("/nowhere")).found
    });
}

#[test]
fn grammar_drift_is_detected() {
    let changed = |change: &dyn Fn(&mut Vec<KeySchema>)| {
        let mut grammar = response::parse::grammar::grammar();
        let ValueSchema::Keys(head) = &mut grammar.root else { panic!("a document is a map") };
        let ValueSchema::Keys(spec) = &mut head[3].form else { panic!("so is its spec") };
        change(spec);
        grammar_parser_differences(&grammar, &rule_diagnostics).len()
    };
    let at = |spec: &[KeySchema], name| spec.iter().position(|key| key.name == name).unwrap();
    let set = |name, form: ValueSchema| {
        move |spec: &mut Vec<KeySchema>| {
            let at = at(spec, name);
            spec[at].form = form.clone();
        }
    };
    assert_eq!(changed(&|spec| spec.retain(|key| key.name != "memory")), 1);
    assert_eq!(
        changed(&|spec| spec.push(rules::form::optional_key("more", ValueSchema::Bool, "More."))),
        1
    );
    assert_eq!(
        changed(&|spec| spec.iter_mut().for_each(|key| key.requirement = KeyRequirement::Required)),
        14
    );
    assert_eq!(changed(&set("about", ValueSchema::one_of_strings(&["etcd"]))), 1);
    let second = std::time::Duration::from_secs(1);
    assert_eq!(changed(&set("memory", ValueSchema::Duration(second..=second))), 1);
}

#[track_caller]
fn assert_grammar_matches_parser(grammar: &FileSchema, read: DiagnosticsParser<'_>) {
    let found = grammar_parser_differences(grammar, read);
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

fn grammar_parser_differences(grammar: &FileSchema, read: DiagnosticsParser<'_>) -> Vec<String> {
    let mut walk = GrammarDriftChecker { grammar, read, seen: BTreeSet::new(), found: Vec::new() };
    walk.visit(&grammar.root, &Value::Null, "");
    let unreached = grammar.parts.iter().filter(|(name, _)| !walk.seen.contains(name));
    let unreached: Vec<_> = unreached.map(|(name, _)| format!("nothing holds a {name}")).collect();
    [walk.found, unreached].concat()
}

struct GrammarDriftChecker<'w> {
    grammar: &'w FileSchema,
    read: DiagnosticsParser<'w>,
    seen: BTreeSet<&'static str>,
    found: Vec<String>,
}

fn with_value_at(document: &Value, at: &str, value: Value) -> Value {
    let mut document = document.clone();
    *document.pointer_mut(at).unwrap() = value;
    document
}

impl<'w> GrammarDriftChecker<'w> {
    /// Whether `name` is an action's key, or a path below one.
    fn is_action(&self, name: &str) -> bool {
        self.grammar.title == "Playbook" && name.split('/').any(|key| catalogue().contains_key(key))
    }

    fn named_form(&self, name: &str) -> &'w ValueSchema {
        &self.grammar.parts.iter().find(|(known, _)| *known == name).unwrap().1
    }

    /// A sample value with all keys that can appear together. It need not be valid, because parsers continue after an
    /// error.
    fn sample_value(&self, form: &ValueSchema) -> Value {
        match form {
            ValueSchema::Anything | ValueSchema::Text(..) => json!("a"),
            ValueSchema::Nothing => Value::Null,
            ValueSchema::Bool | ValueSchema::Condition => json!(true),
            ValueSchema::Words(words) => json!(words[0]),
            ValueSchema::Int(_) => json!(2),
            ValueSchema::Number(bounds) => json!(bounds.end()),
            ValueSchema::Duration(bounds) => json!(format_duration(*bounds.end())),
            ValueSchema::Size(_) => json!("1MiB"),
            ValueSchema::List(item, _) => json!([self.sample_value(item)]),
            ValueSchema::Map(_, value) => json!({"a": self.sample_value(value)}),
            ValueSchema::Keys(keys) => self
                .sample_map(keys, keys.iter().find(|key| key.requirement == KeyRequirement::OneOf)),
            ValueSchema::Either(forms) => self.sample_value(&forms[0]),
            ValueSchema::Part(name) => self.sample_value(self.named_form(name)),
        }
    }

    fn sample_map(&self, keys: &[KeySchema], chosen: Option<&KeySchema>) -> Value {
        let is_in = |key: &&KeySchema| {
            key.requirement != KeyRequirement::OneOf || Some(key.name) == chosen.map(|it| it.name)
        };
        keys.iter().filter(is_in).map(|key| (key.name, self.sample_value(&key.form))).collect()
    }

    fn visit(&mut self, form: &'w ValueSchema, document: &Value, at: &str) {
        let own = with_value_at(document, at, self.sample_value(form));
        match form {
            ValueSchema::Keys(keys) => self.check_keys(keys, &own, at),
            ValueSchema::List(item, _) => self.visit(item, &own, &format!("{at}/0")),
            ValueSchema::Map(_, value) => self.visit(value, &own, &format!("{at}/a")),
            ValueSchema::Either(forms) => {
                for form in forms {
                    self.visit(form, document, at);
                }
            }
            ValueSchema::Part(name) if self.seen.insert(name) => {
                self.visit(self.named_form(name), document, at);
            }
            // Skip action arguments. Their schema and their parser both come from the catalogue of actions, so the two
            // cannot disagree.
            _ if self.is_action(at) => {}
            ValueSchema::Words(words) => self.check_allowed_words(words, &own, at),
            ValueSchema::Int(bounds) if *bounds.start() > i64::MIN => {
                self.check_bounds(&own, at, json!(-1), bounds.start(), bounds.end());
            }
            ValueSchema::Number(bounds) => {
                self.check_bounds(&own, at, json!(i64::MIN / 2), bounds.start(), bounds.end());
            }
            ValueSchema::Duration(bounds) => {
                let [low, high] = [*bounds.start(), *bounds.end()].map(format_duration);
                self.check_bounds(&own, at, json!("9999w"), low, high);
            }
            ValueSchema::Size(bounds) => {
                let [low, high] = [*bounds.start(), *bounds.end()].map(format_size);
                self.check_bounds(&own, at, json!("0KiB"), low, high);
            }
            _ => {}
        }
    }

    fn parser_diagnostics(&self, document: &Value) -> Vec<Diagnostic> {
        (self.read)(&document.to_string())
    }

    /// The choices that the parser lists when it rejects `UNKNOWN_WORD`, or `None` if it gives no help for that word.
    fn choices_listed_by_parser(&self, document: &Value) -> Option<BTreeSet<String>> {
        let text = document.to_string();
        let found = (self.read)(&text);
        let told =
            found.iter().find(|one| text[one.span.clone()].trim_matches('"') == UNKNOWN_WORD)?;
        let listed = told.help.as_ref()?.strip_prefix("expected one of: ");
        Some(listed.iter().flat_map(|all| all.split(", ")).map(str::to_owned).collect())
    }

    fn check_keys(&mut self, keys: &'w [KeySchema], own: &Value, at: &str) {
        let with = |name: &str| {
            let mut document = own.clone();
            document.pointer_mut(at).unwrap()[name] = json!("a");
            document
        };
        let is_refused = |name: &String| {
            let told = format!("`{name}` is not supported yet");
            self.parser_diagnostics(&with(name)).iter().any(|one| one.message == told)
        };
        // The parser does not list action names. They are tried one by one below.
        let table = keys.iter().filter(|key| !self.is_action(key.name));
        let table: BTreeSet<String> = table.map(|key| key.name.to_owned()).collect();
        let known = self.choices_listed_by_parser(&with(UNKNOWN_WORD)).map(|mut known| {
            known.retain(|name| table.contains(name) || !is_refused(name));
            known
        });
        if known.as_ref() != Some(&table) {
            self.found.push(format!("{at}: the table has {table:?}, the reader {known:?}"));
        }
        for key in keys {
            if !key.about.ends_with('.') {
                self.found.push(format!("{at}/{}: no sentence says what it means", key.name));
            }
            if key.requirement == KeyRequirement::Required {
                self.check_required_key(key, own, at);
            }
            let chosen = (key.requirement == KeyRequirement::OneOf)
                .then(|| with_value_at(own, at, self.sample_map(keys, Some(key))));
            self.visit(&key.form, chosen.as_ref().unwrap_or(own), &format!("{at}/{}", key.name));
        }
    }

    fn check_required_key(&mut self, key: &KeySchema, own: &Value, at: &str) {
        let mut without = own.clone();
        let map = without.pointer_mut(at).and_then(Value::as_object_mut).unwrap();
        map.remove(key.name);
        let is_empty = map.is_empty();
        let missed = |document: &Value| {
            let is_missed = |one: &&Diagnostic| {
                // In "the `pod` transport needs …", `pod` is not the missing key, so that message does not count.
                let is_named = one.message.contains(&format!("`{}`", key.name))
                    && !one.message.contains(&format!("`{}` transport needs", key.name));
                // Some maps are recognized by their only key. Without that key, the parser reports a wrong type (Q103)
                // instead of a missing key.
                (is_named && ["Q102", "Q204"].contains(&one.id)) || (is_empty && one.id == "Q103")
            };
            self.parser_diagnostics(document).iter().filter(is_missed).count()
        };
        if missed(&without) <= missed(own) {
            self.found.push(format!("{at}: the reader does without `{}`", key.name));
        }
    }

    fn check_allowed_words(&mut self, words: &[&str], own: &Value, at: &str) {
        let table: BTreeSet<String> = words.iter().map(|word| (*word).to_owned()).collect();
        let known = self.choices_listed_by_parser(&with_value_at(own, at, json!(UNKNOWN_WORD)));
        // Skip `apiVersion` and `kind`, which all kinds of document share. For `args` the parser may list only some of
        // the table's values, because they depend on the service.
        let is_own = !["/apiVersion", "/kind"].contains(&at);
        let fits = |known: &BTreeSet<_>| {
            *known == table || (at.ends_with("/args") && known.is_subset(&table))
        };
        if is_own && !known.as_ref().is_some_and(fits) {
            self.found.push(format!("{at}: the table has {table:?}, the reader {known:?}"));
        }
    }

    fn check_bounds<T: std::fmt::Display>(
        &mut self,
        own: &Value,
        at: &str,
        beyond: Value,
        low: T,
        high: T,
    ) {
        let told = format!(" is not between {low} and {high}");
        let count = |document: &Value| {
            self.parser_diagnostics(document)
                .iter()
                .filter(|one| one.message.ends_with(&told))
                .count()
        };
        if count(&with_value_at(own, at, beyond)) <= count(own) {
            self.found.push(format!("{at}: the reader's bounds are not {low} and {high}"));
        }
    }
}
