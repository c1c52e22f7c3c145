//! Evaluates a rung's `let`: named expressions that its `when` and `with` can use.

use std::cell::RefCell;

use crate::rules::expr::{EvalError, Expr, HostLookup, Value, Variables};

/// One entry of `let`.
#[derive(Clone, Debug)]
pub(crate) struct Definition {
    pub(crate) name: String,
    pub(crate) expr: Expr,
}

/// A response's variables, together with the results of the named expressions in one rung's `let`.
pub(crate) struct RungVariables<'a> {
    outer: &'a dyn Variables,
    results: Vec<(&'a str, Result<Value, EvalError>)>,
    /// Set when an expression reads a `let` definition that failed to evaluate. `root` cannot return the error, so
    /// `evaluate` takes it from here.
    failure: RefCell<Option<EvalError>>,
}

impl<'a> RungVariables<'a> {
    /// Evaluates the definitions in order. A definition that is unknown or fails affects only the expressions that read
    /// it.
    pub(crate) fn new(definitions: &'a [Definition], outer: &'a dyn Variables) -> Self {
        let mut variables = Self { outer, results: Vec::new(), failure: RefCell::new(None) };
        for Definition { name, expr } in definitions {
            let result = variables.evaluate(|earlier| expr.eval(earlier));
            variables.results.push((name, result));
        }
        variables
    }

    /// Runs `evaluation` with these variables. If it reads a `let` definition that failed, it fails too, so that
    /// `has()` cannot mistake an error for an unknown reading. If it needs a definition whose value is unknown, the
    /// error names the absent reading behind that definition.
    pub(crate) fn evaluate<T>(
        &self,
        evaluation: impl FnOnce(&dyn Variables) -> Result<T, EvalError>,
    ) -> Result<T, EvalError> {
        let result = evaluation(self);
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
        if let Err(EvalError::Unknown { path, .. }) = &result
            && let Some(Err(cause)) = self.result_of(path)
        {
            return Err(cause.clone());
        }
        result
    }

    fn result_of(&self, name: &str) -> Option<&Result<Value, EvalError>> {
        self.results.iter().find(|(defined, _)| *defined == name).map(|(_, result)| result)
    }
}

impl Variables for RungVariables<'_> {
    fn root(&self, name: &str) -> Option<Value> {
        match self.result_of(name) {
            None => self.outer.root(name),
            Some(Ok(value)) => Some(value.clone()),
            Some(Err(EvalError::Unknown { .. })) => None,
            Some(Err(
                error @ (EvalError::Error { .. }
                | EvalError::Reply { .. }
                | EvalError::CostLimitExceeded),
            )) => {
                self.failure.replace(Some(error.clone()));
                None
            }
        }
    }

    fn host_of(&self, kind: HostLookup, name: &str) -> Option<Value> {
        self.outer.host_of(kind, name)
    }

    fn now(&self) -> i64 {
        self.outer.now()
    }
}
