//! Compiles the input as an expression and as a template, then stores and evaluates it.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use quorate_domain::rules::{
    expr::{
        CompileProblem, Expr, HostLookup, Schema, Template, Type, Value, Variables, callable_names,
        named_in_expression, named_in_template,
    },
    vocabulary::{playbook_schema, response_schema},
};
use quorate_fuzz::{rule_strings, write_seeds};

const NOW_MILLIS: i64 = 1_795_000_000_000;

/// The variables of responses and playbooks, and some loop variables of the shipped rules.
static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let mut schema = response_schema(["down"], ["node"]);
    schema.bindings.extend(playbook_schema(Type::Any).bindings);
    schema.with("steps", Type::Any).with("self", Type::Any).with("member", Type::Str)
});

static VALUES: LazyLock<Value> = LazyLock::new(|| {
    Value::map(SCHEMA.bindings.iter().map(|(name, ty)| (name.clone(), sample_value(ty))))
});

fn sample_value(ty: &Type) -> Value {
    match ty {
        Type::Any => Value::from_json_with_nulls(&serde_json::json!({
            "member": "m1", "members": ["m1", "m2"], "n": i64::MIN, "x": 0.5, "ok": true,
            "json": {"a": [null, {"b": "é"}]}, "json_error": "",
        })),
        Type::Null => Value::Null,
        Type::Bool => Value::Bool(true),
        Type::Int => Value::Int(3),
        Type::Double => Value::Double(1.5),
        Type::Str => Value::str("m1"),
        Type::Word(words) => Value::str(words[0]),
        Type::Duration => Value::Duration(90_000),
        Type::Time => Value::Time(NOW_MILLIS - 90_000),
        Type::List(item) => Value::list(vec![sample_value(item); 3]),
        Type::Map(entry) => Value::map(["m1", "m2", "é"].map(|key| (key, sample_value(entry)))),
        Type::Record(fields) => {
            Value::map(fields.iter().map(|(name, field)| (name.clone(), sample_value(field))))
        }
    }
}

struct SampleVariables;

impl Variables for SampleVariables {
    fn root(&self, name: &str) -> Option<Value> {
        VALUES.get(name).cloned()
    }

    fn host_of(&self, _: HostLookup, name: &str) -> Option<Value> {
        (name == "m1").then(|| Value::str("m1"))
    }

    fn now(&self) -> i64 {
        NOW_MILLIS
    }
}

fn seeds() -> Vec<String> {
    // The shipped rules do not call every function.
    let calls = callable_names().flat_map(|name| {
        [
            format!("{name}(params.n)"),
            format!("{name}('90s')"),
            format!("'aé'.{name}()"),
            format!("'aé'.{name}(1)"),
            format!("'aé'.{name}('é')"),
            format!("'aé'.{name}('a', 'b')"),
            format!("etcd.voters.{name}(m, m == 'm1')"),
        ]
    });
    rule_strings().into_iter().chain(calls).collect()
}

fn check_spans(source: &str, problems: &[CompileProblem]) {
    assert!(!problems.is_empty());
    for problem in problems {
        assert!(source.get(problem.span.clone()).is_some(), "{problem:?}");
    }
}

fn check_expression(source: &str) {
    named_in_expression(source);
    let expr = match Expr::compile(source, &SCHEMA) {
        Ok(expr) => expr,
        Err(problems) => return check_spans(source, &problems),
    };
    let stored: Expr = serde_json::from_str(&serde_json::to_string(&expr).unwrap()).unwrap();
    assert_eq!(stored, expr);
    // A plan displays the result and the readings.
    let trace = stored.trace(&SampleVariables, &|path| path.starts_with("steps"));
    let readings = trace.readings.into_iter().filter_map(|(_, value)| value);
    for value in readings.chain(stored.eval(&SampleVariables).ok()) {
        value.to_json();
    }
}

fn check_template(source: &str) {
    named_in_template(source);
    let template = match Template::compile(source, &SCHEMA) {
        Ok(template) => template,
        Err(problems) => return check_spans(source, &problems),
    };
    let stored: Template =
        serde_json::from_str(&serde_json::to_string(&template).unwrap()).unwrap();
    assert_eq!(stored, template);
    if let Ok(value) = stored.fill(&SampleVariables) {
        value.to_json();
    }
}

fuzz_target!(init: write_seeds(seeds), |data: &[u8]| {
    let source = String::from_utf8_lossy(data);
    check_expression(&source);
    check_template(&source);
});
