//! Builds probe results for tests: `empty_case().with_member("m1", running_member(100).with_leader("m1"))`.
//!
//! Member `mN` is on host `hN` and has the ID `N`. The network, the host and Prometheus are all probed by default.
//! `without_host_readings` and `without_prometheus` remove a source.
#![expect(clippy::return_self_not_must_use, reason = "builders for tests")]

use std::{collections::BTreeMap, sync::Arc};

use super::{Judgement, judge};
use crate::{
    base::{
        id::{ClusterName, EtcdId, HostName, MemberName},
        small::SmallMap,
        time::Time,
    },
    etcd::probe::{
        evidence::{
            Attestation, ControlReading, DataDirReading, DataState, Epoch, EtcdEvidence,
            LastKnownState, ListedMember, MemberEvidence, MemberStatus, MetricsView, PeakWriteRate,
            Permanence, Process, QuiescedMembers, QuorumRead,
        },
        observation::VerdictContext,
        reading::{Reading, UnknownReadingCause},
        source_history::{FileSystemId, Volume},
    },
};

/// The current time in every test.
pub const NOW: Time = Time(1_000_000_000);
/// The cluster's id.
pub const CLUSTER_ID: EtcdId = EtcdId(0xc1);

/// The member ID for a name: 2 for `m2`.
pub fn member_id_of(name: &str) -> EtcdId {
    EtcdId(name.trim_start_matches(|c: char| !c.is_ascii_digit()).parse().unwrap_or(0xff))
}

/// One member's readings.
#[derive(Clone, Debug)]
pub struct MemberReadingsBuilder(pub(crate) MemberEvidence);

fn known_reading<T>(value: T) -> Reading<T> {
    Reading::known(value, NOW, 3)
}

pub fn unknown_reading<T>(cause: UnknownReadingCause) -> Reading<T> {
    Reading::unknown(cause, "", NOW, 8000)
}

/// A data directory on its usual volume. A missing one counts as a lost disk.
fn data_reading(state: DataState, mark: Option<&str>) -> Reading<DataDirReading> {
    let proves = match state {
        DataState::Missing => Permanence::DiskGone,
        DataState::Present | DataState::Empty => Permanence::DataGone,
    };
    let seen = DataDirReading::from_state(state, mark.map(str::to_owned), vec![default_volume()]);
    known_reading(DataDirReading { proven_permanence: Some(proves), ..seen })
}

/// The volume that holds every member's data.
pub fn default_volume() -> Volume {
    Volume { mount: "/".into(), file_system: FileSystemId::Persistent("ext:1".into()) }
}

fn process_reading(pid: u32) -> Reading<Option<Process>> {
    known_reading(Some(Process {
        pid,
        started_at: None,
        argv: Vec::new(),
        is_not_accepting_connections: false,
        forces: None,
        clients: Vec::new(),
    }))
}

/// A running member that answers on its client port and has no leader.
pub fn running_member(revision: i64) -> MemberReadingsBuilder {
    let status = MemberStatus {
        member_id: EtcdId(0),
        cluster_id: CLUSTER_ID,
        leader: None,
        learner: false,
        revision,
        raft_term: 7,
        raft_index: 500,
        applied_index: 500,
        version: "3.5.16".into(),
        db_size: 20_480,
        db_used: None,
        db_quota: None,
        errors: Vec::new(),
    };
    let mut readings = unresponsive_member();
    readings.0.client = known_reading(status);
    readings.0.up = known_reading(true);
    readings
}

/// A member with a process and data whose ports do not answer, as after a restart without a quorum.
pub fn unresponsive_member() -> MemberReadingsBuilder {
    let mut readings = unreachable_member();
    readings.0.process = process_reading(100);
    readings.0.data = data_reading(DataState::Present, None);
    readings.0.up = unknown_reading(UnknownReadingCause::Stale);
    readings
}

