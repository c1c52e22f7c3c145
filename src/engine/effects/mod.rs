//! Performs the effects that cells request, such as probes and actions. Each is a task with a timeout, and sends
//! exactly one input back to its cell, even if it panics.

mod alertmanager;
mod call_cancel;
pub(super) mod calls;
pub(crate) mod cell_cancel;
mod nodes;
mod power;
pub(crate) mod probe_limits;
mod queries;
mod shared_silences;

use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};

use futures::{FutureExt as _, future::join3};
use tokio::{
    runtime,
    sync::{Semaphore, mpsc},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    call_cancel::CallCancelRegistry,
    cell_cancel::CellCancelTokens,
    probe_limits::{LastProbeOutcome, ProbeLimits},
    shared_silences::SharedSilences,
};
use super::{Settings, clock::Clock, report::transfers::Transfers, shell::event::EngineEvent};
use quorate_domain::{
    base::{
        id::{ClusterName, MemberName, RunId},
        time::format_duration,
    },
    cell::{
        Cell, CellConfig,
        admit::coverage::MonitoringSurvey,
        effect::{Effect, EtcdProbeRequest, ProbePace},
        input::{EtcdProbeResult, Input, RunProbeResult},
    },
    etcd::health::preflight::Finding,
    journal::{kept::RetainedMemberFiles, record::FollowUp},
    rules::{
        action::{ActionSpec, Call},
        expr::Value,
    },
};
use quorate_targets::{Deadline, Depth, Target, permissions::RoleNeeds};
use quorate_telemetry::metrics::Metrics;

/// A cluster probe counts as hung after four times the cluster's probe timeout plus this margin.
const PROBE_HANG_MARGIN: Duration = Duration::from_secs(30);
/// The timeout for the follow-up that compares the members' data again after a rebuild.
const DATA_COMPARISON_TIMEOUT: Duration = Duration::from_mins(1);
/// The timeout for removing the data that a run kept on one member, including the wait for that member's lock.
const CLEAN_TIMEOUT: Duration = Duration::from_mins(5);

/// Spawns the cells' effects as tasks, within the concurrency limits.
#[derive(Debug)]
pub(super) struct EffectRunner {
    events: mpsc::Sender<EngineEvent>,
    clock: Clock,
    metrics: Arc<Metrics>,
    transfers: Transfers,
    /// The runtime for all effects, except routine probes under heavy load.
    pub(super) threads: runtime::Handle,
    /// The runtime for routine probes under heavy load.
    pub(super) routine: runtime::Handle,
    tasks: TaskTracker,
    calls: TaskTracker,
    cancel: CancellationToken,
    /// Cancels probes, read-only calls and other background tasks, but not the actions of runs.
    looks: CancellationToken,
    probe_limits: ProbeLimits,
    /// Separate limits for node probes, so that hung API servers take no slots from etcd probes.
    node_lanes: ProbeLimits,
    /// Limits how many actions run at once.
    acting: Arc<Semaphore>,
    /// Limits maintenance and repairs outside the control plane to half of the `acting` slots.
    chores: Arc<Semaphore>,
    call_cancels: CallCancelRegistry,
    silences: SharedSilences,
    /// Runs housekeeping, such as journal snapshots, one task at a time to limit its CPU and disk use.
    asides: Arc<Semaphore>,
    /// The current limits on concurrent probes and calls.
    sizes: (usize, usize),
}

impl EffectRunner {
    /// Creates the cancellation tokens for a new cell.
    pub(super) fn new_cell_cancel_tokens(&self) -> CellCancelTokens {
        let (looks, calls) = (self.looks.child_token(), self.cancel.child_token());
        CellCancelTokens { looks, calls, hurry: CancellationToken::new() }
    }

    pub(super) fn new(
        events: mpsc::Sender<EngineEvent>,
        settings: &Settings,
        clock: Clock,
        metrics: Arc<Metrics>,
        transfers: Transfers,
    ) -> Self {
        let cancel = CancellationToken::new();
        let ((looking, acting), waiting) = (concurrency_limits(settings), settings.looks_waiting);
        Self {
            events,
            clock,
            metrics,
            transfers,
            threads: runtime::Handle::current(),
            routine: runtime::Handle::current(),
            tasks: TaskTracker::new(),
            calls: TaskTracker::new(),
            looks: cancel.child_token(),
            cancel,
            probe_limits: ProbeLimits::new(looking, waiting),
            node_lanes: ProbeLimits::new(looking, waiting / 2),
            acting: Arc::new(Semaphore::new(acting)),
            chores: Arc::new(Semaphore::new(acting.div_ceil(2))),
            call_cancels: CallCancelRegistry::default(),
            silences: SharedSilences::default(),
            asides: Arc::new(Semaphore::new(1)),
            sizes: (looking, acting),
        }
    }

