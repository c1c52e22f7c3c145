//! Collects a list's rows from all shards. Each leader renders its own rows, and the page merges them by sort key.

use std::{ops::Range, sync::Arc};

use axum::{
    Extension, Json, Router,
    extract::{Path, Request, State},
    routing::get,
};
use futures::future::join;
use maud::{Markup, PreEscaped, html};
use serde::{Deserialize, Serialize};

use super::{ListFilters, ROWS_MAX, alerts, doctor, fleet, losses, pending, records};
use crate::{
    ApiState, error::Refusal, replicas::require_peer, server::request_limits::RequestClass,
    ui::widgets::percent_encode,
};

pub(in crate::ui) fn router() -> Router<Arc<ApiState>> {
    Router::new().route(
        "/-/replica/rows/{list}",
        get(serve_shard_part).route_layer(Extension(fleet::FleetCache::default())),
    )
}

#[derive(Clone, Copy, Debug, Deserialize)]
pub(super) enum ShardedList {
    Fleet,
    Incidents,
    Runs,
    Alerts,
    Losses,
    Doctor,
    Pending,
}

/// Rendered rows, each with its sort key.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct RenderedRows {
    rendered: Vec<(String, Vec<String>)>,
    /// The number of rows that precede the rendered ones.
    skipped: usize,
    pub(super) total: usize,
}

impl RenderedRows {
    pub(super) fn new<const N: usize>(
        skipped: usize,
        total: usize,
        rows: impl Iterator<Item = (String, [Markup; N])>,
    ) -> Self {
        Self {
            rendered: rows
                .map(|(key, cells)| (key, cells.map(Markup::into_string).into()))
                .collect(),
            skipped,
            total,
        }
    }

    fn merge(&mut self, other: Self, is_descending: bool) {
        self.total += other.total;
        self.rendered.extend(other.rendered);
        self.rendered.sort_by(|(a, _), (b, _)| if is_descending { b.cmp(a) } else { a.cmp(b) });
    }

    pub(super) fn page<const N: usize>(&self, offset: usize) -> impl Iterator<Item = [Markup; N]> {
        let rows = self.rendered.iter().skip(offset - self.skipped).take(ROWS_MAX);
        rows.map(|(_, cells)| {
            std::array::from_fn(|n| PreEscaped(cells.get(n).cloned().unwrap_or_default()))
        })
    }

    /// The key of the first page's last row, if more rows follow.
    pub(super) fn next_page_cursor(&self) -> Option<&str> {
        self.rendered
            .get(ROWS_MAX - 1)
            .filter(|_| self.total > ROWS_MAX)
            .map(|(key, _)| key.as_str())
    }
}

/// One shard's contribution to a list page. The fields other than `rows` are used only by the fleet page.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct ShardListPart {
    pub(super) rows: RenderedRows,
    pub(super) tasks: RenderedRows,
    /// The number of matching clusters of each severity.
    pub(super) severities: [usize; 4],
    pub(super) clusters: usize,
}

impl From<RenderedRows> for ShardListPart {
    fn from(rows: RenderedRows) -> Self {
        Self { rows, ..Self::default() }
    }
}

/// The range of rows that this shard must render for the page that starts at `offset`. With replicas, the range starts
/// at 0, because any of this shard's earlier rows could land on that page once the shards' rows are merged.
pub(super) fn row_window(api: &ApiState, offset: usize) -> Range<usize> {
    (if api.replica().is_some() { 0 } else { offset })..offset.saturating_add(ROWS_MAX)
}

/// Returns the merged list, and a notice that names the shards that it lacks.
pub(super) async fn collect_from_shards(
    api: &ApiState,
    list: ShardedList,
    filters: &ListFilters,
    own: impl Future<Output = Result<ShardListPart, Refusal>>,
) -> Result<(ShardListPart, Markup), Refusal> {
    let Some(replica) = api.replica() else { return Ok((own.await?, html! {})) };
    let [q, cluster, state, after] = [&filters.q, &filters.cluster, &filters.state, &filters.after]
        .map(|value| percent_encode(value));
    let [response, playbook, since] =
        [&filters.response, &filters.playbook, &filters.since].map(|value| percent_encode(value));
    let target = format!(
        "/-/replica/rows/{list:?}?q={q}&cluster={cluster}&state={state}&after={after}\
         &response={response}&playbook={playbook}&since={since}"
    );
    let (own, (others, missing)) =
        join(own, replica.get_from_other_shards::<ShardListPart>(&target)).await;
    let mut all = own?;
    let is_newest_first =
        matches!(list, ShardedList::Incidents | ShardedList::Runs | ShardedList::Losses);
    for part in others {
        all.rows.merge(part.rows, is_newest_first);
        all.tasks.merge(part.tasks, false);
        all.severities = std::array::from_fn(|n| all.severities[n] + part.severities[n]);
        all.clusters += part.clusters;
    }
    Ok((all, missing_shards_notice(&missing)))
}

pub(super) fn missing_shards_notice(missing: &[String]) -> Markup {
    html! {
        @if !missing.is_empty() {
            p #missing-shards .notice.bad {
                "This page is incomplete. Missing shards: " (missing.join(", ")) ". Run " code { "quorate replicas" } " for details."
            }
        }
    }
}

/// Gives another replica this shard's part.
async fn serve_shard_part(
    Extension(cache): Extension<fleet::FleetCache>,
    State(api): State<Arc<ApiState>>,
    Path(list): Path<ShardedList>,
    filters: ListFilters,
    mut request: Request,
) -> Result<Json<ShardListPart>, Refusal> {
    require_peer(&api, &mut request)?;
    let _permit = api.request_limits.try_acquire(RequestClass::Read)?;
    let part = match list {
        ShardedList::Fleet => fleet::shard_part(&api, filters, cache).await,
        ShardedList::Incidents => records::incidents_part(&api, &filters).await,
        ShardedList::Runs => records::runs_part(&api, &filters).await,
        ShardedList::Alerts => alerts::shard_part(&api, filters).await,
        ShardedList::Losses => losses::shard_part(&api, filters).await,
        ShardedList::Doctor => doctor::shard_part(&api, filters).await,
        ShardedList::Pending => pending::shard_part(&api).await,
    };
    part.map(Json)
}
