//! A cluster's current problems, derived from its last probes and its journal.
//!
//! [`Cell::problems`] is the one list that status pages, gauges and notifications show. It depends on no alert and on no
//! finished run. It is cheap enough to call for every cluster of a fleet. The crate `explain` says what to do about each.

mod command;
mod etcd;
mod holds;
mod journal;
mod kind;
mod kubernetes;
mod manual;
mod onsets;

use std::collections::BTreeSet;

pub(super) use self::onsets::Onsets;
pub use self::{
    command::Command,
    kind::ProblemKind,
    manual::{ManualRepair, ManualStart},
};
use super::Cell;
use crate::{
    base::{
        id::{IncidentId, LossId, MemberName, NodeName, PlaybookName, RunId},
        text,
        time::Time,
    },
    etcd::health::{preflight::Capability, warnings::WarningKind},
    incident::{Incident, reason::Reason},
    rules::response::RepairComponent,
    rules::response::{Impact, Response},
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
    /// A check of `doctor`.
    Check(Capability),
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
            Self::Check(check) => ("check", check.label().to_owned()),
            Self::Topic(kind) => ("topic", kind.label().to_owned()),
        };
        vec![(label.to_owned(), value)]
    }
}

/// What a problem needs from an operator before its repair can go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorNeed {
    /// Its run awaits approval.
    Approval,
    /// Its run is parked.
    Parked,
    /// Its incident has asked for an operator.
    Decision,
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
    /// What its run or incident needs from an operator.
    pub need: Option<OperatorNeed>,
    /// Whether another problem explains it, or says the same.
    pub is_symptom: bool,
    /// Whether it has an incident that has not run out of playbooks.
    pub may_be_repaired: bool,
}

impl Problem {
    /// A problem with the usual impact of its kind, and without an incident or a run.
    pub fn new(kind: ProblemKind, subject: ProblemSubject, since: Time, summary: String) -> Self {
        let (incident, run, need) = (None, None, None);
        Self {
            kind,
            subject,
            since,
            impact: kind.impact(),
            summary,
            incident,
            run,
            need,
            is_symptom: false,
            may_be_repaired: false,
        }
    }

    /// Its urgency, also among the problems of other clusters. The lowest comes first.
    pub fn rank(&self) -> u8 {
        self.impact as u8 * 2 + u8::from(!self.has_waiting_run())
    }

    /// Whether its run awaits approval or is parked.
    pub fn has_waiting_run(&self) -> bool {
        matches!(self.need, Some(OperatorNeed::Approval | OperatorNeed::Parked))
    }

    /// Whether it waits for an operator or, unless it is a symptom, is an outage, an open circuit breaker, or a risk
    /// that no incident or run will repair.
    pub fn is_pressing(&self) -> bool {
        let is_unhandled =
            !self.may_be_repaired && self.run.is_none() && self.impact == Impact::AtRisk;
        let is_urgent = self.impact == Impact::Outage || self.kind == ProblemKind::BreakerOpen;
        self.need.is_some() || (!self.is_symptom && (is_urgent || is_unhandled))
    }

    /// The node that the problem is about.
    pub fn node(&self) -> Option<&NodeName> {
        if let ProblemSubject::Node(name) = &self.subject { Some(name) } else { None }
    }
}

