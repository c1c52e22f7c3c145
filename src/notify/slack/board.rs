//! Keeps Slack's messages in line with what they should show, one request at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::time::Instant;

use super::post::{Post, SECTION_BYTES_MAX, message_fields, shorten};
use crate::{
    notification::Notification,
    outbox::retry_delay,
    saved::{restore_notification, restore_request},
};
use quorate_domain::base::id::ClusterName;
use quorate_targets::monitoring::notify::{DeliveryError, NotificationKind as Kind};

/// Slack accepts one message a second.
const REQUEST_SPACING: Duration = Duration::from_secs(1);
/// The shortest time between two updates that change only a message's wording, which can include ages.
const REWORDING_INTERVAL: Duration = Duration::from_secs(30);
/// The most lines that wait for one thread. Later ones are dropped.
const PENDING_LINES_MAX: usize = 200;
/// The errors that mean that someone has deleted a message.
const DELETED_ERRORS: [&str; 3] =
    ["`message_not_found`", "`cant_update_message`", "`thread_not_found`"];

/// What the next process needs to continue a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SavedPost {
    cluster: ClusterName,
    kind: Kind,
    key: String,
    /// Its channel and timestamp, once it is posted.
    place: Option<(String, String)>,
    /// The keys of the current events that are in the message or its thread.
    events: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedPosts(BTreeMap<String, SavedPost>);

impl SavedPosts {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[derive(Clone, Debug, PartialEq)]
struct Content {
    title: String,
    body: String,
    requests: Vec<Json>,
}

impl Content {
    fn buttons(&self) -> impl Iterator<Item = &Json> {
        self.requests.iter().filter(|block| block["type"] == "actions")
    }
}

#[derive(Debug)]
struct Entry {
    saved: SavedPost,
    /// What it should show. `None` until its cluster has been probed.
    wanted: Option<Content>,
    shown: Option<(Content, Instant)>,
    /// The lines for its thread, each with whether the channel must see it too.
    lines: Vec<(String, bool)>,
    is_over: bool,
    failures: u32,
    not_before: Option<Instant>,
}

/// A call of Slack's Web API.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) method: &'static str,
    pub(crate) body: Json,
    pub(crate) cluster: ClusterName,
    id: String,
    change: Change,
}

#[derive(Clone, Debug)]
enum Change {
    Show(Content),
    /// Appends this many lines to the thread.
    Reply(usize),
}

/// The messages that are open, or still have to be closed.
#[derive(Debug, Default)]
pub(crate) struct Board {
    entries: BTreeMap<String, Entry>,
    is_busy: bool,
    paused_until: Option<Instant>,
}

impl Entry {
    fn new(saved: SavedPost) -> Self {
        Self {
            saved,
            wanted: None,
            shown: None,
            lines: Vec::new(),
            is_over: false,
            failures: 0,
            not_before: None,
        }
    }

    /// Queues the new events, and what became of the requests that have ended.
    fn add_events(
        &mut self,
        events: &[(Notification, bool)],
        resolve: &impl Fn(&Notification) -> Option<String>,
    ) {
        let current = events.iter().map(|(notification, _)| notification.key.clone()).collect();
        let before = std::mem::replace(&mut self.saved.events, current);
        let ended = before.difference(&self.saved.events);
        let ended: Vec<_> = ended
            .filter_map(|key| Some((resolve(&restore_request(key, &self.saved.cluster)?)?, false)))
            .collect();
        let new = events.iter().filter(|(notification, _)| !before.contains(&notification.key));
        let new = new.map(|(notification, is_urgent)| (notification.text.clone(), *is_urgent));
        let room = PENDING_LINES_MAX.saturating_sub(self.lines.len());
        self.lines.extend(ended.into_iter().chain(new).take(room));
    }

    fn close(&mut self, resolve: &impl Fn(&Notification) -> Option<String>) {
        if std::mem::replace(&mut self.is_over, true) {
            return;
        }
        let SavedPost { kind, key, cluster, .. } = &self.saved;
        if let Some(body) = resolve(&restore_notification(*kind, key, cluster)) {
            // A message that Slack never showed would otherwise only say that it is over.
            let first = self.shown.is_none().then(|| self.wanted.take()).flatten();
            self.lines.extend(first.map(|content| (content.body, false)));
            self.lines.push((body.clone(), false));
            self.wanted = Some(Content { title: String::new(), body, requests: Vec::new() });
        }
    }

    /// The content to send, if the message is outdated.
    fn outdated_content(&self, now: Instant) -> Option<&Content> {
        self.wanted.as_ref().filter(|wanted| {
            self.shown.as_ref().is_none_or(|(shown, at)| {
                let is_reworded = shown.title == wanted.title
                    && shown.requests.len() == wanted.requests.len()
                    && shown.buttons().eq(wanted.buttons())
                    && !self.is_over;
                shown != *wanted && (!is_reworded || now >= *at + REWORDING_INTERVAL)
            })
        })
    }

