//! Records the readings that an evaluation uses. Traces are only displayed, and never drive a decision.
//!
//! A *hole* is a value that will be known later, such as a step's output. Unlike an absent reading, it makes `has()`
//! unknown instead of false.

use std::collections::BTreeSet;

use super::{EvalError, FUEL, Value, eval::charge_for_value};

/// The maximum number of readings per trace. It covers seven members, but not thousands of nodes.
const READINGS_MAX: usize = 32;

/// The result of an expression and the readings that it used.
#[derive(Clone, Debug, PartialEq)]
pub struct Trace {
    /// The result of the evaluation.
    pub value: Result<Value, EvalError>,
    /// The path and value of each reading, in order of first use. `None` means absent.
    pub readings: Vec<(String, Option<Value>)>,
    /// Whether `readings` was truncated.
    pub is_truncated: bool,
    /// The accessed paths whose values will only be known later.
    pub holes: BTreeSet<String>,
    /// The root variables of all readings, including truncated ones.
    pub roots: BTreeSet<String>,
}

pub(super) struct Tracer<'t> {
    is_known_later: &'t dyn Fn(&str) -> bool,
    trace: Trace,
}

impl<'t> Tracer<'t> {
    pub(super) fn new(is_known_later: &'t dyn Fn(&str) -> bool) -> Self {
        let (readings, holes, roots) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        let trace = Trace { value: Ok(Value::Null), readings, is_truncated: false, holes, roots };
        Self { is_known_later, trace }
    }

    /// Completes the trace, without the readings that are too large to display.
    pub(super) fn finish(self, value: Result<Value, EvalError>) -> Trace {
        let mut trace = Trace { value, ..self.trace };
        let (count, mut fuel) = (trace.readings.len(), FUEL);
        trace.readings.retain(|(_, found)| {
            found.as_ref().is_none_or(|found| charge_for_value(found, &mut fuel, 0).is_ok())
        });
        trace.is_truncated |= trace.readings.len() < count;
        trace
    }

    pub(super) fn is_known_later(&self, path: &str) -> bool {
        (self.is_known_later)(path)
    }

    pub(super) fn record(&mut self, path: String, found: Option<&Value>) {
        if found.is_none() && self.is_known_later(&path) {
            self.trace.holes.insert(path);
            return;
        }
        let trace = &mut self.trace;
        trace.roots.extend(path.split('.').next().map(str::to_owned));
        if trace.readings.iter().any(|(known, _)| *known == path) {
            return;
        }
        if trace.readings.len() < READINGS_MAX {
            trace.readings.push((path, found.cloned()));
        } else {
            trace.is_truncated = true;
        }
    }
}
