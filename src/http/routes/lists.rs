//! The read-only routes: lists and single objects.
//!
//! Lists are newest first, except for clusters (by name) and alerts (in a stable order). They use the last published
//! state, and block neither the engine nor the intake.

mod search;

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, Query, State},
};
use serde::Deserialize;
use strum::VariantNames;

pub(crate) use self::search::Search;
use super::{ids, period::parse_since};
use crate::{
    ApiState,
    auth::{Caller, identity::CallerIdentity},
    error::Refusal,
};
use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId, LossId, RunId},
        time::Time,
    },
    cell::{Cell, admit::queue::Waiter},
    etcd::recovery::loss::LossRecord,
    incident::{Incident, IncidentOutcome, backoff::Subject},
    rules::vocabulary::QUORUM_VERDICTS,
    run::state::Run,
};
use quorate_engine::{
    alerts::table::{AlertOwnerFilter, Filter},
    state::EngineState,
};
use quorate_explain::{
    AlertView, ClusterView, IncidentView, LossView, Page, RunView, queue::QUEUED_STATE,
};
use quorate_telemetry::metrics::lists::{INCIDENT_PHASES, RUN_STATES};

pub(crate) const LIMIT_DEFAULT: usize = 100;

/// The maximum page size.
const LIMIT_MAX: usize = 1000;

/// The page and the filters of a list.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListQuery {
    /// The page size, from 1 to 1000. Default: 100.
    limit: Option<usize>,
    /// The previous page's `next`.
    after: Option<String>,
    /// Only items of this cluster. For alerts, `none` selects those without a cluster.
    cluster: Option<String>,
    /// Clusters: an etcd verdict. Alerts: `firing`, `silenced` or `resolved`. Incidents: `open`, `closed`, a phase or an
    /// outcome. Runs: a state, such as `awaiting_approval`, `queued` or `abandoned`. Loss records: `possible` or
    /// `acknowledged`.
    state: Option<String>,
    /// Only incidents of this response.
    response: Option<String>,
    /// Only clusters that have a node of this name.
    node: Option<String>,
    /// Only runs of this playbook.
    playbook: Option<String>,
    /// Only incidents, runs or loss records whose id starts with this string, or whose short id equals it.
    prefix: Option<String>,
    /// A duration before now, such as `30d`, or a time. Only the incidents that opened, runs that started, losses that
    /// were recorded, or alerts that started or stopped firing since then.
    since: Option<String>,
}

type ListQueryResult = Result<Query<ListQuery>, axum::extract::rejection::QueryRejection>;
type ListResponse<T> = Result<Json<Page<T>>, Refusal>;

fn invalid_state_error(word: &str, known: &[&str]) -> Refusal {
    Refusal::Usage(format!(
        "{:?} is not a valid state. Use one of: {}.",
        crate::error::truncate_value(word),
        known.join(", ")
    ))
}

impl ListQuery {
    fn from_query(asked: ListQueryResult) -> Result<Self, Refusal> {
        let Query(paging) = asked.map_err(|error| Refusal::Usage(error.body_text()))?;
        match paging.limit {
            Some(limit) if !(1..=LIMIT_MAX).contains(&limit) => Err(Refusal::Usage(format!(
                "limit is {limit}, but must be between 1 and {LIMIT_MAX}."
            ))),
            _ => Ok(paging),
        }
    }

    /// Like `from_query`, but also checks the `state` filter against `states`, so that a typo does not return an empty
    /// list.
    fn from_query_with_states(asked: ListQueryResult, states: &[&[&str]]) -> Result<Self, Refusal> {
        let (paging, known) = (Self::from_query(asked)?, states.concat());
        let mut words = paging.state.iter().flat_map(|state| state.split(": "));
        words
            .find(|word| !known.contains(word))
            .map_or(Ok(()), |word| Err(invalid_state_error(word, &known)))?;
        Ok(paging)
    }

    fn limit(&self) -> usize {
        self.limit.unwrap_or(LIMIT_DEFAULT)
    }

