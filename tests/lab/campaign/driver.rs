//! Carries out a plan, waits for the recovery and collects the history.

use std::{
    collections::BTreeMap,
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;

use super::{
    checker::{History, RecordedLoss, ServingMember},
    clients::{Clients, KEY_PREFIX},
    deployment::Deployment,
    faults::FaultInjector,
    log_event, now_millis,
    operator::Operator,
    plan::{Action, MemberChange, Plan, Step, Trigger},
};
use crate::{
    harness::{GENEROUS_TIMEOUT, LabEtcd, eventually, eventually_some},
    steps::CLUSTER,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The time between the operator's rounds.
const OPERATOR_INTERVAL: Duration = Duration::from_secs(2);

/// For this long after the start, steps wait for their triggers. Later steps wait only for their delays.
const TRIGGER_WINDOW: Duration = Duration::from_mins(1);

/// How long the recovery may take once the faults are lifted. It exceeds the delay of a `down` page.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(8);

/// How long the final state must last, so that a passing one is not mistaken for it.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// A member counts as serving for this many milliseconds after its last write.
const SERVING_MILLIS: i64 = 5000;

/// How often a member is tried when its final state is read.
const READ_ATTEMPTS: u32 = 3;

/// The read-only playbook, which is not a repair.
const DIAGNOSIS_PLAYBOOK: &str = "etcd-leaderless";

const REBUILD_PLAYBOOK: &str = "etcd-rebuild-hosts";

#[derive(Debug)]
pub(super) struct Driver<'a> {
    etcd: &'a LabEtcd,
    server: &'a mut Deployment,
    clients: &'a Clients,
    faults: FaultInjector<'a>,
    /// The number of members that should serve.
    size: u8,
    operator: Operator,
    next_operator_round: Instant,
    /// The runs, as quorate last listed them.
    runs: Vec<Value>,
    has_parked: bool,
    are_faults_lifted: bool,
}

impl<'a> Driver<'a> {
    pub(super) fn new(
        etcd: &'a LabEtcd,
        server: &'a mut Deployment,
        clients: &'a Clients,
        faults: FaultInjector<'a>,
    ) -> Self {
        Self {
            etcd,
            server,
            clients,
            size: 0,
            faults,
            operator: Operator::default(),
            next_operator_round: Instant::now(),
            runs: Vec::new(),
            has_parked: false,
            are_faults_lifted: false,
        }
    }

    /// Returns the history, and the name of the outcome.
    pub(super) fn run(mut self, plan: &Plan) -> (History, &'static str) {
        self.change_members(plan);
        let missed = self.perform_steps(plan);
        self.hold_and_lift_faults(plan.hold);
        let should_repeat = |it: &Self| !missed.is_empty() && it.is_rebuild_past_return();
        let is_interrupted = self.await_recovery(self.size, should_repeat);
        if is_interrupted {
            self.repeat_faults(&missed);
            self.hold_and_lift_faults(plan.hold);
            self.await_recovery(self.size, |_| false);
        }
        let history = self.read_history(plan.final_size());
        let outcome = self.outcome(&history);
        (history, outcome)
    }

    /// Makes the plan's changes of the members. Before and after each, every member must accept writes.
    fn change_members(&mut self, plan: &Plan) {
        self.size = plan.size - u8::from(plan.unlisted_host().is_some());
        eventually(GENEROUS_TIMEOUT, "every member accepts writes", || self.are_all_serving());
        for change in plan.member_changes {
            log_event(format!("by hand: {change:?} m{}", plan.size));
            match change {
                MemberChange::Add => {
                    self.faults.add_member(self.etcd, plan.size);
                    self.size += 1;
                }
                MemberChange::Remove => {
                    self.faults.remove_member(self.etcd, plan.size);
                    self.size -= 1;
                }
            }
            self.server.await_voters(self.size);
            eventually(GENEROUS_TIMEOUT, "every member accepts writes", || self.are_all_serving());
        }
    }

    /// Performs every step in order, and returns the faults that were not triggered.
    ///
    /// Such a fault is not postponed, because the steps after it, and the seeds that once failed, depend on its effect.
    fn perform_steps<'p>(&mut self, plan: &'p Plan) -> Vec<&'p Step> {
        let window_end = Instant::now() + TRIGGER_WINDOW;
        let mut missed = Vec::new();
        for (index, step) in plan.steps.iter().enumerate() {
            if plan.monitoring_stop == Some(index) {
                self.server.stop_monitoring();
            }
            let is_triggered = self.poll_until(window_end, |it| it.is_triggered(step.trigger));
            self.poll_for(step.delay);
            log_event(format!("{step}{}", if is_triggered { "" } else { " (not triggered)" }));
            self.perform(step);
            if !is_triggered && !matches!(step.action, Action::Return | Action::Heal) {
                missed.push(step);
            }
        }
        missed
    }

    /// Injects the faults again, now that a rebuild is past its point of no return.
    fn repeat_faults(&mut self, steps: &[&Step]) {
        self.are_faults_lifted = false;
        for step in steps {
            self.poll_for(step.delay);
            let note = if self.is_rebuild_past_return() { "" } else { ", not triggered" };
            log_event(format!("{step} (repeated{note})"));
            self.perform(step);
        }
    }

    fn perform(&mut self, step: &Step) {
        let faults = &mut self.faults;
        let hosts = step.hosts.iter().copied();
        match step.action {
            Action::Kill => hosts.for_each(|host| faults.signal(host, "KILL")),
            Action::Freeze => hosts.for_each(|host| faults.signal(host, "STOP")),
            Action::Wipe => hosts.for_each(|host| faults.wipe(host)),
            Action::CutPower => hosts.for_each(|host| faults.cut_power(host)),
            Action::Destroy => hosts.for_each(|host| {
                faults.cut_power(host);
                faults.wipe(host);
            }),
            Action::Isolate => hosts.for_each(|host| faults.isolate(host)),
            Action::CutPeers => hosts.for_each(|host| faults.cut_peers(host)),
            Action::Hide => hosts.for_each(|host| faults.hide(host)),
            Action::Return => hosts.for_each(|host| faults.bring_back(host)),
            Action::Heal => faults.heal_partitions(),
            Action::CrashQuorate => self.server.crash(),
        }
    }

    /// After `hold`, ends partitions, freezes and power cuts. Killed and wiped members are left to quorate.
    fn hold_and_lift_faults(&mut self, hold: Duration) {
        self.poll_for(hold);
        log_event("lifting all faults");
        self.faults.heal_partitions();
        for host in self.faults.all_hosts() {
            self.faults.bring_back(host);
        }
        self.are_faults_lifted = true;
    }

    /// Waits until the cluster is healthy or, without a survivor, until a page is open. The checker judges a timeout.
    ///
    /// Returns true if `should_interrupt` ended the wait instead.
    fn await_recovery(&mut self, size: u8, should_interrupt: impl Fn(&Self) -> bool) -> bool {
        let has_survivor = self.events(size).has_survivor();
        let mut unsettled_at = Instant::now();
        let is_settled = self.poll_until(Instant::now() + RECOVERY_TIMEOUT, |it| {
            let is_final =
                it.looks_healthy() || (!has_survivor && it.events(size).has_outage_page());
            if !is_final {
                unsettled_at = Instant::now();
            }
            should_interrupt(it) || unsettled_at.elapsed() >= SETTLE_TIME
        });
        if should_interrupt(self) {
            return true;
        }
        log_event(if is_settled { "settled" } else { "the recovery timed out" });
        false
    }

    /// The history without the final state of etcd and of quorate's store.
    fn events(&self, size: u8) -> History {
        History {
            size,
            writes: self.clients.writes(),
            wipes: self.faults.wipes().to_vec(),
            open_pages: self.server.open_pages(),
            ..History::default()
        }
    }

    fn read_history(&self, size: u8) -> History {
        // The clients still write, so take their writes before the keys that must include them.
        let events = self.events(size);
        let serving: BTreeMap<u8, ServingMember> = self
            .faults
            .all_hosts()
            .into_iter()
            .filter_map(|host| Some((host, self.read_member(host)?)))
            .collect();
        let listed = serving.keys().find_map(|host| self.etcd.member_list(&format!("m{host}")));
        let list = |path: &str| eventually_some(GENEROUS_TIMEOUT, path, || self.server.list(path));
        History {
            serving,
            listed_members: listed.map_or(0, |members| members.len()),
            losses: list("losses").iter().map(RecordedLoss::from_json).collect(),
            open_runs: list("runs").iter().filter(|run| is_open_repair(run)).count(),
            ..events
        }
    }

    /// Writes through a member, which proves that it has applied all earlier writes, and then reads its own keys.
    fn read_member(&self, host: u8) -> Option<ServingMember> {
        let name = format!("m{host}");
        (0..READ_ATTEMPTS).find_map(|_| {
            let cluster = self.etcd.try_write_key(&name, "end")?.cluster;
            Some(ServingMember { cluster, keys: self.etcd.keys(&name, KEY_PREFIX)? })
        })
    }

    fn outcome(&self, history: &History) -> &'static str {
        if !history.is_healthy() {
            "no survivor"
        } else if self.has_parked {
            "parked"
        } else if self.operator.has_acted() {
            "needed a person"
        } else if self.repairs().any(|run| run["state"] == "succeeded") {
            "repaired"
        } else {
            "needed no repair"
        }
    }

    fn repairs(&self) -> impl Iterator<Item = &Value> {
        self.runs.iter().filter(|run| is_repair(run))
    }

    fn is_triggered(&self, trigger: Trigger) -> bool {
        let mut running = self.repairs().filter(|run| run["state"] == "running");
        match trigger {
            Trigger::Immediately => true,
            Trigger::DuringRepair => running.next().is_some(),
            Trigger::PastReturn => running.any(|run| run["past_return"].is_string()),
        }
    }

    fn is_rebuild_past_return(&self) -> bool {
        let mut rebuilds = self.runs.iter().filter(|run| run["playbook"] == REBUILD_PLAYBOOK);
        rebuilds.any(|run| run["state"] == "running" && run["past_return"].is_string())
    }

    fn are_all_serving(&self) -> bool {
        let serving = self.clients.members_written_since(now_millis() - SERVING_MILLIS);
        serving.len() == usize::from(self.size)
    }

    fn looks_healthy(&self) -> bool {
        let view = || self.server.get(&format!("clusters/{CLUSTER}")).unwrap_or_default();
        self.are_all_serving()
            && !self.runs.iter().any(is_open_repair)
            && view()["verdict"] == "healthy"
    }

    fn poll_for(&mut self, duration: Duration) {
        self.poll_until(Instant::now() + duration, |_| false);
    }

    /// Keeps quorate and the operator going until `condition` holds. Returns false if `deadline` comes first.
    fn poll_until(&mut self, deadline: Instant, mut condition: impl FnMut(&Self) -> bool) -> bool {
        loop {
            self.poll();
            if condition(self) {
                return true;
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            thread::sleep(remaining.min(POLL_INTERVAL));
            if remaining <= POLL_INTERVAL {
                return false;
            }
        }
    }

    fn poll(&mut self) {
        self.server.supervise();
        let Some(runs) = self.server.list("runs") else { return };
        for run in runs.iter().rev() {
            let before = self.runs.iter().find(|known| known["id"] == run["id"]);
            if before.is_none_or(|known| known["state"] != run["state"]) {
                log_event(describe_run(run));
            }
            self.has_parked |= run["state"] == "parked";
        }
        self.runs = runs;
        if Instant::now() >= self.next_operator_round {
            self.operator.attest(self.server, self.clients, &self.faults);
            self.operator.approve(self.server, &self.runs, &self.faults);
            if self.are_faults_lifted {
                self.operator.unpark(self.server, &self.runs, &self.faults);
            }
            self.next_operator_round = Instant::now() + OPERATOR_INTERVAL;
        }
    }
}

fn is_repair(run: &Value) -> bool {
    run["routine"] != true && run["playbook"] != DIAGNOSIS_PLAYBOOK
}

fn is_open_repair(run: &Value) -> bool {
    is_repair(run) && run["outcome"].is_null()
}

fn describe_run(run: &Value) -> String {
    let fields = ["/id", "/playbook", "/state", "/failure/message", "/parked/cause"];
    let parts: Vec<&str> = fields.iter().filter_map(|field| run.pointer(field)?.as_str()).collect();
    parts.join(": ")
}
