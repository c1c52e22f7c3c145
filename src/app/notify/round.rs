//! One check of all clusters: what the channels and Slack should show now.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use tokio::time::Instant;

use super::{
    consolidate::{CoveredKeys, consolidate},
    first_probe::FirstProbeWaits,
    memory::NotificationTracker,
    outages::{CurrentOutage, Severity},
    outbox::Message,
    pages::OutageReport,
    slack::Post,
    standing::{self, Candidates},
};
use quorate_domain::{
    base::{id::ClusterName, time::Time},
    cell::{Cell, problems::Problem},
};
use quorate_engine::state::EngineState;
use quorate_targets::monitoring::notify::{Details, FINISHED, NOTE, Notification};

/// The kinds that no outage's page stands in for.
const SEPARATE_KINDS: [&str; 4] = ["split", "blind", "database", NOTE];

/// The result of one check.
#[derive(Debug, Default)]
pub(super) struct Round {
    /// The active notifications of the channels.
    pub(super) messages: Vec<Message>,
    /// The messages in Slack.
    pub(super) posts: Vec<Post>,
    /// The clusters that have no probe results yet, and keep their notifications as they are.
    pub(super) unprobed: BTreeSet<ClusterName>,
}

/// What the rounds remember of each other, apart from what is saved.
#[derive(Debug)]
pub(super) struct Rounds {
    first_probes: FirstProbeWaits,
    /// Since when a heartbeat has been expected from each cluster.
    heartbeat_waits: BTreeMap<ClusterName, Time>,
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
pub(super) struct RoundSettings<'a> {
    pub(super) pages_by_outage: bool,
    pub(super) has_slack: bool,
    pub(super) external_url: Option<&'a str>,
}

impl Rounds {
    pub(super) fn new(memory: &NotificationTracker, now: Time) -> Self {
        Self {
            first_probes: FirstProbeWaits::default(),
            heartbeat_waits: standing::inherited_missing_heartbeats(&memory.inherited, now)
                .collect(),
            last_messages: Vec::new(),
        }
    }

    pub(super) fn next(
        &mut self,
        (state, heartbeats): (&EngineState, &BTreeMap<ClusterName, Time>),
        memory: &mut NotificationTracker,
        settings: RoundSettings<'_>,
    ) -> Round {
        let (now, unprobed) =
            (state.now(), self.first_probes.unprobed_clusters(state, Instant::now()));
        memory.update_groups(state);
        let clusters =
            standing::cluster_candidates(state, memory, heartbeats, &mut self.heartbeat_waits);
        let (mut events, mut covered) =
            (standing::server_candidates(state, memory), CoveredKeys::new());
        for Candidates { cell, all } in &clusters {
            events.extend(consolidate(cell, memory, all.clone(), &mut covered));
        }
        let events = memory.due_notifications(events, &unprobed, Instant::now());
        let affected = update_outages(memory, clusters, &unprobed, now);
        let reports = affected.iter().flat_map(|AffectedCluster { cell, problems, outages }| {
            outages.iter().map(move |current| OutageReport { cell, problems, current, now })
        });
        let outage_of: BTreeMap<&str, &CurrentOutage> = (reports.clone())
            .flat_map(|report| {
                report.current.items.iter().map(move |item| (&*item.told.key, report.current))
            })
            .collect();
        // The page of a user's own alert stays open until the alert resolves, so a run's result is sent by itself.
        let own_alerts: BTreeSet<&str> = (reports.clone())
            .flat_map(|report| {
                report.current.items.iter().filter(move |it| it.is_own_alert(report.cell))
            })
            .map(|item| &*item.told.key)
            .collect();
        let mut round = Round::default();
        for told in events.into_iter().filter(|told| !unprobed.contains(&told.cluster)) {
            let items = covered.remove(&told.key).unwrap_or_default();
            let outage =
                [&told.key].into_iter().chain(&items).find_map(|key| outage_of.get(&**key));
            let is_unreported =
                outage.is_some_and(|it| !it.outage.has_paged) || own_alerts.contains(&*told.key);
            let is_separate =
                SEPARATE_KINDS.contains(&told.kind) || (told.kind == FINISHED && is_unreported);
            if is_separate && settings.has_slack && standing::is_for_channel(&told, "slack") {
                round.posts.push(Post::for_notification(&told));
            }
            if is_separate || !settings.pages_by_outage {
                let own = told.key.trim_start_matches("quorate/").replace('/', "-");
                let label = outage.map_or(&own, |it| &it.outage.id);
                // A report of finished runs is sent once.
                let items = if told.is_event() { BTreeSet::new() } else { items };
                round.messages.push(announce(memory, told.clone(), (label, items), now));
            }
        }
        for report in reports {
            let outage = &report.current.outage;
            if settings.has_slack && outage.has_paged {
                round.posts.push(Post::for_outage(&report, settings.external_url));
            }
            for &severity in outage.pages.iter().filter(|_| settings.pages_by_outage) {
                let items = report.announced_keys(severity);
                let mut message = announce(memory, report.page(severity), (&outage.id, items), now);
                message.details.is_upkeep = severity == Severity::Info;
                message.link_key = report.only_item().map(|told| told.key.clone());
                round.messages.push(message);
            }
        }
        round
            .messages
            .extend(self.last_messages.drain(..).filter(|it| unprobed.contains(&it.told.cluster)));
        self.last_messages.clone_from(&round.messages);
        memory.forget_announcements_except(round.messages.iter().map(|it| &*it.told.key).collect());
        Round { unprobed, ..round }
    }
}

fn update_outages(
    memory: &mut NotificationTracker,
    clusters: Vec<Candidates>,
    unprobed: &BTreeSet<ClusterName>,
    now: Time,
) -> Vec<AffectedCluster> {
    let mut outages = std::mem::take(&mut memory.saved.outages);
    let listed: BTreeSet<_> = clusters.iter().map(|it| it.cell.name().clone()).collect();
    outages.retain_clusters(|name| listed.contains(name));
    let probed = clusters.into_iter().filter(|it| !unprobed.contains(it.cell.name()));
    let affected = probed.map(|Candidates { cell, all }| {
        let problems = cell.problems(now);
        let each =
            all.iter().map(|(told, wait)| (told, wait.is_zero() || memory.is_open(&told.key)));
        let outages = outages.update((&cell, &problems), each, now);
        AffectedCluster { cell, problems, outages }
    });
    let affected = affected.collect();
    memory.saved.outages = outages;
    affected
}

fn announce(
    memory: &mut NotificationTracker,
    told: Notification,
    (outage, items): (&str, BTreeSet<String>),
    now: Time,
) -> Message {
    let announced = memory.saved.announcements.update(&told.key, outage, items, now);
    let details =
        Details { outage: announced.outage.clone(), updates: announced.updates, is_upkeep: false };
    Message { told, details, link_key: None }
}
