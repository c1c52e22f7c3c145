//! The variable `etcd`.

use std::{collections::BTreeMap, time::Duration};

use super::{
    derived,
    record::{extend, list, map, records},
};
use crate::{
    base::id::{EtcdId, MemberName},
    etcd::{
        health::certificate::{CertificateHolder, renewal_due_by_member},
        probe::{
            evidence::{DataState, EtcdEvidence, Permanence},
            observation::Observation,
        },
        recovery::loss::Loss,
        verdict::{Judgement, MemberState},
    },
    rules::{
        expr::Value,
        vocabulary::{DATA_STATES, PERMANENCE_KINDS, QUORUM_VERDICTS},
    },
};

records! {
    /// Builds the variable `etcd` from a verdict, and the probe that it came from.
    ETCD = pub(crate) fn etcd_value(judgement: &Judgement, probe: Option<&Observation>) {
        /// The verdict on etcd's quorum. An unknown verdict is absent, like any other unknown reading.
        verdict: Word(QUORUM_VERDICTS) => (!judgement.is_unknown()).then(|| judgement.quorum.label());
        /// A human-readable explanation of the verdict.
        reason: Str => judgement.reason.as_str();
        /// The names of the voters. Beside listed members, a voter without a host is named by its peer URL.
        voters: List(&Str) =>
            (!judgement.voters.is_empty()).then(|| list(judgement.voters.iter().map(MemberName::as_str)));
        derived: Inline(derived::ETCD);
        /// Whether a linearizable read succeeds. Use this for a cluster with one voter, whose verdict stays `single`
        /// while that voter is down.
        has_quorum: Bool => judgement.known_quorum();
        /// The voters that answer and report no leader. Empty if any voter reports one. The verdict may be unknown,
        /// because the voters that do not answer could have a leader.
        leaderless: List(&Str) => probe.map(|it| list(it.leaderless_voters().into_iter().map(MemberName::as_str)));
        /// The voters that run on their own data and answer on no port, while their host sees them accept no
        /// connections.
        hung: List(&Str) => probe.map(|it| list(it.hung_voters().into_iter().map(MemberName::as_str)));
        /// In playbooks: the members that this run has restored or added, and that have since crashed with their data
        /// in place. It omits a voter whose start could outvote a better one.
        killed: List(&Str) => Value::list(Vec::new());
        /// The types of the active alarms.
        alarms: List(&Str) => judgement.alarms.as_ref().map(list);
        certificates: Record(CERTIFICATES) => probe
            .map(|it| &it.evidence)
            .filter(|it| !it.certificates.is_empty())
            .map(|it| certificates_value(it, &renewal_due_by_member(&it.certificates, it.at)));
        committed: Record(COMMITTED) =>
            judgement.committed.map(|(revision, index, term)| committed_value(revision, index, term));
        /// The cluster ID at the last linearizable read, in hex.
        id: Str => judgement.cluster_id;
        given_up: List(&Record(GIVEN_UP)) =>
            list(judgement.given_up.iter().map(|(cluster, member)| given_up_value(*cluster, *member)));
        /// The member that a recovery would start from.
        survivor: Str => probe.and_then(|it| it.survivor.as_ref());
        loss: Record(LOSS) => probe.and_then(|it| it.loss.as_ref()).map(|loss| loss_value(loss, loss.window.span()));
        members: Map(&Record(MEMBER)) =>
            map(judgement.members.iter().map(|(name, state)| (name.as_str(), member_value(state))));
    }

    CERTIFICATES = fn certificates_value(evidence: &EtcdEvidence, is_due_by_member: &BTreeMap<&MemberName, bool>) {
        /// The members whose client or peer port serves a certificate that has expired or is due for renewal: it
        /// expires within 30 days, or within a tenth of its lifetime if that is shorter. A port that does not answer
        /// keeps its last reading. Without TLS, `etcd.certificates` is absent.
        due: List(&Str) => members_by_renewal(is_due_by_member, true);
        /// The members whose certificates were read and are not due for renewal.
        current: List(&Str) => members_by_renewal(is_due_by_member, false);
        /// Whether a member's certificate, or quorate's own client certificate, has expired.
        expired: Bool => expired_holders(evidence).any(|holder| *holder != CertificateHolder::Other);
        /// Whether quorate's own client certificate has expired.
        own_expired: Bool => expired_holders(evidence).any(|holder| *holder == CertificateHolder::Quorate);
    }

    COMMITTED = fn committed_value(revision: i64, index: u64, term: u64) {
        /// The revision at the last linearizable read.
        revision: Int => revision;
        /// The raft index at the last linearizable read. The WALs of a majority of the voters had reached it.
        index: Int => index;
        /// The raft term at the last linearizable read. A WAL that ends in an earlier term is missing entries,
        /// regardless of its length.
        term: Int => term;
    }

    GIVEN_UP = fn given_up_value(cluster: EtcdId, member: EtcdId) {
        /// The ID of a former member whose data is no longer needed: a rebuild or an operator discarded it, or it left
        /// with too few other members to form a quorum. The list holds the last 32.
        member: Str => member;
        /// The ID of the cluster that the former member belonged to.
        cluster: Str => cluster;
    }

    LOSS = pub(crate) fn loss_value(loss: &Loss, window: Option<Duration>) {
        /// The minimum number of revisions that would be lost.
        lower: Int => loss.lower;
        /// The maximum number of revisions that would be lost. Requires `etcd.write_rate_max`.
        upper: Int => loss.upper.max_revisions();
        /// The length of the data loss window.
        window: Duration => window;
    }

    MEMBER = fn member_value(state: &MemberState) {
        /// The member ID, in hex.
        id: Str => state.id;
        /// The member's host. Empty if the member is neither listed nor matched to a host, as with `etcd.endpoints`.
        host: Str => state.host.as_str();
        /// Whether the member is running. False if it is down or unreachable.
        alive: Bool => state.alive;
        /// Whether the member's client port answered quorate. Never unknown. False does not prove that other clients
        /// get no answer.
        serving: Bool => state.serving;
        /// Whether the member or its host has confirmed that it serves no clients. Only such a member may be stopped
        /// before approval.
        quiet: Bool => state.is_proven_idle;
        /// Whether the host reported the member's process while the member was serving. Only then does a missing
        /// process count as evidence.
        earned: Bool => state.is_process_trusted;
        /// Whether the member is the leader.
        leader: Bool => state.leader;
        /// Whether the member follows the leader that has quorum, or is that leader.
        follows: Bool => state.follows;
        /// Whether the member is a learner.
        learner: Bool => state.learner;
        /// Whether the member has started at least once since it was added.
        started: Bool => state.started;
        /// The revision that the member reports.
        revision: Int => state.revision;
        /// The size of the member's database file, which is what the quota limits.
        size_bytes: Int => state.storage.map(|it| it.size_bytes);
        /// The part of the database file that holds keys and their history.
        used_bytes: Int => state.storage.and_then(|it| it.used_bytes);
        /// The free space of the member's data disk, from its host or else from Prometheus.
        disk_free_bytes: Int => state.storage.and_then(|it| i64::try_from(it.disk_free_bytes?).ok());
        /// The member's quota. Before etcd 3.6, it comes from the member's metrics.
        quota_bytes: Int => state.storage.and_then(|it| it.quota_bytes);
        /// The mean time that the member took to sync its WAL between two recent probes, in milliseconds.
        fsync_ms: Int => state.storage.and_then(|it| it.fsync.mean_ms);
        /// The mean time that the member took to commit to its database between two recent probes, in milliseconds.
        commit_ms: Int => state.storage.and_then(|it| it.commit.mean_ms);
        /// Always unknown, because probes do not read it. Use `etcd.compare` to get hashes.
        hash: Int;
        /// The state of the member's data directory.
        data: Word(DATA_STATES) => state.data.map(DataState::label);
        /// Where `--force-new-cluster` is set, if the member is running with that flag.
        forces: Str => state.forces.as_deref();
        /// Why the member's data volume appears to be unmounted. Absent otherwise.
        unmounted: Str => state.unmounted.as_deref();
        /// The other member that serves at this member's address, if there is one.
        taken: Str => state.address_conflict.as_deref();
        /// Whether the host reports the member's process, or anything answers at its address, even if only on the peer
        /// port.
        may_run: Bool => state.may_run;
        /// Why a voter's data differs from the data it last served: its directory was emptied, restored or recreated.
        /// Absent otherwise.
        replaced: Str => state.data_replaced_reason.as_deref();
        /// Whether the member's client port is closed and no process is reported. This does not prove that the member
        /// is down.
        closed: Bool => state.is_address_vacant;
        /// Why the member is permanently lost, if that is proven.
        permanence: Word(PERMANENCE_KINDS) => state.permanence.map(Permanence::label);
        /// Whether this run has stopped or masked the member, or moved its data.
        held: Bool => state.quiesced;
    }
}

/// Sets `etcd.killed`, which depends on the run.
pub(crate) fn set_killed_members(etcd: &mut Value, killed: Vec<&MemberName>) {
    extend(etcd, Value::map([("killed", list(killed.into_iter().map(MemberName::as_str)))]));
}

fn members_by_renewal(is_due_by_member: &BTreeMap<&MemberName, bool>, is_due: bool) -> Value {
    list(is_due_by_member.iter().filter(|(_, due)| **due == is_due).map(|(name, _)| name.as_str()))
}

fn expired_holders(evidence: &EtcdEvidence) -> impl Iterator<Item = &CertificateHolder> {
    evidence.certificates.iter().filter(|it| it.until <= evidence.at).map(|it| &it.holder)
}
