//! Notifies about database outages and rollbacks. It keeps no state in the database, so standbys can send too.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::time::{Instant, sleep};

use super::{EVERY, outbox::Outbox};
use crate::app::replica::{leader::is_rolled_back, process::Process};
use quorate_domain::base::text::count;
use quorate_engine::clock::Clock;
use quorate_targets::monitoring::notify::Notification;

/// Longer than a database failover.
const OUTAGE_MIN: Duration = Duration::from_mins(1);

pub(in crate::app) async fn run(process: Arc<Process>) {
    let (clock, mut usable_at, mut outboxes) = (Clock::start(), Instant::now(), BTreeMap::new());
    loop {
        sleep(EVERY).await;
        let (config, roster) = (process.config(), process.fleet.roster());
        let problem = roster.error.as_ref().or(roster.durability_error.as_ref());
        if problem.is_none() {
            usable_at = Instant::now();
        }
        let active = notifications(&process, problem.filter(|_| usable_at.elapsed() >= OUTAGE_MIN));
        for channel in &config.notify {
            let outbox =
                outboxes.entry(channel.label()).or_insert_with(|| Outbox::new(channel.spacing()));
            outbox.update(&active, Instant::now());
            for (notification, is_active) in outbox.due(channel.repeats(), Instant::now()) {
                let sent = channel
                    .deliver(&notification, is_active, clock.wall(), &config.runbook_url, None)
                    .await;
                if let Err(error) = &sent {
                    tracing::warn!(channel = channel.label(), %error, "a notification was not accepted and will be retried");
                }
                outbox.answered(&notification.key, &sent.map(|()| is_active), Instant::now());
            }
        }
    }
}

fn notifications(process: &Process, outage: Option<&String>) -> Vec<Notification> {
    let notification = |subject: &str, text, command: &str| Notification {
        key: format!("{subject}/{}", process.id),
        kind: "database",
        is_critical: true,
        cluster: "quorate".into(),
        alertmanager: process
            .config()
            .clusters
            .iter()
            .find_map(|cluster| cluster.alertmanager.clone()),
        text,
        command: command.into(),
    };
    let outage = outage.map(|cause| {
        let text = format!("The quorate replica at {} cannot use its database, so it cannot repair anything: {cause}", process.address);
        notification("outage", text, "quorate replicas")
    });
    let cells = process.engine.get().map(|engine| engine.state().cells()).unwrap_or_default();
    let paused = cells.iter().filter(|cell| is_rolled_back(cell)).count();
    let rollback = (paused > 0).then(|| {
        let text = format!(
            "quorate's database has lost recent records. Repairs are paused in {}.",
            count(paused, "cluster")
        );
        notification("rollback", text, "quorate clusters")
    });
    outage.into_iter().chain(rollback).collect()
}
