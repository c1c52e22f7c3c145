//! The readings behind a verdict, and the last observation of the healthy cluster.
//!
//! [`EtcdEvidence`] is one probe of a cluster. [`LastKnownState`] is stored once per cluster and survives an outage. It
//! holds the last linearizable voter set and revision, and proves that the cluster was once healthy.

use std::{collections::BTreeMap, sync::Arc};

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use super::permanence::Permanence;
use super::{
    checkpoint::{HistoryCheckpoint, HistoryHashes},
    continuity::ClusterIdentity,
    exit::MemberExit,
    reading::Reading,
    source_history::{MemberSourceTrust, QuarantinedWal, Volume},
};
use crate::{
    base::{
        id::{ClusterName, EtcdId, HostName, MemberName},
        small::SmallMap,
        time::Time,
    },
    etcd::{
        health::{certificate::CertificateValidity, storage::LatencyTotals},
        recovery::{
            claim::Claim,
            write_cutoff::{ObservationGaps, WriteCutoff},
        },
    },
    inventory::discovery::DiscoveredMembers,
};

/// The response to `Maintenance.Status` on a client port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    /// The answering member.
    pub member_id: EtcdId,
    /// The member's cluster ID.
    pub cluster_id: EtcdId,
    /// The leader that the member reports. `None` if the field is 0.
    pub leader: Option<EtcdId>,
    /// Whether the member is a learner. A learner's report of a leader proves nothing.
    pub learner: bool,
    /// The store's revision.
    pub revision: i64,
    /// Raft term.
    pub raft_term: u64,
    /// Raft index: the last committed entry.
    pub raft_index: u64,
    /// The last applied entry.
    pub applied_index: u64,
    /// Server version, as `3.5.16`.
    pub version: String,
    /// Database size in bytes.
    pub db_size: i64,
    /// The bytes of the database that are in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub db_used: Option<i64>,
    /// The quota in bytes, which etcd reports here since 3.6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub db_quota: Option<i64>,
    /// The errors that the member reports, such as `etcdserver: no leader` or an alarm.
    pub errors: Vec<String>,
}

/// One row of a member list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedMember {
    /// The member's id.
    pub id: EtcdId,
    /// Its name; empty while it has never started.
    pub name: String,
    /// Its peer URLs, by which it is matched to the inventory.
    pub peer_urls: Vec<String>,
    /// Its client URLs; empty while it has never started.
    pub client_urls: Vec<String>,
    /// Whether it is a learner.
    pub learner: bool,
}

impl ListedMember {
    /// Whether the member was added but has never started. It gets its name and client URLs at its first start.
    pub fn never_started(&self) -> bool {
        self.name.is_empty() && self.client_urls.is_empty()
    }
}

/// The responses to `/version` and `/members` on the peer port, which answers without a quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerPortReading {
    /// Server version, as `3.5.16`.
    pub version: String,
    /// The member's local copy of the member list, which may be stale.
    pub members: Vec<ListedMember>,
}

/// The values scraped from a member's metrics listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetricsView {
    /// `etcd_server_id`.
    pub member_id: Option<EtcdId>,
    /// `etcd_debugging_mvcc_current_revision`.
    pub revision: Option<i64>,
    /// `etcd_server_has_leader`.
    pub has_leader: Option<bool>,
    /// `etcd_server_is_learner`.
    pub learner: Option<bool>,
    /// `etcd_server_leader_changes_seen_total`, since the process began.
    #[serde(default)]
    #[serde(rename = "elections")]
    pub leader_changes: Option<i64>,
    /// `etcd_server_quota_backend_bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<i64>,
    /// `etcd_disk_wal_fsync_duration_seconds`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fsyncs: Option<LatencyTotals>,
    /// `etcd_disk_backend_commit_duration_seconds`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commits: Option<LatencyTotals>,
}

/// A member's process as its host sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// Process id.
    pub pid: u32,
    /// Start time; `None` where the host cannot tell.
    pub started_at: Option<Time>,
    /// The running process's arguments, argv\[0\] first; empty where the host cannot tell.
    pub argv: Vec<String>,
    /// Whether the host sees connections queue at the client port without being accepted. This proves that the member
    /// serves no clients, whatever the network does. False if not observed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "takes_none")]
    pub is_not_accepting_connections: bool,
    /// Where `--force-new-cluster` is set for this process, if it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forces: Option<String>,
    /// The first few clients connected to its client port, for display. Read only in full probes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<String>,
}

