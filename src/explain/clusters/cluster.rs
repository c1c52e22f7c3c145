//! The API view of a cluster: its verdict, its members with their readings, pauses and attestations.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    DisruptionView, OpenRunView, OutageView, PowerView, ProblemView, QueueEntryView,
    RequestGroupView,
    condition::most_urgent_record,
    health::HealthView,
    nodes::{self, ApiServersView, NodeView},
};
use quorate_domain::etcd::verdict::Judgement;
use quorate_domain::{
    base::{
        id::{ClusterName, HostName, IncidentId, LossId, MemberName, NodeName, RunId},
        text,
        time::Time,
    },
    cell::{
        Cell,
        problems::{Problem, ProblemKind},
    },
    etcd::{
        probe::{
            evidence::MemberEvidence,
            reading::{Reading, ReadingValue, SourceKind},
        },
        recovery::manual::ManualRecovery,
        verdict::MemberState,
    },
};
use quorate_engine::state::EngineState;

/// The most problems of a cluster that a list shows.
const LISTED_PROBLEMS_MAX: usize = 3;

/// A cluster.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ClusterView {
    /// Its name.
    #[schema(value_type = String)]
    pub name: ClusterName,
    /// Its labels in the inventory.
    pub labels: BTreeMap<String, String>,
    /// `observe`, `propose` or `auto`.
    pub mode: String,
    /// The latest etcd verdict, or `unknown` before the first probe.
    pub verdict: String,
    /// The reason.
    pub reason: String,
    /// What is wrong now, the most urgent first. Lists show the first three.
    pub problems: Vec<ProblemView>,
    /// How many problems there are.
    pub problems_total: usize,
    /// The id of the incident, run or loss that `quorate why CLUSTER` explains. Omitted in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub explained_by: Option<String>,
    /// Why quorate has stopped managing the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<String>,
    /// The leader.
    #[schema(value_type = Option<String>)]
    pub leader: Option<MemberName>,
    /// When the latest probe finished.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub looked_at: Option<Time>,
    /// Why quorate may be network-isolated.
    pub blind: Option<String>,
    /// The number of live voters.
    pub alive: usize,
    /// All voters that were counted.
    pub voters: usize,
    /// The last observation with a leader. Without one, quorate does not repair etcd.
    pub last_seen: Option<LastLeaderObservation>,
    /// When the run of the newest backup started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub last_backup_at: Option<Time>,
    /// The age of the newest backup, or a warning that there is none. Omitted in lists, and for a cluster without etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<String>,
    /// The pause in force.
    pub paused: Option<PauseView>,
    /// When the current maintenance window ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub maintenance_until: Option<Time>,
    /// Open incidents.
    #[schema(value_type = Vec<String>)]
    pub incidents: Vec<IncidentId>,
    /// The open incidents that belong together. Omitted in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outages: Vec<OutageView>,
    /// The approval requests that can be decided together. Omitted in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub request_groups: Vec<RequestGroupView>,
    /// All runs that have not ended, oldest first.
    #[schema(value_type = Vec<String>)]
    pub runs: Vec<RunId>,
    /// Those runs with their states and locks. Omitted in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub run_details: Vec<OpenRunView>,
    /// The repairs that wait for a lock or a budget, in the order in which they are served.
    pub queue: Vec<QueueEntryView>,
    /// The use of the disruption budget, and the circuit breaker.
    pub disruption: DisruptionView,
    /// The most important run that has not ended.
    #[schema(value_type = Option<String>)]
    pub run: Option<RunId>,
    /// The most important repair that is working on the cluster, and so is neither queued nor waiting for an operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub repairing: Option<RunId>,
    /// The runs that retain data on its hosts. Omitted in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub kept_by: Vec<RunId>,
    /// The oldest loss that nobody acknowledged.
    #[schema(value_type = Option<String>)]
    pub open_loss: Option<LossId>,
    /// Its API servers, if the cluster has `kubernetes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<ApiServersView>,
    /// How many of its nodes there are of each verdict.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_counts: BTreeMap<String, usize>,
    /// A finding that applies to many nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes_reason: Option<String>,
    /// Its nodes. Omitted in lists.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, NodeView>)]
    pub nodes: BTreeMap<NodeName, NodeView>,
    /// Its members. Omitted in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<MemberView>,
    /// Current and past failures, with repair attempts. Omitted in lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub health: Vec<HealthView>,
    /// The valid attestations.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attested: Vec<AttestationView>,
    /// The results of checks after a recovery.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<RecoveryCheckView>,
    /// Problems that do not affect the verdict, with advice.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,

    /// How to recover a cluster with only `etcd.endpoints` that appears to have lost its quorum. Omitted in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manual_recovery: Option<ManualRecoveryView>,
    /// Control targets that do not answer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub silent_controls: Vec<String>,
    /// Free bytes where the backups go, by host.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schema(value_type = BTreeMap<String, u64>)]
    pub free_bytes: BTreeMap<HostName, u64>,
}

