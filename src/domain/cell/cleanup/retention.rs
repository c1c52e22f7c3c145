//! Removes the files that runs keep on hosts, on request or beyond `backups.keep`.
//!
//! This is the only code that deletes a member's old data, and playbooks cannot call it. The request is journalled
//! first. Members are cleaned one at a time, each after a probe and a new check of the guards. The first refusal ends
//! the request, so that it cannot take effect unexpectedly later. After a restart, the work resumes under the same
//! guards.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::RunCleaner;
use crate::{
    base::{
        attribution::Attribution,
        id::{MemberName, RunId},
        text,
        time::Time,
    },
    cell::{Cell, commands::types::OperatorCommandError, effect::Effect},
    inventory::Mode,
    journal::{
        kept::{
            RetainedFilesChanged, RetainedFilesEvent, RetainedMemberFiles, RetainedRunFiles,
            RetentionClass, retained_data_dirs,
        },
        record::{FollowUpKind, Record},
    },
    rules::{
        action::{ChangeScope, RetainedFileKind},
        playbook::model::{StepKind, collect_action_calls},
    },
    run::{
        event::{CleanupList, Outcome},
        lists, parking,
        state::{Run, StepStatus},
    },
};

/// The wait before `backups.keep` retries a failed cleanup. It is long because each attempt stays in the journal.
const CLEANUP_RETRY_DELAY: Duration = Duration::from_hours(24);

impl Cell {
    /// Why a run's files cannot be removed now, either on request or by retention.
    pub fn why_cleanup_is_blocked(&self, run: RunId, now: Time) -> Option<String> {
        let kept = self.state.retained_files.get(&run)?;
        if kept.class == RetentionClass::NotPutBack {
            let why = "The run was not fully rolled back, so this may be the only copy of a member's data. Check it, then \
                 remove it manually.";
            return Some(why.into());
        }
        if self.inventory().etcd.stateful_set().is_some() {
            let why = "quorate cannot clean up the volumes of pods. Remove the files manually.";
            return Some(why.into());
        }
        if self.next_retained_data_to_remove(run, kept).is_none() {
            let why = "The hosts or paths in the inventory differ from those that the run used. Remove the remaining files \
                 manually.";
            return Some(why.into());
        }
        self.why_files_still_needed(run).or_else(|| self.why_cluster_forbids_cleanup(now))
    }

