//! A seeded simulation of node failures, unattended drains, full disks, operator commands, crashes and a quorum loss.
//!
//! The properties are checked after every event and every second. At the end, the operator lifts every blocker, and all
//! runs must finish and leave nothing behind.

use super::{
    OWN_RULES, cell, cluster, config_with_budget, fail_nodes,
    properties::{DISRUPTED_NODES_MAX, HOURLY_NODES_MAX, PropertyChecker, response_of},
    rules, send_disk_alert, send_worn_alert, slow,
};
use crate::{
    harness::{EngineHarness, let_cells_process_alerts, sample_attribution},
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{SimulatedMemberState, SimulatedNodeState};

/// The number of nodes. The first three are the control plane.
const NODES: usize = 14;
/// The most rounds of ten seconds that the operator needs to get everything finished.
const SETTLE_ROUNDS_MAX: usize = 360;

struct Simulation {
    bed: EngineHarness,
    checker: PropertyChecker,
    /// The state of the random number generator.
    random: u64,
}

impl Simulation {
    /// Starts with two kubelet restarts that share the pause, and with more nodes to drain than the budget allows.
    async fn start(seed: u64) -> Self {
        let target = cluster(NODES)
            .zone("a", ["n4", "n5", "n6", "n7", "n8", "n9"])
            .zone("b", ["n10", "n11", "n12", "n13", "n14"])
            .fault(slow("kubernetes.drain", 20))
            .fault(slow("host.run", 15));
        let setup = config_with_budget(DISRUPTED_NODES_MAX, HOURLY_NODES_MAX);
        let bed = EngineHarness::start_probed(target, setup).await;
        fail_nodes(&bed, [4, 10]).await;
        for node in ["n5", "n6", "n7"] {
            send_worn_alert(&bed, node, true).await;
        }
        let mut simulation = Self { bed, checker: PropertyChecker::default(), random: seed };
        for _ in 0..120 {
            simulation.advance(1).await;
            if simulation.bed.target.shared_pause_holders().len() > 1 {
                return simulation;
            }
        }
        panic!("no two runs shared the pause");
    }

    fn random_below(&mut self, limit: usize) -> usize {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.random >> 33).unwrap() % limit
    }

    /// Checks the properties now, and after each of the next `seconds` seconds.
    async fn advance(&mut self, seconds: usize) {
        let_cells_process_alerts().await;
        self.checker.check(&self.bed);
        for _ in 0..seconds {
            self.bed.advance_secs(1).await;
            self.checker.check(&self.bed);
        }
    }

    /// Sends a command that may be refused, and returns whether it was accepted.
    async fn try_command(&self, command: OperatorCommand) -> bool {
        self.bed.command(command).await.is_ok()
    }

    /// Applies one random event other than a crash.
    async fn apply_random_event(&mut self) {
        let (kind, nth) = (self.random_below(20), 4 + self.random_below(NODES - 3));
        let (node, said) = (format!("n{nth}"), sample_attribution());
        println!("{}: event {kind}, {node}", self.bed.now());
        match kind {
            0..=2 => fail_nodes(&self.bed, [nth]).await,
            3 => fail_nodes(&self.bed, [1 + nth % 3]).await,
            4..=6 => send_worn_alert(&self.bed, &node, true).await,
            7 => send_disk_alert(&self.bed, &node, true).await,
            8 | 9 => {
                drop(
                    start_manual_run_with(&self.bed, "node-drain", &[("node", node.as_str())], &[])
                        .await,
                );
            }
            10..=12 => self.answer_one_request(nth, kind != 12).await,
            13 | 14 => self.uncordon_drained_nodes().await,
            15 => self.reset_breaker().await,
            16 => self.bed.reload_rules(&rules(OWN_RULES, 2)).await,
            17 => {
                self.try_command(OperatorCommand::Pause {
                    cluster: "c1".into(),
                    attribution: said,
                    duration: None,
                })
                .await;
                self.advance(25).await;
                self.try_command(OperatorCommand::Unpause("c1".into(), sample_attribution())).await;
            }
            _ => {}
        }
    }

    /// Approves or denies one of the open requests. A quorum repair is always approved.
    async fn answer_one_request(&self, nth: usize, approves: bool) {
        let cell = cell(&self.bed);
        let asking: Vec<_> =
            cell.state.open_runs().filter(|run| run.is_awaiting_approval()).collect();
        let Some(&run) = asking.get(nth % asking.len().max(1)) else { return };
        if approves || response_of(&cell, run) == Some("etcd-quorum-lost") {
            drop(self.bed.approve(run, None).await);
        } else {
            self.try_command(OperatorCommand::Deny(run.id, sample_attribution())).await;
        }
    }

    /// Returns drained nodes to service. A cordon that a rollback has left is quorate's to remove.
    async fn uncordon_drained_nodes(&self) {
        let cell = cell(&self.bed);
        for (node, run) in self.bed.target.cordons_by_runs() {
            let run = cell.state.runs.get(&run).unwrap();
            if run.finished.is_some() && run.unwind.as_ref().is_none_or(|unwind| !unwind.undo) {
                send_worn_alert(&self.bed, node.as_str(), false).await;
                self.bed.target.uncordon(node.as_str());
            }
        }
    }

    async fn reset_breaker(&mut self) {
        if self.try_command(OperatorCommand::ResetBreaker("c1".into(), sample_attribution())).await
        {
            self.checker.record_breaker_reset();
        }
    }

    /// Repairs the nodes that `max_unhealthy_nodes` leaves to an operator. One that was drained earlier counts against
    /// the budget until it is ready.
    fn repair_nodes_left_to_operators(&self) {
        let cell = cell(&self.bed);
        let calling =
            cell.state.open_incidents().filter(|one| one.open_ask_or_escalation.is_some());
        let unready = calling.filter(|one| one.subject.response.as_str() == "node-not-ready");
        for node in unready.filter_map(|one| one.subject.node()) {
            self.bed.target.set_node(node, SimulatedNodeState::Ready);
        }
    }

    fn is_settled(&self) -> bool {
        let (cell, target) = (cell(&self.bed), &self.bed.target);
        cell.state.open_runs().next().is_none()
            && cell.queue().is_empty()
            && !target.voters().is_empty()
            && target.node_restrictions().is_empty()
            && target.shared_pause_holders().is_empty()
    }

    /// Does what quorate asks until no run is open or queued, and no cordon or pause is left.
    async fn settle(&mut self) {
        for nth in 4..=NODES {
            send_disk_alert(&self.bed, &format!("n{nth}"), false).await;
        }
        for round in 0..SETTLE_ROUNDS_MAX {
            let before = cell(&self.bed);
            if round == SETTLE_ROUNDS_MAX / 2 {
                self.repair_nodes_left_to_operators();
            }
            for run in before.state.open_runs() {
                if run.is_awaiting_approval() {
                    drop(self.bed.approve(run, None).await);
                } else if run.parked.is_some() {
                    self.try_command(OperatorCommand::Resume(run.id, sample_attribution())).await;
                }
                self.advance(0).await;
            }
            self.uncordon_drained_nodes().await;
            self.advance(10).await;
            if self.is_settled() {
                return;
            }
        }
        self.bed.print_history().await;
        let target = &self.bed.target;
        panic!(
            "not settled: queue {:?}, restrictions {:?}, pause {:?}",
            cell(&self.bed).queue(),
            target.node_restrictions(),
            target.shared_pause_holders()
        );
    }
}

