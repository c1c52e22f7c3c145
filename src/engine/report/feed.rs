//! Publishes committed changes to subscribers, in order.
//!
//! Events carry names and ids, not objects. Nothing waits for a subscriber. One that falls behind the buffer gets
//! [`SubscriptionItem::Resync`] and must read everything again.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use tokio::sync::watch;

use crate::alerts::AlertUpdateBatch;
use quorate_domain::{
    base::{id::ClusterName, time::Time},
    incident::IncidentEvent,
    journal::record::Record,
    run::{event::RunEvent, path::Path},
};

/// The number of events kept for subscribers that reconnect, at about 200 bytes each. At 1,000 records a second, this
/// covers the three seconds that a browser waits before reconnecting.
const BUFFERED_EVENTS_MAX: usize = 4096;

/// The most alert fingerprints in one event. Further alerts are only counted.
const ALERTS_NAMED_MAX: usize = 20;

/// The subject of a feed event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Topic {
    /// Alerts of a cluster fired, resolved or were resent to its cell.
    Alert,
    /// An incident opened, was confirmed or contradicted, or closed.
    Incident,
    /// The decision for an incident changed.
    Decision,
    /// A run started, requested approval, was approved or denied, parked, resumed or ended.
    Run,
    /// A step, rollback step or cleanup step of a run started or ended.
    Step,
    /// A possible data loss was recorded or acknowledged.
    Loss,
    /// A change to the cluster itself, such as a pause, an attestation or a follow-up.
    Cluster,
    /// The configuration was reloaded.
    Config,
}

impl Topic {
    /// The topic's name in the API.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// One event in the feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedEvent {
    /// The journal sequence number, or `None` if the event is not a record.
    pub seq: Option<u64>,
    /// When the event happened.
    pub at: Time,
    /// The subject of the event.
    pub topic: Topic,
    /// The record's kind, or `alerts` or `reloaded` for other events.
    pub kind: &'static str,
    /// The cluster.
    pub cluster: Option<ClusterName>,
    /// The ID of the incident, run or loss record, if any.
    pub ids: Vec<String>,
    /// The alerts' fingerprints, for an alert event.
    pub prints: Vec<u64>,
    /// The step's path, for a step event.
    pub step: Option<String>,
    /// The number of alerts, for an alert event.
    pub count: Option<usize>,
}

/// The next item that a subscriber receives.
#[derive(Debug, PartialEq, Eq)]
pub enum SubscriptionItem {
    /// New events, oldest first.
    Entries(Vec<Arc<FeedEvent>>),
    /// The subscriber missed events and must read the whole state again. Holds the latest journal sequence number.
    Resync(u64),
    /// The feed is closed.
    Ended,
}

#[derive(Debug)]
struct FeedBuffer {
    /// The feed position of the oldest buffered event.
    first: u64,
    entries: VecDeque<Arc<FeedEvent>>,
    /// The highest journal sequence number that was published.
    last_seq: u64,
}

impl FeedBuffer {
    fn end_position(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    fn push(&mut self, told: FeedEvent) {
        self.last_seq = self.last_seq.max(told.seq.unwrap_or(0));
        self.entries.push_back(Arc::new(told));
        if self.entries.len() > BUFFERED_EVENTS_MAX {
            self.entries.pop_front();
            self.first += 1;
        }
    }
}

/// A bounded buffer of committed changes, which subscribers follow.
#[derive(Debug)]
pub struct Feed {
    kept: Mutex<FeedBuffer>,
    /// Signals the position after the newest event, or `u64::MAX` once the feed is closed.
    end: watch::Sender<u64>,
}

impl Default for Feed {
    fn default() -> Self {
        let kept = FeedBuffer { first: 0, entries: VecDeque::new(), last_seq: 0 };
        Self { kept: Mutex::new(kept), end: watch::Sender::new(0) }
    }
}

impl Feed {
    fn lock_buffer(&self) -> MutexGuard<'_, FeedBuffer> {
        // Poisoning is harmless: no code under this lock can panic halfway through a change.
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, news: impl Iterator<Item = FeedEvent>) {
        let mut kept = self.lock_buffer();
        news.for_each(|told| kept.push(told));
        let end = kept.end_position();
        drop(kept);
        self.end.send_if_modified(|at| *at != u64::MAX && std::mem::replace(at, end) != end);
    }

    /// Publishes a cluster's durable records. `last_seq` is the sequence number of the last one.
    pub(crate) fn publish_records(
        &self,
        cluster: &ClusterName,
        records: &[Record],
        at: Time,
        last_seq: u64,
    ) {
        if records.is_empty() {
            return;
        }
        let first = (last_seq + 1).saturating_sub(records.len() as u64);
        self.push(
            records
                .iter()
                .zip(first..)
                .map(|(record, seq)| event_for_record(cluster, record, at, seq)),
        );
    }

    /// Publishes a batch of alerts that was passed to a cell.
    pub(crate) fn publish_alerts(&self, handed: &AlertUpdateBatch) {
        if handed.alerts.is_empty() {
            return;
        }
        let named = handed.alerts.iter().take(ALERTS_NAMED_MAX);
        self.push(std::iter::once(FeedEvent {
            seq: None,
            at: handed.arrived,
            topic: Topic::Alert,
            kind: "alerts",
            cluster: Some(handed.cluster.clone()),
            ids: Vec::new(),
            prints: named.map(|alert| alert.fingerprint()).collect(),
            step: None,
            count: Some(handed.alerts.len()),
        }));
    }

