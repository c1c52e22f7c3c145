//! Judges one member as alive, gone, unreachable or unknown, and extracts the leader that it reports.
//!
//! An answer from any source outweighs silence from the others. An answer under another member ID proves nothing about
//! this member. A voter that runs on a recreated data directory has lost its raft state and counts as gone, unless it
//! has reached the last known revision.

use std::collections::BTreeSet;

use super::{
    MemberState,
    memory::VoterHistoryCheck,
    place,
    quiesced::{has_data_reappeared, was_restarted},
    wording::{describe_attestation, describe_never_started, untrusted_reading_details},
};
use crate::{
    base::{
        id::{EtcdId, HostName, MemberName},
        time::Time,
    },
    etcd::health::disk::DiskShortage,
    etcd::probe::{
        evidence::{
            Attestation, DataDirReading, DataState, LastKnownState, ListedMember, MemberEvidence,
            MemberStatus, Permanence, QuorumRead,
        },
        reading::{ReadingValue, SourceKind, UnknownReadingCause},
    },
};

/// The inputs for judging a member, besides its current readings.
#[derive(Clone, Copy)]
pub(super) struct MemberContext<'a> {
    /// The member list in use: from this probe if its read is trusted, otherwise the stored one.
    pub(super) member_list: Option<&'a QuorumRead>,
    /// The stored state from the last quorum.
    pub(super) last_known: Option<&'a LastKnownState>,
    pub(super) attested: Option<&'a Attestation>,
    /// The member's readings from before a run stopped, masked or moved it.
    pub(super) before_takedown: Option<&'a MemberEvidence>,
    /// Whether the cluster was rebuilt since `last_known` was stored.
    pub(super) is_rebuilt: bool,
    pub(super) now: Time,
}

impl MemberContext<'_> {
    /// Drops the attestation if it was given for another member ID or before a rebuild.
    fn drop_inapplicable_attestation(self, id: Option<EtcdId>) -> Self {
        let epoch = self.last_known.map(|last_known| last_known.epoch);
        Self {
            attested: self.attested.filter(|attestation| attestation.applies_to(id, epoch)),
            ..self
        }
    }
}

/// A member's state, and what the member reports about the leader.
#[expect(clippy::struct_excessive_bools, reason = "each is a word of its own, not a state")]
pub(super) struct MemberObservation {
    pub(super) state: MemberState,
    /// The leader that the member names in this probe, with its raft term. `None` if it names none, or if its report is
    /// not trusted, as for a learner.
    pub(super) named_leader: Option<(EtcdId, u64)>,
    /// Whether the member reports in this probe that it has a leader, named or not.
    pub(super) has_leader: bool,
    /// The leader that the member names. Taken from the earlier readings if a run has taken it down.
    pub(super) follows: Option<EtcdId>,
    /// Whether the member reports that it has a leader, even without naming it. Taken from the earlier readings if a
    /// run has taken the member down.
    pub(super) follows_any_leader: bool,
    /// Whether the member reports in this probe that it has no leader.
    pub(super) reports_no_leader: bool,
    /// Whether a run took the member down, and nothing has restarted it since.
    pub(super) is_stopped: bool,
}

impl MemberObservation {
    /// Treats a member as following no leader if its data was replaced and its revision is above that of `read`.
    ///
    /// The linearizable read comes after the status request, so no member with the cluster's data can be ahead of it. A
    /// member that is ahead has restarted empty under its old ID: it names the cluster's leader, but its data has
    /// diverged.
    pub(super) fn clear_leader_if_diverged(mut self, read: Option<&QuorumRead>) -> Self {
        let state = &mut self.state;
        let is_ahead_of_read = read.is_some_and(|read| state.revision > Some(read.revision));
        let Some(replaced) =
            state.data_replaced_reason.as_ref().filter(|_| is_ahead_of_read && !state.quiesced)
        else {
            return self;
        };
        state.why = format!(
            "{replaced} and contains writes that the cluster never made; the member can be replaced only once it is \
             stopped and its data is moved aside"
        );
        let (named_leader, follows) = (None, None);
        Self {
            named_leader,
            has_leader: false,
            follows,
            follows_any_leader: false,
            reports_no_leader: true,
            ..self
        }
    }

