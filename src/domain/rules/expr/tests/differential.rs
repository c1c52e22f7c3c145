//! Differential tests against the `cel` crate. Random well-typed expressions over partly absent readings must give the
//! same value in both, or no value in both.

use std::{cell::Cell, collections::BTreeMap};

use proptest::{
    prelude::*,
    test_runner::{Config, RngAlgorithm, TestRng, TestRunner},
};
use serde::Serialize;

use super::{FixedBindings, json_round_trip};
use crate::rules::expr::{EvalError, Expr, Schema, Type, Value};

/// A stack size that is enough for the `cel` crate's deeply recursive parser.
const LARGE_STACK: usize = 256 << 20;
const FIXED_SEED: u64 = 0x9e37_79b9_7f4a_7c15;

/// A fixed seed and the seed of this test run. A failure names its seed.
pub(super) fn seeds() -> [u64; 2] {
    let fresh = crate::test_seed::seed() | 1;
    println!("fresh seed {fresh}");
    [FIXED_SEED, fresh]
}

pub(super) fn on_large_stack(work: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(LARGE_STACK).spawn(work).unwrap();
    thread.join().unwrap();
}

/// A xorshift generator. The seed must not be 0.
pub(super) struct XorshiftRng(pub(super) u64);

impl XorshiftRng {
    pub(super) fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from((self.0 >> 33) % u64::try_from(limit).unwrap()).unwrap()
    }
}

/// The known readings. The schema declares more fields, which are absent.
#[derive(Serialize)]
struct SampleReadings {
    two: i64,
    most: i64,
    yes: bool,
    no: bool,
    text: &'static str,
    numbers: Vec<i64>,
    flags: Vec<BTreeMap<&'static str, bool>>,
    sizes: BTreeMap<&'static str, i64>,
}

fn sample_readings() -> SampleReadings {
    SampleReadings {
        two: 2,
        most: i64::MAX,
        yes: true,
        no: false,
        text: "x",
        numbers: vec![1, 2, 3],
        flags: vec![
            BTreeMap::from([("ready", true)]),
            BTreeMap::new(),
            BTreeMap::from([("ready", false), ("held", true)]),
        ],
        sizes: BTreeMap::from([("x", 7), ("xy", 8)]),
    }
}

fn schema() -> Schema {
    let flag = Type::record([("ready", Type::Bool), ("held", Type::Bool)]);
    let reading = Type::record([
        ("two", Type::Int),
        ("most", Type::Int),
        ("gone", Type::Int),
        ("yes", Type::Bool),
        ("no", Type::Bool),
        ("unread", Type::Bool),
        ("text", Type::Str),
        ("missing", Type::Str),
        ("numbers", Type::list(Type::Int)),
        ("flags", Type::list(flag)),
        ("absent", Type::list(Type::Int)),
        ("sizes", Type::map(Type::Int)),
    ]);
    Schema::default().with("r", reading)
}

type SourceStrategy = BoxedStrategy<String>;

fn one_of(sources: &'static [&'static str]) -> SourceStrategy {
    prop::sample::select(sources).prop_map(String::from).boxed()
}

/// Generators for expressions of each type. They include readings, loops and run-time errors.
struct TypedStrategies {
    bools: SourceStrategy,
    ints: SourceStrategy,
    texts: SourceStrategy,
}

fn leaf_strategies() -> TypedStrategies {
    TypedStrategies {
        bools: one_of(&["true", "false", "r.yes", "r.no", "r.unread", "has(r.gone)", "has(r.two)"]),
        ints: one_of(&[
            "0",
            "1",
            "-3",
            "r.two",
            "r.most",
            "r.gone",
            "r.numbers[1]",
            "r.numbers[7]",
        ]),
        texts: one_of(&["''", "'x'", "'xy'", "r.text", "r.missing"]),
    }
}

fn comparison_operators() -> SourceStrategy {
    one_of(&["==", "!=", "<", "<=", ">", ">="])
}

fn list_expressions() -> SourceStrategy {
    one_of(&["r.numbers", "r.absent", "[]", "[2, 3]", "r.numbers.map(n, n * 2)"])
}

/// Builds generators one level deeper than `below`. Loop variables are named after `level`, because shadowing is not
/// allowed.
fn deeper_strategies(below: &TypedStrategies, level: usize) -> TypedStrategies {
    let (b, i, t) = (&below.bools, &below.ints, &below.texts);
    let arithmetic = one_of(&["+", "-", "*", "/", "%"]);
    let ints = prop_oneof![
        i.clone(),
        (i.clone(), arithmetic, i.clone()).prop_map(|(x, op, y)| format!("({x} {op} {y})")),
        i.clone().prop_map(|x| format!("-({x})")),
        (b.clone(), i.clone(), i.clone()).prop_map(|(c, x, y)| format!("({c} ? {x} : {y})")),
        (list_expressions(), b.clone()).prop_map(move |(list, x)| {
            format!("size({list}.filter(v{level}, v{level} > 1 && {x}))")
        }),
        t.clone().prop_map(|x| format!("size({x})")),
        t.clone().prop_map(|x| format!("r.sizes[{x}]")),
    ];
    let texts = prop_oneof![
        t.clone(),
        (t.clone(), t.clone()).prop_map(|(x, y)| format!("({x} + {y})")),
        (b.clone(), t.clone(), t.clone()).prop_map(|(c, x, y)| format!("({c} ? {x} : {y})")),
        i.clone().prop_map(|x| format!("string({x})")),
    ];
    TypedStrategies {
        bools: deeper_bool_strategy(below, level),
        ints: ints.boxed(),
        texts: texts.boxed(),
    }
}

