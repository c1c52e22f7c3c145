//! Derives the verdict by counting member states over the last linearizable voter list.
//!
//! `member` judges each member, and `VerdictTable::verdict` applies the rules in order. Only a linearizable read proves
//! a quorum. `leaderless_alive` needs a voter's own report that it has no leader, and `lost` needs voters that are
//! proven down. A member that quorate merely cannot reach proves nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Judgement, Lineage, MemberState, Quorum,
    lineage::is_restored,
    member::{self, MemberContext, MemberObservation},
};
use crate::{
    base::{
        id::{EtcdId, MemberName},
        text,
        time::Time,
    },
    etcd::{
        health::alarm,
        probe::{
            evidence::{
                Attestation, DataState, EtcdEvidence, LastKnownState, QuiescedMembers, QuorumRead,
            },
            isolation::isolation_reason,
            observation::VerdictContext,
        },
    },
};

/// The reason for a split, if the probe gave no details.
const SPLIT_BRAIN_REASON: &str = "the members form two clusters, each with its own leader";

/// Computes the verdict from one probe of a cluster.
///
/// `quiesced` holds the earlier readings of members that a run stopped, masked or moved.
///
/// A member's report of a leader gives `unknown` unless a linearizable read in the same probe confirms it.
pub fn judge(
    evidence: &EtcdEvidence,
    verdict_context: VerdictContext<'_>,
    quiesced: &QuiescedMembers,
    now: Time,
) -> Judgement {
    let VerdictContext { attested, rebuilt_cluster_id, .. } = verdict_context;
    let TrustedState { trusted_read, stored, lineage } =
        trusted_state(evidence, verdict_context, now);
    let list = trusted_read.or_else(|| stored.map(|stored| &stored.quorum_read));
    // If the current cluster was accepted although it does not continue the stored history, it was rebuilt. New data
    // directories are then expected.
    let is_rebuilt = trusted_read.is_some_and(|read| !is_same_history(read, stored));
    let context = MemberContext {
        member_list: list,
        last_known: stored,
        attested: None,
        before_takedown: None,
        is_rebuilt,
        now,
    };
    let mut members = assess_members(evidence, attested, quiesced, trusted_read, context);

    count_unstarted_as_down(&mut members, list.filter(|_| trusted_read.is_none()));
    mark_stranded_pods(&mut members, evidence);

    let isolation = isolation_reason(&evidence.control);
    let source_kinds: BTreeSet<_> =
        evidence.members.values().flat_map(member::probed_source_kinds).collect();
    let split_reason = evidence.read_error.as_deref().unwrap_or(SPLIT_BRAIN_REASON);
    let is_split = !evidence.split_reads.is_empty();
    let table = VerdictTable {
        voters: list.map(|read| read.voters().map(|(name, _)| name.clone()).collect()),
        has_trusted_read: trusted_read.is_some(),
        has_two_source_kinds: source_kinds.len() >= 2,
        read_error: evidence.read_error.as_deref(),
        was_read_rejected: evidence.was_read_rejected,
        split_reason: (is_split && rebuilt_cluster_id.is_some()).then_some(split_reason),
        members: &members,
    };
    let leader = table.confirmed_leader();
    let (quorum, mut reason) = table.verdict(leader, isolation.as_deref());
    let alarms = alarm::active_alarm_kinds(evidence);
    let voter_count = table.voters.as_ref().map_or(0, Vec::len);
    let mut quorum = apply_alarms(quorum, &mut reason, alarms.iter().flatten(), voter_count);
    if let (Some(untrusted_read), None, Some(last_known)) =
        (&evidence.quorum_read, trusted_read, stored)
    {
        let distrust = untrusted_cluster_reason(untrusted_read, last_known, lineage);
        // A restore with the old IDs looks like a loss of data, but somebody meant it, and it must not be rebuilt over.
        if matches!(quorum, Quorum::Lost { .. }) && is_restored(evidence, untrusted_read) {
            quorum = Quorum::Unknown;
        }
        // The cluster has a leader, but its read was rejected because its history is not trusted. `VerdictTable` sees
        // only a leader without a read and would blame stalled disks, so replace its reason with the real one.
        let replaces_reason = quorum == Quorum::Unknown && isolation.is_none();
        reason = if replaces_reason { distrust } else { format!("{reason}; {distrust}") };
    }
    if is_split && rebuilt_cluster_id.is_none() {
        reason.extend(["; ", split_reason]);
    }
    reason.push_str(&foreign_etcd_warnings(&members, trusted_read));
    let voters = table.voters.clone().unwrap_or_default();
    let has_quorum = leader.is_some() && trusted_read.is_some();
    let leader = leader.and_then(|leader| leader.id);
    let is_leader = |member: &MemberObservation| leader.is_some() && member.state.id == leader;
    Judgement {
        committed: list.map(|read| (read.revision, read.index, read.term)),
        cluster_id: list.map(|read| read.cluster_id),
        given_up: stored.map_or_default(|last_known| last_known.given_up.clone()),
        quorum,
        reason,
        leader: members.iter().find(|(_, member)| is_leader(member)).map(|(name, _)| name.clone()),
        voters,
        voters_current: trusted_read.is_some(),
        isolation,
        alarms,
        members: members
            .into_iter()
            .map(|(name, member)| (name, state_with_leader(member, leader, has_quorum)))
            .collect(),
    }
}

