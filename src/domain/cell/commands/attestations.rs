//! Records, withdraws and expires attestations that a member is permanently lost.
//!
//! An attestation allows a member's data to be given up, so it applies to one member in one outage. It ends when a
//! probe finds the member alive, the member is removed or added again, the cluster is rebuilt, it expires or it is
//! withdrawn.

use std::fmt::Write as _;

use uuid::Uuid;

use super::{
    CommandHandler,
    types::{AttestationOptions, OperatorCommandError},
};
use crate::{
    base::{
        attribution::Attribution,
        id::{ClusterName, EtcdId, MemberName, RunId},
        small::SmallMap,
        text,
        time::Time,
    },
    cell::{Cell, commands::types::CommandReply, executor::RunExecutor, problems::Command},
    etcd::{
        probe::{
            evidence::{Attestation, DataState, ListedMember, Permanence, QuorumRead},
            observation::Observation,
        },
        verdict::{Judgement, MemberState},
    },
    journal::record::{AttestationEnded, AttestedRecord, Record},
};

impl Cell {
    /// Whether a run that is now rolling back took the member down, and neither the member nor its host answers any
    /// more. The member's state still comes from its readings before the run, so it may wrongly count as alive. The
    /// rollback waits for that host, and keeps the other members down meanwhile.
    fn is_alive_only_by_old_readings(&self, probe: &Observation, member: &MemberName) -> bool {
        let run = self.state.control_plane_run().filter(|run| run.unwind.is_some());
        run.is_some_and(|run| run.quiesced.contains_key(member))
            && is_member_unresponsive(probe, member)
    }
}

/// Whether neither a member nor its host answers, and the member is not the current leader.
pub(in crate::cell) fn is_member_unresponsive(probe: &Observation, member: &MemberName) -> bool {
    let Some(readings) = probe.evidence.members.get(member) else { return false };
    let is_host_reachable =
        probe.evidence.hosts.get(&readings.host).is_some_and(|host| host.reachable);
    let is_leader =
        probe.judgement.voters_current && probe.judgement.leader.as_ref() == Some(member);
    // A host that was not probed is also marked reachable. Count it as answering only if the member's process was
    // actually probed there.
    !((is_host_reachable && readings.process.was_attempted())
        || readings.shows_sign_of_life()
        || is_leader)
}