/// The state of a member's data directory.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
    strum::VariantNames,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum DataState {
    /// A WAL is there.
    Present,
    /// The directory is there, without a WAL.
    Empty,
    /// The directory is not there.
    Missing,
}

impl DataState {
    /// The name used in expressions and JSON.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// A host's reading of a data directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataDirReading {
    /// Whether the directory exists and has a WAL.
    pub state: DataState,
    /// The identity of `member/wal`: its inode and birth time. A different one at the same path means that the
    /// directory was recreated, even if the member ID is unchanged. `None` if the host cannot tell.
    #[serde(rename = "mark")]
    pub wal_identity: Option<String>,
    /// The volumes of the data directory and of a separate WAL directory, even if the directories are missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Volume>,
    /// The member ID recorded in the WAL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<EtcdId>,
    /// Every file system with a persistent ID on the host's devices, mounted or not. Read only if no data is found.
    /// `None` if the host cannot list them all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "attached")]
    pub attached_file_systems: Option<Vec<String>>,
    /// If the member's data is absent, the kind of permanent loss that this proves. The host does not report it:
    /// `source_trust` sets it by comparing `volumes` with the volumes that last held the data.
    #[serde(rename = "proves", default, skip_serializing_if = "Option::is_none")]
    pub proven_permanence: Option<Permanence>,
    /// The lower and upper bound of the revision in the files. Read only while no process uses them.
    #[serde(rename = "holds", default, skip_serializing_if = "Option::is_none")]
    pub revision_bounds: Option<(i64, i64)>,
    /// How the last process ended. Read only while none uses the files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit: Option<MemberExit>,
    /// The free space for the data and the WAL, whichever is less.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub free_bytes: Option<u64>,
    /// True if only the volume's existence was checked, as for a pod, and false if its files were read. A volume whose
    /// files were not read counts as empty if it has replaced the member's original volume.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "unopened")]
    pub is_only_volume_checked: bool,
    /// The WALs that runs have moved aside in this directory.
    #[serde(rename = "aside", default, skip_serializing_if = "Vec::is_empty")]
    pub quarantined_wals: Vec<QuarantinedWal>,
}

impl DataDirReading {
    /// A reading with only the state, the WAL identity and the volumes.
    pub fn from_state(state: DataState, mark: Option<String>, volumes: Vec<Volume>) -> Self {
        let (owner, attached, proven_permanence, revision_bounds, quarantined_wals) =
            (None, None, None, None, Vec::new());
        Self {
            state,
            wal_identity: mark,
            volumes,
            owner,
            attached_file_systems: attached,
            proven_permanence,
            revision_bounds,
            exit: None,
            free_bytes: None,
            is_only_volume_checked: false,
            quarantined_wals,
        }
    }
}

/// All readings about one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberEvidence {
    /// The member's host.
    pub host: HostName,
    /// The member's status, requested from its client port.
    pub client: Reading<MemberStatus>,
    /// The member's version and member list, requested from its peer port.
    pub peer: Reading<PeerPortReading>,
    /// The values that quorate scraped from the member's metrics listener.
    pub metrics: Reading<MetricsView>,
    /// The member's process, as its host reports it. `Known(None)` means that none is running.
    pub process: Reading<Option<Process>>,
    /// The member's data directory, as its host reports it.
    #[serde(deserialize_with = "crate::journal::legacy_text::data_reading")]
    pub data: Reading<DataDirReading>,
    /// The Prometheus `up` value of the member's scrape target, if it is less than three scrape intervals old. The
    /// time of a reading of 1 is that of the scrape.
    pub up: Reading<bool>,
    /// Whether its service is masked. Read only in full probes, and only if no process runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub masked: bool,
    /// The free space of its data disk according to Prometheus. Read only in full probes without host access.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scraped_free_bytes: Option<u64>,
}

impl MemberEvidence {
    /// The free space of its data disk, from its host or else from Prometheus.
    pub fn free_bytes(&self) -> Option<u64> {
        self.data.value().and_then(|data| data.free_bytes).or(self.scraped_free_bytes)
    }

    /// Whether a port answers, even with a rejection, or Prometheus can scrape the member.
    pub fn shows_sign_of_life(&self) -> bool {
        self.has_answering_port() || self.up.value() == Some(&true)
    }

    /// Whether a port answers quorate, even with a rejection.
    pub(crate) fn has_answering_port(&self) -> bool {
        self.client.has_answered() || self.peer.has_answered() || self.metrics.has_answered()
    }

