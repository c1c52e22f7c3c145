//! `GET /api/v1/doctor/CLUSTER` runs the preflight checks.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
};

use crate::{ApiState, FRESH_PROBE_TIMEOUT, auth::Caller, error::Refusal, replicas::Replica};
use quorate_domain::{base::id::ClusterName, cell::commands::types::OperatorCommand};
use quorate_engine::state::EngineState;
use quorate_explain::DoctorReport;

/// Check the prerequisites of a repair now.
#[utoipa::path(
    get, path = "/api/v1/doctor/{cluster}", security(("token" = ["viewer"])),
    params(("cluster" = String, Path)), responses((status = OK, body = DoctorReport))
)]
pub(crate) async fn doctor(
    State(state): State<Arc<ApiState>>,
    _: Caller,
    Path(cluster): Path<String>,
) -> Result<Json<DoctorReport>, Refusal> {
    let cluster = ClusterName::from(cluster);
    let examined = state.handle.command(OperatorCommand::Preflight(cluster.clone()));
    match tokio::time::timeout(FRESH_PROBE_TIMEOUT, examined).await {
        Ok(examined) => examined?,
        Err(_) => return Err(Refusal::Unavailable("the doctor checks timed out".into())),
    };
    let found = move |state: &EngineState| DoctorReport::for_cluster(state, &cluster);
    let found = state.read_state(found).await?;
    let mut found =
        found.ok_or_else(|| Refusal::NotFound("the cluster is no longer configured".into()))?;
    if let Some(Replica { fleet, .. }) = state.replica() {
        let database = fleet.database_findings(&fleet.roster());
        found.checks.ok &= database.iter().all(|check| check.ok);
        found.checks.findings.extend(database.into_iter().filter(|check| !check.ok));
    }
    if let Some(check) = state.chat_check() {
        found.checks.ok &= check.ok;
        found.checks.findings.push(check);
    }
    found.checks = found.checks.with_reload_error(state.reload_error());
    Ok(Json(found))
}
