//! Lists the manual work left by a run that was abandoned past its point of no return.
//!
//! A follow-up in the journal records that work is left, so this survives a restart and the run's retention. The list
//! is computed from the run and the last probe, so it shrinks as operators work through it.

use std::collections::BTreeMap;

use super::Cleaner;
use crate::{
    base::{
        id::{MemberName, RunId},
        text,
        time::Time,
    },
    cell::{
        Cell,
        executor::{
            Executor,
            approval::command_preview::{entry_commands, member_commands, start_commands},
        },
    },
    etcd::probe::{
        evidence::{DataState, Observed, Permanence},
        reading::Cause,
    },
    journal::record::{FollowUp, FollowUpKind, FollowUpReport, Record},
    rules::{action::Changes, playbook::model::Entry},
    run::{
        event::{EntryKey, List},
        parking,
        state::{Run, Unwind},
    },
};

/// One thing that is left to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leftover {
    /// What it is.
    pub what: String,
    /// The commands that end it, one a line; holes as `<…>`.
    pub commands: Vec<String>,
}

impl Cell {
    /// What a run that was given up left to be done by hand; empty once the cluster was seen whole.
    pub fn leftovers(&self, run: &Run, now: Time) -> Vec<Leftover> {
        if !self.leaving().any(|id| id == run.id) {
            return self.not_taken_back(run);
        }
        let armed = armed(run).map(|(key, entry)| Leftover {
            what: format!("The cleanup of step {} did not finish {}.", key.step, entry.call.action),
            commands: entry_commands(run, self, &key, entry, now),
        });
        let missing = self.not_whole();
        // who lets a set go that lacks members has their pods begin a second cluster
        let is_held = self.inventory().etcd.stateful_set().is_some()
            && missing.keys().any(|member| !self.is_in(run, member));
        let mut missing = Vec::from_iter(missing);
        // nobody can join before those run that have the data
        missing.sort_by_key(|(member, _)| !self.is_in(run, member));
        let missing = missing.iter().map(|(member, why)| self.missing(run, member, why, now));
        armed.filter(|_| !is_held).chain(missing).collect()
    }

    /// Of a run that was given up before its point of no return. Without commands: what was right then may do harm now.
    fn not_taken_back(&self, run: &Run) -> Vec<Leftover> {
        let is_given_up = run.unwind.as_ref().is_some_and(Unwind::is_given_up);
        if !is_given_up || run.finished.is_none() || run.past_return.is_some() {
            return Vec::new();
        }
        // nobody is told to move the data of a voter that people have brought back
        let is_overtaken = |key: &EntryKey, entry: &Entry| {
            let member = run.plan.step(&key.step)?.kind.member(&run.steps.get(&key.step)?.args)?;
            let state = self.look()?.judgement.members.get(member)?;
            let is_well = state.voter && state.follows == Some(true);
            Some(is_well && entry.call.traits.changes == Changes::Data)
        };
        let armed = parking::armed_but(run, |key, entry| is_overtaken(key, entry) == Some(true));
        let told = |armed| Leftover {
            what: format!("Not done when the run ended: {armed}"),
            commands: Vec::new(),
        };
        armed.into_iter().map(told).collect()
    }

    /// A member that is no healthy voter. On one that is in stands what clients wrote since: it is
    /// started, never emptied; only one that is not in joins with nothing.
    fn missing(&self, run: &Run, member: &MemberName, why: &str, now: Time) -> Leftover {
        let what = text::sentence(&format!("{member} is not a healthy voter: {why}"));
        if self.inventory().etcd.stateful_set().is_some() && !self.is_in(run, member) {
            // by hand it takes a pod on each volume, and a template that changes with each step
            let grow =
                format!("quorate run etcd-grow-statefulset --cluster {} --reason '…'", self.name());
            let what = format!(
                "{what} Do not scale its StatefulSet, apply changes to it, or resume its owner or GitOps controller."
            );
            return Leftover { what, commands: vec![grow] };
        }
        if !self.is_in(run, member) {
            return Leftover { what, commands: member_commands(run, self, member.as_str(), now) };
        }
        if self.is_passed_by(run, member) {
            let what = format!(
                "{what} Another cluster has accepted writes since this run, and {member} would form a second cluster \
                 from its restored data. Keep {member} from starting, including at boot. Keep its data until you have \
                 decided which cluster stays."
            );
            return Leftover { what, commands: Vec::new() };
        }
        let state = self.look().and_then(|look| look.judgement.members.get(member));
        let is_given_up = state.is_some_and(|it| it.permanence == Some(Permanence::Attested));
        if is_given_up && self.look().is_some_and(|look| look.judgement.voters == [member.clone()])
        {
            let what = format!(
                "{what} It was the only voter. Only backups remain, and the snapshots and old data on other hosts \
                 that `quorate runs {}` lists. Do not clean up any of them. Restore the newest manually with `etcdutl \
                 snapshot restore`.",
                run.id.short()
            );
            return Leftover { what, commands: Vec::new() };
        }
        if is_given_up {
            let what = format!(
                "{what} It is attested as permanently lost. Keep it off. The next repair proceeds without it."
            );
            return Leftover { what, commands: Vec::new() };
        }
        let readings = self.look().and_then(|look| look.evidence.members.get(member));
        // of one that has only just joined, its host's no proves nothing; nor is it a reason to start it
        let is_denied = readings.is_some_and(|one| {
            one.data.cause() == Some(Cause::Unearned) && !one.data.is_anothers()
        });
        let data = state.and_then(|it| it.data);
        if is_denied || matches!(data, Some(DataState::Empty | DataState::Missing)) {
            let what = format!(
                "{what} Its copy of the cluster's data is missing. Find its volume before you start anything. If the \
                 data is lost, run `quorate attest {} {member} --gone --despite-data --reason '…'`.",
                self.name()
            );
            return Leftover { what, commands: Vec::new() };
        }
        let what = format!("{what} It has the cluster's data. Start it, and do not move its data.");
        Leftover { what, commands: start_commands(run, self, member.as_str()) }
    }