/// The starting point for a manual recovery.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ManualRecoveryView {
    /// The answering voter with the highest revision. A voter that does not answer may have a higher one.
    #[schema(value_type = Option<String>)]
    pub survivor: Option<MemberName>,
    /// That voter's revision.
    pub revision: Option<i64>,
    /// The page and section of the documentation that has the procedure.
    pub procedure: String,
}

impl ManualRecoveryView {
    fn new(ManualRecovery { survivor, procedure }: ManualRecovery) -> Self {
        let (survivor, revision) = survivor.unzip();
        Self { survivor, revision, procedure }
    }
}

/// The last observation of a cluster with a leader.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = LastSeen)]
pub struct LastLeaderObservation {
    /// The time.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// Its revision.
    pub revision: i64,
    /// A lower bound of the peak write rate, in revisions per second.
    pub busiest_least: u64,
    /// An upper bound of the peak write rate.
    pub busiest_most: u64,
    /// `etcd.write_rate_max`.
    pub write_rate_max: Option<u64>,
}

/// A pause of repairs.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PauseView {
    /// The user.
    pub by: String,
    /// The reason.
    pub reason: String,
    /// When the pause ends. Null if it is indefinite.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub until: Option<Time>,
}

impl PauseView {
    fn of_cluster(cell: &Cell, now: Time) -> Option<Self> {
        cell.state.pause(now).map(|pause| Self {
            by: pause.attribution.by.clone(),
            reason: pause.attribution.reason.clone(),
            until: pause.until,
        })
    }
}

/// An operator's statement that a member is permanently lost.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Attested)]
pub struct AttestationView {
    /// The member.
    #[schema(value_type = String)]
    pub member: MemberName,
    /// The user.
    pub by: String,
    /// The reason.
    pub reason: String,
    /// When the attestation expires.
    #[schema(value_type = String, format = DateTime)]
    pub until: Time,
    /// When the member last took part in writes, if stated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub since: Option<Time>,
}

/// The result of a check after a recovery.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = Finding)]
pub struct RecoveryCheckView {
    /// The run it follows.
    #[schema(value_type = String)]
    pub run: RunId,
    /// The description.
    pub text: String,
}

/// An etcd member.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct MemberView {
    /// Its name.
    #[schema(value_type = String)]
    pub name: MemberName,
    /// Its host.
    #[schema(value_type = String)]
    pub host: HostName,
    /// Its id.
    pub id: Option<String>,
    /// `voter`, `learner` or `none`.
    pub role: String,
    /// `alive`, `gone` (by a positive statement), `down` (unreachable) or `unknown`.
    pub state: String,
    /// Whether it is the leader.
    pub leader: Option<bool>,
    /// Its revision.
    pub revision: Option<i64>,
    /// The size of its database file, which is what the quota limits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<i64>,
    /// The part of that file that is in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used_bytes: Option<i64>,
    /// Its quota.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<i64>,
    /// The state of its data directory.
    pub data: Option<String>,
    /// Why it will not come back.
    pub permanence: Option<String>,
    /// Whether a run holds the member. If so, the readings predate that.
    #[serde(rename = "held")]
    pub quiesced: bool,
    /// The reason for its state.
    pub why: String,
    /// Its readings.
    pub readings: Vec<ReadingView>,
    /// The power state of its host, if that has power control and does not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub power: Option<PowerView>,
}

