//! A cluster's current problems, derived from its last probes and its journal.
//!
//! [`Cell::problems`] is the one list that status pages, gauges and notifications show. It depends on no alert and on no
//! finished run. It is cheap enough to call for every cluster of a fleet. [`Cell::next_step`] evaluates rules and guards,
//! so call it only for the problems that are shown.

mod command;
mod etcd;
mod holds;
mod journal;
mod kind;
mod kubernetes;
mod manual;
mod next_step;
mod node_advice;
mod onsets;
mod remedies;

use std::collections::BTreeSet;

pub(super) use self::onsets::Onsets;
pub use self::{
    command::{Command, Instruction},
    kind::{Impact, ProblemKind},
    next_step::{Handling, NextStep},
};
use super::Cell;
use crate::{
    base::{
        id::{IncidentId, LossId, MemberName, NodeName, PlaybookName, RunId},
        time::Time,
    },
    etcd::health::warnings::WarningKind,
    incident::{Incident, reason::Reason},
    rules::response::RepairComponent,
    run::state::Run,
};

/// What a problem is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemSubject {
    /// The cluster as a whole.
    Cluster,
    /// An etcd member.
    Member(MemberName),
    /// A Kubernetes node.
    Node(NodeName),
    /// A run.
    Run(RunId),
    /// A loss record.
    Loss(LossId),
    /// A scheduled playbook.
    Playbook(PlaybookName),
    /// The topic of a warning.
    Topic(WarningKind),
    /// The labels that identify the subject of an incident.
    Labels(Vec<(String, String)>),
}

impl ProblemSubject {
    /// The subject as pairs of a label and its value. Empty for the cluster.
    pub fn labels(&self) -> Vec<(String, String)> {
        let (label, value) = match self {
            Self::Cluster => return Vec::new(),
            Self::Labels(labels) => return labels.clone(),
            Self::Member(name) => ("member", name.to_string()),
            Self::Node(name) => ("node", name.to_string()),
            Self::Run(id) => ("run", id.to_string()),
            Self::Loss(id) => ("loss", id.to_string()),
            Self::Playbook(name) => ("playbook", name.to_string()),
            Self::Topic(kind) => ("topic", kind.label().to_owned()),
        };
        vec![(label.to_owned(), value)]
    }
}

/// Something that is wrong with a cluster now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// What is wrong.
    pub kind: ProblemKind,
    /// What it is about.
    pub subject: ProblemSubject,
    /// When it began, as far as quorate knows. All kinds for which [`ProblemKind::is_without_quorum`] holds share one
    /// start: the first probe that proved no quorum. After a restart of quorate, a start that the journal does not
    /// record is the time of the first probe.
    pub since: Time,
    /// How much it matters.
    pub impact: Impact,
    /// One sentence that names the subject and says what is wrong.
    pub summary: String,
    /// The open incident that handles it.
    pub incident: Option<IncidentId>,
    /// The open run that works on it, or that waits for an operator.
    pub run: Option<RunId>,
}

impl Problem {
    fn new(kind: ProblemKind, subject: ProblemSubject, since: Time, summary: String) -> Self {
        Self { kind, subject, since, impact: kind.impact(), summary, incident: None, run: None }
    }

    /// The node that the problem is about.
    pub fn node(&self) -> Option<&NodeName> {
        if let ProblemSubject::Node(name) = &self.subject { Some(name) } else { None }
    }
}

