//! Parses the `concurrency` of a response or an override.

use super::guards::CountOrPercentage;
use crate::rules::{
    codes,
    form::ValueSchema,
    keys::{
        Keys as _,
        forms::{Either, Form as _, Parsed, parsed},
        keys,
    },
    response::{Concurrency, NodeLimit},
    yaml::{Node, YamlValue, read::DiagnosticSink},
};

/// The most runs of one response that may work at once.
const RUNS_MAX: u32 = 500;
const LIMIT: CountOrPercentage = CountOrPercentage(1..=RUNS_MAX, "a percentage, such as 10%");

/// A count, a percentage or `{limit, min, max}`.
pub(in crate::rules) const CONCURRENCY: Parsed<Concurrency, fn() -> ValueSchema> =
    parsed(|| Either(LIMIT, ConcurrencyKeys::schema).schema(), read);

keys! {
    struct ConcurrencyKeys {
        /// A count, or a percentage of the nodes.
        limit: Option<NodeLimit> = required(LIMIT);
        /// The lowest value that the percentage can yield.
        min: u32 = or(1..=RUNS_MAX, 1);
        /// The highest value that the percentage can yield.
        max: u32 = or(1..=RUNS_MAX, RUNS_MAX);
    }
}

fn read(node: &Node, sink: &mut DiagnosticSink<'_>) -> Option<Concurrency> {
    if !matches!(node.kind, YamlValue::Map(_)) {
        return Some(Concurrency {
            limit: LIMIT.read(node, sink)?,
            min: 1,
            max: RUNS_MAX as usize,
        });
    }
    let ConcurrencyKeys { limit, min, max } = ConcurrencyKeys::read(node, sink)?;
    if let Some(node) = node.get("max").filter(|_| max < min) {
        sink.add(&codes::OUT_OF_RANGE, &node.span, "`max` is less than `min`");
    }
    Some(Concurrency { limit: limit?, min: min as usize, max: max as usize })
}
