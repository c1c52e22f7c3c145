//! A cluster's last backup and last drill.

use std::time::Duration;

use maud::{Markup, html};

use crate::ui::widgets::{card, percent_encode, relative_time};
use quorate_domain::{
    base::{text, time::Time},
    cell::Cell,
    journal::routine::PlaybookRunHistory,
};

/// A success is overdue once it is this many scheduled intervals old, as in the alert `QuorateBackupOld`.
const OVERDUE_INTERVALS: u32 = 2;

/// Renders nothing for a cluster without etcd.
pub(crate) fn backups_card(cell: &Cell, now: Time) -> Markup {
    if !cell.inventory().has_etcd() {
        return html! {};
    }
    let backups = render_results(cell, "etcd-backup", backup_size, now);
    let drills = render_results(cell, "etcd-drill", recovery_time, now);
    let body = html! {
        dl.facts {
            dt { "Last backup" } dd #last-backup .stack { (backups) }
            dt { "Last drill" } dd #last-drill .stack { (drills) }
        }
        p { a href={ "/ui/clusters/" (percent_encode(cell.name().as_str())) "/backups" } { "All backups" } }
    };
    card("Backups and drills", body)
}

fn backup_size(last: &PlaybookRunHistory) -> Option<String> {
    last.measurements.backup_bytes.map(text::bytes)
}

fn recovery_time(last: &PlaybookRunHistory) -> Option<String> {
    let took = Duration::from_millis(last.measurements.recovery_ms?);
    Some(format!("recovered in {}", text::duration(took)))
}

/// The results of the `built_in` playbook, and of every other playbook that has the same measurement. The built-in one
/// is left out if it is unused and another takes its place.
fn render_results(
    cell: &Cell,
    built_in: &str,
    measurement: fn(&PlaybookRunHistory) -> Option<String>,
    now: Time,
) -> Markup {
    let routines = &cell.state.routines;
    let measured = routines.iter().filter(|(_, last)| measurement(last).is_some());
    let mut playbooks: Vec<_> =
        measured.map(|(name, _)| name.as_str()).filter(|name| *name != built_in).collect();
    if playbooks.is_empty() || routines.contains_key(built_in) || interval(cell, built_in).is_some()
    {
        playbooks.insert(0, built_in);
    }
    html! {
        @for playbook in playbooks {
            (render_result(cell, playbook, routines.get(playbook).and_then(measurement), now))
        }
    }
}

fn render_result(cell: &Cell, playbook: &str, measurement: Option<String>, now: Time) -> Markup {
    let (last, every) = (cell.state.routines.get(playbook), interval(cell, playbook));
    let succeeded_at = last.and_then(|last| last.succeeded_at);
    let is_overdue = succeeded_at
        .zip(every)
        .is_some_and(|(at, every)| now.since(at) > every * OVERDUE_INTERVALS);
    let is_of_former_history =
        succeeded_at.is_some() && succeeded_at < cell.state.history_began_at(now);
    let cluster = percent_encode(cell.name().as_str());
    html! {
        div {
            @if let Some(at) = succeeded_at { (relative_time(at, now)) } @else { "None recorded" }
            @if let Some(measurement) = measurement { ", " (measurement) }
            @if is_overdue { " " span.badge.warn { "Overdue" } }
            @if is_of_former_history { " " span.badge.warn { "Before the last rebuild or restore" } }
            @if last.is_some_and(|last| last.failed_step.is_some()) { " " span.badge.bad { "Last attempt failed" } }
            small {
                a href={ "/ui/runs?cluster=" (cluster) "&playbook=" (percent_encode(playbook)) } { (playbook) }
                @if let Some(every) = every { " runs every " (text::duration(every)) "." } @else { " is not scheduled." }
            }
        }
    }
}

/// The interval at which the cluster's schedule starts the playbook.
fn interval(cell: &Cell, playbook: &str) -> Option<Duration> {
    let schedule = &cell.inventory().schedule;
    schedule.iter().find(|(name, _)| name.as_str() == playbook).map(|(_, every)| *every)
}
