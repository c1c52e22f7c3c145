//! The state of the model: machines, their data, memberships and leaders.
//!
//! Each cluster ID has its own membership. A cluster has a leader when a majority of its voters run with its data and
//! can reach each other.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tokio::{sync::oneshot, time::Instant};

use super::{
    certificates::SimCertificates, discovery::SimDiscovery, faults::FaultInjector,
    kubernetes::SimKubernetes, objects::SimObjects, replies::ActiveScript,
};
use quorate_domain::{
    base::{
        id::{ClusterName, EtcdId, MemberName, RunId},
        time::Time,
    },
    etcd::recovery::claim::Claim,
    rules::{
        action::{Call, CallSuccess, Failure},
        scenario::{
            ScriptedQuery, ScriptedSeries,
            state::{QuotaFullCause, SimulatedMemberState},
        },
    },
};
use quorate_targets::{
    AlertState, dispatch::deadline::RunningWorkGuard, monitoring::notice::Notice,
};

/// The version of every member, and of the tools unless a test says otherwise.
pub(super) const ETCD_VERSION: &str = "3.5.16";

/// The cluster id before any rebuild.
pub(super) const INITIAL_CLUSTER_ID: EtcdId = EtcdId(0x5eed_0000_0000_0001);

/// A special value of `SimMemberData::history`, for data that reached its revision through different writes than the
/// other members' data.
pub(super) const FORKED_HISTORY: i64 = -1;

/// The key in `SimMachine::places` for data on an unmounted volume.
pub(super) const UNMOUNTED_DATA_KEY: &str = "/unmounted";

/// The contents of a data directory, snapshot or copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SimMemberData {
    pub(super) cluster_id: EtcdId,
    pub(super) id: EtcdId,
    pub(super) revision: i64,
    /// Identifies the sequence of writes that produced the data. Data with the same `history` and revision has the same
    /// hash.
    pub(super) history: i64,
    /// Identifies the WAL directory, as its inode does on a real host. A different mark means that it was recreated.
    pub(super) mark: u64,
    /// A fingerprint of the WAL, which changes with every start and write.
    pub(super) log: u32,
    /// Whether the data was rewritten by `--force-new-cluster`. A member that starts on it removes all other members.
    pub(super) alone: bool,
}

#[derive(Clone, Debug)]
pub(super) struct SimProcess {
    pub(super) pid: u32,
    pub(super) started_at: Time,
    /// Whether the member restarted without a quorum. Its client port does not answer until there is a leader.
    pub(super) silent: bool,
    /// Whether the process is frozen, as by SIGSTOP.
    pub(super) hung: bool,
}

#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a state of its own")]
pub(super) struct SimMachine {
    pub(super) reachable: bool,
    /// Whether Prometheus has samples for the member.
    pub(super) is_scraped: bool,
    /// Whether the host's service manager answers probes.
    pub(super) is_managed: bool,
    pub(super) process: Option<SimProcess>,
    pub(super) data: Option<SimMemberData>,
    /// Whether the data directory itself is there.
    pub(super) directory: bool,
    /// Snapshots, copies and data that was moved aside, mostly keyed by `<run>/<place>`.
    pub(super) places: BTreeMap<String, SimMemberData>,
    /// The WAL fingerprint of restored data when it was moved into the data directory.
    pub(super) restored: Option<u32>,
    /// The run that moved the restored data in.
    pub(super) restored_by: Option<RunId>,
    /// The PID of the etcd process that runs on a disposable copy of the member's data, if there is one.
    pub(super) scratch: Option<u32>,
    pub(super) args: Option<BTreeMap<String, String>>,
    pub(super) masked: bool,
    /// The run that masked the service, or `None` if an operator did.
    pub(super) masked_by: Option<RunId>,
    /// Whether its service starts it with `--force-new-cluster`.
    pub(super) flagged: bool,
    /// Whether an operator or a run stopped it, and it has not been started since.
    pub(super) is_stopped_cleanly: bool,
}

/// The space usage and alarm of a cluster's database.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SimDatabaseSpace {
    pub(super) filled: QuotaFullCause,
    /// Whether the `NOSPACE` alarm is raised. It blocks writes even if there is space again.
    pub(super) alarm: bool,
}

#[derive(Clone, Debug)]
pub(super) struct SimMembershipEntry {
    pub(super) name: MemberName,
    pub(super) learner: bool,
}

