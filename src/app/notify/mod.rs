//! Sends notifications to the channels configured under `notify`.
//!
//! The notifier only reads the engine's published state, so it cannot delay or fail a run. Each active condition is
//! sent to each channel, retried until the channel accepts it, and sent once more when it is resolved. After a restart,
//! active conditions are sent again, and those that ended meanwhile are resolved. Reports of finished runs are not
//! repeated.

mod down;
mod first_probe;
mod groups;
mod links;
mod memory;
mod outages;
mod outbox;
mod outcome;
pub(super) mod replica;
mod resolution;
mod standing;

use std::{collections::BTreeMap, iter::repeat, path::PathBuf, sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior},
};

pub(crate) use self::memory::OPEN_NOTIFICATIONS_FILE;
use self::{first_probe::FirstProbeWaits, memory::NotificationTracker, outbox::Outbox};
use crate::config::Config;
use quorate_engine::Handle;
use quorate_http::ApiState;
use quorate_store::postgres::Lease;
use quorate_targets::monitoring::notify::{Channel, DeliveryError};
use quorate_telemetry::metrics::Metrics;

/// The interval at which all clusters are checked for conditions to report.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The notification settings, which a reload may replace.
#[derive(Debug)]
pub(super) struct NotifySettings {
    channels: Vec<Channel>,
    runbook_url: String,
    external_url: Option<String>,
}

impl NotifySettings {
    pub(super) fn from_config(config: &Config) -> Self {
        Self {
            channels: config.notify.clone(),
            runbook_url: config.runbook_url.clone(),
            external_url: config.external_url.clone(),
        }
    }
}

/// Records the result of one delivery in its channel's outbox, and logs a failure at growing intervals.
fn record_delivery(
    outboxes: &mut [(Channel, Outbox)],
    (channel, key, sent): (Channel, String, Result<bool, DeliveryError>),
) {
    for (_, outbox) in outboxes.iter_mut().filter(|(own, _)| *own == channel) {
        let failures = outbox.record_delivery(&key, &sent, Instant::now());
        if let Some(error) = sent.as_ref().err().filter(|_| failures.is_power_of_two()) {
            tracing::warn!(channel = channel.label(), key, %error, failures, "a notification was not accepted and will be retried");
        }
    }
}

/// Runs the notification loop until the future is dropped.
pub(super) async fn run(
    handle: Handle,
    api: Arc<ApiState>,
    metrics: Arc<Metrics>,
    settings: watch::Receiver<NotifySettings>,
    store: PathBuf,
    lease: Option<Lease>,
) {
    let (mut outboxes, mut under_way) = (Vec::<(Channel, Outbox)>::new(), FuturesUnordered::new());
    let mut memory = match lease {
        Some(lease) => NotificationTracker::open_shared(lease, handle.state().started_at).await,
        None => NotificationTracker::open(&store, handle.state().started_at).await,
    };
    let mut known: BTreeMap<_, _> =
        standing::inherited_missing_heartbeats(&memory.inherited, handle.state().now()).collect();
    let mut looks = tokio::time::interval(CHECK_INTERVAL);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut first_probes = FirstProbeWaits::default();
    let mut checked_at = Instant::now();
    loop {
        let pauses = outboxes.iter().filter_map(|(_, outbox)| outbox.resumes_at(checked_at));
        let resumes_at = pauses.min();
        tokio::select! {
            () = tokio::time::sleep_until(resumes_at.unwrap_or(checked_at)), if resumes_at.is_some() => {}
            _ = looks.tick() => {
                sync_outboxes(&mut outboxes, &settings.borrow().channels, &memory);
                if !outboxes.is_empty() {
                    let unprobed = first_probes.unprobed_clusters(handle.state(), Instant::now());
                    memory.update_groups(handle.state());
                    let standing = standing::active_notifications(handle.state(), &memory, &api.heartbeats(), &mut known);
                    let standing = memory.due_notifications(standing, &unprobed, Instant::now());
                    for (channel, outbox) in &mut outboxes {
                        let own = standing.iter().filter(|one| standing::is_for_channel(one, channel));
                        outbox.set_active(own, Instant::now());
                    }
                }
                save_open_notifications(&outboxes, &mut memory);
            }
            Some(delivery) = under_way.next() => {
                record_delivery(&mut outboxes, delivery);
                if under_way.is_empty() {
                    save_open_notifications(&outboxes, &mut memory);
                }
            }
        }
        checked_at = Instant::now();
        for (channel, outbox) in &mut outboxes {
            for (mut told, stands) in outbox.take_due(channel.repeat_interval(), checked_at) {
                if !stands && let Some(text) = resolution::resolution_text(handle.state(), &told) {
                    told.text = text;
                }
                let (channel, now) = (channel.clone(), handle.state().now());
                let metrics = Arc::clone(&metrics);
                let runbook_url = settings.borrow().runbook_url.clone();
                let page = settings
                    .borrow()
                    .external_url
                    .as_ref()
                    .map(|url| links::ui_page_url(url, &told));
                under_way.push(async move {
                    let sent = channel
                        .deliver(&told, stands, now, &runbook_url, page.as_deref())
                        .await
                        .map(|()| stands);
                    if sent.is_err() {
                        metrics.notice_failed(&told.cluster, channel.label());
                    }
                    (channel, told.key, sent)
                });
            }
        }
    }
}

/// Saves each channel's open notifications, so that the next process can resolve them.
fn save_open_notifications(outboxes: &[(Channel, Outbox)], memory: &mut NotificationTracker) {
    let open = outboxes
        .iter()
        .map(|(channel, outbox)| repeat(channel.label()).zip(outbox.open_notifications()));
    memory.save_open(open.flatten());
}

/// Matches the outboxes to the configured channels. A channel that a reload did not change keeps its outbox, so nothing
/// is sent twice.
fn sync_outboxes(
    outboxes: &mut Vec<(Channel, Outbox)>,
    channels: &[Channel],
    memory: &NotificationTracker,
) {
    outboxes.retain(|(channel, _)| channels.contains(channel));
    for channel in channels {
        if outboxes.iter().all(|(known, _)| known != channel) {
            let mut outbox = Outbox::new(channel.min_request_interval());
            for (_, told) in memory.inherited.iter().filter(|(by, _)| by == channel.label()) {
                outbox.restore_after_restart(told, Instant::now(), memory.settled);
            }
            outboxes.push((channel.clone(), outbox));
        }
    }
}
