//! Runs one engine against one simulated cluster, on a virtual clock that advances only when all tasks are idle.

use std::{io, sync::Arc, time::Duration};

use tokio::{task::JoinHandle, time::Instant};
use tokio_util::sync::CancellationToken;

use quorate_domain::{
    alert::{Incoming, labels::Matchers},
    base::{id::ClusterName, time::Time},
    cell::Cell,
    inventory::{
        Cluster, Host, Kubernetes, Service, StatefulSet, Transport, platform::ENDPOINTS_LAYOUT,
        sample,
    },
    journal::{cluster::ClusterState, record::Record},
    rules::{
        Rules,
        scenario::{REVISIONS_MAX, ScenarioCluster, state::SimulatedChange},
    },
};
use quorate_engine::{Engine, Fatal, Handle, Settings, clock::Clock, format_error_chain};
use quorate_sim::{ControlPlaneState, FakeTarget, SimulatedControllerState, SimulatedNodeState};
use quorate_store::{MemoryStore, Store as _, StreamName, memory};
use quorate_targets::{Target, dispatch::catalogue::catalogue};
use quorate_telemetry::metrics::Metrics;

/// The start time of every scenario, 2030-01-01T00:00:00Z. A time of day in a decision then reads as the elapsed time.
pub(super) const SCENARIO_START_TIME: Time = Time(1_893_456_000_000);

/// A failure of the simulation itself, as opposed to a problem in the rules.
#[derive(Debug, thiserror::Error)]
pub enum TrialError {
    /// The async runtime could not be created.
    #[error("cannot create the async runtime")]
    Runtime(#[source] io::Error),
    /// The engine did not start, has stopped, or wrote an unreadable record.
    #[error("the simulation failed: {0}")]
    Engine(String),
}

fn engine_error(error: &dyn std::error::Error) -> TrialError {
    TrialError::Engine(format_error_chain(error))
}

/// One line of an incident's timeline.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct IncidentTimelineLine {
    /// The time of the event.
    pub at: Time,
    /// The incident's response and subject.
    pub about: String,
    /// A description of the event.
    pub text: String,
}

/// Merges the timelines of all incidents in time order.
pub(super) fn merged_timeline(state: &ClusterState) -> Vec<IncidentTimelineLine> {
    let mut lines = Vec::new();
    for incident in state.incidents.values() {
        let about = format!("{} {}", incident.subject.response, incident.subject);
        let line = |at: Time, text: String| IncidentTimelineLine { at, about: about.clone(), text };
        lines.extend(incident.timeline.iter().map(|(at, text)| line(*at, text.clone())));
        let ids = incident.runs.iter().map(|(id, ..)| *id).chain(incident.diagnostic_runs());
        for run in ids.filter_map(|id| state.runs.get(&id)) {
            let failure = run.unwind.as_ref().map(|unwind| unwind.failure.message.as_str());
            let why = run.parked.as_ref().map(|parked| parked.why.as_str()).or(failure);
            lines.extend(why.map(|why| line(run.at, format!("{}: {why}", run.id.short()))));
        }
    }
    lines.sort_by_key(|line| line.at);
    lines
}

/// Builds the inventory entry of a simulated cluster.
pub fn inventory(modelled: &ScenarioCluster) -> Cluster {
    let member = |name: &String| {
        let mut member = sample::member(name);
        match modelled.layout {
            "static_pods" => {
                member.service = Service::StaticPod("/etc/kubernetes/manifests/etcd.yaml".into());
            }
            "statefulset" => {
                let [namespace, name, agent_image] = ["etcd", "etcd", "quorate"].map(String::from);
                let set = StatefulSet { namespace, name, container: None, agent_image };
                member.service = Service::StatefulSet(Box::new(set));
            }
            _ => {}
        }
        member
    };
    let members = modelled.members.iter().map(member).collect();
    let mut cluster = sample::cluster_with_members("modelled", members);
    cluster.matches = Matchers::parse(&format!("{{cluster={:?}}}", modelled.name.as_str()))
        .unwrap_or(cluster.matches);
    cluster.name = modelled.name.clone();
    cluster.labels.clone_from(&modelled.labels);
    (cluster.mode, cluster.loss_budget) = (modelled.mode, modelled.loss_budget);
    cluster.policy.clone_from(&modelled.policy);
    cluster.triggers = modelled.triggers;
    cluster.disruption_budget = modelled.disruption_budget;
    cluster.etcd.write_rate_max = modelled.write_rate_max;
    // The members stay until `TrialHarness::new` has built the model from them.
    cluster.etcd.discovery = (modelled.layout == ENDPOINTS_LAYOUT).then(Box::default);
    for (name, address) in &modelled.hosts {
        let host =
            Host { address: Some(address.clone()), ..Host::with_transport(Transport::Local) };
        cluster.hosts.insert(name.as_str().into(), host);
    }
    cluster
}

