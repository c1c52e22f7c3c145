//! `GET /api/v1/me` describes the caller.

use std::sync::Arc;

use axum::{Json, extract::State};
use serde::Serialize;

use crate::{
    ApiState,
    auth::identity::{AuthMethod, CallerIdentity},
};
use quorate_domain::rules::response::Role;

const COMMANDS_BY_ROLE: [(Role, &[&str]); 2] = [
    (
        Role::Operator,
        &["run", "deny", "stop", "resume", "abandon", "ack", "pause", "unpause", "reload"],
    ),
    (Role::Approver, &["approve", "attest", "clean", "reset-breaker", "accept-history"]),
];

/// The caller.
#[derive(Serialize, utoipa::ToSchema)]
pub(crate) struct Me {
    /// The name that the journal records.
    name: String,
    /// `viewer`, `operator` or `approver`.
    role: &'static str,
    method: AuthMethod,
    /// The commands that the role allows. A response's `approval.role` can also let operators approve.
    commands: Vec<&'static str>,
    /// The value for the `Quorate-Command-Secret` header. Only proxy users receive it here.
    #[serde(skip_serializing_if = "Option::is_none")]
    command_secret: Option<String>,
}

/// Get the caller's name, role and allowed commands.
#[utoipa::path(
    get, path = "/api/v1/me", security(("token" = ["viewer"])),
    responses((status = OK, body = Me))
)]
pub(crate) async fn me(State(api): State<Arc<ApiState>>, identity: CallerIdentity) -> Json<Me> {
    let CallerIdentity { caller, method } = identity;
    // A browser must send a secret header with each command. Only users who are authenticated by a proxy get that
    // secret here. A login session gets it once, at login, so that its cookie alone is never enough to send commands.
    let sessions = api.sessions.get().filter(|_| method == AuthMethod::Proxy);
    let allowed = COMMANDS_BY_ROLE.iter().filter(|(role, _)| caller.role >= *role);
    Json(Me {
        command_secret: sessions.map(|sessions| sessions.proxy_command_secret(&caller.name)),
        commands: allowed.flat_map(|(_, commands)| *commands).copied().collect(),
        role: caller.role.label(),
        name: caller.name,
        method,
    })
}