impl CommandHandler<'_> {
    /// Records that a member is permanently lost, unless the evidence contradicts that.
    pub(in crate::cell) fn attest(
        &mut self,
        member: MemberName,
        attribution: Attribution,
        options: AttestationOptions,
    ) -> Result<CommandReply, OperatorCommandError> {
        let state = self.attestable_member_state(&member)?;
        let cluster = self.draft.cell.name();
        let observation = self.draft.cell.last_observation();
        let is_in_untrusted_cluster =
            observation.is_some_and(|probe| self.is_in_untrusted_cluster(probe, &member));
        self.refuse_if_alive(&member, &state, is_in_untrusted_cluster, options)?;
        if let Some(since) = options.since.filter(|since| *since > self.draft.now) {
            let text = format!(
                "--since {} is in the future. Give the time when {member} last took part in writes.",
                text::time(since)
            );
            return Err(OperatorCommandError::Invalid(text));
        }
        let readings = observation.and_then(|probe| probe.evidence.members.get(&member));
        if let Some(why) = readings.and_then(|readings| readings.rejection_reason()) {
            let text = text::sentence(&format!(
                "{member} answers, so it cannot be attested as lost. It only rejects quorate's requests: {why}"
            ));
            return Err(OperatorCommandError::Invalid(text));
        }
        let replacement_id = readings.and_then(|one| Some(one.client.value()?.member_id));
        let replacement_id = replacement_id.filter(|id| state.id.is_some_and(|own| own != *id));
        // If a member with another ID answers at this address, the data directory belongs to that other member.
        let has_readable_data = state.data == Some(DataState::Present) && replacement_id.is_none();
        if has_readable_data && !options.despite_data {
            return Err(OperatorCommandError::Invalid(self.readable_data_message(&member, &state)));
        }
        let has_other_members_data = readings.is_some_and(|one| one.data.is_other_members_data());
        if has_other_members_data && replacement_id.is_none() && !options.despite_data {
            return Err(other_members_data_error(&member, &state));
        }
        let new_machine = self.replacement_machine_id(&member, options)?;
        let is_stated_to_be_off = options.despite_data || new_machine.is_some();
        if !is_stated_to_be_off && self.draft.cell.may_run_unobserved(observation, &member) {
            return Err(if is_in_untrusted_cluster {
                restored_member_error(&member, cluster)
            } else {
                unknown_liveness_error(&member, &state)
            });
        }
        let (at, until) = (self.draft.now, self.draft.now.after(options.duration));
        let mut text =
            attested_message(&member, cluster, until, replacement_id, is_in_untrusted_cluster);
        if has_readable_data {
            text = format!(
                "{text} Its data stays where it is. {}",
                self.describe_possible_loss(&member)
            );
        }
        if let Some(machine) = new_machine {
            let machine = machine.as_simple();
            write!(text, " Machine {machine} is now trusted as the host {}.", state.host)
                .expect("writing to a string cannot fail");
        }
        let reply = CommandReply::from(text)
            .then("To see what happens next, run", Command::ReviewCluster(cluster.clone()));
        let attestation = Attestation {
            by: attribution.by,
            reason: attribution.reason,
            at,
            until,
            since: options.since,
            id: state.id,
            epoch: self.draft.cell.probes.last_known.as_deref().map(|last_known| last_known.epoch),
            despite_data: options.despite_data,
            new_machine,
        };
        self.draft.apply_record(Record::Attested(AttestedRecord { member, attestation }));
        Ok(reply)
    }

    /// Refuses to attest that a live member is lost. `--despite-data` overrides this in two cases: the member runs in a
    /// cluster that quorate does not recognise, as after a manual restore (`is_in_untrusted_cluster`), or it has
    /// stopped answering since a run that is now rolling back took it down.
    fn refuse_if_alive(
        &self,
        member: &MemberName,
        state: &MemberState,
        is_in_untrusted_cluster: bool,
        options: AttestationOptions,
    ) -> Result<(), OperatorCommandError> {
        let has_stopped_answering = self
            .draft
            .cell
            .last_observation()
            .is_some_and(|probe| self.draft.cell.is_alive_only_by_old_readings(probe, member));
        let is_alive = state.alive == Some(true) || self.is_current_leader(member);
        if !is_alive || ((is_in_untrusted_cluster || has_stopped_answering) && options.despite_data)
        {
            return Ok(());
        }
        let run = self
            .draft
            .cell
            .state
            .control_plane_run()
            .filter(|_| state.quiesced && !is_in_untrusted_cluster);
        Err(match run {
            Some(run) => out_of_service_error(member, run.id),
            None if is_in_untrusted_cluster => {
                restored_member_error(member, self.draft.cell.name())
            }
            None => OperatorCommandError::Invalid(format!(
                "{member} is alive, so it cannot be attested as lost. To give it up, stop it first."
            )),
        })
    }

    /// Whether the member is the current leader. The others can report this even of a member that is outside the
    /// inventory and not probed.
    fn is_current_leader(&self, member: &MemberName) -> bool {
        let judgement = self.draft.cell.last_observation().map(|probe| &probe.judgement);
        judgement.is_some_and(|it| it.voters_current && it.leader.as_ref() == Some(member))
    }

    /// The ID of the machine that replaces the member's, if `--new-machine` is given. Without that flag or
    /// `--despite-data`, a changed machine ID is an error, because the member may still run on the old machine.
    fn replacement_machine_id(
        &self,
        member: &MemberName,
        options: AttestationOptions,
    ) -> Result<Option<Uuid>, OperatorCommandError> {
        let last_known = self.draft.cell.probes.last_known.as_deref();
        let seen = last_known.zip(self.draft.cell.last_observation());
        let changed_ids = seen.and_then(|(last_known, probe)| {
            last_known.changed_machine_ids(member, &probe.evidence)
        });
        match (changed_ids, options.new_machine) {
            (Some((current_id, _)), true) => Ok(Some(current_id)),
            (Some((current_id, previous_id)), false) if !options.despite_data => {
                let (current_id, previous_id) = (current_id.as_simple(), previous_id.as_simple());
                Err(OperatorCommandError::Invalid(format!(
                    "The host of {member} answers with the machine ID {current_id}, but {member} ran on {previous_id}. If the old \
                     machine is permanently off and the new one replaces it, add --new-machine. Otherwise correct the \
                     host's address."
                )))
            }
            (Some(_) | None, false) => Ok(None),
            (None, true) => Err(OperatorCommandError::Invalid(format!(
                "No new machine answers as the host of {member}. Omit --new-machine, or start the new machine first."
            ))),
        }
    }

    /// Whether a member follows a leader in a cluster that quorate does not recognise as the one it manages, as after a
    /// manual restore. That requires that this probe accepted no member list, and one of two signs: the member's WAL
    /// has been replaced, or the member reports the cluster ID of a list that the probe read and rejected. Attesting
    /// such a member gives up the data that it had in the original cluster.
    fn is_in_untrusted_cluster(&self, probe: &Observation, member: &MemberName) -> bool {
        let known_wal_mark = self
            .draft
            .cell
            .probes
            .last_known
            .as_deref()
            .and_then(|last_known| last_known.wal_identities.get(member));
        let Some(readings) = probe.evidence.members.get(member) else { return false };
        let wal_mark = readings.data.value().and_then(|data| data.wal_identity.as_ref());
        let status = readings.client.value().filter(|status| status.leader.is_some());
        let has_same_cluster_id =
            |set: &QuorumRead| status.is_some_and(|status| status.cluster_id == set.cluster_id);
        let is_other_cluster = known_wal_mark.zip(wal_mark).is_some_and(|(then, now)| then != now)
            || probe.evidence.quorum_read.as_ref().is_some_and(has_same_cluster_id);
        status.is_some() && is_other_cluster && !probe.judgement.voters_current
    }

    /// The state of the member to attest. Any member in the inventory or the member list can be attested.
    fn attestable_member_state(
        &self,
        member: &MemberName,
    ) -> Result<MemberState, OperatorCommandError> {
        let cluster = self.draft.cell.name();
        let unknown = || OperatorCommandError::NotFound(format!("member {member} in {cluster}"));
        let Some(probe) = self.draft.cell.last_observation() else {
            self.draft.cell.inventory().member(member.as_str()).ok_or_else(unknown)?;
            let message = format!(
                "{cluster} has not been probed since quorate started or its configuration changed, so the state of \
                 {member} is unknown. Try again in a few seconds."
            );
            return Err(OperatorCommandError::Conflict { message, run: None });
        };
        let state = probe.judgement.members.get(member).cloned();
        state.ok_or_else(unknown)
    }

    fn readable_data_message(&self, member: &MemberName, state: &MemberState) -> String {
        format!(
            "The data of {member} can still be read on {}, so start the member instead. {} To give up its data \
             anyway, add --despite-data.",
            state.host,
            self.describe_possible_loss(member)
        )
    }

    /// Tells the operator which revisions `member` may hold, compared with the most recent live member, so that they
    /// can judge what giving up its data would lose.
    fn describe_possible_loss(&self, member: &MemberName) -> String {
        let Some(last_known) = self.draft.cell.probes.last_known.as_deref() else {
            return format!("The last revision of {member} is unknown.");
        };
        let (revision, at) = (last_known.quorum_read.revision, text::time(last_known.at));
        let members = self
            .draft
            .cell
            .last_observation()
            .into_iter()
            .flat_map(|probe| &probe.judgement.members);
        let others = members.filter(|(name, state)| *name != member && state.alive == Some(true));
        let best = others.filter_map(|(name, state)| Some((state.revision?, name))).max();
        let best = best.map_or(
            "no other live member reports a revision".to_owned(),
            |(revision, name)| {
                format!("the most recent live member is {name} at revision {revision}")
            },
        );
        let chosen =
            self.draft.cell.state.control_plane_run().and_then(RunExecutor::chosen_survivor);
        if let Some(chosen) = chosen.filter(|chosen| chosen.member == *member) {
            let revision = chosen.data.revision;
            return format!(
                "{member} is the best survivor that the current run has read, at revision {revision}; {best}."
            );
        }
        let own =
            self.draft.cell.last_observation().and_then(|probe| probe.evidence.members.get(member));
        match own.and_then(|readings| readings.data.value()?.revision_bounds) {
            Some((least, most)) => {
                let range = if least == most { String::new() } else { format!(" to {most}") };
                format!(
                    "{member} holds revision {least}{range} according to its files. The cluster was at revision \
                     {revision} at {at}; {best}."
                )
            }
            None => format!(
                "{member} may hold every write up to revision {revision}, which the cluster reached by {at}, and \
                 later writes too; {best}."
            ),
        }
    }

    /// Withdraws an attestation.
    pub(super) fn revoke_attestation(
        &mut self,
        member: MemberName,
        attribution: &Attribution,
    ) -> Result<String, OperatorCommandError> {
        if !self.draft.cell.state.attested.contains_key(&member) {
            let what = format!("attestation for member {member} in {}", self.draft.cell.name());
            return Err(OperatorCommandError::NotFound(what));
        }
        let text =
            format!("The attestation for {member} of {} is revoked.", self.draft.cell.name());
        let why = format!("revoked by {}: {}", attribution.by, attribution.reason);
        self.draft.withdraw_requests_resting_on(&member);
        self.draft.apply_record(Record::AttestationEnded(AttestationEnded { member, why }));
        Ok(text)
    }

    /// Moves attestations to their members' new names after an inventory change. An attestation belongs to a member ID,
    /// not to a name.
    fn move_attestations_to_new_names(&mut self, listed: &SmallMap<MemberName, ListedMember>) {
        let attestations = &self.draft.cell.state.attested;
        let renamed = attestations.iter().filter_map(|(member, attested)| {
            let (name, _) = listed.iter().find(|(_, one)| Some(one.id) == attested.id)?;
            (name != member).then(|| (member.clone(), name.clone(), attested.clone()))
        });
        for (old, member, attestation) in renamed.collect::<Vec<_>>() {
            let why = format!("the attested member is now named {member}");
            if !self.draft.cell.state.attested.contains_key(&member) {
                self.draft.apply_record(Record::Attested(AttestedRecord { member, attestation }));
            }
            self.draft
                .apply_record(Record::AttestationEnded(AttestationEnded { member: old, why }));
        }
    }

    /// Ends the attestations that a probe contradicts.
    pub(in crate::cell) fn end_contradicted_attestations(&mut self, probe: &Observation) {
        let current =
            probe.evidence.quorum_read.as_ref().filter(|_| probe.judgement.voters_current);
        if let Some(set) = current {
            self.move_attestations_to_new_names(&set.members);
        }
        let epoch = self.draft.cell.probes.last_known.as_deref().map(|last_known| last_known.epoch);
        let ended = |(member, attestation): (&MemberName, &Attestation)| {
            let Some(state) = probe.judgement.members.get(member) else {
                let why = "the member was removed from the cluster".to_owned();
                return current.map(|_| AttestationEnded { member: member.clone(), why });
            };
            let listed = current.and_then(|set| set.members.get(member)).map(|listed| listed.id);
            let why = if attestation.id.zip(listed).is_some_and(|(then, now)| then != now) {
                "another member has its name now"
            } else if state.alive == Some(true)
                && !self.is_in_untrusted_cluster(probe, member)
                && !self.draft.cell.is_alive_only_by_old_readings(probe, member)
            {
                "the member was seen alive"
            } else if attestation.epoch.zip(epoch).is_some_and(|(then, now)| then != now) {
                "the cluster was rebuilt since"
            } else if !attestation.despite_data && has_own_data(probe, member, state) {
                "its data can be read again"
            } else {
                return None;
            };
            Some(AttestationEnded { member: member.clone(), why: why.to_owned() })
        };
        let ended: Vec<AttestationEnded> =
            self.draft.cell.state.attested.iter().filter_map(ended).collect();
        for attestation in ended {
            self.draft.apply_record(Record::AttestationEnded(attestation));
        }
    }
}

