//! The conditions of the server itself.

use crate::{
    conditions::Condition,
    down::OUTAGE_DELAY,
    groups::short_list,
    memory::NotificationTracker,
    notification::{Notification, Source, Subject},
};
use quorate_domain::{
    base::text::{count, sentence},
    cell::problems::Command,
    inventory::Endpoint,
};
use quorate_engine::state::EngineState;
use quorate_targets::monitoring::notify::NotificationKind as Kind;
use std::time::Duration;

pub(crate) fn conditions(state: &EngineState, memory: &NotificationTracker) -> Vec<Condition> {
    let isolation = isolation_notification(state, memory).map(|one| (one, OUTAGE_DELAY));
    let rollback = rollback_notification(state, memory).map(|one| (one, Duration::ZERO));
    isolation.into_iter().chain(rollback).collect()
}

/// The server's one notification that it appears network-isolated. It stays with its cluster while that is affected.
fn isolation_notification(
    state: &EngineState,
    memory: &NotificationTracker,
) -> Option<Notification> {
    let (cells, now) = (state.cells(), state.now());
    let affected = cells.iter().filter(|cell| !cell.setup.is_retired);
    let affected: Vec<_> = affected
        .filter_map(|cell| {
            // Members that answer without a leader are an outage, which has a page of its own.
            let look =
                cell.last_observation().filter(|look| look.leaderless_voters().is_empty())?;
            Some((Source { cell, epoch: memory.epoch, now }, look.judgement.blind.as_deref()?))
        })
        .collect();
    let open =
        affected.iter().find(|(it, _)| memory.is_open(&it.key(Kind::Blind, &Subject::Cluster)));
    let (source, cause) = open.or(affected.first())?;
    let text = format!(
        "Most repairs of {} are suspended, because quorate may be network-isolated: {} If its network works, the \
         cluster may have failed together with its monitoring.",
        short_list(affected.iter().map(|(source, _)| source.cell.name().to_string())),
        sentence(cause)
    );
    let command = Command::InspectCluster(source.cell.name().clone());
    Some(source.notification(Kind::Blind, Subject::Cluster, text, &command))
}

/// The notification that clusters were paused because the shared database lost confirmed commits. The next leader
/// inherits the epoch in its key, so a takeover does not page again.
fn rollback_notification(
    state: &EngineState,
    memory: &NotificationTracker,
) -> Option<Notification> {
    let paused = state.cells().iter().filter(|cell| cell.is_paused_by_rollback()).count();
    (paused > 0).then(|| {
        let text = format!(
            "quorate's database has lost recent records. Repairs are paused in {}.",
            count(paused, "cluster")
        );
        let key = format!("rollback/{}", memory.epoch.0);
        database_notification(key, any_alertmanager(state), text, "quorate clusters")
    })
}

fn any_alertmanager(state: &EngineState) -> Option<Endpoint> {
    state.cells().iter().find_map(|cell| cell.inventory().alertmanager.clone())
}

/// The text with which a notification about the server's store is resolved.
pub(crate) fn resolved_text(state: &EngineState) -> String {
    let cells = state.cells();
    let paused = match cells.iter().filter(|cell| cell.state.pause(state.now()).is_some()).count() {
        0 => "No cluster is paused.".to_owned(),
        paused => format!("Operators have paused {}.", count(paused, "cluster")),
    };
    format!("Resolved: the pause after the database rollback has been lifted. {paused}")
}

pub(crate) fn database_notification(
    key: String,
    alertmanager: Option<Endpoint>,
    text: String,
    command: &str,
) -> Notification {
    Notification {
        key,
        kind: Kind::Database,
        subject: Subject::Server,
        severity: Kind::Database.usual_severity(),
        cluster: "quorate".into(),
        alertmanager,
        only_channel: None,
        text,
        command: command.into(),
    }
}