    /// The reason why the client or metrics port rejects quorate, unless the status request succeeded.
    ///
    /// A rejection points to quorate's configuration, and makes the member neither alive nor down. The peer port is
    /// ignored, because it is expected to reject client certificates.
    pub fn rejection_reason(&self) -> Option<&str> {
        if self.client.value().is_some() {
            return None;
        }
        self.client.rejection_reason().or_else(|| self.metrics.rejection_reason())
    }
}

/// The readings about each member.
pub type EvidenceByMember = SmallMap<MemberName, MemberEvidence>;

/// All readings about one host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostEvidence {
    /// Whether quorate reached the host. An unreachable host may still be running.
    pub reachable: bool,
    /// Free bytes where the backups go, if it could be read.
    pub free_bytes: Option<u64>,
    /// The machine ID of the system that answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine: Option<Uuid>,
}

/// The result of probing a control target: an endpoint outside the cluster that tests quorate's own network. If fewer
/// than half of these targets answer, quorate considers itself network-isolated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlReading {
    /// The target, without credentials.
    pub target: String,
    /// Whether it answered.
    pub reachable: bool,
}

/// The result of a linearizable read: a linearizable Get on one member, followed by that member's member list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumRead {
    /// The cluster's id.
    pub cluster_id: EtcdId,
    /// All listed members, including learners. The key is the inventory name, matched by peer URL, or the first peer
    /// URL of a member outside the inventory.
    pub members: Arc<SmallMap<MemberName, ListedMember>>,
    /// When the read began. `revision` includes every write acknowledged before then.
    pub began: Time,
    /// Revision at the linearizable read.
    pub revision: i64,
    /// Raft index at the linearizable read.
    pub index: u64,
    /// Raft term at the linearizable read. 0 if an earlier version of quorate stored it.
    #[serde(default)]
    pub term: u64,
    /// The member that was read.
    pub from: MemberName,
}

impl QuorumRead {
    /// The voters among the members.
    pub fn voters(&self) -> impl Iterator<Item = (&MemberName, &ListedMember)> {
        self.members.iter().filter(|(_, member)| !member.learner)
    }

    /// The cluster ID and the voters' IDs.
    pub fn cluster_identity(&self) -> ClusterIdentity {
        ClusterIdentity {
            cluster_id: self.cluster_id,
            voters: self.voters().map(|(_, listed)| listed.id).collect(),
        }
    }
}

/// The readings from one probe of a cluster. Members are probed in parallel, so an unresponsive one does not delay the
/// others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdEvidence {
    /// The cluster.
    pub cluster: ClusterName,
    /// When the probe finished.
    pub at: Time,
    /// The results for the control targets: endpoints outside the cluster that test quorate's own network. With none
    /// configured, quorate never considers itself network-isolated.
    pub control: Vec<ControlReading>,
    /// The readings of each member in the inventory.
    pub members: EvidenceByMember,
    /// The readings of each host in the inventory.
    pub hosts: SmallMap<HostName, HostEvidence>,
    /// The certificates that the cluster depends on, as far as they could be read.
    pub certificates: Vec<CertificateValidity>,
    /// The result of the linearizable read, if it succeeded in this probe.
    #[serde(rename = "voters")]
    pub quorum_read: Option<QuorumRead>,
    /// Why `quorum_read` is missing although members report a leader, and what to fix.
    #[serde(rename = "unread", default)]
    pub read_error: Option<String>,
    /// Whether etcd rejected the read. This points to quorate's configuration, not to a fault of the members.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "refused")]
    pub was_read_rejected: bool,
    /// If the members have split into several clusters with a leader each, the linearizable read of each cluster. The
    /// probe then leaves `quorum_read` empty, and `select_cluster` fills it from this list.
    #[serde(rename = "rivals", default)]
    pub split_reads: Vec<QuorumRead>,
    /// With `etcd.endpoints`, the members that this probe found and read, if they differ from the known ones.
    #[serde(skip)]
    pub discovered: Option<Arc<DiscoveredMembers>>,
    /// The claims with which runs have reserved this cluster for a repair, from this quorate server or any other.
    #[serde(default)]
    pub claims: Vec<Claim>,
    /// The member lists of voters without a leader, read at the client port if the peer port gave none.
    #[serde(skip)]
    pub local_lists: SmallMap<MemberName, Vec<ListedMember>>,
    /// The metrics of members whose metrics listener gave none, from another port or from Prometheus. The verdict does
    /// not use them.
    #[serde(skip)]
    pub client_metrics: SmallMap<MemberName, MetricsView>,
    /// The hashes of the keys, if this probe took them.
    #[serde(skip)]
    pub hashes: Option<Box<HistoryHashes>>,
}