/// A probe result.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ReadingView {
    /// The probe's name.
    pub probe: String,
    /// The source of the probe result.
    pub vantage: String,
    /// A summary of the result.
    pub value: Option<String>,
    /// Why the probe has no result.
    pub cause: Option<String>,
    /// Details of the failure.
    pub detail: Option<String>,
    /// The time.
    #[schema(value_type = String, format = DateTime)]
    pub at: Time,
    /// How long it took.
    pub took_ms: u32,
}

impl ClusterView {
    /// Whether quorate watches this cluster's etcd.
    pub fn has_etcd(&self) -> bool {
        self.verdict != "not_configured"
    }

    /// The repair in `repairing`, unless it changes only a node, a host or a custom subject.
    pub fn cluster_wide_repair(&self) -> Option<RunId> {
        self.repairing
            .filter(|id| self.run_details.iter().all(|run| run.id != *id || run.cluster_wide))
    }

    /// The summary view, for lists.
    pub fn summary(state: &EngineState, cell: &Cell) -> Self {
        Self::with_problems(state, cell, &state.problems(cell), LISTED_PROBLEMS_MAX)
    }

    /// The summary view with at most `limit` problems.
    fn with_problems(state: &EngineState, cell: &Cell, all: &[Problem], limit: usize) -> Self {
        let (problems, problems_total) =
            (ProblemView::list(cell, all, limit, state.now()), all.len());
        let look = cell.last_observation();
        // Probe results are published only once they are stored.
        let judgement = look.filter(|_| !state.is_store_failing()).map(|look| &look.judgement);
        let voters = judgement.map_or(&[][..], |judgement| &judgement.voters);
        let alive = |name: &&MemberName| {
            let member = judgement.and_then(|judgement| judgement.members.get(*name));
            member.is_some_and(|member| member.alive == Some(true) && !member.quiesced)
        };
        let stopped = state.why_stopped(cell.name());
        let seen = || describe_verdict(cell, judgement);
        let nodes = cell.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
        let unmanaged = |why: &String| format!("quorate has stopped managing this cluster: {why}");
        Self {
            name: cell.name().clone(),
            labels: cell.inventory().labels.clone(),
            mode: cell.inventory().mode.label().into(),
            verdict: judgement.map_or("unknown", |judgement| judgement.quorum.label()).into(),
            reason: stopped.as_ref().map_or_else(seen, unmanaged),
            problems,
            problems_total,
            explained_by: None,
            stopped,
            leader: judgement.and_then(|judgement| judgement.leader.clone()),
            looked_at: look.map(|look| look.evidence.at),
            blind: judgement.and_then(|judgement| judgement.isolation.clone()),
            alive: voters.iter().filter(alive).count(),
            voters: voters.len(),
            last_seen: cell.probes.last_known.as_ref().map(|row| LastLeaderObservation {
                at: row.at,
                revision: row.quorum_read.revision,
                busiest_least: row.peak_rate.mean_per_second,
                busiest_most: row.peak_rate.at_once,
                write_rate_max: cell.inventory().etcd.write_rate_max,
            }),
            last_backup_at: cell.newest_backup_at(),
            backups: None,
            paused: PauseView::of_cluster(cell, state.now()),
            maintenance_until: cell.maintenance_end(None, state.now()),
            incidents: cell.state.open_incidents().map(|incident| incident.id).collect(),
            outages: Vec::new(),
            request_groups: Vec::new(),
            runs: cell.state.open_runs().map(|run| run.id).collect(),
            run_details: Vec::new(),
            queue: cell.queue().iter().map(|entry| QueueEntryView::new(cell, entry)).collect(),
            disruption: DisruptionView::new(cell, state.now()),
            run: cell.state.most_important_open_run().map(|run| run.id),
            repairing: cell.active_repair_run().map(|run| run.id),
            kept_by: Vec::new(),
            open_loss: cell.state.oldest_unacknowledged_loss().map(|loss| loss.id),
            api: cell.last_kubernetes_observation().map(ApiServersView::new),
            node_counts: nodes.map_or_default(nodes::count_by_verdict),
            nodes_reason: nodes
                .and_then(|nodes| nodes.read_error.as_deref().or(nodes.shared_cause.as_deref()))
                .map(str::to_owned),
            nodes: BTreeMap::new(),
            members: Vec::new(),
            health: Vec::new(),
            attested: Vec::new(),
            findings: Vec::new(),
            warnings: cell.probes.warnings.iter().map(|warning| warning.text.clone()).collect(),
            manual_recovery: None,
            silent_controls: Vec::new(),
            free_bytes: BTreeMap::new(),
        }
    }

