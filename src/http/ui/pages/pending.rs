//! The number of open approval requests in the fleet. `assets/title.js` shows it in the tab's title.

use std::sync::Arc;

use axum::{Json, extract::State};
use serde::Serialize;

use super::{
    ListFilters,
    shards::{self, ShardListPart, ShardedList},
};
use crate::{ApiState, error::Refusal};

#[derive(Serialize)]
pub(super) struct PendingCount {
    approvals: usize,
    /// Whether every shard answered.
    complete: bool,
}

pub(super) async fn count(State(api): State<Arc<ApiState>>) -> Result<Json<PendingCount>, Refusal> {
    let filters = ListFilters::default();
    let (part, missing) =
        shards::collect_from_shards(&api, ShardedList::Pending, &filters, shard_part(&api)).await?;
    Ok(Json(PendingCount { approvals: part.rows.total, complete: missing.0.is_empty() }))
}

/// A list that has a total but no rows.
pub(super) async fn shard_part(api: &ApiState) -> Result<ShardListPart, Refusal> {
    api.read_state_blocking(|state| {
        let mut part = ShardListPart::default();
        for cell in state.cells() {
            part.rows.total +=
                cell.state.open_runs().filter(|run| run.is_awaiting_approval()).count();
        }
        part
    })
    .await
}
