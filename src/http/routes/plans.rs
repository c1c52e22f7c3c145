//! `POST /api/v1/plans` previews a playbook and needs only the viewer role. `POST /api/v1/runs` runs it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use axum::{Json, extract::State};
use serde::Deserialize;
use serde_json::Value as Json_;

use super::commands::AuditedJson;
use crate::{ApiState, auth::Caller, error::Refusal, server::request_limits::RequestClass};
use quorate_domain::{
    base::id::ClusterName,
    cell::commands::types::{ManualRunRequest, OperatorCommandError},
    incident::reason::Reason,
    rules::{expr::Value, response::Role},
};
use quorate_engine::{commands, state::EngineState};
use quorate_explain::{CommandResultView, PlanView};

/// How long a request waits for a fresh probe of a cluster. It allows for `watch.timeout`, which is up to a minute, and
/// for the subsequent checks of the tools on the hosts. After this time, a plan uses the results known so far.
pub const FRESH_PROBE_TIMEOUT: Duration = Duration::from_secs(75);

/// A playbook to preview.
#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PlanRequest {
    /// The playbook's name.
    pub(crate) playbook: String,
    /// The target cluster.
    pub(crate) cluster: String,
    /// Playbook parameters.
    #[schema(value_type = Object)]
    #[serde(default)]
    pub(crate) params: BTreeMap<String, Json_>,
    /// Also explain each step and guard.
    #[serde(default)]
    pub(crate) explain: bool,
}

/// A playbook to run.
#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RunRequest {
    /// The playbook's name.
    playbook: String,
    /// The target cluster.
    cluster: String,
    /// Playbook parameters.
    #[schema(value_type = Object)]
    #[serde(default)]
    params: BTreeMap<String, Json_>,
    /// The reason for the audit log, 1 to 2,000 characters.
    #[schema(value_type = String)]
    reason: Option<String>,
    /// Guards to bypass, as in `quorate run --override`.
    #[serde(default)]
    r#override: Vec<String>,
}

/// Converts JSON parameters to expression values.
fn convert_params(params: &BTreeMap<String, Json_>) -> Result<BTreeMap<String, Value>, Refusal> {
    let value = |(name, json): (&String, &Json_)| {
        let value = Value::from_json(json);
        let value = value
            .ok_or_else(|| Refusal::Usage(format!("params.{name} must not be or contain null")))?;
        Ok((name.clone(), value))
    };
    params.iter().map(value).collect()
}

/// Run a playbook manually.
#[utoipa::path(
    post, path = "/api/v1/runs", operation_id = "start_run", security(("token" = ["operator"])),
    request_body = RunRequest, responses((status = OK, body = CommandResultView))
)]
pub(crate) async fn run(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    AuditedJson(order): AuditedJson<RunRequest>,
) -> Result<Json<CommandResultView>, Refusal> {
    caller.require(Role::Operator)?;
    let said = caller.into_attribution(order.reason)?;
    let params = convert_params(&order.params)?;
    let reason = |word: &String| {
        Reason::parse(word)
            .ok_or_else(|| Refusal::Usage(format!("{word:?} is not the name of a guard")))
    };
    let overrides: Vec<_> = order.r#override.iter().map(reason).collect::<Result<_, _>>()?;
    // Refuse duplicates. The audit log truncates long bodies, so a caller could repeat a guard's name to push the rest
    // of the command out of the log.
    if overrides.iter().collect::<BTreeSet<_>>().len() < overrides.len() {
        return Err(Refusal::Usage("a guard is named twice in `override`".into()));
    }
    let (cluster, playbook) = (ClusterName::from(order.cluster), order.playbook);
    let _place = api.request_limits.try_acquire(RequestClass::Plan)?; // probing takes longer than a command
    // Probe first, so that the guards judge the current state.
    let looked = api.handle.probe_now(cluster.clone());
    tokio::time::timeout(FRESH_PROBE_TIMEOUT, looked).await.unwrap_or_default();
    let by_hand = ManualRunRequest { cluster, playbook, params, attribution: said, overrides };
    api.send_command(commands::OperatorCommand::Run(Box::new(by_hand))).await
}

/// Preview a playbook without changing anything.
#[utoipa::path(
    post, path = "/api/v1/plans", security(("token" = ["viewer"])),
    request_body = PlanRequest, responses((status = OK, body = PlanView))
)]
pub(crate) async fn plan(
    State(api): State<Arc<ApiState>>,
    _: Caller,
    AuditedJson(order): AuditedJson<PlanRequest>,
) -> Result<Json<PlanView>, Refusal> {
    probe_and_preview(&api, order).await.map(Json)
}

/// Builds a plan for the API or the web UI.
pub(crate) async fn probe_and_preview(
    api: &ApiState,
    order: PlanRequest,
) -> Result<PlanView, Refusal> {
    let params = convert_params(&order.params)?;
    let cluster = ClusterName::from(order.cluster);
    // Probe first, so that the plan shows the current state. An unresponsive member takes the whole probe timeout.
    let looked = api.handle.probe_now(cluster.clone());
    tokio::time::timeout(FRESH_PROBE_TIMEOUT, looked).await.unwrap_or_default();
    let preview = move |state: &EngineState| {
        let cell = state.cell(cluster.as_str());
        let cell =
            cell.ok_or_else(|| OperatorCommandError::NotFound(format!("cluster {cluster}")))?;
        let planned = cell.plan_manual_run(&order.playbook, params.clone(), state.now())?;
        Ok::<_, commands::CommandError>(PlanView::new(
            (state, &cell),
            &planned,
            params,
            order.explain,
        ))
    };
    Ok(api.read_state(preview).await??)
}
