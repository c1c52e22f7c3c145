//! The notifier's state, and the requests that follow from it. It sends nothing by itself.

use std::{collections::BTreeMap, iter::repeat, path::Path, time::Duration};

use tokio::time::Instant;

use crate::{
    NotifySettings,
    memory::NotificationTracker,
    outbox::{Message, Outbox},
    resolution::resolution_text,
    round::{Rounds, SEPARATE_KINDS},
    routing::{route, sync_outboxes},
    slack::Board,
};
use quorate_domain::{
    base::{id::ClusterName, text, time::Time},
    cell::problems::{Problem, ProblemKind, ProblemSubject},
};
use quorate_engine::{state::EngineState, status::NotifierStatus};
use quorate_targets::monitoring::notify::{
    Channel, DeliveryError, NotificationKind as Kind, Outgoing,
};

/// How long a channel must refuse a message before that is a problem.
const CHANNEL_FAILURE_DELAY: Duration = Duration::from_mins(1);

/// A message that is due at a channel.
#[derive(Debug)]
pub struct Request {
    /// Its channel.
    pub channel: Channel,
    message: Message,
    is_active: bool,
    runbooks: String,
    page: Option<String>,
}

impl Request {
    /// What the channel gets.
    pub fn outgoing(&self) -> Outgoing<'_> {
        self.message.outgoing(self.is_active, &self.runbooks, self.page.as_deref())
    }
}

/// Decides what each channel is sent.
#[derive(Debug)]
pub struct Notifier {
    memory: NotificationTracker,
    rounds: Rounds,
    outboxes: Vec<(Channel, Outbox)>,
    pub(crate) board: Board,
    /// Since when Slack has refused messages, and why.
    pub(crate) slack_failure: Option<(Instant, String)>,
}

impl Notifier {
    /// Continues with the notifications that are saved in the folder of the store.
    pub async fn open(store: &Path, state: &EngineState) -> Self {
        Self::new(NotificationTracker::open(store, state.started_at).await, state.now())
    }

    pub(crate) fn new(memory: NotificationTracker, now: Time) -> Self {
        let (rounds, board) =
            (Rounds::new(&memory, now), Board::restore(memory.saved.slack.clone()));
        Self { memory, rounds, outboxes: Vec::new(), board, slack_failure: None }
    }

    /// Checks all clusters for what to report. `heartbeats` has the last arrival of each cluster's heartbeat alert.
    pub fn check(
        &mut self,
        state: &EngineState,
        heartbeats: &BTreeMap<ClusterName, Time>,
        settings: &NotifySettings,
    ) {
        sync_outboxes(&mut self.outboxes, &settings.channels, |channel| {
            let mut outbox = Outbox::for_channel(channel);
            let inherited = self.memory.inherited.iter().filter(|(by, _)| by == channel.label());
            for (_, notification) in inherited {
                let message = self.memory.inherited_message(notification);
                outbox.restore_after_restart(&message, Instant::now(), self.memory.settled);
            }
            outbox
        });
        if settings.slack.is_none() {
            (self.board, self.slack_failure) = (Board::default(), None);
            if self.outboxes.is_empty() {
                return state.set_notifier_status(NotifierStatus {
                    lacks_channel: true,
                    ..Default::default()
                });
            }
        }
        let round = self.rounds.next((state, heartbeats), &mut self.memory, settings);
        route(&self.rounds.messages.values(), &mut self.outboxes, settings);
        self.board.set_posts(round.posts, &round.unprobed, |it| resolution_text(state, it));
        state.set_notifier_status(NotifierStatus {
            heartbeats: round.heartbeats,
            destinations: settings.destinations.clone(),
            ..self.status(state.now())
        });
    }

    fn status(&self, now: Time) -> NotifierStatus {
        let mut status = NotifierStatus::default();
        let slack =
            self.slack_failure.as_ref().map(|(since, error)| (since.elapsed(), error.as_str()));
        let failures = self
            .outboxes
            .iter()
            .map(|(channel, outbox)| (channel.label(), outbox.longest_failure()));
        for (name, failure) in failures.chain([("slack", slack)]) {
            let Some((lasted, error)) =
                failure.filter(|(lasted, _)| *lasted >= CHANNEL_FAILURE_DELAY)
            else {
                continue;
            };
            let summary = format!("Notifications to {name} are failing: {}", text::sentence(error));
            let subject = ProblemSubject::Labels(vec![("channel".into(), name.into())]);
            status.channels.push(Problem::new(
                ProblemKind::ChannelFailing,
                subject,
                now.before(lasted),
                summary,
            ));
        }
        // A chat message wakes nobody.
        let pagers =
            self.outboxes.iter().filter(|(channel, _)| !matches!(channel, Channel::Webhook(_)));
        for page in
            pagers.flat_map(|(_, outbox)| outbox.accepted()).filter(|it| !it.kind.is_event())
        {
            let worst = status.pages.entry(page.cluster.clone()).or_insert(page.severity);
            *worst = page.severity.min(*worst);
        }
        status
    }

    /// When a channel may be sent its next request, if it has to wait.
    pub(crate) fn resumes_at(&self, now: Instant) -> Option<Instant> {
        let pauses = self.outboxes.iter().filter_map(|(_, outbox)| outbox.resumes_at(now));
        pauses.chain(self.board.resumes_at(now)).min()
    }

    /// The requests to send now. Pass the result of each to [`Self::record`].
    pub fn take_due(
        &mut self,
        state: &EngineState,
        settings: &NotifySettings,
        now: Instant,
    ) -> Vec<Request> {
        let mut requests = Vec::new();
        for (channel, outbox) in &mut self.outboxes {
            for (mut message, is_active) in outbox.take_due(channel.repeat_interval(), now) {
                let notification = &mut message.notification;
                let is_regrouped = !SEPARATE_KINDS.contains(&notification.kind)
                    && (notification.kind == Kind::Outage) != settings.pages_by_outage;
                if !is_active && let Some(text) = resolution_text(state, notification) {
                    notification.text = if is_regrouped {
                        format!(
                            "Closed: `notify.group_by` has changed. Whatever remains in {} is reported again.",
                            notification.cluster
                        )
                    } else {
                        text
                    };
                }
                let page =
                    settings.external_url.as_ref().map(|url| format!("{url}{}", message.ui_path));
                let (channel, runbooks) = (channel.clone(), settings.runbook_url.clone());
                requests.push(Request { channel, message, is_active, runbooks, page });
            }
        }
        requests
    }

    /// Records the result of a request, and logs a failure at growing intervals.
    pub fn record(&mut self, request: &Request, result: Result<(), DeliveryError>) {
        let (key, result) = (&request.message.notification.key, result.map(|()| request.is_active));
        for (channel, outbox) in self.outboxes.iter_mut().filter(|(own, _)| *own == request.channel)
        {
            let failures = outbox.record_delivery(key, &result, Instant::now());
            if let Some(error) = result.as_ref().err().filter(|_| failures.is_power_of_two()) {
                tracing::warn!(channel = channel.label(), key, %error, failures, "a notification was not accepted and will be retried");
            }
        }
    }

    /// Saves what is open, so that the next process can continue or resolve it.
    pub fn save(&mut self) {
        self.memory.saved.slack = self.board.to_saved();
        let open = self
            .outboxes
            .iter()
            .map(|(channel, outbox)| repeat(channel.label()).zip(outbox.open_notifications()));
        self.memory.save_open(open.flatten());
    }
}
