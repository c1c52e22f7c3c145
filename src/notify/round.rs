//! One check of all clusters: what the channels and Slack should show now.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use tokio::time::Instant;

use crate::{
    checks::HeartbeatWaits,
    conditions::ClusterConditions,
    consolidate::{CoveredKeys, consolidate},
    first_probe::FirstProbeWaits,
    memory::NotificationTracker,
    notification::Notification,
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
use quorate_targets::monitoring::notify::{NotificationKind as Kind, Severity};

/// The kinds that no outage's page stands in for.
const SEPARATE_KINDS: [Kind; 4] = [Kind::Split, Kind::Blind, Kind::Database, Kind::Note];

/// The result of one check.
#[derive(Debug, Default)]
pub(crate) struct Round {
    /// The active notifications of the channels.
    pub(crate) messages: Vec<Message>,
    /// The messages in Slack.
    pub(crate) posts: Vec<Post>,
    /// The clusters that have no probe results yet, and keep their notifications as they are.
    pub(crate) unprobed: BTreeSet<ClusterName>,
}

/// What the rounds remember of each other, apart from what is saved.
#[derive(Debug)]
pub(crate) struct Rounds {
    first_probes: FirstProbeWaits,
    heartbeat_waits: HeartbeatWaits,
    last_messages: Vec<Message>,
}

/// A cluster that has outages.
struct AffectedCluster {
    cell: Arc<Cell>,
    problems: Vec<Problem>,
    outages: Vec<CurrentOutage>,
}

/// What a round is for.
#[derive(Clone, Copy)]
pub(crate) struct RoundSettings<'a> {
    pub(crate) pages_by_outage: bool,
    pub(crate) has_slack: bool,
    pub(crate) external_url: Option<&'a str>,
}

impl Rounds {
    pub(crate) fn new(memory: &NotificationTracker, now: Time) -> Self {
        Self {
            first_probes: FirstProbeWaits::default(),
            heartbeat_waits: HeartbeatWaits::inherit(memory, now),
            last_messages: Vec::new(),
        }
    }

    pub(crate) fn next(
        &mut self,
        (state, heartbeats): (&EngineState, &BTreeMap<ClusterName, Time>),
        memory: &mut NotificationTracker,
        settings: RoundSettings<'_>,
    ) -> Round {
        let (now, unprobed) =
            (state.now(), self.first_probes.unprobed_clusters(state, Instant::now()));
        memory.update_groups(state);
        memory.is_store_failing = state.is_store_failing();
        let clusters = self.clusters_with_conditions(state, heartbeats, memory);
        let (mut events, mut covered) = (server::conditions(state, memory), CoveredKeys::new());
        for ClusterConditions { cell, all, .. } in &clusters {
            events.extend(consolidate(cell, memory, all.clone(), &mut covered));
        }
        let events = memory.due_notifications(events, &unprobed, Instant::now());
        let affected = update_outages(memory, clusters, &unprobed, now);
        let reports = affected.iter().flat_map(|AffectedCluster { cell, problems, outages }| {
            outages.iter().map(move |current| OutageReport { cell, problems, current, now })
        });
        let items = reports.clone().flat_map(|report| {
            report.current.items.iter().map(move |item| (&*item.notification.key, (report, item)))
        });
        let outage_of: BTreeMap<&str, _> = items.collect();
        let mut round = Round::default();
        for notification in
            events.into_iter().filter(|notification| !unprobed.contains(&notification.cluster))
        {
            let items = covered.remove(&notification.key).unwrap_or_default();
            let found =
                [&notification.key].into_iter().chain(&items).find_map(|key| outage_of.get(&**key));
            let outage = found.map(|(report, _)| report.current);
            // The page of a user's own alert stays open until the alert resolves, so a run's result is sent by itself.
            let is_unreported = found.is_some_and(|(report, item)| {
                !report.current.outage.has_paged || item.is_own_alert(report.cell)
            });
            let is_separate = SEPARATE_KINDS.contains(&notification.kind)
                || (notification.kind == Kind::Finished && is_unreported);
            if is_separate && settings.has_slack && notification.is_for_channel("slack") {
                round.posts.push(Post::for_notification(&notification));
            }
            if is_separate || !settings.pages_by_outage {
                let own = notification.key.trim_start_matches("quorate/").replace('/', "-");
                let label = outage.map_or(&own, |it| &it.outage.id);
                // A report of finished runs is sent once.
                let items = if notification.kind.is_event() { BTreeSet::new() } else { items };
                round.messages.push(announce(memory, notification.clone(), (label, items), now));
            }
        }
        for report in reports {
            let outage = &report.current.outage;
            if settings.has_slack && outage.has_paged {
                round.posts.push(Post::for_outage(&report, settings.external_url));
            }
            for &severity in outage.pages.iter().filter(|_| settings.pages_by_outage) {
                round.messages.extend(page_messages(memory, &report, severity));
            }
        }
        round.messages.extend(
            self.last_messages.drain(..).filter(|it| unprobed.contains(&it.notification.cluster)),
        );
        self.last_messages.clone_from(&round.messages);
        memory.forget_announcements_except(
            round.messages.iter().map(|it| &*it.notification.key).collect(),
        );
        Round { unprobed, ..round }
    }

