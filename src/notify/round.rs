//! One check of all clusters: conditions become due, are assigned to outages, and `group_by` turns them into messages.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    NotifySettings, by_event,
    conditions::cluster_conditions,
    faults::OutageItem,
    first_probe::FirstProbeWaits,
    heartbeats::HeartbeatWaits,
    memory::NotificationTracker,
    notification::{Notification, clip},
    outages::CurrentOutage,
    outbox::Message,
    pages::OutageReport,
    server,
    slack::Post,
};
use quorate_domain::{
    base::{id::ClusterName, time::Time},
    cell::{Cell, problems::Problem},
};
use quorate_engine::state::EngineState;
use quorate_targets::monitoring::notify::NotificationKind as Kind;

/// The kinds that no outage's page stands in for.
pub(crate) const SEPARATE_KINDS: [Kind; 4] = [Kind::Split, Kind::Blind, Kind::Database, Kind::Note];

/// The longest message. Labels and the output of steps can be much longer.
const TEXT_BYTES_MAX: usize = 2900;

/// The result of one check.
#[derive(Debug, Default)]
pub(crate) struct Round {
    /// The messages in Slack.
    pub(crate) posts: Vec<Post>,
    /// The clusters that have no probe results yet, and keep their notifications as they are.
    pub(crate) unprobed: BTreeSet<ClusterName>,
    /// The problem of each cluster whose heartbeat alert is missing.
    pub(crate) heartbeats: BTreeMap<ClusterName, Problem>,
}

/// A message, and how long it must have been wanted before it is sent.
pub(crate) struct Draft {
    pub(crate) message: Message,
    pub(crate) delay: Duration,
}

impl From<Message> for Draft {
    fn from(message: Message) -> Self {
        Self { message, delay: Duration::ZERO }
    }
}

/// What one cluster has to report.
pub(crate) struct ClusterRound {
    pub(crate) cell: Arc<Cell>,
    problems: Vec<Problem>,
    /// The notifications whose conditions have lasted for long enough.
    pub(crate) due: Vec<Notification>,
    pub(crate) outages: Vec<CurrentOutage>,
}

impl ClusterRound {
    pub(crate) fn outage_of(
        &self,
        notification: &Notification,
    ) -> Option<(&CurrentOutage, &OutageItem)> {
        self.outages.iter().find_map(|outage| {
            Some((outage, outage.items.iter().find(|it| it.notification.key == notification.key)?))
        })
    }

    /// A notification as a message of its own.
    pub(crate) fn draft(&self, notification: Notification) -> Draft {
        let outage = self.outage_of(&notification).map(|(it, _)| it.outage.id.clone());
        let message = Message::from(notification);
        Message { outage: outage.unwrap_or_default(), ..message }.into()
    }

    /// The notifications that no page stands in for. The page of a user's own alert stays open until the alert resolves,
    /// so a run's result is among them.
    fn separate(&self) -> impl Iterator<Item = &Notification> {
        self.due.iter().filter(|it| {
            let is_unreported = |(current, item): (&CurrentOutage, &OutageItem)| {
                !current.outage.has_paged || item.is_own_alert(&self.cell)
            };
            SEPARATE_KINDS.contains(&it.kind)
                || (it.kind == Kind::Finished && self.outage_of(it).is_some_and(is_unreported))
        })
    }

    fn reports(&self, now: Time) -> impl Iterator<Item = OutageReport<'_>> {
        let (cell, problems) = (&*self.cell, &self.problems[..]);
        self.outages.iter().map(move |current| OutageReport { cell, problems, current, now })
    }

    /// The messages of `group_by: outage`.
    fn drafts_by_outage(&self, now: Time) -> Vec<Draft> {
        let pages = self.reports(now).flat_map(|report| report.messages()).map(Draft::from);
        self.separate().map(|it| self.draft(it.clone())).chain(pages).collect()
    }
}

/// What the rounds remember of each other, apart from what is saved.
#[derive(Debug)]
pub(crate) struct Rounds {
    first_probes: FirstProbeWaits,
    heartbeat_waits: HeartbeatWaits,
    /// Since when each draft has waited for its delay.
    waiting: BTreeMap<String, Instant>,
    /// The channels' active messages, by key.
    pub(crate) messages: BTreeMap<String, Message>,
}

impl Rounds {
    pub(crate) fn new(memory: &NotificationTracker, now: Time) -> Self {
        Self {
            first_probes: FirstProbeWaits::default(),
            heartbeat_waits: HeartbeatWaits::inherit(memory, now),
            waiting: BTreeMap::new(),
            messages: BTreeMap::new(),
        }
    }

