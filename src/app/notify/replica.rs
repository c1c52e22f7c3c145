//! Notifies when the shared database is unavailable, or has been rolled back (has lost confirmed commits).
//!
//! Outages have their own sender, which keeps no state in the database and also runs on standbys.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::{Instant, sleep};

use super::{
    CHECK_INTERVAL,
    outbox::{Message, Outbox},
    slack::{Board, Post},
};
use crate::app::replica::{leader::is_paused_by_rollback, process::ReplicaProcess};
use quorate_domain::{
    base::{text::count, time::Time},
    inventory::Endpoint,
};
use quorate_engine::{clock::Clock, state::EngineState};
use quorate_targets::monitoring::notify::{Links, Notification};

/// How long a database outage must last to be reported. It exceeds the duration of a failover.
const OUTAGE_MIN: Duration = Duration::from_mins(1);

pub(in crate::app) async fn run_outage_notifier(process: Arc<ReplicaProcess>) {
    let (clock, mut usable_at, mut outboxes) = (Clock::start(), Instant::now(), BTreeMap::new());
    let mut board = Board::default();
    let resolved =
        format!("Resolved: the quorate replica at {} can use its database again.", process.address);
    loop {
        sleep(CHECK_INTERVAL).await;
        let (config, roster) = (process.config(), process.fleet.roster());
        let problem = roster.error.as_ref().or(roster.durability_error.as_ref());
        if problem.is_none() {
            usable_at = Instant::now();
        }
        let problem = problem.filter(|_| usable_at.elapsed() >= OUTAGE_MIN);
        let active = problem.map(|cause| {
            let mut message = Message::from(outage_notification(&process, cause));
            message.details.outage = format!("database-{}", process.address);
            message
        });
        for channel in &config.notify {
            let outbox = outboxes
                .entry(channel.label())
                .or_insert_with(|| Outbox::new(channel.min_request_interval()));
            outbox.set_active(active.as_slice(), Instant::now());
            for (Message { mut told, details, .. }, is_active) in
                outbox.take_due(channel.repeat_interval(), Instant::now())
            {
                if !is_active {
                    told.text.clone_from(&resolved);
                }
                let links = Links { runbooks: &config.runbook_url, page: None };
                let sent = channel.deliver((&told, &details), is_active, clock.wall(), links).await;
                if let Err(error) = &sent {
                    tracing::warn!(channel = channel.label(), %error, "a notification was not accepted and will be retried");
                }
                outbox.record_delivery(&told.key, &sent.map(|()| is_active), Instant::now());
            }
        }
        let Some(slack) = &config.slack else { continue };
        let posts = active.iter().map(|message| Post::for_notification(&message.told));
        board.set_posts(posts.collect(), &BTreeSet::new(), |_| Some(resolved.clone()));
        if let Some(operation) = board.take_due(&slack.channel, Instant::now()) {
            let result = slack.call(operation.method, &operation.body).await;
            if let Err(error) = &result {
                tracing::warn!(channel = "slack", %error, "a notification was not accepted and will be retried");
            }
            board.record(operation, &result, Instant::now());
        }
    }
}

fn outage_notification(process: &ReplicaProcess, cause: &str) -> Notification {
    let config = process.config();
    let alertmanager = config.clusters.iter().find_map(|cluster| cluster.alertmanager.clone());
    let text = format!(
        "The quorate replica at {} cannot use its database, so it cannot repair anything: {cause}",
        process.address
    );
    database_notification(format!("outage/{}", process.id), alertmanager, text, "quorate replicas")
}

/// The notification that lists the clusters that were paused because the shared database lost confirmed commits. Its
/// deduplication key is built from `epoch`, which the next leader inherits, so a takeover does not page again.
pub(super) fn rollback_notification(state: &EngineState, epoch: Time) -> Option<Notification> {
    let cells = state.cells();
    let paused = cells.iter().filter(|cell| is_paused_by_rollback(cell)).count();
    (paused > 0).then(|| {
        let alertmanager = cells.iter().find_map(|cell| cell.inventory().alertmanager.clone());
        let text = format!(
            "quorate's database has lost recent records. Repairs are paused in {}.",
            count(paused, "cluster")
        );
        database_notification(
            format!("rollback/{}", epoch.0),
            alertmanager,
            text,
            "quorate clusters",
        )
    })
}

/// The text with which [`rollback_notification`] is resolved.
pub(super) fn rollback_resolved_text(state: &EngineState) -> String {
    let cells = state.cells();
    let paused = match cells.iter().filter(|cell| cell.state.pause(state.now()).is_some()).count() {
        0 => "No cluster is paused.".to_owned(),
        paused => format!("Operators have paused {}.", count(paused, "cluster")),
    };
    format!("Resolved: the pause after the database rollback has been lifted. {paused}")
}

fn database_notification(
    key: String,
    alertmanager: Option<Endpoint>,
    text: String,
    command: &str,
) -> Notification {
    let (kind, cluster, command) = ("database", "quorate".into(), command.into());
    Notification { key, kind, is_critical: true, cluster, alertmanager, text, command }
}