/// A member with its data but no process.
pub fn stopped_member() -> MemberReadingsBuilder {
    let mut readings = unresponsive_member();
    readings.0.client = unknown_reading(UnknownReadingCause::Refused);
    readings.0.process = known_reading(None);
    readings.0.up = known_reading(false);
    readings
}

/// A member with neither a process nor data.
pub fn member_without_data(state: DataState) -> MemberReadingsBuilder {
    let mut readings = stopped_member();
    readings.0.data = data_reading(state, None);
    readings
}

/// A member whose ports and host do not answer, and that Prometheus cannot scrape.
pub fn unreachable_member() -> MemberReadingsBuilder {
    let mut readings = unknown_member();
    readings.0.up = known_reading(false);
    readings
}

/// A member for which every reading is unknown.
pub fn unknown_member() -> MemberReadingsBuilder {
    MemberReadingsBuilder(MemberEvidence {
        host: HostName::from(""),
        client: unknown_reading(UnknownReadingCause::Timeout),
        peer: unknown_reading(UnknownReadingCause::NotConfigured),
        metrics: unknown_reading(UnknownReadingCause::Timeout),
        process: unknown_reading(UnknownReadingCause::Timeout),
        data: unknown_reading(UnknownReadingCause::Timeout),
        up: unknown_reading(UnknownReadingCause::Stale),
        masked: false,
        scraped_free_bytes: None,
    })
}

impl MemberReadingsBuilder {
    fn edit_status(mut self, change: impl FnOnce(&mut MemberStatus)) -> Self {
        let mut status = self.0.client.value().expect("only one that answers says this").clone();
        change(&mut status);
        self.0.client = known_reading(status);
        self
    }

    pub fn with_leader(self, name: &str) -> Self {
        self.edit_status(|status| status.leader = Some(member_id_of(name)))
    }

    /// Reports an alarm. Every member reports all alarms of its cluster.
    pub fn with_alarm(self, kind: &str) -> Self {
        self.edit_status(|status| status.errors.push(format!("memberID:7 alarm:{kind} ")))
    }

    pub fn with_term(self, term: u64) -> Self {
        self.edit_status(|status| status.raft_term = term)
    }

    pub fn with_learner_role(self) -> Self {
        self.edit_status(|status| status.learner = true)
    }

    pub fn with_version(self, version: &str) -> Self {
        self.edit_status(|status| status.version = version.into())
    }

    /// Answers under another id.
    pub fn with_id(self, member: EtcdId) -> Self {
        self.edit_status(|status| status.member_id = member)
    }

    pub fn with_cluster_id(self, cluster: EtcdId) -> Self {
        self.edit_status(|status| status.cluster_id = cluster)
    }

    pub fn with_wal_mark(mut self, mark: &str) -> Self {
        let state = self.0.data.value().expect("only a seen directory has a mark").state;
        self.0.data = data_reading(state, Some(mark));
        self
    }

    pub fn with_data_state(mut self, state: DataState) -> Self {
        self.0.data = data_reading(state, None);
        self
    }

    pub fn with_pid(mut self, pid: u32) -> Self {
        self.0.process = process_reading(pid);
        self
    }

    pub fn with_client_error(mut self, cause: UnknownReadingCause) -> Self {
        self.0.client = unknown_reading(cause);
        self
    }

    /// Makes the client port reject quorate's TLS handshake.
    pub fn with_tls_rejection(mut self, why: &str) -> Self {
        self.0.client = Reading::unknown(UnknownReadingCause::Tls, why.to_owned(), NOW, 3);
        self
    }

    pub fn with_prometheus_up(mut self, up: bool) -> Self {
        self.0.up = known_reading(up);
        self
    }

    /// The metrics listener answers.
    pub fn with_metrics(mut self, member: EtcdId, revision: i64, has_leader: bool) -> Self {
        self.0.metrics = known_reading(MetricsView {
            member_id: Some(member),
            revision: Some(revision),
            has_leader: Some(has_leader),
            learner: Some(false),
            leader_changes: None,
            quota: None,
            fsyncs: None,
            commits: None,
        });
        self
    }

