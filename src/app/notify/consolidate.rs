//! Leaves out or combines the notifications that another one covers, for `group_by: event`.
//!
//! A notification that is already open is always kept, because leaving it out would resolve its page.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    groups::{GroupMember, GroupTopic, group_notification, short_list},
    memory::NotificationTracker,
    standing::{is_about_etcd, is_waiting_on_breaker},
};
use quorate_domain::{
    base::id::{IncidentId, RunId},
    cell::Cell,
    incident::Incident,
    run::state::Run,
};
use quorate_targets::monitoring::notify::{NOTE, Notification};

/// How long a symptom's notification waits for its cause to page. It is less than the shortest time for which a failed
/// run is announced.
const SYMPTOM_NOTIFY_DELAY: Duration = Duration::from_secs(30);

/// For each notification that stands in for others, their keys.
pub(super) type CoveredKeys = BTreeMap<String, BTreeSet<String>>;

/// Reduces a cluster's notifications, each with its delay, to those that should be sent.
pub(super) fn consolidate(
    cell: &Cell,
    memory: &NotificationTracker,
    mut all: Vec<(Notification, Duration)>,
    covered: &mut CoveredKeys,
) -> Vec<(Notification, Duration)> {
    let breaker =
        all.iter().find(|(told, _)| told.kind == "breaker").map(|(told, _)| told.key.clone());
    let paged = list_symptoms(cell, memory, &mut all);
    let (mut kept, mut grouped) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (notification, wait) in all {
        let (run, incident) = run_and_incident(cell, &notification);
        let topic = GroupTopic::of(&notification, run);
        let Some(topic) = topic.filter(|_| !memory.is_open(&notification.key)) else {
            kept.push((notification, wait));
            continue;
        };
        let group = incident.and_then(|one| memory.saved.groups.group_of(cell, one.id));
        // The cause's page cannot stand in for an approval request.
        let cause = incident.and_then(|one| cell.open_cause_of(one));
        let cause = cause.filter(|_| topic != GroupTopic::Requests);
        let breaker =
            breaker.as_ref().filter(|_| run.is_some_and(|run| is_waiting_on_breaker(cell, run)));
        let is_covered = cause.is_some_and(|cause| paged.contains(&cause.id)) || breaker.is_some();
        if is_covered && !group.is_some_and(|group| memory.is_open(&topic.key(group))) {
            if let Some(breaker) = breaker {
                covered.entry(breaker.clone()).or_default().insert(notification.key);
            }
            continue;
        }
        if let Some((group, incident)) = group.zip(incident) {
            let member = GroupMember { notification, incident, run };
            grouped.entry((topic, group)).or_default().push(member);
        } else {
            kept.push((notification, cause.map_or(wait, |_| SYMPTOM_NOTIFY_DELAY)));
        }
    }
    // A group's requests are not over while the repairs that were approved are queued or working.
    for told in memory.active_of_kind("ask", cell.name()) {
        let group = GroupTopic::Requests.group_in_key(&told.key);
        let group = group.filter(|group| !grouped.contains_key(&(GroupTopic::Requests, *group)));
        if group.is_some_and(|group| memory.saved.groups.is_busy(cell, group)) {
            kept.push((told.clone(), Duration::ZERO));
        }
    }
    for ((topic, group), members) in grouped {
        covered.insert(
            topic.key(group),
            members.iter().map(|it| it.notification.key.clone()).collect(),
        );
        kept.extend(group_notification(cell, &memory.saved.groups, (topic, group), &members));
    }
    kept
}

/// Adds the confirmed symptoms to each notification about their cause. Returns the causes that have a page that is due.
fn list_symptoms(
    cell: &Cell,
    memory: &NotificationTracker,
    all: &mut [(Notification, Duration)],
) -> BTreeSet<IncidentId> {
    let mut symptoms = BTreeMap::<_, Vec<_>>::new();
    for incident in cell.state.open_incidents().filter(|one| one.was_confirmed) {
        if let Some(cause) = cell.open_cause_of(incident) {
            symptoms.entry(cause.id).or_default().push(incident);
        }
    }
    let mut paged = BTreeSet::new();
    for (notification, wait) in all {
        let reported = reported_incidents(cell, notification);
        let own = reported.iter().filter_map(|id| symptoms.get(id)).flatten();
        let own: Vec<_> = own.copied().map(describe_symptom).collect();
        if !own.is_empty() {
            let list = short_list(own.into_iter());
            notification.text = format!("{} Symptoms: {list}.", notification.text);
        }
        if notification.is_critical && (wait.is_zero() || memory.is_open(&notification.key)) {
            paged.extend(reported);
        }
    }
    paged
}

/// The incidents that a notification reports. `down` has none of its own, and reports those that are about etcd.
fn reported_incidents(cell: &Cell, notification: &Notification) -> Vec<IncidentId> {
    match notification.kind {
        NOTE => Vec::new(),
        "down" => {
            let open = cell.state.open_incidents();
            open.filter(|one| is_about_etcd(cell, one)).map(|one| one.id).collect()
        }
        _ => run_and_incident(cell, notification).1.map(|one| one.id).into_iter().collect(),
    }
}

/// The run and the incident that a notification is about, according to its key, `quorate/KIND/ID/…`.
pub(super) fn run_and_incident<'c>(
    cell: &'c Cell,
    notification: &Notification,
) -> (Option<&'c Run>, Option<&'c Incident>) {
    let id = notification.key.split('/').nth(2).unwrap_or_default();
    let run = RunId::parse(id).and_then(|id| cell.state.runs.get(&id));
    let incident = run.map_or_else(|| IncidentId::parse(id), |run| run.incident);
    (run, incident.and_then(|id| cell.state.incidents.get(&id)))
}

fn describe_symptom(incident: &Incident) -> String {
    let response = &incident.subject.response;
    incident.subject.node().map_or_else(|| response.to_string(), |on| format!("{response} on {on}"))
}
