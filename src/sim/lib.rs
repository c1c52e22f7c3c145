//! An in-memory model of an etcd cluster on hosts, for scenarios and fast engine tests. It uses no processes, files or
//! network.
//!
//! The model matches the real targets wherever the engine could tell the difference. Outputs have the shape that the
//! catalogue declares, and effects show up in later probes and outcome checks. It records every effect, and tests can
//! make chosen calls fail or hang. No configuration can select it.

mod certificates;
mod discovery;
mod faults;
mod hardware;
mod instant;
mod kubernetes;

mod look;
mod model;
mod nodes;
mod planes;
mod power;
mod scripted;
mod services;
mod storage;
mod target;
#[cfg(test)]
#[path = "../../tests/support/seed.rs"]
mod test_seed;
mod work;
mod world;

use std::{
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{sync::watch, time::Instant};

pub use self::faults::{Fault, FaultBehavior, FaultTiming, FaultedRequestKind};
use self::scripted::{objects, queries, replies};
use self::world::SimClusterModel;
pub use quorate_domain::rules::scenario::state::{
    ControlPlaneState, QuotaFullCause, SimulatedApiState, SimulatedMemberState, SimulatedNodeState,
};
pub use quorate_domain::rules::scenario::state::{
    SimulatedCertificateState, SimulatedControllerState, SimulatedMachineState,
};
use quorate_domain::{
    base::{
        id::{MemberName, RunId},
        time::Time,
    },
    etcd::recovery::claim::Claim,
    inventory::{Cluster, sample},
    rules::{action::ErrorKind, scenario::state::SimulatedChange},
};
use quorate_targets::AlertState;

/// A simulated target cluster. Clones share their state, so a restarted engine finds what the previous one left.
#[derive(Clone)]
pub struct FakeTarget {
    world: Arc<Mutex<SimClusterModel>>,
    /// The number of calls that an injected fault has made hang.
    halted: Arc<watch::Sender<u32>>,
}

impl fmt::Debug for FakeTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FakeTarget").finish_non_exhaustive()
    }
}

impl FakeTarget {
    /// A healthy cluster `c1` of these members, each on a host `h-<member>`, at revision 1.
    pub fn new<const N: usize>(members: [&str; N]) -> Self {
        Self::from_members(&members)
    }

    /// Like `new`, for a slice of member names.
    pub fn from_members(members: &[&str]) -> Self {
        Self {
            world: Arc::new(Mutex::new(SimClusterModel::new(members))),
            halted: Arc::new(watch::Sender::new(0)),
        }
    }

