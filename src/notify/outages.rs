//! Assigns each notification to an outage, and decides which of the outage's pages are open.
//!
//! An outage has at most one page for each severity. A page opens when something of its severity needs an operator and
//! no more severe page is open. It resolves when all that was at least as severe is over. A fault that turns worse
//! therefore pages even if someone has acknowledged the milder page. For the same reason, a relapse of a critical
//! outage opens another critical page.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use crate::{
    faults::{Fault, OutageItem},
    notification::Notification,
    relapses::Relapses,
};
use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId},
        time::Time,
    },
    cell::{Cell, admit::queue::Waiter, problems::Problem},
    incident::Incident,
    rules::response::RepairComponent,
};
use quorate_targets::monitoring::notify::{NotificationKind as Kind, Severity};

/// The longest time between the starts of two faults of one outage.
const FAULT_GAP_MAX: Duration = Duration::from_mins(5);
/// How long a page below `critical` waits for the other faults of its outage.
const GATHER_DELAY: Duration = Duration::from_secs(10);

/// Faults of one cluster that began together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outage {
    /// The value of the `outage` label.
    pub(crate) id: String,
    /// The worst severity that each fault has had.
    faults: BTreeMap<Fault, Severity>,
    /// When its latest fault began.
    grown_at: Time,
    /// When it first needed an operator.
    due_at: Option<Time>,
    /// Its open pages.
    pub(crate) pages: BTreeSet<Severity>,
    pub(crate) has_paged: bool,
    #[serde(default, skip_serializing_if = "Relapses::is_empty")]
    pub(crate) relapses: Relapses,
    /// Set once several of its nodes have failed together. It is the first of their incidents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) node_group: Option<IncidentId>,
}

impl Outage {
    /// Whether the outage has the incident or run of a problem, or is about etcd's being down.
    pub(crate) fn covers(&self, problem: &Problem) -> bool {
        self.faults.keys().any(|fault| fault.is_shown_by(problem))
    }

    /// The group of nodes that one of its incidents belongs to.
    pub(crate) fn node_group_of(&self, cell: &Cell, incident: &Incident) -> Option<IncidentId> {
        let response = cell.response(incident.subject.response.as_str());
        let is_node = response.is_some_and(|it| it.about == RepairComponent::Node);
        self.node_group.filter(|_| is_node && cell.open_cause_of(incident).is_none())
    }

    /// Whether a repair of one of its incidents is working or queued.
    pub(crate) fn is_being_repaired(&self, cell: &Cell) -> bool {
        let working = cell.state.open_runs().filter(|run| !run.waits_for_operator());
        let queued = cell.queue().iter().filter_map(|entry| match entry.waiter {
            Waiter::Incident(id) => Some(id),
            Waiter::Run(_) => None,
        });
        let mut incidents = working.filter_map(|run| run.incident).chain(queued);
        incidents.any(|id| self.faults.contains_key(&Fault::Incident(id)))
    }

    fn accepts(&self, cell: &Cell, item: &OutageItem, lasting: Option<Severity>) -> bool {
        let is_alike = |fault: &Fault| fault.own_response(cell) == item.fault.own_response(cell);
        let gap = item.began.since(self.grown_at).max(self.grown_at.since(item.began));
        match lasting {
            _ if item.severity == Severity::Info => false,
            Some(Severity::Critical) => true,
            Some(Severity::Warning) => {
                (gap <= FAULT_GAP_MAX || item.fault.is_self_check())
                    && self.faults.keys().any(is_alike)
            }
            Some(Severity::Info) | None => false,
        }
    }

    /// The worst severity among its faults that are not over.
    fn lasting_severity(&self, is_lasting: &impl Fn(&Fault) -> bool) -> Option<Severity> {
        self.faults
            .iter()
            .filter(|(fault, _)| is_lasting(fault))
            .map(|(_, severity)| *severity)
            .min()
    }

    /// Once its other faults are over, a check that still fails is a problem of its own.
    fn release_self_checks(&mut self, is_lasting: &impl Fn(&Fault) -> bool) {
        let mut others = self.faults.keys().filter(|fault| !fault.is_self_check()).peekable();
        if others.peek().is_some() && !others.any(is_lasting) {
            self.faults.retain(|fault, _| !fault.is_self_check());
        }
    }

    fn update_pages(&mut self, items: &[OutageItem], lasting: Option<Severity>, now: Time) {
        let due = items.iter().filter(|item| item.is_open());
        let due = due.map(|item| item.severity).min();
        self.due_at = self.due_at.or(due.map(|_| now));
        let is_gathered = self.due_at.is_some_and(|at| now.since(at) >= GATHER_DELAY);
        let before = std::mem::take(&mut self.pages);
        for severity in Severity::ALL {
            let stays =
                before.contains(&severity) && lasting.is_some_and(|worst| worst <= severity);
            let opens = due == Some(severity)
                && self.pages.is_empty()
                && (is_gathered || severity == Severity::Critical);
            self.pages.extend((stays || opens).then_some(severity));
        }
        self.has_paged |= !self.pages.is_empty();
    }
}

/// An outage as it is now.
#[derive(Clone, Debug)]
pub(crate) struct CurrentOutage {
    pub(crate) outage: Outage,
    pub(crate) items: Vec<OutageItem>,
}

/// The outages of all clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outages(BTreeMap<ClusterName, Vec<Outage>>);

