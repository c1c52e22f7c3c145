//! The page that runs a playbook manually: the choice of playbook, then its parameters.
//!
//! The query holds the form's state: `playbook=NAME`, `param.NAME=VALUE` for each parameter, and `preview`.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    extract::{Path, Query, State, rejection::QueryRejection},
    http::StatusCode,
    response::{IntoResponse as _, Response},
};
use maud::{Markup, html};
use serde_json::Value as Json;

use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    error::{Refusal, truncate_value},
    routes::plans::{self, PlanRequest},
    server::request_limits::RequestClass,
    ui::{
        layout::{NavSection, render_page},
        pages::{PageResult, non_empty, not_found, run_preview},
        widgets::{
            breadcrumbs, card, empty_placeholder, percent_encode, table, text_with_code_spans,
        },
    },
};
use quorate_domain::{
    base::{id::ClusterName, text::sentence},
    cell::Cell,
    rules::{
        expr::Value,
        playbook::{
            model::{DestructionLevel, Playbook},
            params::{Param, ParamType},
        },
    },
};
use quorate_explain::PlanView;

const TITLE: &str = "Run a playbook";
const PARAM_PREFIX: &str = "param.";

type FormQuery = BTreeMap<String, String>;

/// The link to this page.
pub(crate) fn button(cluster: &ClusterName) -> Markup {
    html! { a.button href=(form_path(cluster.as_str())) { (TITLE) } }
}

fn form_path(cluster: &str) -> String {
    format!("/ui/clusters/{}/run", percent_encode(cluster))
}

/// The address of a playbook's form. `settings` fill it in, and have the form `NAME=VALUE`.
pub(crate) fn filled_form_path(cluster: &str, playbook: &str, settings: &[&str]) -> String {
    let params = settings.iter().filter_map(|setting| setting.split_once('='));
    let params = params.map(|(name, value)| {
        format!("{PARAM_PREFIX}{}={}", percent_encode(name), percent_encode(value))
    });
    let query: Vec<_> =
        [format!("playbook={}", percent_encode(playbook))].into_iter().chain(params).collect();
    format!("{}?{}", form_path(cluster), query.join("&"))
}

pub(crate) async fn page(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    Path(name): Path<String>,
    query: Result<Query<FormQuery>, QueryRejection>,
) -> PageResult {
    let Query(mut query) = query.map_err(|error| Refusal::Usage(error.body_text()))?;
    let cell = api.handle.state().cell(&name).ok_or_else(|| not_found("cluster", &name))?;
    let wants_preview = query.remove("preview").is_some();
    let Some(chosen) = query.remove("playbook").filter(|chosen| !chosen.is_empty()) else {
        return Ok(render_choice(&identity, &cell));
    };
    let playbook = cell.setup.rules.playbooks.get(chosen.as_str()).ok_or_else(|| {
        Refusal::NotFound(format!("there is no playbook {}", truncate_value(&chosen)))
    })?;
    let params = parse_params(playbook, &query)?;
    let (status, result) = if wants_preview {
        match preview(&api, &name, &chosen, &params).await {
            Ok(plan) => (StatusCode::OK, run_preview::render(&identity, &plan, &params)),
            Err(refusal) => {
                let message = text_with_code_spans(&sentence(&refusal.message()));
                (refusal.status().0, html! { p.notice.bad role="alert" { (message) } })
            }
        }
    } else {
        (StatusCode::OK, html! {})
    };
    let body = html! {
        header.title {
            (breadcrumbs(cell.name(), html! { a href=(form_path(cell.name().as_str())) { (TITLE) } (chosen) }))
            h1 { (chosen) } (destruction_badge(playbook))
            p { (playbook.description) }
        }
        div.columns.run-form {
            (card("Parameters", render_parameters(&cell, playbook, &query)))
            div.stack { (result) }
        }
        script type="module" src="/ui/assets/run-form.js" {}
    };
    let title = format!("Run {chosen} in {name}");
    Ok((status, render_page(Some(&identity), NavSection::Fleet, &title, body)).into_response())
}

/// Does what `POST /api/v1/plans` does, under the same concurrency limit.
async fn preview(
    api: &ApiState,
    cluster: &str,
    playbook: &str,
    params: &BTreeMap<String, Json>,
) -> Result<PlanView, Refusal> {
    let _permit = api.request_limits.try_acquire(RequestClass::Plan)?;
    let request = PlanRequest {
        playbook: playbook.to_owned(),
        cluster: cluster.to_owned(),
        params: params.clone(),
        explain: true,
    };
    plans::probe_and_preview(api, request).await
}

/// The parameters that are not blank. Values stay strings, which the planner converts to the declared types. A list can
/// also be given as JSON.
fn parse_params(playbook: &Playbook, query: &FormQuery) -> Result<BTreeMap<String, Json>, Refusal> {
    let mut params = BTreeMap::new();
    for (key, value) in query {
        let name = key.strip_prefix(PARAM_PREFIX);
        let declared = playbook.params.iter().find(|one| name == Some(one.name.as_str()));
        let Some(declared) = declared else {
            return Err(Refusal::Usage(format!(
                "{:?} is not a parameter of {}. Remove it from the address. Parameters have the form \
                 {PARAM_PREFIX}NAME=VALUE.",
                truncate_value(key),
                playbook.name
            )));
        };
        let Some(text) = non_empty(value) else { continue };
        let items = serde_json::from_str::<Vec<Json>>(text).ok().filter(|_| is_list(declared));
        params.insert(declared.name.clone(), items.map_or_else(|| Json::from(text), Json::Array));
    }
    Ok(params)
}

