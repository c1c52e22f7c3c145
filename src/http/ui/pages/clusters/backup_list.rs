//! A cluster's backups. Opening the page reads the hosts and the bucket, so it does not update itself.

use std::sync::Arc;

use axum::extract::{Path, State};
use maud::{Markup, html};

use crate::{
    ApiState,
    auth::identity::CallerIdentity,
    routes::backups::list_backups,
    server::request_limits::RequestClass,
    ui::{
        layout::{NavSection, render_page},
        pages::{PageResult, run_form::filled_form_path},
        widgets::{breadcrumbs, empty_placeholder, table, text_with_code_spans, timestamp},
    },
};
use quorate_domain::base::text;
use quorate_explain::{BackupView, BackupsView};

pub(crate) async fn page(
    State(api): State<Arc<ApiState>>,
    identity: CallerIdentity,
    Path(name): Path<String>,
) -> PageResult {
    let _permit = api.request_limits.try_acquire(RequestClass::Plan)?;
    let view = list_backups(&api, name).await?;
    let headings = ["Backup", "Time", "Revision", "Size", "Place", "Verified", "Pinned", "Restore"];
    let body = html! {
        (breadcrumbs(&view.cluster, html! { span { "Backups" } }))
        h1 { "Backups of " (view.cluster) }
        @for problem in &view.unread { p.notice.bad { (text_with_code_spans(problem)) } }
        @for note in &view.notes { p.notice.info { (text_with_code_spans(note)) } }
        section.card {
            @if view.backups.is_empty() {
                (empty_placeholder("No backups", "Run the playbook etcd-backup to take one."))
            } @else {
                (table(headings, view.backups.iter().map(|backup| render_row(&view, backup))))
            }
        }
    };
    Ok(render_page(
        Some(&identity),
        NavSection::Fleet,
        &format!("Backups of {}", view.cluster),
        body,
    ))
}

fn render_row(view: &BackupsView, backup: &BackupView) -> [Markup; 8] {
    let playbook = view.playbook.as_ref().filter(|_| backup.restore.is_some());
    let setting = format!("backup={}", backup.run.short());
    let form = playbook.map(|it| filled_form_path(view.cluster.as_str(), it.as_str(), &[&setting]));
    let paths: Vec<_> = backup.copies.iter().map(|copy| copy.path.as_str()).collect();
    let or_dash = |text: Option<String>| html! { (text.as_deref().unwrap_or("–")) };
    [
        html! { code { (backup.run.short()) } },
        timestamp(backup.at),
        or_dash(backup.revision.map(|revision| revision.to_string())),
        or_dash(backup.bytes.map(text::bytes)),
        html! { span title=(paths.join("\n")) { (backup.describe_places()) } },
        or_dash(backup.verified.clone()),
        or_dash(backup.pinned_because.clone()),
        html! { @if let Some(form) = form { a href=(form) { "Restore…" } } },
    ]
}
