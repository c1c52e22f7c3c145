//! A cell holds all changing state of one cluster behind one pure function, [`Cell::step`].
//!
//! A step takes inputs (alerts, probe results, call results, operator commands, the time) and returns records to
//! commit, effects to perform and the next cell. Inputs of one cluster never interleave, and no cluster waits for
//! another.
//!
//! [`Cell::state`] is durable and changes only by applying records. The rest is volatile, and is rebuilt by probing
//! after a crash. A step works on a cheap copy, the `CellDraft`. The engine adopts the copy once its records are
//! durable and drops it otherwise, so memory is never ahead of the disk and readers always see a consistent state.
//!
//! The draft hands each input to one component. The modules follow a fault from its probe to its repair:
//!
//! | Module | Type | Responsibility |
//! |---|---|---|
//! | `observe` | `Observer` | Schedules probes and applies their results |
//! | [`problems`] | | Lists what is wrong now |
//! | [`respond`] | `IncidentHandler` | Opens and closes incidents, and dispatches their runs |
//! | [`admit`] | `RunQueue` | Holds back a repair before it starts: guards, policy, locks and budgets |
//! | [`plan`] | | Resolves a playbook for the cluster, and predicts what it would do |
//! | [`executor`] | `RunExecutor`, `StepGates` | Executes one open run, including its approval and safety gates |
//! | `cleanup` | `RunCleaner` | Retention and follow-up checks |
//! | [`commands`] | `CommandHandler` | Executes operator commands |

pub mod admit;
mod cleanup;
pub mod commands;
mod draft;
pub mod effect;
pub mod executor;
pub mod input;
mod observe;
pub mod plan;
pub mod problems;
mod reload;
pub mod respond;
mod setup;
mod simulation;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use self::{
    admit::queue::RunQueue,
    commands::types::Ticket,
    draft::CellDraft,
    effect::{Effect, TelemetryEvent},
    executor::in_flight::InFlightWork,
    input::Input,
    observe::{power::PowerProbeState, queries::QueryPolls},
};
pub use self::{
    cleanup::leftovers::ManualWorkItem,
    observe::{
        instance::alerted_host,
        nodes::{KubernetesObservation, NodeProbeState},
    },
    respond::{outages::NodeGroup, variables::response_bindings},
    setup::{CellConfig, CommandRenderer},
    simulation::QueryLookup,
};
use crate::{
    alert::silence::UnreadableSilences,
    base::{
        id::{ClusterName, EtcdId, IncidentId, MemberName, RunId},
        ids::IdGenerator,
        shared::SharedMap,
        time::Time,
    },
    etcd::{
        health::{preflight::Findings, versions::Toolsets, warnings::Warning},
        probe::{
            evidence::{LastKnownState, ProbeConfigHashes, QuiescedMembers},
            observation::{Observation, VerdictContext},
        },
        recovery::loss::{LossRecord, WriteHints},
    },
    incident::{Streaks, bounds::CardinalityLimit, correlation::Correlation},
    inventory::Cluster,
    journal::{cluster::ClusterState, record::Record},
    rules::{expr::Value, response::Response},
};

/// Everything that changes about one cluster.
#[derive(Clone, Debug)]
pub struct Cell {
    /// The cluster's configuration and rules.
    pub setup: Arc<CellConfig>,
    /// The durable state, built by applying the journal's records.
    pub state: ClusterState,
    /// The latest probe results, and the probe schedule.
    pub probes: ProbeState,
    /// The cluster's alerts, by subject.
    pub signals: Correlation,
    /// The grace period samples of each open incident.
    pub streaks: SharedMap<IncidentId, Streaks>,
    /// The open runs' work in flight.
    pub in_flight: InFlightWork,
    /// When the next step is due, even without an input.
    pub wake_at: Option<Time>,
    /// Whether quorate is shutting down. The open runs then stop advancing.
    pub is_stopping: bool,
    /// The inventory entry with its discovered members, if it has any.
    inventory_with_discovered: Option<Arc<Cluster>>,
    /// The inventory entry, and the expression variable `cluster` that was built from it. Every decision reads that
    /// variable, so it is kept while an incident is open.
    cached_cluster_variable: Option<(Arc<Cluster>, Value)>,
    /// See [`Input::Skew`].
    skew: i64,
    subjects_limit: CardinalityLimit,
    incidents_limit: CardinalityLimit,
    polls: QueryPolls,
    alert_origins: admit::alert_origin::AlertOrigins,
    queue: RunQueue,
    ids: IdGenerator,
}