    fn next_retained_data_to_remove<'k>(
        &self,
        run: RunId,
        kept: &'k RetainedRunFiles,
    ) -> Option<&'k RetainedMemberFiles> {
        kept.remaining_files().find(|files| files.matches_inventory(self.inventory(), run))
    }

    /// Why a run's kept files may still be needed. The files of all runs are protected while any loss is
    /// unacknowledged, manual work is left, or a check after a rebuild is still running or has found a problem.
    fn why_files_still_needed(&self, run: RunId) -> Option<String> {
        if let Some(loss) = self.state.oldest_unacknowledged_loss().map(|loss| loss.id.short()) {
            return Some(format!(
                "{loss} is not acknowledged. Run `quorate ack {loss} --reason '…'` first."
            ));
        }
        let follow_ups = || self.state.follow_ups.iter();
        if let Some(manual_work) = follow_ups().find(|one| one.kind == FollowUpKind::Leftovers) {
            let id = manual_work.run.short();
            return Some(format!("An abandoned run left manual work. See `quorate runs {id}`."));
        }
        if let Some(finding) = self.state.findings.values().next() {
            return Some(format!(
                "A check after {} found a problem. {}",
                finding.run.short(),
                finding.text
            ));
        }
        // The checks after any rebuild protect this run's files too: an old disk may return with writes that the
        // rebuild lost, and this run may be the one that moved that disk's data aside.
        let watches = follow_ups().filter(|one| one.run == run || one.kind.is_of_etcd());
        let last = watches.max_by_key(|one| one.until)?;
        Some(format!(
            "The checks after {} continue until at least {}.",
            last.run.short(),
            text::time(last.until)
        ))
    }

    /// Why the cluster's state forbids a cleanup. Old data is removed only while all members are healthy and nobody is
    /// working on the cluster.
    fn why_cluster_forbids_cleanup(&self, now: Time) -> Option<String> {
        if self.inventory().mode == Mode::Observe {
            return Some("The cluster is in `observe` mode.".into());
        }
        if self.is_paused_or_in_maintenance(now) {
            return Some("The cluster is paused or in a maintenance window.".into());
        }
        if let Some(open) = self.state.control_plane_run().filter(|open| !open.plan.is_routine()) {
            return Some(format!("{} has not ended.", open.id.short()));
        }
        let probe = self.last_observation().filter(|_| self.probes.last_error.is_none());
        let is_healthy = probe.is_some_and(|probe| {
            probe.judgement.voters_current
                && probe.judgement.is_fully_healthy(|| true) == Some(true)
        });
        if !is_healthy
            || !self.members_not_healthy_voters().is_empty()
            || !self.probes.foreign.is_empty()
        {
            let name = self.name();
            return Some(format!(
                "Not every member is a healthy voter. See `quorate clusters {name}`."
            ));
        }
        self.foreign_claim(probe?).map(ToString::to_string)
    }

    /// The oldest run beyond `backups.keep` whose files can be removed now.
    fn oldest_run_past_retention(&self, now: Time) -> Option<RunId> {
        let all = self.state.retained_files.iter().rev();
        let counted = all.filter(|(_, kept)| {
            kept.class == RetentionClass::Replaced && kept.has_remaining_files()
        });
        let beyond = counted.skip(self.inventory().etcd.backups.keep);
        let due = beyond.filter(|(run, kept)| {
            kept.removal_stopped
                .as_ref()
                .is_none_or(|(at, _)| now.since(*at) >= CLEANUP_RETRY_DELAY)
                && self.why_cleanup_is_blocked(**run, now).is_none()
        });
        due.map(|(run, _)| *run).min()
    }

    /// The kinds of files that a run may have left for each member, and whether it moved data aside.
    fn retained_file_kinds<'r>(
        &self,
        run: &'r Run,
    ) -> (BTreeMap<&'r str, BTreeSet<RetainedFileKind>>, bool) {
        let (mut kinds_by_member, mut has_moved_data) = (BTreeMap::<_, BTreeSet<_>>::new(), false);
        for (path, step_run) in &run.steps {
            let Some(kind @ StepKind::Action(call)) = run.plan.step(path).map(|it| &it.kind) else {
                continue;
            };
            let file_kind =
                self.setup.catalogue.get(call.action.as_str()).and_then(|it| it.retained_files);
            let did_nothing = matches!(&step_run.status, StepStatus::Failed { failure, .. } if failure.did_nothing);
            let may_have_acted =
                !did_nothing && lists::needs_cleanup(step_run, CleanupList::Finally);
            let file_kind =
                file_kind.filter(|_| step_run.earlier_attempt_may_have_acted || may_have_acted);
            if let Some((member, file_kind)) = kind.target_member(&step_run.args).zip(file_kind) {
                kinds_by_member.entry(member).or_default().insert(file_kind);
                has_moved_data |= call.traits.changes == ChangeScope::Data;
            }
        }
        (kinds_by_member, has_moved_data)
    }
}

