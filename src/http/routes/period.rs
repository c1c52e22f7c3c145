//! `GET /api/v1/report` gives the period report, merged from all shards.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Json,
    extract::{Query, Request, State, rejection::QueryRejection},
};
use futures::future::join;
use serde::Deserialize;
use tokio::{sync::Semaphore, time::timeout};

use crate::{
    ApiState, RESPONSE_TIMEOUT,
    auth::Caller,
    error::{Refusal, truncate_value},
    replicas::require_peer,
    server::request_limits::RequestClass,
};
use quorate_domain::base::{
    id::ClusterName,
    time::{self, DURATION_MAX, Time},
};
use quorate_explain::period::{
    PeriodReport,
    tally::{Period, PeriodTally},
};

/// The route on which a shard's leader gives another replica its part of a report.
pub(crate) const REPLICA_REPORT_PATH: &str = "/-/replica/report";

const SINCE_DEFAULT: &str = "30d";

/// After a tally, the next one waits this many times as long as it took, up to `PAUSE_MAX`. Repeated requests thus use
/// about a quarter of one core, and leave the rest to webhooks and probes.
const PAUSE_FACTOR: u32 = 3;
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The period and the clusters of a report. Empty means unset, because that is how a form sends a blank field.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct PeriodQuery {
    /// The start of the period: a duration before now, such as `7d`, or a time. Default: `30d`.
    since: Option<String>,
    /// Only this cluster.
    cluster: Option<String>,
}

impl PeriodQuery {
    pub(crate) fn from_query(query: Result<Query<Self>, QueryRejection>) -> Result<Self, Refusal> {
        query.map(|Query(query)| query).map_err(|error| Refusal::Usage(error.body_text()))
    }

    pub(crate) fn since(&self) -> &str {
        self.since.as_deref().filter(|since| !since.is_empty()).unwrap_or(SINCE_DEFAULT)
    }

    pub(crate) fn cluster(&self) -> Option<&str> {
        self.cluster.as_deref().map(str::trim).filter(|name| !name.is_empty())
    }

    fn period(&self, until: Time) -> Result<Period, Refusal> {
        let from = parse_since(self.since(), until)?;
        if from > until {
            return Err(Refusal::Usage(format!(
                "The period cannot start at {from}, which is in the future."
            )));
        }
        if until.since(from) > DURATION_MAX {
            let longest = time::format_duration(DURATION_MAX);
            return Err(Refusal::Usage(format!(
                "The period cannot start at {from}. It must start within the last {longest}."
            )));
        }
        Ok(Period { from, until })
    }
}

/// Parses the `since` parameter of a report or a list.
pub(crate) fn parse_since(text: &str, now: Time) -> Result<Time, Refusal> {
    time::parse_since(&truncate_value(text), now)
        .map_err(|error| Refusal::Usage(format!("Invalid `since`: {error}.")))
}

/// Get the report on the incidents, losses and backups of a period.
#[utoipa::path(
    get, path = "/api/v1/report", security(("token" = ["viewer"])),
    params(PeriodQuery), responses((status = OK, body = PeriodReport))
)]
pub(crate) async fn period_report(
    State(api): State<Arc<ApiState>>,
    _: Caller,
    query: Result<Query<PeriodQuery>, QueryRejection>,
) -> Result<Json<PeriodReport>, Refusal> {
    collect_report(&api, &PeriodQuery::from_query(query)?).await.map(Json)
}

/// Builds the report. A request for one cluster has already been routed to its shard, so no other shard is asked.
pub(crate) async fn collect_report(
    api: &ApiState,
    query: &PeriodQuery,
) -> Result<PeriodReport, Refusal> {
    let period = query.period(api.handle.state().now())?;
    let cluster = query.cluster().map(ClusterName::from);
    let target = format!("{REPLICA_REPORT_PATH}?from={}&until={}", period.from, period.until);
    let others = async {
        match api.replica().filter(|_| cluster.is_none()) {
            Some(replica) => replica.get_from_other_shards::<PeriodTally>(&target).await,
            None => (Vec::new(), Vec::new()),
        }
    };
    let (own, (parts, missing)) = join(tally_shard(api, period, cluster.clone()), others).await;
    let mut tally = own?;
    for part in parts {
        tally.merge(part);
    }
    Ok(tally.into_report(period, cluster, missing))
}

/// Gives another replica this shard's part.
pub(crate) async fn serve_shard_part(
    State(api): State<Arc<ApiState>>,
    query: Result<Query<Period>, QueryRejection>,
    mut request: Request,
) -> Result<Json<PeriodTally>, Refusal> {
    require_peer(&api, &mut request)?;
    let _permit = api.request_limits.try_acquire(RequestClass::Read)?;
    let Query(period) = query.map_err(|error| Refusal::Usage(error.body_text()))?;
    tally_shard(&api, period, None).await.map(Json)
}

/// Folds this shard's clusters, or one of them, on a blocking thread. Only one tally runs at a time.
async fn tally_shard(
    api: &ApiState,
    period: Period,
    cluster: Option<ClusterName>,
) -> Result<PeriodTally, Refusal> {
    static TURN: Semaphore = Semaphore::const_new(1);
    let state = api.handle.state();
    let cells = match cluster {
        None => state.cells(),
        Some(name) => vec![state.cell(name.as_str()).ok_or_else(|| {
            Refusal::NotFound(format!("there is no cluster {}", truncate_value(name.as_str())))
        })?],
    };
    let turn = timeout(RESPONSE_TIMEOUT / 2, TURN.acquire()).await.map_err(|_| {
        Refusal::Unavailable("Too many reports are being computed. Try again later.".into())
    })?;
    let mut tally = PeriodTally::new(period, state.settings().retention);
    let runtime = tokio::runtime::Handle::current();
    api.read_state_blocking(move |_| {
        let started = Instant::now();
        for cell in &cells {
            tally.add_cluster(period, cell.inventory(), &cell.state);
        }
        let pause = PAUSE_MAX.min(started.elapsed() * PAUSE_FACTOR);
        runtime.spawn(async move {
            tokio::time::sleep(pause).await;
            drop(turn);
        });
        tally
    })
    .await
}