fn deeper_bool_strategy(below: &TypedStrategies, level: usize) -> SourceStrategy {
    let (b, i, t) = (&below.bools, &below.ints, &below.texts);
    let junctions = one_of(&["&&", "||"]);
    let parts = one_of(&["startsWith", "endsWith", "contains"]);
    let folds = one_of(&["all", "exists", "exists_one"]);
    let items = one_of(&["v.ready", "v.held", "!v.ready", "v.ready || v.held", "has(v.ready)"]);
    let items = items.prop_map(move |item| item.replace("v.", &format!("v{level}.")));
    prop_oneof![
        b.clone(),
        b.clone().prop_map(|x| format!("!({x})")),
        (b.clone(), junctions, b.clone()).prop_map(|(x, op, y)| format!("({x} {op} {y})")),
        (b.clone(), b.clone(), b.clone()).prop_map(|(c, x, y)| format!("({c} ? {x} : {y})")),
        (i.clone(), comparison_operators(), i.clone())
            .prop_map(|(x, op, y)| format!("({x} {op} {y})")),
        (t.clone(), comparison_operators(), t.clone())
            .prop_map(|(x, op, y)| format!("({x} {op} {y})")),
        (t.clone(), parts, t.clone()).prop_map(|(x, method, y)| format!("({x}).{method}({y})")),
        (i.clone(), list_expressions()).prop_map(|(x, list)| format!("({x} in {list})")),
        t.clone().prop_map(|x| format!("({x} in r.sizes)")),
        (folds.clone(), items, b.clone()).prop_map(move |(fold, item, x)| {
            format!("r.flags.{fold}(v{level}, ({item}) || {x})")
        }),
        (folds, list_expressions(), comparison_operators(), i.clone()).prop_map(
            move |(fold, list, op, x)| { format!("{list}.{fold}(v{level}, v{level} {op} {x})") }
        ),
    ]
    .boxed()
}

fn arbitrary_expressions(depth: usize) -> SourceStrategy {
    let typed = (0..depth).fold(leaf_strategies(), |below, level| deeper_strategies(&below, level));
    prop_oneof![4 => typed.bools, 1 => typed.ints, 1 => typed.texts].boxed()
}

/// Evaluates `source` with the `cel` crate. Returns `None` on an evaluation error.
fn eval_with_cel(source: &str, context: &cel::Context) -> Option<String> {
    let program = cel::Program::compile(source).unwrap();
    let value = program.execute(context).ok()?;
    if let cel::Value::String(text) = value {
        return Some(text.to_string());
    }
    let is_compared = matches!(value, cel::Value::Bool(_) | cel::Value::Int(_));
    assert!(is_compared, "{source}: {value:?}");
    Some(value.json().unwrap().to_string())
}

/// Compiles a generated expression. Returns `None` if it exceeds a length or nesting limit.
fn compile_within_limits(source: &str) -> Option<Expr> {
    let problems = match Expr::compile(source, &schema()) {
        Ok(expr) => return Some(json_round_trip(&expr)),
        Err(problems) => problems,
    };
    let bounds = ["more than 2 nested loops", "the expression is longer than", "nested deeper"];
    for problem in problems {
        let is_bound = bounds.iter().any(|bound| problem.message.starts_with(bound));
        assert!(is_bound, "{source}: {problem}");
    }
    None
}

/// Evaluates with quorate's evaluator. Returns `None` for an unknown or an error.
fn eval_with_quorate(expr: &Expr, bindings: &FixedBindings) -> Option<String> {
    match expr.eval(bindings) {
        Ok(value) => value.to_text(),
        Err(EvalError::Unknown { .. } | EvalError::Error { .. } | EvalError::Reply { .. }) => None,
        Err(EvalError::CostLimitExceeded) => panic!("{expr:?}: spent"),
    }
}

#[test]
fn evaluation_matches_cel_crate() {
    on_large_stack(|| {
        let mut context = cel::Context::default();
        context.add_variable("r", sample_readings()).unwrap();
        let read = Value::from_json(&serde_json::to_value(sample_readings()).unwrap()).unwrap();
        let bindings = FixedBindings(BTreeMap::from([("r".into(), read)]));
        let strategy = arbitrary_expressions(4);
        for seed in seeds() {
            let bytes: Vec<u8> = seed.to_le_bytes().repeat(4);
            let config = Config { cases: 400, failure_persistence: None, ..Config::default() };
            let random = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
            let with_value = Cell::new(0);
            let result = TestRunner::new_with_rng(config, random).run(&strategy, |source| {
                let Some(expr) = compile_within_limits(&source) else {
                    return Err(TestCaseError::reject("larger than an expression may be"));
                };
                let ours = eval_with_quorate(&expr, &bindings);
                with_value.set(with_value.get() + usize::from(ours.is_some()));
                prop_assert_eq!(&ours, &eval_with_cel(&source, &context), "{}", source);
                Ok(())
            });
            assert!(result.is_ok(), "seed {seed}: {}", result.unwrap_err());
            assert!(with_value.get() > 100, "seed {seed}: only {} had a value", with_value.get());
        }
    });
}
