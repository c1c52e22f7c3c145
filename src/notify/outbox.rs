//! Tracks what one channel has received, and which notifications are still to be sent to it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::time::Instant;

use crate::notification::{Notification, clip};
use quorate_domain::base::text;
use quorate_targets::monitoring::notify::{
    Channel, DeliveryError, NotificationKind as Kind, Outgoing,
};

/// The maximum number of concurrent requests to one channel.
const IN_FLIGHT_MAX: usize = 16;
/// The wait after a failure doubles from a second up to this.
const BACKOFF_MAX: Duration = Duration::from_mins(1);

/// The wait before a rejected notification is sent again. It is short enough that a corrected URL or key soon takes
/// effect, and that the failures keep the `QuorateNoticesFail` alert firing.
const REJECTED_WAIT: Duration = Duration::from_mins(2);
/// The longest `Retry-After` that is obeyed.
const PAUSE_MAX: Duration = Duration::from_mins(15);

/// The notification kinds whose conditions may seem to come and go just after startup, because they depend on probes or
/// timers. If the previous process left one open, its resolution stays delayed even after it is detected again.
const KINDS_UNRELIABLE_AT_STARTUP: [Kind; 8] = [
    Kind::Problem,
    Kind::Down,
    Kind::Split,
    Kind::History,
    Kind::Backup,
    Kind::Capability,
    Kind::Blind,
    Kind::Deaf,
];

/// The shortest time between two chat messages about one notification.
const CHAT_UPDATE_INTERVAL: Duration = Duration::from_mins(1);

/// The most items that an update in a chat quotes, and the length of each.
const UPDATE_ITEMS_MAX: usize = 5;
const UPDATE_ITEM_BYTES_MAX: usize = 600;

/// A notification, as it is sent.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub(crate) notification: Notification,
    /// The outage that it belongs to.
    pub(crate) outage: String,
    /// How many batches of new requests or failures have followed its first message.
    pub(crate) updates: u32,
    /// The key and text of each request or failure that it stands for.
    pub(crate) items: BTreeMap<String, String>,
    /// The path of the page in the web UI that it links to.
    pub(crate) ui_path: String,
}

impl From<Notification> for Message {
    fn from(notification: Notification) -> Self {
        Self {
            ui_path: notification.ui_path(),
            notification,
            outage: String::new(),
            updates: 0,
            items: BTreeMap::new(),
        }
    }
}

impl Message {
    /// What a channel gets, with the URLs of the runbooks and of its page.
    pub(crate) fn outgoing<'a>(
        &'a self,
        is_active: bool,
        runbooks: &'a str,
        page: Option<&'a str>,
    ) -> Outgoing<'a> {
        let Notification { key, kind, severity, cluster, alertmanager, text, command, .. } =
            &self.notification;
        Outgoing {
            key,
            kind: *kind,
            severity: *severity,
            is_active,
            cluster,
            alertmanager: alertmanager.as_ref(),
            text,
            command,
            outage: &self.outage,
            updates: self.updates,
            runbooks,
            page,
        }
    }
}

/// How long to wait after a request that failed, and had failed `failures` times before.
pub(crate) fn retry_delay(error: &DeliveryError, failures: u32) -> Duration {
    let backoff = (Duration::from_secs(1) * (1 << failures.min(6))).min(BACKOFF_MAX);
    match error {
        DeliveryError::Failed(_) | DeliveryError::Throttled(_, None) => backoff,
        DeliveryError::Rejected(_) => REJECTED_WAIT,
        DeliveryError::Throttled(_, Some(after)) => (*after).clamp(backoff, PAUSE_MAX),
    }
}

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    items: BTreeMap<String, OutboxItem>,
    /// The minimum time between two requests. If set, only one request is in flight at a time.
    spacing: Option<Duration>,
    /// Whether people read every message, so that an update says only what is new.
    is_chat: bool,
    /// No request is sent before this.
    paused_until: Option<Instant>,
}

