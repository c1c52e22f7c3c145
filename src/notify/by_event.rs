//! `group_by: event`: each notification is a message, unless another one covers it or its node failed with others.
//!
//! A message that was sent is always kept, because leaving it out would resolve its page.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    conditions::is_about_etcd,
    notification::{Notification, Subject, short_list},
    outages::Outage,
    outbox::Message,
    round::{ClusterRound, Draft},
    runs::is_waiting_on_breaker,
};
use quorate_domain::{
    base::id::IncidentId,
    cell::{Cell, problems::Command},
    incident::Incident,
};
use quorate_targets::monitoring::notify::{NotificationKind as Kind, Severity};

/// How long a symptom's notification waits for its cause to page. It is less than the shortest time for which a failed
/// run is announced.
const SYMPTOM_NOTIFY_DELAY: Duration = Duration::from_secs(30);

/// How long a group's notification waits for the other nodes.
const GATHER_DELAY: Duration = Duration::from_secs(10);
/// Replaces `GATHER_DELAY` for the report of finished runs, while others in the group are working or queued.
const GATHER_OUTCOMES_DELAY: Duration = Duration::from_mins(5);
/// A cluster's messages. `sent` has those of the last round, and `was_sent` also knows those of the last process.
pub(crate) fn drafts(
    cluster: &ClusterRound,
    sent: &BTreeMap<String, Message>,
    was_sent: &dyn Fn(&str) -> bool,
) -> Vec<Draft> {
    let (cell, mut due) = (&*cluster.cell, cluster.due.clone());
    let paged = list_symptoms(cell, &mut due);
    let has_breaker = due.iter().any(|it| it.kind == Kind::Breaker);
    let (mut all, mut for_breaker) = (Vec::new(), BTreeMap::new());
    let mut groups = BTreeMap::<_, (&Outage, Vec<_>)>::new();
    for notification in due {
        let Some(topic) = GroupTopic::of(&notification).filter(|_| !was_sent(&notification.key))
        else {
            all.push(cluster.draft(notification));
            continue;
        };
        let incident = notification.incident(cell);
        let outage = cluster.outage_of(&notification).map(|(it, _)| &it.outage);
        let group = outage
            .zip(incident)
            .and_then(|(outage, it)| Some((outage, outage.node_group_of(cell, it)?)));
        // The cause's page cannot stand in for an approval request.
        let cause = incident
            .and_then(|it| cell.open_cause_of(it))
            .filter(|_| topic != GroupTopic::Requests);
        let is_shared = group.is_some_and(|(_, group)| was_sent(&topic.key(group)));
        if !is_shared
            && has_breaker
            && notification.run(cell).is_some_and(|run| is_waiting_on_breaker(cell, run))
        {
            for_breaker.insert(notification.key, notification.text);
        } else if let Some((outage, group)) = group {
            groups.entry((topic, group)).or_insert((outage, Vec::new())).1.push(notification);
        } else if cause.is_none_or(|cause| !paged.contains(&cause.id)) {
            let delay = cause.map_or(Duration::ZERO, |_| SYMPTOM_NOTIFY_DELAY);
            all.push(Draft { delay, ..cluster.draft(notification) });
        }
    }
    if let Some(breaker) = all.iter_mut().find(|it| it.message.notification.kind == Kind::Breaker) {
        breaker.message.items = for_breaker;
    }
    // A group's requests are not over while the repairs that were approved are queued or working.
    for outage in
        cluster.outages.iter().map(|it| &it.outage).filter(|it| it.is_being_repaired(cell))
    {
        let group =
            outage.node_group.filter(|it| !groups.contains_key(&(GroupTopic::Requests, *it)));
        let last = group.and_then(|group| sent.get(&GroupTopic::Requests.key(group)));
        all.extend(last.map(|it| Message { items: BTreeMap::new(), ..it.clone() }.into()));
    }
    all.extend(
        groups.into_iter().map(|(key, (outage, members))| group_draft(cell, key, outage, &members)),
    );
    all
}