    /// Counts a voter that has never started as down, unless it is known to be alive. A source's report that a member
    /// is down counts only if that source has seen it serve, so this voter would otherwise stay unknown for ever.
    pub(super) fn count_down_if_unstarted(&mut self) {
        let state = &mut self.state;
        if state.voter && state.started == Some(false) && state.alive.is_none() {
            (state.alive, state.gone) = (Some(false), !state.may_run);
            if state.may_run {
                state.why.push_str("; an etcd runs at its address, but has not joined");
            }
        }
    }

    /// Whether the member could be part of a quorum that quorate does not see. It is not if it is down, reports no
    /// leader, is proven to serve no clients, or was taken down by a run.
    pub(super) fn may_be_in_hidden_quorum(&self) -> bool {
        let state = &self.state;
        state.alive != Some(false)
            && !self.reports_no_leader
            && state.is_proven_idle != Some(true)
            && !self.is_stopped
    }

    /// Whether the member is alive and follows `leader`, or any leader if that is `None`. Returns `None` if unknown. A
    /// member that is proven to serve no clients follows no leader.
    pub(super) fn is_led_by(&self, leader: Option<EtcdId>) -> Option<bool> {
        let follows = match (leader, self.follows) {
            (Some(leader), Some(named)) => Some(leader == named),
            (None, Some(_)) => Some(true),
            (_, None) if self.follows_any_leader => Some(true),
            (_, None) => {
                (self.reports_no_leader || self.state.is_proven_idle == Some(true)).then_some(false)
            }
        };
        if self.state.alive? { follows } else { Some(false) }
    }
}

pub(super) enum MemberLiveness {
    Alive,
    Gone,
    Unreachable,
    Unknown,
}

/// Judges a listed member that is not in the inventory. It cannot be probed, so it is unknown unless attested.
pub(super) fn assess_uninventoried_member(
    listed: &ListedMember,
    context: MemberContext<'_>,
) -> MemberObservation {
    let context = context.drop_inapplicable_attestation(Some(listed.id));
    let attestation = current_attestation(&context);
    let why = match attestation {
        Some(attestation) => describe_attestation(attestation),
        None if listed.never_started() && !listed.learner => describe_never_started(listed),
        None => {
            "not in the inventory, so not probed; add it to `etcd.members`, or use `quorate attest` if its \
             machine is permanently lost"
                .into()
        }
    };
    let state = MemberState {
        id: Some(listed.id),
        host: HostName::from(""),
        voter: !listed.learner,
        learner: Some(listed.learner),
        started: Some(!listed.never_started()),
        alive: attestation.map(|_| false),
        gone: attestation.is_some(),
        serving: false,
        is_proven_idle: None,
        is_process_trusted: false,
        leader: None,
        follows: None,
        revision: None,
        storage: None,
        data: None,
        unmounted: None,
        forces: None,
        address_conflict: None,
        data_replaced_reason: None,
        may_run: false,
        stranded: false,
        has_data_reappeared: false,
        is_address_vacant: false,
        permanence: attestation.map(|_| Permanence::Attested),
        quiesced: false,
        why,
    };
    MemberObservation {
        state,
        named_leader: None,
        has_leader: false,
        follows: None,
        follows_any_leader: false,
        reports_no_leader: false,
        is_stopped: false,
    }
}

/// The kinds of source that were probed for this member.
pub(super) fn probed_source_kinds(readings: &MemberEvidence) -> BTreeSet<SourceKind> {
    let network = readings.client.was_attempted()
        || readings.peer.was_attempted()
        || readings.metrics.was_attempted();
    let host = readings.process.was_attempted() || readings.data.was_attempted();
    let probed = [
        (SourceKind::Network, network),
        (SourceKind::Host, host),
        (SourceKind::Prometheus, readings.up.was_attempted()),
    ];
    probed.into_iter().filter(|(_, probed)| *probed).map(|(kind, _)| kind).collect()
}