/// The results and schedule of the preflight checks.
#[derive(Clone, Debug, Default)]
pub struct PreflightState {
    /// The time and the findings of the last checks.
    pub last: Option<(Time, Arc<Findings>)>,
    /// The gaps in monitoring that the last checks found.
    gaps: Option<Arc<[admit::coverage::CoverageGap]>>,
    /// When the checks in flight were requested.
    requested_at: Option<Time>,
    /// Whether the last preflight checks ran during an incident. If so, they are repeated as soon as it ends, because
    /// their findings may reflect only the outage.
    ran_during_incident: bool,
    /// How many consecutive rounds had a failed check.
    failures: u32,
    /// How many members followed a leader when the last round began.
    following: usize,
    /// The callers that wait for results, each with the time of its request.
    waiting: Vec<(Ticket, Time)>,
}

/// How long a voter has not followed the leader. The timer restarts when its host returns or its process starts.
#[derive(Clone, Copy, Debug)]
struct VoterAbsence {
    since: Time,
    /// Since when its process has been running, if it is.
    running_since: Option<Time>,
    /// Whether its host answers.
    has_host: bool,
}

/// A cell's probe state: the latest results, the schedule, and the requests in flight.
#[derive(Clone, Debug)]
pub struct ProbeState {
    /// The last etcd probe.
    pub observation: Option<Arc<Observation>>,
    /// The cluster's last known state, from the last probe that found a quorum. It is persisted in the store.
    pub last_known: Option<Arc<LastKnownState>>,
    /// The timestamp of the version of `last_known` that was last written to the store.
    stored_at: Option<Time>,
    /// The time after which no majority could write, and the highest revision that Prometheus scraped before then.
    pub prometheus_revision: Option<(Time, i64)>,
    /// The etcd tools on the hosts, or why they are unusable. `None` until they are checked.
    pub tools: Option<Result<Toolsets, String>>,
    /// Members that answer with a different cluster ID than the expected one, and the ID that each reports.
    pub foreign: BTreeMap<MemberName, EtcdId>,
    /// The members in `foreign` that were already reported as belonging to the replaced cluster.
    reported_as_replaced: BTreeSet<MemberName>,
    /// The voters that do not follow the leader.
    absences: BTreeMap<MemberName, VoterAbsence>,
    /// When the members that are down were first found to have exited.
    exit_times: crate::etcd::probe::scrape_age::ExitTimes,
    /// When a probe last found a voter stopped that the previous probe had not found stopped.
    voter_stopped_at: Option<Time>,
    /// When a probe was last asked to hash the keys, and the last known revision at that time.
    last_hash_request: Option<(Time, i64)>,
    /// The voters whose hashes differed from the majority at the last comparison.
    divergent: Box<[EtcdId]>,
    /// The warnings from the last full probe.
    pub warnings: Box<[Warning]>,
    /// A hash of each member's probe configuration. After a change, a report that the member is down or has no data may
    /// just be a misconfiguration. It is not trusted until the same check has seen the member serving.
    config_hashes: Arc<ProbeConfigHashes>,
    /// A copy of `last_known` from before the probe configuration changed. It records which checks had seen each member
    /// serving, so that their failures count as evidence. If the change is reverted before the next quorum read, that
    /// record is restored from here.
    trust_before_change: Option<Arc<LastKnownState>>,
    /// How many more full probes may run ahead of schedule because some check of a member has given no reading yet.
    early_probes_left: u32,
    /// How many consecutive probes have shown a reason to cancel the most important open run.
    pub cancel_streak: u32,
    /// Since when every probe has shown that the cluster has no quorum.
    without_quorum_since: Option<Time>,
    /// When each current problem was first seen.
    onsets: problems::Onsets,
    /// Why the last probe returned no result, if so.
    pub last_error: Option<String>,
    /// When the etcd probe in flight was requested.
    probe_requested_at: Option<Time>,
    /// Probes that began before this time used an old inventory entry, and are discarded.
    inventory_changed_at: Time,
    /// etcd probes that began before this time predate a membership change, and are discarded.
    voters_changed_at: Time,
    /// When the next etcd probe is due.
    probe_due: Time,
    /// When the next probe of all sources, and not just the client ports, is due.
    full_due: Time,
    /// Whether a query of the Alertmanager is in flight.
    is_fetching_alerts: bool,
    /// When the alerts are next fetched from the Alertmanager.
    alert_fetch_due: Time,
    /// The last failure to read the silences, unless they have been read since.
    unreadable_silences: Option<UnreadableSilences>,
    /// Whether a comparison of the members' data after a rebuild is in flight.
    is_verifying_data: bool,
    /// Whether a run's files are being removed.
    is_removing_files: bool,
    /// The runs whose marks are being removed.
    runs_removing_marks: BTreeSet<RunId>,
    /// The attestations that a node is off, each until the run that it is for requests approval.
    pending_off_attestations: BTreeMap<RunId, crate::base::attribution::Attribution>,
    /// The state of the preflight checks.
    pub preflight: PreflightState,
    /// The probe state of the API servers and nodes.
    pub nodes: NodeProbeState,
    /// The probe state of the hosts' power controllers.
    power: PowerProbeState,
    /// The callers that wait for the probe in flight.
    waiting_for_current: Vec<Ticket>,
    /// The callers that wait for the next probe.
    waiting_for_next: Vec<Ticket>,
}