#[derive(Debug)]
struct OutboxItem {
    /// The latest version of the notification.
    message: Message,
    /// The number of updates in the version that was last sent.
    sent_updates: u32,
    /// The keys of the items in the version that was last sent.
    sent_items: BTreeSet<String>,
    /// Since when it has been failing, and the last error.
    failure: Option<(Instant, String)>,
    /// True while the condition is active, false once it is resolved.
    is_active: bool,
    /// The last delivery that the channel accepted: whether it reported the condition as active, and when.
    known: Option<(bool, Instant)>,
    /// Whether the previous quorate process left this notification open, and this one has not delivered it yet.
    is_inherited: bool,
    not_before: Instant,
    /// The earliest time to send a resolution. A notification from the previous process must wait, because this process
    /// may not have detected its condition again yet.
    held: Instant,
    failures: u32,
    is_under_way: bool,
}

impl OutboxItem {
    fn new(message: &Message, now: Instant) -> Self {
        Self {
            message: message.clone(),
            sent_updates: message.updates,
            sent_items: BTreeSet::new(),
            failure: None,
            is_active: false,
            known: None,
            is_inherited: false,
            not_before: now,
            held: now,
            failures: 0,
            is_under_way: false,
        }
    }

    /// What has been added since the channel accepted the notification. `None` if it must get the whole text.
    fn describe_news(&self) -> Option<String> {
        let is_update =
            self.is_active && self.failures == 0 && matches!(self.known, Some((true, _)));
        let new = self
            .message
            .items
            .iter()
            .filter(|(key, text)| !self.sent_items.contains(*key) && !text.is_empty());
        let new: Vec<_> = new.map(|(_, text)| clip(text, UPDATE_ITEM_BYTES_MAX)).collect();
        let more = new.len().saturating_sub(UPDATE_ITEMS_MAX);
        let more = (more > 0).then(|| format!("And {}.", text::count(more, "more update")));
        let lines: Vec<_> = new.into_iter().take(UPDATE_ITEMS_MAX).chain(more).collect();
        (is_update && !lines.is_empty()).then(|| {
            format!("Update for {}. {}", self.message.notification.cluster, lines.join(" "))
        })
    }

    /// Whether the channel may have this notification open. A request that failed may still have arrived.
    fn may_be_open_at_channel(&self) -> bool {
        self.is_inherited || self.failures > 0 || matches!(self.known, Some((true, _)))
    }

    fn is_open(&self) -> bool {
        self.is_active || self.is_under_way || self.may_be_open_at_channel()
    }
}

/// Whether a notification reports a one-off event or a failed run, rather than an ongoing condition. Once the channel
/// has accepted such a report, it is not sent again after a restart.
fn is_completion_report(notification: &Notification) -> bool {
    notification.kind.is_event() || notification.kind == Kind::Failed
}

impl Outbox {
    pub(crate) fn new(spacing: Option<Duration>) -> Self {
        Self { spacing, ..Self::default() }
    }

    pub(crate) fn for_channel(channel: &Channel) -> Self {
        Self {
            is_chat: matches!(channel, Channel::Webhook(_)),
            ..Self::new(channel.min_request_interval())
        }
    }

    /// The longest time for which a notification has been failing, and its error.
    pub(crate) fn longest_failure(&self) -> Option<(Duration, &str)> {
        let (since, error) = self.items.values().filter_map(|item| item.failure.as_ref()).min()?;
        Some((since.elapsed(), error))
    }

    /// The active notifications that the channel has accepted, unless it has failed since.
    pub(crate) fn accepted(&self) -> impl Iterator<Item = &Notification> {
        let items = self.items.values().filter(|it| it.is_active && it.failures == 0);
        items.filter(|it| matches!(it.known, Some((true, _)))).map(|it| &it.message.notification)
    }

    /// Whether the notification with this key is active or open here.
    pub(crate) fn contains(&self, key: &str) -> bool {
        self.items.contains_key(key)
    }

    /// When the current pause ends.
    pub(crate) fn resumes_at(&self, now: Instant) -> Option<Instant> {
        self.paused_until.filter(|until| *until > now)
    }