    /// Sets the number of leader changes that the member's metrics report.
    pub fn with_leader_changes(self, member: EtcdId, seen: i64) -> Self {
        let mut readings = self.with_metrics(member, 100, false);
        let mut metrics = readings.0.metrics.value().expect("it was just set").clone();
        metrics.leader_changes = Some(seen);
        readings.0.metrics = known_reading(metrics);
        readings
    }

    pub fn without_host_readings(mut self) -> Self {
        self.0.process = unknown_reading(UnknownReadingCause::NotConfigured);
        self.0.data = unknown_reading(UnknownReadingCause::NotConfigured);
        self
    }

    pub fn without_prometheus(mut self) -> Self {
        self.0.up = unknown_reading(UnknownReadingCause::NotConfigured);
        self
    }

    fn build_for_member(self, name: &str) -> MemberEvidence {
        let mut readings = self.0;
        readings.host = HostName::from(name.replace('m', "h"));
        if let Some(status) = readings.client.value().filter(|status| status.member_id.0 == 0) {
            let status = MemberStatus { member_id: member_id_of(name), ..status.clone() };
            readings.client = known_reading(status);
        }
        readings
    }
}

/// A voter set; a name with `+` in front is a learner.
pub fn quorum_read_of(names: &[&str], revision: i64) -> QuorumRead {
    let member = |name: &&str| {
        let (plain, learner) = name.strip_prefix('+').map_or((*name, false), |rest| (rest, true));
        let listed = ListedMember {
            id: member_id_of(plain),
            name: plain.into(),
            peer_urls: vec![format!("https://{plain}:2380")],
            client_urls: vec![format!("https://{plain}:2379")],
            learner,
        };
        (MemberName::from(plain), listed)
    };
    QuorumRead {
        term: 2,
        cluster_id: CLUSTER_ID,
        members: Arc::new(names.iter().map(member).collect()),
        began: NOW,
        revision,
        index: 500,
        from: MemberName::from(names[0]),
    }
}

/// The stored state from 20 seconds ago. The WAL directory of member `mN` is identified as `wal-mN`.
pub fn last_known_state(names: &[&str], revision: i64) -> LastKnownState {
    let at = Time(NOW.0 - 20_000);
    let voters = QuorumRead { began: at, ..quorum_read_of(names, revision) };
    LastKnownState {
        epoch: Epoch { cluster_id: CLUSTER_ID, recoveries: 0 },
        at,
        reads: vec![(at, revision)],
        highest_revision: revision,
        learner_revisions: SmallMap::default(),
        peak_rate: PeakWriteRate::default(),
        write_cutoff: None,
        wal_identities: voters.members.keys().map(|m| (m.clone(), format!("wal-{m}"))).collect(),
        versions: SmallMap::default(),
        source_trust: SmallMap::default(),
        clients: SmallMap::default(),
        force_flag_sources: SmallMap::default(),
        former_volumes: SmallMap::default(),
        is_rebuilt: false,
        given_up: Vec::new(),
        peer_url_mismatches: Vec::new(),
        previous_cluster_id: None,
        other_history: None,
        checkpoint: None,
        rolled_back: Vec::new(),
        non_following_voters: Vec::new(),
        observation_gaps: crate::etcd::recovery::write_cutoff::ObservationGaps::default(),
        config_hashes: Arc::default(),
        quorum_read: voters,
    }
}

/// All inputs of one verdict.
#[derive(Clone, Debug)]
pub struct VerdictCase {
    pub evidence: EtcdEvidence,
    pub observed: Option<LastKnownState>,
    pub attested: BTreeMap<MemberName, Attestation>,
    pub quiesced: QuiescedMembers,
    pub built: Option<EtcdId>,
}

