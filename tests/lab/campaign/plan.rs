//! Derives a cluster, a store and a sequence of faults from a seed.
//!
//! Any change to the draws gives every seed another plan, including the seeds that are kept because they once failed.

use std::{collections::BTreeSet, fmt, time::Duration};

use crate::harness::SeededRng;

/// Faults that precede the outage, so that a survivor lags or quorate misses the last writes.
const PRELUDES: [Action; 5] =
    [Action::Kill, Action::Freeze, Action::CutPower, Action::CutPeers, Action::CrashQuorate];

/// Faults that begin the outage. In these lists, an entry is repeated to give it more weight.
const OUTAGES: [Action; 10] = [
    Action::Wipe,
    Action::Wipe,
    Action::Wipe,
    Action::Destroy,
    Action::Destroy,
    Action::Kill,
    Action::Freeze,
    Action::CutPower,
    Action::Isolate,
    Action::Hide,
];

/// Faults that follow, each on one host.
const FOLLOW_UPS: [Action; 12] = [
    Action::Kill,
    Action::Kill,
    Action::Freeze,
    Action::Wipe,
    Action::CutPower,
    Action::CutPower,
    Action::Isolate,
    Action::CutPeers,
    Action::Hide,
    Action::CrashQuorate,
    Action::CrashQuorate,
    Action::CrashQuorate,
];

const TRIGGERS: [Trigger; 4] =
    [Trigger::Immediately, Trigger::DuringRepair, Trigger::DuringRepair, Trigger::PastReturn];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Store {
    Embedded,
    Postgres,
}

/// A fault, or the end of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Sends SIGKILL to etcd.
    Kill,
    /// Sends SIGSTOP to etcd.
    Freeze,
    /// Kills etcd and empties its data directory.
    Wipe,
    /// Cuts a machine's power.
    CutPower,
    /// Cuts a machine's power and empties its data directory.
    Destroy,
    /// Drops all of a host's traffic.
    Isolate,
    /// Drops a host's peer traffic.
    CutPeers,
    /// Drops a host's traffic to quorate and Prometheus.
    Hide,
    /// Sends SIGKILL to quorate, which is started again a few seconds later.
    CrashQuorate,
    /// Boots a machine that is off, or resumes its frozen member.
    Return,
    /// Ends all partitions.
    Heal,
}

/// A change of the members that someone makes with etcdctl, without editing the inventory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MemberChange {
    /// Adds and starts the member of the last host, which the inventory does not list.
    Add,
    /// Removes the member of the last host.
    Remove,
}

/// The condition that a step waits for before its delay begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trigger {
    Immediately,
    /// A repair is running.
    DuringRepair,
    /// A repair is running, and is past its point of no return.
    PastReturn,
}

#[derive(Debug)]
pub(super) struct Step {
    pub(super) trigger: Trigger,
    pub(super) delay: Duration,
    pub(super) action: Action,
    /// The numbers of the affected hosts. Empty for an action that affects no particular host.
    pub(super) hosts: Vec<u8>,
}

/// Everything that a seed chooses.
#[derive(Debug)]
pub(super) struct Plan {
    /// The number of hosts. Each has a member, apart from `member_changes`.
    pub(super) size: u8,
    pub(super) store: Store,
    /// The changes that precede the steps.
    pub(super) member_changes: &'static [MemberChange],
    pub(super) steps: Vec<Step>,
    /// How long the faults remain after the last step.
    pub(super) hold: Duration,
    /// The index of the step before which Prometheus stops for good. Probes open the incidents of such a plan.
    pub(super) monitoring_stop: Option<usize>,
}

impl Plan {
    pub(super) fn from_seed(seed: u64) -> Self {
        let rng = &mut SeededRng::from_seed(seed);
        let size = pick(rng, &[3, 5]);
        let store = pick(rng, &[Store::Embedded, Store::Postgres]);
        let hold = Duration::from_secs(5 + rng.below(20));
        // This takes no draw, and spares the seeds that are kept for an earlier failure.
        let member_changes: &[MemberChange] = match seed % 9 {
            0 | 1 => &[MemberChange::Add],
            2 => &[MemberChange::Remove],
            4 => &[MemberChange::Add, MemberChange::Remove],
            _ => &[],
        };
        let steps = Vec::new();
        let mut plan = Self { size, store, member_changes, steps, hold, monitoring_stop: None };
        plan.add_outage(rng);
        for _ in 0..pick(rng, &[2, 3, 4]) {
            plan.add_follow_up(rng);
        }
        let indices: Vec<usize> = (0..plan.steps.len()).collect();
        plan.monitoring_stop = (seed % 2 == 1).then(|| pick(rng, &indices));
        plan
    }

    /// The host whose member the inventory does not list, and that joins only once quorate runs.
    pub(super) fn unlisted_host(&self) -> Option<u8> {
        self.member_changes.contains(&MemberChange::Add).then_some(self.size)
    }

    /// The number of members that the cluster must end with.
    pub(super) fn final_size(&self) -> u8 {
        self.size - u8::from(self.member_changes.contains(&MemberChange::Remove))
    }

    /// The same faults, with a Prometheus that keeps running and alerts as the only trigger.
    pub(super) fn with_monitoring(self) -> Self {
        Self { monitoring_stop: None, ..self }
    }