    fn spawn_tracked(&self, among: &TaskTracker, work: impl Future<Output: Send> + Send + 'static) {
        among.spawn_on(work, &self.threads);
    }

    /// Applies a reload. If a concurrency limit is lowered, running work finishes before more starts.
    pub(super) fn reload(&mut self, settings: &Settings) {
        self.silences.clear();
        let ((looking, acting), now) = (self.sizes, concurrency_limits(settings));
        for permits in self
            .probe_limits
            .active_semaphores()
            .into_iter()
            .chain(self.node_lanes.active_semaphores())
        {
            self.resize_semaphore(permits, looking, now.0);
        }
        self.resize_semaphore(&self.acting, acting, now.1);
        self.resize_semaphore(&self.chores, acting.div_ceil(2), now.1.div_ceil(2));
        self.sizes = now;
    }

    fn resize_semaphore(&self, permits: &Arc<Semaphore>, from: usize, to: usize) {
        if to >= from {
            permits.add_permits(to - from);
            return;
        }
        let (permits, cancel) = (permits.clone(), self.cancel.clone());
        let many = u32::try_from(from - to).unwrap_or(u32::MAX);
        self.spawn_tracked(&self.tasks, async move {
            let taken = cancel.run_until_cancelled(permits.acquire_many_owned(many)).await;
            if let Some(Ok(taken)) = taken {
                taken.forget();
            }
        });
    }

    /// Prevents any further action from starting.
    pub(super) fn block_new_actions(&self) {
        self.acting.close();
    }

    /// Cancels current and future probes and read-only calls, and prevents any further action from starting.
    pub(super) fn begin_shutdown(&self) {
        self.looks.cancel();
        self.calls.close();
    }

    /// Cancels all effects, including running actions.
    pub(super) fn cancel_all_effects(&self) {
        self.cancel.cancel();
    }

    /// Completes when no call is in progress. `begin_shutdown` must have been called.
    pub(super) fn wait_until_idle(&self) -> impl Future<Output = ()> + use<> {
        let calls = self.calls.clone();
        async move { calls.wait().await }
    }

    /// Performs one effect of a cell.
    pub(super) fn perform(
        &self,
        name: &ClusterName,
        cell: &Cell,
        target: &Arc<dyn Target>,
        effect: Effect,
        (cell_cancel, last): (&CellCancelTokens, LastProbeOutcome),
    ) {
        let target = target.clone();
        let limit = cell.inventory().probe_timeout * 4 + PROBE_HANG_MARGIN;
        match effect {
            Effect::ProbeEtcd(wanted) => {
                self.spawn_cluster_probe(cell, target, wanted, (limit, last), cell_cancel);
            }
            Effect::ProbePower(wanted) => self.spawn_power_probe(name, target, wanted, cell_cancel),
            Effect::ProbeNodes(wanted) => {
                self.spawn_node_probe(name, target, wanted, limit, cell_cancel);
            }
            Effect::ProbeAddress(wanted) => {
                self.spawn_address_probe(name, target, wanted, cell_cancel);
            }
            Effect::Query { incident, began, queries } => {
                self.spawn_queries(name, target, (incident, began, queries), limit, cell_cancel);
            }
            Effect::ProbeForRuns(pace) => {
                self.spawn_run_probe(name, target, pace, limit, cell_cancel);
            }
            Effect::Call(wanted) => self.spawn_call(cell, target, *wanted, cell_cancel),
            Effect::InterruptCall(key) => self.call_cancels.cancel_call(&key),
            Effect::CompareData(follow_up, proving) => {
                let proof = cell.setup.catalogue.get(proving.action.as_str()).cloned();
                if let Some(proof) = proof {
                    let comparison = (proving, proof);
                    self.spawn_data_comparison(name, target, follow_up, comparison, cell_cancel);
                }
            }
            Effect::Unmark(follow_up, calls) => {
                self.spawn_mark_removal(name, target, follow_up, calls, cell_cancel);
            }
            Effect::Clean(run, aside) => {
                self.spawn_retained_data_cleanup(name, target, run, aside, cell_cancel);
            }
            Effect::Preflight(at_rest) => {
                self.publish_recovery_status(None, cell, &target, cell_cancel); // The previous status update may have failed.
                let (probe_limits, hurry) = (self.probe_limits.clone(), cell_cancel.hurry.clone());
                let routine = self.routine_probe_runtime(cell);
                let needed = role_needs(&cell.setup);
                let (events, cluster) = (self.events.clone(), name.clone());
                let work = async move {
                    let attempt = || {
                        let found =
                            run_preflight_checks(target.clone(), at_rest.clone(), needed.clone());
                        tokio::time::timeout(
                            limit,
                            probe_limits.offload_if_saturated(&routine, &hurry, found),
                        )
                    };
                    let found = probe_limits.run_within_limits(last, &hurry, attempt).await;
                    let (found, survey) = found.unwrap_or_default();
                    if !found.is_empty() {
                        let survey = Input::MonitoringSurveyed(Box::new(survey));
                        // If the engine has stopped, it needs no results either.
                        events.send(EngineEvent::Input(cluster, survey)).await.ok();
                    }
                    Input::PreflightDone(found)
                };
                let failed = |_| Input::PreflightDone(Vec::new());
                self.spawn_cell_task(name, cell_cancel.looks.clone(), Duration::MAX, work, failed);
            }
            Effect::Renew(run) => {
                let work = async move { target.renew(run).await }.map(|()| Input::Wake);
                self.spawn_cell_task(name, cell_cancel.looks.clone(), limit, work, |_| Input::Wake);
            }
            Effect::Unclaim(run) => {
                let work = async move { target.unclaim(run).await }.map(|()| Input::Wake);
                self.spawn_cell_task(name, cell_cancel.looks.clone(), limit, work, |_| Input::Wake);
            }
            Effect::FetchAlerts | Effect::Answer(..) => {} // The main loop handles these itself.
        }
    }

