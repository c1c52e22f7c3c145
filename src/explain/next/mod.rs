//! Says who acts next on a problem, and what an operator can do.
//!
//! While a repair works on the control plane, advice that would have the operator change the cluster is withheld.

mod instruction;
mod node_advice;
mod remedies;

use std::{collections::BTreeMap, sync::Arc};

pub use self::instruction::Instruction;
use crate::{RunView, status};
use quorate_domain::{
    base::{
        id::{MemberName, PlaybookName, RunId},
        text,
        time::Time,
    },
    cell::{
        Cell,
        problems::{Command, ManualRepair, Problem, ProblemKind, ProblemSubject},
    },
    etcd::{probe::evidence::DataState, recovery::manual::ManualRecovery},
    incident::{Incident, reason::Reason},
    journal::record::FollowUpKind,
    rules::{expr::Value, response::Response},
    run::state::Run,
};

/// How many runs are searched for a diagnosis or a failure.
const RECENT_RUNS_MAX: usize = 3;

/// Who acts next on a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Handling {
    /// This run is working on it, or on something that must be repaired first.
    Repairing(RunId),
    /// quorate continues by itself, at this time if it is known.
    Due(Option<Time>),
    /// An operator has chosen to hold it: with a pause, a silence, a snooze, maintenance or `observe` mode.
    Held(Reason),
    /// Nothing happens until an operator acts.
    Operator,
}

impl Handling {
    /// The name used in JSON.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// What happens next about a problem.
#[derive(Clone, Debug, PartialEq)]
pub struct NextStep {
    /// Who acts next.
    pub handling: Handling,
    /// What an operator should know or do, in order. Empty only if the problem's summary says it.
    pub instructions: Vec<Instruction>,
}

impl NextStep {
    pub(super) fn operator(instructions: impl Into<Vec<Instruction>>) -> Self {
        Self { handling: Handling::Operator, instructions: instructions.into() }
    }
}

/// The next step for one of a cluster's problems. A [`Command::Run`] in it would be accepted now.
///
/// This evaluates rules and guards, so call it only for the problems that are shown.
pub fn next_step(cell: &Cell, problem: &Problem, now: Time) -> NextStep {
    Advisor { cell }.next_step(problem, now)
}

/// What a message says after a problem's summary: its latest diagnosis, and the beginning of its next step.
pub fn describe_next_step(cell: &Cell, problem: &Problem, now: Time) -> String {
    let mut runs = Advisor { cell }.runs_since(problem).filter(|run| run.finished.is_some());
    let finding =
        runs.find_map(|run| status::diagnosis_headline(&RunView::detailed(cell, run, now)));
    let finding = finding.map(|line| format!("Diagnosis: {}", text::sentence(&line)));
    let instructions = next_step(cell, problem, now).instructions;
    let first = instructions.first().map_or_default(Instruction::lines);
    finding.into_iter().chain(first).collect::<Vec<_>>().join(" ")
}

#[derive(Clone, Copy)]
struct Advisor<'c> {
    cell: &'c Cell,
}

