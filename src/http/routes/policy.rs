//! `GET /api/v1/clusters/NAME/policy` shows how each repair starts.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
};

use crate::{ApiState, auth::Caller, error::Refusal};
use quorate_explain::PolicyView;

/// Show for each repair whether it is automatic, asks or is off.
#[utoipa::path(
    get, path = "/api/v1/clusters/{name}/policy", security(("token" = ["viewer"])),
    params(("name" = String, Path)), responses((status = OK, body = PolicyView))
)]
pub(crate) async fn policy(
    State(api): State<Arc<ApiState>>,
    _: Caller,
    Path(name): Path<String>,
) -> Result<Json<PolicyView>, Refusal> {
    let missing = Refusal::NotFound(format!("there is no cluster {name}"));
    let view =
        api.read_state_blocking(move |state| Some(PolicyView::for_cell(&*state.cell(&name)?)));
    view.await?.map(Json).ok_or(missing)
}
