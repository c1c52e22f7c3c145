//! A simulated operator, who gives random commands for the duration of a `ScriptEvent::Trouble`, and otherwise does
//! what quorate asks.

use super::{
    super::{SimulatedMemberState, world::SimMemberData},
    life::{FaultSimulation, OperatorResumeCount, SimClusterSlot},
    script::MEMBERS,
};
use quorate_domain::{
    base::{
        attribution::Attribution,
        id::{EtcdId, MemberName},
    },
    cell::{
        CellConfig,
        commands::types::{AttestationOptions, ManualRunRequest, OperatorCommand},
        input::Input,
    },
    etcd::verdict::MemberState,
    incident::reason::Reason,
    inventory::{Cluster, Mode},
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// How long the operator's attestations last.
const ATTESTATION_DURATION: Duration = Duration::from_hours(4);
/// How often the operator resumes a parked run before abandoning it.
const RESUMES_MAX: u32 = 2;

fn operator_attribution() -> Attribution {
    Attribution { by: "ann".into(), reason: "looked at it".into() }
}

impl FaultSimulation {
    /// Runs the operator's periodic check of a cluster.
    pub(super) fn run_operator_check(&mut self, at: usize) -> Result<(), String> {
        self.slots[at].check_newest_data_exists()?;
        let now = self.now;
        if self.slots[at].troubled.take_if(|until| *until <= now).is_some() {
            self.end_fault_period(at);
        }
        if self.slots[at].troubled.is_some() {
            return self.send_random_command(at);
        }
        self.switch_to_propose_if_blocked(at)?;
        let orders = self.diligent_operator_commands(at);
        self.send_commands(at, orders)
    }

    /// Gives a random operator command.
    pub(super) fn send_random_command(&mut self, at: usize) -> Result<(), String> {
        let orders = self.random_commands(at);
        self.send_commands(at, orders)
    }

    /// Ends the period that a `ScriptEvent::Trouble` began: heals the cluster's network, and makes the operator stop
    /// giving random commands.
    pub(super) fn end_fault_period(&mut self, at: usize) {
        let slot = &mut self.slots[at];
        (slot.world.blind, slot.world.partitioned) = (false, false);
        slot.world.machines.values_mut().for_each(|machine| machine.reachable = true);
        slot.world.catch_up_members();
        (slot.troubled, slot.patience) = (None, OperatorResumeCount::default());
        self.intake.set_deliveries_blocked(at, false);
        self.update_leader_since(at);
    }

    fn send_commands(&mut self, at: usize, orders: Vec<OperatorCommand>) -> Result<(), String> {
        for order in orders {
            if let OperatorCommand::Attest { .. } = order {
                self.slots[at].laws.permit_data_loss();
            }
            if self.is_up {
                self.queue_cell_input(at, Input::OperatorCommand(0, order))?;
            }
        }
        Ok(())
    }

    /// Switches from `auto` to `propose` mode if the loss budget or daily limit blocks a repair, as quorate advises.
    fn switch_to_propose_if_blocked(&mut self, at: usize) -> Result<(), String> {
        let slot = &mut self.slots[at];
        let Some(cell) = slot.cell.as_ref().filter(|_| slot.setup.cluster.mode == Mode::Auto)
        else {
            return Ok(());
        };
        let limits = [Reason::LossBudget.label(), Reason::DailyLimit.label()];
        let asked = cell.state.open_incidents().filter_map(|one| one.decision.as_ref());
        let reasons: Vec<&str> = asked.filter_map(|one| one.reason.as_deref()).collect();
        if !reasons.iter().any(|reason| limits.contains(reason)) {
            return Ok(());
        }
        let cluster = Cluster { mode: Mode::Propose, ..(*slot.setup.cluster).clone() };
        let setup = Arc::new(CellConfig { cluster: Arc::new(cluster), ..(*slot.setup).clone() });
        slot.setup = setup.clone();
        self.queue_cell_input(at, Input::Reload(setup))
    }

    fn random_commands(&mut self, at: usize) -> Vec<OperatorCommand> {
        let member = *self.dice.pick(&MEMBERS);
        let (kind, yes) = (self.dice.below(12), self.dice.below(3) > 0);
        let Some(cell) = &self.slots[at].cell else { return Vec::new() };
        let cluster = cell.name().clone();
        let losses = cell
            .state
            .losses
            .keys()
            .map(|loss| OperatorCommand::Ack(*loss, operator_attribution()));
        match (kind, cell.state.most_important_open_run()) {
            (0..=3, Some(run)) if run.parked.is_some() && yes => {
                vec![OperatorCommand::Resume(run.id, operator_attribution())]
            }
            (0..=3, Some(run)) if run.parked.is_some() => {
                vec![OperatorCommand::Abandon(run.id, operator_attribution())]
            }
            (0..=3, Some(run)) if yes => {
                vec![OperatorCommand::Approve {
                    run: run.id,
                    attribution: operator_attribution(),
                    digest: None,
                    max_loss: None,
                }]
            }
            (0..=3, Some(run)) => vec![OperatorCommand::Deny(run.id, operator_attribution())],
            (4, _) => losses.collect(),
            (5, _) => {
                let despite_data = yes;
                let terms = AttestationOptions {
                    despite_data,
                    ..AttestationOptions::valid_for(Duration::from_mins(20))
                };
                vec![OperatorCommand::Attest {
                    cluster,
                    member: member.into(),
                    attribution: operator_attribution(),
                    terms,
                }]
            }
            (6, _) => {
                let lasts = yes.then_some(Duration::from_mins(10));
                vec![OperatorCommand::Pause {
                    cluster,
                    attribution: operator_attribution(),
                    duration: lasts,
                }]
            }
            (7 | 8, _) => vec![OperatorCommand::Unpause(cluster, operator_attribution())],
            _ => Vec::new(),
        }
    }

    fn diligent_operator_commands(&mut self, at: usize) -> Vec<OperatorCommand> {
        let slot = &mut self.slots[at];
        let Some(cell) = slot.cell.clone() else { return Vec::new() };
        let cluster = || cell.name().clone();
        let mut orders: Vec<OperatorCommand> = cell
            .state
            .paused
            .iter()
            .map(|_| OperatorCommand::Unpause(cluster(), operator_attribution()))
            .collect();
        for run in cell.state.open_runs() {
            if run.is_awaiting_approval() {
                let (run, said) = (run.id, operator_attribution());
                orders.push(OperatorCommand::Approve {
                    run,
                    attribution: said,
                    digest: None,
                    max_loss: None,
                });
            } else if run.parked.is_some() {
                slot.patience.resumed += 1;
                orders.push(if slot.patience.resumed > RESUMES_MAX {
                    OperatorCommand::Abandon(run.id, operator_attribution())
                } else {
                    OperatorCommand::Resume(run.id, operator_attribution())
                });
            }
        }
        if cell.state.most_important_open_run().is_some() {
            return orders;
        }
        orders.extend(
            cell.state
                .losses
                .keys()
                .map(|loss| OperatorCommand::Ack(*loss, operator_attribution())),
        );
        let asked = cell.state.open_incidents().filter_map(|one| one.decision.as_ref());
        let reasons: Vec<&str> = asked.filter_map(|one| one.reason.as_deref()).collect();
        let takes_over = slot.is_helped
            && slot.led_since.is_none()
            && !slot.has_all_data()
            && reasons.contains(&Reason::Attempts.label());
        if (takes_over || reasons.contains(&Reason::Permanence.label()))
            && let Some(look) = cell.last_observation()
        {
            let dead = |(_, member): &(&MemberName, &MemberState)| member.alive != Some(true);
            let dead = look.judgement.members.iter().filter(dead);
            let members: Vec<MemberName> = dead.map(|(name, _)| name.clone()).collect();
            let terms = AttestationOptions {
                despite_data: true,
                ..AttestationOptions::valid_for(ATTESTATION_DURATION)
            };
            let attest = |member: MemberName| {
                let cluster = cluster();
                OperatorCommand::Attest {
                    cluster,
                    member,
                    attribution: operator_attribution(),
                    terms,
                }
            };
            orders.extend(members.into_iter().map(attest));
        }
        if takes_over {
            orders.push(slot.prepare_manual_rebuild());
        }
        slot.repair_manually(reasons.is_empty());
        self.update_leader_since(at);
        orders
    }
}

impl SimClusterSlot {
    /// Fixes what quorate does not: starts stopped members, and restores members' data if the cluster has a leader.
    fn repair_manually(&mut self, is_unasked: bool) {
        let Some(leading) = self.world.cluster_with_leader() else {
            // Without a leader, start the stopped members if no incident is waiting (`is_unasked`) or no data is
            // missing. If an incident is waiting and data is missing, leave the members alone.
            if is_unasked || self.has_all_data() {
                self.start_stopped_members();
            }
            return;
        };
        let Some((leader, _)) = self.world.leader(leading) else { return };
        let data = self.world.machines[&leader].data.clone();
        let members: Vec<(EtcdId, MemberName)> = self.world.memberships[&leading]
            .iter()
            .map(|(id, entry)| (*id, entry.name.clone()))
            .collect();
        for (id, name) in members {
            let mark = u64::from(self.world.next_unique_number());
            let Some(machine) = self.world.machines.get_mut(&name) else { continue };
            let is_there = machine.data.as_ref().is_some_and(|data| data.cluster_id == leading);
            if machine.process.is_some() && is_there {
                continue;
            }
            machine.directory = true;
            (machine.masked, machine.args) = (false, None);
            if !is_there {
                machine.data = data.clone().map(|data| SimMemberData { id, mark, ..data });
            }
            self.world.set_member_state(name.as_str(), SimulatedMemberState::Up);
        }
    }

    /// Stops members that run without data, which would block any run, and returns the command for a manual rebuild.
    fn prepare_manual_rebuild(&mut self) -> OperatorCommand {
        let blank = self.world.machines.values_mut().filter(|machine| machine.data.is_none());
        blank.for_each(|machine| machine.process = None);
        OperatorCommand::Run(Box::new(ManualRunRequest {
            cluster: self.world.cluster.clone(),
            playbook: "etcd-rebuild-hosts".into(),
            params: BTreeMap::new(),
            attribution: operator_attribution(),
            overrides: vec![Reason::Attempts, Reason::Backoff, Reason::Cooldown],
        }))
    }

    fn has_all_data(&self) -> bool {
        self.world.machines.values().all(|machine| machine.data.is_some())
    }

    fn start_stopped_members(&mut self) {
        for member in MEMBERS {
            let machine = &self.world.machines[member];
            if machine.process.is_none() && machine.data.is_some() && !machine.masked {
                self.world.set_member_state(member, SimulatedMemberState::Up);
            }
        }
    }
}
