//! Halts the engine after a chosen journal commit, as a kill would.
//!
//! After that commit nothing becomes durable and no effect starts. The test then starts another engine on the same
//! store.

use std::{
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use futures::{future::BoxFuture, stream::BoxStream};
use tokio::sync::Notify;

use quorate_domain::{
    api_server::evidence::ApiServerEvidence,
    base::{
        id::{HostName, RunId},
        time::Time,
    },
    cell::effect::NamedPrometheusQuery,
    etcd::probe::evidence::EtcdEvidence,
    host::{evidence::HostReadings, power::PowerReading},
    inventory::discovery::DiscoveredMembers,
    journal::kept::RetainedMemberFiles,
    node::evidence::NodesEvidence,
    rules::{
        action::{Call, CallSuccess, ErrorKind, Failure, InterruptedCallStatus},
        expr::Value,
    },
    run::listing::ListedCommand,
};
use quorate_sim::FakeTarget;
use quorate_store::{
    AlertRow, Append, Batch, CommitFuture, Entry, Fence, MemoryStore, ObservedRow, Store,
    StoreError, StreamHead, StreamName,
};
use quorate_targets::{AlertState, Deadline, Depth, Target, Toolsets, monitoring::notice::Notice};

/// The crash point and injected faults that a test's store and target share. The gate *shuts* when the crash point is
/// reached, and all later commits hang.
#[derive(Debug, Default)]
pub(crate) struct CrashGate {
    /// The number of journal commits so far.
    seen: AtomicUsize,
    /// The number of the commit after which the gate shuts.
    last: AtomicUsize,
    /// Whether actions also hang once the gate is shut.
    effects_too: AtomicBool,
    /// The gate shuts after the first commit with a record that contains this text.
    last_record: Mutex<Option<&'static str>>,
    shut: AtomicBool,
    /// Notified when the gate shuts.
    bell: Notify,
    /// The number of the commit to inject a fault into, and its outcome.
    trouble: Mutex<Option<(usize, InjectedCommitOutcome)>>,
    sizes: Mutex<Vec<usize>>,
    /// The number of Alertmanager requests so far.
    reconciled: AtomicUsize,
    /// The fault to inject into the next Alertmanager request.
    pub(crate) next_question: Mutex<Option<AlertmanagerFault>>,
    /// Whether Alertmanager fails to list its alerts.
    pub(crate) fails_alerts: AtomicBool,
    /// Whether Alertmanager is up, but fails to list its silences.
    pub(crate) fails_silences: AtomicBool,
    /// Whether a cell step panics when it lists commands.
    pub(crate) breaks_steps: AtomicBool,
    /// Whether the intake panics at its next commit.
    pub(crate) breaks_intake: AtomicBool,
    /// Whether the journal cannot be read.
    pub(crate) unreadable: AtomicBool,
    /// Whether deleting journal entries fails.
    pub(crate) keeps_all: AtomicBool,
}

/// The injected outcome of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InjectedCommitOutcome {
    /// The commit reports a failure, and nothing is stored.
    NotDurable,
    /// The commit reports an unknown outcome, but is stored.
    UnknownAndThere,
    /// The commit reports an unknown outcome, and is not stored.
    UnknownAndNotThere,
}

/// How an Alertmanager request fails.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AlertmanagerFault {
    Panics,
    Hangs,
}

impl CrashGate {
    /// Sets the crash point: after this many more journal commits, all further commits hang. With `effects_too`,
    /// actions hang from then on too, even those whose start is already committed.
    pub(crate) fn shut_after_commits(&self, commits: usize, effects_too: bool) {
        self.effects_too.store(effects_too, Ordering::SeqCst);
        self.last.store(self.commit_count() + commits, Ordering::SeqCst);
    }

    /// Sets the crash point: after the first commit with a record that contains `text`, all further commits hang.
    /// Actions whose start is already committed still run.
    pub(crate) fn shut_after_record(&self, text: &'static str) {
        *self.last_record.lock().unwrap() = Some(text);
    }

    /// Whether a batch contains the record that shuts the gate.
    fn contains_trigger_record(&self, batch: &Batch) -> bool {
        let mut entries = batch.appends.iter().flat_map(|append| &append.entries);
        let text = *self.last_record.lock().unwrap();
        text.is_some_and(|text| entries.any(|entry| entry.body().contains(text)))
    }

    /// Gives the `nth` commit from now this outcome.
    pub(crate) fn schedule_commit_outcome(&self, nth: usize, outcome: InjectedCommitOutcome) {
        *self.trouble.lock().unwrap() = Some((self.commit_count() + nth, outcome));
    }

    /// The number of Alertmanager requests so far.
    pub(crate) fn alertmanager_request_count(&self) -> usize {
        self.reconciled.load(Ordering::SeqCst)
    }