/// An empty probe of a cluster that was last seen with the voters `m1`, `m2` and `m3` at revision 100.
pub fn empty_case() -> VerdictCase {
    VerdictCase {
        evidence: EtcdEvidence {
            cluster: ClusterName::from("c1"),
            at: NOW,
            control: Vec::new(),
            members: SmallMap::default(),
            hosts: SmallMap::default(),
            certificates: Vec::new(),
            quorum_read: None,
            read_error: None,
            was_read_rejected: false,
            split_reads: Vec::new(),
            discovered: None,
            claims: Vec::new(),
            local_lists: SmallMap::default(),
            client_metrics: SmallMap::default(),
            hashes: None,
        },
        observed: Some(last_known_state(&["m1", "m2", "m3"], 100)),
        attested: BTreeMap::new(),
        quiesced: QuiescedMembers::new(),
        built: None,
    }
}

impl VerdictCase {
    pub fn with_member(mut self, name: &str, readings: MemberReadingsBuilder) -> Self {
        self.evidence.members.insert(MemberName::from(name), readings.build_for_member(name));
        self
    }

    /// Several members with the same readings.
    pub fn with_members(self, names: &[&str], readings: &MemberReadingsBuilder) -> Self {
        names.iter().fold(self, |case, name| case.with_member(name, readings.clone()))
    }

    /// The voter set that was last seen.
    pub fn with_last_known_voters(mut self, names: &[&str], revision: i64) -> Self {
        self.observed = Some(last_known_state(names, revision));
        self
    }

    pub fn without_last_known_state(mut self) -> Self {
        self.observed = None;
        self
    }

    /// Makes the linearizable read succeed with this result.
    pub fn with_quorum_read(mut self, set: QuorumRead) -> Self {
        self.evidence.quorum_read = Some(set);
        self
    }

    /// Makes the linearizable read fail for this reason.
    pub fn with_failed_read(mut self, why: &str) -> Self {
        self.evidence.read_error = Some(why.into());
        self
    }

    /// Makes etcd reject the linearizable read.
    pub fn with_rejected_read(mut self, why: &str) -> Self {
        self.evidence.was_read_rejected = true;
        self.with_failed_read(why)
    }

    /// Splits the members into two clusters, each with a leader.
    pub fn with_split_brain(mut self, sets: [QuorumRead; 2]) -> Self {
        (self.evidence.quorum_read, self.evidence.split_reads) = (None, sets.into());
        self
    }

    pub fn with_control_targets(mut self, reachable: &[bool]) -> Self {
        let target = |(index, reachable): (usize, &bool)| ControlReading {
            target: format!("control-{index}"),
            reachable: *reachable,
        };
        self.evidence.control = reachable.iter().enumerate().map(target).collect();
        self
    }

    pub fn with_quiesced_member(mut self, name: &str, before: MemberReadingsBuilder) -> Self {
        self.quiesced.insert(MemberName::from(name), before.build_for_member(name));
        self
    }

    /// Sets the ID of the cluster that the open run restored.
    pub fn with_rebuilt_cluster(mut self, cluster: EtcdId) -> Self {
        self.built = Some(cluster);
        self
    }

    pub fn with_attestation(mut self, name: &str, until: Time) -> Self {
        let word = Attestation {
            by: "ann".into(),
            reason: "burnt".into(),
            at: Time(NOW.0 - 5000),
            until,
            since: None,
            id: None,
            epoch: None,
            new_machine: None,
            despite_data: false,
        };
        self.attested.insert(MemberName::from(name), word);
        self
    }

    pub fn assess(&self) -> Judgement {
        let last_known = self.observed.as_ref();
        let ours = self.built.or_else(|| last_known.map(|row| row.quorum_read.cluster_id));
        let (attested, built) = (&self.attested, self.built);
        let writes = crate::etcd::recovery::loss::WriteHints::default();
        let known =
            VerdictContext { last_known, writes, attested, doubts: &[], rebuilt_cluster_id: built };
        judge(&self.evidence.clone().select_cluster(ours), known, &self.quiesced, NOW)
    }
}