    /// Adds a fault on a minority, a majority or all of the hosts. Half of the plans begin with a prelude, on the host
    /// that the outage reaches last.
    fn add_outage(&mut self, rng: &mut SeededRng) {
        let shuffled: BTreeSet<(u64, u8)> =
            (1..=self.size).map(|host| (rng.below(1_000_000), host)).collect();
        let hosts: Vec<u8> = shuffled.into_iter().map(|(_, host)| host).collect();
        if pick(rng, &[true, false]) {
            let action = pick(rng, &PRELUDES);
            self.add_step(rng, Trigger::Immediately, action, &hosts[hosts.len() - 1..]);
        }
        let minority = hosts.len() / 2;
        let count = match rng.below(12) {
            0 => 1,
            1..=3 => minority,
            4..=10 => minority + 1,
            _ => hosts.len(),
        };
        let action = pick(rng, &OUTAGES);
        self.add_step(rng, Trigger::Immediately, action, &hosts[..count]);
    }

    /// Adds another fault, or ends one that is in effect.
    fn add_follow_up(&mut self, rng: &mut SeededRng) {
        let (mut absent, mut is_partitioned) = (BTreeSet::<u8>::new(), false);
        for step in &self.steps {
            match step.action {
                Action::Freeze | Action::CutPower | Action::Destroy => absent.extend(&step.hosts),
                Action::Return => absent.retain(|host| !step.hosts.contains(host)),
                Action::Isolate | Action::CutPeers | Action::Hide => is_partitioned = true,
                Action::Heal => is_partitioned = false,
                Action::Kill | Action::Wipe | Action::CrashQuorate => {}
            }
        }
        let mut actions = FOLLOW_UPS.to_vec();
        if !absent.is_empty() {
            actions.extend([Action::Return; 5]);
        }
        if is_partitioned {
            actions.extend([Action::Heal; 3]);
        }
        let (trigger, action) = (pick(rng, &TRIGGERS), pick(rng, &actions));
        let candidates: Vec<u8> = if action == Action::Return {
            absent.into_iter().collect()
        } else {
            (1..=self.size).collect()
        };
        let host = pick(rng, &candidates);
        self.add_step(rng, trigger, action, &[host]);
    }

    fn add_step(&mut self, rng: &mut SeededRng, trigger: Trigger, action: Action, hosts: &[u8]) {
        let delay = rng.duration_below(Duration::from_secs(4));
        let has_hosts = !matches!(action, Action::CrashQuorate | Action::Heal);
        let hosts = if has_hosts { hosts.to_vec() } else { Vec::new() };
        self.steps.push(Step { trigger, delay, action, hosts });
    }
}

fn pick<T: Copy>(rng: &mut SeededRng, choices: &[T]) -> T {
    let index = rng.below(u64::try_from(choices.len()).unwrap());
    choices[usize::try_from(index).unwrap()]
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} + {} ms: {:?}", self.trigger, self.delay.as_millis(), self.action)?;
        self.hosts.iter().try_for_each(|host| write!(f, " m{host}"))
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} members, store {:?}", self.size, self.store)?;
        for change in self.member_changes {
            writeln!(f, "  by hand: {change:?} m{}", self.size)?;
        }
        for (index, step) in self.steps.iter().enumerate() {
            if self.monitoring_stop == Some(index) {
                writeln!(f, "  stop Prometheus")?;
            }
            writeln!(f, "  {step}")?;
        }
        writeln!(f, "  {} s later: lift all faults", self.hold.as_secs())
    }
}

/// If this fails, the seeds in `seeds.rs` no longer have the plans that they were kept for.
#[test]
fn seed_determines_plan() {
    let expected = [
        "3 members, store Embedded",
        "  Immediately + 3865 ms: Freeze m3",
        "  Immediately + 212 ms: Wipe m1 m2",
        "  DuringRepair + 3801 ms: Return m3",
        "  Immediately + 3708 ms: CrashQuorate",
        "  PastReturn + 15 ms: CutPower m3",
        "  20 s later: lift all faults",
    ];
    assert_eq!(Plan::from_seed(26).to_string().lines().collect::<Vec<_>>(), expected);
}

#[test]
fn campaign_covers_every_choice() {
    let plans: Vec<Plan> = (1..=super::seeds::CAMPAIGN_SEEDS).map(Plan::from_seed).collect();
    for size in [3, 5] {
        for store in [Store::Embedded, Store::Postgres] {
            let count =
                plans.iter().filter(|plan| (plan.size, plan.store) == (size, store)).count();
            assert!(count >= 15, "{count} plans have {size} members and the store {store:?}");
        }
    }
    let (add, remove) = (MemberChange::Add, MemberChange::Remove);
    for changes in [&[add][..], &[remove], &[add, remove]] {
        assert!(plans[..30].iter().any(|plan| plan.member_changes == changes), "{changes:?}");
    }
    let blackouts: Vec<usize> = plans.iter().filter_map(|plan| plan.monitoring_stop).collect();
    assert_eq!(blackouts.len(), plans.len() / 2);
    assert!((0..4).all(|index| blackouts.contains(&index)), "{blackouts:?}");
    let steps = || plans.iter().flat_map(|plan| &plan.steps);
    assert!(OUTAGES.iter().all(|action| steps().any(|step| step.action == *action)));
    for action in FOLLOW_UPS.into_iter().chain([Action::Return, Action::Heal]) {
        for trigger in TRIGGERS {
            let is_planned = steps().any(|step| (step.trigger, step.action) == (trigger, action));
            assert!(is_planned, "no plan has {action:?} with {trigger:?}");
        }
    }
}