    /// Spawns work that produces one input for a cell. After a panic or timeout, `failed` builds that input instead.
    /// Cancelled work sends nothing, since the cell has stopped.
    pub(super) fn spawn_cell_task(
        &self,
        name: &ClusterName,
        cancel: CancellationToken,
        limit: Duration,
        work: impl Future<Output = Input> + Send + 'static,
        failed: impl FnOnce(String) -> Input + Send + 'static,
    ) {
        let (events, name) = (self.events.clone(), name.clone());
        // Without the box, the task would hold three copies of the future, and thousands of tasks may be waiting.
        let work = Box::pin(work);
        self.spawn_tracked(&self.tasks, async move {
            let work = AssertUnwindSafe(work).catch_unwind();
            let work = cancel.run_until_cancelled(tokio::time::timeout(limit, work));
            let input = match work.await {
                None => return,
                Some(Ok(Ok(input))) => input,
                Some(Ok(Err(_))) => {
                    tracing::error!(cluster = %name, "a task panicked; this is a bug in quorate");
                    failed("the task panicked; this is a bug in quorate".to_owned())
                }
                Some(Err(_)) => failed(format!("no result within {}", format_duration(limit))),
            };
            if events.send(EngineEvent::Input(name, input)).await.is_err() {
                tracing::debug!("the engine has stopped");
            }
        });
    }

    /// The runtime for a cluster's routine probes. Kubernetes clusters stay on the main effects runtime, because their
    /// client runs a task on the runtime that created it, and repair requests pass through that task too.
    fn routine_probe_runtime(&self, cell: &Cell) -> runtime::Handle {
        if cell.inventory().kubernetes.is_some() { &self.threads } else { &self.routine }.clone()
    }

    fn spawn_cluster_probe(
        &self,
        cell: &Cell,
        target: Arc<dyn Target>,
        wanted: EtcdProbeRequest,
        (limit, last): (Duration, LastProbeOutcome),
        cell_cancel: &CellCancelTokens,
    ) {
        let (probe_limits, hurry) = (self.probe_limits.clone(), cell_cancel.hurry.clone());
        let (clock, metrics) = (self.clock.clone(), self.metrics.clone());
        let routine = self.routine_probe_runtime(cell);
        let work = async move {
            // The timeout starts once the probe has a slot. Queueing behind unresponsive clusters is not a failure.
            let look = || {
                let looked = probe_cluster(target.clone(), wanted, clock.clone(), metrics.clone());
                tokio::time::timeout(
                    limit,
                    probe_limits.offload_if_saturated(&routine, &hurry, looked),
                )
            };
            match probe_limits.run_within_limits(last, &hurry, look).await {
                Ok(looked) => Input::EtcdProbed(Box::new(looked)),
                Err(_) => Input::EtcdProbeFailed(format!(
                    "the probe did not finish within {}",
                    format_duration(limit)
                )),
            }
        };
        let cancel = cell_cancel.looks.clone();
        self.spawn_cell_task(cell.name(), cancel, Duration::MAX, work, Input::EtcdProbeFailed);
    }

    fn spawn_run_probe(
        &self,
        name: &ClusterName,
        target: Arc<dyn Target>,
        pace: ProbePace,
        limit: Duration,
        cell_cancel: &CellCancelTokens,
    ) {
        let clock = self.clock.clone();
        let began = clock.now();
        let work = async move {
            let now = move || clock.now();
            let depth = match pace {
                ProbePace::Full => Depth::Full,
                ProbePace::FailFast => Depth::FailFast,
                ProbePace::Brief => Depth::Brief,
            };
            let evidence = Some(target.assess(depth, &now).await);
            Input::ProbedForRuns(Box::new(RunProbeResult { began, evidence }))
        };
        let failed =
            move |_| Input::ProbedForRuns(Box::new(RunProbeResult { began, evidence: None }));
        self.spawn_cell_task(name, cell_cancel.looks.clone(), limit, work, failed);
    }