    fn inject_commit_fault(&self, store: &MemoryStore) {
        let trouble = *self.trouble.lock().unwrap();
        let Some((_, outcome)) = trouble.filter(|(at, _)| *at == self.commit_count() + 1) else {
            return;
        };
        match outcome {
            InjectedCommitOutcome::NotDurable => store.fail_next(1),
            InjectedCommitOutcome::UnknownAndThere => store.fail_next_as_unknown(true),
            InjectedCommitOutcome::UnknownAndNotThere => store.fail_next_as_unknown(false),
        }
    }

    /// The number of journal commits so far.
    pub(crate) fn commit_count(&self) -> usize {
        self.seen.load(Ordering::SeqCst)
    }

    /// The number of `c1` records in each journal commit. A commit that failed and was retried appears twice.
    pub(crate) fn commit_sizes(&self) -> Vec<usize> {
        self.sizes.lock().unwrap().clone()
    }

    fn record_batch_size(&self, batch: &Batch) {
        let of_first = |append: &&Append| append.stream == StreamName::Cluster("c1".into());
        let entries = batch.appends.iter().filter(of_first).map(|append| append.entries.len());
        self.sizes.lock().unwrap().push(entries.sum());
    }

    pub(super) fn is_shut(&self) -> bool {
        self.shut.load(Ordering::SeqCst)
    }

    /// Waits until the gate shuts.
    pub(crate) async fn wait_until_shut(&self) {
        while !self.is_shut() {
            self.bell.notified().await;
        }
    }

    async fn hang_if_effects_blocked(&self) {
        if self.is_shut() && self.effects_too.load(Ordering::SeqCst) {
            futures::future::pending::<()>().await;
        }
    }
}

/// A store whose commits hang once the gate is shut.
#[derive(Debug)]
pub(crate) struct GatedStore(pub(crate) Arc<MemoryStore>, pub(crate) Arc<CrashGate>);

impl Store for GatedStore {
    fn commit(&self, batch: Batch) -> CommitFuture {
        let breaks = !batch.alerts.is_empty() && self.1.breaks_intake.load(Ordering::SeqCst);
        assert!(!breaks, "the intake breaks off for the test");
        let counts = !batch.appends.is_empty();
        if counts {
            self.1.inject_commit_fault(&self.0);
            self.1.record_batch_size(&batch);
        }
        let is_last = self.1.contains_trigger_record(&batch);
        let pending = self.0.commit(batch);
        if counts && !self.1.is_shut() {
            let seen = self.1.seen.fetch_add(1, Ordering::SeqCst) + 1;
            if is_last || seen == self.1.last.load(Ordering::SeqCst) {
                self.0.hold();
                self.1.shut.store(true, Ordering::SeqCst);
                self.1.bell.notify_one();
            }
        }
        pending
    }

    fn read(&self, stream: &StreamName, n: u64) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        if self.1.unreadable.load(Ordering::SeqCst) {
            let source = Arc::new(std::io::Error::other("no read, for the test"));
            return Box::pin(async { Err(StoreError::Read { source }) });
        }
        self.0.read(stream, n)
    }

    fn claim(&self, stream: &StreamName) -> BoxFuture<'static, Result<Fence, StoreError>> {
        self.0.claim(stream)
    }

    fn read_at(
        &self,
        stream: &StreamName,
        ns: Vec<u64>,
    ) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        self.0.read_at(stream, ns)
    }

    fn read_tails(&self) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        self.0.read_tails()
    }

    fn streams(&self) -> BoxFuture<'_, Result<Vec<StreamHead>, StoreError>> {
        self.0.streams()
    }

    fn compact(
        &self,
        stream: &StreamName,
        upto: u64,
        fence: Fence,
        snapshot: Vec<u8>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        self.0.compact(stream, upto, fence, snapshot)
    }

    fn drop_entries(
        &self,
        stream: &StreamName,
        ns: Vec<u64>,
    ) -> BoxFuture<'_, Result<(), StoreError>> {
        if self.1.keeps_all.load(Ordering::SeqCst) {
            let source = Arc::new(std::io::Error::other("the disk is full, for the test"));
            return Box::pin(async { Err(StoreError::Failed { source }) });
        }
        self.0.drop_entries(stream, ns)
    }

    fn alert_rows(&self) -> BoxStream<'_, Result<Vec<AlertRow>, StoreError>> {
        self.0.alert_rows()
    }

    fn observed(&self) -> BoxFuture<'_, Result<Vec<ObservedRow>, StoreError>> {
        self.0.observed()
    }

    fn heal(&self) {
        self.0.heal();
    }

    fn bytes(&self) -> u64 {
        self.0.bytes()
    }

    fn written_by(&self) -> Option<String> {
        self.0.written_by()
    }

    fn fatal(&self) -> BoxFuture<'static, StoreError> {
        self.0.fatal()
    }

    fn close(&self) -> BoxFuture<'static, Result<(), StoreError>> {
        self.0.close()
    }
}