impl<'c> Advisor<'c> {
    /// The latest few repairs and diagnoses of etcd since it has had a problem, newest first.
    fn runs_since(self, problem: &Problem) -> impl Iterator<Item = &'c Run> {
        let runs = self
            .cell
            .state
            .runs
            .values()
            .rev()
            .take_while(|run| problem.kind.stops_etcd() && run.started_at >= problem.since);
        runs.filter(|run| !run.plan.is_routine() && run.plan.nodes.is_empty()).take(RECENT_RUNS_MAX)
    }

    /// Points to the failure of the last repair, if an operator started it. No incident reports that.
    fn manual_failure_instruction(self, problem: &Problem) -> Option<Instruction> {
        let run = self.runs_since(problem).next().filter(|run| run.incident.is_none())?;
        let (_, failure, _) = run.finished.as_ref().filter(|_| run.state() == "failed")?;
        let text = format!(
            "{} has failed: {} See every step",
            run.plan.playbook,
            text::sentence(&failure.as_ref()?.message)
        );
        Some(Instruction::with(text, Command::InspectRun(run.id)))
    }

    fn next_step(self, problem: &Problem, now: Time) -> NextStep {
        if let Some(run) = problem.run.and_then(|id| self.cell.state.runs.get(&id)) {
            return self.step_for_run(run);
        }
        if let Some(step) = self.step_without_repair(problem, now) {
            return step;
        }
        if let Some(run) = self
            .cell
            .active_repair_run()
            .filter(|run| run.plan.scope.locks_cluster_or_control_plane())
        {
            return self.step_for_run(run);
        }
        let mut step = match problem.incident.and_then(|id| self.cell.state.incidents.get(&id)) {
            Some(incident) => self.step_for_incident(problem, incident, now),
            None => self.step_without_incident(problem, now),
        };
        step.instructions.splice(..0, self.manual_failure_instruction(problem));
        if problem.kind == ProblemKind::HistoryChanged && self.cell.describe_new_history().is_some()
        {
            return self.step_for_new_history(step);
        }
        if problem.kind.is_without_quorum() {
            let recovery = self.manual_recovery_instructions(now);
            // Only a backup or a diagnosis can be due, and neither ends the outage.
            if !recovery.is_empty() && matches!(step.handling, Handling::Due(_)) {
                return NextStep::operator(recovery);
            }
            step.instructions.extend(recovery);
        }
        step
    }

    /// Puts the acceptance of a new history before `repair`, which would replace that history.
    fn step_for_new_history(self, repair: NextStep) -> NextStep {
        let accept = Instruction::with(
            "Backups and repairs have stopped. If the cluster was restored or recreated on purpose, accept it",
            Command::AcceptHistory(self.cell.name().clone()),
        );
        let otherwise = Instruction::say(
            "If it was not, find out who started it. The last backup of the previous history is kept, so you can restore that.",
        );
        let instructions = [accept, otherwise].into_iter().chain(repair.instructions).collect();
        NextStep { handling: repair.handling, instructions }
    }

    pub(super) fn step_for_run(self, run: &Run) -> NextStep {
        let (id, playbook) = (run.id, &run.plan.playbook);
        if let Some(node) = run.attested_node().filter(|_| run.is_awaiting_approval()) {
            let text = format!(
                "quorate cannot switch {node} off, and it may only be cut off from the network. Switch its machine \
                 off. Then release its pods"
            );
            let attest = Command::AttestOff(self.cell.name().clone(), node.clone());
            return NextStep::operator([
                Instruction::with(text, attest),
                Instruction::with("To see the request", Command::ReviewRun(id)),
            ]);
        }
        if run.waits_for_operator() {
            let text = if run.parked.is_some() {
                format!("{playbook} is parked. Review it, then resume or abandon it")
            } else {
                format!("{playbook} needs approval. Review it, then approve or deny it")
            };
            return NextStep::operator([Instruction::with(text, Command::ReviewRun(id))]);
        }
        let (handling, text) = if self.cell.needs_admission(run) {
            (Handling::Due(None), "A repair is queued, and starts by itself. Follow it")
        } else {
            (Handling::Repairing(id), "A repair is in progress. Follow it")
        };
        NextStep { handling, instructions: vec![Instruction::with(text, Command::FollowRun(id))] }
    }

    /// The step for a problem that no response repairs. `None` for any other.
    fn step_without_repair(self, problem: &Problem, now: Time) -> Option<NextStep> {
        let name = || self.cell.name().clone();
        let instruction = match (problem.kind, &problem.subject) {
            (ProblemKind::Split, _) => Instruction::say(format!(
                "Urgent: {}",
                text::sentence(self.cell.split_brain_description()?)
            )),
            (ProblemKind::Paused, _) => {
                let unpause = Instruction::with("To allow repairs again", Command::Unpause(name()));
                return Some(NextStep {
                    handling: Handling::Held(Reason::Paused),
                    instructions: vec![unpause],
                });
            }
            (ProblemKind::DataLoss, ProblemSubject::Loss(loss)) => Instruction::with(
                "Review the loss, then acknowledge it",
                Command::ReviewLoss(*loss),
            ),
            (ProblemKind::BreakerOpen, _) => Instruction::with(
                "Check whether the alerts are false. Then reset the breaker",
                Command::ResetBreaker(name()),
            ),
            (ProblemKind::Recurring, _) => Instruction::with(
                "Find out from the members' logs why they keep exiting. List the repairs",
                Command::ListRuns(name()),
            ),
            (ProblemKind::MemberDown, ProblemSubject::Member(member))
                if self.has_foreign_data(member) =>
            {
                Instruction::with(
                    format!(
                        "The data of {member} is not this cluster's. Do not start it, which could form a second cluster. Move its data aside, so that it can be replaced. See every probe"
                    ),
                    Command::InspectCluster(name()),
                )
            }
            (ProblemKind::MemberFlapping, _) => Instruction::with(
                "Find the cause in the member's log, its disk or its network. See every probe",
                Command::InspectCluster(name()),
            ),
            (ProblemKind::ApiDown | ProblemKind::ApiDegraded, _) if problem.is_symptom => {
                let instructions = vec![Instruction::say("etcd must recover first.")];
                return Some(NextStep { handling: Handling::Due(None), instructions });
            }
            (ProblemKind::KubernetesUnknown, _) => {
                Instruction::with("Check quorate's access to Kubernetes", Command::Doctor(name()))
            }
            (ProblemKind::Overdue, ProblemSubject::Playbook(playbook)) => {
                self.overdue_instruction(playbook)
            }
            (ProblemKind::ManualWork, ProblemSubject::Run(run)) => manual_work_instruction(*run),
            (ProblemKind::NodeOutOfService, ProblemSubject::Node(node)) => {
                return Some(self.step_for_node_out_of_service(node, now));
            }
            (ProblemKind::BudgetUsedUp, _) => Instruction::with(
                "Repair or delete those nodes, or raise `disruption_budget`. See them",
                Command::InspectCluster(name()),
            ),
            (ProblemKind::Warning | ProblemKind::RecoveryCheck, _) => {
                return Some(NextStep::operator([]));
            }
            _ => self.server_instruction(problem.kind)?,
        };
        Some(NextStep::operator([instruction]))
    }

    fn overdue_instruction(self, playbook: &PlaybookName) -> Instruction {
        let mut runs = self.cell.state.runs.values().rev();
        let last = runs.find(|run| run.plan.playbook == *playbook && run.finished.is_some());
        match last.filter(|run| run.state() == "failed") {
            Some(run) => {
                Instruction::with("Find out why its last run failed", Command::InspectRun(run.id))
            }
            None => Instruction::with(
                "It runs only while etcd has a trusted quorum. A pause stops all but backups. See the cluster's state",
                Command::InspectCluster(self.cell.name().clone()),
            ),
        }
    }

    /// What to do about a problem of quorate's own. `None` for any other.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other kinds concern a cluster")]
    fn server_instruction(self, kind: ProblemKind) -> Option<Instruction> {
        Some(match kind {
            ProblemKind::StoreFailing => Instruction::say(
                "Check the disk of quorate's store, which is failing or hanging. Until it accepts writes again, nothing \
                 is repaired and this status may be out of date.",
            ),
            ProblemKind::Unmanaged => {
                Instruction::say("Restart quorate. It has stopped managing this cluster.")
            }
            ProblemKind::ChannelFailing => Instruction::say(
                "You may have missed a page. Correct the channel, and try it with `quorate notify --test`.",
            ),
            ProblemKind::NoChannel => {
                Instruction::say("To be paged, add one under `notify` in the configuration.")
            }
            ProblemKind::CheckFailed | ProblemKind::HeartbeatMissing => {
                Instruction::with("See every check", Command::Doctor(self.cell.name().clone()))
            }
            _ => return None,
        })
    }

    /// Whether a member that is down has data that it did not serve with.
    fn has_foreign_data(self, member: &MemberName) -> bool {
        self.cell.last_observation().is_some_and(|probe| {
            let (state, readings) =
                (probe.judgement.members.get(member), probe.evidence.members.get(member));
            state.is_some_and(|it| {
                let is_replaced =
                    it.data_replaced_reason.is_some() && it.data == Some(DataState::Present);
                it.alive == Some(false)
                    && it.permanence.is_none()
                    && (is_replaced || readings.is_some_and(|it| it.data.is_foreign_data))
            })
        })
    }

    /// The shipped response whose ladder repairs a problem that has no incident.
    fn response_for_problem(self, problem: &Problem) -> Option<&'c Arc<Response>> {
        let look = self.cell.last_observation();
        if problem.kind == ProblemKind::NoLeader && look?.judgement.is_leaderless_alive() {
            return self.cell.response("etcd-leaderless");
        }
        self.cell.response(problem.kind.responses().first()?)
    }

    fn step_without_incident(self, problem: &Problem, now: Time) -> NextStep {
        if let Some(instructions) = self.unreadable_etcd_instructions(problem) {
            return NextStep::operator(instructions);
        }
        // An abandoned run knows better than a ladder what each member needs.
        let abandoned =
            self.cell.state.follow_ups.iter().find(|one| one.kind == FollowUpKind::Leftovers);
        if let (Some(abandoned), ProblemSubject::Member(_)) = (abandoned, &problem.subject) {
            return NextStep::operator([manual_work_instruction(abandoned.run)]);
        }
        if problem.kind == ProblemKind::QuorumLost && self.cell.probes.last_known.is_none() {
            return NextStep::operator([
                self.restore_instruction("Bring a member's data back if you can.", now)
            ]);
        }
        let Some(response) = self.response_for_problem(problem) else {
            return NextStep::operator(self.unrepairable_instructions(problem, now));
        };
        let subject = self.cell.subject_for_problem(problem, response);
        let (mut handling, lead) = if self.cell.are_alerts_silenced(response, &subject, now) {
            (Handling::Held(Reason::Silenced), "Its alert is silenced, so no repair starts.")
        } else {
            (
                Handling::Operator,
                "No repair starts by itself, because no alert has opened an incident.",
            )
        };
        let instructions = match self.cell.manual_repair(problem, response, now) {
            ManualRepair::Ready(start) => {
                let holds = [Reason::Paused, Reason::Maintenance];
                handling = holds
                    .into_iter()
                    .find(|hold| start.overrides.contains(hold))
                    .map_or(handling, Handling::Held);
                vec![self.offer(lead, "To start one now", start)]
            }
            ManualRepair::Refused(decision) => {
                if decision.reason == Some(Reason::Observe) {
                    handling = Handling::Held(Reason::Observe);
                }
                let remedy =
                    decision.reason.and_then(|reason| self.remedy_for(reason, problem, now));
                let remedy = remedy
                    .unwrap_or_else(|| vec![Instruction::say(text::sentence(&decision.text))]);
                remedy.into_iter().chain([Instruction::say(lead)]).collect()
            }
            ManualRepair::NeedsAlert | ManualRepair::None => {
                self.unrepairable_instructions(problem, now)
            }
        };
        NextStep { handling, instructions: self.with_removal_note(problem, instructions, now) }
    }

    fn step_for_incident(self, problem: &Problem, incident: &Incident, now: Time) -> NextStep {
        let response = self.cell.response(incident.subject.response.as_str());
        if let Some(snooze) = incident.snooze_at(now) {
            let text = format!("{} To end the snooze", snooze.describe());
            let instructions = vec![Instruction::with(text, Command::Retry(incident.id))];
            return NextStep { handling: Handling::Held(Reason::Approval), instructions };
        }
        let decision = incident.decision.as_ref();
        let (Some(response), Some(decision), Some(reason)) =
            (response, decision, incident.decision_reason())
        else {
            let wait = Instruction::say("quorate is checking it, and continues by itself.");
            return NextStep { handling: Handling::Due(None), instructions: vec![wait] };
        };
        let handling = match reason {
            Reason::Observe | Reason::Paused | Reason::Maintenance | Reason::Silenced => {
                Handling::Held(reason)
            }
            Reason::Grace
            | Reason::Cooldown
            | Reason::Tolerance
            | Reason::Backoff
            | Reason::Approval => Handling::Due(decision.until),
            Reason::Inhibited | Reason::Conflict | Reason::Budget
                if decision.action == "skip" && self.is_queued_or_waiting(incident, reason) =>
            {
                Handling::Due(None)
            }
            Reason::Forming
            | Reason::NotConfirmed
            | Reason::Unknown
            | Reason::Isolated
            | Reason::Inhibited
            | Reason::Conflict
            | Reason::Attempts
            | Reason::Budget
            | Reason::Version
            | Reason::Capability
            | Reason::Permanence
            | Reason::NoSurvivor
            | Reason::LossBudget
            | Reason::LossOpen
            | Reason::DailyLimit
            | Reason::OwnStore
            | Reason::NoPlaybook
            | Reason::Removed => Handling::Operator,
        };
        if reason == Reason::Conflict
            && let Some(run) = self.cell.run_in_the_way(incident, response, now)
        {
            return self.step_for_run(run);
        }
        // A restart begins the grace period again, but gives a fault no repair that it lacked before.
        let is_unrepairable = reason == Reason::Grace
            && incident.was_confirmed
            && incident.runs.is_empty()
            && matches!(self.cell.manual_repair(problem, response, now), ManualRepair::None);
        let instructions = self
            .remedy_for(if is_unrepairable { Reason::NoPlaybook } else { reason }, problem, now)
            .or_else(|| {
                self.held_repair_instructions(
                    problem,
                    (incident, response),
                    (reason, handling),
                    now,
                )
            })
            .unwrap_or_else(|| vec![Instruction::say(text::sentence(&decision.text))]);
        NextStep { handling, instructions: self.with_removal_note(problem, instructions, now) }
    }

    /// How to deal with a member that may have been removed on purpose. Any other problem keeps its `instructions`.
    fn with_removal_note(
        self,
        problem: &Problem,
        instructions: Vec<Instruction>,
        now: Time,
    ) -> Vec<Instruction> {
        let ProblemSubject::Member(member) = &problem.subject else { return instructions };
        let Some((cause, playbook)) = self.cell.removal_cause_and_remedy(member) else {
            return instructions;
        };
        let lead =
            format!("{cause} If {member} is no longer wanted, delete it from `etcd.members`.");
        let params = BTreeMap::from([("member".to_owned(), Value::str(member.as_str()))]);
        match self.cell.checked_manual_run(playbook, params, now) {
            ManualRepair::Ready(start) => {
                vec![Instruction::start(format!("{lead} To add it"), start)]
            }
            ManualRepair::Refused(decision) => {
                vec![Instruction::say(lead), Instruction::say(decision.text)]
            }
            ManualRepair::NeedsAlert | ManualRepair::None => vec![Instruction::say(lead)],
        }
    }

    /// Advice for a cluster without a quorum that quorate cannot rebuild, because it has only `etcd.endpoints`.
    fn manual_recovery_instructions(self, now: Time) -> Vec<Instruction> {
        let recovery = self
            .cell
            .last_observation()
            .and_then(|look| ManualRecovery::for_probe(&self.cell.inventory().etcd, look));
        let Some(ManualRecovery { survivor, procedure }) = recovery else { return Vec::new() };
        let save = survivor.map(|(name, revision)| {
            let lead = format!(
                "The best reachable survivor is {name}, at revision {revision}. A member that does not answer may \
                 have newer data."
            );
            let params = BTreeMap::from([("member".to_owned(), Value::str(name.as_str()))]);
            match self.cell.checked_manual_run("etcd-save-survivor", params, now) {
                _ if self.has_saved_survivor() => Instruction::say(format!("{lead} A survivor's data has been saved.")),
                ManualRepair::Ready(start) => Instruction::start(format!("{lead} Save the survivor's data"), start),
                ManualRepair::Refused(_) | ManualRepair::NeedsAlert | ManualRepair::None => Instruction::say(lead),
            }
        });
        vec![
            Instruction::say(
                "Bring the members back if you can. That loses no data. quorate cannot inspect their hosts, so their \
                 data may be intact.",
            ),
            save.unwrap_or_else(|| {
                Instruction::say("No voter with data answers, so quorate cannot name a survivor.")
            }),
            Instruction::say(format!(
                "If a majority is permanently lost, follow the manual procedure: {procedure}"
            )),
        ]
    }

    /// Whether a survivor was saved since the cluster last had a quorum.
    fn has_saved_survivor(self) -> bool {
        let last_quorum = self.cell.probes.last_known.as_ref().map(|row| row.quorum_read.began);
        let mut since = self
            .cell
            .state
            .runs
            .values()
            .rev()
            .take_while(|run| Some(run.started_at) > last_quorum);
        since.any(|run| {
            run.plan.playbook.as_str() == "etcd-save-survivor" && run.state() == "succeeded"
        })
    }
}

fn manual_work_instruction(run: RunId) -> Instruction {
    Instruction::with(
        "See what the abandoned run has left, with the commands",
        Command::ReviewRun(run),
    )
}