/// Builds the inventory entry of a simulated cluster. The settings that affect decisions, such as the mode and the loss
/// budget, are copied from the configured cluster `entry`.
pub(super) fn inventory_with_settings(modelled: &ScenarioCluster, entry: &Cluster) -> Cluster {
    let members = if entry.has_etcd() { modelled.members.clone() } else { Vec::new() };
    let mut cluster =
        inventory(&ScenarioCluster { layout: entry.etcd.layout(), members, ..modelled.clone() });
    (cluster.mode, cluster.loss_budget) = (entry.mode, entry.loss_budget);
    cluster.labels.clone_from(&entry.labels);
    cluster.policy.clone_from(&entry.policy);
    cluster.triggers = entry.triggers;
    cluster.disruption_budget = entry.disruption_budget;
    cluster.maintenance.clone_from(&entry.maintenance);
    cluster.etcd.write_rate_max = entry.etcd.write_rate_max;
    cluster.etcd.allow.clone_from(&entry.etcd.allow);
    cluster.node_template.clone_from(&entry.node_template);
    cluster.node_power.clone_from(&entry.node_power);
    if !entry.has_etcd() {
        for (name, host) in &entry.hosts {
            if !cluster.hosts.contains_key(name) {
                cluster.hosts.insert(name.clone(), host.clone());
            }
        }
    }
    cluster
}

/// Creates the model of a healthy cluster with these nodes and control planes, and adapts the entry to it.
pub(super) fn build_model(
    cluster: &mut Cluster,
    nodes: &[String],
    planes: &[String],
) -> FakeTarget {
    let members: Vec<&str> = cluster.etcd.members.iter().map(|one| one.name.as_str()).collect();
    let model = FakeTarget::from_members(&members).with_cluster_name(cluster.name.as_str());
    let model = model.revision(REVISIONS_MAX.into());
    for node in nodes {
        model.set_node(node, SimulatedNodeState::Ready);
    }
    for member in planes {
        model.change(&SimulatedChange::Plane(member.clone(), ControlPlaneState::Up));
    }
    if cluster.node_template.is_some() || !cluster.hosts.is_empty() {
        model.sync_inventory_hosts(cluster);
    }
    if cluster.etcd.discovery.is_some() {
        model.use_endpoints_only(cluster);
    }
    cluster.kubernetes = model.has_nodes().then_some(Kubernetes::InCluster);
    model
}

/// Runs a future to completion on a virtual clock.
pub(super) fn on_virtual_time<T>(
    work: impl Future<Output = Result<T, TrialError>>,
) -> Result<T, TrialError> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().map_err(TrialError::Runtime)?.block_on(work)
}

/// The test harness: the cluster model, the in-memory journal, and the engine once it is started.
pub(super) struct TrialHarness {
    pub(super) model: FakeTarget,
    cluster: Arc<Cluster>,
    settings: Settings,
    store: Arc<MemoryStore>,
    process: Option<TrialEngineProcess>,
}

struct TrialEngineProcess {
    handle: Handle,
    metrics: Arc<Metrics>,
    cancel: CancellationToken,
    task: JoinHandle<Result<(), Fatal>>,
    /// The engine's start time, as a simulated timestamp and as a Tokio instant.
    began: (Time, Instant),
}

impl TrialHarness {
    /// Creates a healthy cluster with these nodes and control planes. The engine is not started yet.
    pub(super) fn new(
        mut cluster: Cluster,
        nodes: &[String],
        planes: &[String],
        rules: &Arc<Rules>,
    ) -> Self {
        let model = build_model(&mut cluster, nodes, planes);
        // the defaults of a server
        let settings = Settings {
            rules: Arc::clone(rules),
            catalogue: catalogue(),
            look_every: Duration::from_secs(10),
            looks_concurrent: 64,
            looks_waiting: 64,
            runs_concurrent: 16,
            retention: Duration::from_hours(100 * 365 * 24), // keep everything for the final report
            store_on_target: false,
            shutdown_grace: Duration::from_secs(30),
        };
        Self { model, cluster: Arc::new(cluster), settings, store: memory(), process: None }
    }