/// Judges one member of the inventory. If a run has taken it down, it is judged by its readings from before that,
/// unless it was restarted or its data has reappeared.
pub(super) fn assess_member(
    name: &MemberName,
    current: &MemberEvidence,
    context: MemberContext<'_>,
) -> MemberObservation {
    let MemberContext { member_list: list, last_known, is_rebuilt, .. } = context;
    let listed = list.and_then(|list| list.members.get(name));
    let context = context.drop_inapplicable_attestation(listed.map(|listed| listed.id));
    let is_restarted = context.before_takedown.is_some_and(|before| was_restarted(current, before));
    let is_data_back =
        context.before_takedown.is_some_and(|before| has_data_reappeared(current, before, listed));
    let readings =
        context.before_takedown.filter(|_| !is_restarted && !is_data_back).unwrap_or(current);
    let expected = ExpectedIdentity { listed, cluster: list.map(|list| list.cluster_id) };

    let is_voter = listed.is_some_and(|listed| !listed.learner);
    let stored =
        last_known.filter(|_| is_voter && !is_restarted && !expected.is_contradicted_by(readings));
    let history = stored.map(|it| VoterHistoryCheck::compare(name, readings, it, list, is_rebuilt));
    let data_loss = history.as_ref().and_then(|history| {
        history.data_loss_reason(reported_revision(readings), has_sign_of_life(readings))
    });
    let trusted = data_loss.is_none().then_some((current, readings));
    let loss_reason = data_loss.as_deref();
    let (liveness, why) =
        decide_liveness(readings, expected, loss_reason, is_restarted, is_data_back, &context);
    let is_down = matches!(liveness, MemberLiveness::Gone | MemberLiveness::Unreachable);
    let data_dir = readings.data.value();
    let data = data_dir.map(|data| data.state);
    let data = if data_loss.is_some() { Some(DataState::Empty) } else { data };
    let reports_learner = || client_status(readings).is_some_and(|status| status.learner);
    let state = MemberState {
        id: listed.map(|listed| listed.id).or_else(|| reported_member_id(readings)),
        host: current.host.clone(),
        voter: is_voter,
        learner: Some(listed.map_or_else(reports_learner, |listed| listed.learner)),
        started: listed.map(|listed| !listed.never_started()),
        alive: match liveness {
            MemberLiveness::Alive => Some(true),
            MemberLiveness::Gone | MemberLiveness::Unreachable => Some(false),
            MemberLiveness::Unknown => None,
        },
        gone: matches!(liveness, MemberLiveness::Gone),
        serving: readings.client.value().is_some(),
        is_proven_idle: is_proven_not_serving(readings, expected),
        is_process_trusted: last_known.is_some_and(|it| it.is_process_source_trusted(name, listed)),
        leader: None,
        follows: None,
        revision: reported_revision(readings),
        storage: None,
        data,
        unmounted: current.data.unmounted_detail().map(str::to_owned),
        forces: current.process.value().and_then(|process| process.as_ref()?.forces.clone()),
        address_conflict: place::foreign_etcd_reason(readings, listed, list, last_known),
        data_replaced_reason: data_loss
            .or_else(|| history?.data_replaced_reason(reported_revision(readings))),
        may_run: has_sign_of_life(readings) || matches!(readings.process.value(), Some(Some(_))),
        stranded: false,
        has_data_reappeared: is_data_back,
        is_address_vacant: place::is_address_vacant(readings),
        permanence: is_down.then(|| assess_permanence(data, data_dir, &context)).flatten(),
        quiesced: context.before_takedown.is_some(),
        why,
    };
    let is_stopped = context.before_takedown.is_some() && !is_restarted;
    with_leader_reports(state, trusted, expected, is_stopped)
}

/// Adds what a member says about its leader, in this probe and in the readings that it is judged by. `trusted` has
/// both, unless the member has lost its data.
fn with_leader_reports(
    state: MemberState,
    trusted: Option<(&MemberEvidence, &MemberEvidence)>,
    expected: ExpectedIdentity<'_>,
    is_stopped: bool,
) -> MemberObservation {
    let (current, judged) = trusted.unzip();
    let (named_leader, has_leader) =
        current.map_or((None, false), |it| reported_leader(it, expected));
    let (follows, follows_any_leader) =
        judged.map_or((None, false), |it| reported_leader(it, expected));
    MemberObservation {
        state,
        named_leader,
        has_leader,
        follows: follows.map(|(leader, _)| leader),
        follows_any_leader,
        reports_no_leader: current.is_some_and(|it| reports_no_leader(it, expected)),
        is_stopped,
    }
}

