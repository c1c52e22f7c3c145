//! Assigns each notification to an outage, and decides which of the outage's pages are open.
//!
//! An outage has at most one page for each severity. A page opens when something of its severity needs an operator and
//! no more severe page is open. It resolves when all that was at least as severe is over. A fault that turns worse
//! therefore pages even if someone has acknowledged the milder page.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::consolidate::run_and_incident;
use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId, LossId, ResponseName, RunId},
        time::Time,
    },
    cell::{
        Cell,
        problems::{Impact, Problem, ProblemKind, ProblemSubject},
    },
    incident::Incident,
    run::state::Run,
};
use quorate_targets::monitoring::notify::{NOTE, Notification};

/// The longest time between the starts of two faults of one outage.
const FAULT_GAP_MAX: Duration = Duration::from_mins(5);
/// How long a page below `critical` waits for the other faults of its outage.
const GATHER_DELAY: Duration = Duration::from_secs(10);

/// The fault of a `down` notification.
const ETCD_FAULT: &str = "etcd";
/// Begins the fault of a scheduled playbook.
const SCHEDULE_FAULT: &str = "schedule/";

/// The severity of a page, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Severity {
    Critical,
    Warning,
    Info,
}

impl Severity {
    const ALL: [Self; 3] = [Self::Critical, Self::Warning, Self::Info];

    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Info => "info",
        }
    }

    fn of_impact(impact: Impact) -> Self {
        match impact {
            Impact::Outage => Self::Critical,
            Impact::AtRisk => Self::Warning,
            Impact::Upkeep => Self::Info,
        }
    }

    /// A repair of etcd goes through states in which the quorum is merely unknown.
    fn of_problem(problem: &Problem) -> Self {
        if problem.kind.is_without_quorum() {
            Self::Critical
        } else {
            Self::of_impact(problem.impact)
        }
    }
}

/// A notification that an outage stands for.
#[derive(Clone, Debug)]
pub(super) struct OutageItem {
    pub(super) told: Notification,
    pub(super) severity: Severity,
    /// Whether its condition has lasted for long enough to be sent.
    pub(super) is_due: bool,
    /// Whether an operator is needed. An item that only reports opens no page.
    pub(super) needs_operator: bool,
    /// What it is about: the ID of an incident or run, [`ETCD_FAULT`], a scheduled playbook, or else its own key.
    fault: String,
    /// The fault that explains this one.
    cause: Option<String>,
    began: Time,
}

impl OutageItem {
    /// `None` for a notification that is always sent by itself.
    fn new(
        cell: &Cell,
        problems: &[Problem],
        (told, is_due): (&Notification, bool),
        now: Time,
    ) -> Option<Self> {
        if [NOTE, "split"].contains(&told.kind) {
            return None;
        }
        let loss = told.key.rsplit('/').next().and_then(LossId::parse);
        let loss = loss.and_then(|id| cell.state.losses.get(&id));
        let (run, incident) = match loss.and_then(|loss| cell.state.runs.get(&loss.run)) {
            Some(run) => (Some(run), run.incident.and_then(|id| cell.state.incidents.get(&id))),
            None => run_and_incident(cell, told),
        };
        let (fault, severity) = match (told.kind, run, incident) {
            ("down", ..) => (ETCD_FAULT.to_owned(), Severity::Critical),
            // Probes open the incidents, so no repair is missed.
            ("deaf", ..) if cell.inventory().has_probe_trigger() => {
                (told.key.clone(), Severity::Info)
            }
            (_, _, Some(incident)) => {
                (incident.id.to_string(), incident_severity(cell, problems, incident))
            }
            (_, Some(run), None) if run.plan.is_routine() => {
                let fault = format!("{SCHEDULE_FAULT}{}", run.plan.playbook);
                let overdue = problems.iter().find(|problem| is_shown_by(&fault, problem));
                (fault, overdue.map_or(Severity::Info, Severity::of_problem))
            }
            ("backup", ..) => {
                let playbook = told.key.rsplit('/').next().unwrap_or_default();
                (format!("{SCHEDULE_FAULT}{playbook}"), Severity::Warning)
            }
            (_, Some(run), None) => (run.id.to_string(), run_severity(problems, run)),
            (_, None, None) => (told.key.clone(), Severity::Warning),
        };
        Some(Self {
            told: told.clone(),
            severity: match told.kind {
                "park" => severity.min(Severity::Warning),
                "loss" => Severity::Warning,
                _ => severity,
            },
            is_due,
            needs_operator: !told.is_event()
                && (told.kind != "failed" || incident.is_none_or(|it| it.closed.is_none())),
            fault,
            cause: incident.and_then(|one| one.cause).map(|id| id.to_string()),
            began: incident.map_or(now, |one| one.opened_at),
        })
    }

