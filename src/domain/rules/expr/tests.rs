//! Tests of the expression language, and their shared schema and bindings.
//!
//! In these bindings, `m2` has no readings, `n2` lacks `free` and `since`, and the verdict is unknown. `a.b`, `api`,
//! `steps` and `hosts.h2` are absent.

mod differential;
mod drafts;
mod grammar;
mod hostile;
mod numbers;
mod problems;
mod replies;
mod semantics;
mod storing;
mod strings;
mod templates;
mod values;

use std::{collections::BTreeMap, sync::Arc};

use serde_json::json;

use super::{CompileProblem, EvalError, Expr, HostLookup, Schema, Type, Value, Variables};

/// The possible values of `etcd.verdict` in these tests.
const VERDICTS: &[&str] = &["healthy", "degraded", "lost", "unknown"];
const API_VERDICTS: &[&str] = &["up", "down", "unknown"];
const DATA_STATES: &[&str] = &["present", "empty", "missing"];

fn schema() -> Schema {
    let member = Type::record([
        ("name", Type::Str),
        ("alive", Type::Bool),
        ("data", Type::Word(DATA_STATES)),
        ("revision", Type::Int),
    ]);
    let node = Type::record([
        ("ready", Type::Bool),
        ("since", Type::Time),
        ("zone", Type::Str),
        ("free", Type::Int),
    ]);
    let etcd = Type::record([
        ("verdict", Type::Word(VERDICTS)),
        ("voters", Type::Int),
        ("members", Type::list(member)),
        ("survivor", Type::Str),
    ]);
    let flags = || Type::list(Type::record([("ready", Type::Bool)]));
    let cluster = Type::record([("name", Type::Str), ("labels", Type::map(Type::Str))]);
    Schema::default()
        .with("a", Type::map(Type::Any))
        .with("t", Type::Bool)
        .with("f", Type::Bool)
        .with("etcd", etcd)
        .with("nodes", Type::map(node))
        .with("params", Type::Any)
        .with("steps", Type::Any)
        .with("hosts", Type::map(Type::record([("reachable", Type::Bool)])))
        .with("open", flags())
        .with("one_false", flags())
        .with("none_true", flags())
        .with("cluster", cluster)
        .with("ledger", Type::record([("attempts", Type::Int), ("unhealthy_for", Type::Duration)]))
        .with("api", Type::record([("verdict", Type::Word(API_VERDICTS))]))
}

/// Bindings with fixed readings.
#[derive(Clone)]
struct FixedBindings(BTreeMap<String, Value>);

impl Variables for FixedBindings {
    fn root(&self, name: &str) -> Option<Value> {
        self.0.get(name).cloned()
    }

    fn host_of(&self, _kind: HostLookup, name: &str) -> Option<Value> {
        (name == "n1").then(|| Value::str("h1"))
    }

    fn now(&self) -> i64 {
        1_000_000
    }
}

fn bindings() -> FixedBindings {
    let readings = json!({
        "a": {}, "t": true, "f": false,
        "etcd": {"voters": 3, "members": [{"name": "m1", "alive": true}, {"name": "m2"}]},
        "params": {"node": "nX", "ok": "n1", "n": 3},
        "open": [{"ready": true}, {}, {"ready": true}],
        "one_false": [{"ready": true}, {}, {"ready": false}],
        "none_true": [{"ready": false}, {}, {"ready": false}],
        "hosts": {"h1": {"reachable": true}},
        "cluster": {"name": "c1", "labels": {}},
    });
    let readings = readings.as_object().unwrap();
    let mut bindings: BTreeMap<String, Value> = readings
        .iter()
        .map(|(name, json)| (name.clone(), Value::from_json(json).unwrap()))
        .collect();
    let first = Value::map([
        ("ready", Value::Bool(true)),
        ("free", Value::Int(10)),
        ("since", Value::Time(400_000)),
    ]);
    let second = Value::map([("ready", Value::Bool(false))]);
    bindings.insert("nodes".into(), Value::map([("n1", first), ("n2", second)]));
    let ledger = Value::map([("unhealthy_for", Value::Duration(400_000))]);
    bindings.insert("ledger".into(), ledger);
    FixedBindings(bindings)
}

/// Compiles and evaluates an expression. Returns its value as JSON, `? the missing reading`, `! an error`, `spent` if
/// it exceeded the cost limit, or `check: the first problem` if it does not compile.
fn eval_to_text(source: &str) -> String {
    match Expr::compile(source, &schema()) {
        Ok(expr) => format_outcome(json_round_trip(&expr).eval(&bindings())),
        Err(problems) => format!("check: {}", problems[0].message),
    }
}

/// Round-trips a compiled value through JSON, as a stored plan does, and checks that it is unchanged. The tests
/// evaluate this copy.
#[track_caller]
fn json_round_trip<T>(compiled: &T) -> T
where
    T: serde::Serialize + serde::de::DeserializeOwned + PartialEq + std::fmt::Debug,
{
    let text = serde_json::to_string(compiled).unwrap();
    let back: T = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
    assert_eq!(&back, compiled);
    assert_eq!(serde_json::to_string(&back).unwrap(), text);
    back
}

fn format_outcome(result: Result<Value, EvalError>) -> String {
    match result {
        Ok(value) => value.to_json().to_string(),
        Err(EvalError::Unknown { path, .. }) => format!("? {path}"),
        Err(EvalError::Error { message, .. }) => format!("! {message}"),
        Err(EvalError::Reply { message, .. }) => format!("reply: {message}"),
        Err(EvalError::CostLimitExceeded) => "spent".into(),
    }
}

/// Evaluates a table of sources and expected outcomes, and reports every mismatch.
#[track_caller]
fn check_cases(cases: &[(&str, &str)]) {
    let wrong: Vec<String> = cases
        .iter()
        .map(|(source, wanted)| (source, wanted, eval_to_text(source)))
        .filter(|(_, wanted, got)| **wanted != got)
        .map(|(source, wanted, got)| format!("{source}\n  wanted {wanted}\n  got    {got}"))
        .collect();
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// Bindings with 5,000 nodes, the size of a large cluster.
fn large_cluster_bindings() -> FixedBindings {
    let mut bindings = bindings();
    let node = Value::map([("ready", Value::Bool(true)), ("free", Value::Int(1))]);
    let nodes = (0..5000).map(|n| (format!("node-{n:05}"), node.clone()));
    bindings.0.insert("nodes".into(), Value::map(nodes));
    bindings
}

#[test]
fn expr_exposes_type_source_and_truth() {
    let expr = Expr::compile("etcd.voters > 2", &schema()).unwrap();
    assert_eq!((expr.ty(), expr.source()), (&Type::Bool, "etcd.voters > 2"));
    assert_eq!(expr.eval_bool(&bindings()), Ok(true));
    assert_eq!(format!("{:?}", expr.clone()), "Expr(\"etcd.voters > 2\": bool)");

    let not_bool = Expr::compile_bool("etcd.voters", &schema()).unwrap_err();
    assert_eq!(not_bool[0], CompileProblem::new(0..11, "expected a condition (bool), found int"));
    let dynamic = Expr::compile_bool("params.n", &schema()).unwrap();
    let stop = EvalError::error(&(0..8), "expected bool, found int");
    assert_eq!(dynamic.eval_bool(&bindings()), Err(stop));
}

#[test]
fn expr_is_send_and_sync() {
    fn assert_send_sync_clone<T: Send + Sync + Clone>(_: &T) {}
    assert_send_sync_clone(&Expr::compile("t", &schema()).unwrap());
    assert_send_sync_clone(&Arc::new(Value::Null));
}
