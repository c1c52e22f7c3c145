//! The audit log, newest first.

use std::sync::Arc;

use axum::extract::State;
use maud::{Markup, html};

use super::{ListFilters, PageResult, ROWS_MAX, invalid_param_error, non_empty};
use crate::{
    ApiState,
    audit::{
        Entry,
        list::{self, AuditQuery},
    },
    auth::identity::CallerIdentity,
    error::Refusal,
    ui::{
        commands::controls_for_role,
        layout::{self, NavSection},
        widgets::{badge, link, table, timestamp},
    },
};
use quorate_domain::{
    base::id::{LossId, RunId},
    rules::response::Role,
};

const RESULTS: [&str; 3] = ["accepted", "refused", "unknown"];

/// The most reads of the log for one page. The next page continues the search.
const READS_MAX: usize = 20;

pub(super) async fn page(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    filters: ListFilters,
) -> PageResult {
    let frame = |content: Markup| {
        let body = html! {
            header.title { h1 { "Audit log" } p { "Commands and logins, including refused ones." } }
            section.card { (controls_for_role(&identity, Role::Operator, "read the audit log", content)) }
        };
        layout::render_page(Some(&identity), NavSection::Audit, "Audit log", body)
    };
    if let Err(refusal) = identity.caller.require(Role::Operator) {
        let mut response = frame(html! {});
        *response.status_mut() = refusal.status().0;
        return Ok(response);
    }
    let (rows, next) = find_rows(&api, &filters).await?;
    let content =
        (!rows.is_empty()).then(|| table(["Time", "User", "Command", "Reason", "Result"], rows));
    let empty = ["No entries", "Commands from this UI, the CLI and the API appear here."];
    Ok(frame(html! {
        (filters.form(&[filters.state_menu("Any state", &RESULTS), filters.period_menu()]))
        (filters.paged("entries", empty, content, next.as_deref()))
    }))
}

/// Reads the log until a page of entries match. Also returns the cursor of the next page.
async fn find_rows(
    api: &ApiState,
    filters: &ListFilters,
) -> Result<(Vec<[Markup; 5]>, Option<String>), Refusal> {
    let (search, state) = (filters.search(), non_empty(&filters.state));
    if let Some(state) = state.filter(|state| !RESULTS.contains(state)) {
        return Err(invalid_param_error("state", state));
    }
    let matching_row = |entry: &Entry| {
        let (cluster, playbook) = cluster_and_playbook(api, entry).unwrap_or_default();
        let optional = [("by", &entry.by), ("reason", &entry.reason)];
        let labels =
            optional.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?)));
        let fields =
            [("path", entry.path.as_str()), ("cluster", &cluster), ("playbook", &playbook)];
        (state.is_none_or(|state| state == result(entry)) && search.matches(&fields, labels))
            .then(|| audit_row(entry, &playbook))
    };
    let [mut after, since] =
        [&filters.after, &filters.since].map(|text| non_empty(text).map(str::to_owned));
    let (mut rows, mut limit) = (Vec::new(), ROWS_MAX);
    for _ in 0..READS_MAX {
        let query =
            AuditQuery { limit: Some(limit), after: after.clone(), by: None, since: since.clone() };
        let page = list::read_audit_page(api, query).await?;
        let found = page
            .items
            .iter()
            .enumerate()
            .filter_map(|(at, entry)| Some((at, matching_row(entry)?)));
        let found: Vec<_> = found.take(ROWS_MAX - rows.len() + 1).collect();
        if let Some((surplus, _)) = found.get(ROWS_MAX - rows.len()) {
            // A cursor points only to the end of a read, so read again up to the first entry that does not fit.
            limit = *surplus;
            continue;
        }
        rows.extend(found.into_iter().map(|(_, row)| row));
        (after, limit) = (page.next, list::LIMIT_MAX);
        if after.is_none() || rows.len() == ROWS_MAX {
            break;
        }
    }
    Ok((rows, after))
}

/// What a command was for. A run is known while this shard retains it.
fn cluster_and_playbook(api: &ApiState, entry: &Entry) -> Option<(String, String)> {
    match entry.path.split('/').skip(3).collect::<Vec<_>>()[..] {
        ["clusters", name, ..] => Some((name.into(), String::new())),
        ["runs", id, ..] => {
            let id = RunId::parse(id)?;
            let cell = api.handle.state().cell_of_run(id)?;
            Some((cell.name().to_string(), cell.state.runs.get(&id)?.plan.playbook.to_string()))
        }
        _ => {
            let terms: serde_json::Value = serde_json::from_str(entry.terms.as_deref()?).ok()?;
            Some((terms["cluster"].as_str()?.into(), terms["playbook"].as_str()?.into()))
        }
    }
}

fn result(entry: &Entry) -> &'static str {
    entry.status.map_or("unknown", |status| if status < 400 { "accepted" } else { "refused" })
}

fn audit_row(entry: &Entry, playbook: &str) -> [Markup; 5] {
    [
        timestamp(entry.at),
        html! { (entry.by.as_deref().unwrap_or("Not authenticated")) @if let Some(from) = entry.from { small { (from) } } },
        html! {
            (render_command_path(&entry.path))
            @if !playbook.is_empty() { " " strong { (playbook) } }
            @if let Some(terms) = &entry.terms { details { summary { "Arguments" } code { (terms) } } }
        },
        html! { @if let Some(reason) = &entry.reason { p.wrap { (reason) } } },
        html! {
            (badge(result(entry))) small.wrap { (entry.answer) }
            @if entry.suppressed > 0 { small { "Similar refusals not listed: " (entry.suppressed) } }
        },
    ]
}

fn render_command_path(path: &str) -> Markup {
    let parts: Vec<_> = path.split('/').collect();
    let ["", "api", "v1", collection @ ("runs" | "losses" | "clusters"), id, verb] = parts[..]
    else {
        return html! { code { (path) } };
    };
    let short = RunId::parse(id).map(RunId::short).or_else(|| LossId::parse(id).map(LossId::short));
    html! { (verb) " " (link(collection, id, short.as_deref().unwrap_or(id))) }
}
