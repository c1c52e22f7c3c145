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
    cell::Cell,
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
        let found = self.sight.warnings.iter().find(|warning| warning.about == WarningKind::Split);
        found.map(|warning| warning.text.as_str())
    }

    /// Whether a member may be running unobserved. No host reports on its process, so a fence cannot be verified, and
    /// only an operator can know that it is off.
    pub(in crate::cell) fn may_run_unobserved(
        &self,
        look: Option<&Observation>,
        member: &MemberName,
    ) -> bool {
        let row = self.sight.observed.as_deref();
        let listed = row.and_then(|row| row.voters.members.get(member));
        let readings = look.and_then(|look| look.evidence.members.get(member));
        let is_seen = readings.is_some_and(|one| {
            // A member whose data is gone can still start an empty cluster. Missing data therefore counts as evidence
            // that it is not running only if its host is reachable, or the run keeps its `StatefulSet` pod down.
            let host = look.and_then(|look| look.evidence.hosts.get(&one.host));
            let is_held = host.is_none_or(|host| host.reachable)
                || self.state.control_plane_run().is_some_and(|run| run.keeps_down(member));
            let gone = one.data.value().filter(|data| data.state != DataState::Present);
            one.process.value().is_some() || gone.is_some_and(|data| is_held || data.unopened)
        });
        !is_seen && listed.is_some_and(|listed| !listed.never_started())
    }

    /// The risks of a rebuild that quorate cannot check and an operator must review. `None` if there are none.
    pub(in crate::cell) fn unverifiable_rebuild_risks(
        &self,
        look: Option<&Observation>,
    ) -> Option<String> {
        let aside = look.into_iter().flat_map(|look| self.unrestored_data(look));
        let aside = aside.map(|left| self.data_restore_advice(left));
        let all = aside.chain(self.attestation_only_warning(look)).chain(self.restore_warnings());
        let all = all.chain(look.and_then(unstarted_voter_warning));
        all.map(|one| text::sentence(&one)).reduce(|all, one| format!("{all} {one}"))
    }

    /// The data that earlier runs moved aside and did not restore, for voters whose hosts answer.
    pub(in crate::cell) fn unrestored_data<'a>(
        &'a self,
        look: &'a Observation,
    ) -> BTreeSet<MovedMemberData<'a>> {
        let state = |left: &MovedMemberData<'_>| look.judgement.members.get(left.member);
        // Skip members that have data again. An operator may have moved it back, which the journal does not show.
        let by_journal = self
            .unrestored_data_from_journal()
            .filter(|left| state(left).is_some_and(|one| one.data != Some(DataState::Present)));
        let open = self.state.control_plane_run().map(|run| run.id);
        let by_hosts = look.aside.iter().filter(|(_, run)| Some(*run) != open);
        let by_hosts = by_hosts.map(|(name, run)| MovedMemberData {
            member: name.as_str(),
            run: *run,
            place: "old",
        });
        let is_there = |host| look.evidence.hosts.get(host).is_some_and(|host| host.reachable);
        let counts = |left: &MovedMemberData<'_>| {
            state(left).is_some_and(|one| one.voter && is_there(&one.host))
        };
        by_journal.chain(by_hosts).filter(counts).collect()
    }

    /// Where the data is that earlier runs have moved aside and not put back.
    pub(in crate::cell) fn unrestored_data_locations(&self) -> BTreeSet<String> {
        let left = self.last_observation().into_iter().flat_map(|look| self.unrestored_data(look));
        let locations = left.filter_map(|MovedMemberData { member, run, place }| {
            let member = self.inventory().member(member)?;
            Some(format!("{}:{}/.quorate/{run}/{place}", member.host, member.data_dir.display()))
        });
        locations.collect()
    }

    fn data_restore_advice(&self, left: MovedMemberData<'_>) -> String {
        let then = match self.state.runs.get(&left.run) {
            None => UNKNOWN_RUN_WARNING,
            Some(run) if run.past_return.is_some() => REBUILT_MEMBER_WARNING,
            Some(_) => "To use that data",
        };
        format!(
            "{left}. With a `wal_dir`, the WAL is under the same path beside that directory. This may be the newest \
             data, and this run does not read it. Deny the request unless an exact copy is already in place. {then}: \
             stop {0}, move any etcd data in its directories aside without deleting it, and move the old data back. \
             Then remove that run's block (`quorate doctor` shows the command) and start {0}, so that the next \
             attempt reads the data.",
            left.member
        )
    }

    /// The data that finished runs moved aside since the last quorum and did not move back. For pods this is the only
    /// source, because probes cannot read their volumes.
    fn unrestored_data_from_journal(&self) -> impl Iterator<Item = MovedMemberData<'_>> {
        let read = self.sight.observed.as_deref().map(|row| row.at);
        let runs = self.state.runs.values();
        let runs = runs.filter(move |run| run.finished.is_some() && Some(run.started_at) > read);
        let left = runs.flat_map(|run| {
            parking::pending_cleanup_entries(run).into_iter().map(move |(key, _)| (run, key))
        });
        left.filter(|(_, key)| key.list == CleanupList::Undo).filter_map(|(run, key)| {
            let StepKind::Action(call) = &run.plan.step(&key.step)?.kind else { return None };
            (call.traits.fences && call.traits.changes == ChangeScope::Data).then_some(())?;
            let args = &run.steps.get(&key.step)?.args;
            let (member, place) = (call.traits.member_argument(args)?, args.get("to")?.as_str()?);
            Some(MovedMemberData { member, run: run.id, place })
        })
    }

    /// The warning for a rebuild that relies only on attestations that voters are off.
    fn attestation_only_warning(&self, look: Option<&Observation>) -> Option<String> {
        let members = look.into_iter().flat_map(|look| &look.judgement.members);
        let given_up = members.filter(|(name, state)| {
            let is_word = state.permanence == Some(Permanence::Attested);
            state.voter && is_word && self.may_run_unobserved(look, name)
        });
        let told: Vec<String> =
            given_up.map(|(name, _)| last_readings_summary(look, name)).collect();
        let row = self.sight.observed.as_deref()?;
        (!told.is_empty()).then(|| {
            format!(
                "quorate cannot confirm that these attested members are off: {}. They were voters when the cluster \
                 was last read, at {} (revision {}). If they are running, two clusters will accept writes, and the \
                 writes to one of them will be lost. Make sure that they are powered off before you approve: a \
                 machine that refuses connections is still on, and members without data can start an empty cluster.",
                told.join("; "),
                text::time(row.at),
                row.voters.revision
            )
        })
    }
}

/// Warns that a rebuild drops voters that were added but never started. Only an operator knows whether someone is still
/// about to start them.
fn unstarted_voter_warning(look: &Observation) -> Option<String> {
    let unstarted = look.judgement.unstarted_voters();
    (!unstarted.is_empty()).then(|| {
        format!(
            "This run drops the unstarted voter {} from the cluster. Check that nobody is about to start it.",
            text::list(unstarted)
        )
    })
}

/// Summarises the last probe's readings of a member that cannot be observed.
fn last_readings_summary(look: Option<&Observation>, name: &MemberName) -> String {
    let Some(readings) = look.and_then(|look| look.evidence.members.get(name)) else {
        return format!("{name} (not in the inventory, so it is not probed)");
    };
    let port = readings.client.cause().map_or("answers", UnknownReadingCause::label);
    let process = match &readings.process.answer {
        ReadingValue::Unknown { detail, .. } if !detail.is_empty() => detail,
        ReadingValue::Unknown { cause, .. } => cause.label(),
        ReadingValue::Known(_) => "seen",
    };
    format!("{name} (client port: {port}; process on {}: {process})", readings.host)
}
