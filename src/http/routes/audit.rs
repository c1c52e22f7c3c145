//! `GET /api/v1/audit` lists the audit log.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Query, State, rejection::QueryRejection},
};

use crate::{
    ApiState,
    audit::{
        Entry,
        list::{self, AuditQuery},
    },
    auth::Caller,
    error::Refusal,
};
use quorate_domain::rules::response::Role;
use quorate_explain::Page;

/// List the audit log, newest first.
#[utoipa::path(
    get, path = "/api/v1/audit", security(("token" = ["operator"])),
    params(AuditQuery), responses((status = OK, body = Page<Entry>))
)]
pub(crate) async fn audit(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    query: Result<Query<AuditQuery>, QueryRejection>,
) -> Result<Json<Page<Entry>>, Refusal> {
    caller.require(Role::Operator)?;
    let Query(query) = query.map_err(|error| Refusal::Usage(error.body_text()))?;
    list::read_audit_page(&api, query).await.map(Json)
}
