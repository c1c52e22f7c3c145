//! An evaluation that tells what it read, for people. Nothing is decided by one.
//!
//! The one thing to know: a *hole* is what will be known later, as the output of a step. Unlike an absent reading it
//! makes `has()` unknown, not false.

use std::collections::BTreeSet;

use super::{EvalError, Value};

/// Readings that are kept of one expression: all of seven members, not of five thousand nodes.
const READINGS_MAX: usize = 32;

/// What an expression came to, and by what.
#[derive(Clone, Debug, PartialEq)]
pub struct Trace {
    /// Its value.
    pub value: Result<Value, EvalError>,
    /// What was read, each once and in that order; `None` is absent.
    pub readings: Vec<(String, Option<Value>)>,
    /// Whether more was read than that.
    pub is_cut: bool,
    /// The holes that it met.
    pub holes: BTreeSet<String>,
    /// The variables that all readings begin with.
    pub roots: BTreeSet<String>,
}

pub(super) struct Tracer<'t> {
    is_hole: &'t dyn Fn(&str) -> bool,
    trace: Trace,
}

impl<'t> Tracer<'t> {
    pub(super) fn new(is_hole: &'t dyn Fn(&str) -> bool) -> Self {
        let (readings, holes, roots) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        let trace = Trace { value: Ok(Value::Null), readings, is_cut: false, holes, roots };
        Self { is_hole, trace }
    }

    pub(super) fn finish(self, value: Result<Value, EvalError>) -> Trace {
        Trace { value, ..self.trace }
    }

    pub(super) fn is_hole(&self, path: &str) -> bool {
        (self.is_hole)(path)
    }

    pub(super) fn record(&mut self, path: String, found: Option<&Value>) {
        if found.is_none() && self.is_hole(&path) {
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
            trace.is_cut = true;
        }
    }
}