    /// Adds a notification that the channel may have received before a restart. It is resolved at `by`, unless it is
    /// active again.
    pub(crate) fn restore_after_restart(&mut self, message: &Message, now: Instant, by: Instant) {
        let known = is_completion_report(&message.notification).then_some((true, now));
        let item =
            OutboxItem { is_inherited: true, held: by, known, ..OutboxItem::new(message, now) };
        self.items.insert(message.notification.key.clone(), item);
    }

    /// The notifications that were sent or are being sent, and whose resolution the channel has not yet accepted.
    pub(crate) fn open_notifications(&self) -> impl Iterator<Item = &Notification> {
        let open = self.items.values().filter(|item| item.is_open());
        open.filter(|item| {
            item.known.is_some() || !is_completion_report(&item.message.notification)
        })
        .map(|item| &item.message.notification)
    }

    /// Replaces the set of active notifications.
    pub(crate) fn set_active<'n>(
        &mut self,
        standing: impl IntoIterator<Item = &'n Message>,
        now: Instant,
    ) {
        self.items.values_mut().for_each(|item| item.is_active = false);
        for message in standing {
            let notification = &message.notification;
            let item = self
                .items
                .entry(notification.key.clone())
                .or_insert_with(|| OutboxItem::new(message, now));
            (item.message, item.is_active) = (message.clone(), true);
            if !KINDS_UNRELIABLE_AT_STARTUP.contains(&notification.kind) {
                item.held = now;
            }
        }
        self.items.retain(|_, item| item.is_open());
    }

    /// Takes the notifications to send now, each with whether it is active. Those with fewer failures come first, then
    /// the critical ones.
    pub(crate) fn take_due(
        &mut self,
        repeats: Option<Duration>,
        now: Instant,
    ) -> Vec<(Message, bool)> {
        if self.resumes_at(now).is_some() {
            return Vec::new();
        }
        let at_once = if self.spacing.is_some() { 1 } else { IN_FLIGHT_MAX };
        let room =
            at_once.saturating_sub(self.items.values().filter(|item| item.is_under_way).count());
        let is_chat = self.is_chat;
        let is_due = |item: &&mut OutboxItem| {
            let may_update =
                !is_chat || item.known.is_none_or(|(_, at)| now >= at + CHAT_UPDATE_INTERVAL);
            let is_news = item.failures > 0
                || (item.is_active && may_update && item.sent_updates != item.message.updates)
                || item.known.is_none_or(|(stood, at)| {
                    // `repeats` is set for a channel that expires alerts unless they are sent again. An alert from the
                    // previous process may be about to expire, so it is resent at once, unless it is a one-off event.
                    let is_renewed = |every: Duration| {
                        if item.is_inherited {
                            !item.message.notification.kind.is_event()
                        } else {
                            now >= at + every
                        }
                    };
                    stood != item.is_active || (item.is_active && repeats.is_some_and(is_renewed))
                });
            let is_known = item.is_active || now >= item.held;
            is_news && is_known && !item.is_under_way && now >= item.not_before
        };
        let mut due: Vec<_> = self.items.values_mut().filter(is_due).collect();
        due.sort_by_key(|item| (item.failures, item.message.notification.severity));
        let send = |item: &mut OutboxItem| {
            let mut message = item.message.clone();
            if let Some(news) = is_chat.then(|| item.describe_news()).flatten() {
                message.notification.text = news;
            }
            (item.is_under_way, item.sent_updates) = (true, message.updates);
            item.sent_items = message.items.keys().cloned().collect();
            (message, item.is_active)
        };
        due.into_iter().take(room).map(send).collect()
    }

    /// Records the result of a request: whether the notification was sent as active, or why it was not accepted.
    /// Returns its number of consecutive failures.
    pub(crate) fn record_delivery(
        &mut self,
        key: &str,
        sent: &Result<bool, DeliveryError>,
        now: Instant,
    ) -> u32 {
        self.paused_until = self.spacing.map(|spacing| now + spacing);
        let Some(item) = self.items.get_mut(key) else { return 0 };
        item.is_under_way = false;
        let error = match sent {
            Ok(is_active) => {
                (item.known, item.failures, item.is_inherited) =
                    (Some((*is_active, now)), 0, false);
                item.failure = None;
                return 0;
            }
            Err(error) => error,
        };
        item.failure =
            Some((item.failure.take().map_or(now, |(since, _)| since), error.to_string()));
        let wait = retry_delay(error, item.failures);
        if matches!(error, DeliveryError::Throttled(..)) {
            self.paused_until = self.spacing.map(|spacing| now + wait.max(spacing));
        }
        item.not_before = now + wait;
        item.failures = item.failures.saturating_add(1);
        item.failures
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_notification() -> Message {
        sample_of_kind(Kind::Blind)
    }

    fn sample_of_kind(kind: Kind) -> Message {
        crate::saved::restore_notification(kind, "k", &"c".into()).into()
    }

    #[test]
    fn inherited_notification_delays_its_resolution() {
        let (began, mut outbox) = (Instant::now(), Outbox::default());
        outbox.restore_after_restart(
            &sample_notification(),
            began,
            began + Duration::from_secs(100),
        );
        for (second, is_active, wanted) in [
            (0, false, None),
            (2, true, Some(true)),
            (4, false, None),
            (60, true, None),
            (70, false, None),
            (100, false, Some(false)),
        ] {
            let now = began + Duration::from_secs(second);
            outbox.set_active(&[sample_notification()][..usize::from(is_active)], now);
            let sent = outbox.take_due(None, now).pop().map(|(_, is_active)| is_active);
            assert_eq!(sent, wanted, "at {second}");
            if sent.is_some() {
                outbox.record_delivery("k", &Ok(is_active), now);
            }
        }
    }

    #[test]
    fn inherited_reports_are_not_repeated() {
        let (now, minute) = (Instant::now(), Duration::from_mins(1));
        for (kind, repeats, sent) in [
            (Kind::Finished, None, 0),
            (Kind::Finished, Some(minute), 0),
            (Kind::Failed, None, 0),
            (Kind::Failed, Some(minute), 1),
        ] {
            let (report, mut outbox) = ([sample_of_kind(kind)], Outbox::default());
            outbox.set_active(&report, now);
            assert_eq!(outbox.open_notifications().count(), 0, "the next process has to send it");
            outbox.restore_after_restart(&report[0], now, now);
            outbox.set_active(&report, now);
            assert_eq!(outbox.take_due(repeats, now + minute).len(), sent, "{kind:?} {repeats:?}");
        }
    }

    #[test]
    fn delivers_condition_and_its_resolution() {
        let (standing, began, mut outbox) =
            ([sample_notification()], Instant::now(), Outbox::default());
        // Columns: second, whether the condition is active, whether the channel works, what is sent.
        for (second, is_active, works, wanted) in [
            (5, false, true, None),
            (20, true, false, Some(true)),
            (21, true, false, Some(true)),
            (22, true, true, None),
            (23, true, true, Some(true)),
            (24, true, true, None),
            (83, true, true, Some(true)),
            (84, false, false, Some(false)),
            (85, false, true, Some(false)),
            (200, false, true, None),
            // The request arrives, but its response is lost.
            (310, true, false, Some(true)),
            (320, false, true, Some(false)),
            (330, false, true, None),
        ] {
            let now = began + Duration::from_secs(second);
            outbox.set_active(&standing[..usize::from(is_active)], now);
            let sent = outbox
                .take_due(Some(Duration::from_mins(1)), now)
                .pop()
                .map(|(_, is_active)| is_active);
            assert_eq!(sent, wanted, "at {second}");
            assert!(outbox.take_due(None, now).is_empty(), "it is under way");
            if sent.is_some() {
                let failed = DeliveryError::Failed(String::new());
                outbox.record_delivery("k", &sent.filter(|_| works).ok_or(failed), now);
            }
        }
        assert!(outbox.items.is_empty());
    }
}