    fn spawn_data_comparison(
        &self,
        name: &ClusterName,
        target: Arc<dyn Target>,
        follow_up: FollowUp,
        (call, proof): (Call, ActionSpec),
        cell_cancel: &CellCancelTokens,
    ) {
        let untold = follow_up.clone();
        let work = async move {
            let deadline = Deadline::after(DATA_COMPARISON_TIMEOUT);
            let done = target.act(&call, &Value::Null, &deadline).await;
            let equal = done.ok().and_then(|done| proof.data_consistency_result(&done.output));
            Input::DataCompared(follow_up, equal)
        };
        let cancel = cell_cancel.looks.clone();
        self.spawn_cell_task(name, cancel, DATA_COMPARISON_TIMEOUT, work, move |_| {
            Input::DataCompared(untold, None)
        });
    }

    /// Removes the data that a run kept on one member. Like every action, it enforces its own deadline.
    fn spawn_retained_data_cleanup(
        &self,
        name: &ClusterName,
        target: Arc<dyn Target>,
        run: RunId,
        aside: RetainedMemberFiles,
        cell_cancel: &CellCancelTokens,
    ) {
        let member = aside.member.clone();
        let work = async move {
            let bytes = target.clean(run, &aside, &Deadline::after(CLEAN_TIMEOUT)).await;
            Input::Cleaned(run, aside.member, bytes.map_err(|failure| failure.message))
        };
        let failed = move |why| Input::Cleaned(run, member, Err(why));
        self.spawn_cell_task(name, cell_cancel.looks.clone(), Duration::MAX, work, failed);
    }

    /// Spawns housekeeping work, which runs one task at a time. It sends one event, unless a shutdown cancels it.
    pub(super) fn spawn_housekeeping(
        &self,
        work: impl Future<Output = EngineEvent> + Send + 'static,
    ) {
        let (events, turns, cancel) =
            (self.events.clone(), self.asides.clone(), self.cancel.clone());
        self.spawn_tracked(&self.tasks, async move {
            let work = async {
                let _turn = turns.acquire_owned().await.ok();
                work.await
            };
            let Some(event) = cancel.run_until_cancelled(work).await else { return };
            if events.send(event).await.is_err() {
                tracing::debug!("the engine has stopped");
            }
        });
    }
}

/// The limits on concurrent probes and calls. Each is at least one, since zero would stop all work.
fn concurrency_limits(settings: &Settings) -> (usize, usize) {
    (settings.looks_concurrent.max(1), settings.runs_concurrent.max(1))
}

async fn probe_cluster(
    target: Arc<dyn Target>,
    wanted: EtcdProbeRequest,
    clock: Clock,
    metrics: Arc<Metrics>,
) -> EtcdProbeResult {
    let began = clock.now();
    let now = || clock.now();
    let depth = if wanted.is_shallow { Depth::Shallow } else { Depth::Full };
    let scraped = async {
        let (from, until) = wanted.outage?;
        target.revision_max(from, until).await
    };
    let tools = async { if wanted.check_tools { Some(target.tools().await) } else { None } };
    // Run the probe, the Prometheus query and the tool check concurrently. Each may wait for a timeout, and in sequence
    // they could space the probes too far apart to confirm a failure.
    let (mut evidence, prometheus_max, tools) =
        join3(target.assess(depth, &now), scraped, tools).await;
    if let Some(request) = wanted.hashes {
        evidence.hashes = target.hash_history(&evidence, request.checkpoint).await.map(Box::new);
    }
    super::report::logs::count_readings(&metrics, &evidence);
    let is_shallow = wanted.is_shallow;
    EtcdProbeResult { began, evidence, is_shallow, prometheus_max, tools }
}

fn role_needs(setup: &CellConfig) -> RoleNeeds {
    RoleNeeds::of(&setup.rules, &setup.catalogue, &setup.cluster)
}

/// Runs the preflight checks that `quorate doctor` shows.
async fn run_preflight_checks(
    target: Arc<dyn Target>,
    at_rest: Vec<MemberName>,
    permissions: RoleNeeds,
) -> (Vec<Finding>, MonitoringSurvey) {
    let (mut findings, (role, survey)) =
        futures::future::join(target.examine(at_rest), permissions.survey(&*target)).await;
    findings.extend(role);
    findings.sort_by_key(|finding| finding.capability);
    (findings, survey)
}