    /// The full view, including members, nodes and attestations.
    pub fn detailed(state: &EngineState, cell: &Cell) -> Self {
        let (problems, now) = (state.problems(cell), state.now());
        let mut view = Self::with_problems(state, cell, &problems, usize::MAX);
        view.explained_by = most_urgent_record(cell, &problems).map(|it| it.id());
        let store = view.problems.iter().filter(|it| it.is(ProblemKind::StoreFailing));
        view.warnings.splice(..0, store.flat_map(|it| &it.next).map(|step| step.text.clone()));
        if let Some(look) = cell.last_observation() {
            let members = look.judgement.members.iter();
            view.members = members
                .map(|(name, member)| {
                    MemberView::new(name, member, look.evidence.members.get(name))
                })
                .collect();
            for member in &mut view.members {
                let host = look.evidence.hosts.get(&member.host);
                if host.is_some_and(|host| !host.reachable) {
                    member.power = PowerView::of_host(cell, &member.host, now);
                }
            }
            view.manual_recovery = ManualRecovery::for_probe(&cell.inventory().etcd, look)
                .map(ManualRecoveryView::new);
            let silent = look.evidence.control.iter().filter(|control| !control.reachable);
            view.silent_controls = silent.map(|control| control.target.clone()).collect();
            let hosts = look.evidence.hosts.iter();
            view.free_bytes =
                hosts.filter_map(|(name, host)| Some((name.clone(), host.free_bytes?))).collect();
        }
        let nodes = cell.last_kubernetes_observation().and_then(|seen| seen.nodes.as_ref());
        view.nodes = nodes.map_or_default(NodeView::all);
        for node in view.nodes.values_mut() {
            node.power = node.host.as_ref().and_then(|host| PowerView::of_host(cell, host, now));
        }
        (view.outages, view.request_groups) =
            (OutageView::all(cell), RequestGroupView::all(cell, now));
        view.backups =
            cell.describe_newest_backup(now).map(|text| text.unwrap_or_else(|none| none));
        view.run_details = OpenRunView::all(cell);
        view.health = HealthView::all(cell);
        let said = cell.state.attested.iter().filter(|(_, said)| said.is_valid_at(now));
        view.attested = said
            .map(|(member, said)| AttestationView {
                member: member.clone(),
                by: said.by.clone(),
                reason: said.reason.clone(),
                until: said.until,
                since: said.since,
            })
            .collect();
        let kept = cell.state.retained_files.iter().filter(|(_, kept)| kept.has_remaining_files());
        view.kept_by = kept.map(|(run, _)| *run).collect();
        let findings = cell.current_findings();
        view.findings =
            findings.map(|f| RecoveryCheckView { run: f.run, text: f.text.clone() }).collect();
        view
    }
}

impl MemberView {
    /// Describes the database, as in `1.5 GiB, 700 MiB in use, quota 2 GiB`.
    pub fn describe_database(&self) -> Option<String> {
        let format = |bytes: i64| text::bytes(bytes.unsigned_abs());
        let [used, quota] = [self.used_bytes, self.quota_bytes]
            .map(|bytes| bytes.map_or_else(|| "unknown".to_owned(), format));
        Some(format!("{}, {used} in use, quota {quota}", format(self.size_bytes?)))
    }

