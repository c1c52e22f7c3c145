//! Leaves out or combines the notifications that another one covers, for `group_by: event`.
//!
//! A notification that is already open is always kept, because leaving it out would resolve its page.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    conditions::{Condition, is_about_etcd},
    groups::{GroupMember, GroupTopic, group_notification, short_list},
    memory::NotificationTracker,
    notification::{Notification, Subject},
    runs::is_waiting_on_breaker,
};
use quorate_domain::{base::id::IncidentId, cell::Cell, incident::Incident};
use quorate_targets::monitoring::notify::{NotificationKind as Kind, Severity};

/// How long a symptom's notification waits for its cause to page. It is less than the shortest time for which a failed
/// run is announced.
const SYMPTOM_NOTIFY_DELAY: Duration = Duration::from_secs(30);

/// For each notification that stands in for others, their keys.
pub(crate) type CoveredKeys = BTreeMap<String, BTreeSet<String>>;

/// Reduces a cluster's notifications, each with its delay, to those that should be sent.
pub(crate) fn consolidate(
    cell: &Cell,
    memory: &NotificationTracker,
    mut all: Vec<Condition>,
    covered: &mut CoveredKeys,
) -> Vec<Condition> {
    let breaker = all
        .iter()
        .find(|(notification, _)| notification.kind == Kind::Breaker)
        .map(|(notification, _)| notification.key.clone());
    let paged = list_symptoms(cell, memory, &mut all);
    let (mut kept, mut grouped) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for (notification, wait) in all {
        let (run, incident) = (notification.run(cell), notification.incident(cell));
        let topic = GroupTopic::of(&notification);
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
    for notification in memory.active_of_kind(Kind::Ask, cell.name()) {
        if let Subject::Group(group) = notification.subject
            && notification.key == GroupTopic::Requests.key(group)
            && !grouped.contains_key(&(GroupTopic::Requests, group))
            && memory.saved.groups.is_busy(cell, group)
        {
            kept.push((notification.clone(), Duration::ZERO));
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
    all: &mut [Condition],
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
        if notification.severity == Severity::Critical
            && (wait.is_zero() || memory.is_open(&notification.key))
        {
            paged.extend(reported);
        }
    }
    paged
}

/// The incidents that a notification reports. `down` has none of its own, and reports those that are about etcd.
fn reported_incidents(cell: &Cell, notification: &Notification) -> Vec<IncidentId> {
    match notification.kind {
        Kind::Note => Vec::new(),
        Kind::Down => {
            let open = cell.state.open_incidents();
            open.filter(|one| is_about_etcd(cell, one)).map(|one| one.id).collect()
        }
        _ => notification.incident(cell).map(|one| one.id).into_iter().collect(),
    }
}

fn describe_symptom(incident: &Incident) -> String {
    let response = &incident.subject.response;
    incident.subject.node().map_or_else(|| response.to_string(), |on| format!("{response} on {on}"))
}
