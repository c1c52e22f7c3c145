//! Reads past alerts and query results from Prometheus, in requests that stay within the server's limits.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};

use super::{query::QueryError, query_api};
use crate::net::http::{self, RequestFailure};
use quorate_domain::{
    alert::labels::Labels,
    base::{text, time::Time},
    etcd::probe::reading::UnknownReadingCause,
    inventory::Endpoint,
};

/// The most points of a series in one request. Prometheus allows 11,000.
const POINTS_MAX: u32 = 1440;
/// The most bytes of one result that are read.
const BODY_MAX: usize = 16 << 20;
/// Longer than the default `--query.timeout`, so that the server reports a slow query itself.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(150);
/// The label that tells the queries of a batch apart.
const BATCH_LABEL: &str = "quorate_query";
/// Phrases in the errors of a server that has reached one of its limits.
const LIMIT_PHRASES: [&str; 5] = ["too many", "more than", "exceed", "limit", "timed out"];

/// Evenly spaced times.
#[derive(Clone, Copy, Debug)]
pub struct TimeGrid {
    /// The first time.
    pub from: Time,
    /// The distance between two times. It is at least a millisecond.
    pub step: Duration,
    /// The number of times.
    pub points: u32,
}

impl TimeGrid {
    /// One step after the last time.
    pub fn end(self) -> Time {
        self.from.after(self.step * self.points)
    }

    /// At most `most` of the times, without the first `skip`.
    #[must_use]
    pub fn part(self, skip: u32, most: u32) -> Self {
        let points = self.points.saturating_sub(skip).min(most);
        Self { from: self.from.after(self.step * skip), points, ..self }
    }

    /// The position of the last time that is not after `at`.
    fn index_of(self, at: Time) -> Option<usize> {
        let index = at.since(self.from).as_millis() / self.step.as_millis();
        usize::try_from(index).ok().filter(|_| at >= self.from)
    }
}

/// Why history could not be read. Each variant holds the cause.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The server did not answer, or cannot answer any query now.
    #[error("{0}")]
    Unavailable(String),
    /// The credentials are unusable or were refused.
    #[error("{0}")]
    Denied(String),
    /// The query exceeds a limit.
    #[error("{0}")]
    TooLarge(String),
    /// The query is invalid, or its result is unusable.
    #[error("{0}")]
    Rejected(String),
}

impl HistoryError {
    fn from_transport(failure: RequestFailure) -> Self {
        if failure.cause == UnknownReadingCause::Auth {
            Self::Denied(failure.detail)
        } else {
            Self::Unavailable(failure.detail)
        }
    }

    fn from_reply(status: u16, detail: String) -> Self {
        let is_limit = LIMIT_PHRASES.iter().any(|phrase| detail.contains(phrase));
        match status {
            401 | 403 => Self::Denied(detail),
            _ if status == 504 || (is_limit && status != 429) => Self::TooLarge(detail),
            429 | 500..=599 => Self::Unavailable(detail),
            _ => Self::Rejected(detail),
        }
    }
}

/// The periods in which each alert fired, in time order.
pub type FiringPeriods = BTreeMap<Labels, Vec<Range<Time>>>;

/// The results of one query at the times of a grid.
#[derive(Clone, Debug)]
pub struct QueryHistory {
    grid: TimeGrid,
    /// At each time, the number of series and the value of the last one. An error applies to all times.
    points: Result<Vec<(usize, f64)>, String>,
}

impl QueryHistory {
    /// The value at the last time of the grid that is not after `at`, or the reason why there is none.
    pub fn value_at(&self, at: Time) -> Result<f64, String> {
        let points = self.points.as_ref().map_err(String::clone)?;
        let error = match self.grid.index_of(at).and_then(|index| points.get(index)) {
            Some(&(1, value)) if value.is_finite() => return Ok(value),
            Some((1, _)) => QueryError::NotFinite,
            Some((0, _)) | None => QueryError::Empty,
            Some(&(count, _)) => QueryError::SeveralSeries(count),
        };
        Err(error.to_string())
    }
}

#[derive(Deserialize)]
struct Matrix<V> {
    result: Vec<Series<V>>,
}

#[derive(Deserialize)]
struct Series<V> {
    #[serde(default)]
    metric: Labels,
    /// Absent for a native histogram.
    #[serde(default = "Vec::new")]
    values: Vec<(f64, V)>,
}

/// Reads when the alerts fired whose names match the regular expression `names`. Calls `progress` with the number of
/// points that have been read.
pub async fn read_alerts(
    endpoint: &Endpoint,
    names: &str,
    grid: TimeGrid,
    mut progress: impl FnMut(u32),
) -> Result<FiringPeriods, HistoryError> {
    let promql = format!("ALERTS{{alertstate=\"firing\",alertname=~{}}}", serde_json::json!(names));
    let mut alerts = FiringPeriods::new();
    let fold = |all: Vec<Series<IgnoredAny>>, done: u32| {
        for series in all {
            let labels = series.metric.iter();
            let labels = labels.filter(|(name, _)| !["__name__", "alertstate"].contains(name));
            let periods = alerts.entry(Labels::new(labels)).or_default();
            for (seconds, _) in series.values {
                let at = time_from_seconds(seconds);
                match periods.last_mut() {
                    Some(last) if at <= last.end => last.end = last.end.max(at.after(grid.step)),
                    _ => periods.push(at..at.after(grid.step)),
                }
            }
        }
        progress(done);
    };
    read_in_parts(endpoint, &promql, grid, fold).await?;
    Ok(alerts)
}

