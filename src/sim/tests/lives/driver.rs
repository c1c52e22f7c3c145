//! The simulation's event loop.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::{
    super::{SimulatedMemberState, world::SimClusterModel},
    dice::SimRng,
    faults::{ArmedFaults, Fault},
    intake::SimIntake,
    life::{FaultSimulation, SIMULATION_START, SimClusterSlot, SimEvent},
    report::{InjectedEngineBug, Report},
    script::{FAULT_FREE_PERIOD, MEMBERS, Script, ScriptEvent},
};
use quorate_domain::{
    base::time::Time,
    cell::input::Input,
    incident::reason::Reason,
    inventory::{LossBudget, Mode, sample},
    rules::Rules,
};

/// The interval between evaluations of the alerting rule.
const RULE_EVALUATION_INTERVAL: Duration = Duration::from_secs(30);
/// How often the simulated operator checks a cluster.
const OPERATOR_CHECK_INTERVAL: Duration = Duration::from_mins(2);
/// The interval between retention sweeps.
const RETENTION_SWEEP_INTERVAL: Duration = Duration::from_hours(1);

/// How long a repair attempt counts towards the attempt limit of the shipped responses.
const ATTEMPT_WINDOW: Duration = Duration::from_hours(24);

/// A write rate, in revisions per second, that the simulated clients never reach.
const WRITE_RATE_MAX: u64 = 1000;

/// Runs a simulation script. An error says which invariant was violated, when and how.
pub(crate) fn run_simulation(
    script: &Script,
    rules: &Arc<Rules>,
    sabotage: InjectedEngineBug,
) -> Result<Report, String> {
    let mut life = FaultSimulation::new(script, rules, sabotage);
    let lived = life.run(script);
    lived.and_then(|()| life.check_final_state()).map_err(|broken| {
        let at = Duration::from_millis(life.now.0.abs_diff(SIMULATION_START.0));
        format!("seed {} at {}s: {broken}", script.seed, at.as_secs())
    })?;
    life.report.waits = life.count_wait_reasons();
    Ok(life.report)
}

impl FaultSimulation {
    fn new(script: &Script, rules: &Arc<Rules>, sabotage: InjectedEngineBug) -> Self {
        let names: Vec<String> = (1..=script.clusters.len()).map(|n| format!("c{n}")).collect();
        let slots = script.clusters.iter().zip(&names).map(|(kind, name)| {
            let members = MEMBERS.map(sample::member);
            let mut cluster = sample::cluster_with_members(name, members.into());
            cluster.mode = if kind.asks { Mode::Propose } else { Mode::Auto };
            cluster.loss_budget = Some(LossBudget::Revisions(kind.budget));
            cluster.etcd.write_rate_max = Some(WRITE_RATE_MAX);
            let mut world = SimClusterModel::new(&MEMBERS);
            world.cluster = name.as_str().into();
            world.set_revision(100);
            let setup = super::process::build_cell_setup(cluster, rules, kind.look_every);
            SimClusterSlot { is_helped: kind.is_helped, ..SimClusterSlot::new(setup, world) }
        });
        let slots: Vec<SimClusterSlot> = slots.collect();
        Self {
            now: SIMULATION_START,
            dice: SimRng::new(script.seed ^ 0x5eed),
            intake: SimIntake::new(slots.iter().map(|slot| &*slot.setup.cluster)),
            slots,
            report: Report::default(),
            sabotage,
            process: 0,
            is_up: false,
            ahead: 0,
            wall: 0,
            asleep: SIMULATION_START,
            queue: BTreeMap::new(),
            count: 0,
        }
    }