/// What a verdict may rely on.
struct TrustedState<'a> {
    /// The probe's linearizable read, if its cluster continues the known history or was accepted in its place.
    trusted_read: Option<&'a QuorumRead>,
    /// The last known state, if it still applies.
    stored: Option<&'a LastKnownState>,
    lineage: Lineage,
}

fn trusted_state<'a>(
    evidence: &'a EtcdEvidence,
    context: VerdictContext<'a>,
    now: Time,
) -> TrustedState<'a> {
    let VerdictContext { last_known, attested, doubts, rebuilt_cluster_id, .. } = context;
    // Ignore the stored state if the inventory no longer has any etcd member.
    let stored = last_known.filter(|_| !evidence.members.is_empty());
    let are_all_attested = stored.is_some_and(|it| it.are_all_voters_attested(attested, now));
    let lineage = stored.map_or(Lineage::Unbroken, |it| Lineage::classify(evidence, it, doubts));
    let is_trusted = |read: &&QuorumRead| {
        rebuilt_cluster_id == Some(read.cluster_id)
            || lineage == Lineage::Unbroken
            || are_all_attested
    };
    let trusted_read = evidence.quorum_read.as_ref().filter(is_trusted);
    // Once operators have attested all old voters, the stored state does not apply to the new cluster.
    let stored = stored.filter(|_| !(are_all_attested && trusted_read.is_some()));
    TrustedState { trusted_read, stored, lineage }
}

/// Judges every member of the inventory, and every listed member that is not in it. `shared` is the part of the context
/// that is the same for all members.
fn assess_members(
    evidence: &EtcdEvidence,
    attested: &BTreeMap<MemberName, Attestation>,
    quiesced: &QuiescedMembers,
    trusted_read: Option<&QuorumRead>,
    shared: MemberContext<'_>,
) -> BTreeMap<MemberName, MemberObservation> {
    let mut members: BTreeMap<MemberName, MemberObservation> = BTreeMap::new();
    for (name, readings) in &evidence.members {
        let (attested, before_takedown) = (attested.get(name), quiesced.get(name));
        let context = MemberContext { attested, before_takedown, ..shared };
        members.insert(
            name.clone(),
            member::assess_member(name, readings, context).clear_leader_if_diverged(trusted_read),
        );
    }
    for (name, listed) in shared.member_list.iter().flat_map(|read| read.members.iter()) {
        let attested = attested.get(name);
        let context = MemberContext { attested, before_takedown: None, ..shared };
        members
            .entry(name.clone())
            .or_insert_with(|| member::assess_uninventoried_member(listed, context));
    }
    members
}

/// Counts voters that have never started as down, if exactly one voter in the `last` known member list has started.
fn count_unstarted_as_down(
    members: &mut BTreeMap<MemberName, MemberObservation>,
    last: Option<&QuorumRead>,
) {
    if last.is_some_and(|read| read.sole_voter_without_quorum().is_some()) {
        members.values_mut().for_each(MemberObservation::count_down_if_unstarted);
    }
}