/// Evaluates queries in one request if they all return instant vectors, and otherwise in as many as it takes. A query
/// that the server refuses has that error as its result.
pub async fn evaluate_queries(
    endpoint: &Endpoint,
    queries: &[String],
    grid: TimeGrid,
) -> Result<Vec<QueryHistory>, HistoryError> {
    let (mut pending, mut results) = (vec![queries], Vec::new());
    while let Some(batch) = pending.pop().filter(|batch| !batch.is_empty()) {
        match evaluate_batch(endpoint, batch, grid).await {
            Ok(all) => results.extend(all.into_iter().map(Ok)),
            Err(HistoryError::TooLarge(why) | HistoryError::Rejected(why)) => {
                if batch.len() == 1 {
                    results.push(Err(why));
                } else {
                    let (first, second) = batch.split_at(batch.len() / 2);
                    pending.extend([second, first]);
                }
            }
            Err(error) => return Err(error),
        }
    }
    Ok(results.into_iter().map(|points| QueryHistory { grid, points }).collect())
}

async fn evaluate_batch(
    endpoint: &Endpoint,
    batch: &[String],
    grid: TimeGrid,
) -> Result<Vec<Vec<(usize, f64)>>, HistoryError> {
    // The line break ends a comment at the end of a query.
    let labelled = batch.iter().enumerate().map(|(index, query)| {
        format!("label_replace({query}\n,\"{BATCH_LABEL}\",\"{index}\",\"\",\"\")")
    });
    let promql = match batch {
        [only] => only.clone(),
        _ => labelled.collect::<Vec<_>>().join(" or "),
    };
    let mut results = vec![vec![(0_usize, f64::NAN); grid.points as usize]; batch.len()];
    let fold = |all: Vec<Series<String>>, _: u32| {
        for series in all {
            let query: Option<usize> = if batch.len() == 1 {
                Some(0)
            } else {
                series.metric.get(BATCH_LABEL).parse().ok()
            };
            let Some(points) = query.and_then(|query| results.get_mut(query)) else { continue };
            for (seconds, value) in series.values {
                let index = grid.index_of(time_from_seconds(seconds));
                if let Some(point) = index.and_then(|index| points.get_mut(index)) {
                    *point = (point.0 + 1, value.parse().unwrap_or(f64::NAN));
                }
            }
        }
    };
    read_in_parts(endpoint, &promql, grid, fold).await?;
    Ok(results)
}

/// Evaluates a query over consecutive parts of the grid, and halves their length whenever one exceeds a limit. Passes
/// each result to `fold`, with the number of points that have been read.
async fn read_in_parts<V: DeserializeOwned>(
    endpoint: &Endpoint,
    promql: &str,
    grid: TimeGrid,
    mut fold: impl FnMut(Vec<Series<V>>, u32),
) -> Result<(), HistoryError> {
    let (mut done, mut most) = (0, POINTS_MAX);
    while done < grid.points {
        let part = grid.part(done, most);
        match range_query(endpoint, promql, part).await {
            Ok(series) => {
                done += part.points;
                fold(series, done);
            }
            Err(HistoryError::TooLarge(_)) if part.points > 1 => most = part.points / 2,
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

async fn range_query<V: DeserializeOwned>(
    endpoint: &Endpoint,
    promql: &str,
    grid: TimeGrid,
) -> Result<Vec<Series<V>>, HistoryError> {
    let seconds = |span: Duration| span.as_secs_f64().to_string();
    let [start, end] =
        [grid.from, grid.end().before(grid.step)].map(|at| seconds(at.since(Time(0))));
    let step = seconds(grid.step);
    let params = [
        ("query", promql),
        ("start", start.as_str()),
        ("end", end.as_str()),
        ("step", step.as_str()),
    ];
    let client = http::client_for(endpoint, REQUEST_TIMEOUT).await;
    let client = client.map_err(HistoryError::from_transport)?;
    let reply = query_api::fetch(&client, endpoint, "query_range", &params, BODY_MAX).await;
    let (status, body) = reply.map_err(HistoryError::from_transport)?;
    if body.len() == BODY_MAX {
        let limit = text::bytes(BODY_MAX as u64);
        return Err(HistoryError::TooLarge(format!("the result is larger than {limit}")));
    }
    query_api::parse::<Matrix<V>>(status, &body)
        .map(|matrix| matrix.result)
        .map_err(|failure| HistoryError::from_reply(status, failure.detail))
}

#[expect(clippy::cast_possible_truncation, reason = "the value is rounded, and the cast saturates")]
fn time_from_seconds(seconds: f64) -> Time {
    Time((seconds * 1000.0).round() as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_finite_series_has_value() {
        let grid = TimeGrid { from: Time(60_000), step: Duration::from_mins(1), points: 4 };
        let points = Ok(vec![(1, 5.0), (0, f64::NAN), (2, 5.0), (1, f64::INFINITY)]);
        let history = QueryHistory { grid, points };
        assert_eq!(history.value_at(Time(119_999)), Ok(5.0));
        for (at, why) in
            [(0, "empty"), (120_000, "empty"), (180_000, "2 series"), (240_000, "finite")]
        {
            assert!(history.value_at(Time(at)).unwrap_err().contains(why), "{at}");
        }
    }

    #[test]
    fn only_limits_shorten_requests() {
        for (status, detail, is_limit) in [
            (400, "exceeded maximum resolution of 11,000 points per timeseries", true),
            (422, "query processing would load too many samples into memory", true),
            (503, "query timed out in expression evaluation", true),
            (504, "", true),
            (400, "parse error", false),
            (429, "rate limit exceeded", false),
            (503, "Service Unavailable", false),
        ] {
            let error = HistoryError::from_reply(status, detail.into());
            assert_eq!(matches!(error, HistoryError::TooLarge(_)), is_limit, "{error:?}");
        }
    }
}