#[derive(Debug)]
pub(super) struct SimClusterModel {
    pub(super) cluster: ClusterName,
    /// The member names, in inventory order.
    pub(super) order: Vec<MemberName>,
    pub(super) machines: BTreeMap<MemberName, SimMachine>,
    pub(super) memberships: BTreeMap<EtcdId, BTreeMap<EtcdId, SimMembershipEntry>>,
    /// The members that an operator has added, and that have not started yet.
    pub(super) unstarted: BTreeSet<EtcdId>,
    /// The newest backup in the bucket.
    pub(super) bucket: Option<SimMemberData>,
    /// The space usage of each cluster whose database was ever full.
    pub(super) rooms: BTreeMap<EtcdId, SimDatabaseSpace>,
    /// The members whose data is corrupt. A replaced member has a new ID.
    pub(super) corrupt_members: BTreeSet<EtcdId>,
    /// The clusters whose `CORRUPT` alarm is raised.
    pub(super) corrupt_alarms: BTreeSet<EtcdId>,
    pub(super) storage: crate::storage::SimStorage,
    /// The revision at which each restored cluster's log began.
    pub(super) restored_at: BTreeMap<EtcdId, i64>,
    /// The member that transferred its leadership. It leads again only if no other voter can.
    pub(super) gave_up_the_lead: Option<MemberName>,
    /// The member that a transfer chose. It leads whenever it can.
    pub(super) chosen_leader: Option<MemberName>,
    /// Whether quorate is isolated from the network, so that the endpoints with which it tests its own network (its
    /// control targets) do not answer.
    pub(super) blind: bool,
    /// The control targets, and whether each answers.
    pub(super) control_targets: Vec<(&'static str, bool)>,
    pub(super) kubernetes: SimKubernetes,
    pub(super) certificates: SimCertificates,
    /// The run that has claimed the cluster.
    pub(super) claim: Option<Claim>,
    /// How long a cluster probe takes.
    pub(super) slow: Duration,
    pub(super) partitioned: bool,
    /// Set if quorate has only endpoints for this cluster.
    pub(super) discovery: Option<SimDiscovery>,
    pub(super) alerts: Option<Vec<AlertState>>,
    /// The silences that Alertmanager lists.
    pub(super) silences: Vec<quorate_domain::alert::silence::Silence>,
    pub(super) queries: Vec<(ScriptedQuery, Option<ScriptedSeries>)>,
    pub(super) replies: Vec<ActiveScript>,
    pub(super) objects: SimObjects,
    pub(super) revision_max: Option<i64>,
    /// The version of the tools.
    pub(super) tools: String,
    pub(super) effects: Vec<(String, String)>,
    pub(super) calls: Vec<(String, String)>,
    /// The unsafe states that actions have caused.
    pub(super) violations: Vec<String>,
    /// The notices that were sent about nodes and the cluster.
    pub(super) told: Vec<Notice>,
    pub(super) faults: FaultInjector,
    pub(super) pending: Vec<DelayedSimAction>,
    counter: u32,
}

/// The subject of a call: the first of its `member`, `id`, `node`, `host` and `name` arguments.
pub(super) fn call_subject(call: &Call) -> String {
    let names = ["member", "id", "node", "host", "name"];
    names.into_iter().find_map(|name| call.text(name)).unwrap_or("-").into()
}

/// The data that a member begins with.
fn initial_member_data(order: &[MemberName], member: &str) -> Option<SimMemberData> {
    let nth = order.iter().position(|name| name.as_str() == member)?;
    let id = EtcdId(0xa1 + u64::try_from(nth).ok()?);
    let (cluster_id, mark) = (INITIAL_CLUSTER_ID, id.0);
    Some(SimMemberData { cluster_id, id, revision: 1, history: 0, mark, log: 0, alone: false })
}

impl SimClusterModel {
    /// Releases the claim on the cluster, which keeps other runs from repairing it, if `run` holds it. Returns whether
    /// it did.
    pub(super) fn release_claim(&mut self, run: RunId) -> bool {
        self.claim.take_if(|claim| claim.run == run).is_some()
    }

    /// The claim as its host shows it at this time.
    pub(super) fn claim_at(&self, now: Time) -> Option<Claim> {
        self.claim.clone().map(|claim| Claim { since_renewal: now.since(claim.since), ..claim })
    }

