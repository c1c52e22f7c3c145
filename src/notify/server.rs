//! The conditions of the server itself.

use std::time::Duration;

use crate::{
    conditions::Condition,
    down::OUTAGE_DELAY,
    memory::NotificationTracker,
    notification::{Notification, Source, Subject, short_list},
};
use quorate_domain::{
    base::text::{count, sentence},
    cell::problems::Command,
    inventory::Endpoint,
};
use quorate_engine::state::EngineState;
use quorate_targets::monitoring::notify::NotificationKind as Kind;

/// How long the embedded store must refuse writes before that is reported.
const STORE_FAILURE_DELAY: Duration = Duration::from_mins(1);

pub(crate) const STORE_KEY_PREFIX: &str = "store/";

pub(crate) fn conditions(state: &EngineState, memory: &NotificationTracker) -> Vec<Condition> {
    let isolation = isolation_notification(state, memory).map(|one| (one, OUTAGE_DELAY));
    let rollback = rollback_notification(state, memory).map(|one| (one, Duration::ZERO));
    let store = store_notification(state, memory).map(|one| (one, STORE_FAILURE_DELAY));
    isolation.into_iter().chain(rollback).chain(store).collect()
}

/// The notification that the embedded store refuses writes. Each replica reports its database by itself.
fn store_notification(state: &EngineState, memory: &NotificationTracker) -> Option<Notification> {
    (state.is_store_failing() && !memory.is_shared()).then(|| {
        let text = "quorate cannot write to its store, so it neither repairs its clusters nor reports their outages. \
                    Check whether the store's disk is full or failing.";
        let key = format!("{STORE_KEY_PREFIX}{}", memory.epoch.0);
        let notification = database_notification(key, any_alertmanager(state), text.into(), "quorate clusters");
        Notification { subject: Subject::Store, ..notification }
    })
}

/// The server's one notification that it appears network-isolated. It stays with its cluster while that is affected.
fn isolation_notification(
    state: &EngineState,
    memory: &NotificationTracker,
) -> Option<Notification> {
    let (cells, now) = (state.cells(), state.now());
    let affected = cells.iter().filter(|cell| !cell.setup.is_removed_from_inventory);
    let affected: Vec<_> = affected
        .filter_map(|cell| {
            // Members that answer without a leader are an outage, which has a page of its own.
            let look =
                cell.last_observation().filter(|look| look.leaderless_voters().is_empty())?;
            Some((Source { cell, epoch: memory.epoch, now }, look.judgement.isolation.as_deref()?))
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

/// The text with which [`rollback_notification`] is resolved.
pub(crate) fn rollback_resolved_text(state: &EngineState) -> String {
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
        subject: Subject::Database,
        severity: Kind::Database.usual_severity(),
        cluster: "quorate".into(),
        alertmanager,
        only_channel: None,
        text,
        command: command.into(),
    }
}