    /// Locks the model's state, after applying any delayed effects that are due.
    fn lock_model(&self) -> MutexGuard<'_, SimClusterModel> {
        let mut world = self.world.lock().unwrap_or_else(PoisonError::into_inner);
        work::apply_due_effects(&mut world, Instant::now());
        world
    }

    fn with_model_change(self, change: impl FnOnce(&mut SimClusterModel)) -> Self {
        change(&mut self.lock_model());
        self
    }

    /// An inventory entry for the model, which tests can adjust. It has mode `auto`, a loss budget of 100 revisions,
    /// and no Prometheus or Alertmanager.
    pub fn inventory(&self) -> Cluster {
        let world = self.lock_model();
        let members = world.order.iter().map(|name| sample::member(name.as_str()));
        sample::cluster_with_members(world.cluster.as_str(), members.collect())
    }

    /// Sets the revision of all members' data.
    #[must_use]
    pub fn revision(self, revision: i64) -> Self {
        self.with_model_change(|world| world.set_revision(revision))
    }

    /// Fills the etcd database and raises its `NOSPACE` alarm.
    #[must_use]
    pub fn with_full_database(self, filled: QuotaFullCause) -> Self {
        self.with_model_change(|world| {
            world
                .rooms
                .insert(world::INITIAL_CLUSTER_ID, world::SimDatabaseSpace { filled, alarm: true });
        })
    }

    /// Renames the cluster from `c1`.
    #[must_use]
    pub fn with_cluster_name(self, cluster: &str) -> Self {
        self.with_model_change(|world| world.cluster = cluster.into())
    }

    /// Sets a member to [`SimulatedMemberState::Gone`].
    #[must_use]
    pub fn gone(self, member: &str) -> Self {
        self.set_member_state(member, SimulatedMemberState::Gone);
        self
    }

    /// Sets a member to [`SimulatedMemberState::Stopped`].
    #[must_use]
    pub fn stopped(self, member: &str) -> Self {
        self.set_member_state(member, SimulatedMemberState::Stopped);
        self
    }

    /// Sets a member to [`SimulatedMemberState::Silent`].
    #[must_use]
    pub fn with_unresponsive_member(self, member: &str) -> Self {
        self.set_member_state(member, SimulatedMemberState::Silent);
        self
    }

    /// Sets a member to [`SimulatedMemberState::Unreachable`].
    #[must_use]
    pub fn unreachable(self, member: &str) -> Self {
        self.set_member_state(member, SimulatedMemberState::Unreachable);
        self
    }

    /// Gives a member different data from the others at the same revision.
    #[must_use]
    pub fn diverged(self, member: &str) -> Self {
        self.with_model_change(|world| world.diverge_member_data(member))
    }

    /// Corrupts a member's data, and raises the `CORRUPT` alarm.
    pub fn corrupt_member(&self, member: &str) {
        self.lock_model().raise_corrupt_alarm(member, true);
    }

    /// Makes a member's service start it with `--force-new-cluster`.
    #[must_use]
    pub fn with_force_new_cluster(self, member: &str) -> Self {
        self.with_model_change(|world| {
            world.machines.entry(member.into()).and_modify(|machine| machine.flagged = true);
        })
    }

    /// Injects a fault.
    #[must_use]
    pub fn fault(self, fault: Fault) -> Self {
        self.add_fault(fault);
        self
    }

    /// Injects a fault into a running model. Calls are counted from the model's creation.
    pub fn add_fault(&self, fault: Fault) {
        self.lock_model().faults.add(fault);
    }

    /// Whether this fault has been triggered.
    pub fn was_fault_triggered(&self, wrong: &FaultBehavior) -> bool {
        self.lock_model().faults.was_triggered(wrong)
    }

    /// Removes all faults of an action.
    pub fn clear_action_faults(&self, action: &str) {
        self.lock_model().faults.clear_for_action(action);
    }

    /// Removes all faults of cluster probes.
    pub fn clear_probe_faults(&self) {
        self.lock_model().faults.clear_for_probes();
    }

    /// The `nth` call (from 1) of an action fails, without any effect.
    #[must_use]
    pub fn fail_nth_call(self, action: &str, nth: u32, kind: ErrorKind) -> Self {
        self.fault(
            Fault::new(FaultedRequestKind::Act, action, FaultBehavior::Fails(kind))
                .on_nth_call(nth),
        )
    }

    /// Every call of an action from the `nth` on fails, without any effect.
    #[must_use]
    pub fn fail_from_nth_call(self, action: &str, nth: u32, kind: ErrorKind) -> Self {
        self.fault(
            Fault::new(FaultedRequestKind::Act, action, FaultBehavior::Fails(kind))
                .from_nth_call(nth),
        )
    }

    /// The `nth` call of an action takes effect and then fails.
    #[must_use]
    pub fn fail_after_effect(self, action: &str, nth: u32, kind: ErrorKind) -> Self {
        self.fault(
            Fault::new(FaultedRequestKind::Act, action, FaultBehavior::FailsAfter(kind))
                .on_nth_call(nth),
        )
    }

    /// The `nth` call of an action never returns; see [`FakeTarget::wait_for_hung_call`].
    #[must_use]
    pub fn hang_nth_call(self, action: &str, nth: u32, moment: FaultTiming) -> Self {
        self.fault(
            Fault::new(FaultedRequestKind::Act, action, FaultBehavior::Hangs(moment))
                .on_nth_call(nth),
        )
    }

    /// Waits until a call hangs. A test can then drop the engine and start another one.
    pub async fn wait_for_hung_call(&self) {
        let mut halts = self.halted.subscribe();
        drop(halts.wait_for(|count| *count > 0).await);
    }

    /// Changes a member's state.
    pub fn set_member_state(&self, member: &str, state: SimulatedMemberState) {
        self.lock_model().set_member_state(member, state);
    }

    /// Sets whether a member's service manager answers probes. Its data directory stays readable either way.
    pub fn set_service_manager_responsive(&self, member: &str, is_managed: bool) {
        if let Some(machine) = self.lock_model().machines.get_mut(member) {
            machine.is_managed = is_managed;
        }
    }

    /// Applies a scenario's change to the model.
    pub fn change(&self, change: &SimulatedChange) {
        match change {
            SimulatedChange::Member(member, state) => self.set_member_state(member, *state),
            SimulatedChange::Partitioned(is) => self.set_partitioned(*is),
            SimulatedChange::Full(filled) => {
                let mut world = self.lock_model();
                let cluster = world.cluster_with_leader().unwrap_or(world::INITIAL_CLUSTER_ID);
                world.rooms.insert(
                    cluster,
                    world::SimDatabaseSpace {
                        filled: *filled,
                        alarm: *filled != QuotaFullCause::No,
                    },
                );
            }
            SimulatedChange::Corrupt(member, is) => {
                self.lock_model().raise_corrupt_alarm(member, *is);
            }
            SimulatedChange::NearlyFull(cause) => {
                let mut world = self.lock_model();
                world.storage.nearly_full = *cause;
                world.storage.defragmented.clear();
            }
            SimulatedChange::SlowDisk(member, is_slow) => {
                let mut world = self.lock_model();
                world.storage.slow_disks.remove(member.as_str());
                world.storage.slow_disks.extend(is_slow.then(|| MemberName::from(member.as_str())));
            }
            SimulatedChange::DamagedWal(member, is) => self.set_wal_damaged(member, *is),
            SimulatedChange::StatefulPod(node, has) => self.set_stateful_pod(node, *has),
            SimulatedChange::Tools(version) => self.set_tools_version(version),
            SimulatedChange::Node(node, state) => self.set_node(node, *state),
            SimulatedChange::Cordoned(node) => self.cordon(node),
            SimulatedChange::Api(state) => self.set_api_server_state(*state),
            SimulatedChange::Plane(member, state) => {
                self.set_control_plane_state(
                    look::host_name_of(&member.as_str().into()).as_str(),
                    *state,
                );
            }
            SimulatedChange::Certificates(member, state) => {
                self.lock_model().certificates.members.insert(member.as_str().into(), *state);
            }
            SimulatedChange::OwnCertificateExpired(is) => {
                self.lock_model().certificates.is_own_expired = *is;
            }
            SimulatedChange::Isolated(is) => self.set_network_isolated(*is),
            SimulatedChange::Machine(name, state) => self.set_machine_state(name, *state),
            SimulatedChange::Controller(name, state) => self.set_controller_state(name, *state),
            SimulatedChange::Condition(node, condition, holds) => {
                self.set_node_condition(node, condition, *holds);
            }
        }
    }

    /// Replaces `member` in the inventory with `name` on a new, empty machine. The old machine is no longer in the
    /// inventory.
    pub fn replace_member_machine(&self, member: &str, name: &str) {
        let url = MemberName::from(look::peer_url(&member.into()));
        self.lock_model().replace_member_machine(member, &url, name);
    }

    /// Replaces a member's data with a forked history at `revision`, keeping its member and cluster IDs.
    pub fn fork_member_data(&self, member: &str, revision: i64) {
        let mut world = self.lock_model();
        let data = world.machines.get_mut(member).and_then(|machine| machine.data.as_mut());
        if let Some(data) = data {
            (data.mark, data.history, data.revision) =
                (!data.mark, world::FORKED_HISTORY, revision);
        }
    }

    /// Changes a stopped member's WAL, as if it had started, written and exited between two probes.
    pub fn modify_wal(&self, member: &str) {
        let mut world = self.lock_model();
        let log = world.next_unique_number();
        let data = world.machines.get_mut(member).and_then(|machine| machine.data.as_mut());
        if let Some(data) = data {
            data.log = log;
        }
    }

    /// Puts back a run's claim on the cluster, the file that keeps other runs from repairing it. This happens when a
    /// host returns that was unreachable when the run removed its claim files.
    pub fn restore_stale_claim(&self, run: RunId, since: Time) {
        let by = "the model".to_owned();
        self.lock_model().claim = Some(Claim { run, by, since, since_renewal: Duration::ZERO });
    }

    /// Stores a backup of the member's current data on its host.
    pub fn back_up(&self, member: &str) {
        model::back_up(&mut self.lock_model(), member);
    }

    /// Isolates quorate from the network, or reconnects it. While it is isolated, none of its control targets answers.
    /// These are the endpoints outside the cluster that quorate probes to test its own network.
    pub fn set_network_isolated(&self, blind: bool) {
        self.lock_model().blind = blind;
    }

    /// Sets the control targets, and whether each answers.
    pub fn set_control_targets(&self, targets: &[(&'static str, bool)]) {
        self.lock_model().control_targets = targets.to_vec();
    }

    /// Makes each cluster probe take this long, as when it waits for an unresponsive member.
    pub fn set_probe_delay(&self, slow: Duration) {
        self.lock_model().slow = slow;
    }

    /// Partitions the members from each other, or heals the partition. quorate can still reach all of them.
    pub fn set_partitioned(&self, partitioned: bool) {
        self.lock_model().partitioned = partitioned;
    }

    /// Sets the silences that Alertmanager lists.
    pub fn set_silences(&self, silences: Vec<quorate_domain::alert::silence::Silence>) {
        self.lock_model().silences = silences;
    }

    /// Sets the alerts that Alertmanager lists. `None` means that there is no Alertmanager.
    pub fn set_alerts(&self, alerts: Option<Vec<AlertState>>) {
        self.lock_model().alerts = alerts;
    }

    /// Sets the version of the etcd tools on the hosts. The members always run 3.5.16.
    pub fn set_tools_version(&self, version: &str) {
        self.lock_model().tools = version.into();
    }

    /// Performs `count` client writes. Returns whether the cluster accepted them.
    pub fn write_as_client(&self, count: i64) -> bool {
        self.lock_model().write_as_client(count)
    }

    /// Every effect so far, in order: action and subject (the member's name, or an id).
    pub fn effects(&self) -> Vec<(String, String)> {
        self.lock_model().effects.clone()
    }

    /// How often an action took effect.
    pub fn effect_count(&self, action: &str) -> usize {
        self.lock_model().effects.iter().filter(|(name, _)| name == action).count()
    }

    /// The action and subject of every action call so far, including those that only read or had no effect.
    pub fn calls(&self) -> Vec<(String, String)> {
        self.lock_model().calls.clone()
    }

    /// The cluster ID and revision of the data in a member's data directory.
    pub fn cluster_id_and_revision(&self, member: &str) -> Option<(String, i64)> {
        let world = self.lock_model();
        let data = world.machines.get(member)?.data.as_ref()?;
        Some((data.cluster_id.to_string(), data.revision))
    }

    /// The names of the voters of the cluster that has a leader.
    pub fn voters(&self) -> Vec<MemberName> {
        let world = self.lock_model();
        world.cluster_with_leader().map_or_default(|id| world.voters(id))
    }

    /// Whether a member's process runs, and does not hang.
    pub fn is_member_running(&self, member: &str) -> bool {
        let world = self.lock_model();
        let process = world.machines.get(member).and_then(|machine| machine.process.as_ref());
        process.is_some_and(|process| !process.hung)
    }

    /// Whether a member is still masked, or still has arguments that a run set.
    pub fn has_leftover_changes(&self, member: &str) -> bool {
        self.lock_model()
            .machines
            .get(member)
            .is_some_and(|machine| machine.args.is_some() || machine.masked)
    }
}

#[cfg(test)]
mod tests;