    fn run(&mut self, script: &Script) -> Result<(), String> {
        for (index, planned) in script.events.iter().enumerate() {
            self.schedule_event(SIMULATION_START.after(planned.at), SimEvent::Script(index));
        }
        for slot in 0..self.slots.len() {
            self.schedule_event(
                SIMULATION_START.after(RULE_EVALUATION_INTERVAL),
                SimEvent::Rule(slot),
            );
            self.schedule_event(
                SIMULATION_START.after(OPERATOR_CHECK_INTERVAL),
                SimEvent::Person(slot),
            );
            self.schedule_event(
                SIMULATION_START.after(RETENTION_SWEEP_INTERVAL),
                SimEvent::Sweep(slot),
            );
        }
        self.start_process()?;
        self.run_until(SIMULATION_START.after(script.calm_from), script)?;
        self.clear_faults_and_start()?;
        self.run_until(SIMULATION_START.after(script.length), script)?;
        if self.count_wait_reasons().contains_key(Reason::Attempts.label()) {
            // An incident has used up its repair attempts, and must wait a day for more. Keep quorate down for that
            // day, because simulating its probes would cost as much as 30 whole simulations.
            self.check_final_state()?;
            self.kill_process(ATTEMPT_WINDOW);
            self.run_until(self.now.after(ATTEMPT_WINDOW + FAULT_FREE_PERIOD), script)?;
        }
        Ok(())
    }

    fn run_until(&mut self, end: Time, script: &Script) -> Result<(), String> {
        while let Some(next) = self.queue.first_entry().filter(|next| next.key().0 < end) {
            let ((at, _), event) = next.remove_entry();
            self.now = self.now.max(at);
            self.handle_event(event, script)?;
        }
        Ok(())
    }

    pub(super) fn schedule_event(&mut self, at: Time, event: SimEvent) {
        self.count += 1;
        self.queue.insert((at.max(self.now), self.count), event);
    }

    /// The time on quorate's clock, which may differ from the true time.
    pub(super) fn quorate_clock_time(&self) -> Time {
        Time(self.now.0 + self.ahead)
    }

    fn handle_event(&mut self, event: SimEvent, script: &Script) -> Result<(), String> {
        if self.asleep > self.now
            && matches!(
                event,
                SimEvent::Wake(..)
                    | SimEvent::Input(..)
                    | SimEvent::Landed(..)
                    | SimEvent::Handed(..)
            )
        {
            self.schedule_event(self.asleep, event);
            return Ok(());
        }
        let is_ours = |process: u64| self.is_up && process == self.process;
        match event {
            SimEvent::Wake(process, slot) if is_ours(process) => self.handle_cell_timer(slot),
            SimEvent::Input(process, slot, input) if is_ours(process) => {
                self.queue_cell_input(slot, *input)
            }
            SimEvent::Landed(process, slot) if is_ours(process) => self.handle_commit_result(slot),
            SimEvent::Look(process, slot, waiting) if is_ours(process) => {
                self.complete_probe(slot, *waiting)
            }
            SimEvent::Effect(process, slot, waiting) => {
                self.execute_call(slot, *waiting, is_ours(process))
            }
            SimEvent::Handed(process, slot) if is_ours(process) => self.pass_alerts_to_cell(slot),
            SimEvent::Start(process) if process == self.process && !self.is_up => {
                self.start_process()
            }
            SimEvent::Rule(slot) => {
                self.schedule_event(self.now.after(RULE_EVALUATION_INTERVAL), SimEvent::Rule(slot));
                self.evaluate_alerting_rule(slot);
                Ok(())
            }
            SimEvent::Again(slot) => {
                self.deliver_again(slot);
                Ok(())
            }
            SimEvent::Delayed(slot, incoming, taken) => {
                self.deliver_late(slot, incoming, taken);
                Ok(())
            }
            SimEvent::Subsides(slot, storm, since) => {
                self.resolve_alert_storm(slot, storm, since);
                Ok(())
            }
            SimEvent::Sweep(slot) => {
                self.schedule_event(
                    self.now.after(RETENTION_SWEEP_INTERVAL),
                    SimEvent::Sweep(slot),
                );
                // Run the retention sweep with a cutoff time of zero. It then expires nothing, so a restart replays the
                // whole journal.
                if self.is_up {
                    self.queue_cell_input(slot, Input::Sweep(Time::default()))
                } else {
                    Ok(())
                }
            }
            SimEvent::Person(slot) => {
                self.schedule_event(
                    self.now.after(OPERATOR_CHECK_INTERVAL),
                    SimEvent::Person(slot),
                );
                self.run_operator_check(slot)
            }
            SimEvent::Script(index) => self.apply_scripted_event(script, index),
            _ => Ok(()), // The event belongs to a process that has ended.
        }
    }

