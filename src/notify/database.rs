//! Notifies when a replica cannot use the shared database.
//!
//! This has its own sender, which keeps no state in the database and also runs on standbys.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::{Instant, sleep};

use crate::{
    CHECK_INTERVAL, NotifySettings,
    outbox::{Message, Outbox},
    routing::{route, sync_outboxes},
    server::database_notification,
    slack::{Board, Post},
};
use quorate_domain::inventory::Endpoint;
use quorate_engine::clock::Clock;

/// How long a database outage must last to be reported. It exceeds the duration of a failover.
const OUTAGE_MIN: Duration = Duration::from_mins(1);

/// What a replica knows about its database now.
#[derive(Debug)]
pub struct DatabaseStatus {
    /// Why the replica cannot use it.
    pub error: Option<String>,
    /// Where notifications go.
    pub settings: NotifySettings,
    /// The Alertmanager of any cluster.
    pub alertmanager: Option<Endpoint>,
}

/// Reports the outages that `read_status` shows to the replica with this ID and address, until the future is dropped.
pub async fn run_database_notifier(
    (id, address): (&str, &str),
    read_status: impl Fn() -> DatabaseStatus,
) {
    let (clock, mut usable_at, mut outboxes) = (Clock::start(), Instant::now(), Vec::new());
    let mut board = Board::default();
    let resolved =
        format!("Resolved: the quorate replica at {address} can use its database again.");
    loop {
        sleep(CHECK_INTERVAL).await;
        let DatabaseStatus { error, settings, alertmanager } = read_status();
        if error.is_none() {
            usable_at = Instant::now();
        }
        let active = error.filter(|_| usable_at.elapsed() >= OUTAGE_MIN).map(|cause| {
            let text = format!(
                "The quorate replica at {address} cannot use its database, so it cannot repair anything: {cause}"
            );
            let key = format!("outage/{id}");
            let notification = database_notification(key, alertmanager, text, "quorate replicas");
            Message { outage: format!("database-{address}"), ..notification.into() }
        });
        sync_outboxes(&mut outboxes, &settings.channels, Outbox::for_channel);
        route(&active.iter(), &mut outboxes, &settings);
        for (channel, outbox) in &mut outboxes {
            for (mut message, is_active) in
                outbox.take_due(channel.repeat_interval(), Instant::now())
            {
                if !is_active {
                    message.notification.text.clone_from(&resolved);
                }
                let outgoing = message.outgoing(is_active, &settings.runbook_url, None);
                let sent = channel.deliver(&outgoing, clock.wall()).await;
                if let Err(error) = &sent {
                    tracing::warn!(channel = channel.label(), %error, "a notification was not accepted and will be retried");
                }
                outbox.record_delivery(outgoing.key, &sent.map(|()| is_active), Instant::now());
            }
        }
        let Some(slack) = &settings.slack else { continue };
        let posts = active.iter().map(|message| Post::for_notification(&message.notification));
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
