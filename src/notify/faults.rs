//! Finds the fault that a notification is about, and its severity, so that it can be assigned to an outage.

use serde::{Deserialize, Serialize};

use crate::{
    notification::{Notification, Subject},
    outcome::has_outlived_its_faults,
};
use quorate_domain::{
    base::{
        id::{IncidentId, PlaybookName, ResponseName, RunId},
        time::Time,
    },
    cell::{
        Cell,
        problems::{Problem, ProblemSubject},
    },
    incident::Incident,
    run::state::Run,
};
use quorate_targets::monitoring::notify::{NotificationKind as Kind, Severity};

/// One part of an outage.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) enum Fault {
    /// etcd serves nobody, or rejects all writes.
    Etcd,
    /// etcd has a new history, or the loss of the former one is not acknowledged.
    History,
    Incident(IncidentId),
    /// A run without an incident.
    Run(RunId),
    Schedule(PlaybookName),
    /// The notification with this key. It is about quorate's own prerequisites, which any outage can take down.
    SelfCheck(String),
    /// The notification with this key.
    Other(String),
}

impl Fault {
    pub(crate) fn is_self_check(&self) -> bool {
        matches!(self, Self::SelfCheck(_))
    }

    pub(crate) fn is_shown_by(&self, problem: &Problem) -> bool {
        match self {
            Self::Etcd => problem.kind.stops_etcd(),
            Self::Incident(id) => problem.incident == Some(*id),
            Self::Run(id) => problem.run == Some(*id),
            Self::Schedule(name) => {
                matches!(&problem.subject, ProblemSubject::Playbook(own) if own == name)
            }
            Self::History | Self::SelfCheck(_) | Self::Other(_) => false,
        }
    }

    /// Whether the cluster still has the fault, whatever is being notified.
    pub(crate) fn is_present(&self, cell: &Cell, problems: &[Problem]) -> bool {
        match self {
            Self::Incident(id) => {
                cell.state.incidents.get(id).is_some_and(|it| it.closed.is_none())
            }
            Self::Run(id) => cell.state.runs.get(id).is_some_and(|run| run.finished.is_none()),
            _ => problems.iter().any(|problem| self.is_shown_by(problem)),
        }
    }

    /// The response of a fault that is one of the user's own alerts. Such faults are grouped by response, because
    /// unrelated alerts often fire within minutes of each other.
    pub(crate) fn own_response<'c>(&self, cell: &'c Cell) -> Option<&'c ResponseName> {
        let Self::Incident(id) = self else { return None };
        Some(&cell.own_alert_response(cell.state.incidents.get(id)?)?.name)
    }

    /// The worst severity among the problems that show it.
    fn severity(&self, problems: &[Problem]) -> Option<Severity> {
        problems.iter().filter(|problem| self.is_shown_by(problem)).map(Severity::of).min()
    }
}

/// A notification that an outage stands for.
#[derive(Clone, Debug)]
pub(crate) struct OutageItem {
    pub(crate) notification: Notification,
    pub(crate) severity: Severity,
    /// Whether its condition has lasted for long enough to be sent.
    pub(crate) is_due: bool,
    /// Whether an operator is needed. An item that only reports opens no page.
    pub(crate) needs_operator: bool,
    pub(crate) fault: Fault,
    /// The fault that explains this one.
    pub(crate) cause: Option<Fault>,
    pub(crate) began: Time,
}

impl OutageItem {
    /// `None` for a notification that is always sent by itself.
    pub(crate) fn new(
        cell: &Cell,
        problems: &[Problem],
        (notification, is_due): (&Notification, bool),
        now: Time,
    ) -> Option<Self> {
        let kind = notification.kind;
        if matches!(kind, Kind::Note | Kind::Split) {
            return None;
        }
        let (run, incident) = run_and_incident(cell, notification);
        let key = || notification.key.clone();
        let (fault, usual) = match (kind, &notification.subject, run, incident) {
            (Kind::Down, ..) => (Fault::Etcd, Severity::Critical),
            (Kind::History, ..) | (Kind::Loss, _, None, _) => (Fault::History, Severity::Warning),
            // Probes open the incidents, so no repair is missed.
            (Kind::Deaf, ..) if cell.inventory().has_probe_trigger() => {
                (Fault::SelfCheck(key()), Severity::Info)
            }
            (Kind::Deaf | Kind::Capability, ..) => (Fault::SelfCheck(key()), Severity::Warning),
            (_, Subject::Playbook(name), ..) => (Fault::Schedule(name.clone()), Severity::Warning),
            (.., Some(incident)) => {
                let response = cell.response(incident.subject.response.as_str());
                let usual = response.map_or(Severity::Warning, |it| it.impact.into());
                (Fault::Incident(incident.id), usual)
            }
            (.., Some(run), None) if run.plan.is_routine() => {
                (Fault::Schedule(run.plan.playbook.clone()), Severity::Info)
            }
            (.., Some(run), None) if run.waits_for_operator() => {
                (Fault::Run(run.id), Severity::Info)
            }
            (.., Some(run), None) => (Fault::Run(run.id), Severity::Warning),
            (.., None, None) => (Fault::Other(key()), Severity::Warning),
        };
        let severity = fault.severity(problems).unwrap_or(usual);
        let cause = incident.and_then(|one| one.cause).map(Fault::Incident);
        let is_settled = kind == Kind::Failed
            && (incident.is_some_and(|it| it.closed.is_some())
                || run.is_some_and(|it| has_outlived_its_faults(cell, it)));
        Some(Self {
            notification: notification.clone(),
            severity: match kind {
                Kind::Park => severity.min(Severity::Warning),
                Kind::Loss => Severity::Warning,
                Kind::Problem => notification.severity,
                _ => severity,
            },
            is_due,
            needs_operator: !kind.is_event() && !is_settled,
            fault,
            // A problem may have been notified before it had an incident.
            cause: cause.or_else(|| (kind == Kind::Problem).then(|| Fault::Other(key()))),
            began: incident.map_or(now, |one| one.opened_at),
        })
    }

    pub(crate) fn kind(&self) -> Kind {
        self.notification.kind
    }

    /// Whether it needs an operator now.
    pub(crate) fn is_open(&self) -> bool {
        self.is_due && self.needs_operator
    }

    /// Whether it needs an operator for this fault.
    pub(crate) fn waits_on(&self, fault: &Fault) -> bool {
        self.needs_operator && self.fault == *fault
    }

    pub(crate) fn is_own_alert(&self, cell: &Cell) -> bool {
        self.fault.own_response(cell).is_some()
    }
}

/// A loss belongs to the run that caused it.
fn run_and_incident<'c>(
    cell: &'c Cell,
    notification: &Notification,
) -> (Option<&'c Run>, Option<&'c Incident>) {
    let Subject::Loss(loss) = &notification.subject else {
        return (notification.run(cell), notification.incident(cell));
    };
    let run = cell.state.losses.get(loss).and_then(|loss| cell.state.runs.get(&loss.run));
    (run, run.and_then(|run| cell.state.incidents.get(&run.incident?)))
}
