//! A model of an etcd cluster on hosts, for scenarios and fast tests of the engine: no process, file or network.
//!
//! It behaves as the real targets do where the engine can tell the difference: outputs have the
//! catalogue's shape, effects show in the next look, probes ask the model. It counts every effect,
//! fails or halts the calls a test names. It is not reachable from any configuration.

mod faults;
mod kubernetes;
#[cfg(any(test, feature = "lives"))]
pub mod lives;
mod look;
mod model;
mod nodes;
mod planes;
mod queries;
mod services;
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

pub use self::faults::{Ask, Fault, Moment, Wrong};
use self::world::World;
pub use quorate_domain::rules::scenario::state::{ApiState, Filled, NodeState, PlaneState, State};
use quorate_domain::{
    base::{
        id::{MemberName, RunId},
        time::Time,
    },
    etcd::recovery::claim::Claim,
    inventory::{Cluster, sample},
    rules::{action::ErrorKind, scenario::state::Change},
};
use quorate_targets::AlertState;

/// The model; clones share one world, so that a second engine finds what the first one left.
#[derive(Clone)]
pub struct FakeTarget {
    world: Arc<Mutex<World>>,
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
        Self::of(&members)
    }

    /// The same, of a list.
    pub fn of(members: &[&str]) -> Self {
        Self {
            world: Arc::new(Mutex::new(World::new(members))),
            halted: Arc::new(watch::Sender::new(0)),
        }
    }

    /// The world as it is by now.
    fn world(&self) -> MutexGuard<'_, World> {
        let mut world = self.world.lock().unwrap_or_else(PoisonError::into_inner);
        work::catch_up(&mut world, Instant::now());
        world
    }

    fn with(self, change: impl FnOnce(&mut World)) -> Self {
        change(&mut self.world());
        self
    }

    /// The inventory entry that fits the model: mode `auto`, a loss budget of 100 revisions, no
    /// Prometheus, no Alertmanager. A test changes what it is about.
    pub fn inventory(&self) -> Cluster {
        let world = self.world();
        let members = world.order.iter().map(|name| sample::member(name.as_str()));
        sample::cluster_of(world.cluster.as_str(), members.collect())
    }

    /// All members' data is at this revision.
    #[must_use]
    pub fn revision(self, revision: i64) -> Self {
        self.with(|world| world.set_revision(revision))
    }

    /// The store is full, and its alarm stands.
    #[must_use]
    pub fn full(self, filled: Filled) -> Self {
        self.with(|world| {
            world.rooms.insert(world::FIRST_CLUSTER, world::Room { filled, alarm: true });
        })
    }

    /// The cluster goes by another name than `c1`.
    #[must_use]
    pub fn named(self, cluster: &str) -> Self {
        self.with(|world| world.cluster = cluster.into())
    }

    /// A member is [`State::Gone`].
    #[must_use]
    pub fn gone(self, member: &str) -> Self {
        self.set(member, State::Gone);
        self
    }

    /// A member is [`State::Stopped`].
    #[must_use]
    pub fn stopped(self, member: &str) -> Self {
        self.set(member, State::Stopped);
        self
    }

    /// A member is [`State::Silent`].
    #[must_use]
    pub fn silent(self, member: &str) -> Self {
        self.set(member, State::Silent);
        self
    }

    /// A member is [`State::Unreachable`].
    #[must_use]
    pub fn unreachable(self, member: &str) -> Self {
        self.set(member, State::Unreachable);
        self
    }

    /// A member is [`State::Laggard`].
    #[must_use]
    pub fn laggard(self, member: &str, lacks: i64) -> Self {
        self.set(member, State::Laggard(lacks));
        self
    }

    /// A member holds other data than the rest at the same revisions.
    #[must_use]
    pub fn diverged(self, member: &str) -> Self {
        self.with(|world| world.diverge(member))
    }

    /// A member's service starts it with `--force-new-cluster`.
    #[must_use]
    pub fn flagged(self, member: &str) -> Self {
        self.with(|world| {
            world.machines.entry(member.into()).and_modify(|machine| machine.flagged = true);
        })
    }

    /// Something goes wrong.
    #[must_use]
    pub fn fault(self, fault: Fault) -> Self {
        self.add_fault(fault);
        self
    }

    /// Something goes wrong from now on; calls are counted from the beginning of the world.
    pub fn add_fault(&self, fault: Fault) {
        self.world().faults.add(fault);
    }

    /// Whether something went wrong in this way by now.
    pub fn met(&self, wrong: &Wrong) -> bool {
        self.world().faults.has_hit(wrong)
    }

    /// Nothing goes wrong any more with an action.
    pub fn heal(&self, action: &str) {
        self.world().faults.heal(action);
    }

    /// Nothing goes wrong with looks any more.
    pub fn heal_looks(&self) {
        self.world().faults.heal_looks();
    }

    /// The `nth` call (from 1) of an action fails, without any effect.
    #[must_use]
    pub fn fail(self, action: &str, nth: u32, kind: ErrorKind) -> Self {
        self.fault(Fault::new(Ask::Act, action, Wrong::Fails(kind)).nth(nth))
    }

    /// Every call of an action from the `nth` on fails, without any effect.
    #[must_use]
    pub fn fail_from(self, action: &str, nth: u32, kind: ErrorKind) -> Self {
        self.fault(Fault::new(Ask::Act, action, Wrong::Fails(kind)).from(nth))
    }

    /// The `nth` call of an action takes effect and then fails.
    #[must_use]
    pub fn fail_after(self, action: &str, nth: u32, kind: ErrorKind) -> Self {
        self.fault(Fault::new(Ask::Act, action, Wrong::FailsAfter(kind)).nth(nth))
    }

    /// The `nth` call of an action never returns; see [`FakeTarget::halted`].
    #[must_use]
    pub fn halt(self, action: &str, nth: u32, moment: Moment) -> Self {
        self.fault(Fault::new(Ask::Act, action, Wrong::Hangs(moment)).nth(nth))
    }

    /// Waits until a call halted; then the test drops the engine and starts another one.
    pub async fn halted(&self) {
        let mut halts = self.halted.subscribe();
        drop(halts.wait_for(|count| *count > 0).await);
    }

    /// Something happens to a member.
    pub fn set(&self, member: &str, state: State) {
        self.world().set(member, state);
    }

    /// Whether the service manager of a member answers looks; its host shows the data all the same.
    pub fn set_managed(&self, member: &str, is_managed: bool) {
        if let Some(machine) = self.world().machines.get_mut(member) {
            machine.is_managed = is_managed;
        }
    }

    /// Something happens to any part of the cluster.
    pub fn change(&self, change: &Change) {
        match change {
            Change::Member(member, state) => self.set(member, *state),
            Change::Partitioned(is) => self.set_partitioned(*is),
            Change::Full(filled) => {
                let mut world = self.world();
                let cluster = world.leading().unwrap_or(world::FIRST_CLUSTER);
                world
                    .rooms
                    .insert(cluster, world::Room { filled: *filled, alarm: *filled != Filled::No });
            }
            Change::Tools(version) => self.set_tools(version),
            Change::Node(node, state) => self.set_node(node, *state),
            Change::Cordoned(node) => self.cordon(node),
            Change::Api(state) => self.set_api(*state),
            Change::Plane(member, state) => {
                self.set_plane(look::host(&member.as_str().into()).as_str(), *state);
            }
            Change::Blind(is) => self.set_blind(*is),
        }
    }

    /// A member of this name has a new and empty machine, and the old one is in no inventory any more.
    pub fn move_away(&self, member: &str, name: &str) {
        let url = MemberName::from(look::peer_url(&member.into()));
        self.world().move_away(member, &url, name);
    }

    /// Somebody has put other data under a member, with its ids.
    pub fn swap_data(&self, member: &str, revision: i64) {
        let mut world = self.world();
        let data = world.machines.get_mut(member).and_then(|machine| machine.data.as_mut());
        if let Some(data) = data {
            (data.mark, data.history, data.revision) = (!data.mark, world::FORK, revision);
        }
    }

    /// A member's log is not what it was, although nothing runs: it ran, wrote and ended unseen.
    pub fn touch(&self, member: &str) {
        let mut world = self.world();
        let log = world.fresh();
        let data = world.machines.get_mut(member).and_then(|machine| machine.data.as_mut());
        if let Some(data) = data {
            data.log = log;
        }
    }

    /// A host is back that was silent when this run ended: the run's claim still stands there.
    pub fn show_claim(&self, run: RunId, since: Time) {
        let by = "the model".to_owned();
        self.world().claim = Some(Claim { run, by, since, silent: Duration::ZERO });
    }

    /// The member's host keeps a backup of what it has now.
    pub fn back_up(&self, member: &str) {
        model::back_up(&mut self.world(), member);
    }

    /// No control target answers us, or all do again.
    pub fn set_blind(&self, blind: bool) {
        self.world().blind = blind;
    }

    /// A look takes this long, as where a silent member is waited for.
    pub fn set_slow(&self, slow: Duration) {
        self.world().slow = slow;
    }

    /// The members do not reach one another (we reach all), or do again.
    pub fn set_partitioned(&self, partitioned: bool) {
        self.world().partitioned = partitioned;
    }

    /// What the Alertmanager says; `None`: there is none.
    pub fn set_alerts(&self, alerts: Option<Vec<AlertState>>) {
        self.world().alerts = alerts;
    }

    /// The tools on the hosts are of this version; the members are always of 3.5.16.
    pub fn set_tools(&self, version: &str) {
        self.world().tools = version.into();
    }

    /// What Prometheus says the highest revision was; `None`: no sample.
    pub fn set_revision_max(&self, revision: Option<i64>) {
        self.world().revision_max = revision;
    }

    /// A client writes `count` times; whether the cluster had a leader that took it.
    pub fn write(&self, count: i64) -> bool {
        self.world().write(count)
    }

    /// Every effect so far, in order: action and subject (the member's name, or an id).
    pub fn effects(&self) -> Vec<(String, String)> {
        self.world().effects.clone()
    }

    /// How often an action took effect.
    pub fn effects_of(&self, action: &str) -> usize {
        self.world().effects.iter().filter(|(name, _)| name == action).count()
    }

    /// Every call of `act` so far, with and without effect, reads too.
    pub fn calls(&self) -> Vec<(String, String)> {
        self.world().calls.clone()
    }

    /// What stands in a member's data directory: cluster id and revision.
    pub fn data(&self, member: &str) -> Option<(String, i64)> {
        let world = self.world();
        let data = world.machines.get(member)?.data.as_ref()?;
        Some((data.cluster_id.to_string(), data.revision))
    }

    /// The names of the voters of the cluster that has a leader.
    pub fn voters(&self) -> Vec<MemberName> {
        let world = self.world();
        world.leading().map(|id| world.voters(id)).unwrap_or_default()
    }

    /// Whether a member's process runs, and does not hang.
    pub fn runs(&self, member: &str) -> bool {
        let world = self.world();
        let process = world.machines.get(member).and_then(|machine| machine.process.as_ref());
        process.is_some_and(|process| !process.hung)
    }

    /// Whether arguments that a run put in force are still there, or a mask.
    pub fn residue(&self, member: &str) -> bool {
        self.world()
            .machines
            .get(member)
            .is_some_and(|machine| machine.args.is_some() || machine.masked)
    }
}

#[cfg(test)]
mod tests;