    /// Parses the `since` filter.
    fn since(&self, api: &ApiState) -> Result<Option<Time>, Refusal> {
        self.since.as_deref().map(|text| parse_since(text, api.handle.state().now())).transpose()
    }

    /// Parses the `after` cursor.
    fn parse_cursor<T>(&self, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, Refusal> {
        let wrong = |after: &str| {
            Refusal::Usage(format!(
                "after={after:?} is not valid. Use the `next` value of the previous page."
            ))
        };
        let after = self.after.as_deref();
        after.map(|after| parse(after).ok_or_else(|| wrong(after))).transpose()
    }

    /// Whether an item passes the `cluster` and `state` filters. `states` lists every name for the item's current
    /// state.
    fn matches_filters(&self, cluster: &str, states: &[&str]) -> bool {
        self.cluster.as_deref().is_none_or(|wanted| wanted == cluster)
            && self.state.as_deref().is_none_or(|wanted| states.contains(&wanted))
    }

    fn matches_id<Id: Copy + ToString>(&self, id: Id, short: fn(Id) -> String) -> bool {
        let matches = |prefix| id.to_string().starts_with(prefix) || short(id) == prefix;
        self.prefix.as_deref().is_none_or(matches)
    }

    /// Builds one page from `items`. `key` gives an item's cursor, and `view` converts it for the response.
    fn build_page<S, T>(
        &self,
        items: impl Iterator<Item = S>,
        key: impl Fn(&S) -> String,
        view: impl Fn(S) -> T,
    ) -> Page<T> {
        let mut items = items.peekable();
        let (mut page, mut last) = (Vec::new(), None);
        while page.len() < self.limit() {
            let Some(item) = items.next() else { break };
            last = Some(key(&item));
            page.push(view(item));
        }
        Page {
            missing_shards: Vec::new(),
            items: page,
            next: last.filter(|_| items.peek().is_some()),
        }
    }
}

/// List clusters and their verdicts.
#[utoipa::path(
    get, path = "/api/v1/clusters", security(("token" = ["viewer"])),
    params(ListQuery), responses((status = OK, body = Page<ClusterView>))
)]
pub(crate) async fn clusters(
    State(api): State<Arc<ApiState>>,
    _: Caller,
    asked: ListQueryResult,
) -> ListResponse<ClusterView> {
    let paging = ListQuery::from_query_with_states(asked, &[QUORUM_VERDICTS])?;
    if paging.since.is_some() {
        return Err(Refusal::Usage("Clusters cannot be filtered with `since`.".into()));
    }
    let page = move |state: &EngineState| {
        let after = paging.after.as_deref().map(ClusterName::from);
        let cells = state.cells_after(after.as_ref(), usize::MAX);
        let cells = cells.iter().filter(|cell| {
            let verdict =
                cell.last_observation().map_or("unknown", |look| look.judgement.quorum.label());
            paging.matches_filters(cell.name().as_str(), &[verdict])
        });
        let name = |cell: &&Arc<Cell>| cell.name().to_string();
        let cells = cells
            .filter(|cell| paging.node.as_deref().is_none_or(|node| cell.node(node).is_some()));
        paging.build_page(cells, name, |cell| ClusterView::summary(state, cell))
    };
    api.read_state_blocking(page).await.map(Json)
}

/// Get a cluster with its probe results.
#[utoipa::path(
    get, path = "/api/v1/clusters/{name}", security(("token" = ["viewer"])),
    params(("name" = String, Path)), responses((status = OK, body = ClusterView))
)]
pub(crate) async fn cluster(
    State(api): State<Arc<ApiState>>,
    _: Caller,
    Path(name): Path<String>,
) -> Result<Json<ClusterView>, Refusal> {
    let missing = Refusal::NotFound(format!("there is no cluster {name}"));
    let view = move |state: &EngineState| {
        state.cell(&name).map(|cell| ClusterView::detailed(state, &cell))
    };
    api.read_state(view).await?.map(Json).ok_or(missing)
}

