//! The latest results of schedulable playbooks, such as backups and drills.
//!
//! They are updated when a run ends and outlive the run, because the age of the last backup must be known however old
//! it is.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    base::{
        id::{MemberName, RunId},
        time::Time,
    },
    etcd::{
        backups::{BackupRole, ListedBackup},
        retention::run_start,
    },
    rules::{action::ErrorKind, playbook::model::StepKind},
    run::{
        event::Outcome,
        state::{Run, StepStatus},
    },
};

/// The longest delay before an unsuccessful scheduled playbook is retried.
const RETRY_DELAY_MAX: Duration = Duration::from_mins(15);
/// How often a failed upload is tried in one interval, however short that is.
const UPLOAD_RETRIES_MIN: u32 = 4;

/// A run's measurements, read from the outputs of actions that declare `measures`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunMeasurements {
    /// The size of a backup.
    pub backup_bytes: Option<u64>,
    /// The time to recover a complete cluster from a snapshot, in milliseconds.
    pub recovery_ms: Option<u64>,
    /// The number of revisions that the most lagging voter was behind.
    pub loss_revisions: Option<u64>,
}

/// A backup that was stored, but not uploaded to the bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingUpload {
    /// The run that took it.
    pub backup: RunId,
    /// The members whose copies can be uploaded.
    pub members: Vec<MemberName>,
    /// The measurements of that run.
    #[serde(rename = "figures")]
    pub measurements: RunMeasurements,
}

/// The results of one playbook's latest runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaybookRunHistory {
    /// When the last run ended.
    pub ended_at: Time,
    /// When the last successful run started.
    pub succeeded_at: Option<Time>,
    /// The measurements of the last successful run.
    #[serde(rename = "figures")]
    pub measurements: RunMeasurements,
    /// The name of the step at which the last run failed.
    #[serde(rename = "failed_at")]
    pub failed_step: Option<String>,
    /// The newest backup, if its upload has yet to succeed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending_upload: Option<PendingUpload>,
}

impl PlaybookRunHistory {
    /// Updates the results with a run that has just ended.
    pub fn record_run(&mut self, run: &Run) {
        let Some((outcome, _, at)) = &run.finished else { return };
        self.ended_at = *at;
        match outcome {
            Outcome::Succeeded => {
                (self.succeeded_at, self.measurements) = match retried_upload(run) {
                    Some(upload) => (Some(run_start(upload.backup)), upload.measurements),
                    None => (Some(run.started_at), run_measurements(run)),
                };
                (self.failed_step, self.pending_upload) = (None, None);
            }
            Outcome::Cancelled => {} // A cancelled run is not a failure.
            Outcome::Failed | Outcome::Undone | Outcome::Abandoned => {
                let broken = run
                    .steps
                    .iter()
                    .filter(|(_, state)| state.status.is_doubted_or_permanently_failed());
                // Report the latest failed step, preferring one whose action started. If an `expect` step failed
                // because an action did, this picks the action, which is more informative.
                let last = broken.max_by_key(|(_, state)| (state.started, state.at, state.order));
                let step = last.and_then(|(path, _)| run.plan.step(path));
                self.failed_step = Some(step.map_or("verify", |step| &step.name).to_owned());
                self.record_failed_uploads(run);
            }
        }
    }

    fn record_failed_uploads(&mut self, run: &Run) {
        let failed = run.steps.iter().filter_map(|(path, state)| {
            let StepKind::Action(call) = &run.plan.step(path)?.kind else { return None };
            let StepStatus::Failed { failure, .. } = &state.status else { return None };
            let member = state.args["member"]
                .as_str()
                .filter(|_| call.traits.backup_role == Some(BackupRole::Upload))?;
            Some((MemberName::from(member), failure.kind))
        });
        let failed: Vec<_> = failed.collect();
        if failed.is_empty() {
            return;
        }
        // A copy that is missing or corrupt is not tried again. If none is left, the next run takes a new backup.
        let usable = failed.into_iter().filter(|(_, kind)| *kind != ErrorKind::Conflict);
        let members: Vec<_> = usable.map(|(member, _)| member).collect();
        let (backup, measurements) = retried_upload(run)
            .map_or_else(|| (run.id, run_measurements(run)), |it| (it.backup, it.measurements));
        self.pending_upload =
            (!members.is_empty()).then_some(PendingUpload { backup, members, measurements });
    }

    /// The upload that the next scheduled run should retry. `None` once a new backup is due anyway.
    pub fn upload_to_retry(
        &self,
        every: Duration,
        history_began: Option<Time>,
        now: Time,
    ) -> Option<&PendingUpload> {
        self.pending_upload.as_ref().filter(|upload| {
            let at = run_start(upload.backup);
            now < at.after(every) && history_began.is_none_or(|began| began <= at)
        })
    }

    /// When the next run is due. A success before `history_began` does not count, because it backed up or tested the
    /// data of a former history.
    pub fn next_due_time(&self, every: Duration, history_began: Option<Time>) -> Time {
        if self.pending_upload.is_some() {
            return self.ended_at.after((every / UPLOAD_RETRIES_MIN).min(RETRY_DELAY_MAX));
        }
        let last_success =
            self.succeeded_at.filter(|at| history_began.is_none_or(|began| began <= *at));
        // Always leave a gap between runs, so that other waiting work can start.
        let earliest = self.ended_at.after(every.min(RETRY_DELAY_MAX));
        last_success.map_or(earliest, |at| at.after(every).max(earliest))
    }
}

/// The lists of backups that a run has read, by member.
pub(super) fn listed_backups(run: &Run) -> impl Iterator<Item = (MemberName, Vec<ListedBackup>)> {
    run.steps.iter().filter_map(|(path, state)| {
        let StepKind::Action(call) = &run.plan.step(path)?.kind else { return None };
        let output =
            state.output().filter(|_| call.traits.backup_role == Some(BackupRole::List))?;
        Some((state.args["member"].as_str()?.into(), Vec::deserialize(&output["backups"]).ok()?))
    })
}

/// The upload that a run was started to retry. `None` if its playbook took a new backup all the same.
fn retried_upload(run: &Run) -> Option<&PendingUpload> {
    let upload = run.plan.manual_or_scheduled.as_ref()?.pending_upload.as_ref();
    upload.filter(|_| run_measurements(run).backup_bytes.is_none())
}

fn run_measurements(run: &Run) -> RunMeasurements {
    let measured = run.steps.iter().filter_map(|(path, state)| {
        let StepKind::Action(call) = &run.plan.step(path)?.kind else { return None };
        RunMeasurements::deserialize(state.output().filter(|_| call.traits.has_measurements)?).ok()
    });
    measured.fold(RunMeasurements::default(), |all, one| RunMeasurements {
        backup_bytes: all.backup_bytes.max(one.backup_bytes),
        recovery_ms: all.recovery_ms.max(one.recovery_ms),
        loss_revisions: all.loss_revisions.max(one.loss_revisions),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_or_rebuild_advances_next_run() {
        let (at, every) = (|minutes: i64| Time(minutes * 60_000), Duration::from_hours(6));
        let good = PlaybookRunHistory {
            ended_at: at(1),
            succeeded_at: Some(at(0)),
            ..PlaybookRunHistory::default()
        };
        assert_eq!(good.next_due_time(every, None), at(360));
        assert!(good.next_due_time(every, Some(at(100))) < at(100));
        let failed =
            PlaybookRunHistory { ended_at: at(361), failed_step: Some("save".into()), ..good };
        assert_eq!(failed.next_due_time(every, None), at(376));
        assert_eq!(failed.next_due_time(every, Some(at(100))), at(376));
    }
}