    fn new(name: &MemberName, member: &MemberState, evidence: Option<&MemberEvidence>) -> Self {
        let role = match (member.voter, member.learner) {
            (true, _) => "voter",
            (false, Some(true)) => "learner",
            (false, Some(false) | None) => "none",
        };
        let state = match (member.alive, member.gone) {
            (Some(true), _) if member.quiesced => "down",
            (Some(true), _) => "alive",
            (Some(false), true) => "gone",
            (Some(false), false) => "down",
            (None, _) => "unknown",
        };
        Self {
            name: name.clone(),
            host: member.host.clone(),
            id: member.id.map(|id| id.to_string()),
            role: role.into(),
            state: state.into(),
            leader: member.leader,
            revision: member.revision,
            size_bytes: member.storage.map(|storage| storage.size_bytes),
            used_bytes: member.storage.and_then(|storage| storage.used_bytes),
            quota_bytes: member.storage.and_then(|storage| storage.quota_bytes),
            data: member.data.map(|data| data.label().into()),
            permanence: member.permanence.map(|class| class.label().into()),
            quiesced: member.quiesced,
            why: member.why.clone(),
            readings: evidence.map_or_default(member_reading_views),
            power: None,
        }
    }
}

fn member_reading_views(member: &MemberEvidence) -> Vec<ReadingView> {
    let client = reading_view("client port", SourceKind::Network, &member.client, |status| {
        let leader = if status.leader.is_some() { "has a leader" } else { "no leader" };
        format!("revision {}, {leader}, etcd {}", status.revision, status.version)
    });
    let peer = reading_view("peer port", SourceKind::Network, &member.peer, |peer| {
        format!("lists {} members, etcd {}", peer.members.len(), peer.version)
    });
    let metrics = reading_view("metrics", SourceKind::Network, &member.metrics, |metrics| {
        let leader = metrics
            .has_leader
            .map_or("leader unknown", |has| if has { "has a leader" } else { "no leader" });
        let revision = metrics.revision.map_or("unknown".to_owned(), |r| r.to_string());
        format!("revision {revision}, {leader}")
    });
    let process = reading_view("process", SourceKind::Host, &member.process, |process| {
        let none = "no process".to_owned();
        process.as_ref().map_or(none, |process| format!("pid {}", process.pid))
    });
    let data =
        reading_view("data", SourceKind::Host, &member.data, |data| data.state.label().into());
    let (source, at) = if member.scraped_free_bytes.is_some() {
        (SourceKind::Prometheus, member.up.at)
    } else {
        (SourceKind::Host, member.data.at)
    };
    let disk = member.free_bytes().and_then(|free| {
        let show = |free: &u64| format!("{} free", text::bytes(*free));
        reading_view("disk", source, &Reading::known(free, at, 0), show)
    });
    let up = reading_view("up", SourceKind::Prometheus, &member.up, |up| u8::from(*up).to_string());
    [client, peer, metrics, process, data, up, disk].into_iter().flatten().collect()
}

fn reading_view<T>(
    probe: &str,
    vantage: SourceKind,
    reading: &Reading<T>,
    show: impl Fn(&T) -> String,
) -> Option<ReadingView> {
    let (value, cause, detail) = match &reading.answer {
        _ if !reading.was_attempted() => return None,
        ReadingValue::Known(value) => (Some(show(value)), None, None),
        ReadingValue::Unknown { cause, detail } => {
            (None, Some(cause.label().to_owned()), Some(detail.to_string()))
        }
    };
    let (probe, vantage) = (probe.to_owned(), vantage.label().to_owned());
    Some(ReadingView {
        probe,
        vantage,
        value,
        cause,
        detail: detail.filter(|detail| !detail.is_empty()),
        at: reading.at,
        took_ms: reading.took_ms,
    })
}

/// The reason for a cluster's verdict, or for the lack of one.
fn describe_verdict(cell: &Cell, judgement: Option<&Judgement>) -> String {
    match judgement {
        _ if cell.setup.is_removed_from_inventory => {
            "the cluster is no longer in the configuration".into()
        }
        _ if !cell.inventory().has_etcd() => crate::problem::describe_etcd(cell),
        Some(Judgement { members, reason, .. }) => {
            let held = members.iter().filter(|(_, it)| it.quiesced && it.alive == Some(true));
            match held.map(|(name, _)| name).collect::<Vec<_>>()[..] {
                [] => reason.clone(),
                ref held => format!("{reason}; a repair has stopped {} since", text::list(held)),
            }
        }
        None if cell.last_observation().is_some() => {
            "quorate cannot store the results of its probes".into()
        }
        None => "not probed yet".into(),
    }
}