/// List alerts.
#[utoipa::path(
    get, path = "/api/v1/alerts", security(("token" = ["viewer"])),
    params(ListQuery), responses((status = OK, body = Page<AlertView>))
)]
pub(crate) async fn alerts(
    State(api): State<Arc<ApiState>>,
    _: Caller,
    asked: ListQueryResult,
) -> ListResponse<AlertView> {
    let paging = ListQuery::from_query(asked)?;
    let after = paging.parse_cursor(|after| after.parse().ok())?;
    let since = paging.since(&api)?;
    let firing = match paging.state.as_deref() {
        None => None,
        Some("firing" | "silenced") => Some(true),
        Some("resolved") => Some(false),
        Some(other) => return Err(invalid_state_error(other, &["firing", "silenced", "resolved"])),
    };
    let owner = paging.cluster.as_deref().map(|name| match name {
        "" | "-" | "none" => AlertOwnerFilter::ToNobody,
        name => AlertOwnerFilter::To(name.into()),
    });
    let state = api.handle.state();
    let filter = Filter {
        owner,
        firing,
        silenced: paging.state.as_deref() == Some("silenced"),
        prints: None,
        since,
    };
    let found = state.alerts.page(after, paging.limit(), &filter).await;
    let items = found.alerts.iter().map(|alert| AlertView::new(state, alert)).collect();
    let next = found.next.map(|id| id.to_string());
    Ok(Json(Page { items, next, missing_shards: Vec::new() }))
}

/// Get an alert by its fingerprint or a unique prefix.
#[utoipa::path(
    get, path = "/api/v1/alerts/{fingerprint}", security(("token" = ["viewer"])),
    params(("fingerprint" = String, Path)), responses((status = OK, body = AlertView))
)]
pub(crate) async fn alert(
    State(api): State<Arc<ApiState>>,
    _: Caller,
    Path(print): Path<String>,
) -> Result<Json<AlertView>, Refusal> {
    let missing = || Refusal::NotFound(format!("there is no alert {print}"));
    let [least, most] = [format!("{print:0<16}"), format!("{print:f<16}")]
        .map(|it| u64::from_str_radix(&it, 16).ok());
    let (least, most) = least.zip(most).ok_or_else(missing)?;
    let state = api.handle.state();
    let mut found = if least == most {
        state.alerts.by_fingerprint(least)
    } else {
        // Finding an alert by a prefix of its fingerprint scans all alerts, in chunks. That is acceptable because only
        // people type prefixes, and rarely.
        let begins_so = Filter { prints: Some(least..=most), ..Filter::default() };
        state.alerts.page(None, 5, &begins_so).await.alerts
    };
    found.sort_by_key(|alert| alert.fingerprint());
    found.dedup_by_key(|alert| alert.fingerprint());
    match &found[..] {
        [] => Err(missing()),
        [alert] => Ok(Json(AlertView::new(state, alert))),
        several => {
            let all: Vec<_> =
                several.iter().map(|alert| format!("{:016x}", alert.fingerprint())).collect();
            Err(Refusal::Usage(format!("several ids begin with {print}: {}", all.join(", "))))
        }
    }
}

/// List incidents.
#[utoipa::path(
    get, path = "/api/v1/incidents", security(("token" = ["viewer"])),
    params(ListQuery), responses((status = OK, body = Page<IncidentView>))
)]
pub(crate) async fn incidents(
    State(api): State<Arc<ApiState>>,
    _: Caller,
    asked: ListQueryResult,
) -> ListResponse<IncidentView> {
    list_incidents(&api, asked, Search::default()).await
}