/// Sets `stranded` on pods that still have their volumes, if the voters that are not permanently lost are fewer than a
/// majority.
fn mark_stranded_pods(
    members: &mut BTreeMap<MemberName, MemberObservation>,
    evidence: &EtcdEvidence,
) {
    let voters = || members.values().map(|member| &member.state).filter(|state| state.voter);
    if voters().filter(|state| state.permanence.is_none()).count() >= majority(voters().count()) {
        return;
    }
    for (name, MemberObservation { state, .. }) in members {
        let volume = evidence.members.get(name).and_then(|readings| readings.data.value());
        state.stranded = state.permanence.is_none()
            && state.data == Some(DataState::Present)
            && volume.is_some_and(|volume| volume.is_only_volume_checked);
    }
}

/// Explains why a cluster that has a leader is not trusted as the one last seen, and what to do.
fn untrusted_cluster_reason(
    untrusted_read: &QuorumRead,
    last_known: &LastKnownState,
    lineage: Lineage,
) -> String {
    let Lineage::Broken(sign) = lineage else {
        return "the responding cluster may have been recreated, and is not trusted until a host confirms that a voter \
                has the old data; see `quorate doctor`"
            .into();
    };
    let sign = sign.describe();
    format!(
        "the responding cluster accepts writes at revision {} (last seen: {}), but has a different history ({sign}), so \
         it is not trusted and may lack acknowledged writes; find out who started it before stopping it, and to keep \
         it, use `quorate accept-history`",
        untrusted_read.revision, last_known.quorum_read.revision
    )
}

/// Warns of each member at whose address an etcd from outside this cluster serves and may accept writes.
fn foreign_etcd_warnings(
    members: &BTreeMap<MemberName, MemberObservation>,
    trusted_read: Option<&QuorumRead>,
) -> String {
    let is_listed = |name: &MemberName| {
        trusted_read
            .is_some_and(|read| read.voters().any(|(_, listed)| listed.name == name.as_str()))
    };
    let serving = members.iter().filter(|(name, member)| member.state.serving && is_listed(name));
    let warnings = serving.filter_map(|(name, member)| {
        let foreign = member.state.address_conflict.as_ref()?;
        Some(format!(
            "; in place of {name}, {foreign} and may accept writes; {name} may have started without its data, and can \
             be replaced only once it is stopped and its new data is moved aside"
        ))
    });
    warnings.collect()
}

/// Adds active alarms to the reason, and turns `healthy` into `degraded` because they block clients.
fn apply_alarms<'a>(
    quorum: Quorum,
    reason: &mut String,
    alarms: impl Iterator<Item = &'a String>,
    voters: usize,
) -> Quorum {
    let effects: Vec<String> = alarms.map(|kind| alarm::describe_effect(kind)).collect();
    if effects.is_empty() {
        return quorum;
    }
    *reason = format!("{}; {reason}", effects.join("; "));
    if quorum != Quorum::Healthy {
        return quorum;
    }
    Quorum::Degraded { down: Vec::new(), can_lose: voters.saturating_sub(majority(voters)) }
}

/// Whether a linearizable read continues the stored history. Revisions never decrease, so a lower one means that the
/// members lost their data. Such a cluster is remembered in `LastKnownState::other_history`, and stays untrusted after
/// its revision catches up.
pub(crate) fn is_same_history(read: &QuorumRead, last_known: Option<&LastKnownState>) -> bool {
    last_known.is_none_or(|LastKnownState { quorum_read: stored_read, other_history, .. }| {
        read.revision >= stored_read.revision
            && !other_history.as_ref().is_some_and(|other_history| {
                other_history
                    .is_continued_by(&read.cluster_identity(), &stored_read.cluster_identity())
            })
    })
}

fn state_with_leader(
    member: MemberObservation,
    leader: Option<EtcdId>,
    has_quorum: bool,
) -> MemberState {
    let follows = member.is_led_by(leader).filter(|_| has_quorum);
    let mut state = MemberState { follows, ..member.state };
    state.leader = match (leader, state.id) {
        (Some(leader), Some(id)) => Some(leader == id),
        (Some(_), None) => None,
        (None, id) => {
            let denies_leading =
                state.serving && (member.follows.is_none() || member.follows != id);
            denies_leading.then_some(false)
        }
    };
    state
}