    /// Whether this is the survivor of a run, and a cluster was read since that the run did not build. One that was forced
    /// keeps its id.
    fn is_passed_by(&self, run: &Run, member: &MemberName) -> bool {
        let start = run.past_return.as_ref().and_then(|path| run.steps.get(path));
        let Some((built, start)) = run.built.zip(start) else { return false };
        let now = self.look().and_then(|look| look.evidence.voters.as_ref());
        let last = self.sight.observed.as_deref().filter(|row| row.at > start.started_at);
        let read = now.or_else(|| last.map(|row| &row.voters));
        // a later run lists only whom it has restored or emptied
        let mut later = self.state.runs.values().filter(|one| one.started_at > run.started_at);
        let mut is_ours = |id| id == built || later.any(|one| one.built == Some(id));
        Executor::chosen(run).is_some_and(|chosen| chosen.member == *member)
            && read.is_some_and(|set| !is_ours(set.cluster_id) || !set.members.contains_key(member))
    }

    /// Whether a member is in the cluster that the run left: its survivor, or a voter of its list.
    fn is_in(&self, run: &Run, member: &MemberName) -> bool {
        let survives = Executor::chosen(run).is_some_and(|chosen| chosen.member == *member);
        let observed = self.sight.observed.as_deref();
        let passed = run.past_return.as_ref().and_then(|path| run.steps.get(path));
        let began = passed.map_or(run.started_at, |step| step.started_at);
        // a list of before the rebuild says nothing of who is in now, also where the cluster kept its id
        let is_of = |row: &&Observed, id| row.epoch.cluster_id == id && row.at >= began;
        let list = observed.filter(|row| run.built.is_none_or(|id| is_of(row, id)));
        survives || list.is_some_and(|row| row.voters.voters().any(|(name, _)| name == member))
    }

    /// How many things are left to be done by hand, by all runs. What a run left of which nothing
    /// more is known counts as one.
    pub fn leftovers_count(&self, now: Time) -> usize {
        let of = |id: RunId| match self.state.runs.get(&id) {
            // a member that was not looked at yet may be well
            Some(run) if self.look().is_none() => armed(run).count(),
            Some(run) => self.leftovers(run, now).len(),
            None => 0,
        };
        self.leaving().map(|id| of(id).max(1)).sum()
    }

    /// The runs that left something, while the cluster was not seen whole since.
    fn leaving(&self) -> impl Iterator<Item = RunId> {
        let of = self
            .state
            .follow_ups
            .iter()
            .filter(|follow_up| follow_up.kind == FollowUpKind::Leftovers);
        of.map(|follow_up| follow_up.run)
    }

    /// The members of the inventory that the last look does not show as healthy voters, and why.
    pub(super) fn not_whole(&self) -> BTreeMap<MemberName, String> {
        let names = self.inventory().etcd.members.iter().map(|member| &member.name);
        let missing = names.filter_map(|name| {
            let state = self.look().and_then(|look| look.judgement.members.get(name));
            let is_well = state.is_some_and(|state| state.voter && state.alive == Some(true));
            let why = state.map_or("not probed yet".into(), |state| state.why.clone());
            (!is_well).then(|| (name.clone(), why))
        });
        missing.collect()
    }
}

/// The finalizers that a run has not done.
fn armed(run: &Run) -> impl Iterator<Item = (EntryKey, &Entry)> {
    parking::left(run).into_iter().filter(|(key, _)| key.list == List::Finally)
}

impl Cleaner<'_> {
    /// Looks out for what a run leaves that was given up past its point of no return.
    pub(in crate::cell) fn look_out_for_leftovers(&mut self, run: &Run) {
        if run.unwind.is_none() || run.past_return.is_none() {
            return;
        }
        let of = |row: &Observed| row.epoch.cluster_id;
        let known = run.built.or_else(|| self.draft.cell.sight.observed.as_deref().map(of));
        // nothing was ever seen of a cluster whose id is unknown here: any follow-up may replace it
        let cluster_id = known.unwrap_or_default();
        let (from, until) = (self.draft.now, self.draft.now);
        let follow_up =
            FollowUp { run: run.id, kind: FollowUpKind::Leftovers, from, until, cluster_id };
        self.draft.write(Record::FollowUpSet(follow_up));
    }

    /// Nothing is left once all members of the inventory are healthy voters again.
    pub(super) fn leftovers_end(&self, follow_up: &FollowUp) -> Option<FollowUpReport> {
        let text = "All members are healthy voters. No manual work is left.".to_owned();
        let (run, kind) = (follow_up.run, follow_up.kind);
        let is_whole = self.draft.cell.not_whole().is_empty();
        is_whole.then_some(FollowUpReport { run, kind, is_well: true, ended: true, text })
    }
}
