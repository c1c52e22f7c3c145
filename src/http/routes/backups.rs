//! `GET /api/v1/clusters/NAME/backups` lists a cluster's backups.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
};

use crate::{ApiState, auth::Caller, error::Refusal};
use quorate_explain::BackupsView;

/// List the backups on the members' hosts, on the server and in the bucket.
#[utoipa::path(
    get, path = "/api/v1/clusters/{name}/backups", security(("token" = ["viewer"])),
    params(("name" = String, Path)), responses((status = OK, body = BackupsView))
)]
pub(crate) async fn backups(
    State(api): State<Arc<ApiState>>,
    _: Caller,
    Path(name): Path<String>,
) -> Result<Json<BackupsView>, Refusal> {
    list_backups(&api, name).await.map(Json)
}

/// Reads every place that has backups of a cluster.
pub(crate) async fn list_backups(api: &ApiState, name: String) -> Result<BackupsView, Refusal> {
    let missing = || Refusal::NotFound(format!("there is no cluster {name} with etcd"));
    let cell = api.handle.state().cell(&name).filter(|cell| cell.inventory().has_etcd());
    let cell = cell.ok_or_else(missing)?;
    let listings = api.handle.list_backups(cell.name().clone()).await.ok_or_else(missing)?;
    Ok(BackupsView::new(&cell, listings, api.handle.state().now()))
}