impl RunCleaner<'_> {
    fn write_retention_event(&mut self, run: RunId, event: RetainedFilesEvent) {
        self.draft.apply_record(Record::RetainedFilesChanged(RetainedFilesChanged { run, event }));
    }

    /// Records the snapshots and old data that a finishing run leaves on the hosts, so that they can be removed later.
    /// Backups and drills need no record, because they clean up after themselves unless they are cancelled.
    pub(in crate::cell) fn record_retained_files(&mut self, run: &Run, outcome: Outcome) {
        let (cluster, (kinds_by_member, has_moved_data)) =
            (self.draft.cell.inventory(), self.draft.cell.retained_file_kinds(run));
        let member_files = kinds_by_member.into_iter().filter_map(|(name, kinds)| {
            let member = cluster.member(name)?;
            let directories = kinds
                .into_iter()
                .flat_map(|file_kind| retained_data_dirs(cluster, member, run.id, file_kind));
            let (folders, member, host) =
                (directories.collect(), member.name.clone(), member.host.clone());
            Some(RetainedMemberFiles { member, host, folders, removed_at: None })
        });
        let member_files: Vec<RetainedMemberFiles> = member_files.collect();
        let is_backup =
            collect_action_calls(&run.plan.steps).iter().any(|call| call.traits.has_measurements);
        if member_files.is_empty()
            || (is_backup && !has_moved_data && outcome != Outcome::Cancelled)
        {
            return;
        }
        let is_fully_rolled_back = || {
            parking::pending_cleanup_entries(run)
                .iter()
                .all(|(key, _)| key.list != CleanupList::Undo)
        };
        let class = match outcome {
            Outcome::Succeeded if has_moved_data => RetentionClass::Replaced,
            Outcome::Succeeded => RetentionClass::OperatorDecides,
            Outcome::Failed | Outcome::Undone | Outcome::Cancelled | Outcome::Abandoned => {
                if is_fully_rolled_back() {
                    RetentionClass::OperatorDecides
                } else {
                    RetentionClass::NotPutBack
                }
            }
        };
        self.write_retention_event(
            run.id,
            RetainedFilesEvent::Retained { members: member_files, class },
        );
    }

    /// Records an operator's request to remove a run's files, or refuses it.
    pub(in crate::cell) fn request_cleanup(
        &mut self,
        run: RunId,
        attribution: Attribution,
    ) -> Result<String, OperatorCommandError> {
        let is_open = self.draft.cell.state.open_runs().any(|open| open.id == run);
        let why = match self
            .draft
            .cell
            .state
            .retained_files
            .get(&run)
            .filter(|kept| kept.has_remaining_files())
        {
            None if is_open => Some("The run has not ended.".into()),
            None => Some("quorate has no record of files kept by this run.".into()),
            Some(kept) if kept.is_removal_pending() => {
                Some("A cleanup is already in progress.".into())
            }
            Some(_) => self.draft.cell.why_cleanup_is_blocked(run, self.draft.now),
        };
        let id = run.short();
        if let Some(why) = why {
            let message = format!("{id} cannot be cleaned up. {}", text::sentence(&why));
            return Err(OperatorCommandError::Conflict { message, run: Some(run) });
        }
        self.write_retention_event(
            run,
            RetainedFilesEvent::RemovalRequested { by: attribution.by, reason: attribution.reason },
        );
        Ok(format!("Removing the files that {id} kept. Run `quorate runs {id}` to see the result."))
    }

    /// Requests the removal of the next member's files. Called after a probe.
    pub(in crate::cell) fn start_next_file_removal(&mut self) {
        if self.draft.cell.probes.is_removing_files || self.draft.cell.is_stopping {
            return;
        }
        let requested =
            self.draft.cell.state.retained_files.iter().find(|(_, kept)| kept.is_removal_pending());
        let requested = requested.map(|(run, _)| *run);
        let Some(run) =
            requested.or_else(|| self.draft.cell.oldest_run_past_retention(self.draft.now))
        else {
            return;
        };
        if requested.is_none() {
            let keep = self.draft.cell.inventory().etcd.backups.keep;
            let reason = format!("retention is limited to {}", text::count(keep, "repair"));
            let by = "backups.keep".into();
            self.write_retention_event(run, RetainedFilesEvent::RemovalRequested { by, reason });
        }
        if let Some(why) = self.draft.cell.why_cleanup_is_blocked(run, self.draft.now) {
            self.write_retention_event(run, RetainedFilesEvent::Stopped { why });
            return;
        }
        let next = self
            .draft
            .cell
            .state
            .retained_files
            .get(&run)
            .and_then(|kept| self.draft.cell.next_retained_data_to_remove(run, kept));
        if let Some(files) = next.cloned() {
            self.draft.cell.probes.is_removing_files = true;
            self.draft.effects.push(Effect::Clean(run, files));
        }
    }

    /// Records the result of removing one member's files.
    pub(in crate::cell) fn record_file_removal(
        &mut self,
        run: RunId,
        member: &MemberName,
        bytes: &Result<u64, String>,
    ) {
        self.draft.cell.probes.is_removing_files = false;
        let event = match bytes {
            Ok(bytes) => RetainedFilesEvent::Removed { member: member.clone(), bytes: *bytes },
            Err(why) => RetainedFilesEvent::Stopped { why: format!("{member}: {why}") },
        };
        self.write_retention_event(run, event);
        self.draft.observer().schedule_full_probe();
    }
}
