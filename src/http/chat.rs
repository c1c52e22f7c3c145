//! Carries out the decisions that users make with a chat's buttons.
//!
//! Each request is checked and audited as if it had come through the API. A replica forwards a decision to the leader of
//! its cluster's shard.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    body::{Bytes, to_bytes},
    extract::{Request, State},
};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    API_BODY_MAX, ApiState,
    audit::Entry,
    auth::Caller,
    error::{Refusal, truncate_value},
    replicas::require_peer,
    routes::commands::required_approver_role,
};
use quorate_domain::{
    base::{attribution::Attribution, id::RunId},
    rules::response::Role,
};
use quorate_engine::commands::OperatorCommand;
use quorate_explain::{needs_full_review, request_token};

pub(crate) const REPLICA_DECISIONS_PATH: &str = "/-/replica/decisions";

/// How long another replica may take for all requests of one decision.
const FORWARD_TIMEOUT: Duration = Duration::from_mins(1);
/// How long the snooze button holds an incident.
pub const CHAT_SNOOZE: Duration = Duration::from_hours(4);

/// What a button does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChatAction {
    /// Approves the requests.
    Approve,
    /// Denies them.
    Deny,
    /// Denies them, and snoozes their incidents.
    Snooze,
}

/// A click on a button.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChatDecision {
    /// The user, as the journal and the audit log name them.
    pub by: String,
    /// The name of the user's role. `None` if the configuration gives them none.
    pub role: Option<String>,
    /// What the button does.
    pub action: ChatAction,
    /// The cluster of the requests.
    pub cluster: String,
    /// The requests that were shown: each run's short ID, and its [`request_token`].
    pub requests: Vec<(String, String)>,
}

impl ChatDecision {
    fn reason(&self) -> &'static str {
        match self.action {
            ChatAction::Approve => "Approved in Slack",
            ChatAction::Deny | ChatAction::Snooze => "Denied in Slack",
        }
    }

    fn caller(&self) -> Result<Caller, Refusal> {
        let role = self.role.as_deref().and_then(Role::parse).ok_or_else(|| {
            Refusal::Forbidden(format!("{} has no role in quorate's `notify.slack`", self.by))
        })?;
        Ok(Caller { name: self.by.clone(), role })
    }
}

impl ApiState {
    /// Carries out a decision. Returns the reason for each request that was left unchanged.
    pub async fn decide_from_chat(&self, decision: &ChatDecision) -> Vec<String> {
        let Some(replica) = self.replica() else { return self.decide_here(decision).await };
        let placement = replica.fleet.placement();
        let shard = placement.shard_of(&decision.cluster);
        if replica.leads(shard) {
            return self.decide_here(decision).await;
        }
        let body = Bytes::from(json!(decision).to_string());
        let reply =
            replica.post_to_shard(shard, REPLICA_DECISIONS_PATH, body, FORWARD_TIMEOUT).await;
        reply.unwrap_or_else(|refusal| vec![refusal.message().into_owned()])
    }

    async fn decide_here(&self, decision: &ChatDecision) -> Vec<String> {
        let mut refusals = Vec::new();
        for (short, token) in &decision.requests {
            let cell = self.handle.state().cell(&decision.cluster);
            let run = cell.and_then(|cell| {
                cell.state.runs.keys().rev().find(|id| id.short() == *short).copied()
            });
            let result = self.decide_request(decision, run, token).await;
            let name =
                run.map_or_else(|| truncate_value(short).into_owned(), |run| run.to_string());
            self.audit_chat_decision(decision, (&name, token), &result).await;
            let refusal = result.err().map(|refusal| refusal.message().into_owned());
            refusals.extend(refusal.filter(|message| !refusals.contains(message)));
        }
        refusals
    }