/// Decides whether a member is alive, and gives the reason. It is alive if something restarted it after a run took it
/// down. Otherwise it is gone if it lost its data, and otherwise the readings decide. An attestation is used only if
/// they are inconclusive and show no sign of life.
fn decide_liveness(
    readings: &MemberEvidence,
    expected: ExpectedIdentity<'_>,
    data_loss: Option<&str>,
    is_restarted: bool,
    is_data_back: bool,
    context: &MemberContext<'_>,
) -> (MemberLiveness, String) {
    let (liveness, mut why) = match (data_loss, is_restarted) {
        (_, true) => {
            (MemberLiveness::Alive, "held by this run, but started by something else".into())
        }
        (Some(why), false) => (MemberLiveness::Gone, why.to_owned()),
        (None, false) => assess_liveness(readings, expected),
    };
    if !matches!(liveness, MemberLiveness::Alive) {
        let ignored = untrusted_reading_details(readings, &liveness);
        why.extend(ignored.map(|detail| format!("; {detail}")));
        if DiskShortage::of(readings) == Some(DiskShortage::Full) {
            why.push_str("; its data disk is full");
        }
        why.push_str(if is_data_back { "; its data has reappeared" } else { "" });
    }
    let (liveness, why) = match (liveness, current_attestation(context)) {
        (MemberLiveness::Unknown, Some(attestation)) if !has_sign_of_life(readings) => {
            (MemberLiveness::Gone, describe_attestation(attestation))
        }
        (liveness, _) => (liveness, why),
    };
    let why = with_advice(why, &liveness, expected.listed, readings);
    (liveness, why)
}

/// Adds an actionable cause to the reason: the member rejects quorate's requests, or has never started.
fn with_advice(
    why: String,
    liveness: &MemberLiveness,
    listed: Option<&ListedMember>,
    readings: &MemberEvidence,
) -> String {
    let unstarted = listed.filter(|listed| listed.never_started() && !listed.learner);
    match (liveness, readings.rejection_reason(), unstarted) {
        (MemberLiveness::Alive, Some(refusal), _) => format!("{why}; cannot be queried: {refusal}"),
        (MemberLiveness::Unknown, Some(refusal), _) => {
            format!("reachable, but cannot be queried: {refusal}")
        }
        (
            MemberLiveness::Gone | MemberLiveness::Unreachable | MemberLiveness::Unknown,
            _,
            Some(listed),
        ) => describe_never_started(listed),
        (
            MemberLiveness::Alive
            | MemberLiveness::Gone
            | MemberLiveness::Unreachable
            | MemberLiveness::Unknown,
            _,
            _,
        ) => why,
    }
}

/// The member ID and cluster ID that an answer must have to count as this member's.
#[derive(Clone, Copy)]
struct ExpectedIdentity<'a> {
    listed: Option<&'a ListedMember>,
    cluster: Option<EtcdId>,
}

impl ExpectedIdentity<'_> {
    fn matches_status(self, status: &MemberStatus) -> bool {
        self.listed.is_none_or(|listed| listed.id == status.member_id)
            && self.cluster.is_none_or(|cluster| cluster == status.cluster_id)
    }

    fn matches_member_id(self, id: EtcdId) -> bool {
        self.listed.is_none_or(|listed| listed.id == id)
    }

    /// Whether a different member or cluster is at this address. This uses the first ID that is available: from the
    /// client port, from the metrics, or from the data directory of the running process.
    fn is_contradicted_by(self, readings: &MemberEvidence) -> bool {
        let metrics = readings.metrics.value().and_then(|metrics| metrics.member_id);
        match client_status(readings) {
            Some(status) => !self.matches_status(status),
            None => metrics
                .or_else(|| running_data_owner(readings))
                .is_some_and(|id| !self.matches_member_id(id)),
        }
    }

    /// Whether the expected member identifies itself on its client port, or else in its metrics.
    fn is_confirmed_by(self, readings: &MemberEvidence) -> bool {
        client_status(readings).is_some_and(|status| self.matches_status(status))
            || (client_status(readings).is_none()
                && readings
                    .metrics
                    .value()
                    .and_then(|metrics| metrics.member_id)
                    .is_some_and(|id| self.matches_member_id(id)))
    }
}

