//! The routes for approve, deny, retry, stop, resume, abandon, ack, attest, accept-history, pause and reset-breaker.
//!
//! These handlers check the caller's role and require a reason. The engine decides whether the command is possible.
//!
//! | Command | Minimum role |
//! |---|---|
//! | approve | what the response's `approval.role` says, else approver |
//! | attest, accept-history | approver: they allow a member's data to be discarded |
//! | clean | approver: it deletes data |
//! | reset-breaker | approver: it lets repairs disrupt nodes without approval again |
//! | deny, retry, stop, resume, abandon, ack, pause, unpause | operator |

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    body::Body,
    extract::{FromRequest, Path, Request, State},
};
use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    API_BODY_MAX, ApiState, FRESH_PROBE_TIMEOUT,
    audit::middleware::CapturedCommandBody,
    auth::{Caller, identity::CallerIdentity},
    error::Refusal,
};
use quorate_domain::{
    base::{
        attribution::Attribution,
        id::{ClusterName, IncidentId, LossId, MemberName, RunId},
        text,
        time::{Time, parse_duration},
    },
    cell::commands::types::AttestationOptions,
    rules::response::Role,
};
use quorate_engine::{
    commands::{CommandError, OperatorCommand, OperatorCommandError},
    state::EngineState,
};
use quorate_explain::CommandResultView;

/// Longest reason, in characters.
const REASON_CHARS_MAX: usize = 2000;

/// How long an attestation stays valid if the request gives no duration.
const DEFAULT_ATTESTATION_VALIDITY: Duration = Duration::from_hours(1);

type CommandResponse = Result<Json<CommandResultView>, Refusal>;

/// An extractor for a JSON request body. For a command, it also captures the body for the audit log.
pub(crate) struct AuditedJson<T>(pub(crate) T);

impl<T: DeserializeOwned> FromRequest<Arc<ApiState>> for AuditedJson<T> {
    type Rejection = Refusal;

    async fn from_request(request: Request<Body>, _: &Arc<ApiState>) -> Result<Self, Refusal> {
        let because = request.extensions().get::<CapturedCommandBody>().cloned();
        let body = axum::body::to_bytes(request.into_body(), API_BODY_MAX).await;
        let body = body.map_err(|_| {
            Refusal::TooLarge(format!(
                "the request body is incomplete or larger than {}",
                text::bytes(API_BODY_MAX as u64)
            ))
        })?;
        if let Some(statement) = because {
            statement.record(&body);
        }
        // serde would accept an array for a struct, but the audit log records only objects.
        if body.trim_ascii_start().starts_with(b"[") {
            return Err(Refusal::Usage(
                "the request body must be a JSON object, not a list".into(),
            ));
        }
        serde_json::from_slice(&body).map(Self).map_err(|error| Refusal::Usage(error.to_string()))
    }
}

/// A command that needs only a reason.
#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CommandRequest {
    /// The reason for the audit log, 1 to 2,000 characters.
    #[schema(value_type = String)]
    reason: Option<String>,
}

/// An approval.
#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ApproveRequest {
    /// The reason for the audit log, 1 to 2,000 characters.
    #[schema(value_type = String)]
    reason: Option<String>,
    /// The run's full `ask.digest`. The approval is refused if the request has changed. Required of browsers.
    digest: Option<String>,
    /// The most revisions that may be lost. Default: the upper bound in the request.
    max_loss: Option<u64>,
}

/// A denial.
#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DenyRequest {
    /// The reason for the audit log, 1 to 2,000 characters.
    #[schema(value_type = String)]
    reason: Option<String>,
    /// How long to hold the run's incident, such as `4h`. At most `30d`. Also works after a denial.
    snooze: Option<String>,
}

/// An attestation that a member is permanently lost.
#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
pub(crate) struct AttestRequest {
    /// The member's name, or with `off` the node's.
    member: String,
    /// The reason for the audit log, 1 to 2,000 characters.
    #[schema(value_type = String)]
    reason: Option<String>,
    /// How long the attestation is valid. Default: `1h`.
    r#for: Option<String>,
    /// When the member last took part in writes.
    #[schema(value_type = Option<String>, format = DateTime)]
    since: Option<Time>,
    /// Attest even if the data is still readable or the process cannot be observed.
    #[serde(default)]
    despite_data: bool,
    /// The host was replaced, and the old one is permanently off.
    #[serde(default)]
    new_machine: bool,
    /// Attest that the node's machine is off, which releases its pods. No other option applies.
    #[serde(default)]
    off: bool,
    /// Withdraw the attestation.
    #[serde(default)]
    revoke: bool,
}

