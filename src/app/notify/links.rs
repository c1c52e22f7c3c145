//! Chooses the page of the web UI that a notification links to.

use quorate_domain::base::id::{IncidentId, LossId, RunId};
use quorate_targets::monitoring::notify::Notification;

/// The URL of the run, incident or loss record that the notification is about, or else of its cluster. The ID is read
/// from `key`, `quorate/KIND/ID/…`, because the key is saved across restarts.
pub(super) fn ui_page_url(external_url: &str, notification: &Notification, key: &str) -> String {
    if notification.kind == "database" {
        return format!("{external_url}/ui");
    }
    let (section, name) = match key.split('/').nth(2) {
        Some(id) if RunId::parse(id).is_some() => ("runs", id),
        Some(id) if IncidentId::parse(id).is_some() => ("incidents", id),
        Some(id) if LossId::parse(id).is_some() => ("losses", id),
        _ => ("clusters", notification.cluster.as_str()),
    };
    format!("{external_url}/ui/{section}/{name}")
}