/// The member ID recorded in the data directory, if a process is running.
fn running_data_owner(readings: &MemberEvidence) -> Option<EtcdId> {
    let has_process = matches!(readings.process.value(), Some(Some(_)));
    readings.data.value().filter(|_| has_process)?.owner
}

/// The leader and term that a member names, and whether it reports a leader at all. Two reports are ignored: a learner
/// keeps naming a dead leader, and a member with another ID describes another cluster.
fn reported_leader(
    readings: &MemberEvidence,
    expected: ExpectedIdentity<'_>,
) -> (Option<(EtcdId, u64)>, bool) {
    if expected.is_contradicted_by(readings) {
        return (None, false);
    }
    match (client_status(readings), readings.metrics.value()) {
        (Some(status), _) if status.learner => (None, false),
        (Some(status), _) => {
            (status.leader.map(|leader| (leader, status.raft_term)), status.leader.is_some())
        }
        (None, Some(metrics)) => {
            let voter = expected.listed.is_none_or(|listed| !listed.learner);
            (None, voter && metrics.learner != Some(true) && metrics.has_leader == Some(true))
        }
        (None, None) => (None, false),
    }
}

/// Whether a voter reports that it has no leader. This proves only that this voter is not part of a quorum.
fn reports_no_leader(readings: &MemberEvidence, expected: ExpectedIdentity<'_>) -> bool {
    if expected.is_contradicted_by(readings) || expected.listed.is_some_and(|listed| listed.learner)
    {
        return false;
    }
    match (client_status(readings), readings.metrics.value()) {
        (Some(status), _) => !status.learner && status.leader.is_none(),
        (None, Some(metrics)) => metrics.member_id.is_some() && metrics.has_leader == Some(false),
        (None, None) => false,
    }
}

fn client_status(readings: &MemberEvidence) -> Option<&MemberStatus> {
    readings.client.value()
}

fn reported_member_id(readings: &MemberEvidence) -> Option<EtcdId> {
    let metrics = || readings.metrics.value().and_then(|metrics| metrics.member_id);
    client_status(readings).map(|status| status.member_id).or_else(metrics)
}

/// The revision that the member reports. An empty store is at 1, so a gauge of 0 means that the store is not loaded
/// yet.
fn reported_revision(readings: &MemberEvidence) -> Option<i64> {
    let metrics = || readings.metrics.value().and_then(|metrics| metrics.revision);
    client_status(readings)
        .map(|status| status.revision)
        .or_else(metrics)
        .filter(|revision| *revision > 0)
}

/// Whether the member is proven to serve no clients. `None` if unknown. A failed probe is not proof, because quorate's
/// own network or certificate may be at fault.
fn is_proven_not_serving(
    readings: &MemberEvidence,
    expected: ExpectedIdentity<'_>,
) -> Option<bool> {
    // A member that rejects quorate may be serving other clients.
    if readings.client.has_answered() || expected.is_contradicted_by(readings) {
        return Some(false);
    }
    match (readings.process.value()?, reported_leader(readings, expected)) {
        (None, _) if has_sign_of_life(readings) => None,
        (None, _) => Some(true),
        (Some(_), (_, true)) => Some(false),
        (Some(process), _) => {
            let has_leader = readings.metrics.value().and_then(|metrics| metrics.has_leader);
            (has_leader == Some(false) || process.is_not_accepting_connections).then_some(true)
        }
    }
}

/// Whether there is any sign of life: a port answers, Prometheus scrapes the member, or something holds its data open.
fn has_sign_of_life(readings: &MemberEvidence) -> bool {
    readings.process.cause() == Some(UnknownReadingCause::Conflicting)
        || readings.shows_sign_of_life()
}