impl Cell {
    /// The cluster's current problems, the most urgent first. Empty if nothing needs attention.
    pub fn problems(&self, now: Time) -> Vec<Problem> {
        let mut all = self.observed_problems(now);
        self.apply_onsets(&mut all);
        for problem in &mut all {
            let incident = self.incident_for_problem(problem);
            problem.incident = incident.map(|incident| incident.id);
            problem.run = self.run_for_problem(problem, incident).map(|run| run.id);
        }
        let listed: BTreeSet<_> = all.iter().filter_map(|problem| problem.incident).collect();
        // Without a proven quorum, etcd's other incidents are symptoms, unless they have a run or need an operator.
        let lacks_quorum = all.iter().any(|problem| problem.kind.is_without_quorum());
        let is_symptom = |incident: &Incident| {
            let response = self.response(incident.subject.response.as_str());
            lacks_quorum
                && response.is_some_and(|response| response.about == RepairComponent::Etcd)
                && !incident.is_repairing()
                && incident.operator_call.is_none()
        };
        let others = self.state.open_incidents();
        let others = others.filter(|one| !listed.contains(&one.id) && !is_symptom(one));
        all.extend(others.filter_map(|incident| self.incident_problem(incident)));
        let listed: BTreeSet<_> = all.iter().filter_map(|problem| problem.run).collect();
        let others = self.state.open_runs().filter(|run| !listed.contains(&run.id));
        all.extend(others.filter_map(|run| self.waiting_run_problem(run)));
        self.add_journal_problems(now, &mut all);
        let waits = |id| self.state.runs.get(&id).is_some_and(Run::waits_for_operator);
        all.sort_by_key(|one| {
            (one.impact, !one.run.is_some_and(waits), one.kind, one.run.is_none(), one.since)
        });
        all
    }

    /// The problems whose start only [`Onsets`] knows. Until it is applied, they start at `now`, or earlier if a
    /// reading says so.
    fn observed_problems(&self, now: Time) -> Vec<Problem> {
        let mut all = Vec::new();
        if !self.setup.is_retired {
            self.add_etcd_problems(now, &mut all);
            self.add_kubernetes_problems(now, &mut all);
            self.add_undated_journal_problems(now, &mut all);
        }
        all
    }

    /// The open incident of a shipped response for this kind of problem. If no such response is loaded, any confirmed
    /// incident about the same component stands in for it.
    fn incident_for_problem(&self, problem: &Problem) -> Option<&Incident> {
        let about = problem.kind.component()?;
        let shipped = problem.kind.responses().iter().filter_map(|name| self.response(name));
        if shipped.clone().next().is_none() {
            return self.state.open_incidents().find(|incident| {
                let response = self.response(incident.subject.response.as_str());
                incident.confirmed_at.is_some()
                    && response.is_some_and(|response| response.about == about)
                    && incident.subject.node() == problem.node().map(NodeName::as_str)
            });
        }
        let open = shipped.filter_map(|response| {
            self.state.open_incident_for(&self.subject_for_problem(problem, response))
        });
        open.min_by_key(|one| Reason::incident_sort_key(decision_reason(one), one.is_repairing()))
    }

    /// The incident's open run, or else an open repair that holds or wants the lock on the problem's subject.
    fn run_for_problem(&self, problem: &Problem, incident: Option<&Incident>) -> Option<&Run> {
        if let Some(run) = incident.and_then(|incident| self.open_run_of(incident)) {
            return Some(run);
        }
        if let Some(node) = problem.node() {
            return self.state.open_runs().find(|run| run.plan.nodes.contains_key(node));
        }
        let about = problem.kind.component()?;
        let run = self.state.control_plane_run().filter(|run| !run.plan.is_routine())?;
        // Another incident's request for approval repairs something else.
        let is_related = run.incident.is_none() || !run.awaits_approval_before_changes();
        // Upkeep needs a quorum, and cannot restore one.
        let is_futile = problem.kind.is_without_quorum()
            && self
                .setup
                .rules
                .playbooks
                .get(&run.plan.playbook)
                .is_some_and(|playbook| playbook.is_upkeep());
        (is_related && !is_futile && self.subject_of_run(run).about == about).then_some(run)
    }

    fn open_run_of(&self, incident: &Incident) -> Option<&Run> {
        self.state.runs.get(&incident.open_runs().next()?.0)
    }
}

/// The reason of an incident's current decision.
fn decision_reason(incident: &Incident) -> Option<Reason> {
    Reason::parse(incident.standing.as_ref()?.reason.as_deref()?)
}