impl EtcdEvidence {
    /// Moves the read result of `cluster` from `split_reads` to `quorum_read`, if it is there.
    #[must_use]
    pub fn select_cluster(mut self, cluster: Option<EtcdId>) -> Self {
        let index = self.split_reads.iter().position(|read| Some(read.cluster_id) == cluster);
        if let Some(index) = index {
            self.quorum_read = Some(self.split_reads.remove(index));
        }
        self
    }
}

/// Identifies one history of a cluster. Revisions from different epochs are never compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Epoch {
    /// The cluster's id.
    pub cluster_id: EtcdId,
    /// The number of recoveries so far. Needed because a rebuilt cluster may keep its ID.
    pub recoveries: u32,
}

/// The stored state of a cluster, mostly from when it last had a quorum. The store keeps only the latest value for each
/// cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastKnownState {
    /// The epoch that all fields belong to.
    pub epoch: Epoch,
    /// The result of the last trusted linearizable read. It proves that the cluster once had a quorum.
    #[serde(rename = "voters")]
    pub quorum_read: QuorumRead,
    /// When that result was recorded.
    pub at: Time,
    /// The start time and revision of this epoch's linearizable reads, oldest first. Older reads are thinned out.
    pub reads: Vec<(Time, i64)>,
    /// The highest revision that any voter has reported in this epoch.
    #[serde(rename = "highest")]
    pub highest_revision: i64,
    /// The revisions that learners have reported since the last linearizable read.
    #[serde(default, skip_serializing_if = "SmallMap::is_empty")]
    #[serde(rename = "learners")]
    pub learner_revisions: SmallMap<MemberName, i64>,
    /// The highest write rate observed.
    #[serde(rename = "busiest")]
    pub peak_rate: PeakWriteRate,
    /// The write cutoff: the time since which no majority could accept writes, with the evidence. `None` unless a probe
    /// after the last linearizable read has shown that.
    #[serde(rename = "ended")]
    pub write_cutoff: Option<WriteCutoff>,
    /// The identity of each member's WAL directory (`DataDirReading::wal_identity`) when the member was last seen
    /// healthy.
    #[serde(rename = "marks")]
    pub wal_identities: SmallMap<MemberName, String>,
    /// Each member's etcd version when it was last seen healthy, which is the version that wrote its data. Empty if an
    /// earlier version of quorate stored this state.
    #[serde(default)]
    pub versions: SmallMap<MemberName, String>,
    /// For each member, which sources (host, metrics, Prometheus) saw it while it served. Only those are trusted when
    /// they report it gone. Reset when the member ID or the epoch changes.
    #[serde(rename = "vantages", default)]
    pub source_trust: SmallMap<MemberName, MemberSourceTrust>,
    /// Each member's connected clients when it was last seen healthy.
    #[serde(default, skip_serializing_if = "SmallMap::is_empty")]
    pub clients: SmallMap<MemberName, Vec<String>>,
    /// Where each member had `--force-new-cluster` set when it was last seen healthy.
    #[serde(default, skip_serializing_if = "SmallMap::is_empty")]
    #[serde(rename = "forces")]
    pub force_flag_sources: SmallMap<MemberName, Option<String>>,
    /// The volumes that last held the data of members that were since removed or added again.
    #[serde(rename = "former", default, skip_serializing_if = "SmallMap::is_empty")]
    pub former_volumes: SmallMap<MemberName, Vec<Volume>>,
    /// The previous cluster ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "replaced")]
    pub previous_cluster_id: Option<EtcdId>,
    /// True if a run of this server built this cluster to replace the previous one. False if the cluster appeared at
    /// the same addresses in some other way.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_rebuilt: bool,
    /// The `(cluster ID, member ID)` of former members whose data is no longer needed, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub given_up: Vec<(EtcdId, EtcdId)>,
    /// A cluster with a different history that was seen to accept writes in this epoch.
    #[serde(rename = "other", default, skip_serializing_if = "Option::is_none")]
    pub other_history: Option<Arc<ClusterIdentity>>,
    /// The last hash of the keys in this epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<Box<HistoryCheckpoint>>,
    /// The voters that were not known to follow the leader at the last linearizable read. They may not have reached
    /// that read's revision.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "absent")]
    pub non_following_voters: Vec<EtcdId>,
    /// The voters whose disks were reverted to an older state. They were a majority, and were seen below the revision
    /// of the last linearizable read although their data directories had not been recreated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rolled_back: Vec<EtcdId>,
    /// The ID and inventory peer URL of each member that etcd listed under a different URL at the last read. This
    /// distinguishes a mismatch that already existed then from an inventory entry that has since moved to another
    /// machine.
    #[serde(rename = "spelled", default, skip_serializing_if = "Vec::is_empty")]
    pub peer_url_mismatches: Vec<(EtcdId, String)>,
    /// A hash of each member's probe configuration when `source_trust` was recorded. If it changes, the member's
    /// sources must see it serving again before they are trusted.
    #[serde(rename = "ways", default)]
    pub config_hashes: Arc<ProbeConfigHashes>,
    /// Clock changes that make the stored times unreliable.
    #[serde(default)]
    #[serde(rename = "timing")]
    pub observation_gaps: ObservationGaps,
}