/// Runs one simulation. A third of the way through, etcd loses quorum: for good if the seed is even.
async fn simulate(seed: u64, events: usize) {
    println!("seed {seed}");
    let mut simulation = Simulation::start(seed).await;
    let loses_data = seed.is_multiple_of(2);
    for event in 0..events {
        if event == events / 3 && loses_data {
            simulation.bed.lose_majority().await;
        } else if event == events / 3 {
            simulation.bed.stop_majority_and_alert().await;
        } else if event == 1 || simulation.random_below(15) == 0 {
            println!("{}: crash", simulation.bed.now());
            simulation.bed = simulation.bed.crash_with_downtime(5).await;
        } else {
            simulation.apply_random_event().await;
        }
        let seconds = 1 + simulation.random_below(25);
        simulation.advance(seconds).await;
    }
    for member in ["m2", "m3"] {
        if !loses_data && !simulation.bed.target.is_member_running(member) {
            simulation.bed.target.set_member_state(member, SimulatedMemberState::Up);
        }
    }
    simulation.settle().await;
    simulation.bed.stop().await;
}

#[tokio::test(start_paused = true)]
async fn properties_hold_across_member_restart() {
    Box::pin(simulate(1, 36)).await;
}

#[tokio::test(start_paused = true)]
async fn properties_hold_across_rebuild() {
    Box::pin(simulate(2, 36)).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn properties_hold_for_many_seeds() {
    let fresh = 1_000_000 + crate::test_seed::seed();
    for seed in (3..=30).chain(fresh..fresh + 4) {
        Box::pin(simulate(seed, 150)).await;
    }
}
