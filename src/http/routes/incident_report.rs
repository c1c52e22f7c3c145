//! `GET /api/v1/incidents/ID/report` returns an incident's report as JSON or Markdown.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, Query, State, rejection::QueryRejection},
    http::header::CONTENT_TYPE,
    response::{IntoResponse as _, Response},
};
use serde::Deserialize;

use super::ids;
use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    error::{Refusal, truncate_value},
};
use quorate_engine::state::EngineState;
use quorate_explain::{
    OutputAccess,
    incident_report::{IncidentReportView, journal_positions},
};

/// The format of an incident's report.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct IncidentReportQuery {
    /// `json` or `markdown`. Default: `json`.
    format: Option<String>,
}

/// Get an incident's report for a post-mortem.
#[utoipa::path(
    get, path = "/api/v1/incidents/{id}/report", security(("token" = ["viewer"])),
    params(("id" = String, Path), IncidentReportQuery),
    responses((status = OK, content((IncidentReportView = "application/json"), (String = "text/markdown"))))
)]
pub(crate) async fn incident_report(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    Path(id): Path<String>,
    query: Result<Query<IncidentReportQuery>, QueryRejection>,
) -> Result<Response, Refusal> {
    let Query(query) = query.map_err(|error| Refusal::Usage(error.body_text()))?;
    let is_markdown = match query.format.as_deref() {
        None | Some("json") => false,
        Some("markdown") => true,
        Some(other) => {
            let other = truncate_value(other);
            return Err(Refusal::Usage(format!(
                "{other:?} is not a valid format. Use json or markdown."
            )));
        }
    };
    let report = load_report(&api, &id, identity.output_access()).await?;
    let report = report.ok_or_else(|| explain_not_found(&id))?;
    Ok(if is_markdown {
        ([(CONTENT_TYPE, "text/markdown; charset=utf-8")], report.to_markdown()).into_response()
    } else {
        Json(report).into_response()
    })
}

fn explain_not_found(id: &str) -> Refusal {
    let id = truncate_value(id);
    Refusal::NotFound(if id.starts_with("inc_") {
        format!("there is no incident {id}. Finished records expire")
    } else if id.starts_with("run_") {
        format!("{id} names a run, but a report needs an incident. Find it: quorate why {id}")
    } else {
        format!(
            "{id:?} is not an incident id, which starts with inc_. List them: quorate incidents"
        )
    })
}

pub(crate) async fn load_report(
    api: &ApiState,
    id: &str,
    access: OutputAccess,
) -> Result<Option<IncidentReportView>, Refusal> {
    let Some(id) = ids::incident(api, id).await? else { return Ok(None) };
    let find = move |state: &EngineState| {
        let cell = state.cell_of_incident(id)?;
        let positions = journal_positions(&cell, cell.state.incidents.get(&id)?);
        Some((cell, positions))
    };
    let Some((cell, positions)) = api.read_state_blocking(find).await? else { return Ok(None) };
    let records = api.load_records(cell.name(), &positions).await?;
    let cell = api.load_cell_history(cell, Some(id), None).await?;
    let build = move |state: &EngineState| {
        // The incident is still a summary if retention has deleted its records in the meantime.
        let incident = cell.state.incidents.get(&id).filter(|one| !one.is_summary())?;
        Some(IncidentReportView::new(&cell, incident, &records, state.now(), access))
    };
    api.read_state_blocking(build).await
}
