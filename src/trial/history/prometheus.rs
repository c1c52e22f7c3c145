//! Reads from Prometheus synchronously, and holds the query results of the current window.

use std::collections::{BTreeMap, BTreeSet};

use promql_parser::parser::{self, value::ValueType};
use tokio::runtime::{Builder, Runtime};

use crate::trial::TrialError;
use quorate_domain::{base::time::Time, inventory::Endpoint};
use quorate_targets::monitoring::history::{
    self, FiringPeriods, HistoryError, QueryHistory, TimeGrid,
};

/// The most queries in one request.
const BATCH_QUERIES_MAX: usize = 20;
/// The most bytes of queries in one request. Proxies commonly refuse a URL of more than 8 KiB.
const BATCH_BYTES_MAX: usize = 2000;

/// The history in one Prometheus.
pub(super) struct PrometheusHistory {
    runtime: Runtime,
    endpoint: Endpoint,
    /// The whole period at first, and then the current window.
    grid: TimeGrid,
    results: BTreeMap<String, QueryHistory>,
}

impl PrometheusHistory {
    pub(super) fn new(endpoint: Endpoint, grid: TimeGrid) -> Result<Self, TrialError> {
        let runtime =
            Builder::new_current_thread().enable_all().build().map_err(TrialError::Runtime)?;
        Ok(Self { runtime, endpoint, grid, results: BTreeMap::new() })
    }

    pub(super) fn read_alerts(
        &self,
        names: &str,
        progress: impl FnMut(u32),
    ) -> Result<FiringPeriods, HistoryError> {
        self.runtime.block_on(history::read_alerts(&self.endpoint, names, self.grid, progress))
    }

    /// Replaces the results with those of `queries` in the next window.
    pub(super) fn load_window(
        &mut self,
        window: TimeGrid,
        queries: BTreeSet<String>,
    ) -> Result<(), HistoryError> {
        self.grid = window;
        self.results.clear();
        into_batches(queries).into_iter().try_for_each(|batch| self.load(batch))
    }

    fn load(&mut self, batch: Vec<String>) -> Result<(), HistoryError> {
        let results =
            self.runtime.block_on(history::evaluate_queries(&self.endpoint, &batch, self.grid))?;
        self.results.extend(batch.into_iter().zip(results));
        Ok(())
    }

    /// The result of a query at a time in the current window, if it is loaded.
    pub(super) fn loaded_result(&self, query: &str, at: Time) -> Option<Result<f64, String>> {
        Some(self.results.get(query)?.value_at(at))
    }

    /// Like `loaded_result`, but loads a query that was not foreseen.
    pub(super) fn result(
        &mut self,
        query: &str,
        at: Time,
    ) -> Result<Result<f64, String>, HistoryError> {
        if !self.results.contains_key(query) {
            self.load(vec![query.to_owned()])?;
        }
        Ok(self.results[query].value_at(at))
    }
}

/// Groups the queries that return instant vectors. Any other would fail its whole batch, so it gets its own.
fn into_batches(queries: BTreeSet<String>) -> Vec<Vec<String>> {
    let (vectors, others): (Vec<String>, Vec<String>) = queries.into_iter().partition(|query| {
        query.len() <= BATCH_BYTES_MAX
            && parser::parse(query).is_ok_and(|expr| expr.value_type() == ValueType::Vector)
    });
    let mut batches: Vec<Vec<String>> = Vec::new();
    for query in vectors {
        let has_room = batches.last().is_some_and(|batch| {
            let bytes: usize = batch.iter().map(String::len).sum();
            batch.len() < BATCH_QUERIES_MAX && bytes + query.len() <= BATCH_BYTES_MAX
        });
        match batches.last_mut() {
            Some(batch) if has_room => batch.push(query),
            _ => batches.push(vec![query]),
        }
    }
    batches.extend(others.into_iter().map(|query| vec![query]));
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_vectors_share_requests() {
        let vectors = (0..25).map(|queue| format!("depth{{queue=\"{queue}\"}}"));
        let others = ["scalar(up)", "up{", "up[5m]"].map(String::from);
        let batches = into_batches(vectors.chain(others).collect());
        assert_eq!(batches.iter().map(Vec::len).collect::<Vec<_>>(), [20, 5, 1, 1, 1]);
    }
}
