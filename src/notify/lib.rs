//! Sends notifications to the channels configured under `notify`.
//!
//! The notifier only reads the engine's published state, so it cannot delay or fail a run. Each active condition is
//! sent to each channel, retried until the channel accepts it, and sent once more when it is resolved. After a restart,
//! active conditions are sent again, and those that ended meanwhile are resolved. Reports of finished runs are not
//! repeated.
//!
//! `conditions` turns a cluster's problems and runs into notifications. With `group_by: event`, `consolidate` leaves out
//! those that another one covers. With `group_by: outage`, and always for Slack, `outages` folds them into pages. An
//! `outbox` for each channel delivers the result.

mod announcements;
mod checks;
mod conditions;
mod consolidate;
mod database;
mod down;
mod faults;
mod first_probe;
mod groups;
mod memory;
mod notification;
mod outages;
mod outbox;
mod outcome;
mod pages;
mod relapses;
mod resolution;
mod round;
mod runs;
mod saved;
mod server;
mod slack;
mod unhandled;

use std::{iter::repeat, path::PathBuf, sync::Arc, time::Duration};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use serde_json::Value as Json;
use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior},
};

pub use self::{
    database::{DatabaseStatus, run_database_notifier},
    memory::OPEN_NOTIFICATIONS_FILE,
    slack::preflight_slack,
};
use self::{
    memory::NotificationTracker,
    outbox::{Message, Outbox},
    round::{RoundSettings, Rounds},
    slack::{Board, Operation, SlackStatus},
};
use quorate_engine::Handle;
use quorate_http::ApiState;
use quorate_store::postgres::Lease;
use quorate_targets::monitoring::{
    notify::{Channel, DeliveryError, NotificationKind as Kind},
    slack::SlackSettings,
};
use quorate_telemetry::metrics::Metrics;

/// The interval at which all clusters are checked for conditions to report.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The notification settings, which a reload may replace.
#[derive(Debug)]
pub struct NotifySettings {
    /// The channels, apart from Slack.
    pub channels: Vec<Channel>,
    /// Whether `group_by` is `outage`.
    pub pages_by_outage: bool,
    /// The Slack app.
    pub slack: Option<SlackSettings>,
    /// The URL of the runbooks.
    pub runbook_url: String,
    /// The URL of the server, for links to its web UI.
    pub external_url: Option<String>,
}

impl NotifySettings {
    /// Alertmanager would route a success like any other alert, so a page for each outage leaves that out.
    fn is_for_channel(&self, message: &Message, channel: &Channel) -> bool {
        let is_success = message.notification.kind == Kind::Finished && self.pages_by_outage;
        message.notification.is_for_channel(channel.label())
            && !(is_success && *channel == Channel::Alertmanager)
    }
}

/// The result of one request.
enum Delivery {
    /// The notification with this key was sent as active or resolved, or was not accepted.
    Channel(Channel, String, Result<bool, DeliveryError>),
    Slack(Box<Operation>, Result<Json, DeliveryError>),
}

struct Notifier {
    handle: Handle,
    api: Arc<ApiState>,
    metrics: Arc<Metrics>,
    memory: NotificationTracker,
    rounds: Rounds,
    outboxes: Vec<(Channel, Outbox)>,
    board: Board,
    slack_status: SlackStatus,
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
    let slack_status = SlackStatus::new(api.clone());
    let listening = slack::listen(api.clone(), settings.clone(), slack_status.clone());
    let sending = async {
        let memory = match lease {
            Some(lease) => NotificationTracker::open_shared(lease, handle.state().started_at).await,
            None => NotificationTracker::open(&store, handle.state().started_at).await,
        };
        let (rounds, board) = (
            Rounds::new(&memory, handle.state().now()),
            Board::restore(memory.saved.slack.clone()),
        );
        Notifier {
            handle,
            api,
            metrics,
            memory,
            rounds,
            outboxes: Vec::new(),
            board,
            slack_status,
        }
        .run(&settings)
        .await;
    };
    futures::future::join(Box::pin(listening), Box::pin(sending)).await;
}