/// The acceptance of a cluster's new history.
#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct AcceptHistoryRequest {
    /// The reason for the audit log, 1 to 2,000 characters.
    #[schema(value_type = String)]
    reason: Option<String>,
    /// The previous members that quorate cannot observe are permanently off.
    #[serde(default)]
    others_off: bool,
}

/// A pause of repairs.
#[derive(Debug, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PauseRequest {
    /// The reason for the audit log, 1 to 2,000 characters.
    #[schema(value_type = String)]
    reason: Option<String>,
    /// How long to pause, such as `30m`. Default: until unpaused.
    r#for: Option<String>,
}

impl Caller {
    pub(super) fn into_attribution(self, reason: Option<String>) -> Result<Attribution, Refusal> {
        let reason = reason.unwrap_or_default().trim().to_owned();
        if reason.is_empty() {
            return Err(Refusal::Usage("a `reason` is needed for the audit log".into()));
        }
        if reason.chars().count() > REASON_CHARS_MAX {
            return Err(Refusal::Usage(format!(
                "`reason` has more than {REASON_CHARS_MAX} characters"
            )));
        }
        Ok(Attribution { by: self.name, reason })
    }
}

impl ApiState {
    pub(crate) async fn send_command(&self, command: OperatorCommand) -> CommandResponse {
        let reply =
            tokio::time::timeout(crate::RESPONSE_TIMEOUT, self.handle.command(command)).await;
        let late = |_| {
            Refusal::Unavailable(
                "The engine did not respond in time. The command may still be applied, so check \
                 `quorate status` before you retry."
                    .into(),
            )
        };
        let reply = reply.map_err(late)??;
        Ok(Json(CommandResultView {
            message: reply.message(),
            summary: reply.text,
            run: reply.started,
        }))
    }
}

fn parse_run_id(id: &str) -> Result<RunId, Refusal> {
    RunId::parse(id).ok_or_else(|| Refusal::NotFound(format!("there is no run {id}")))
}

fn parse_duration_field(name: &str, text: Option<&str>) -> Result<Option<Duration>, Refusal> {
    let span = text.map(parse_duration).transpose();
    match span.map_err(|error| Refusal::Usage(format!("{name}: {error}")))? {
        Some(Duration::ZERO) => Err(Refusal::Usage(format!("{name}: must be longer than 0s"))),
        span => Ok(span),
    }
}

/// Approve a run. A response's `approval.role` can lower the role to operator.
#[utoipa::path(
    post, path = "/api/v1/runs/{id}/approve", security(("token" = ["approver"])),
    params(("id" = String, Path)), request_body = ApproveRequest, responses((status = OK, body = CommandResultView))
)]
pub(crate) async fn approve(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    identity: CallerIdentity,
    Path(id): Path<String>,
    AuditedJson(order): AuditedJson<ApproveRequest>,
) -> CommandResponse {
    caller.require(Role::Operator)?;
    let run = parse_run_id(&id)?;
    let least = api.read_state(move |state| required_approver_role(state, run)).await?;
    caller.require(least)?;
    if identity.is_browser() && order.digest.as_deref().is_none_or(str::is_empty) {
        return Err(Refusal::Usage(
            "An approval from a browser needs the `digest` of the request that was shown.".into(),
        ));
    }
    let said = caller.into_attribution(order.reason)?;
    let (digest, max_loss) = (order.digest, order.max_loss);
    api.send_command(OperatorCommand::Approve { run, attribution: said, digest, max_loss }).await
}

/// The minimum role for approving a run: its response's `approval.role`, or else approver. A roll-back always needs an
/// approver.
pub(crate) fn required_approver_role(state: &EngineState, run: RunId) -> Role {
    let role = || {
        let cell = state.cell_of_run(run)?;
        let run = cell.state.runs.get(&run).filter(|run| !run.plan.is_roll_back())?;
        let (response, _) = cell.run_response_and_subject(run)?;
        Some(response.approval.role)
    };
    role().unwrap_or(Role::Approver)
}

/// Deny an approval request, and optionally snooze its incident.
#[utoipa::path(
    post, path = "/api/v1/runs/{id}/deny", security(("token" = ["operator"])),
    params(("id" = String, Path)), request_body = DenyRequest, responses((status = OK, body = CommandResultView))
)]
pub(crate) async fn deny(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    Path(id): Path<String>,
    AuditedJson(order): AuditedJson<DenyRequest>,
) -> CommandResponse {
    caller.require(Role::Operator)?;
    let (run, said) = (parse_run_id(&id)?, caller.into_attribution(order.reason)?);
    let command = match parse_duration_field("snooze", order.snooze.as_deref())? {
        Some(lasts) => OperatorCommand::Snooze(run, said, lasts),
        None => OperatorCommand::Deny(run, said),
    };
    api.send_command(command).await
}

