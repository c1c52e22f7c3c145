//! Tracks members that were attested as lost but never fenced, and so may still be running.
//!
//! A member that is only cut off from quorate still serves other clients, so a rebuild would create a second writable
//! cluster. Only an operator can rule that out. This module also tracks data that an earlier run moved aside and did
//! not restore, because the empty directory looks like a loss.

use std::{collections::BTreeSet, fmt};

use crate::{
    base::{
        id::{MemberName, RunId},
        text,
    },
    cell::{Cell, admit::guard::Guard},
    etcd::{
        health::warnings::WarningKind,
        probe::{
            evidence::{DataState, Permanence},
            observation::Observation,
            reading::{ReadingValue, UnknownReadingCause},
        },
    },
    rules::{action::ChangeScope, playbook::model::StepKind},
    run::{event::CleanupList, parking},
};

/// The warning before the advice to move data back, if the run that moved it is not in the journal.
const UNKNOWN_RUN_WARNING: &str = "Find that run, which may belong to another quorate server. If it is still open or has started a rebuilt member, \
     move nothing, or there may be two clusters. Otherwise";
/// Replaces `UNKNOWN_RUN_WARNING` if the run that moved the data is known and passed its point of no return.
const REBUILT_MEMBER_WARNING: &str = "That run started a rebuilt member, which may hold writes that exist nowhere else. Start that member and move \
     nothing. Only if its data is lost";

/// A member's data that a run moved to `.quorate/<run>/<place>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::cell) struct MovedMemberData<'a> {
    pub member: &'a str,
    run: RunId,
    place: &'a str,
}

impl fmt::Display for MovedMemberData<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { member, run, place } = self;
        write!(
            to,
            "The data of {member} may still exist: a run moved it to .quorate/{run}/{place} in its data directory and \
             did not move it back"
        )
    }
}

impl Cell {
    /// Describes the two clusters, if the last full probe found a split.
    pub fn split_brain_description(&self) -> Option<&str> {
        let found = self.probes.warnings.iter().find(|warning| warning.kind == WarningKind::Split);
        found.map(|warning| warning.text.as_str())
    }

    /// Whether a member may be running unobserved. No host reports on its process, so a fence cannot be verified, and
    /// only an operator can know that it is off.
    pub(in crate::cell) fn may_run_unobserved(
        &self,
        probe: Option<&Observation>,
        member: &MemberName,
    ) -> bool {
        let last_known = self.probes.last_known.as_deref();
        let listed = last_known.and_then(|last_known| last_known.quorum_read.members.get(member));
        let readings = probe.and_then(|probe| probe.evidence.members.get(member));
        let is_observed = readings.is_some_and(|readings| {
            // A host that reports on the process, running or not, lets the fence be verified.
            let has_process_reading = readings.process.value().is_some();
            // A member whose data is gone can still start an empty cluster. Missing data therefore counts as evidence
            // that it is not running only if its host is reachable, or the run keeps its `StatefulSet` pod down.
            let host = probe.and_then(|probe| probe.evidence.hosts.get(&readings.host));
            let is_under_control = host.is_none_or(|host| host.reachable)
                || self.state.control_plane_run().is_some_and(|run| run.keeps_down(member));
            let missing = readings.data.value().filter(|data| data.state != DataState::Present);
            let is_down_without_data =
                missing.is_some_and(|data| is_under_control || data.is_only_volume_checked);
            has_process_reading || is_down_without_data
        });
        !is_observed && listed.is_some_and(|listed| !listed.never_started())
    }

    /// Holds back a rebuild while a voter runs that has no host, unlike the listed members. It may have the newest data,
    /// and quorate can neither read nor fence it.
    pub(super) fn unfenceable_voter_guard(&self, probe: Option<&Observation>) -> Option<Guard> {
        let members = probe?.judgement.members.iter();
        let running = members.filter(|(_, state)| {
            state.voter && state.alive == Some(true) && state.host.as_str().is_empty()
        });
        let describe = |(name, _): (&MemberName, _)| {
            format!(
                "{name}: it runs, but has no host on which quorate could read or fence it; add it to `etcd.members`, \
                 or stop it"
            )
        };
        let may_return: Vec<String> = running.map(describe).collect();
        let has_hosts = !self.inventory().etcd.hosted_members().is_empty();
        (has_hosts && !may_return.is_empty()).then_some(Guard::Permanence { may_return })
    }

    /// The risks of a rebuild that quorate cannot check and an operator must review. `None` if there are none.
    pub(in crate::cell) fn unverifiable_rebuild_risks(
        &self,
        probe: Option<&Observation>,
    ) -> Option<String> {
        let advice = probe.into_iter().flat_map(|probe| self.unrestored_data(probe));
        let advice = advice.map(|moved| self.data_restore_advice(moved));
        let all = advice.chain(self.attestation_only_warning(probe)).chain(self.restore_warnings());
        let all = all.chain(probe.and_then(unstarted_voter_warning));
        all.map(|one| text::sentence(&one)).reduce(|all, one| format!("{all} {one}"))
    }