/// One page of this shard's incidents, for the API and the web UI.
pub(crate) async fn list_incidents(
    api: &ApiState,
    asked: ListQueryResult,
    search: Search,
) -> ListResponse<IncidentView> {
    let paging = ListQuery::from_query_with_states(
        asked,
        &[&["open", "closed"], INCIDENT_PHASES, IncidentOutcome::VARIANTS],
    )?;
    let after = paging.parse_cursor(IncidentId::parse)?;
    let since = paging.since(api)?;
    let page = move |state: &EngineState| {
        let take = |cell: &Cell, one: &Incident| {
            if since.is_some_and(|since| one.opened_at < since) {
                return None;
            }
            let (phase, outcome) =
                (one.phase(), one.closed.map_or("open", |(outcome, _)| outcome.label()));
            let states = [phase, outcome, &format!("{phase}: {outcome}")];
            let wanted = paging.matches_filters(one.subject.cluster.as_str(), &states)
                && paging.response.as_deref().is_none_or(|it| it == one.subject.response.as_str())
                && paging.matches_id(one.id, IncidentId::short);
            let Subject { cluster, response, labels } = &one.subject;
            let fields = [
                ("id", &*one.id.short()),
                ("cluster", cluster.as_str()),
                ("response", response.as_str()),
            ];
            let labels = labels.iter().map(|(name, value)| (name, value));
            (wanted && search.matches(&fields, labels))
                .then(|| (one.id, IncidentView::summary(cell, one)))
        };
        let cluster = paging.cluster.as_deref();
        let found = state.incidents(after, cluster, take, paging.limit() + 1);
        paging.build_page(found.into_iter(), |(id, _)| id.to_string(), |(_, view)| view)
    };
    api.read_state_blocking(page).await.map(Json)
}

/// Get an incident with its timeline.
#[utoipa::path(
    get, path = "/api/v1/incidents/{id}", security(("token" = ["viewer"])),
    params(("id" = String, Path)), responses((status = OK, body = IncidentView))
)]
pub(crate) async fn incident(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    Path(id): Path<String>,
) -> Result<Json<IncidentView>, Refusal> {
    let missing = Refusal::NotFound(format!("there is no incident {id}"));
    let Some(id) = ids::incident(&api, &id).await? else { return Err(missing) };
    let Some(cell) = api.read_state(move |state| state.cell_of_incident(id)).await? else {
        return Err(missing);
    };
    let cell = api.load_cell_history(cell, Some(id), None).await?;
    let view = move |state: &EngineState| {
        Some(IncidentView::detailed(state.now(), &cell, cell.state.incidents.get(&id)?))
    };
    let mut view = api.read_state(view).await?.ok_or(missing)?;
    identity.output_access().restrict_incident(&mut view);
    Ok(Json(view))
}

/// List runs.
#[utoipa::path(
    get, path = "/api/v1/runs", security(("token" = ["viewer"])),
    params(ListQuery), responses((status = OK, body = Page<RunView>))
)]
pub(crate) async fn runs(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    asked: ListQueryResult,
) -> ListResponse<RunView> {
    let mut page = list_runs(&api, asked, Search::default()).await?;
    identity.output_access().restrict_runs(&mut page.items);
    Ok(page)
}

/// One page of this shard's runs, for the API and the web UI.
pub(crate) async fn list_runs(
    api: &ApiState,
    asked: ListQueryResult,
    search: Search,
) -> ListResponse<RunView> {
    let paging = ListQuery::from_query_with_states(
        asked,
        &[RUN_STATES, &["undone", "abandoned", QUEUED_STATE]],
    )?;
    let after = paging.parse_cursor(RunId::parse)?;
    let since = paging.since(api)?;
    let page = move |state: &EngineState| {
        let take = |cell: &Cell, one: &Run| {
            if since.is_some_and(|since| one.started_at < since) {
                return None;
            }
            let is_queued = one.is_active() && cell.queue_entry(Waiter::Run(one.id)).is_some();
            let shown = if is_queued { QUEUED_STATE } else { one.display_status() };
            let states = [one.state(), shown, one.display_status()];
            let wanted = paging.matches_filters(one.plan.cluster.as_str(), &states)
                && paging.playbook.as_deref().is_none_or(|it| it == one.plan.playbook.as_str())
                && paging.matches_id(one.id, RunId::short);
            let view = wanted.then(|| RunView::with_locks_and_queue(cell, one))?;
            let fields = [
                ("id", &*one.id.short()),
                ("cluster", view.cluster.as_str()),
                ("playbook", view.playbook.as_str()),
                ("by", view.by.as_str()),
            ];
            search.matches(&fields, &view.subject).then_some((one.id, view))
        };
        let cluster = paging.cluster.as_deref();
        let found = state.runs(after, cluster, take, paging.limit() + 1);
        paging.build_page(found.into_iter(), |(id, _)| id.to_string(), |(_, view)| view)
    };
    api.read_state_blocking(page).await.map(Json)
}