    /// Gives the host of this member or node a power controller. Call this before the engine is started.
    pub(super) fn add_power_controller(&mut self, name: &str) {
        self.model.set_controller_state(name, SimulatedControllerState::Up);
        self.model.sync_inventory_hosts(Arc::make_mut(&mut self.cluster));
    }

    pub(super) fn cluster_name(&self) -> &ClusterName {
        &self.cluster.name
    }

    /// Kills any running engine, and starts a new one at time `at` from the committed journal.
    pub(super) async fn restart_engine(&mut self, at: Time) -> Result<(), TrialError> {
        if let Some(TrialEngineProcess { task, cancel, .. }) = self.process.take() {
            task.abort();
            drop(task.await);
            cancel.cancel();
            self.store = self.store.restart();
        }
        let metrics = Arc::new(Metrics::new("", ""));
        metrics.declare(&[(self.cluster_name().clone(), true)], self.settings.rules.ladders());
        // A scenario can expect a 0 of any response.
        for response in self.settings.rules.responses.keys() {
            metrics.declare_response(self.cluster_name(), response);
        }
        let target: Arc<dyn Target> = Arc::new(self.model.clone());
        let clusters = vec![(Arc::clone(&self.cluster), target)];
        let (settings, store) = (self.settings.clone(), Arc::clone(&self.store));
        let began = (at, Instant::now());
        let started = Engine::start(
            settings,
            clusters,
            Vec::new(),
            store,
            Arc::clone(&metrics),
            Clock::at(at),
        );
        let (engine, handle) = started.await.map_err(|error| engine_error(&error))?;
        let state = Arc::downgrade(handle.state());
        metrics.set_scrape(Box::new(move |to| {
            if let Some(state) = state.upgrade() {
                state.scrape(to);
            }
        }));
        let cancel = CancellationToken::new();
        let task = tokio::spawn(engine.run(cancel.clone()));
        self.process = Some(TrialEngineProcess { handle, metrics, cancel, task, began });
        Ok(())
    }

    fn running_engine(&self) -> Result<&TrialEngineProcess, TrialError> {
        let runs = self.process.as_ref().filter(|process| process.handle.is_running());
        runs.ok_or_else(|| TrialError::Engine("the engine has stopped".into()))
    }

    pub(super) fn engine_handle(&self) -> Result<&Handle, TrialError> {
        Ok(&self.running_engine()?.handle)
    }

    /// Advances the clock to `time`, running all work that is due before then.
    pub(super) async fn advance_clock_to(&self, time: Time) -> Result<(), TrialError> {
        let (epoch, instant) = self.running_engine()?.began;
        tokio::time::sleep_until(instant + time.since(epoch)).await;
        Ok(())
    }

    pub(super) async fn deliver(&self, alerts: Vec<Incoming>) -> Result<(), TrialError> {
        self.engine_handle()?
            .submit_alerts(alerts)
            .await
            .map(drop)
            .map_err(|error| engine_error(&error))
    }

    /// The cluster state that the engine last published.
    pub(super) fn cell(&self) -> Result<Arc<Cell>, TrialError> {
        let state = self.engine_handle()?.state();
        if let Some(why) = state.why_stopped(self.cluster_name()) {
            return Err(TrialError::Engine(why));
        }
        state
            .cell(self.cluster_name().as_str())
            .ok_or_else(|| TrialError::Engine("the engine has no state for the cluster".into()))
    }

    /// The text that `/metrics` would serve.
    pub(super) fn metrics(&self) -> Result<String, TrialError> {
        Ok(self.running_engine()?.metrics.render_classic())
    }

    /// Replays the journal, calls `each` with the state after every record, and returns the final state.
    pub(super) async fn replay_journal(
        &self,
        mut each: impl FnMut(&Record, Time, &ClusterState),
    ) -> Result<ClusterState, TrialError> {
        let stream = StreamName::Cluster(self.cluster_name().clone());
        let mut state = ClusterState::default();
        for entry in self.store.read(&stream, 0).await.map_err(|error| engine_error(&error))? {
            let record = Record::decode(&entry.kind, entry.ver, &entry.body);
            let record = record.map_err(|error| engine_error(&error))?;
            state.apply(&record, entry.at).map_err(|error| engine_error(&error))?;
            each(&record, entry.at, &state);
        }
        Ok(state)
    }
}