    /// The clusters that have an active condition or an outage.
    fn clusters_with_conditions(
        &mut self,
        state: &EngineState,
        heartbeats: &BTreeMap<ClusterName, Time>,
        memory: &NotificationTracker,
    ) -> Vec<ClusterConditions> {
        let (before, now) = (std::mem::take(&mut self.heartbeat_waits), state.now());
        let managed = state.cells().into_iter().filter(|cell| !cell.setup.is_retired);
        let each = managed.map(|cell| {
            let arrival = heartbeats.get(cell.name()).copied();
            let missing_since = self.heartbeat_waits.update(&before, (state, &cell), arrival);
            ClusterConditions::new(cell, memory, missing_since, now)
        });
        each.filter(|it| !it.all.is_empty() || memory.saved.outages.has_any(it.cell.name()))
            .collect()
    }
}

fn update_outages(
    memory: &mut NotificationTracker,
    clusters: Vec<ClusterConditions>,
    unprobed: &BTreeSet<ClusterName>,
    now: Time,
) -> Vec<AffectedCluster> {
    let mut outages = std::mem::take(&mut memory.saved.outages);
    let listed: BTreeSet<_> = clusters.iter().map(|it| it.cell.name().clone()).collect();
    outages.retain_clusters(|name| listed.contains(name));
    let probed = clusters.into_iter().filter(|it| !unprobed.contains(it.cell.name()));
    let affected = probed.map(|ClusterConditions { cell, problems, all }| {
        let each = all.iter().map(|(notification, wait)| {
            (notification, wait.is_zero() || memory.is_open(&notification.key))
        });
        let outages = outages.update((&cell, &problems), each, now);
        AffectedCluster { cell, problems, outages }
    });
    let affected = affected.collect();
    memory.saved.outages = outages;
    affected
}

/// An outage's pages of one severity. Only the newest announces what is new.
fn page_messages(
    memory: &mut NotificationTracker,
    report: &OutageReport<'_>,
    severity: Severity,
) -> Vec<Message> {
    let (page, mut items) = (report.page(severity), report.announced_keys(severity));
    let ui_path = report.only_item().unwrap_or(&page).ui_path();
    let each = report.page_keys(severity).map(|key| {
        let (page, news) = (Notification { key, ..page.clone() }, std::mem::take(&mut items));
        let message = announce(memory, page, (&report.current.outage.id, news), report.now);
        Message { ui_path: ui_path.clone(), ..message }
    });
    each.collect()
}

fn announce(
    memory: &mut NotificationTracker,
    notification: Notification,
    (outage, items): (&str, BTreeSet<String>),
    now: Time,
) -> Message {
    let announced = memory.saved.announcements.update(&notification.key, outage, items, now);
    Message { outage: announced.outage.clone(), updates: announced.updates, ..notification.into() }
}
