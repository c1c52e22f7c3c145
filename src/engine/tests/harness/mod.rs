//! Runs an engine on one modelled cluster, with helpers for alerts and operator commands.

pub(crate) mod crash_points;

use std::{
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use self::crash_points::{CrashGate, GatedStore, GatedTarget};
use quorate_domain::{
    alert::{Incoming, labels::Labels},
    base::{attribution::Attribution, time::Time},
    cell::commands::types::AttestationOptions,
    incident::{Incident, IncidentOutcome},
    inventory::{
        Cluster, DisruptionBudget, Endpoint, Kubernetes, LossBudget, Mode, PolicyEntry, Service,
        StatefulSet, Triggers, sample,
    },
    journal::cluster::ClusterState,
    rules::{self, Rules, playbook::phases},
    run::state::Run,
};
use quorate_engine::{
    Engine, EngineReload, Fatal, Handle, Settings,
    clock::Clock,
    commands::{CommandError, CommandReply, OperatorCommand},
};
use quorate_sim::{FakeTarget, SimulatedMemberState};
use quorate_store::{MemoryStore, memory};
use quorate_targets::{AlertState, Target};
use quorate_telemetry::metrics::{Metrics, Scrape, Series};

/// The rule files that are sorted first, so that tests can edit them by index.
const FIRST_RULE_FILES: [&str; 3] = [
    "responses/etcd-quorum-lost.yaml",
    "responses/node-not-ready.yaml",
    "playbooks/etcd-rebuild-hosts.yaml",
];

/// The shipped rules with their phases inlined, so that a test can edit any step.
pub(super) fn inlined_shipped_rules() -> Vec<(String, String)> {
    shipped_rules().into_iter().map(|(name, text)| (name, phases::inline_phases(&text))).collect()
}

/// The rules as they are shipped.
pub(super) fn shipped_rules() -> Vec<(String, String)> {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../rules");
    let names = ["responses", "playbooks"].into_iter().flat_map(|kind| {
        let entries = std::fs::read_dir(root.join(kind)).unwrap();
        entries.map(move |entry| format!("{kind}/{}", entry.unwrap().file_name().display()))
    });
    let read = |name: &String| std::fs::read_to_string(root.join(name)).unwrap();
    let mut files: Vec<_> = names.map(|name| (name.clone(), read(&name))).collect();
    files.sort_by_key(|(name, _)| {
        let place = FIRST_RULE_FILES.iter().position(|first| first == name);
        (place.unwrap_or(FIRST_RULE_FILES.len()), name.clone())
    });
    files
}

/// The shipped rules without `retry` and `renew`, so that each rung runs once and its request expires.
pub(super) fn single_pass_rules() -> Vec<(String, String)> {
    let strip =
        |text: &str| text.replace("      retry: true\n", "").replace("renew: true", "renew: false");
    shipped_rules().into_iter().map(|(name, text)| (name, strip(&text))).collect()
}

fn load_valid_rules(files: &[(String, String)]) -> Rules {
    let (loaded, found) = rules::load(files, &quorate_targets::dispatch::catalogue::catalogue());
    assert!(!rules::has_errors(&found), "{found:#?}");
    loaded
}

/// The alert that opens most incidents.
pub(super) const QUORUM_ALERT: &str = "etcdInsufficientMembers";

/// Part of the last record before a rebuild's point of no return.
pub(super) const SWAP_IN_DONE_RECORD: &str = r#""event":"step_done","step":"swap_in""#;

/// The operator and reason attached to test commands.
pub(super) fn sample_attribution() -> Attribution {
    Attribution { by: "ann".into(), reason: "looked at it".into() }
}

/// Three members at revision 100.
pub(super) fn three_member_cluster() -> FakeTarget {
    FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1").revision(100)
}

/// The configuration of an `EngineHarness`.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent setting")]
pub(super) struct HarnessConfig {
    pub(super) mode: Mode,
    pub(super) policy: Vec<PolicyEntry>,
    pub(super) triggers: Triggers,
    /// How many revisions may be lost in mode `auto`.
    pub(super) budget: u64,
    pub(super) members: Vec<&'static str>,
    /// Whether the inventory names an Alertmanager.
    pub(super) alertmanager: bool,
    pub(super) retention: Duration,
    /// Files to load in place of the shipped ones.
    pub(super) rules: Option<Vec<(String, String)>>,
    /// Additional clusters, in mode `auto` with the same loss budget.
    pub(super) others: Vec<FakeTarget>,
    /// Whether the inventory includes the main test cluster, `c1`.
    pub(super) names_first: bool,
    /// How many steps may act at once.
    pub(super) runs_concurrent: usize,
    /// Whether the members are the pods of a `StatefulSet`.
    pub(super) on_pods: bool,
    /// Whether the inventory has only `etcd.endpoints`.
    pub(super) endpoints_only: bool,
    pub(super) disruption_budget: DisruptionBudget,
}

impl HarnessConfig {
    /// Like `new`, with a loss budget of only 3 revisions.
    pub(super) fn with_small_loss_budget(mode: Mode) -> Self {
        Self { budget: 3, ..Self::new(mode) }
    }

    /// Three members, the shipped rules.
    pub(super) fn new(mode: Mode) -> Self {
        Self {
            mode,
            policy: Vec::new(),
            triggers: Triggers::Alerts,
            budget: 1000,
            members: vec!["m1", "m2", "m3"],
            alertmanager: false,
            retention: Duration::from_hours(2160),
            rules: None,
            others: Vec::new(),
            names_first: true,
            runs_concurrent: 4,
            on_pods: false,
            endpoints_only: false,
            disruption_budget: DisruptionBudget::default(),
        }
    }
}

fn inventory_entry(setup: &HarnessConfig) -> Cluster {
    let endpoint = |url: &str| Endpoint::unauthenticated(url);
    Cluster {
        alertmanager: setup.alertmanager.then(|| endpoint("http://alertmanager:9093")),
        control_targets: Vec::new(),
        mode: setup.mode,
        policy: setup.policy.clone(),
        triggers: setup.triggers,
        disruption_budget: setup.disruption_budget,
        loss_budget: Some(LossBudget::Revisions(setup.budget)),
        ..sample::cluster(setup.members.iter().copied())
    }
}

/// One engine on one modelled cluster.
pub(super) struct EngineHarness {
    pub(super) target: FakeTarget,
    pub(super) store: Arc<MemoryStore>,
    pub(super) handle: Handle,
    pub(super) metrics: Arc<Metrics>,
    pub(super) gate: Arc<CrashGate>,
    pub(super) setup: HarnessConfig,
    pub(super) settings: Settings,
    pub(super) clusters: Vec<(Arc<Cluster>, Arc<dyn Target>)>,
    /// Starts an orderly shutdown.
    pub(super) cancel: CancellationToken,
    /// The main loop's task. It ends by itself only on a fatal error.
    pub(super) task: JoinHandle<Result<(), Fatal>>,
    /// The engine's wall clock time at the instant `began`.
    epoch: Time,
    began: tokio::time::Instant,
}

impl EngineHarness {
    /// Starts an engine; call within a paused runtime.
    pub(super) async fn start(target: FakeTarget, mode: Mode, budget: u64) -> Self {
        Self::start_with(target, HarnessConfig { budget, ..HarnessConfig::new(mode) }).await
    }

    /// Starts an engine with a custom setup.
    pub(super) async fn start_with(target: FakeTarget, setup: HarnessConfig) -> Self {
        Self::start_on_store(target, memory(), setup, Time(1_800_000_000_000)).await
    }

    /// Like `start_with`, and waits 30 s so that the engine has probed the cluster.
    pub(super) async fn start_probed(target: FakeTarget, setup: HarnessConfig) -> Self {
        let bed = Self::start_with(target, setup).await;
        bed.advance_secs(30).await;
        bed
    }

    /// Starts an engine on an existing store.
    pub(super) async fn start_on_store(
        target: FakeTarget,
        store: Arc<MemoryStore>,
        setup: HarnessConfig,
        epoch: Time,
    ) -> Self {
        static SHIPPED_RULES: OnceLock<Rules> = OnceLock::new();
        let loaded = match &setup.rules {
            None => SHIPPED_RULES.get_or_init(|| load_valid_rules(&shipped_rules())).clone(),
            Some(files) => load_valid_rules(files),
        };
        let settings = Settings {
            rules: Arc::new(loaded),
            catalogue: quorate_targets::dispatch::catalogue::catalogue(),
            look_every: Duration::from_secs(10),
            looks_concurrent: 4,
            looks_waiting: 64,
            runs_concurrent: setup.runs_concurrent,
            retention: setup.retention,
            store_on_target: false,
            shutdown_grace: Duration::from_secs(30),
        };
        let metrics = Arc::new(Metrics::new("test", "test"));
        let gate = Arc::new(CrashGate::default());
        let gated = Arc::new(GatedTarget(target.clone(), gate.clone()));
        let journal = Arc::new(GatedStore(store.clone(), gate.clone()));
        let kubernetes = target.has_nodes().then_some(Kubernetes::InCluster);
        let mut cluster = Cluster { kubernetes, ..inventory_entry(&setup) };
        target.sync_inventory_hosts(&mut cluster);
        for member in cluster.etcd.members.iter_mut().filter(|_| setup.on_pods) {
            let [namespace, name, agent_image] = ["etcd", "etcd", "quorate"].map(String::from);
            let set = StatefulSet { namespace, name, container: None, agent_image };
            member.service = Service::StatefulSet(Box::new(set));
        }
        if setup.endpoints_only {
            target.use_endpoints_only(&mut cluster);
        }
        let first = (Arc::new(cluster), gated as Arc<dyn Target>);
        let others = setup.others.iter().map(|other| {
            let loss_budget = Some(LossBudget::Revisions(setup.budget));
            let cluster = Cluster { loss_budget, ..other.inventory() };
            (Arc::new(cluster), Arc::new(other.clone()) as Arc<dyn Target>)
        });
        let clusters = setup.names_first.then_some(first).into_iter().chain(others);
        let clusters: Vec<(Arc<Cluster>, Arc<dyn Target>)> = clusters.collect();
        let (kept, named) = (settings.clone(), clusters.clone());
        let clock = Clock::at(epoch);
        let started = Engine::start(settings, named, Vec::new(), journal, metrics.clone(), clock);
        let (engine, handle) = started.await.unwrap_or_else(|error| panic!("{error}"));
        let cancel = CancellationToken::new();
        let task = tokio::spawn(engine.run(cancel.clone()));
        let began = tokio::time::Instant::now();
        let (settings, clusters) = (kept, clusters);
        Self {
            target,
            store,
            handle,
            metrics,
            gate,
            setup,
            settings,
            clusters,
            cancel,
            task,
            epoch,
            began,
        }
    }

    /// Kills the engine and starts another on the durable state.
    pub(super) async fn crash_and_restart(self) -> Self {
        self.crash_with_downtime(0).await
    }

    /// Like `crash_and_restart`, after the wall clock was set forward by this many seconds.
    pub(super) async fn crash_and_step_clock(mut self, seconds: i64) -> Self {
        self.epoch = Time(self.epoch.0 + seconds * 1000);
        self.crash_and_restart().await
    }

    /// Like `crash_and_restart`, with this many seconds of downtime.
    pub(super) async fn crash_with_downtime(mut self, seconds: u64) -> Self {
        self.task.abort();
        drop((&mut self.task).await);
        self.cancel.cancel();
        let store = self.store.restart();
        advance_paused_clock(Duration::from_secs(seconds)).await;
        self.restart_on_store(store).await
    }

    /// Reloads with other rules.
    pub(super) async fn reload_rules(&self, files: &[(String, String)]) {
        let settings =
            Settings { rules: Arc::new(load_valid_rules(files)), ..self.settings.clone() };
        self.reload(settings, self.clusters.clone()).await;
    }

    /// Reloads with another inventory.
    pub(super) async fn reload_clusters(&self, clusters: Vec<(Arc<Cluster>, Arc<dyn Target>)>) {
        self.reload(self.settings.clone(), clusters).await;
    }

    /// Reloads with another limit on concurrent actions.
    pub(super) async fn reload_limits(&self, runs_concurrent: usize) {
        let settings = Settings { runs_concurrent, ..self.settings.clone() };
        self.reload(settings, self.clusters.clone()).await;
    }

    async fn reload(&self, settings: Settings, clusters: Vec<(Arc<Cluster>, Arc<dyn Target>)>) {
        self.handle.reload(EngineReload { settings, clusters }, Vec::new()).await.unwrap();
        let_cells_process_alerts().await;
    }

    /// Now, by the engine's clock.
    pub(super) fn now(&self) -> Time {
        self.epoch.after(self.began.elapsed())
    }

    /// Shuts the engine down gracefully.
    pub(super) async fn stop(self) {
        self.cancel.cancel();
        self.task.await.unwrap().unwrap();
    }

    /// Waits up to an hour for the main loop to end, and returns its result.
    pub(super) async fn wait_for_exit(&mut self) -> Result<(), Fatal> {
        let ended = tokio::time::timeout(Duration::from_hours(1), &mut self.task).await;
        ended.expect("it goes on as if nothing was").unwrap()
    }

    /// Starts another engine on the durable state, after the previous one has ended.
    pub(super) async fn restart(self) -> Self {
        let store = self.store.restart();
        self.restart_on_store(store).await
    }

    async fn restart_on_store(self, store: Arc<MemoryStore>) -> Self {
        let epoch = self.epoch.after(self.began.elapsed());
        Self::start_on_store(self.target, store, self.setup, epoch).await
    }

    /// Advances the clock by this many seconds.
    pub(super) async fn advance_secs(&self, seconds: u64) {
        advance_paused_clock(Duration::from_secs(seconds)).await;
    }

    /// Sends a firing or resolved alert for `c1`.
    pub(super) async fn send_alert(&self, name: &str, extra: &[(&str, &str)], firing: bool) {
        self.send_alert_for("c1", name, extra, firing).await;
    }

    /// Sends a firing or resolved alert for the given cluster.
    pub(super) async fn send_alert_for(
        &self,
        cluster: &str,
        name: &str,
        extra: &[(&str, &str)],
        firing: bool,
    ) {
        let now = self.now();
        let labels =
            [("alertname", name), ("cluster", cluster)].into_iter().chain(extra.iter().copied());
        let incoming = Incoming {
            labels: Labels::new(labels),
            firing,
            starts_at: now,
            ends_at: (!firing).then_some(now),
            silenced: None,
            annotations: None,
        };
        self.handle.submit_alerts(vec![incoming]).await.unwrap();
        let_cells_process_alerts().await;
    }

    /// The alert as an Alertmanager lists it.
    pub(super) fn listed_alert(&self, name: &str, silenced: bool) -> AlertState {
        let labels = Labels::new([("alertname", name), ("cluster", "c1")]);
        AlertState { labels, starts_at: self.now(), silenced, annotations: None }
    }

    /// All incidents, oldest first.
    pub(super) async fn incidents(&self) -> Vec<Incident> {
        let incidents = self
            .handle
            .read(|state| state.cell("c1").unwrap().state.incidents.values().cloned().collect());
        incidents.await.unwrap()
    }

    /// The series of one gauge: the label values, joined by spaces, and the value.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "these are counts")]
    pub(super) fn gauge(&self, select: impl FnOnce(Scrape) -> Series) -> Vec<(String, u64)> {
        let mut all = Scrape::default();
        self.handle.state().scrape(&mut all);
        let series = select(all).into_samples().map(|(labels, value)| {
            let values: Vec<_> = labels.into_iter().map(|(_, value)| value).collect();
            (values.join(" "), value as u64)
        });
        series.collect()
    }

    /// All runs, oldest first.
    pub(super) async fn runs(&self) -> Vec<Run> {
        let runs = self
            .handle
            .read(|state| state.cell("c1").unwrap().state.runs.values().cloned().collect());
        runs.await.unwrap()
    }

    /// The runs of another cluster.
    pub(super) async fn runs_of(&self, cluster: &'static str) -> Vec<Run> {
        let runs = self
            .handle
            .read(|state| state.cell(cluster).unwrap().state.runs.values().cloned().collect());
        runs.await.unwrap()
    }

    /// The reason for the current decision in a response's latest incident.
    pub(super) async fn decision_reason(&self, response: &str) -> String {
        let incidents = self.incidents().await;
        let incident = incidents.iter().rev().find(|i| i.subject.response.as_str() == response);
        let standing = incident.and_then(|incident| incident.decision.clone());
        standing.map_or("none".into(), |s| s.reason.unwrap_or(s.action))
    }

    /// Waits until `cond` holds, and panics after this many virtual seconds.
    pub(super) async fn wait_until(
        &self,
        seconds: u64,
        what: &str,
        cond: impl AsyncFn(&Self) -> bool,
    ) {
        for _ in 0..seconds * 2 {
            if cond(self).await {
                return;
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        let runs = self.runs().await;
        let incidents = self.incidents().await;
        panic!(
            "not within {seconds} s: {what}\n{incidents:#?}\n{:#?}",
            runs.last().map(|run| (
                run.state(),
                &run.parked,
                &run.unwind,
                &run.finished,
                &run.steps
            ))
        );
    }

    /// Prints what happened; shown only where a test fails.
    pub(super) async fn print_history(&self) {
        for incident in self.incidents().await {
            println!("{} {}", incident.subject.response, incident.subject);
            incident.timeline.iter().for_each(|(at, line)| println!("  {at} {line}"));
        }
        for run in self.runs().await {
            println!("run {} {:?} {:?}", run.state(), run.finished, run.parked);
            let mut steps: Vec<_> = run.steps.iter().collect();
            steps.sort_by_key(|(_, row)| row.order);
            for (path, row) in steps {
                println!("  {path} {:?} {:?}", row.args, row.status);
            }
            run.cleanup_entries
                .iter()
                .for_each(|(key, row)| println!("  {key:?} {:?}", row.status));
        }
    }

    /// Stops `m2` and `m3`, and attests them as permanently lost for `lasts` seconds.
    pub(super) async fn stop_and_attest_majority(&self, lasts: u64) {
        self.target.set_member_state("m2", SimulatedMemberState::Stopped);
        self.target.set_member_state("m3", SimulatedMemberState::Stopped);
        self.advance_secs(11).await;
        for member in ["m2", "m3"] {
            self.attest(member, lasts).await.unwrap();
        }
    }

    /// Attests a member as permanently lost for `lasts` seconds.
    pub(super) async fn attest(
        &self,
        member: &str,
        lasts: u64,
    ) -> Result<CommandReply, CommandError> {
        let (cluster, member) = ("c1".into(), member.into());
        let lasts = Duration::from_secs(lasts);
        let terms =
            AttestationOptions { despite_data: true, ..AttestationOptions::valid_for(lasts) };
        self.command(OperatorCommand::Attest {
            cluster,
            member,
            attribution: sample_attribution(),
            terms,
        })
        .await
    }

    /// Destroys `m2` and `m3` with their data, and fires the quorum alert.
    pub(super) async fn lose_majority(&self) {
        self.target.set_member_state("m2", SimulatedMemberState::Gone);
        self.target.set_member_state("m3", SimulatedMemberState::Gone);
        self.send_alert(QUORUM_ALERT, &[], true).await;
    }

    /// Stops `m2` and `m3`, keeping their data, and fires the quorum alert.
    pub(super) async fn stop_majority_and_alert(&self) {
        self.target.set_member_state("m2", SimulatedMemberState::Stopped);
        self.target.set_member_state("m3", SimulatedMemberState::Stopped);
        self.send_alert(QUORUM_ALERT, &[], true).await;
    }

    /// Waits until the quorum incident's decision has this reason.
    pub(super) async fn wait_for_decision_reason(&self, seconds: u64, reason: &str) {
        let holds = async |bed: &Self| bed.decision_reason("etcd-quorum-lost").await == reason;
        self.wait_until(seconds, reason, holds).await;
    }

    /// Waits for the first run to end or park.
    pub(super) async fn wait_until_finished_or_parked(&self, seconds: u64) -> Run {
        let rests = async |bed: &Self| {
            bed.runs().await.first().is_some_and(|r| r.finished.is_some() || r.parked.is_some())
        };
        self.wait_until(seconds, "the run rests", rests).await;
        self.runs().await.swap_remove(0)
    }

    /// Waits for the first run to request approval.
    pub(super) async fn wait_for_approval_request(&self) -> Run {
        let asks =
            async |bed: &Self| bed.runs().await.first().is_some_and(Run::is_awaiting_approval);
        self.wait_until(300, "the run asks", asks).await;
        self.runs().await.swap_remove(0)
    }

    /// Approves a run.
    pub(super) async fn approve(
        &self,
        run: &Run,
        max_loss: Option<u64>,
    ) -> Result<CommandReply, CommandError> {
        let yes = OperatorCommand::Approve {
            run: run.id,
            attribution: sample_attribution(),
            digest: None,
            max_loss,
        };
        self.command(yes).await
    }

    /// How the first incident ended.
    pub(super) async fn first_incident_outcome(&self) -> Option<IncidentOutcome> {
        self.incidents().await.first()?.closed.as_ref().map(|(outcome, _)| *outcome)
    }

    /// Reads a value from the journaled state of `c1`.
    pub(super) async fn read_cluster_state<T: Send + 'static>(
        &self,
        look: impl FnOnce(&ClusterState) -> T + Send + 'static,
    ) -> T {
        let known = self.handle.read(|state| look(&state.cell("c1").unwrap().state));
        known.await.unwrap()
    }

    /// Sends an operator command, and panics if it gets no reply within an hour.
    pub(super) async fn command(
        &self,
        command: OperatorCommand,
    ) -> Result<CommandReply, CommandError> {
        let answer = tokio::time::timeout(Duration::from_hours(1), self.handle.command(command));
        answer.await.expect("an order is answered")
    }

    /// The next steps that a run's page shows.
    pub(crate) fn advice_for(&self, run: &Run) -> String {
        let view = quorate_explain::RunView::detailed(
            &self.handle.state().cell("c1").unwrap(),
            run,
            self.now(),
        );
        let steps = quorate_explain::advice::run_steps(&view);
        steps.iter().flat_map(quorate_explain::NextStepView::lines).collect::<Vec<_>>().join("\n")
    }
}

/// Lets the cells process acknowledged alerts. The paused clock advances only when all tasks are idle.
pub(super) async fn let_cells_process_alerts() {
    advance_paused_clock(Duration::from_millis(1)).await;
}

/// Advances the paused clock, running everything that becomes due in order.
pub(super) async fn advance_paused_clock(span: Duration) {
    tokio::time::sleep_until(tokio::time::Instant::now() + span).await;
}
