//! The audit log, newest first.

use std::sync::Arc;

use axum::extract::State;
use maud::{Markup, html};

use super::{ListFilters, PageResult, ROWS_MAX, non_empty};
use crate::{
    ApiState,
    audit::{
        Entry,
        list::{self, AuditQuery},
    },
    auth::identity::CallerIdentity,
    ui::{
        commands::controls_for_role,
        layout::{self, NavSection},
        widgets::{badge, empty_placeholder, link, next_page_link, table, timestamp},
    },
};
use quorate_domain::{
    base::id::{LossId, RunId},
    rules::response::Role,
};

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
    let [by, after] = [&filters.q, &filters.after].map(|text| non_empty(text).map(str::to_owned));
    let entries =
        list::read_audit_page(&api, AuditQuery { limit: Some(ROWS_MAX), after, by, since: None })
            .await?;
    Ok(frame(html! {
        form.filters role="search" {
            input type="search" name="q" value=(filters.q) aria-label="User" placeholder="User name";
            button { "Filter" }
        }
        @if entries.items.is_empty() {
            (empty_placeholder("No entries", "Commands from this UI, the CLI and the API appear here."))
        } @else {
            (table(["Time", "User", "Command", "Reason", "Result"], entries.items.iter().map(audit_row)))
        }
        (next_page_link(&[("q", &filters.q)], entries.next))
    }))
}

fn audit_row(entry: &Entry) -> [Markup; 5] {
    let result =
        entry.status.map_or("unknown", |status| if status < 400 { "accepted" } else { "refused" });
    [
        timestamp(entry.at),
        html! { (entry.by.as_deref().unwrap_or("Not authenticated")) @if let Some(from) = entry.from { small { (from) } } },
        html! {
            (render_command_path(&entry.path))
            @if let Some(terms) = &entry.terms { details { summary { "Arguments" } code { (terms) } } }
        },
        html! { @if let Some(reason) = &entry.reason { p.wrap { (reason) } } },
        html! {
            (badge(result)) small.wrap { (entry.answer) }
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