/// A target whose actions can be made to hang once the test's crash point is reached.
#[derive(Clone)]
pub(crate) struct GatedTarget(pub(crate) FakeTarget, pub(crate) Arc<CrashGate>);

impl fmt::Debug for GatedTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GatedTarget").finish_non_exhaustive()
    }
}

impl Target for GatedTarget {
    fn set_discovered_members(&self, known: &Arc<DiscoveredMembers>) {
        self.0.set_discovered_members(known);
    }

    fn assess<'a>(
        &'a self,
        depth: Depth,
        now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, EtcdEvidence> {
        self.0.assess(depth, now)
    }

    fn query<'a>(&'a self, query: &'a NamedPrometheusQuery) -> BoxFuture<'a, Result<f64, String>> {
        self.0.query(query)
    }

    fn follow(&self) -> BoxFuture<'_, ()> {
        self.0.follow()
    }

    fn look_at_nodes<'a>(
        &'a self,
        leases: bool,
        now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, Option<(ApiServerEvidence, NodesEvidence)>> {
        self.0.look_at_nodes(leases, now)
    }

    fn look_at_hosts<'a>(
        &'a self,
        hosts: &'a [HostName],
        now: &'a (dyn Fn() -> Time + Send + Sync),
    ) -> BoxFuture<'a, HostReadings> {
        self.0.look_at_hosts(hosts, now)
    }

    fn node_pods<'a>(
        &'a self,
        node: &'a quorate_domain::base::id::NodeName,
    ) -> BoxFuture<'a, Option<quorate_domain::node::evidence::NodePods>> {
        self.0.node_pods(node)
    }

    fn responding_address<'a>(
        &'a self,
        node: &'a quorate_domain::base::id::NodeName,
    ) -> BoxFuture<'a, Option<std::net::IpAddr>> {
        self.0.responding_address(node)
    }

    fn probe_power<'a>(
        &'a self,
        host: &'a HostName,
        identify: bool,
    ) -> BoxFuture<'a, PowerReading> {
        self.0.probe_power(host, identify)
    }

    fn before<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Result<Value, Failure>> {
        self.0.before(call)
    }

    fn act<'a>(
        &'a self,
        call: &'a Call,
        before: &'a Value,
        deadline: &'a Deadline,
    ) -> BoxFuture<'a, Result<CallSuccess, Failure>> {
        Box::pin(async move {
            self.1.hang_if_effects_blocked().await;
            self.0.act(call, before, deadline).await
        })
    }

    fn probe<'a>(
        &'a self,
        call: &'a Call,
        before: &'a Value,
    ) -> BoxFuture<'a, InterruptedCallStatus> {
        self.0.probe(call, before)
    }

    fn announce<'a>(&'a self, notice: &'a Notice) -> BoxFuture<'a, ()> {
        self.0.announce(notice)
    }

    fn renew(&self, run: RunId) -> BoxFuture<'_, ()> {
        self.0.renew(run)
    }

    fn unclaim(&self, run: RunId) -> BoxFuture<'_, ()> {
        self.0.unclaim(run)
    }

    fn clean<'a>(
        &'a self,
        run: RunId,
        aside: &'a RetainedMemberFiles,
        deadline: &'a Deadline,
    ) -> BoxFuture<'a, Result<u64, Failure>> {
        Box::pin(async move {
            self.1.hang_if_effects_blocked().await;
            self.0.clean(run, aside, deadline).await
        })
    }

    fn commands(&self, call: &Call) -> Vec<ListedCommand> {
        assert!(!self.1.breaks_steps.load(Ordering::SeqCst), "a step breaks off for the test");
        self.0.commands(call)
    }

    fn revision_max(&self, from: Time, until: Time) -> BoxFuture<'_, Option<i64>> {
        self.0.revision_max(from, until)
    }

    fn tools(&self) -> BoxFuture<'_, Result<Toolsets, String>> {
        self.0.tools()
    }

    fn silences(
        &self,
    ) -> BoxFuture<'_, Result<Vec<quorate_domain::alert::silence::Silence>, Failure>> {
        if self.1.fails_silences.load(Ordering::SeqCst) {
            return Box::pin(async { Err(Failure::new(ErrorKind::Other, "HTTP 500")) });
        }
        self.0.silences()
    }

    fn alerts(&self) -> BoxFuture<'_, Option<Result<Vec<AlertState>, Failure>>> {
        self.1.reconciled.fetch_add(1, Ordering::SeqCst);
        let breaks = self.1.next_question.lock().unwrap().take();
        match breaks {
            None if self.1.fails_alerts.load(Ordering::SeqCst) => {
                Box::pin(async { Some(Err(Failure::new(ErrorKind::Other, "HTTP 500"))) })
            }
            None => self.0.alerts(),
            Some(AlertmanagerFault::Panics) => Box::pin(async { panic!("it panics for the test") }),
            Some(AlertmanagerFault::Hangs) => Box::pin(futures::future::pending()),
        }
    }
}