impl Outages {
    pub(crate) fn has_any(&self, cluster: &ClusterName) -> bool {
        self.0.contains_key(cluster)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Gives each outage the group of nodes that one of its incidents was in.
    pub(crate) fn restore_groups(
        &mut self,
        cluster: &ClusterName,
        groups: &BTreeMap<IncidentId, IncidentId>,
    ) {
        for outage in self.0.get_mut(cluster).into_iter().flatten() {
            let own =
                groups.iter().find(|(id, _)| outage.faults.contains_key(&Fault::Incident(**id)));
            outage.node_group = own.map(|(_, group)| *group);
        }
    }

    pub(crate) fn retain_clusters(&mut self, keep: impl Fn(&ClusterName) -> bool) {
        self.0.retain(|cluster, _| keep(cluster));
    }

    /// Updates a cluster's outages from its notifications, each with whether it is due.
    pub(crate) fn update<'n>(
        &mut self,
        (cell, problems): (&Cell, &[Problem]),
        notifications: impl Iterator<Item = (&'n Notification, bool)>,
        now: Time,
    ) -> Vec<CurrentOutage> {
        let items = notifications.filter_map(|one| OutageItem::new(cell, problems, one, now));
        let mut items: Vec<_> = items.collect();
        items.sort_by_key(|item| (item.severity, item.fault.is_self_check(), item.began));
        let is_unrepaired = |fault: &Fault| {
            fault.is_present(cell, problems)
                || items.iter().any(|item| item.waits_on(fault) && item.kind() != Kind::Loss)
        };
        // An unacknowledged loss keeps its page open, but a later fault needs a page of its own.
        let is_lasting =
            |fault: &Fault| is_unrepaired(fault) || items.iter().any(|item| item.waits_on(fault));
        let mut outages = self.0.remove(cell.name()).unwrap_or_default();
        for outage in &mut outages {
            outage.release_self_checks(&is_lasting);
        }
        let mut groups = cell.node_groups();
        for item in &items {
            let index = add_item(cell, &mut outages, item, &is_unrepaired, now);
            // The nodes that failed together with it belong to its outage, even if they need nobody yet.
            for group in groups.extract_if(.., |it| {
                it.incidents.iter().any(|it| item.fault == Fault::Incident(it.id))
            }) {
                let faults = group.incidents.iter().map(|it| Fault::Incident(it.id));
                let new: Vec<_> = faults
                    .filter(|it| outages.iter().all(|one| !one.faults.contains_key(it)))
                    .collect();
                let outage = &mut outages[index];
                outage.faults.extend(new.into_iter().map(|fault| (fault, item.severity)));
                outage.node_group = outage.node_group.or(group.incidents.first().map(|it| it.id));
            }
        }
        outages.retain_mut(|outage| {
            outage.faults.retain(|fault, _| {
                is_lasting(fault) || items.iter().any(|item| item.fault == *fault)
            });
            !outage.faults.is_empty()
        });
        let current = outages.iter_mut().map(|outage| {
            let own = items.iter().filter(|item| outage.faults.contains_key(&item.fault));
            let items: Vec<_> = own.cloned().collect();
            outage.update_pages(&items, outage.lasting_severity(&is_lasting), now);
            if outage.pages.contains(&Severity::Critical) {
                outage.relapses.update((cell, problems), &items, now);
            } else {
                outage.relapses = Relapses::default();
            }
            CurrentOutage { outage: outage.clone(), items }
        });
        let current = current.collect();
        if !outages.is_empty() {
            self.0.insert(cell.name().clone(), outages);
        }
        current
    }
}

/// Adds an item's fault to the outage that has it or its cause, or else to one that accepts it, or else to a new one.
/// Returns the index of that outage.
fn add_item(
    cell: &Cell,
    outages: &mut Vec<Outage>,
    item: &OutageItem,
    is_unrepaired: &impl Fn(&Fault) -> bool,
    now: Time,
) -> usize {
    let having = |fault: &Fault| outages.iter().position(|one| one.faults.contains_key(fault));
    let index = having(&item.fault).or_else(|| having(item.cause.as_ref()?)).or_else(|| {
        outages.iter().rposition(|one| one.accepts(cell, item, one.lasting_severity(is_unrepaired)))
    });
    let index = index.unwrap_or_else(|| {
        let mut ids =
            (now.0..=i64::MAX).map(|stamp| format!("{}-{stamp}", item.notification.cluster));
        let id = ids.find(|id| outages.iter().all(|other| other.id != *id)).unwrap_or_default();
        let (faults, pages) = (BTreeMap::new(), BTreeSet::new());
        outages.push(Outage {
            id,
            faults,
            grown_at: item.began,
            due_at: None,
            pages,
            has_paged: false,
            relapses: Relapses::default(),
            node_group: None,
        });
        outages.len() - 1
    });
    let outage = &mut outages[index];
    if !outage.faults.contains_key(&item.fault) && !item.fault.is_self_check() {
        outage.grown_at = outage.grown_at.max(item.began);
    }
    let worst = outage.faults.entry(item.fault.clone()).or_insert(item.severity);
    if item.needs_operator {
        *worst = item.severity.min(*worst);
    }
    // A new history keeps the page of the outage that led to it open, until its loss is acknowledged.
    if item.fault == Fault::History {
        *worst = outage.pages.iter().copied().fold(*worst, Severity::min);
    }
    index
}