fn previous_data_lost_message(member: &MemberName, until: Time) -> String {
    format!(
        "The previous data of {member} is attested as lost. Until quorate accepts its new cluster, or until {}, \
         {member} counts as permanently lost if it stops. `quorate accept-history` accepts a restored cluster at once.",
        text::time(until)
    )
}

/// The first part of the reply to an accepted attestation.
fn attested_message(
    member: &MemberName,
    cluster: &ClusterName,
    until: Time,
    replacement_id: Option<EtcdId>,
    is_in_untrusted_cluster: bool,
) -> String {
    match replacement_id {
        None if is_in_untrusted_cluster => previous_data_lost_message(member, until),
        None => format!(
            "{member} of {cluster} is attested as permanently lost until {}.",
            text::time(until)
        ),
        Some(id) => format!(
            "The attestation for {member} of {cluster} is valid until {}, but has no effect while another member \
             ({id}) answers in its place. If the cluster was restored on purpose, run \
             `quorate accept-history {cluster} --reason '…'`. Otherwise stop that member.",
            text::time(until)
        ),
    }
}

fn out_of_service_error(member: &MemberName, run: RunId) -> OperatorCommandError {
    let message = format!(
        "{id} has taken {member} out of service, so {member} still counts as alive. If its machine is permanently \
         lost, attest it with --despite-data once the run is rolling back and neither {member} nor its host answers. \
         If the run parks instead, first run `quorate abandon {id} --reason '…'`.",
        id = run.short()
    );
    OperatorCommandError::Conflict { message, run: Some(run) }
}