    async fn decide_request(
        &self,
        decision: &ChatDecision,
        run: Option<RunId>,
        token: &str,
    ) -> Result<String, Refusal> {
        let (caller, state) = (decision.caller()?, self.handle.state());
        caller.require(Role::Operator)?;
        let cell = state.cell(&decision.cluster);
        let found =
            cell.as_ref().zip(run).and_then(|(cell, id)| Some((cell, cell.state.runs.get(&id)?)));
        let (cell, run) =
            found.ok_or_else(|| Refusal::NotFound("The run no longer exists.".into()))?;
        let id = run.id.short();
        let Some((_, ask)) =
            run.approval_request.as_ref().filter(|_| request_token(run).as_deref() == Some(token))
        else {
            return Err(Refusal::Stale(match (&run.approval, &run.denied) {
                _ if run.is_awaiting_approval() => {
                    format!("The request of {id} has changed since it was shown.")
                }
                (_, Some((by, _))) => format!("{by} has already denied {id}."),
                (Some(approval), _) => format!("{} has already approved {id}.", approval.by),
                (None, None) => format!("The request of {id} has expired or was withdrawn."),
            }));
        };
        if needs_full_review(cell, run) {
            return Err(Refusal::Forbidden(format!(
                "{id} cannot be decided in a chat. Review it with `quorate why {id}`."
            )));
        }
        let said = Attribution { by: caller.name.clone(), reason: decision.reason().into() };
        let command = match decision.action {
            ChatAction::Approve => {
                caller.require(required_approver_role(state, run.id))?;
                OperatorCommand::Approve {
                    run: run.id,
                    attribution: said,
                    digest: Some(ask.digest.clone()),
                    max_loss: None,
                }
            }
            ChatAction::Snooze if run.incident.is_some() => {
                OperatorCommand::Snooze(run.id, said, CHAT_SNOOZE)
            }
            ChatAction::Deny | ChatAction::Snooze => OperatorCommand::Deny(run.id, said),
        };
        Ok(self.send_command(command).await?.0.message)
    }

    async fn audit_chat_decision(
        &self,
        decision: &ChatDecision,
        (run, token): (&str, &str),
        result: &Result<String, Refusal>,
    ) {
        let mut suppressed = 0;
        // Anyone in the channel can click, so limit the entries of those who have no role.
        if let Some(refusal) = result.as_ref().err().filter(|_| decision.role.is_none()) {
            let Some(line) = self.refusal_log.line_unless_suppressed("chat command", refusal)
            else {
                return;
            };
            suppressed = line.suppressed;
        }
        let verb = if decision.action == ChatAction::Approve { "approve" } else { "deny" };
        let (status, answer) = match result {
            Ok(message) => (200, message.clone()),
            Err(refusal) => (refusal.status().0.as_u16(), refusal.message().into_owned()),
        };
        let entry = Entry {
            at: self.clock.now(),
            by: Some(decision.by.clone()),
            from: None,
            path: format!("/api/v1/runs/{run}/{verb}"),
            reason: Some(decision.reason().into()),
            terms: Some(
                json!({"button": decision.action, "request": truncate_value(token)}).to_string(),
            ),
            status: Some(status),
            answer,
            suppressed,
        };
        entry.write(self.audit_log()).await;
    }
}

/// Receives a decision that another replica has forwarded.
pub(crate) async fn receive(
    State(api): State<Arc<ApiState>>,
    mut request: Request,
) -> Result<Json<Vec<String>>, Refusal> {
    require_peer(&api, &mut request)?;
    let body = to_bytes(request.into_body(), API_BODY_MAX).await;
    let body = body.map_err(|error| Refusal::unusable(error.to_string()))?;
    let decision =
        serde_json::from_slice(&body).map_err(|error| Refusal::unusable(error.to_string()))?;
    // A task of its own finishes the audit entries even if the sender disconnects.
    let decided = tokio::spawn(async move { api.decide_here(&decision).await }).await;
    decided.map(Json).map_err(|error| Refusal::Unavailable(error.to_string()))
}