    fn next_operation(&self, id: &str, channel: &str, now: Instant) -> Option<Operation> {
        let (method, mut body, change) = if let Some(content) = self.outdated_content(now) {
            let mut body = message_fields(&content.title, &content.body, &content.requests);
            if let Some((_, ts)) = &self.saved.place {
                body["ts"] = json!(ts);
            }
            let method =
                if self.saved.place.is_some() { "chat.update" } else { "chat.postMessage" };
            (method, body, Change::Show(content.clone()))
        } else {
            let (_, ts) = self.saved.place.as_ref().filter(|_| !self.lines.is_empty())?;
            let mut bytes = 0;
            let fitting = self.lines.iter().take_while(|(line, _)| {
                bytes += shorten(line, SECTION_BYTES_MAX).len() + 1;
                bytes <= SECTION_BYTES_MAX
            });
            let batch = &self.lines[..fitting.count().max(1)];
            let text: Vec<_> = batch.iter().map(|(line, _)| line.as_str()).collect();
            let mut body = message_fields("", &text.join("\n"), &[]);
            body["thread_ts"] = json!(ts);
            body["reply_broadcast"] = json!(batch.iter().any(|(_, is_urgent)| *is_urgent));
            ("chat.postMessage", body, Change::Reply(batch.len()))
        };
        body["channel"] = json!(channel);
        Some(Operation {
            method,
            body,
            cluster: self.saved.cluster.clone(),
            id: id.to_owned(),
            change,
        })
    }
}

impl Board {
    pub(crate) fn restore(saved: SavedPosts) -> Self {
        let entries = saved.0.into_iter().map(|(id, saved)| (id, Entry::new(saved)));
        Self { entries: entries.collect(), ..Self::default() }
    }

    pub(crate) fn to_saved(&self) -> SavedPosts {
        let posted = self.entries.iter().filter(|(_, entry)| entry.saved.place.is_some());
        SavedPosts(posted.map(|(id, entry)| (id.clone(), entry.saved.clone())).collect())
    }

    /// Sets what the messages should show. One that is missing is closed with the text from `resolve`, unless its
    /// cluster is `unprobed`.
    pub(crate) fn set_posts(
        &mut self,
        posts: Vec<Post>,
        unprobed: &BTreeSet<ClusterName>,
        resolve: impl Fn(&Notification) -> Option<String>,
    ) {
        let mut listed = BTreeSet::new();
        for Post { id, cluster, kind, key, is_open, title, body, requests, events } in posts {
            if is_open && !self.entries.contains_key(&id) {
                let saved = SavedPost {
                    cluster,
                    kind,
                    key: key.clone(),
                    place: None,
                    events: BTreeSet::new(),
                };
                self.entries.insert(id.clone(), Entry::new(saved));
            }
            let Some(entry) = self.entries.get_mut(&id) else { continue };
            let is_new = entry.saved.place.is_none();
            entry.add_events(&events, &resolve);
            // The message itself tells the channel.
            entry.lines.iter_mut().filter(|_| is_new).for_each(|(_, is_urgent)| *is_urgent = false);
            if is_open {
                (entry.saved.key, entry.is_over) = (key, false);
                entry.wanted = Some(Content { title, body, requests });
            } else {
                entry.close(&resolve);
            }
            listed.insert(id);
        }
        for (id, entry) in &mut self.entries {
            if !listed.contains(id) && !unprobed.contains(&entry.saved.cluster) {
                entry.add_events(&[], &resolve);
                entry.close(&resolve);
            }
        }
        let now = Instant::now();
        self.entries
            .retain(|id, entry| !entry.is_over || entry.next_operation(id, "", now).is_some());
    }

    /// When the next request may be sent, if that is later than `now`.
    pub(crate) fn resumes_at(&self, now: Instant) -> Option<Instant> {
        self.paused_until.filter(|until| *until > now)
    }

    /// The next request to send. Messages go before replies, and open ones before those that are over. A message
    /// in another channel than `channel` is posted again.
    pub(crate) fn take_due(&mut self, channel: &str, now: Instant) -> Option<Operation> {
        if self.is_busy || self.resumes_at(now).is_some() {
            return None;
        }
        for entry in self.entries.values_mut() {
            if entry.saved.place.take_if(|(posted_in, _)| posted_in != channel).is_some() {
                (entry.shown, entry.not_before) = (None, None);
            }
        }
        let ready = self.entries.iter().filter(|(_, entry)| entry.not_before <= Some(now));
        let due =
            ready.filter_map(|(id, entry)| Some((entry, entry.next_operation(id, channel, now)?)));
        let (_, operation) = due.min_by_key(|(entry, operation)| {
            let last = entry.shown.as_ref().map(|(_, at)| *at);
            (entry.failures, matches!(operation.change, Change::Reply(_)), entry.is_over, last)
        })?;
        self.is_busy = true;
        Some(operation)
    }

    pub(crate) fn record(
        &mut self,
        operation: Operation,
        result: &Result<Json, DeliveryError>,
        now: Instant,
    ) {
        (self.is_busy, self.paused_until) = (false, Some(now + REQUEST_SPACING));
        let Some(entry) = self.entries.get_mut(&operation.id) else { return };
        match (result, operation.change) {
            (Ok(reply), Change::Show(content)) => {
                let place = operation.body["channel"].as_str().zip(reply["ts"].as_str());
                let place = place.map(|(channel, ts)| (channel.to_owned(), ts.to_owned()));
                entry.saved.place = entry.saved.place.take().or(place);
                (entry.shown, entry.failures) = (Some((content, now)), 0);
            }
            (Ok(_), Change::Reply(count)) => {
                entry.lines.drain(..count);
                entry.failures = 0;
            }
            (Err(error), _)
                if DELETED_ERRORS.iter().any(|code| error.to_string().contains(code)) =>
            {
                (entry.saved.place, entry.shown) = (None, None);
            }
            (Err(error), _) => {
                let until = now + retry_delay(error, entry.failures);
                (entry.not_before, entry.failures) =
                    (Some(until), entry.failures.saturating_add(1));
                if matches!(error, DeliveryError::Throttled(..)) {
                    self.paused_until = Some(until);
                }
            }
        }
    }
}
