//! Sends notifications to the channels configured under `notify`.
//!
//! The notifier only reads the engine's published state, so it cannot delay or fail a run. Each active condition is
//! sent to each channel, retried until the channel accepts it, and sent once more when it is resolved. After a restart,
//! active conditions are sent again, and those that ended meanwhile are resolved. Reports of finished runs are not
//! repeated.
//!
//! There is one pipeline, in `round`. `conditions` turns a cluster's problems and runs into notifications, and `outages`
//! assigns them to outages. `group_by` chooses the messages: `pages` for `outage`, and `by_event` for `event`. Slack
//! always gets the pages. `routing` hands the messages to an `outbox` for each channel, which delivers them.

mod announcements;
mod by_event;
mod channel_test;
mod conditions;
mod database;
mod down;
mod faults;
mod first_probe;
mod heartbeats;
mod memory;
mod notification;
mod notifier;
mod outages;
mod outbox;
mod outcome;
mod pages;
mod relapses;
mod resolution;
mod round;
mod routing;
mod runs;
mod saved;
mod server;
mod slack;
mod unhandled;

use std::{path::PathBuf, sync::Arc, time::Duration};

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use serde_json::Value as Json;
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior},
};

pub use self::{
    channel_test::send_test,
    database::{DatabaseStatus, run_database_notifier},
    memory::OPEN_NOTIFICATIONS_FILE,
    notifier::{Notifier, Request},
    slack::preflight_slack,
};
use self::{
    memory::NotificationTracker,
    slack::{Operation, SlackStatus},
};
use quorate_engine::{Handle, state::EngineState};
use quorate_http::ApiState;
use quorate_store::postgres::Lease;
use quorate_targets::monitoring::{
    notify::{Channel, DeliveryError, Destinations},
    slack::SlackSettings,
};
use quorate_telemetry::metrics::Metrics;

/// The interval at which all clusters are checked for conditions to report.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The notification settings, which a reload may replace.
#[derive(Debug)]
pub struct NotifySettings {
    /// The channels, apart from Slack.
    pub channels: Vec<Channel>,
    /// Where all channels lead.
    pub destinations: Destinations,
    /// Whether `group_by` is `outage`.
    pub pages_by_outage: bool,
    /// The Slack app.
    pub slack: Option<SlackSettings>,
    /// The URL of the runbooks.
    pub runbook_url: String,
    /// The URL of the server, for links to its web UI.
    pub external_url: Option<String>,
}

/// The result of one request.
enum Delivery {
    Channel(Box<Request>, Result<(), DeliveryError>),
    Slack(Box<Operation>, Result<Json, DeliveryError>),
}

/// Runs the notification loop until the future is dropped.
pub async fn run(
    handle: Handle,
    api: Arc<ApiState>,
    metrics: Arc<Metrics>,
    settings: watch::Receiver<NotifySettings>,
    store: PathBuf,
    lease: Option<Lease>,
) {
    let (state, slack_status) = (&**handle.state(), SlackStatus::new(api.clone()));
    let listening = slack::listen(api.clone(), settings.clone(), slack_status.clone());
    let sending = async {
        let notifier = match lease {
            Some(lease) => Notifier::new(
                NotificationTracker::open_shared(lease, state.started_at).await,
                state.now(),
            ),
            None => Notifier::open(&store, state).await,
        };
        send(notifier, (state, &api, &metrics), &settings, &slack_status).await;
    };
    futures::future::join(Box::pin(listening), Box::pin(sending)).await;
}

async fn send(
    mut notifier: Notifier,
    (state, api, metrics): (&EngineState, &ApiState, &Metrics),
    settings: &watch::Receiver<NotifySettings>,
    slack_status: &SlackStatus,
) {
    let mut under_way = FuturesUnordered::new();
    let mut checks = tokio::time::interval(CHECK_INTERVAL);
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut checked_at = Instant::now();
    loop {
        let resumes_at = notifier.resumes_at(checked_at);
        tokio::select! {
            () = tokio::time::sleep_until(resumes_at.unwrap_or(checked_at)), if resumes_at.is_some() => {}
            _ = checks.tick() => {
                notifier.check(state, &api.heartbeats(), &settings.borrow());
                notifier.save();
            }
            Some(delivery) = under_way.next() => {
                record(&mut notifier, delivery, metrics, slack_status);
                if under_way.is_empty() {
                    notifier.save();
                }
            }
        }
        checked_at = Instant::now();
        let settings = settings.borrow();
        for request in notifier.take_due(state, &settings, checked_at) {
            // Alertmanager compares the times with its own clock, which the engine's may differ from.
            let at = state.clock.wall();
            let sending = async move {
                let result = request.channel.deliver(&request.outgoing(), at).await;
                Delivery::Channel(Box::new(request), result)
            };
            under_way.push(sending.boxed());
        }
        if let Some(slack) = &settings.slack
            && let Some(operation) = notifier.board.take_due(&slack.channel, checked_at)
        {
            let slack = slack.clone();
            let sending = async move {
                let result = slack.call(operation.method, &operation.body).await;
                Delivery::Slack(Box::new(operation), result)
            };
            under_way.push(sending.boxed());
        }
    }
}

fn record(
    notifier: &mut Notifier,
    delivery: Delivery,
    metrics: &Metrics,
    slack_status: &SlackStatus,
) {
    match delivery {
        Delivery::Channel(request, result) => {
            if result.is_err() {
                metrics.notice_failed(request.outgoing().cluster, request.channel.label());
            }
            notifier.record(&request, result);
        }
        Delivery::Slack(operation, result) => {
            if result.is_err() {
                metrics.notice_failed(&operation.cluster, "slack");
            }
            let since = notifier.slack_failure.take().map_or_else(Instant::now, |(since, _)| since);
            notifier.slack_failure = result.as_ref().err().map(|error| (since, error.to_string()));
            slack_status.report_delivery(result.as_ref().err());
            notifier.board.record(*operation, &result, Instant::now());
        }
    }
}
