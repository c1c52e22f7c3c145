//! `GET /api/v1/why/ID` explains an alert, incident, run or loss.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
};

use crate::{ApiState, auth::identity::CallerIdentity, error::Refusal};
use quorate_explain::{WhySubject, WhyView};

/// Explain an incident, run, loss record or alert.
#[utoipa::path(
    get, path = "/api/v1/why/{id}", security(("token" = ["viewer"])),
    params(("id" = String, Path)), responses((status = OK, body = WhyView))
)]
pub(crate) async fn why(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    Path(id): Path<String>,
) -> Result<Json<WhyView>, Refusal> {
    let question = WhySubject::parse(&id).ok_or_else(|| {
        Refusal::Usage(
            "expected an id (inc_…, run_…, loss_…) or a fingerprint of 16 hex digits".into(),
        )
    })?;
    let missing = format!("there is no {id}");
    let asked = question.clone();
    let mut about = api.read_state(move |state| asked.resolve(state)).await?;
    if let Some(cell) = about.cell.take() {
        about.cell = Some(api.load_cell_history(cell, about.incident, about.run).await?);
    }
    about.access = identity.output_access();
    let view = api.read_state(move |state| WhyView::new(state, &id, &question, &about)).await?;
    view.map(Json).ok_or(Refusal::NotFound(missing))
}