impl Cell {
    /// Whether the fault that a response repairs is an outage at present.
    pub(in crate::cell) fn is_outage_of(&self, response: &Response, now: Time) -> bool {
        let is_repaired_by_response =
            |it: &Problem| it.kind.responses().contains(&response.name.as_str());
        response.impact == Impact::Outage
            || self
                .observed_problems(now)
                .iter()
                .any(|it| it.impact == Impact::Outage && is_repaired_by_response(it))
    }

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
                && incident.open_ask_or_escalation.is_none()
        };
        let others = self.state.open_incidents();
        let others = others.filter(|one| !listed.contains(&one.id) && !is_symptom(one));
        all.extend(others.filter_map(|incident| self.incident_problem(incident)));
        let listed: BTreeSet<_> = all.iter().filter_map(|problem| problem.run).collect();
        let others = self.state.open_runs().filter(|run| !listed.contains(&run.id));
        all.extend(others.filter_map(|run| self.waiting_run_problem(run)));
        self.add_journal_problems(now, &mut all);
        let is_etcd_down = all.iter().any(|it| it.kind.stops_etcd() && it.impact == Impact::Outage);
        for problem in &mut all {
            problem.need = self.operator_need(problem);
            let incident = problem.incident.and_then(|id| self.state.incidents.get(&id));
            problem.may_be_repaired =
                incident.is_some_and(|it| it.decision_reason() != Some(Reason::NoPlaybook));
            problem.is_symptom |=
                is_etcd_down && problem.kind.component() == Some(RepairComponent::Api);
            if problem.need == Some(OperatorNeed::Parked) {
                problem.impact = problem.impact.min(Impact::AtRisk);
            }
        }
        all.sort_by_key(|one| (one.rank(), one.kind, one.run.is_none(), one.since));
        all
    }

    fn operator_need(&self, problem: &Problem) -> Option<OperatorNeed> {
        match problem.run.and_then(|id| self.state.runs.get(&id)) {
            Some(run) if run.parked.is_some() => Some(OperatorNeed::Parked),
            Some(run) => run.is_awaiting_approval().then_some(OperatorNeed::Approval),
            None => {
                let incident = self.state.incidents.get(&problem.incident?)?;
                incident.open_ask_or_escalation.as_ref().map(|_| OperatorNeed::Decision)
            }
        }
    }

    /// The problems whose start only [`Onsets`] knows. Until it is applied, they start at `now`, or earlier if a
    /// reading says so.
    fn observed_problems(&self, now: Time) -> Vec<Problem> {
        let mut all = Vec::new();
        if !self.setup.is_removed_from_inventory {
            self.add_etcd_problems(now, &mut all);
            self.add_kubernetes_problems(now, &mut all);
            self.add_undated_journal_problems(now, &mut all);
            self.add_failed_checks(now, &mut all);
        }
        all
    }

    /// Adds a problem for each kind of check that has failed. The check that alerts arrive is left out, because a
    /// cluster that has always been healthy has never sent one.
    fn add_failed_checks(&self, now: Time, all: &mut Vec<Problem>) {
        let mut failed = self.failed_findings(|what| what != Capability::Alerts);
        // A member that is down does not answer, and may have lost its data. That is the fault itself, not a wrong setting.
        let members = || self.last_observation().into_iter().flat_map(|it| &it.judgement.members);
        let is_down = |target: &str| {
            members().any(|(name, member)| name.as_str() == target && member.alive == Some(false))
        };
        failed.retain(|it| {
            !(matches!(it.capability, Capability::Client | Capability::Data) && is_down(&it.target))
        });
        failed.dedup_by_key(|first| first.capability);
        // A host or member that is down fails its checks too.
        let has_fault = all.iter().any(|it| it.kind.component().is_some());
        for first in failed {
            let (name, check) = (self.name(), first.capability.label());
            let summary = format!(
                "Repairs of {name} may fail: the `{check}` check failed for {}. {}",
                first.target,
                text::sentence(&first.text)
            );
            let is_symptom = has_fault || all.iter().any(|it| it.summary == first.text);
            let problem = Problem::new(
                ProblemKind::CheckFailed,
                ProblemSubject::Check(first.capability),
                now,
                summary,
            );
            all.push(Problem { is_symptom, ..problem });
        }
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
        open.min_by_key(|one| Reason::incident_sort_key(one.decision_reason(), one.is_repairing()))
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
                .is_some_and(|playbook| playbook.is_database_maintenance());
        (is_related && !is_futile && self.subject_of_run(run).about == about).then_some(run)
    }

    fn open_run_of(&self, incident: &Incident) -> Option<&Run> {
        self.state.runs.get(&incident.open_runs().next()?.0)
    }
}