/// A confirmed leader. `id` is `None` if a linearizable read succeeded but no member named the leader.
#[derive(Clone, Copy)]
struct ConfirmedLeader {
    id: Option<EtcdId>,
}

struct VerdictTable<'a> {
    voters: Option<Vec<MemberName>>,
    /// Whether a trusted linearizable read succeeded in this probe.
    has_trusted_read: bool,
    /// Whether at least two kinds of source (network, hosts, Prometheus) were probed.
    has_two_source_kinds: bool,
    /// Why the linearizable read failed although members report a leader.
    read_error: Option<&'a str>,
    /// Whether etcd rejected that read, which says nothing about the members' health.
    was_read_rejected: bool,
    /// The reason to give if both the rebuilt cluster and another one have a leader. An operator must choose between
    /// them, so the run must not succeed.
    split_reason: Option<&'a str>,
    members: &'a BTreeMap<MemberName, MemberObservation>,
}

impl VerdictTable<'_> {
    /// The confirmed leader, if any. Two members name it, or one names it and its own metrics report a leader, or a
    /// linearizable read in this probe proves that there is one.
    fn confirmed_leader(&self) -> Option<ConfirmedLeader> {
        let mut reports_by_leader: BTreeMap<EtcdId, (usize, u64)> = BTreeMap::new();
        for (leader, term) in self.members.values().filter_map(|member| member.named_leader) {
            let (count, newest_term) = reports_by_leader.entry(leader).or_default();
            *count += 1;
            *newest_term = term.max(*newest_term);
        }
        for (leader, (count, _)) in &mut reports_by_leader {
            let agrees = |member: &&MemberObservation| {
                member.state.id == Some(*leader)
                    && member.named_leader.is_none()
                    && member.has_leader
            };
            *count += self.members.values().filter(agrees).count();
        }
        let most_named =
            reports_by_leader.into_iter().max_by_key(|(_, count_and_term)| *count_and_term);
        let id = most_named
            .filter(|(_, (count, _))| self.has_trusted_read || *count >= 2)
            .map(|(id, _)| id);
        (self.has_trusted_read || id.is_some()).then_some(ConfirmedLeader { id })
    }

    /// Applies the verdict rules in order. The first that matches decides.
    fn verdict(
        &self,
        leader: Option<ConfirmedLeader>,
        isolation: Option<&str>,
    ) -> (Quorum, String) {
        // With `etcd.endpoints`, `read_error` says why no member is known yet.
        if self.members.is_empty() && self.read_error.is_none() {
            return (Quorum::NotConfigured, "the cluster has no `etcd` section".into());
        }
        let Some(voters) = &self.voters else {
            return (Quorum::Forming, self.forming_reason());
        };
        if let Some(isolation) = isolation {
            return (Quorum::Unknown, format!("quorate may be network-isolated: {isolation}"));
        }
        if let Some(reason) = self.split_reason {
            return (Quorum::Unknown, reason.into());
        }
        if let [voter] = voters.as_slice()
            && !self.has_trusted_read
            && self
                .members
                .get(voter)
                .is_some_and(|member| member.reports_no_leader && member.state.serving)
        {
            let reason = format!(
                "{voter} was the only voter and has no leader, so another voter may have been added; check with \
                 `etcdctl member list`"
            );
            return (Quorum::LeaderlessAlive, reason);
        }
        if voters.len() <= 1 {
            return (Quorum::Single, self.single_voter_reason(voters));
        }
        match leader {
            Some(leader) if self.has_trusted_read => {
                return self.verdict_with_leader(voters, leader);
            }
            Some(leader) => return (Quorum::Unknown, self.unproven_leader_reason(leader)),
            None => {}
        }
        if let Some(reason) = self.unconfirmed_leader_reason() {
            return (Quorum::Unknown, reason);
        }
        self.verdict_without_leader(voters)
    }

    /// The reason for `forming`. The cause may lie in quorate's configuration as well as in the cluster.
    fn forming_reason(&self) -> String {
        let summary = "quorate has never seen a quorum in this cluster and will not repair it";
        let not_serving =
            self.non_serving_members(&self.members.keys().cloned().collect::<Vec<_>>());
        match (self.read_error, not_serving.as_slice()) {
            (Some(read_error), _) => format!("{summary}: {read_error}"),
            (None, []) => format!("{summary}: the members respond, but none has a leader"),
            (None, not_serving) => {
                format!("{summary}: {}", self.explain_member_states(not_serving))
            }
        }
    }

    fn single_voter_reason(&self, voters: &[MemberName]) -> String {
        let outside = self.members.iter().filter(|(_, member)| {
            !member.state.voter
                && member.state.learner != Some(true)
                && !member.state.host.as_str().is_empty()
        });
        let outside: Vec<_> = outside.map(|(name, _)| name.clone()).collect();
        let summary = match voters {
            [voter]
                if self
                    .members
                    .get(voter)
                    .is_some_and(|member| member.state.alive == Some(false)) =>
            {
                return format!(
                    "the cluster's single voter is down: {}",
                    self.explain_member_states(voters)
                );
            }
            [voter] => format!("the cluster has a single voter, {voter}"),
            _ => "the cluster has no voter".into(),
        };
        if outside.is_empty() || voters.is_empty() {
            return summary;
        }
        format!("{summary}; not in the cluster: {}", text::list(&outside))
    }

    /// The reason for `unknown` when members agree on a leader but no read proves that it can commit. Members with
    /// stalled disks keep naming their leader.
    fn unproven_leader_reason(&self, leader: ConfirmedLeader) -> String {
        let (leader_label, why) =
            (self.describe_leader(leader), self.read_error.unwrap_or("not attempted"));
        if self.was_read_rejected {
            return format!("the members report {leader_label}, but reject quorate's reads: {why}");
        }
        format!(
            "the members report {leader_label}, but no linearizable read succeeds ({why}); check their disks and load"
        )
    }

    /// The reason for `unknown` when some members report a leader that nothing confirms. `None` if none reports one.
    fn unconfirmed_leader_reason(&self) -> Option<String> {
        let reporting = self
            .members
            .iter()
            .filter(|(_, member)| member.named_leader.is_some() || member.has_leader);
        let reporters: Vec<_> = reporting.map(|(name, _)| name.clone()).collect();
        let why = self.read_error.map_or(String::new(), |why| format!(" ({why})"));
        let (all, not_serving) = (text::list(&reporters), self.non_serving_members(&reporters));
        match (reporters.as_slice(), not_serving.as_slice()) {
            ([], _) => None,
            ([one], []) => Some(format!(
                "only {one} reports a leader, which is not confirmed{why}; if this persists, its disk may be stalled"
            )),
            (_, []) => Some(format!("{all} do not agree on a leader{why}")),
            (_, not_serving) => Some(format!(
                "the metrics of {all} show a leader, but quorate cannot reach the client port of {}",
                self.explain_member_states(not_serving)
            )),
        }
    }

    fn describe_leader(&self, leader: ConfirmedLeader) -> String {
        let is_leader =
            |member: &MemberObservation| leader.id.is_some() && member.state.id == leader.id;
        // The named leader may be down: an election can fall between the status requests and the read.
        let found = self
            .members
            .iter()
            .find(|(_, member)| is_leader(member) && member.state.alive != Some(false));
        found.map_or("a leader".into(), |(name, _)| format!("leader {name}"))
    }

    fn verdict_with_leader(
        &self,
        voters: &[MemberName],
        leader: ConfirmedLeader,
    ) -> (Quorum, String) {
        let follows_leader =
            |name: &&MemberName| self.members[*name].is_led_by(leader.id) == Some(true);
        let leader_label = self.describe_leader(leader);
        if voters.iter().all(|name| follows_leader(&name)) {
            return (Quorum::Healthy, format!("all {} voters follow {leader_label}", voters.len()));
        }
        let followers = voters
            .iter()
            .filter(|name| follows_leader(name) && !self.members[*name].state.quiesced)
            .count();
        let can_lose = followers.saturating_sub(majority(voters.len()));
        let down = self.voters_with_liveness(voters, Some(false));
        let others: Vec<_> = voters
            .iter()
            .filter(|name| !follows_leader(name) && !down.contains(name))
            .cloned()
            .collect();
        let part = |what: &str, members: &[MemberName]| match members {
            [] => String::new(),
            some => format!(", {what}: {}", self.explain_member_states(some)),
        };
        let reason = format!(
            "{leader_label} has a quorum{}{}; the cluster can tolerate {}",
            part("down", &down),
            part("not known to follow", &others),
            text::count(can_lose, "more failure")
        );
        (Quorum::Degraded { down, can_lose }, reason)
    }

    /// Chooses between `leaderless_alive`, `unknown` and `lost` when no member reports a leader.
    ///
    /// The lack of such a report proves nothing, because voters that quorate cannot query may have a leader among
    /// themselves. `leaderless_alive` must rule that out. `lost` needs so many voters down that the rest are not a
    /// majority, and two kinds of source.
    fn verdict_without_leader(&self, voters: &[MemberName]) -> (Quorum, String) {
        let needed = majority(voters.len());
        let total = voters.len();
        let alive = self.voters_with_liveness(voters, Some(true));
        let down = self.voters_with_liveness(voters, Some(false));
        let leaderless_count =
            voters.iter().filter(|name| self.members[*name].reports_no_leader).count();
        let possible_quorum: Vec<_> = voters
            .iter()
            .filter(|name| self.members[*name].may_be_in_hidden_quorum())
            .cloned()
            .collect();
        let no_leader_possible = leaderless_count > 0 && possible_quorum.len() < needed;
        if leaderless_count >= needed || (alive.len() >= needed && no_leader_possible) {
            let reason = format!(
                "{} of {total} voters are alive (quorum needs {needed}), but none has a leader; check \
                 peer certificates, peer ports, clocks, disks and NOSPACE alarms",
                alive.len(),
            );
            return (Quorum::LeaderlessAlive, reason);
        }
        if total - down.len() >= needed {
            let living: Vec<_> =
                voters.iter().filter(|name| !down.contains(name)).cloned().collect();
            let reason = if leaderless_count == 0 {
                format!("no voter could be queried: {}", self.explain_member_states(&living))
            } else {
                format!(
                    "no responding voter has a leader, and the state of the others is unknown: {}",
                    self.explain_member_states(&possible_quorum)
                )
            };
            return (Quorum::Unknown, reason);
        }
        if !self.has_two_source_kinds {
            let reason = "the voters appear down, but only one source is available".into();
            return (Quorum::Unknown, reason);
        }
        let permanent = down.iter().all(|name| self.members[name].state.permanence.is_some());
        let living = match alive.as_slice() {
            [] => "no voter is known to be alive".to_owned(),
            some => format!("alive: {}", text::list(some)),
        };
        let has_served = down.iter().any(|name| self.members[name].state.started != Some(false));
        let may_return = !permanent && has_served;
        let return_note = if may_return { "; some of the down voters may come back" } else { "" };
        let reason = format!(
            "{} of {total} voters are down (quorum needs {needed}): {}; {living}{return_note}",
            down.len(),
            self.explain_member_states(&down)
        );
        (Quorum::Lost { survivors: alive, permanent }, reason)
    }

    fn voters_with_liveness(&self, voters: &[MemberName], alive: Option<bool>) -> Vec<MemberName> {
        voters.iter().filter(|name| self.members[*name].state.alive == alive).cloned().collect()
    }

    fn non_serving_members(&self, members: &[MemberName]) -> Vec<MemberName> {
        members.iter().filter(|name| !self.members[*name].state.serving).cloned().collect()
    }

    /// Lists members with the reason for their state, grouping those with the same reason.
    fn explain_member_states(&self, members: &[MemberName]) -> String {
        let mut reasons: Vec<(&str, Vec<&str>)> = Vec::new();
        for name in members {
            let why = self.members[name].state.why.as_str();
            match reasons.iter_mut().find(|(known, _)| *known == why) {
                Some((_, sharing)) => sharing.push(name.as_str()),
                None => reasons.push((why, vec![name.as_str()])),
            }
        }
        let describe_group =
            |(why, sharing): &(&str, Vec<&str>)| format!("{} ({why})", text::list(sharing));
        reasons.iter().map(describe_group).collect::<Vec<_>>().join(", ")
    }
}

/// The quorum size for this number of voters.
fn majority(voters: usize) -> usize {
    voters / 2 + 1
}