fn assess_liveness(
    readings: &MemberEvidence,
    expected: ExpectedIdentity<'_>,
) -> (MemberLiveness, String) {
    let host = &readings.host;
    let has_process = readings.process.value().map(Option::is_some);
    let data = readings.data.value().map(|data| data.state);
    let absent_data = match data {
        Some(DataState::Missing) => Some("missing"),
        Some(DataState::Empty) => Some("empty"),
        Some(DataState::Present) | None => None,
    };
    let masked = if readings.masked { ", and it is masked" } else { "" };
    if expected.is_contradicted_by(readings) {
        let (activity, id) = match reported_member_id(readings) {
            Some(id) => ("is responding", Some(id)),
            None => ("is running but unresponsive", running_data_owner(readings)),
        };
        let id = id.unwrap_or_default();
        return (MemberLiveness::Unknown, format!("another member {activity} in its place ({id})"));
    }
    if expected.is_confirmed_by(readings) {
        let why = match readings.client.cause().filter(|_| !readings.client.has_answered()) {
            Some(cause) => format!(
                "its metrics endpoint responds, but its `client` URL does not: {}",
                cause.label()
            ),
            None => "responds to probes".into(),
        };
        return (MemberLiveness::Alive, why);
    }
    match (has_process, absent_data) {
        (Some(true), None) if data.is_some() => {
            (MemberLiveness::Alive, format!("its process runs on {host} and its data is present"))
        }
        (Some(true), Some(state)) => (
            MemberLiveness::Gone,
            format!("its process runs on {host}, but its data directory is {state}"),
        ),
        (Some(false), _) | (None, Some(_)) if has_sign_of_life(readings) => (
            MemberLiveness::Unknown,
            format!("{host} reports it as gone, but there are signs that it runs"),
        ),
        (Some(false), None) => {
            (MemberLiveness::Gone, format!("no etcd process runs on {host}{masked}"))
        }
        (Some(false) | None, Some(state)) => {
            (MemberLiveness::Gone, format!("its data directory on {host} is {state}{masked}"))
        }
        (Some(true) | None, None) => {
            assess_unresponsive_member(readings, has_process == Some(true))
        }
    }
}

/// Judges a member for which neither its ports nor its host are conclusive. It is unreachable only if nothing answers
/// and Prometheus, as a second kind of source, reports it down. Otherwise it is unknown.
fn assess_unresponsive_member(
    readings: &MemberEvidence,
    has_process: bool,
) -> (MemberLiveness, String) {
    let is_scrape_down = readings.up.value() == Some(&false);
    if has_process {
        let process_detail = format!("its process runs on {}", readings.host);
        return (
            MemberLiveness::Unknown,
            format!("{process_detail}, but its data directory cannot be checked"),
        );
    }
    if has_sign_of_life(readings) {
        let why = if readings.up.value() == Some(&true) && !readings.has_answering_port() {
            "unresponsive, but Prometheus's last scrape of it succeeded"
        } else {
            "appears to run, but its client port is unresponsive"
        };
        return (MemberLiveness::Unknown, why.into());
    }
    if let Some(why) = probe_not_sent_reason(readings) {
        return (MemberLiveness::Unknown, format!("quorate could not probe it: {why}"));
    }
    if is_scrape_down && probed_source_kinds(readings).len() >= 2 {
        return (
            MemberLiveness::Unreachable,
            "unresponsive, and Prometheus cannot scrape it either".into(),
        );
    }
    let cause = readings.client.cause().map_or("no response", UnknownReadingCause::label);
    (
        MemberLiveness::Unknown,
        format!("unresponsive ({cause}), but no other source confirms that it is down"),
    )
}

/// Why quorate could not send the probe at all, if so. The missing answer then says nothing about the member.
fn probe_not_sent_reason(readings: &MemberEvidence) -> Option<&str> {
    match &readings.client.answer {
        ReadingValue::Unknown { cause: UnknownReadingCause::LocalFault, detail } => Some(detail),
        ReadingValue::Unknown { .. } | ReadingValue::Known(_) => None,
    }
}

fn current_attestation<'a>(context: &MemberContext<'a>) -> Option<&'a Attestation> {
    context
        .attested
        .filter(|attestation| attestation.at <= context.now && context.now < attestation.until)
}

/// Why a down member is permanently lost, if it is.
///
/// An attestation takes precedence over missing data, because only an attestation lets a repair skip a member whose
/// host is unreachable. Missing data proves a loss only if `probe::source_trust` has ruled out an unmounted volume.
fn assess_permanence(
    data: Option<DataState>,
    data_dir: Option<&DataDirReading>,
    context: &MemberContext<'_>,
) -> Option<Permanence> {
    match (current_attestation(context), data) {
        (Some(_), _) => Some(Permanence::Attested),
        (None, Some(DataState::Missing | DataState::Empty)) => data_dir?.proven_permanence,
        (None, Some(DataState::Present) | None) => None,
    }
}