/// The result of `Cell::step`.
#[derive(Debug)]
pub struct CellTransition {
    /// The cell once the records are durable.
    pub next: Cell,
    /// The records to commit atomically, in order.
    pub records: Vec<Record>,
    /// The cluster's last known state, if it must be overwritten in the same commit.
    pub last_known: Option<Arc<LastKnownState>>,
    /// The effects to perform once the commit is durable.
    pub effects: Vec<Effect>,
    /// The events to count and log once the commit is durable.
    pub telemetry: Vec<TelemetryEvent>,
    /// The incidents and runs whose records may be deleted from the journal.
    pub expired: (Vec<IncidentId>, Vec<RunId>),
}

impl Cell {
    /// Creates a cell from the state that its journal was replayed to.
    pub fn new(
        setup: Arc<CellConfig>,
        state: ClusterState,
        last_known: Option<LastKnownState>,
        seed: u64,
        now: Time,
    ) -> Self {
        let mut probes = ProbeState {
            observation: None,
            stored_at: None,
            last_known: last_known.map(Arc::new),
            prometheus_revision: None,
            tools: None,
            foreign: BTreeMap::new(),
            reported_as_replaced: BTreeSet::new(),
            absences: BTreeMap::new(),
            exit_times: crate::etcd::probe::scrape_age::ExitTimes::default(),
            voter_stopped_at: None,
            warnings: Box::default(),
            config_hashes: Arc::default(),
            trust_before_change: None,
            early_probes_left: 0,
            cancel_streak: 0,
            without_quorum_since: None,
            onsets: problems::Onsets::default(),
            last_error: None,
            probe_requested_at: None,
            inventory_changed_at: Time::default(),
            voters_changed_at: Time::default(),
            probe_due: now,
            full_due: now,
            is_fetching_alerts: false,
            alert_fetch_due: now,
            unreadable_silences: None,
            last_hash_request: None,
            divergent: Box::default(),
            is_verifying_data: false,
            is_removing_files: false,
            runs_removing_marks: BTreeSet::new(),
            pending_off_attestations: BTreeMap::new(),
            preflight: PreflightState::default(),
            nodes: NodeProbeState::default(),
            power: PowerProbeState::default(),
            waiting_for_current: Vec::new(),
            waiting_for_next: Vec::new(),
        };
        probes.stored_at = probes.last_known.as_ref().map(|stored| stored.at);
        let mut cell = Self {
            setup,
            state,
            probes,
            signals: Correlation::default(),
            streaks: SharedMap::new_sync(),
            in_flight: InFlightWork::default(),
            wake_at: Some(now),
            is_stopping: false,
            inventory_with_discovered: None,
            cached_cluster_variable: None,
            skew: 0,
            subjects_limit: CardinalityLimit::default(),
            incidents_limit: CardinalityLimit::default(),
            polls: QueryPolls::new_sync(),
            alert_origins: admit::alert_origin::AlertOrigins::default(),
            queue: RunQueue::default(),
            ids: IdGenerator::new(seed),
        };
        cell.refresh_inventory();
        cell
    }

