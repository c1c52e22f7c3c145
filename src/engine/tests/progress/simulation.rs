//! A seeded simulation of two days, each with a fault, an action that fails for a while and an operator who is late.
//!
//! It judges by the simulated cluster. While that is broken, a repair works, one is due at a stated time, or the operator
//! has a command. An operator who only follows those commands gets a healthy cluster with nothing left behind.

use std::ops::Range;

use super::{attest_off, break_action, cell, cluster, config, is_nothing_left};
use crate::harness::{EngineHarness, HarnessConfig, sample_attribution, shipped_rules};
use quorate_domain::{
    cell::{
        commands::types::ManualRunRequest,
        problems::{Command, ManualStart, Problem},
    },
    inventory::{Mode, Triggers},
    rules::{action::ErrorKind, scenario::state::SimulatedChange},
};
use quorate_engine::commands::OperatorCommand;
use quorate_explain::next::{Handling, NextStep, next_step};
use quorate_sim::{
    QuotaFullCause, SimulatedControllerState, SimulatedMachineState, SimulatedMemberState,
    SimulatedNodeState,
};

const WORKERS: [&str; 5] = ["n4", "n5", "n6", "n7", "n8"];
const MEMBERS: [&str; 3] = ["m1", "m2", "m3"];
const FAULT_KINDS: u64 = 8;
/// The minutes that probes may take to see a fault.
const DETECTION_MINUTES: u64 = 2;
/// The minutes within which everything must be over once the operator is there. The longest backoff is 66.
const RECOVERY_MINUTES_MAX: u64 = 120;

struct Simulation {
    bed: EngineHarness,
    /// The state of the random number generator.
    random: u64,
}

impl Simulation {
    fn below(&mut self, bound: u64) -> u64 {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % bound
    }

    /// Causes a fault, and returns an action that its repair needs. No alert arrives.
    fn cause_fault(&mut self, kind: u64) -> &'static str {
        let node = WORKERS[usize::try_from(self.below(5)).unwrap()];
        let target = &self.bed.target;
        let kill = |member| target.set_member_state(member, SimulatedMemberState::Stopped);
        match kind {
            0 => ["m2", "m3"].into_iter().for_each(kill),
            1 => kill("m3"),
            2 => {
                target.set_wal_damaged("m2", true);
                kill("m2");
                return "etcd.snapshot";
            }
            3 => {
                target.change(&SimulatedChange::Full(QuotaFullCause::History));
                return "etcd.compact";
            }
            4 => {
                target.set_node(node, SimulatedNodeState::NotReady);
                return "host.service.restart";
            }
            _ => {
                let controller = if kind == 5 {
                    SimulatedControllerState::Unreachable
                } else {
                    SimulatedControllerState::Up
                };
                let machine = if kind == 6 {
                    SimulatedMachineState::Broken
                } else {
                    SimulatedMachineState::Hung
                };
                target.set_controller_state(node, controller);
                target.set_machine_state(node, machine);
                return "kubernetes.cordon";
            }
        }
        "host.service.start"
    }

    fn has_stuck_pods(&self) -> bool {
        WORKERS
            .iter()
            .any(|node| self.bed.target.pods_stuck_on(node).is_some_and(|pods| !pods.is_empty()))
    }

    fn is_healthy(&self) -> bool {
        let target = &self.bed.target;
        MEMBERS.iter().all(|member| target.is_member_running(member))
            && target.voters().len() == MEMBERS.len()
            && target.write_as_client(1)
            && WORKERS.iter().all(|node| target.is_node_ready(node))
    }

    fn steps(&self) -> Vec<(Problem, NextStep)> {
        let (cell, now) = (cell(&self.bed), self.bed.now());
        cell.problems(now)
            .into_iter()
            .map(|one| (one.clone(), next_step(&cell, &one, now)))
            .collect()
    }

    fn check_ownership(&self) -> Result<(), String> {
        let is_owned = |(_, step): &(Problem, NextStep)| match step.handling {
            Handling::Repairing(_) => true,
            Handling::Due(at) => at.is_none_or(|at| at.since(self.bed.now()).as_secs() < 70 * 60),
            Handling::Operator => step.instructions.iter().any(|one| one.command.is_some()),
            Handling::Held(_) => false,
        };
        let steps = self.steps();
        (self.is_healthy() || steps.iter().any(is_owned))
            .then_some(())
            .ok_or(format!("nobody owns the fault: {steps:#?}"))
    }

    /// Does what the next steps say. The machine of a dead node is repaired only once no pod is stuck.
    async fn follow_advice(&self) {
        let (bed, said) = (&self.bed, sample_attribution);
        for (problem, step) in
            self.steps().into_iter().filter(|(_, step)| step.handling == Handling::Operator)
        {
            let repair_machine = || {
                if let Some(node) = problem.node().filter(|_| !self.has_stuck_pods()) {
                    bed.target.set_machine_state(node.as_str(), SimulatedMachineState::Up);
                }
            };
            for command in step.instructions.into_iter().filter_map(|one| one.command) {
                // A refusal is fine: the next round's advice takes it into account.
                if let Command::AttestOff(_, node) = command {
                    bed.target.set_machine_state(node.as_str(), SimulatedMachineState::Off);
                    drop(attest_off(bed, node.as_str()).await);
                } else if let Command::Run(ManualStart { cluster, playbook, params, overrides }) =
                    command
                {
                    let request = ManualRunRequest {
                        cluster,
                        playbook: playbook.to_string(),
                        params,
                        attribution: said(),
                        overrides,
                    };
                    // The API probes before it starts a run.
                    bed.command(OperatorCommand::Probe("c1".into())).await.unwrap();
                    drop(bed.command(OperatorCommand::Run(Box::new(request))).await);
                } else if let Command::ReviewRun(id) = command {
                    let run = cell(bed).state.runs[&id].clone();
                    if run.is_awaiting_approval() {
                        drop(bed.approve(&run, None).await);
                    } else {
                        repair_machine();
                    }
                } else if let Command::Shell(lines) = command {
                    repair_machine();
                    self.uncordon_after_manual_run(&problem, &lines);
                }
            }
        }
    }

    /// Repairs a kubelet and lifts the cordon, as advised. Where incidents start the repairs, quorate must do both.
    fn uncordon_after_manual_run(&self, problem: &Problem, commands: &[String]) {
        let is_advised = commands.iter().any(|line| line.starts_with("kubectl uncordon"));
        let is_manual = !cell(&self.bed).inventory().has_probe_trigger();
        if let Some(node) = problem.node().filter(|_| is_advised && is_manual)
            && !self.has_stuck_pods()
        {
            self.bed.target.set_node(node.as_str(), SimulatedNodeState::Ready);
            self.bed.target.uncordon(node.as_str());
        }
    }

    /// Plays one fault, with an operator who is up to `absence_max` minutes late.
    async fn play_day(mut self, kind: u64, absence_max: u64) -> Result<Self, String> {
        let action = self.cause_fault(kind);
        break_action(&self.bed, action, ErrorKind::Tool);
        let absence = absence_max / 2 + self.below(absence_max / 2);
        let (fixed_at, restart_at) = (self.below(absence + 10), self.below(absence + 10));
        for minute in 0..absence + RECOVERY_MINUTES_MAX {
            if minute == fixed_at {
                self.bed.target.clear_action_faults(action);
            }
            if minute == restart_at {
                self.bed = self.bed.crash_and_restart().await;
            }
            self.bed.advance_secs(60).await;
            if minute >= DETECTION_MINUTES
                && !(restart_at..restart_at + DETECTION_MINUTES).contains(&minute)
            {
                self.check_ownership()?;
            }
            if minute >= absence {
                self.follow_advice().await;
            }
            if minute >= fixed_at
                && self.is_healthy()
                && is_nothing_left(&self.bed)
                && self.steps().is_empty()
            {
                assert_eq!(self.bed.target.violations(), [""; 0]);
                self.bed = self.bed.crash_with_downtime(20 * 3600).await;
                self.bed.advance_secs(30).await;
                return Ok(self);
            }
        }
        self.bed.print_history().await;
        let left = self.bed.target.node_restrictions();
        Err(format!("fault {kind} is not over. Left: {left:?}. Advice: {:#?}", self.steps()))
    }
}