    /// Whether it needs an operator for this fault.
    fn waits_on(&self, fault: &str) -> bool {
        self.needs_operator && self.fault == fault
    }

    pub(super) fn is_own_alert(&self, cell: &Cell) -> bool {
        own_response(cell, &self.fault).is_some()
    }

    pub(super) fn is_self_check(&self) -> bool {
        is_self_check(&self.fault)
    }
}

/// Whether a fault is about quorate's own prerequisites, which any outage can take down.
fn is_self_check(fault: &str) -> bool {
    matches!(fault.split('/').nth(1), Some("capability" | "deaf"))
        && !fault.starts_with(SCHEDULE_FAULT)
}

/// The response of a fault that is one of the user's own alerts. Such faults are grouped by response, because
/// unrelated alerts often fire within minutes of each other.
fn own_response<'c>(cell: &'c Cell, fault: &str) -> Option<&'c ResponseName> {
    let incident = cell.state.incidents.get(&IncidentId::parse(fault)?)?;
    Some(&cell.own_alert_response(incident)?.name)
}

fn incident_severity(cell: &Cell, problems: &[Problem], incident: &Incident) -> Severity {
    let own = problems.iter().filter(|problem| problem.incident == Some(incident.id));
    let response = cell.response(incident.subject.response.as_str());
    let usual = response.map_or(Severity::Warning, |response| Severity::of_impact(response.impact));
    own.map(Severity::of_problem).min().unwrap_or(usual)
}

fn run_severity(problems: &[Problem], run: &Run) -> Severity {
    let own = problems.iter().filter(|problem| problem.run == Some(run.id));
    let usual = if run.waits_for_operator() { Severity::Info } else { Severity::Warning };
    own.map(Severity::of_problem).min().unwrap_or(usual)
}

/// Faults of one cluster that began together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Outage {
    /// The value of the `outage` label.
    pub(super) id: String,
    /// The worst severity that each fault has had.
    faults: BTreeMap<String, Severity>,
    /// When its latest fault began.
    grown_at: Time,
    /// When it first needed an operator.
    due_at: Option<Time>,
    /// Its open pages.
    pub(super) pages: BTreeSet<Severity>,
    pub(super) has_paged: bool,
}

impl Outage {
    /// Whether the outage has the incident or run of a problem, or is about etcd's being down.
    pub(super) fn covers(&self, problem: &Problem) -> bool {
        let ids = [problem.incident.map(|id| id.to_string()), problem.run.map(|id| id.to_string())];
        ids.into_iter().flatten().any(|id| self.faults.contains_key(&id))
            || self.faults.keys().any(|fault| is_shown_by(fault, problem))
    }

    fn accepts(&self, cell: &Cell, item: &OutageItem, lasting: Option<Severity>) -> bool {
        let is_alike =
            |fault: &String| own_response(cell, fault) == own_response(cell, &item.fault);
        let gap = item.began.since(self.grown_at).max(self.grown_at.since(item.began));
        match lasting {
            _ if item.severity == Severity::Info => false,
            Some(Severity::Critical) => true,
            Some(Severity::Warning) => {
                (gap <= FAULT_GAP_MAX || item.is_self_check()) && self.faults.keys().any(is_alike)
            }
            Some(Severity::Info) | None => false,
        }
    }

    /// The worst severity among its faults that are not over.
    fn lasting_severity(&self, is_lasting: &impl Fn(&str) -> bool) -> Option<Severity> {
        self.faults
            .iter()
            .filter(|(fault, _)| is_lasting(fault))
            .map(|(_, severity)| *severity)
            .min()
    }

    /// Once its other faults are over, a check that still fails is a problem of its own.
    fn release_self_checks(&mut self, is_lasting: &impl Fn(&str) -> bool) {
        let mut others = self.faults.keys().filter(|fault| !is_self_check(fault)).peekable();
        if others.peek().is_some() && !others.any(|fault| is_lasting(fault)) {
            self.faults.retain(|fault, _| !is_self_check(fault));
        }
    }