fn is_list(param: &Param) -> bool {
    matches!(param.ty, ParamType::List | ParamType::Voters)
}

/// Marks a playbook that destroys something.
pub(crate) fn destruction_badge(playbook: &Playbook) -> Markup {
    match playbook.destroys {
        DestructionLevel::Nothing => html! {},
        DestructionLevel::Member => html! { span.badge.warn { "Replaces a member" } },
        DestructionLevel::Data => html! { span.badge.bad { "Can lose data" } },
    }
}

fn render_choice(identity: &CallerIdentity, cell: &Cell) -> Response {
    let playbooks = cell.setup.rules.playbooks.values();
    let rows: Vec<_> = playbooks
        .filter(|playbook| !playbook.is_helper && cell.is_suitable(playbook))
        .map(|playbook| {
            let name = playbook.name.as_str();
            [
                html! { a href={ "?playbook=" (percent_encode(name)) } { (name) } },
                html! { (playbook.description) " " (destruction_badge(playbook)) },
            ]
        })
        .collect();
    let body = html! {
        header.title {
            (breadcrumbs(cell.name(), TITLE))
            h1 { (TITLE) }
            p { "Choose a playbook. You see a preview before anything starts." }
        }
        section.card {
            @if rows.is_empty() {
                (empty_placeholder("No playbooks", "None of the loaded playbooks fits this cluster's platform."))
            } @else {
                (table(["Playbook", "Description"], rows))
            }
        }
    };
    render_page(Some(identity), NavSection::Fleet, &format!("{TITLE} in {}", cell.name()), body)
}

fn render_parameters(cell: &Cell, playbook: &Playbook, query: &FormQuery) -> Markup {
    let overridden = cell.setup.rules.manual_params(&playbook.name, BTreeMap::new());
    html! {
        // Without `autocomplete`, the browser could restore values that differ from the previewed ones.
        form #parameter-form autocomplete="off" {
            input type="hidden" name="playbook" value=(playbook.name);
            @if playbook.params.is_empty() { p.muted { "This playbook has no parameters." } }
            @for param in &playbook.params {
                (render_field(cell, param, overridden.get(&param.name).or(param.default.as_ref()), query))
            }
            div.actions { button.primary name="preview" value="1" { "Preview" } }
            small { "A preview probes the cluster and changes nothing." }
        }
    }
}

fn render_field(cell: &Cell, param: &Param, default: Option<&Value>, query: &FormQuery) -> Markup {
    let key = format!("{PARAM_PREFIX}{}", param.name);
    let is_required = param.required && default.is_none();
    let list_id = format!("values-{}", param.name);
    let default =
        default.map(|value| value.to_text().unwrap_or_else(|| value.to_json().to_string()));
    html! {
        label {
            (param.name) " "
            span.muted {
                "(" (param.ty.label())
                @if is_list(param) { ", comma-separated" }
                @if is_required { ", required" }
                ")"
            }
            @if let Some(about) = &param.description { small { (text_with_code_spans(about)) } }
            @if matches!(param.ty, ParamType::Bool) {
                select name=(key) required[is_required] { (boolean_options(default.as_deref(), query.get(&key).map(String::as_str))) }
            } @else {
                input name=(key) value=[query.get(&key)] placeholder=[default.as_deref()] list=(list_id) required[is_required]
                    autocapitalize="none" spellcheck="false";
            }
        }
        datalist id=(list_id) { @for value in suggestions(cell, param.ty) { option value=(value) {} } }
    }
}

/// Another value from the address is listed too, so that the form shows what was previewed.
fn boolean_options(default: Option<&str>, chosen: Option<&str>) -> Markup {
    let known = ["true", "false"];
    let chosen = chosen.and_then(non_empty);
    let other = chosen.filter(|value| !known.contains(value));
    html! {
        option value="" { @if let Some(default) = default { "Default (" (default) ")" } @else { "Not set" } }
        @for value in known.into_iter().chain(other) {
            option value=(value) selected[chosen == Some(value)] { (value) }
        }
    }
}

fn suggestions(cell: &Cell, ty: ParamType) -> Vec<String> {
    let inventory = cell.inventory();
    match ty {
        ParamType::Member | ParamType::Voter | ParamType::Voters => {
            inventory.etcd.members.iter().map(|member| member.name.to_string()).collect()
        }
        ParamType::Host => inventory.hosts.keys().map(ToString::to_string).collect(),
        ParamType::Node => {
            let nodes = cell.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
            nodes.map_or_default(|all| all.nodes.keys().map(ToString::to_string).collect())
        }
        ParamType::Bool
        | ParamType::String
        | ParamType::Int
        | ParamType::Float
        | ParamType::Duration
        | ParamType::List => Vec::new(),
    }
}