    pub(super) fn new(members: &[&str]) -> Self {
        let order: Vec<MemberName> = members.iter().map(|name| MemberName::from(*name)).collect();
        let mut world = Self {
            cluster: "c1".into(),
            order,
            machines: BTreeMap::new(),
            memberships: BTreeMap::new(),
            unstarted: BTreeSet::new(),
            bucket: None,
            rooms: BTreeMap::new(),
            corrupt_members: BTreeSet::new(),
            corrupt_alarms: BTreeSet::new(),
            storage: crate::storage::SimStorage::default(),
            restored_at: BTreeMap::new(),
            gave_up_the_lead: None,
            chosen_leader: None,
            blind: false,
            control_targets: vec![("http://prometheus:9090", true)],
            kubernetes: SimKubernetes::default(),
            certificates: SimCertificates::default(),
            claim: None,
            slow: Duration::ZERO,
            partitioned: false,
            discovery: None,
            alerts: None,
            silences: Vec::new(),
            queries: Vec::new(),
            replies: Vec::new(),
            objects: SimObjects::default(),
            revision_max: None,
            tools: ETCD_VERSION.into(),
            effects: Vec::new(),
            calls: Vec::new(),
            violations: Vec::new(),
            told: Vec::new(),
            faults: FaultInjector::default(),
            pending: Vec::new(),
            counter: 100,
        };
        for name in world.order.clone() {
            let Some(data) = initial_member_data(&world.order, name.as_str()) else { continue };
            let entry = SimMembershipEntry { name: name.clone(), learner: false };
            world.memberships.entry(INITIAL_CLUSTER_ID).or_default().insert(data.id, entry);
            let machine = SimMachine {
                reachable: true,
                is_scraped: true,
                is_managed: true,
                is_stopped_cleanly: false,
                process: Some(world.new_process(Time(0))),
                data: Some(data),
                directory: true,
                places: BTreeMap::new(),
                restored: None,
                restored_by: None,
                scratch: None,
                args: None,
                masked: false,
                masked_by: None,
                flagged: false,
            };
            world.machines.insert(name, machine);
        }
        world
    }

    /// Replaces `member` in the inventory with `name` on an empty machine. The old machine is then known only by its
    /// peer URL, and is not probed.
    pub(super) fn replace_member_machine(&mut self, member: &str, url: &MemberName, name: &str) {
        let Some(old) = self.machines.remove(member) else { return };
        let empty = SimMachine {
            reachable: true,
            process: None,
            data: None,
            directory: false,
            places: BTreeMap::new(),
            ..old.clone()
        };
        self.machines.insert(url.clone(), old);
        self.machines.insert(name.into(), empty);
        for entry in self.memberships.values_mut().flat_map(BTreeMap::values_mut) {
            if entry.name.as_str() == member {
                entry.name = url.clone();
            }
        }
        for known in self.order.iter_mut().filter(|known| known.as_str() == member) {
            *known = name.into();
        }
    }

    /// Returns an unused number, for PIDs, marks and IDs.
    pub(super) fn next_unique_number(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }

    pub(super) fn new_process(&mut self, started_at: Time) -> SimProcess {
        SimProcess { pid: self.next_unique_number(), started_at, silent: false, hung: false }
    }

    pub(super) fn set_revision(&mut self, revision: i64) {
        for machine in self.machines.values_mut() {
            machine.data.iter_mut().for_each(|data| data.revision = revision);
        }
    }

    pub(super) fn diverge_member_data(&mut self, member: &str) {
        let data = self.machines.get_mut(member).and_then(|machine| machine.data.as_mut());
        if let Some(data) = data {
            data.history += 1;
        }
    }

    /// Raises the `CORRUPT` alarm of a member's cluster, and sets whether that member's data is corrupt.
    pub(super) fn raise_corrupt_alarm(&mut self, member: &str, is_corrupt: bool) {
        let data = self.machines.get(member).and_then(|machine| machine.data.as_ref());
        let Some(data) = data else { return };
        self.corrupt_alarms.insert(data.cluster_id);
        if is_corrupt {
            self.corrupt_members.insert(data.id);
        } else {
            self.corrupt_members.remove(&data.id);
        }
    }