/// Get a run with its steps and approval request.
#[utoipa::path(
    get, path = "/api/v1/runs/{id}", security(("token" = ["viewer"])),
    params(("id" = String, Path)), responses((status = OK, body = RunView))
)]
pub(crate) async fn run(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    Path(id): Path<String>,
) -> Result<Json<RunView>, Refusal> {
    let missing = Refusal::NotFound(format!("there is no run {id}"));
    let Some(id) = ids::run(&api, &id).await? else { return Err(missing) };
    let Some(cell) = api.read_state(move |state| state.cell_of_run(id)).await? else {
        return Err(missing);
    };
    let cell = api.load_cell_history(cell, None, Some(id)).await?;
    let view = move |state: &EngineState| {
        Some(RunView::detailed_with_transfers(state, &cell, cell.state.runs.get(&id)?))
    };
    let mut view = api.read_state(view).await?.ok_or(missing)?;
    identity.output_access().restrict_run(&mut view);
    Ok(Json(view))
}

/// List loss records.
#[utoipa::path(
    get, path = "/api/v1/losses", security(("token" = ["viewer"])),
    params(ListQuery), responses((status = OK, body = Page<LossView>))
)]
pub(crate) async fn losses(
    State(api): State<Arc<ApiState>>,
    _: Caller,
    asked: ListQueryResult,
) -> ListResponse<LossView> {
    list_losses(&api, asked, Search::default()).await
}

/// One page of this shard's loss records, for the API and the web UI.
pub(crate) async fn list_losses(
    api: &ApiState,
    asked: ListQueryResult,
    search: Search,
) -> ListResponse<LossView> {
    let paging = ListQuery::from_query(asked)?;
    let after = paging.parse_cursor(LossId::parse)?;
    let since = paging.since(api)?;
    let page = move |state: &EngineState| {
        let take = |_: &Cell, one: &LossRecord| {
            if since.is_some_and(|since| one.at < since) {
                return None;
            }
            let word = if one.needs_acknowledgement() { "possible" } else { "acknowledged" };
            let view = LossView::new(one);
            let wanted = paging.matches_filters(one.cluster.as_str(), &[word, &view.state])
                && paging.matches_id(one.id, LossId::short)
                && search.matches(&[("id", &one.id.short())], [("cluster", one.cluster.as_str())]);
            wanted.then_some((one.id, view))
        };
        let cluster = paging.cluster.as_deref();
        let found = state.losses(after, cluster, take, paging.limit() + 1);
        paging.build_page(found.into_iter(), |(id, _)| id.to_string(), |(_, view)| view)
    };
    api.read_state_blocking(page).await.map(Json)
}

/// Get a loss record.
#[utoipa::path(
    get, path = "/api/v1/losses/{id}", security(("token" = ["viewer"])),
    params(("id" = String, Path)), responses((status = OK, body = LossView))
)]
pub(crate) async fn loss(
    State(api): State<Arc<ApiState>>,
    _: Caller,
    Path(id): Path<String>,
) -> Result<Json<LossView>, Refusal> {
    let missing = Refusal::NotFound(format!("there is no loss {id}"));
    let Some(id) = ids::loss(&api, &id).await? else { return Err(missing) };
    let view = move |state: &EngineState| {
        let cell = state.cell_of_loss(id)?;
        cell.state.losses.get(&id).map(LossView::new)
    };
    api.read_state(view).await?.map(Json).ok_or(missing)
}