    /// Applies the inputs in order, then does the work that is due. Pure: the same cell, inputs and time give the same
    /// result.
    pub fn step(&self, inputs: &[Input], now: Time) -> CellTransition {
        let has_open_incident = self.state.open_incidents().next().is_some();
        self.clone_with_cache(has_open_incident).step_with(
            inputs,
            now,
            CellDraft::advance_open_runs,
        )
    }

    fn clone_with_cache(&self, caches_cluster_variable: bool) -> Self {
        let cluster_variable =
            || (Arc::clone(self.inventory()), respond::variables::cluster_variable(self));
        Self {
            cached_cluster_variable: caches_cluster_variable.then(cluster_variable),
            ..self.clone()
        }
    }

    fn step_with(
        self,
        inputs: &[Input],
        now: Time,
        advance_runs: fn(&mut CellDraft),
    ) -> CellTransition {
        let mut draft = CellDraft::new(self, now);
        for input in inputs {
            draft.apply_input(input);
        }
        draft.observer().start_queries();
        draft.incident_handler().decide_due();
        draft.serve_queue();
        advance_runs(&mut draft);
        draft.observer().start_due_probes();
        draft.finish()
    }

    /// The cluster's name.
    pub fn name(&self) -> &ClusterName {
        &self.setup.cluster.name
    }

    /// The cluster's inventory entry, including any discovered members.
    pub fn inventory(&self) -> &Arc<Cluster> {
        self.inventory_with_discovered.as_ref().unwrap_or(&self.setup.cluster)
    }

    /// A loaded response.
    pub fn response(&self, name: &str) -> Option<&Arc<Response>> {
        self.setup.rules.responses.get(name)
    }

    /// The stored and configured inputs for judging a probe.
    pub fn verdict_context(&self) -> VerdictContext<'_> {
        VerdictContext {
            last_known: self.probes.last_known.as_deref(),
            writes: WriteHints {
                prometheus: self.probes.prometheus_revision.map(|(_, revision)| revision),
                backup: None,
                per_s_max: self.inventory().etcd.write_rate_max,
            },
            attested: &self.state.attested,
            doubts: &self.state.doubts.open,
            rebuilt_cluster_id: self
                .state
                .control_plane_run()
                .and_then(|run| run.built_cluster_id)
                .or_else(|| self.unprobed_rebuilt_cluster_id()),
        }
    }

    /// The ID of the cluster that the last recovery built, if no probe has read it since. An abandoned run can leave
    /// such a cluster behind, and its revision may be lower than the last known one.
    fn unprobed_rebuilt_cluster_id(&self) -> Option<EtcdId> {
        let last_known = self.probes.last_known.as_deref()?;
        let built = |loss: &LossRecord| self.state.runs.get(&loss.run)?.built_cluster_id;
        let last = self.state.rebuild_losses().filter_map(built).next_back();
        last.filter(|_| last_known.epoch.recoveries < self.state.recovery_count())
    }

    /// The members that an open run has taken down, with their earlier readings.
    pub fn quiesced_members(&self) -> QuiescedMembers {
        self.state.control_plane_run().map_or_default(|run| run.quiesced.clone())
    }

    /// The most important open run that is a repair, and is neither waiting for an operator nor queued.
    pub fn active_repair_run(&self) -> Option<&crate::run::state::Run> {
        let mut runs =
            self.state.most_important_open_run().into_iter().chain(self.state.open_runs());
        runs.find(|run| {
            !run.waits_for_operator()
                && !run.plan.is_routine()
                && !self.state.is_diagnostic(run)
                && !self.needs_admission(run)
        })
    }

    /// Whether an incident or a run is open, and so depends on timely probes.
    pub fn has_open_incident_or_run(&self) -> bool {
        self.state.open_incidents().next().is_some() || self.state.open_runs().next().is_some()
    }

    /// The last etcd probe.
    pub fn last_observation(&self) -> Option<&Observation> {
        self.probes.observation.as_deref()
    }

    /// An incident's grace period samples since quorate started.
    pub fn streaks_of(&self, incident: IncidentId) -> Streaks {
        self.streaks.get(&incident).copied().unwrap_or_default()
    }
}