    pub(super) fn set_member_state(&mut self, member: &str, state: SimulatedMemberState) {
        let (running, log) = (self.new_process(Time(0)), self.next_unique_number());
        let first = initial_member_data(&self.order, member);
        let cluster = self.cluster_with_leader().unwrap_or(INITIAL_CLUSTER_ID);
        let Some(machine) = self.machines.get_mut(member) else { return };
        machine.reachable =
            !matches!(state, SimulatedMemberState::Unreachable | SimulatedMemberState::Unknown);
        machine.is_scraped = state != SimulatedMemberState::Unknown;
        machine.is_stopped_cleanly &= machine.process.is_none();
        match state {
            SimulatedMemberState::Up => machine.process = Some(running),
            SimulatedMemberState::Stopped
            | SimulatedMemberState::LeftOut
            | SimulatedMemberState::Added => machine.process = None,
            SimulatedMemberState::Silent => {
                machine.process = Some(SimProcess { silent: true, ..running });
            }
            SimulatedMemberState::Hung => {
                machine.process.iter_mut().for_each(|process| process.hung = true);
            }
            SimulatedMemberState::Gone => {
                (machine.process, machine.data, machine.directory) = (None, None, false);
            }
            SimulatedMemberState::Unstarted => (machine.process, machine.data) = (None, None),
            SimulatedMemberState::Unmounted => {
                machine.process = None;
                let data = machine.data.take();
                machine.places.extend(data.map(|data| (UNMOUNTED_DATA_KEY.to_owned(), data)));
            }
            SimulatedMemberState::Amnesiac => {
                (machine.process, machine.data) = (Some(running), None);
            }
            SimulatedMemberState::Old => (machine.process, machine.data) = (Some(running), first),
            SimulatedMemberState::Unreachable
            | SimulatedMemberState::Unknown
            | SimulatedMemberState::Learner => {}
            SimulatedMemberState::Laggard(lacks) => {
                machine.data.iter_mut().for_each(|data| data.revision -= lacks);
            }
        }
        for members in self.memberships.values_mut() {
            if state == SimulatedMemberState::LeftOut {
                members.retain(|_, entry| entry.name.as_str() != member);
            } else if state == SimulatedMemberState::Learner {
                let own = members.values_mut().filter(|entry| entry.name.as_str() == member);
                own.for_each(|entry| entry.learner = true);
            }
        }
        if matches!(state, SimulatedMemberState::Added | SimulatedMemberState::Unstarted) {
            let id = EtcdId(0xc000 + u64::from(log));
            let members = self.memberships.entry(cluster).or_default();
            members.retain(|_, entry| entry.name.as_str() != member);
            members.insert(
                id,
                SimMembershipEntry {
                    name: member.into(),
                    learner: state == SimulatedMemberState::Added,
                },
            );
            self.unstarted.insert(id);
        }
        if matches!(state, SimulatedMemberState::Up | SimulatedMemberState::Silent) {
            machine.data.iter_mut().for_each(|data| data.log = log);
        }
        self.catch_up_members();
    }

    /// Whether a leader serves this cluster.
    pub(super) fn cluster_has_leader(&self, cluster: EtcdId) -> bool {
        let voters = self.voters(cluster);
        let live = voters.iter().filter(|name| self.is_member_serving(name, cluster)).count();
        !voters.is_empty() && live > voters.len() / 2 && (!self.partitioned || voters.len() == 1)
    }

    /// The cluster that has a leader.
    pub(super) fn cluster_with_leader(&self) -> Option<EtcdId> {
        self.memberships.keys().copied().find(|id| self.cluster_has_leader(*id))
    }

    /// The leader: the first running voter in inventory order, preferring one that did not transfer its leadership.
    pub(super) fn leader(&self, cluster: EtcdId) -> Option<(MemberName, EtcdId)> {
        let voters = self.voters(cluster);
        let mut may_lead = self
            .order
            .iter()
            .filter(|name| voters.contains(name) && self.is_member_serving(name, cluster));
        let last = may_lead.clone().next()?;
        let chosen = may_lead.clone().find(|name| self.chosen_leader.as_ref() == Some(*name));
        let name = may_lead.find(|name| self.gave_up_the_lead.as_ref() != Some(*name));
        let name = chosen.or(name).unwrap_or(last);
        let id = self.machines.get(name)?.data.as_ref()?.id;
        self.cluster_has_leader(cluster).then(|| (name.clone(), id))
    }