    /// Publishes a configuration reload.
    pub(crate) fn publish_reload(&self, at: Time) {
        self.push(std::iter::once(FeedEvent {
            seq: None,
            at,
            topic: Topic::Config,
            kind: "reloaded",
            cluster: None,
            ids: Vec::new(),
            prints: Vec::new(),
            step: None,
            count: None,
        }));
    }

    /// Closes the feed, which ends all subscriptions.
    pub fn close(&self) {
        self.end.send_replace(u64::MAX);
    }

    /// Subscribes to the events after journal sequence number `after`. If it is `None` or no longer buffered, the
    /// subscription starts with a resync.
    pub fn subscribe(self: &Arc<Self>, after: Option<u64>) -> FeedSubscription {
        let kept = self.lock_buffer();
        // Search from the back: if a sequence number was published twice, the subscriber last read the later one.
        let found = after.and_then(|seq| {
            kept.entries.iter().rposition(|told| told.seq == Some(seq)).map(|at| at as u64 + 1)
        });
        let next = found.map(|behind| kept.first + behind);
        FeedSubscription { next, end: self.end.subscribe(), feed: Arc::clone(self) }
    }
}

/// A subscription to the feed.
#[derive(Debug)]
pub struct FeedSubscription {
    feed: Arc<Feed>,
    /// The feed position of the next event, or `None` if the subscriber must resync first.
    next: Option<u64>,
    end: watch::Receiver<u64>,
}

impl FeedSubscription {
    /// Waits for the next events. Cancel-safe.
    pub async fn next(&mut self) -> SubscriptionItem {
        loop {
            if *self.end.borrow_and_update() == u64::MAX {
                return SubscriptionItem::Ended;
            }
            if let Some(news) = self.try_next() {
                return news;
            }
            if self.end.changed().await.is_err() {
                return SubscriptionItem::Ended;
            }
        }
    }

    fn try_next(&mut self) -> Option<SubscriptionItem> {
        let kept = self.feed.lock_buffer();
        let end = kept.end_position();
        let Some(at) = self.next.replace(end).filter(|at| *at >= kept.first) else {
            return Some(SubscriptionItem::Resync(kept.last_seq));
        };
        let skip = usize::try_from(at - kept.first).unwrap_or(usize::MAX);
        let news: Vec<_> = kept.entries.iter().skip(skip).cloned().collect();
        (!news.is_empty()).then_some(SubscriptionItem::Entries(news))
    }
}

fn event_for_record(cluster: &ClusterName, record: &Record, at: Time, seq: u64) -> FeedEvent {
    let (topic, ids, step) = match record {
        Record::Incident(record) => {
            let topic = match record.event {
                IncidentEvent::Decided { .. } => Topic::Decision,
                _ => Topic::Incident,
            };
            (topic, vec![record.incident.to_string()], None)
        }
        Record::Run(record) => {
            let step = step_of(&record.event).map(ToString::to_string);
            let topic = if step.is_some() { Topic::Step } else { Topic::Run };
            (topic, vec![record.run.to_string()], step)
        }
        Record::AttemptEnded(record) => (Topic::Run, vec![record.attempt.run.to_string()], None),
        Record::LossRecorded(loss) => (Topic::Loss, vec![loss.id.to_string()], None),
        Record::LossAcknowledged(said) => (Topic::Loss, vec![said.loss.to_string()], None),
        Record::FollowUpSet(follow_up) => (Topic::Cluster, vec![follow_up.run.to_string()], None),
        Record::FollowUpReported(report) => (Topic::Cluster, vec![report.run.to_string()], None),
        Record::RetainedFilesChanged(kept) => (Topic::Cluster, vec![kept.run.to_string()], None),
        Record::Attested(_)
        | Record::AttestationEnded(_)
        | Record::Paused(_)
        | Record::Unpaused(_)
        | Record::DisruptionChanged(_)
        | Record::PowerMappingChecked(_)
        | Record::BootRiskChanged(_)
        | Record::MembersDiscovered(_)
        | Record::DoubtChanged(_)
        | Record::HealthChanged(_) => (Topic::Cluster, Vec::new(), None),
    };
    let cluster = Some(cluster.clone());
    FeedEvent {
        seq: Some(seq),
        at,
        topic,
        kind: record.kind(),
        cluster,
        ids,
        prints: Vec::new(),
        step,
        count: None,
    }
}

/// The step that a run event refers to, or `None` if it concerns the whole run.
fn step_of(event: &RunEvent) -> Option<&Path> {
    match event {
        RunEvent::ForeachStarted { step, .. }
        | RunEvent::ForeachStopped { step, .. }
        | RunEvent::CallStarted { step, .. }
        | RunEvent::StepSkipped { step }
        | RunEvent::StepStarted { step, .. }
        | RunEvent::StepDone { step, .. }
        | RunEvent::StepFailed { step, .. }
        | RunEvent::StepDisproved { step, .. }
        | RunEvent::StepDoubted { step, .. } => Some(step),
        RunEvent::EntryStarted { entry, .. }
        | RunEvent::EntryDone { entry, .. }
        | RunEvent::EntrySkipped { entry, .. }
        | RunEvent::EntryFailed { entry, .. }
        | RunEvent::EntryDoubted { entry, .. } => Some(&entry.step),
        RunEvent::RunStarted { .. }
        | RunEvent::ApprovalAsked { .. }
        | RunEvent::Approved { .. }
        | RunEvent::Denied { .. }
        | RunEvent::UnwindStarted { .. }
        | RunEvent::RunParked { .. }
        | RunEvent::RunResumed { .. }
        | RunEvent::Verified
        | RunEvent::VerifyFailed { .. }
        | RunEvent::RunFinished { .. } => None,
    }
}

#[cfg(test)]
mod tests;