/// The seed's digits choose the first fault, the mode, and whether alerts are the only trigger.
async fn simulate(
    seed: u64,
    absence_max: u64,
    rules: Option<Vec<(String, String)>>,
) -> Result<(), String> {
    let mode = [Mode::Auto, Mode::Propose][usize::from(seed / FAULT_KINDS % 2 == 1)];
    let triggers = if seed / FAULT_KINDS % 4 == 2 { Triggers::Alerts } else { Triggers::Both };
    let bed =
        EngineHarness::start_probed(cluster(8), HarnessConfig { triggers, rules, ..config(mode) })
            .await;
    let mut simulation = Simulation { bed, random: seed };
    for kind in [seed % FAULT_KINDS, simulation.below(FAULT_KINDS)] {
        simulation = simulation
            .play_day(kind, absence_max)
            .await
            .map_err(|why| format!("seed {seed}: {why}"))?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn faults_end_with_a_late_operator() {
    for seed in [0, 13] {
        Box::pin(simulate(seed, 20, None)).await.unwrap_or_else(|why| panic!("{why}"));
    }
}

async fn simulate_all(seeds: Range<u64>) {
    for seed in seeds {
        Box::pin(simulate(seed, 200, None)).await.unwrap_or_else(|why| panic!("{why}"));
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn faults_end_in_auto_mode() {
    simulate_all(0..8).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn faults_end_in_propose_mode() {
    simulate_all(8..16).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn etcd_faults_end_without_incidents() {
    simulate_all(16..20).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn node_faults_end_without_incidents() {
    simulate_all(20..24).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn faults_end_in_propose_mode_with_other_delays() {
    simulate_all(24..32).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn faults_end_for_fresh_seeds() {
    let fresh = 1_000_000 + crate::test_seed::seed();
    simulate_all(fresh..fresh + 2).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn simulation_notices_a_node_that_stays_cordoned() {
    let mut rules = shipped_rules();
    for (_, text) in &mut rules {
        *text = text.replace("return_to_service: 5m", "return_to_service: never");
    }
    let why = Box::pin(simulate(5, 30, Some(rules))).await.unwrap_err();
    assert!(why.contains("is cordoned"), "{why}");
}