    pub(super) fn voters(&self, cluster: EtcdId) -> Vec<MemberName> {
        let members = self.memberships.get(&cluster).into_iter().flatten();
        members.filter(|(_, entry)| !entry.learner).map(|(_, entry)| entry.name.clone()).collect()
    }

    pub(super) fn is_member_serving(&self, name: &MemberName, cluster: EtcdId) -> bool {
        self.machines.get(name).is_some_and(|machine| {
            machine.reachable
                && machine.process.as_ref().is_some_and(|process| !process.hung)
                && machine
                    .data
                    .as_ref()
                    .is_some_and(|data| data.cluster_id == cluster && self.is_listed_member(data))
        })
    }

    fn is_listed_member(&self, data: &SimMemberData) -> bool {
        self.memberships.get(&data.cluster_id).is_some_and(|members| members.contains_key(&data.id))
    }

    /// Makes a member the sole voter if it starts on data that was forced to a single member.
    pub(super) fn apply_forced_membership(&mut self, member: &MemberName) {
        let data = self.machines.get_mut(member).and_then(|machine| machine.data.as_mut());
        let Some(data) = data.filter(|data| data.alone) else { return };
        data.alone = false;
        let (cluster, id) = (data.cluster_id, data.id);
        let entry = SimMembershipEntry { name: member.clone(), learner: false };
        self.memberships.insert(cluster, BTreeMap::from([(id, entry)]));
    }

    /// If the cluster has a leader, all its running members catch up and answer clients again.
    pub(super) fn catch_up_members(&mut self) {
        for data in self.machines.values().filter_map(|machine| machine.data.as_ref()) {
            self.unstarted.remove(&data.id);
        }
        let Some(cluster) = self.cluster_with_leader() else { return };
        let revisions = self.machines.values().filter_map(|machine| machine.data.as_ref());
        let newest = revisions
            .filter(|data| data.cluster_id == cluster)
            .map(|data| (data.revision, data.history))
            .max();
        let Some((revision, history)) = newest else { return };
        for machine in self.machines.values_mut().filter(|machine| machine.process.is_some()) {
            let Some(data) = machine.data.as_mut().filter(|data| data.cluster_id == cluster) else {
                continue;
            };
            (data.revision, data.history) = (revision, history);
            machine.process.iter_mut().for_each(|process| process.silent = false);
        }
    }

    pub(super) fn write_as_client(&mut self, count: i64) -> bool {
        let Some(cluster) = self.cluster_with_leader() else { return false };
        if !self.try_accept_write(cluster) {
            return false;
        }
        let log = self.next_unique_number();
        for machine in self.machines.values_mut().filter(|machine| machine.process.is_some()) {
            let data = machine.data.iter_mut().filter(|data| data.cluster_id == cluster);
            data.for_each(|data| (data.revision, data.log) = (data.revision + count, log));
        }
        true
    }

    /// Whether a cluster with a leader accepts a write. A write to a full database raises the alarm.
    pub(super) fn try_accept_write(&mut self, cluster: EtcdId) -> bool {
        if self.corrupt_alarms.contains(&cluster) {
            return false;
        }
        let Some(room) = self.rooms.get_mut(&cluster) else { return true };
        room.alarm |= room.filled != QuotaFullCause::No;
        !room.alarm
    }

    /// The machine of the member that a call is about.
    pub(super) fn machine_of(&self, call: &Call) -> Option<&SimMachine> {
        self.machines.get(call.text("member")?)
    }

    /// Until when a delayed action is running on the call's member.
    pub(super) fn locked_until(&self, call: &Call) -> Option<Instant> {
        let member = call.text("member")?;
        let on_it = self.pending.iter().filter(|one| one.call.text("member") == Some(member));
        on_it.map(|one| one.due).max()
    }
}

/// An action that is still running and takes effect at `due`.
#[derive(Debug)]
pub(super) struct DelayedSimAction {
    pub(super) due: Instant,
    pub(super) call: Call,
    /// The channel for the action's result.
    pub(super) tell: oneshot::Sender<Result<CallSuccess, Failure>>,
    /// Marks the action as still running until this value is dropped, so that a caller that times out knows that it may
    /// yet take effect.
    pub(super) _under_way: Option<RunningWorkGuard>,
}