    fn update_pages(&mut self, items: &[OutageItem], lasting: Option<Severity>, now: Time) {
        let due = items.iter().filter(|item| item.is_due && item.needs_operator);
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

/// Whether a problem shows a fault that has no incident or run of its own.
fn is_shown_by(fault: &str, problem: &Problem) -> bool {
    if let ProblemSubject::Playbook(name) = &problem.subject {
        return fault.strip_prefix(SCHEDULE_FAULT) == Some(name.as_str());
    }
    fault == ETCD_FAULT
        && (problem.kind.is_without_quorum()
            || matches!(problem.kind, ProblemKind::NoSpace | ProblemKind::Corrupt))
}

/// An outage as it is now.
#[derive(Clone, Debug)]
pub(super) struct CurrentOutage {
    pub(super) outage: Outage,
    pub(super) items: Vec<OutageItem>,
}

/// The outages of all clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Outages(BTreeMap<ClusterName, Vec<Outage>>);

impl Outages {
    pub(super) fn has_any(&self, cluster: &ClusterName) -> bool {
        self.0.contains_key(cluster)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn retain_clusters(&mut self, keep: impl Fn(&ClusterName) -> bool) {
        self.0.retain(|cluster, _| keep(cluster));
    }

    /// Updates a cluster's outages from its notifications, each with whether it is due.
    pub(super) fn update<'n>(
        &mut self,
        (cell, problems): (&Cell, &[Problem]),
        notifications: impl Iterator<Item = (&'n Notification, bool)>,
        now: Time,
    ) -> Vec<CurrentOutage> {
        let items = notifications.filter_map(|one| OutageItem::new(cell, problems, one, now));
        let mut items: Vec<_> = items.collect();
        items.sort_by_key(|item| (item.severity, item.is_self_check(), item.began));
        let is_unrepaired = |fault: &str| {
            let incident = IncidentId::parse(fault).and_then(|id| cell.state.incidents.get(&id));
            let run = RunId::parse(fault).and_then(|id| cell.state.runs.get(&id));
            incident.is_some_and(|one| one.closed.is_none())
                || run.is_some_and(|run| run.finished.is_none())
                || problems.iter().any(|problem| is_shown_by(fault, problem))
                || items.iter().any(|item| item.waits_on(fault) && item.told.kind != "loss")
        };
        // An unacknowledged loss keeps its page open, but a later fault needs a page of its own.
        let is_lasting =
            |fault: &str| is_unrepaired(fault) || items.iter().any(|item| item.waits_on(fault));
        let mut outages = self.0.remove(cell.name()).unwrap_or_default();
        for outage in &mut outages {
            outage.release_self_checks(&is_lasting);
        }
        for item in &items {
            add_item(cell, &mut outages, item, &is_unrepaired, now);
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
fn add_item(
    cell: &Cell,
    outages: &mut Vec<Outage>,
    item: &OutageItem,
    is_unrepaired: &impl Fn(&str) -> bool,
    now: Time,
) {
    let having = |fault: &String| outages.iter().position(|one| one.faults.contains_key(fault));
    let index = having(&item.fault).or_else(|| having(item.cause.as_ref()?)).or_else(|| {
        outages.iter().rposition(|one| one.accepts(cell, item, one.lasting_severity(is_unrepaired)))
    });
    let index = index.unwrap_or_else(|| {
        let mut ids = (now.0..=i64::MAX).map(|stamp| format!("{}-{stamp}", item.told.cluster));
        let id = ids.find(|id| outages.iter().all(|other| other.id != *id)).unwrap_or_default();
        let (faults, pages) = (BTreeMap::new(), BTreeSet::new());
        outages.push(Outage {
            id,
            faults,
            grown_at: item.began,
            due_at: None,
            pages,
            has_paged: false,
        });
        outages.len() - 1
    });
    let outage = &mut outages[index];
    if !outage.faults.contains_key(&item.fault) && !item.is_self_check() {
        outage.grown_at = outage.grown_at.max(item.began);
    }
    let worst = outage.faults.entry(item.fault.clone()).or_insert(item.severity);
    if item.needs_operator {
        *worst = item.severity.min(*worst);
    }
}