    /// The data that earlier runs moved aside and did not restore, for voters whose hosts answer.
    pub(in crate::cell) fn unrestored_data<'a>(
        &'a self,
        probe: &'a Observation,
    ) -> BTreeSet<MovedMemberData<'a>> {
        let state = |moved: &MovedMemberData<'_>| probe.judgement.members.get(moved.member);
        // Skip members that have data again. An operator may have moved it back, which the journal does not show.
        let by_journal = self
            .unrestored_data_from_journal()
            .filter(|moved| state(moved).is_some_and(|one| one.data != Some(DataState::Present)));
        let open_run = self.state.control_plane_run().map(|run| run.id);
        let by_hosts = probe.quarantined.iter().filter(|(_, run)| Some(*run) != open_run);
        let by_hosts = by_hosts.map(|(name, run)| MovedMemberData {
            member: name.as_str(),
            run: *run,
            place: "old",
        });
        let is_reachable = |host| probe.evidence.hosts.get(host).is_some_and(|host| host.reachable);
        let is_on_reachable_voter = |moved: &MovedMemberData<'_>| {
            state(moved).is_some_and(|one| one.voter && is_reachable(&one.host))
        };
        by_journal.chain(by_hosts).filter(is_on_reachable_voter).collect()
    }

    /// Where the data is that earlier runs have moved aside and not put back.
    pub(in crate::cell) fn unrestored_data_locations(&self) -> BTreeSet<String> {
        let moved =
            self.last_observation().into_iter().flat_map(|probe| self.unrestored_data(probe));
        let locations = moved.filter_map(|MovedMemberData { member, run, place }| {
            let member = self.inventory().member(member)?;
            Some(format!("{}:{}/.quorate/{run}/{place}", member.host, member.data_dir.display()))
        });
        locations.collect()
    }

    fn data_restore_advice(&self, moved: MovedMemberData<'_>) -> String {
        let lead_in = match self.state.runs.get(&moved.run) {
            None => UNKNOWN_RUN_WARNING,
            Some(run) if run.point_of_no_return.is_some() => REBUILT_MEMBER_WARNING,
            Some(_) => "To use that data",
        };
        format!(
            "{moved}. With a `wal_dir`, the WAL is under the same path beside that directory. This may be the newest \
             data, and this run does not read it. Deny the request unless an exact copy is already in place. {lead_in}: \
             stop {0}, move any etcd data in its directories aside without deleting it, and move the old data back. \
             Then remove that run's block (`quorate doctor` shows the command) and start {0}, so that the next \
             attempt reads the data.",
            moved.member
        )
    }

    /// The data that finished runs moved aside since the last quorum and did not move back. For pods this is the only
    /// source, because probes cannot read their volumes.
    fn unrestored_data_from_journal(&self) -> impl Iterator<Item = MovedMemberData<'_>> {
        let last_quorum_at = self.probes.last_known.as_deref().map(|last_known| last_known.at);
        let runs = self.state.runs.values();
        let runs =
            runs.filter(move |run| run.finished.is_some() && Some(run.started_at) > last_quorum_at);
        let moved = runs.flat_map(|run| {
            parking::pending_cleanup_entries(run).into_iter().map(move |(key, _)| (run, key))
        });
        moved.filter(|(_, key)| key.list == CleanupList::Undo).filter_map(|(run, key)| {
            let StepKind::Action(call) = &run.plan.step(&key.step)?.kind else { return None };
            (call.traits.fences && call.traits.changes == ChangeScope::Data).then_some(())?;
            let args = &run.steps.get(&key.step)?.args;
            let (member, place) = (call.traits.member_argument(args)?, args.get("to")?.as_str()?);
            Some(MovedMemberData { member, run: run.id, place })
        })
    }

    /// The warning for a rebuild that relies only on attestations that voters are off.
    fn attestation_only_warning(&self, probe: Option<&Observation>) -> Option<String> {
        let members = probe.into_iter().flat_map(|probe| &probe.judgement.members);
        let attested_unobserved = members.filter(|(name, state)| {
            let is_attested = state.permanence == Some(Permanence::Attested);
            state.voter && is_attested && self.may_run_unobserved(probe, name)
        });
        let descriptions: Vec<String> =
            attested_unobserved.map(|(name, _)| last_readings_summary(probe, name)).collect();
        let last_known = self.probes.last_known.as_deref()?;
        (!descriptions.is_empty()).then(|| {
            format!(
                "quorate cannot confirm that these attested members are off: {}. They were voters when the cluster \
                 was last read, at {} (revision {}). If they are running, two clusters will accept writes, and the \
                 writes to one of them will be lost. Make sure that they are powered off before you approve: a \
                 machine that refuses connections is still on, and members without data can start an empty cluster.",
                descriptions.join("; "),
                text::time(last_known.at),
                last_known.quorum_read.revision
            )
        })
    }
}

/// Warns that a rebuild drops voters that were added but never started. Only an operator knows whether someone is still
/// about to start them.
fn unstarted_voter_warning(probe: &Observation) -> Option<String> {
    let unstarted = probe.judgement.unstarted_voters();
    (!unstarted.is_empty()).then(|| {
        format!(
            "This run drops the unstarted voter {} from the cluster. Check that nobody is about to start it.",
            text::list(unstarted)
        )
    })
}

/// Summarises the last probe's readings of a member that cannot be observed.
fn last_readings_summary(probe: Option<&Observation>, name: &MemberName) -> String {
    let Some(readings) = probe.and_then(|probe| probe.evidence.members.get(name)) else {
        return format!("{name} (not in the inventory, so it is not probed)");
    };
    let port = readings.client.cause().map_or("answers", UnknownReadingCause::label);
    if readings.host.as_str().is_empty() {
        return format!("{name} (client port: {port}; it has no host)");
    }
    let process = match &readings.process.answer {
        ReadingValue::Unknown { detail, .. } if !detail.is_empty() => detail,
        ReadingValue::Unknown { cause, .. } => cause.label(),
        ReadingValue::Known(_) => "seen",
    };
    format!("{name} (client port: {port}; process on {}: {process})", readings.host)
}