    fn apply_scripted_event(&mut self, script: &Script, index: usize) -> Result<(), String> {
        let planned = script.events[index];
        let at = planned.cluster;
        if let Some(fault) = self.immediate_fault(planned.what) {
            self.count_fault(at, fault);
        }
        let (slot, now) = (&mut self.slots[at], self.now);
        match planned.what {
            ScriptEvent::Member(member, state) => {
                if state == SimulatedMemberState::Gone {
                    slot.laws.permit_data_loss();
                }
                slot.world.set_member_state(MEMBERS[member], state);
            }
            ScriptEvent::MajorityGone => {
                slot.laws.permit_data_loss();
                self.report.losses += 1;
                slot.world.set_member_state(MEMBERS[1], SimulatedMemberState::Gone);
                slot.world.set_member_state(MEMBERS[2], SimulatedMemberState::Gone);
            }
            ScriptEvent::Partition(is) => slot.world.partitioned = is,
            ScriptEvent::Blind(is) => slot.world.blind = is,
            ScriptEvent::Write(count) => drop(slot.world.write_as_client(count)),
            ScriptEvent::Commit(hurt, spared) => slot.hurts.arm(hurt, spared),
            ScriptEvent::Wrong(asked, wrong, spared) => {
                slot.wrongs.entry(asked).or_default().arm(wrong, spared);
            }
            ScriptEvent::KillAtCommit { is_durable, down, spared } => {
                slot.kills.arm((is_durable, down), spared);
            }
            ScriptEvent::Kill(down) => self.kill_process(down),
            ScriptEvent::Suspended(span) => self.asleep = now.after(span),
            ScriptEvent::WallClock(ahead) => self.wall = ahead,
            ScriptEvent::Person => return self.send_random_command(at),
            ScriptEvent::Trouble(span) => slot.troubled = slot.troubled.max(Some(now.after(span))),
            ScriptEvent::FalseAlarm(span) => self.intake.senders[at].false_until = now.after(span),
            ScriptEvent::Delayed(span) => self.intake.senders[at].delay = Some(span),
            ScriptEvent::Deaf(is) => self.intake.set_deliveries_blocked(at, is),
            ScriptEvent::Storm(storm) => self.deliver_alert_storm(at, storm),
            ScriptEvent::Again(later) => self.schedule_event(now.after(later), SimEvent::Again(at)),
        }
        self.update_leader_since(at);
        Ok(())
    }

    /// The fault that a scripted event causes immediately. Other faults wait for a commit, request or delivery.
    fn immediate_fault(&self, what: ScriptEvent) -> Option<Fault> {
        match what {
            ScriptEvent::Member(_, state) if state != SimulatedMemberState::Up => {
                Some(Fault::Member)
            }
            ScriptEvent::MajorityGone => Some(Fault::Majority),
            ScriptEvent::Partition(true) => Some(Fault::Partition),
            ScriptEvent::Blind(true) => Some(Fault::Blind),
            ScriptEvent::Kill(_) if self.is_up => Some(Fault::Kill),
            ScriptEvent::Suspended(_) if self.is_up => Some(Fault::Suspension),
            _ => None,
        }
    }

    /// Updates since when the cluster has had a leader. Call this after every change to its machines.
    pub(super) fn update_leader_since(&mut self, slot: usize) {
        let slot = &mut self.slots[slot];
        if slot.world.cluster_with_leader().is_none() {
            slot.led_since = None;
        } else if slot.led_since.is_none() {
            slot.led_since = Some(self.now);
        }
        let world = &slot.world;
        let is_whole = world.cluster_with_leader().is_some_and(|cluster| {
            MEMBERS.iter().all(|name| world.is_member_serving(&(*name).into(), cluster))
        });
        slot.laws.record_health(is_whole, self.now);
    }

    /// Clears all pending faults, and starts quorate if it is down.
    fn clear_faults_and_start(&mut self) -> Result<(), String> {
        self.wall = 0;
        for at in 0..self.slots.len() {
            let slot = &mut self.slots[at];
            (slot.hurts, slot.kills) = (ArmedFaults::default(), ArmedFaults::default());
            slot.wrongs.clear();
            self.intake.senders[at].delay = None;
            self.end_fault_period(at);
        }
        if self.is_up { Ok(()) } else { self.start_process() }
    }
}
