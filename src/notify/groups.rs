//! Combines the notifications of nodes that alerted together.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    conditions::Condition,
    notification::{Notification, Subject},
};
use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId},
        text,
        time::Time,
    },
    cell::{Cell, admission::Waiter, problems::Command},
    incident::Incident,
    run::state::Run,
};
use quorate_targets::monitoring::notify::{NotificationKind as Kind, Severity};

/// How long a group's notification waits for the other nodes.
const GATHER_DELAY: Duration = Duration::from_secs(10);
/// Replaces `GATHER_DELAY` for the report of finished runs, while others in the group are working or queued.
const GATHER_OUTCOMES_DELAY: Duration = Duration::from_mins(5);
/// How long a closed incident stays in its group. It exceeds the time for which its outcome is announced.
const CLOSED_MEMBER_RETENTION: Duration = Duration::from_hours(1);
/// The most items that a message lists.
const LISTED_MAX: usize = 10;

/// The group of each node incident, by cluster. A group is identified by the incident that was its first when it formed.
///
/// An incident stays in its group when others close, so that a shrinking group keeps its key and does not page again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupMembership(BTreeMap<ClusterName, BTreeMap<IncidentId, IncidentId>>);

impl GroupMembership {
    /// The membership after adding the current groups of `cells`, and dropping incidents that closed long ago.
    pub(crate) fn updated<'c>(&self, cells: impl Iterator<Item = &'c Cell>, now: Time) -> Self {
        let mut clusters = BTreeMap::new();
        for cell in cells {
            let mut members = self.0.get(cell.name()).cloned().unwrap_or_default();
            members.retain(|id, _| {
                cell.state.incidents.get(id).is_some_and(|one| {
                    one.closed.is_none_or(|(_, at)| now.since(at) < CLOSED_MEMBER_RETENTION)
                })
            });
            for group in cell.node_groups() {
                let known = group.incidents.iter().find_map(|one| members.get(&one.id).copied());
                let Some(id) = known.or(group.incidents.first().map(|one| one.id)) else {
                    continue;
                };
                for incident in group.incidents {
                    members.entry(incident.id).or_insert(id);
                }
            }
            if !members.is_empty() {
                clusters.insert(cell.name().clone(), members);
            }
        }
        Self(clusters)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn group_of(&self, cell: &Cell, incident: IncidentId) -> Option<IncidentId> {
        self.0.get(cell.name())?.get(&incident).copied()
    }

    /// Whether a repair of one of the group's nodes is working or queued.
    pub(crate) fn is_busy(&self, cell: &Cell, group: IncidentId) -> bool {
        let working = cell.state.open_runs().filter(|run| !run.waits_for_operator());
        let queued = cell.queue().iter().filter_map(|entry| match entry.waiter {
            Waiter::Incident(id) => Some(id),
            Waiter::Run(_) => None,
        });
        let mut incidents = working.filter_map(|run| run.incident).chain(queued);
        incidents.any(|id| self.group_of(cell, id) == Some(group))
    }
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
    pub(crate) fn of(notification: &Notification) -> Option<Self> {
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

/// The notification that one node would have sent by itself.
pub(crate) struct GroupMember<'c> {
    pub(crate) notification: Notification,
    pub(crate) incident: &'c Incident,
    pub(crate) run: Option<&'c Run>,
}

impl GroupMember<'_> {
    fn describe(&self) -> String {
        let node = self.incident.subject.node().unwrap_or_default();
        match self.run {
            Some(run) if run.finished.is_some() => {
                format!("{node} ({}: {})", run.plan.playbook, run.display_status())
            }
            Some(run) => format!("{node} ({}, {})", run.plan.playbook, run.id.short()),
            None => node.to_owned(),
        }
    }
}

/// The notification that replaces those of `members`, and the delay before it is sent.
pub(crate) fn group_notification(
    cell: &Cell,
    groups: &GroupMembership,
    (topic, group): (GroupTopic, IncidentId),
    members: &[GroupMember<'_>],
) -> Option<Condition> {
    let (first, cluster, (label, intro)) = (members.first()?, cell.name(), topic.wording());
    let node = first.incident.subject.node().and_then(|name| cell.node(name));
    let zone = node.and_then(|state| state.node.zone.as_ref());
    let place =
        zone.map_or_else(|| cluster.to_string(), |zone| format!("zone {zone} of {cluster}"));
    let own = first.notification.text.as_str();
    let details = own.strip_prefix(label).and_then(|rest| rest.strip_prefix(": ")).unwrap_or(own);
    let text = format!(
        "{label}: several nodes in {place} alerted together. {intro}: {}. Run `quorate why {cluster}` for the \
         current list. The first of them: {details}",
        short_list(members.iter().map(GroupMember::describe))
    );
    let wait = if topic == GroupTopic::Finished && groups.is_busy(cell, group) {
        GATHER_OUTCOMES_DELAY
    } else {
        GATHER_DELAY
    };
    let (key, command) = (topic.key(group), Command::ReviewCluster(cluster.clone()).line());
    let subject = Subject::Group(group);
    let kind =
        if topic == GroupTopic::Escalated { Kind::Escalate } else { first.notification.kind };
    Some((Notification { key, kind, subject, text, command, ..first.notification.clone() }, wait))
}

/// Lists the first few items, and counts the rest.
pub(crate) fn short_list(items: impl ExactSizeIterator<Item = String>) -> String {
    let more = items.len().saturating_sub(LISTED_MAX);
    text::list(items.take(LISTED_MAX).chain((more > 0).then(|| format!("{more} more"))))
}