fn other_members_data_error(member: &MemberName, state: &MemberState) -> OperatorCommandError {
    OperatorCommandError::Invalid(format!(
        "The data directory of {member} on {} holds another member's data, perhaps from a manual restore. A rebuild \
         would move that data aside and not count its writes as lost. Find out whose data it is, and add \
         --despite-data if it is not needed.",
        state.host
    ))
}

fn unknown_liveness_error(member: &MemberName, state: &MemberState) -> OperatorCommandError {
    OperatorCommandError::Invalid(format!(
        "quorate cannot tell whether {member} is still running: {}. If it is only cut off from quorate and still \
         serves clients, a rebuild would create a second cluster that accepts writes. Power it off first, then add \
         --despite-data.",
        state.why
    ))
}

/// The error for an attempt to attest a member that serves in a cluster with a new history.
fn restored_member_error(member: &MemberName, cluster: &ClusterName) -> OperatorCommandError {
    OperatorCommandError::Invalid(format!(
        "{member} is alive in a cluster with a different history. To keep that cluster, even if writes are missing, \
         run `quorate accept-history {cluster} --reason '…'`. To give up only the previous data of {member}, add \
         --despite-data."
    ))
}

/// Whether a member's data can be read, and is its own.
fn has_own_data(probe: &Observation, member: &MemberName, state: &MemberState) -> bool {
    let readings = probe.evidence.members.get(member);
    let answering = readings.and_then(|one| Some(one.client.value()?.member_id));
    let owner = readings.and_then(|one| one.data.value()?.owner);
    let is_own = |id: Option<EtcdId>| id.zip(state.id).is_none_or(|(its, own)| its == own);
    state.data == Some(DataState::Present) && is_own(answering) && is_own(owner)
}

/// Describes the attestations that a judgement relies on, for an approval request.
pub(in crate::cell) fn describe_attestations(
    cell: &Cell,
    judgement: &Judgement,
    now: Time,
) -> Vec<String> {
    let is_relied_on = |member: &MemberName| {
        let state = judgement.members.get(member);
        state.is_some_and(|state| state.permanence == Some(Permanence::Attested))
    };
    let attestations = cell.state.attested.iter();
    let attestations = attestations
        .filter(|(member, attestation)| attestation.is_valid_at(now) && is_relied_on(member));
    let line = |(member, attestation): (&MemberName, &Attestation)| {
        let since = attestation
            .since
            .map_or(String::new(), |since| format!(" since {}", text::time(since)));
        let Attestation { by, reason, at, until, .. } = attestation;
        format!(
            "{by} attested at {} that {member} is permanently lost{since} (valid until {}): {reason}",
            text::time(*at),
            text::time(*until)
        )
    };
    attestations.map(line).collect()
}