impl Notifier {
    async fn run(mut self, settings: &watch::Receiver<NotifySettings>) {
        let mut under_way = FuturesUnordered::new();
        let mut checks = tokio::time::interval(CHECK_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut checked_at = Instant::now();
        loop {
            let pauses =
                self.outboxes.iter().filter_map(|(_, outbox)| outbox.resumes_at(checked_at));
            let resumes_at = pauses.chain(self.board.resumes_at(checked_at)).min();
            tokio::select! {
                () = tokio::time::sleep_until(resumes_at.unwrap_or(checked_at)), if resumes_at.is_some() => {}
                _ = checks.tick() => {
                    self.check(&settings.borrow());
                    self.save();
                }
                Some(delivery) = under_way.next() => {
                    self.record(delivery);
                    if under_way.is_empty() {
                        self.save();
                    }
                }
            }
            checked_at = Instant::now();
            under_way.extend(self.start_due_requests(&settings.borrow(), checked_at));
        }
    }

    fn check(&mut self, settings: &NotifySettings) {
        self.sync_outboxes(&settings.channels);
        if settings.slack.is_none() {
            self.board = Board::default();
            if self.outboxes.is_empty() {
                return;
            }
        }
        let state = self.handle.state();
        let wanted = RoundSettings {
            pages_by_outage: settings.pages_by_outage,
            has_slack: settings.slack.is_some(),
            external_url: settings.external_url.as_deref(),
        };
        let round = self.rounds.next((state, &self.api.heartbeats()), &mut self.memory, wanted);
        for (channel, outbox) in &mut self.outboxes {
            let own = round.messages.iter().filter(|one| settings.is_for_channel(one, channel));
            outbox.set_active(own, Instant::now());
        }
        self.board.set_posts(round.posts, &round.unprobed, |notification| {
            resolution::resolution_text(state, notification)
        });
    }

    fn start_due_requests(
        &mut self,
        settings: &NotifySettings,
        now: Instant,
    ) -> Vec<BoxFuture<'static, Delivery>> {
        let (state, mut requests) = (self.handle.state(), Vec::new());
        for (channel, outbox) in &mut self.outboxes {
            for (mut message, is_active) in outbox.take_due(channel.repeat_interval(), now) {
                if !is_active
                    && let Some(text) = resolution::resolution_text(state, &message.notification)
                {
                    message.notification.text = text;
                }
                let page =
                    settings.external_url.as_ref().map(|url| format!("{url}{}", message.ui_path));
                let (channel, runbooks) = (channel.clone(), settings.runbook_url.clone());
                // Alertmanager compares the times with its own clock, which the engine's may differ from.
                let (at, metrics) = (state.clock.wall(), Arc::clone(&self.metrics));
                let request = async move {
                    let outgoing = message.outgoing(is_active, &runbooks, page.as_deref());
                    let sent = channel.deliver(&outgoing, at).await;
                    if sent.is_err() {
                        metrics.notice_failed(outgoing.cluster, channel.label());
                    }
                    Delivery::Channel(channel, message.notification.key, sent.map(|()| is_active))
                };
                requests.push(request.boxed());
            }
        }
        if let Some(slack) = &settings.slack
            && let Some(operation) = self.board.take_due(&slack.channel, now)
        {
            let slack = slack.clone();
            let request = async move {
                let result = slack.call(operation.method, &operation.body).await;
                Delivery::Slack(Box::new(operation), result)
            };
            requests.push(request.boxed());
        }
        requests
    }

    /// Records the result of a request, and logs a failure at growing intervals.
    fn record(&mut self, delivery: Delivery) {
        match delivery {
            Delivery::Channel(channel, key, sent) => {
                for (_, outbox) in self.outboxes.iter_mut().filter(|(own, _)| *own == channel) {
                    let failures = outbox.record_delivery(&key, &sent, Instant::now());
                    if let Some(error) = sent.as_ref().err().filter(|_| failures.is_power_of_two())
                    {
                        tracing::warn!(channel = channel.label(), key, %error, failures, "a notification was not accepted and will be retried");
                    }
                }
            }
            Delivery::Slack(operation, result) => {
                if result.is_err() {
                    self.metrics.notice_failed(&operation.cluster, "slack");
                }
                self.slack_status.report_delivery(result.as_ref().err());
                self.board.record(*operation, &result, Instant::now());
            }
        }
    }

    /// Saves what is open, so that the next process can continue or resolve it.
    fn save(&mut self) {
        self.memory.saved.slack = self.board.to_saved();
        let open = self
            .outboxes
            .iter()
            .map(|(channel, outbox)| repeat(channel.label()).zip(outbox.open_notifications()));
        self.memory.save_open(open.flatten());
    }

    /// Matches the outboxes to the configured channels. A channel that a reload did not change keeps its outbox, so
    /// nothing is sent twice.
    fn sync_outboxes(&mut self, channels: &[Channel]) {
        self.outboxes.retain(|(channel, _)| channels.contains(channel));
        for channel in channels {
            if self.outboxes.iter().all(|(known, _)| known != channel) {
                let mut outbox = Outbox::new(channel.min_request_interval());
                for (_, notification) in
                    self.memory.inherited.iter().filter(|(by, _)| by == channel.label())
                {
                    outbox.restore_after_restart(
                        &self.memory.inherited_message(notification),
                        Instant::now(),
                        self.memory.settled,
                    );
                }
                self.outboxes.push((channel.clone(), outbox));
            }
        }
    }
}