/// Try an incident's repair again now, despite a snooze, a denial, a cooldown, a backoff or the attempt limit.
#[utoipa::path(
    post, path = "/api/v1/incidents/{id}/retry", security(("token" = ["operator"])),
    params(("id" = String, Path)), request_body = CommandRequest, responses((status = OK, body = CommandResultView))
)]
pub(crate) async fn retry(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    Path(id): Path<String>,
    AuditedJson(order): AuditedJson<CommandRequest>,
) -> CommandResponse {
    caller.require(Role::Operator)?;
    let incident = IncidentId::parse(&id);
    let incident =
        incident.ok_or_else(|| Refusal::NotFound(format!("there is no incident {id}")))?;
    api.send_command(OperatorCommand::Retry(incident, caller.into_attribution(order.reason)?)).await
}

/// Stop a run before its point of no return, and roll it back.
#[utoipa::path(
    post, path = "/api/v1/runs/{id}/stop", security(("token" = ["operator"])),
    params(("id" = String, Path)), request_body = CommandRequest, responses((status = OK, body = CommandResultView))
)]
pub(crate) async fn stop(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    Path(id): Path<String>,
    AuditedJson(order): AuditedJson<CommandRequest>,
) -> CommandResponse {
    caller.require(Role::Operator)?;
    let (run, said) = (parse_run_id(&id)?, caller.into_attribution(order.reason)?);
    api.send_command(OperatorCommand::Stop(run, said)).await
}

/// Resume a parked run.
#[utoipa::path(
    post, path = "/api/v1/runs/{id}/resume", security(("token" = ["operator"])),
    params(("id" = String, Path)), request_body = CommandRequest, responses((status = OK, body = CommandResultView))
)]
pub(crate) async fn resume(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    Path(id): Path<String>,
    AuditedJson(order): AuditedJson<CommandRequest>,
) -> CommandResponse {
    caller.require(Role::Operator)?;
    let (run, said) = (parse_run_id(&id)?, caller.into_attribution(order.reason)?);
    api.send_command(OperatorCommand::Resume(run, said)).await
}

/// Abandon a parked run.
#[utoipa::path(
    post, path = "/api/v1/runs/{id}/abandon", security(("token" = ["operator"])),
    params(("id" = String, Path)), request_body = CommandRequest, responses((status = OK, body = CommandResultView))
)]
pub(crate) async fn abandon(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    Path(id): Path<String>,
    AuditedJson(order): AuditedJson<CommandRequest>,
) -> CommandResponse {
    caller.require(Role::Operator)?;
    let (run, said) = (parse_run_id(&id)?, caller.into_attribution(order.reason)?);
    api.send_command(OperatorCommand::Abandon(run, said)).await
}

/// Delete the old data, copies and snapshots that a run kept.
#[utoipa::path(
    post, path = "/api/v1/runs/{id}/clean", security(("token" = ["approver"])),
    params(("id" = String, Path)), request_body = CommandRequest, responses((status = OK, body = CommandResultView))
)]
pub(crate) async fn clean(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    Path(id): Path<String>,
    AuditedJson(order): AuditedJson<CommandRequest>,
) -> CommandResponse {
    caller.require(Role::Approver)?;
    let (run, said) = (parse_run_id(&id)?, caller.into_attribution(order.reason)?);
    api.send_command(OperatorCommand::Clean(run, said)).await
}

/// Acknowledge possible data loss.
#[utoipa::path(
    post, path = "/api/v1/losses/{id}/ack", security(("token" = ["operator"])),
    params(("id" = String, Path)), request_body = CommandRequest, responses((status = OK, body = CommandResultView))
)]
pub(crate) async fn ack(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    Path(id): Path<String>,
    AuditedJson(order): AuditedJson<CommandRequest>,
) -> CommandResponse {
    caller.require(Role::Operator)?;
    let loss = LossId::parse(&id);
    let loss = loss.ok_or_else(|| Refusal::NotFound(format!("there is no loss {id}")))?;
    api.send_command(OperatorCommand::Ack(loss, caller.into_attribution(order.reason)?)).await
}