/// Adds the confirmed symptoms to each notification about their cause. Returns the causes that have a critical one.
fn list_symptoms(cell: &Cell, all: &mut [Notification]) -> BTreeSet<IncidentId> {
    let mut symptoms = BTreeMap::<_, Vec<_>>::new();
    for incident in cell.state.open_incidents().filter(|one| one.was_confirmed) {
        if let Some(cause) = cell.open_cause_of(incident) {
            symptoms.entry(cause.id).or_default().push(incident);
        }
    }
    let mut paged = BTreeSet::new();
    for notification in all {
        let reported = reported_incidents(cell, notification);
        let own = reported.iter().filter_map(|id| symptoms.get(id)).flatten();
        let own: Vec<_> = own.copied().map(describe_symptom).collect();
        if !own.is_empty() {
            let list = short_list(own.into_iter());
            notification.text = format!("{} Symptoms: {list}.", notification.text);
        }
        if notification.severity == Severity::Critical {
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

/// The notifications that a group shares, one for each topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GroupTopic {
    Requests,
    Blocked,
    Escalated,
    Failed,
    Finished,
}

impl GroupTopic {
    /// The topic of a notification about a run or an incident. `None` if it is always sent by itself: a parked
    /// run, a playbook's message, or the failure of a run that may destroy data.
    fn of(notification: &Notification) -> Option<Self> {
        match notification.kind {
            Kind::Ask if notification.is_request() => Some(Self::Requests),
            Kind::Ask => Some(Self::Blocked),
            Kind::Escalate | Kind::Problem => Some(Self::Escalated),
            Kind::Failed if notification.severity != Severity::Critical => Some(Self::Failed),
            Kind::Finished => Some(Self::Finished),
            _ => None,
        }
    }

    /// The deduplication key of the group's notification.
    pub(crate) fn key(self, group: IncidentId) -> String {
        let prefix = match self {
            Self::Requests => "ask/group/requests",
            Self::Blocked => "ask/group/blocked",
            Self::Escalated => "escalate/group",
            Self::Failed => "failed/group",
            Self::Finished => "finished/group",
        };
        format!("quorate/{prefix}/{group}")
    }

    /// The message's label, and the words that introduce its list of nodes.
    fn wording(self) -> (&'static str, &'static str) {
        match self {
            Self::Requests => ("Approval needed", "These requests are open"),
            Self::Blocked => ("Operator needed", "Repairs are waiting for you on"),
            Self::Escalated => ("Escalated", "quorate cannot repair these by itself"),
            Self::Failed => ("Failed", "These runs were not completed"),
            Self::Finished => ("Finished", "These runs have ended"),
        }
    }
}

/// The message that replaces the notifications of a group's nodes.
fn group_draft(
    cell: &Cell,
    (topic, group): (GroupTopic, IncidentId),
    outage: &Outage,
    members: &[Notification],
) -> Draft {
    let (first, cluster, (label, intro)) = (&members[0], cell.name(), topic.wording());
    let node_of =
        |it: &Notification| it.incident(cell).and_then(|it| it.subject.node()).unwrap_or_default();
    let describe = |it: &Notification| match (node_of(it), it.run(cell)) {
        (node, Some(run)) if run.finished.is_some() => {
            format!("{node} ({}: {})", run.plan.playbook, run.display_status())
        }
        (node, Some(run)) => format!("{node} ({}, {})", run.plan.playbook, run.id.short()),
        (node, None) => node.to_owned(),
    };
    let zones: BTreeSet<_> =
        members.iter().map(|it| cell.node(node_of(it))?.node.zone.as_ref()).collect();
    let zone = zones.first().copied().flatten().filter(|_| zones.len() == 1);
    let place =
        zone.map_or_else(|| cluster.to_string(), |zone| format!("zone {zone} of {cluster}"));
    let command = Command::ReviewCluster(cluster.clone()).line();
    let text = format!(
        "{label}: several nodes in {place} alerted together. {intro}: {}. Run `{command}` for the current list. The \
         first of them says: {}",
        short_list(members.iter().map(describe)),
        first.text
    );
    let (key, subject) = (topic.key(group), Subject::Group(group));
    let kind = if topic == GroupTopic::Escalated { Kind::Escalate } else { first.kind };
    // A report of finished runs is sent once.
    let items = members.iter().filter(|_| !kind.is_event());
    let message = Message {
        outage: outage.id.clone(),
        items: items.map(|it| (it.key.clone(), format!("{label}: {}.", describe(it)))).collect(),
        ..Notification { key, kind, subject, text, command, ..first.clone() }.into()
    };
    let is_early = topic == GroupTopic::Finished && outage.is_being_repaired(cell);
    Draft { message, delay: if is_early { GATHER_OUTCOMES_DELAY } else { GATHER_DELAY } }
}