    pub(crate) fn next(
        &mut self,
        (state, heartbeats): (&EngineState, &BTreeMap<ClusterName, Time>),
        memory: &mut NotificationTracker,
        settings: &NotifySettings,
    ) -> Round {
        let unprobed = self.first_probes.unprobed_clusters(state, Instant::now());
        let (mut round, now) = (Round { unprobed, ..Round::default() }, state.now());
        let (of_server, clusters) = self.collect((state, heartbeats), memory, &mut round);
        let was_sent = |key: &str| self.messages.contains_key(key) || memory.is_inherited(key);
        let mut drafts: Vec<Draft> =
            of_server.iter().map(|it| Message::from(it.clone()).into()).collect();
        for cluster in &clusters {
            drafts.extend(if settings.pages_by_outage {
                cluster.drafts_by_outage(now)
            } else {
                by_event::drafts(cluster, &self.messages, &was_sent)
            });
        }
        if settings.slack.is_some() {
            let separate = of_server.iter().chain(clusters.iter().flat_map(ClusterRound::separate));
            round.posts.extend(
                separate.filter(|it| it.is_for_channel("slack")).map(Post::for_notification),
            );
            let paged = clusters
                .iter()
                .flat_map(|it| it.reports(now))
                .filter(|it| it.current.outage.has_paged);
            round.posts.extend(
                paged.map(|report| Post::for_outage(&report, settings.external_url.as_deref())),
            );
        }
        self.publish(drafts, memory, &round.unprobed, now);
        round
    }

    /// The server's due notifications, and the clusters that have a condition or an outage.
    fn collect(
        &mut self,
        (state, heartbeats): (&EngineState, &BTreeMap<ClusterName, Time>),
        memory: &mut NotificationTracker,
        round: &mut Round,
    ) -> (Vec<Notification>, Vec<ClusterRound>) {
        let (waits, now) = (std::mem::take(&mut self.heartbeat_waits), state.now());
        let (of_server, mut found) = (server::conditions(state, memory), Vec::new());
        for cell in state.cells().into_iter().filter(|cell| !cell.setup.is_removed_from_inventory) {
            let arrival = heartbeats.get(cell.name()).copied();
            let missing = self.heartbeat_waits.update(&waits, (state, &cell), arrival);
            round.heartbeats.extend(missing.clone().map(|it| (cell.name().clone(), it)));
            if !round.unprobed.contains(cell.name()) {
                let problems: Vec<_> = cell.problems(now).into_iter().chain(missing).collect();
                let all = cluster_conditions(state, &cell, &problems, memory);
                let is_affected = !all.is_empty() || memory.saved.outages.has_any(cell.name());
                found.extend(is_affected.then_some((cell, problems, all)));
            }
        }
        let all = of_server.iter().chain(found.iter().flat_map(|(.., all)| all));
        memory.update_due(all, &round.unprobed, Instant::now());
        let mut outages = std::mem::take(&mut memory.saved.outages);
        let listed: BTreeSet<_> = found.iter().map(|(cell, ..)| cell.name().clone()).collect();
        outages.retain_clusters(|name| listed.contains(name) || round.unprobed.contains(name));
        let clusters = found.into_iter().map(|(cell, problems, all)| {
            let each = all
                .iter()
                .map(|(it, _)| memory.due(&it.key).map_or((it, false), |due| (due, true)));
            let due =
                each.clone().filter(|(_, is_due)| *is_due).map(|(it, _)| it.clone()).collect();
            ClusterRound {
                outages: outages.update((&cell, &problems), each, now),
                due,
                cell,
                problems,
            }
        });
        let clusters = clusters.collect();
        memory.saved.outages = outages;
        (of_server.iter().filter_map(|(it, _)| memory.due(&it.key).cloned()).collect(), clusters)
    }

    /// Replaces the active messages with the drafts that have waited for long enough.
    fn publish(
        &mut self,
        drafts: Vec<Draft>,
        memory: &mut NotificationTracker,
        unprobed: &BTreeSet<ClusterName>,
        now: Time,
    ) {
        let (waiting, mut before) =
            (std::mem::take(&mut self.waiting), std::mem::take(&mut self.messages));
        for Draft { mut message, delay } in drafts {
            let key = message.notification.key.clone();
            let since = waiting.get(&key).copied().unwrap_or_else(Instant::now);
            if since.elapsed() < delay && !before.contains_key(&key) && !memory.is_inherited(&key) {
                self.waiting.insert(key, since);
                continue;
            }
            if message.outage.is_empty() {
                message.outage = key.trim_start_matches("quorate/").replace('/', "-");
            }
            let items = message.items.keys().cloned().collect();
            let announced = memory.saved.announcements.update(&key, &message.outage, items, now);
            (message.outage, message.updates) = (announced.outage.clone(), announced.updates);
            message.notification.text = clip(&message.notification.text, TEXT_BYTES_MAX);
            self.messages.insert(key, message);
        }
        before.retain(|_, it| unprobed.contains(&it.notification.cluster));
        self.messages.append(&mut before);
        memory.forget_announcements_except(self.messages.keys().map(String::as_str).collect());
    }
}