/// A hash of each member's probe configuration, such as its host, directories and metrics URL. A changed hash means
/// that the member's sources must see it serving again before they are trusted.
pub type ProbeConfigHashes = SmallMap<MemberName, u64>;

/// The peak write rate, estimated from consecutive reads. The true peak lies between the two fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeakWriteRate {
    /// Revisions per second, if the writes between two reads were spread evenly.
    #[serde(rename = "evenly")]
    pub mean_per_second: u64,
    /// Revisions per second, if all writes between two reads fell into one second.
    pub at_once: u64,
}

impl LastKnownState {
    /// Whether every voter is attested as permanently lost. A cluster that has a leader now is then accepted as an
    /// intended replacement, at any revision.
    pub fn are_all_voters_attested(
        &self,
        attestations: &BTreeMap<MemberName, Attestation>,
        now: Time,
    ) -> bool {
        let is_attested = |(name, listed): (&MemberName, &ListedMember)| {
            let attestation =
                attestations.get(name).filter(|attestation| attestation.is_valid_at(now));
            attestation.is_some_and(|attestation| {
                attestation.applies_to(Some(listed.id), Some(self.epoch))
            })
        };
        self.quorum_read.voters().next().is_some() && self.quorum_read.voters().all(is_attested)
    }
}

/// The readings of one probe that are copied into `LastKnownState`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetainedReadings {
    /// The voters that are not known to follow the leader.
    pub non_following_voters: Vec<EtcdId>,
    /// Each serving voter's WAL identity.
    pub wal_identities: SmallMap<MemberName, String>,
    /// Each serving voter's etcd version.
    pub versions: SmallMap<MemberName, String>,
    /// For each serving voter, which sources (host, metrics, Prometheus) saw it.
    pub source_trust: SmallMap<MemberName, MemberSourceTrust>,
    /// Each serving voter's connected clients.
    pub clients: SmallMap<MemberName, Vec<String>>,
    /// Where each serving voter has `--force-new-cluster` set.
    pub force_flag_sources: SmallMap<MemberName, Option<String>>,
}

/// An operator's statement that a member is permanently lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attestation {
    /// The operator who attested.
    pub by: String,
    /// The operator's reason.
    pub reason: String,
    /// When the attestation was given.
    pub at: Time,
    /// When it expires.
    pub until: Time,
    /// When the member stopped taking part in writes, according to the operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// The attested member's ID. A later member with the same name is not covered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<EtcdId>,
    /// The epoch (history of the cluster) in which the attestation was given. It no longer applies after a rebuild.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<Epoch>,
    /// Whether the attestation applies even if the member's data is readable. Otherwise it ends once the data can be
    /// read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub despite_data: bool,
    /// The ID of a machine that replaces the member's old one. Its reports are trusted like the old machine's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_machine: Option<Uuid>,
}

impl Attestation {
    /// Whether the attestation is valid at `now`.
    pub fn is_valid_at(&self, now: Time) -> bool {
        self.at <= now && now < self.until
    }

    /// Whether the attestation applies to this member ID and epoch. A value that is unknown on either side matches.
    pub fn applies_to(&self, id: Option<EtcdId>, epoch: Option<Epoch>) -> bool {
        self.id.zip(id).is_none_or(|(attested, current)| attested == current)
            && self.epoch.zip(epoch).is_none_or(|(attested, current)| attested == current)
    }
}

/// The members that a run has stopped, masked or moved, with their earlier readings. The run's own work must not count
/// as a failure or as a permanent loss.
pub type QuiescedMembers = EvidenceByMember;