/// Attest that a member is permanently lost or that a node is off, or revoke a member's attestation.
#[utoipa::path(
    post, path = "/api/v1/clusters/{name}/attest", security(("token" = ["approver"])),
    params(("name" = String, Path)), request_body = AttestRequest, responses((status = OK, body = CommandResultView))
)]
pub(crate) async fn attest(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    Path(name): Path<String>,
    AuditedJson(order): AuditedJson<AttestRequest>,
) -> CommandResponse {
    caller.require(Role::Approver)?;
    let lasts = parse_duration_field("for", order.r#for.as_deref())?
        .unwrap_or(DEFAULT_ATTESTATION_VALIDITY);
    let (cluster, member) = (ClusterName::from(name), MemberName::from(order.member));
    let said = caller.into_attribution(order.reason)?;
    if order.off && order.revoke {
        let why = "A node's attestation cannot be revoked. Stop its run instead.";
        return Err(CommandError::from(OperatorCommandError::Invalid(why.into())).into());
    }
    if order.off {
        let command = OperatorCommand::AttestOff(cluster, member.as_str().into(), said);
        return api.send_command(command).await;
    }
    if order.revoke {
        return api.send_command(OperatorCommand::Revoke(cluster, member, said)).await;
    }
    let AttestRequest { since, despite_data, new_machine, .. } = order;
    let terms = AttestationOptions { duration: lasts, since, despite_data, new_machine };
    api.send_command(OperatorCommand::Attest { cluster, member, attribution: said, terms }).await
}

/// Accept a cluster that was restored or recreated outside quorate. Refused while the previous cluster answers.
#[utoipa::path(
    post, path = "/api/v1/clusters/{name}/accept-history", security(("token" = ["approver"])),
    params(("name" = String, Path)), request_body = AcceptHistoryRequest,
    responses((status = OK, body = CommandResultView))
)]
pub(crate) async fn accept_history(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    Path(name): Path<String>,
    AuditedJson(order): AuditedJson<AcceptHistoryRequest>,
) -> CommandResponse {
    caller.require(Role::Approver)?;
    let (cluster, said) = (ClusterName::from(name), caller.into_attribution(order.reason)?);
    // Probe first, because a previous member may have returned since the last probe.
    let probed = api.handle.probe_now(cluster.clone());
    tokio::time::timeout(FRESH_PROBE_TIMEOUT, probed).await.unwrap_or_default();
    let are_others_off = order.others_off;
    api.send_command(OperatorCommand::AcceptHistory { cluster, attribution: said, are_others_off })
        .await
}

/// Pause repairs of a cluster. The response says which open runs this cancels.
#[utoipa::path(
    post, path = "/api/v1/clusters/{name}/pause", security(("token" = ["operator"])),
    params(("name" = String, Path)), request_body = PauseRequest, responses((status = OK, body = CommandResultView))
)]
pub(crate) async fn pause(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    Path(name): Path<String>,
    AuditedJson(order): AuditedJson<PauseRequest>,
) -> CommandResponse {
    caller.require(Role::Operator)?;
    let lasts = parse_duration_field("for", order.r#for.as_deref())?;
    let said = caller.into_attribution(order.reason)?;
    api.send_command(OperatorCommand::Pause {
        cluster: ClusterName::from(name),
        attribution: said,
        duration: lasts,
    })
    .await
}

/// End a pause.
#[utoipa::path(
    post, path = "/api/v1/clusters/{name}/unpause", security(("token" = ["operator"])),
    params(("name" = String, Path)), request_body = CommandRequest, responses((status = OK, body = CommandResultView))
)]
pub(crate) async fn unpause(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    Path(name): Path<String>,
    AuditedJson(order): AuditedJson<CommandRequest>,
) -> CommandResponse {
    caller.require(Role::Operator)?;
    let said = caller.into_attribution(order.reason)?;
    api.send_command(OperatorCommand::Unpause(ClusterName::from(name), said)).await
}

/// Reset an open circuit breaker, so that repairs may disrupt nodes without approval again.
#[utoipa::path(
    post, path = "/api/v1/clusters/{name}/reset-breaker", security(("token" = ["approver"])),
    params(("name" = String, Path)), request_body = CommandRequest, responses((status = OK, body = CommandResultView))
)]
pub(crate) async fn reset_breaker(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    Path(name): Path<String>,
    AuditedJson(order): AuditedJson<CommandRequest>,
) -> CommandResponse {
    caller.require(Role::Approver)?;
    let said = caller.into_attribution(order.reason)?;
    api.send_command(OperatorCommand::ResetBreaker(ClusterName::from(name), said)).await
}
