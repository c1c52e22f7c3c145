//! What an operator can do about each reason that holds a repair back.

use std::collections::BTreeMap;

use super::{Advisor, Handling, Instruction};
use quorate_domain::{
    base::{id::MemberName, text, time::Time},
    cell::{
        admit::queue::Waiter,
        problems::{Command, ManualRepair, ManualStart, Problem, ProblemKind, ProblemSubject},
    },
    etcd::{
        probe::evidence::{DataState, Permanence},
        recovery::manual::ManualRecovery,
        verdict::MemberState,
    },
    host::power::PowerState,
    incident::{Incident, reason::Reason},
    inventory::Mode,
    rules::response::Response,
    run::event::Outcome,
};

impl Advisor<'_> {
    /// The remedy for a guard that also refuses a manual run, or for an `escalate` step. `None` for any other reason.
    pub(super) fn remedy_for(
        self,
        reason: Reason,
        problem: &Problem,
        now: Time,
    ) -> Option<Vec<Instruction>> {
        let name = self.cell.name().clone();
        let instruction = match reason {
            Reason::Observe if self.cell.inventory().mode != Mode::Observe => return None,
            Reason::Observe => Instruction::say(format!(
                "To allow repairs, set `mode: propose` (with approval) or `mode: auto` for {name} in the \
                 configuration. quorate reloads it within seconds."
            )),
            Reason::Paused => Instruction::with("To allow repairs again", Command::Unpause(name)),
            Reason::Permanence => {
                let start = self.start_instruction(now);
                let retry = start.as_ref().and_then(|_| self.retry_instruction(problem));
                let first = retry.into_iter().chain(start);
                return Some(first.chain(self.attestation_instructions(now)).collect());
            }
            Reason::LossOpen => Instruction::with(
                "Acknowledge the earlier data loss",
                Command::Acknowledge(self.cell.state.oldest_unacknowledged_loss()?.id),
            ),
            Reason::NoSurvivor => {
                let lead = "Look for data that an earlier repair moved aside (`.quorate/*/old` in the data directories).";
                self.restore_instruction(lead, now)
            }
            Reason::Capability | Reason::Version => {
                Instruction::with("A repair lacks a prerequisite. Check it", Command::Doctor(name))
            }
            Reason::OwnStore => Instruction::say("Move quorate's store off this cluster's hosts."),
            Reason::Isolated
            | Reason::Forming
            | Reason::NotConfirmed
            | Reason::Unknown
            | Reason::NoPlaybook => {
                let unreadable = self.unreadable_etcd_instructions(problem);
                return Some(
                    unreadable
                        .unwrap_or_else(|| self.unconfirmed_instructions(problem, reason, now)),
                );
            }
            Reason::Attempts => {
                let incident = self.cell.state.incidents.get(&problem.incident?)?;
                self.cell.escalating_run(incident)?;
                let text = "The playbook cannot repair this. After you have removed the cause, start again";
                Instruction::with(text, Command::Retry(incident.id))
            }
            Reason::Grace
            | Reason::Inhibited
            | Reason::Maintenance
            | Reason::Silenced
            | Reason::Conflict
            | Reason::Cooldown
            | Reason::Tolerance
            | Reason::Backoff
            | Reason::Budget
            | Reason::LossBudget
            | Reason::DailyLimit
            | Reason::Approval
            | Reason::Removed => return None,
        };
        Some(vec![instruction])
    }

    /// Says why an incident's repair waits, and gives the manual run that does not. `None` if the decision says it all.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the decision explains any other reason")]
    pub(super) fn held_repair_instructions(
        self,
        problem: &Problem,
        (incident, response): (&Incident, &Response),
        (reason, handling): (Reason, Handling),
        now: Time,
    ) -> Option<Vec<Instruction>> {
        let name = || self.cell.name().clone();
        let until = incident.decision.as_ref()?.until.map(text::time);
        let last_run = incident.runs.last().map(|(run, ..)| *run);
        let mut all = Vec::new();
        let (lead, offer) = match reason {
            Reason::Cooldown => (format!("quorate continues by itself at {} if the fault lasts.", until?), "To repair now"),
            Reason::Grace | Reason::Tolerance => {
                let text = format!("quorate keeps probing, and continues by itself at {} if the fault lasts.", until?);
                return Some(vec![Instruction::say(text)]);
            }
            Reason::Approval => {
                let text = format!("quorate requests approval again at {}. To get a new request now", until?);
                let retry = Instruction::with(text, Command::Retry(incident.id));
                let snooze = last_run.map(|run| Instruction::with("To hold the incident for longer", Command::Snooze(run)));
                return Some([retry].into_iter().chain(snooze).collect());
            }
            Reason::Backoff => {
                let text = "Fix the cause of the last failure, or the next attempt may fail too. See every step";
                all.extend(last_run.map(|run| Instruction::with(text, Command::InspectRun(run))));
                (format!("quorate tries again at {}.", until?), "To retry without waiting")
            }
            Reason::Attempts if self.retry_instruction(problem).is_some() => {
                all.extend(self.retry_instruction(problem));
                ("The next attempt waits for its backoff.".into(), "To retry without waiting")
            }
            Reason::Attempts => {
                let text = "Find out why the repair fails, or why the fault returns. List the runs";
                all.push(Instruction::with(text, Command::ListRuns(name())));
                (format!("{} has reached its limit of `guards.attempts`.", response.name), "To repair now")
            }
            Reason::Silenced => ("Expire the silence in Alertmanager to allow the repair.".into(), "To start it manually"),
            Reason::Maintenance => {
                let until = until?;
                (format!("The maintenance window ends at {until}."), "To repair now")
            },
            Reason::Budget if handling != Handling::Operator => return None,
            Reason::Budget if self.cell.is_held_by_unhealthy_limit(incident) => {
                let text = "Look for a common cause of the failures. To request approval for these nodes' repairs anyway";
                return Some(vec![Instruction::with(text, Command::Retry(incident.id))]);
            }
            Reason::Budget if self.cell.queue_entry(Waiter::Incident(incident.id)).is_some() => (
                "Uncordon or delete the nodes that use the disruption budget, or raise `disruption_budget`.".into(),
                "To repair this node anyway",
            ),
            Reason::Budget => ("Look for a common cause of the failures.".into(), "To repair this node anyway"),
            _ => return None,
        };
        all.push(match self.cell.manual_repair(problem, response, now) {
            ManualRepair::Ready(start) if reason == Reason::Cooldown && start.overrides.contains(&Reason::Attempts) => {
                let lead = "The limit of `guards.attempts` is reached, so no repair starts after the cooldown.";
                self.offer(lead, offer, start)
            }
            ManualRepair::Ready(start) => self.offer(&lead, offer, start),
            ManualRepair::NeedsAlert
                if matches!(reason, Reason::Cooldown | Reason::Backoff | Reason::Attempts) =>
            {
                Instruction::with(format!("{lead} {offer}"), Command::Retry(incident.id))
            }
            ManualRepair::NeedsAlert => Instruction::say(format!(
                "{lead} Its playbook reads the alert, so it cannot be started manually."
            )),
            ManualRepair::Refused(decision) => Instruction::say(format!(
                "{lead} A manual run would be refused: {}",
                text::sentence(&decision.text)
            )),
            ManualRepair::None => Instruction::say(lead),
        });
        Some(all)
    }

    /// Offers a manual run after `lead`. A playbook that only reads is not called a repair.
    pub(super) fn offer(self, lead: &str, offer: &str, start: ManualStart) -> Instruction {
        let playbook = self.cell.setup.rules.playbooks.get(&start.playbook);
        let offer = if playbook.is_some_and(|it| it.only_reads()) {
            "To diagnose the fault now"
        } else {
            offer
        };
        Instruction::start(format!("{lead} {offer}"), start)
    }

    /// Whether an incident that is held back continues without an operator. A limit on unhealthy nodes does not lift by
    /// itself, but a place in the queue does.
    pub(super) fn is_queued_or_waiting(self, incident: &Incident, reason: Reason) -> bool {
        reason != Reason::Budget || self.cell.queue_entry(Waiter::Incident(incident.id)).is_some()
    }

    /// Advice for a problem whose cause may lie in quorate's own view of etcd. `None` for any other.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other kinds have readings")]
    pub(super) fn unreadable_etcd_instructions(
        self,
        problem: &Problem,
    ) -> Option<Vec<Instruction>> {
        let name = self.cell.name().clone();
        let reason = self
            .cell
            .last_observation()
            .map(|look| text::capitalize(&text::sentence(&look.judgement.reason)));
        Some(match problem.kind {
            ProblemKind::Isolated => {
                vec![Instruction::say(
                    "Check quorate's own network. It cannot reach enough of its `control_targets`.",
                )]
            }
            ProblemKind::Forming => {
                let lead = "If all its data is lost, prepare a restore. Attest each member";
                let members = self.cell.inventory().etcd.members.iter().map(|member| {
                    let (cluster, member) = (name.clone(), member.name.clone());
                    Command::Attest { cluster, member, despite_data: true }.line()
                });
                let members: Vec<_> = members.collect();
                let attest = (!members.is_empty())
                    .then(|| Instruction::with(format!("{lead}:"), Command::Shell(members)));
                let check = Instruction::with(
                    "Check that quorate can read the cluster",
                    Command::Doctor(name),
                );
                [check].into_iter().chain(attest).collect()
            }
            ProblemKind::EtcdUnknown => {
                vec![Instruction::with(
                    "Find out which probes fail, and why",
                    Command::InspectCluster(name),
                )]
            }
            ProblemKind::HistoryChanged | ProblemKind::NotServing => {
                vec![Instruction::with(
                    format!("{} See every probe", reason?),
                    Command::InspectCluster(name),
                )]
            }
            _ => return None,
        })
    }

    /// Advice for a problem whose incident is not confirmed, or has no playbook.
    fn unconfirmed_instructions(
        self,
        problem: &Problem,
        reason: Reason,
        now: Time,
    ) -> Vec<Instruction> {
        let incident = problem.incident.and_then(|id| self.cell.state.incidents.get(&id));
        let response = incident.and_then(|one| self.cell.response(one.subject.response.as_str()));
        if response.is_some_and(|response| response.about.uses_custom_evidence()) {
            return vec![Instruction::say(if reason == Reason::Unknown {
                "Check the alert's labels, and try the response's queries in Prometheus."
            } else if incident.is_some_and(|one| !one.diagnostics.is_empty()) {
                "quorate has only a diagnostic for this alert. Read its output, and fix the fault manually."
            } else {
                "No playbook covers this alert, so deal with it manually."
            })];
        }
        if problem.kind == ProblemKind::AlertUnchecked {
            let command = Command::InspectCluster(self.cell.name().clone());
            return vec![Instruction::with("Find out which probes fail, and why", command)];
        }
        let is_majority_alive =
            self.cell.last_observation().is_some_and(|look| look.judgement.is_majority_alive());
        if problem.kind == ProblemKind::NoLeader
            && is_majority_alive
            && let ManualRepair::Ready(start) =
                self.cell.checked_manual_run("etcd-leaderless", BTreeMap::new(), now)
        {
            return vec![Instruction::start("Find out why there is no leader", start)];
        }
        self.unrepairable_instructions(problem, now)
    }

    /// Advice for a problem that no playbook can repair now.
    pub(super) fn unrepairable_instructions(
        self,
        problem: &Problem,
        now: Time,
    ) -> Vec<Instruction> {
        let inspect = Command::InspectCluster(self.cell.name().clone());
        if let Some(node) = problem.node() {
            return self.unrepairable_node_instructions(node, now);
        }
        if problem.kind.is_without_quorum() {
            let look = self.cell.last_observation();
            if look.is_some_and(|look| {
                ManualRecovery::for_probe(&self.cell.inventory().etcd, look).is_some()
            }) {
                return Vec::new(); // The manual recovery follows.
            }
            let text = "No playbook covers this. Bring the members back if you can, which loses no data. See every probe";
            return vec![Instruction::with(text, inspect)];
        }
        if let ProblemSubject::Member(name) = &problem.subject
            && self.lacks_agent(name)
        {
            let text = format!(
                "quorate cannot repair {name}, because the agent on its node is not connected. Its pod may be missing, \
                 or its port blocked. If the node has rebooted, its kubelet needs another API server \
                 (docs/reference/helm-chart.md#etcds-agents). If the machine is gone, replace it with kubeadm. See \
                 every check"
            );
            return vec![Instruction::with(text, Command::Doctor(self.cell.name().clone()))];
        }
        if let ProblemSubject::Member(name) = &problem.subject
            && let Some(member) =
                self.cell.last_observation().and_then(|look| look.judgement.members.get(name))
            && member.permanence == Some(Permanence::Attested)
            && !member.host.as_str().is_empty()
        {
            return vec![Instruction::say(format!(
                "{name} is attested lost, and {} is unreachable. To move {name} to another machine, change its `host`, \
                 `client`, `peer` and `metrics` in `etcd.members`. quorate reloads the configuration within seconds.",
                member.host
            ))];
        }
        if let ProblemSubject::Member(name) = &problem.subject
            && problem.kind == ProblemKind::MemberDown
            && !self.cell.inventory().etcd.controls_members()
        {
            let text = format!(
                "quorate has only the endpoints of this cluster. Start {name} yourself, or replace it if its data \
                 is lost. See every probe"
            );
            return vec![Instruction::with(text, inspect)];
        }
        if let Some((name, end)) = self.member_grace_end(problem).filter(|(_, end)| *end > now) {
            return vec![Instruction::say(format!(
                "Wait: {name} or its host has just come back, so quorate gives it until {} to recover by itself.",
                text::time(end)
            ))];
        }
        vec![Instruction::with(
            "No playbook covers this, so repair it manually. See every probe",
            inspect,
        )]
    }

    /// The member that a problem is about, and the end of its own grace period, if that began after the incident.
    fn member_grace_end(self, problem: &Problem) -> Option<(&MemberName, Time)> {
        let ProblemSubject::Member(name) = &problem.subject else { return None };
        let incident = self.cell.state.incidents.get(&problem.incident?)?;
        let grace = self.cell.response(incident.subject.response.as_str())?.grace.r#for;
        let since = self.cell.absent_since(name).filter(|since| *since > incident.opened_at)?;
        Some((name, since.after(grace)))
    }

    /// Whether the cluster has `etcd.agents`, and that of this member does not answer.
    fn lacks_agent(self, name: &MemberName) -> bool {
        let hosts = self.cell.last_observation().map(|look| &look.evidence.hosts);
        let is_connected =
            hosts.and_then(|hosts| hosts.get(name.as_str())).is_some_and(|host| host.reachable);
        self.cell.inventory().etcd.member_agents().is_some() && !is_connected
    }

    /// `lead`, followed by the restore of a backup on the cluster's platform.
    pub(super) fn restore_instruction(self, lead: &str, now: Time) -> Instruction {
        let has_pods = self.cell.inventory().etcd.stateful_set().is_some();
        let playbook = if has_pods { "etcd-restore-statefulset" } else { "etcd-restore-backup" };
        match self.cell.checked_manual_run(playbook, BTreeMap::new(), now) {
            ManualRepair::Ready(start) => {
                Instruction::start(format!("{lead} Otherwise, restore a backup"), start)
            }
            ManualRepair::Refused(decision) => Instruction::say(format!(
                "{lead} {playbook} cannot restore a backup yet: {}",
                text::sentence(&decision.text)
            )),
            ManualRepair::NeedsAlert | ManualRepair::None => {
                Instruction::say(format!("{lead} Otherwise, restore a backup with {playbook}."))
            }
        }
    }

    /// The step for an incident whose last run has failed, and will be repeated.
    fn retry_instruction(self, problem: &Problem) -> Option<Instruction> {
        let incident = self.cell.state.incidents.get(&problem.incident?)?;
        let response = self.cell.response(incident.subject.response.as_str())?;
        let (run, playbook, outcome) = incident.runs.last()?;
        let has_failed = matches!(outcome, Some(Outcome::Failed | Outcome::Undone));
        let text = format!(
            "{playbook} has failed, and quorate keeps retrying it. Fix the cause. See every step"
        );
        (has_failed && response.retries(playbook))
            .then(|| Instruction::with(text, Command::InspectRun(*run)))
    }

    /// The start of the members that have exited and still have their data, if there are any.
    fn start_instruction(self, now: Time) -> Option<Instruction> {
        let mut members = self.cell.last_observation()?.judgement.members.values();
        members.find(|one| one.voter && one.is_stopped_intact())?;
        let ManualRepair::Ready(start) =
            self.cell.checked_manual_run("etcd-start-members", BTreeMap::new(), now)
        else {
            return None;
        };
        Some(Instruction::start("Some stopped members still have their data. To start them", start))
    }

    fn attestation_instructions(self, now: Time) -> Vec<Instruction> {
        let members =
            self.cell.last_observation().into_iter().flat_map(|look| &look.judgement.members);
        let down = members.filter(|(_, one)| {
            one.voter && one.alive != Some(true) && one.permanence != Some(Permanence::Attested)
        });
        let (without_data, others): (Vec<_>, Vec<_>) =
            down.partition(|(_, one)| one.permanence.is_some());
        // List the members whose permanent loss is not established. If there are none, list those whose data is missing:
        // missing data proves the loss only if the host also reports whether the member runs.
        let unsettled = if others.is_empty() { without_data } else { others };
        let damaged = self.cell.damaged_members();
        let (intact, unsettled): (Vec<_>, Vec<_>) = unsettled
            .into_iter()
            .partition(|(name, one)| one.is_stopped_intact() && !damaged.contains_key(*name));
        let intact = intact.iter().map(|(name, member)| {
            let host = &member.host;
            format!("{name} still has its data. If it does not start, check its log and its disk space on {host}.")
        });
        if unsettled.is_empty() {
            return intact.map(Instruction::say).collect();
        }
        let is_off = |member: &MemberState| {
            self.cell
                .power_reading(&member.host, now)
                .is_some_and(|(_, reading)| reading.state() == Some(PowerState::Off))
        };
        let off = unsettled.iter().filter(|(_, member)| is_off(member));
        let off = off.map(|(name, _)| {
            format!("The host of {name} is off. That does not mean that its data is lost.")
        });
        let advice = [
            "Bring the members back if you can. That loses no data.",
            "Otherwise, power their machines off first: members that are only unreachable could form a second cluster.",
            "Then attest each member that is permanently lost. This gives up its data.",
        ];
        let attest = |(name, member): &(&MemberName, &MemberState)| {
            // Without `--despite-data`, an attestation is refused unless the host shows that the member and its data are
            // gone.
            let is_proven = member.alive == Some(false)
                && member.gone
                && member.data != Some(DataState::Present);
            let despite_data = !is_proven || member.host.as_str().is_empty();
            let command = Command::Attest {
                cluster: self.cell.name().clone(),
                member: (*name).clone(),
                despite_data,
            };
            Instruction::with(format!("For {name}"), command)
        };
        let said = intact.chain(off).chain(advice.map(str::to_owned)).map(Instruction::say);
        said.chain(unsettled.iter().map(attest)).collect()
    }
}
