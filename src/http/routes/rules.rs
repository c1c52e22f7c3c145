//! The routes of the playbook editor. One worker handles all drafts, so editing cannot slow repairs much.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Json,
    body::{Body, to_bytes},
    extract::State,
};
use serde::Serialize;
use tokio::{runtime, sync::oneshot, time::timeout};
use tracing::subscriber::{NoSubscriber, with_default};

use crate::{
    ApiState, RESPONSE_TIMEOUT,
    auth::Caller,
    editor::RuleTools,
    error::{Refusal, truncate_value},
};
use quorate_domain::{
    base::text,
    rules::{response::Role, yaml::FILE_BYTES_MAX},
};
use quorate_explain::draft::{BacktestView, Draft, DraftCheckView, ScenarioView};

/// The maximum size of a request that carries an edited rule file. It exceeds the size limit of a rule file to allow
/// for JSON escapes.
pub(crate) const BODY_MAX: usize = 3 * FILE_BYTES_MAX;

const WORKER_TIMEOUT: Duration = Duration::from_secs(30);

/// The worker's stack size. It equals that of the main thread, on which `quorate check` and `quorate test` run.
const STACK_BYTES: usize = 8 << 20;

/// The rule files as of the last successful start or reload.
#[derive(Serialize, utoipa::ToSchema)]
pub(crate) struct RulesView {
    /// The text of each file, by name.
    files: BTreeMap<String, String>,
    /// The first error of the last reload, if that failed.
    reload_error: Option<String>,
}

/// Get the loaded rule files.
#[utoipa::path(
    get, path = "/api/v1/rules", security(("token" = ["operator"])),
    responses((status = OK, body = RulesView))
)]
pub(crate) async fn rules(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
) -> Result<Json<RulesView>, Refusal> {
    caller.require(Role::Operator)?;
    Ok(Json(RulesView {
        files: api.rule_tools()?.files().clone(),
        reload_error: api.reload_error(),
    }))
}

/// Check a draft of a rule file.
#[utoipa::path(
    post, path = "/api/v1/rules/check", security(("token" = ["operator"])),
    request_body = Draft, responses((status = OK, body = DraftCheckView))
)]
pub(crate) async fn check(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    body: Body,
) -> Result<Json<DraftCheckView>, Refusal> {
    run_draft_on_worker(&api, &caller, body, |tools, draft, _| Ok(tools.check(draft))).await
}

/// Play the scenarios that a draft affects.
#[utoipa::path(
    post, path = "/api/v1/rules/test", security(("token" = ["operator"])),
    request_body = Draft, responses((status = OK, body = Vec<ScenarioView>))
)]
pub(crate) async fn scenarios(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    body: Body,
) -> Result<Json<Vec<ScenarioView>>, Refusal> {
    run_draft_on_worker(&api, &caller, body, RuleTools::run_scenarios).await
}

/// Re-evaluate the journal's decisions with a draft.
#[utoipa::path(
    post, path = "/api/v1/rules/backtest", security(("token" = ["operator"])),
    request_body = Draft, responses((status = OK, body = BacktestView))
)]
pub(crate) async fn backtest(
    State(api): State<Arc<ApiState>>,
    caller: Caller,
    body: Body,
) -> Result<Json<BacktestView>, Refusal> {
    run_draft_on_worker(&api, &caller, body, RuleTools::backtest).await
}

pub(crate) fn unknown_file_error(name: &str) -> Refusal {
    Refusal::NotFound(format!("no rule file named {:?} is loaded", truncate_value(name)))
}

async fn read_draft(body: Body, tools: &dyn RuleTools) -> Result<Draft, Refusal> {
    let too_large = || {
        let limit = text::bytes(FILE_BYTES_MAX as u64);
        Refusal::TooLarge(format!(
            "A rule file can have at most {limit}. Split it into several files."
        ))
    };
    let body = to_bytes(body, BODY_MAX).await.map_err(|_| too_large())?;
    let draft: Draft =
        serde_json::from_slice(&body).map_err(|error| Refusal::Usage(error.to_string()))?;
    match &draft.file {
        _ if draft.text.len() > FILE_BYTES_MAX => Err(too_large()),
        Some(name) if !tools.files().contains_key(name) => Err(unknown_file_error(name)),
        _ => Ok(draft),
    }
}

async fn run_draft_on_worker<T: Send + 'static>(
    api: &ApiState,
    caller: &Caller,
    body: Body,
    work: fn(&(dyn RuleTools + 'static), &Draft, Instant) -> Result<T, Refusal>,
) -> Result<Json<T>, Refusal> {
    caller.require(Role::Operator)?;
    let tools = api.rule_tools()?;
    let draft = read_draft(body, tools.as_ref()).await?;
    let turn = timeout(RESPONSE_TIMEOUT, Arc::clone(&api.editing).lock_owned()).await;
    let turn = turn.map_err(|_| {
        Refusal::Unavailable("The editor is busy with another draft. Try again shortly.".into())
    })?;
    let ((reply, result), runtime) = (oneshot::channel(), runtime::Handle::current());
    let job = move || {
        // The worker thread holds the lock that admits one draft at a time until it finishes, even if the client
        // disconnects.
        let (_turn, _context) = (turn, runtime.enter());
        // Simulated repairs must not appear in the server's log.
        let work = || work(tools.as_ref(), &draft, Instant::now() + WORKER_TIMEOUT);
        drop(reply.send(with_default(NoSubscriber::default(), work)));
    };
    let spawned =
        std::thread::Builder::new().name("editor".into()).stack_size(STACK_BYTES).spawn(job);
    spawned.map_err(|error| {
        Refusal::Unavailable(format!("cannot start the editor's worker: {error}"))
    })?;
    match timeout(WORKER_TIMEOUT + RESPONSE_TIMEOUT, result).await {
        Ok(Ok(result)) => result.map(Json),
        Ok(Err(_)) => {
            Err(Refusal::Unavailable("checking the draft panicked: a bug in quorate".into()))
        }
        Err(_) => Err(Refusal::Unavailable(
            "The check timed out. Use `quorate check` for this file.".into(),
        )),
    }
}
