//! The follow-ups of a rebuild: compares the members' data again after ten minutes, and watches for seven days in case
//! a member of the old cluster returns. These checks only report, and never repair.

use std::{collections::BTreeMap, time::Duration};

use super::RunCleaner;
use crate::{
    base::{id::EtcdId, time::Time},
    cell::effect::Effect,
    journal::record::{FollowUp, FollowUpKind, FollowUpReport, Record},
    rules::{action::Call, expr::Value},
    run::state::Run,
};

/// How long after a rebuild the members' data is compared again.
const DATA_COMPARISON_DELAY: Duration = Duration::from_mins(10);
/// How long that comparison is retried before it counts as failed.
const DATA_COMPARISON_TIMEOUT: Duration = Duration::from_mins(10);
/// How long to watch for returning old members.
const OLD_MEMBER_WATCH_PERIOD: Duration = Duration::from_hours(168);

/// The record that schedules a follow-up. `None` if the run built no cluster.
///
/// The watch for old members starts when the loss is recorded, whatever the run's outcome. The comparison of the
/// members' data is scheduled only after a successful run.
pub(in crate::cell) fn follow_up_record(
    run: &Run,
    kind: FollowUpKind,
    now: Time,
) -> Option<Record> {
    let cluster_id = run.built_cluster_id?;
    let (from, until) = match kind {
        FollowUpKind::DataComparison => {
            let due = now.after(DATA_COMPARISON_DELAY);
            (due, due.after(DATA_COMPARISON_TIMEOUT))
        }
        FollowUpKind::OldMembers => (now, now.after(OLD_MEMBER_WATCH_PERIOD)),
        // These end when no work is left.
        FollowUpKind::Leftovers | FollowUpKind::Marks | FollowUpKind::ReturnToService => (now, now),
    };
    Some(Record::FollowUpSet(FollowUp { run: run.id, kind, from, until, cluster_id }))
}

impl RunCleaner<'_> {
    /// Processes the follow-ups that are due. Called after each probe.
    pub(in crate::cell) fn check_follow_ups(&mut self) {
        let due = self
            .draft
            .cell
            .state
            .follow_ups
            .iter()
            .filter(|follow_up| follow_up.from <= self.draft.now);
        for follow_up in due.cloned().collect::<Vec<_>>() {
            match follow_up.kind {
                FollowUpKind::DataComparison => self.start_data_comparison(follow_up),
                FollowUpKind::Marks => self.start_mark_removal(follow_up),
                FollowUpKind::ReturnToService => self.advance_return_to_service(follow_up),
                FollowUpKind::OldMembers => {
                    if let Some(report) = self.returned_old_members_report(&follow_up) {
                        self.draft.apply_record(Record::FollowUpReported(report));
                    }
                }
                FollowUpKind::Leftovers => {
                    if let Some(report) = self.manual_work_done_report(&follow_up) {
                        self.draft.apply_record(Record::FollowUpReported(report));
                    }
                }
            }
        }
    }

    /// Requests another comparison of the members' data, unless one is in flight.
    fn start_data_comparison(&mut self, follow_up: FollowUp) {
        let Some(comparison) =
            self.draft.cell.setup.catalogue.values().find(|spec| spec.verifies_data)
        else {
            return;
        };
        let action = comparison.name.to_owned();
        if std::mem::replace(&mut self.draft.cell.probes.is_verifying_data, true) {
            return;
        }
        let cluster_id = Value::str(follow_up.cluster_id.to_string());
        let call = Call::new(
            action,
            BTreeMap::from([("cluster_id".to_owned(), cluster_id)]),
            follow_up.run,
            self.draft.now,
        );
        self.draft.effects.push(Effect::CompareData(follow_up, call));
    }

    /// Records the result of comparing the members' data, which is `None` if they could not be compared. A comparison
    /// that fails is repeated at every probe, so the warning clears once the data is equal again.
    pub(in crate::cell) fn record_data_comparison(
        &mut self,
        follow_up: &FollowUp,
        is_data_equal: Option<bool>,
    ) {
        self.draft.cell.probes.is_verifying_data = false;
        let (run, kind) = (follow_up.run, follow_up.kind);
        let is_overdue = self.draft.now >= follow_up.until;
        let (is_healthy, text) = match is_data_equal {
            Some(true) => (true, "All members still have the same data."),
            Some(false) => {
                let text = "The members no longer have the same data. Stop the clients, and compare the members with \
                     `etcdctl endpoint hashkv`.";
                (false, text)
            }
            None if is_overdue => {
                let text = "The members could not be compared again. Compare them with `etcdctl endpoint hashkv`.";
                (false, text)
            }
            None => return, // Inconclusive: retry after the next probe.
        };
        let last_report = self.draft.cell.state.findings.get(&(run, kind));
        if !is_healthy && last_report.is_some_and(|last_report| last_report.text == text) {
            return;
        }
        let report =
            FollowUpReport { run, kind, is_healthy, ended: is_healthy, text: text.to_owned() };
        self.draft.apply_record(Record::FollowUpReported(report));
    }

    /// Warns about members of the old cluster that answer again after a rebuild. While any of them answers, the
    /// follow-up continues, even past its scheduled end. `None` if there is nothing new to report.
    fn returned_old_members_report(&self, follow_up: &FollowUp) -> Option<FollowUpReport> {
        let key = (follow_up.run, follow_up.kind);
        let foreign = &self.draft.cell.probes.foreign;
        let quorum_read = self
            .draft
            .cell
            .last_observation()
            .and_then(|probe| probe.evidence.quorum_read.as_ref());
        let rebuilt_has_leader =
            quorum_read.is_some_and(|quorum_read| quorum_read.cluster_id == follow_up.cluster_id);
        let replaced_cluster_id = self
            .draft
            .cell
            .probes
            .last_known
            .as_ref()
            .and_then(|last_known| last_known.rebuilt_from());
        let are_old = foreign.values().all(|id| Some(*id) == replaced_cluster_id);
        let foreign = foreign.iter().map(|(name, id)| format!("{name} (cluster {id})"));
        let foreign: Vec<_> = foreign.chain(self.unlisted_members(follow_up.cluster_id)).collect();
        let warning = (!foreign.is_empty()).then(|| {
            let (names, rebuilt_id) = (foreign.join(", "), follow_up.cluster_id);
            if rebuilt_has_leader && are_old {
                format!(
                    "Old members are back with their old data: {names}. The rebuilt cluster {rebuilt_id} is not \
                     affected. Stop them, then move their data aside. Keep that data, because it may contain the \
                     lost writes."
                )
            } else {
                let doubt = if rebuilt_has_leader {
                    "Not all of them belong to the cluster that it replaced"
                } else {
                    "The rebuilt cluster has no leader"
                };
                format!(
                    "Members that do not belong to the rebuilt cluster {rebuilt_id} are answering: {names}. {doubt}. \
                     Find out which cluster the clients use before you stop anything."
                )
            }
        });
        let ended = self.draft.now >= follow_up.until && warning.is_none();
        let last_warning =
            self.draft.cell.state.findings.get(&key).map(|report| report.text.clone());
        if warning == last_warning && !ended {
            return None;
        }
        let is_healthy = warning.is_none();
        let text = warning.unwrap_or_else(|| "No old member answers.".into());
        Some(FollowUpReport { run: follow_up.run, kind: follow_up.kind, is_healthy, ended, text })
    }

    /// The members that answer with this cluster's ID but are not in its member list. If a rebuild kept the cluster ID,
    /// this is the only way to recognise members of the old cluster.
    fn unlisted_members(&self, cluster: EtcdId) -> Vec<String> {
        let is_run_active = self.draft.cell.state.control_plane_run().is_some_and(Run::is_active);
        let probe = self
            .draft
            .cell
            .last_observation()
            .filter(|probe| probe.judgement.voters_current && !is_run_active);
        let list = probe.and_then(|probe| Some((probe, probe.evidence.quorum_read.as_ref()?)));
        let Some((probe, quorum_read)) =
            list.filter(|(_, quorum_read)| quorum_read.cluster_id == cluster)
        else {
            return Vec::new();
        };
        let is_listed = |id: EtcdId| quorum_read.members.values().any(|listed| listed.id == id);
        let statuses = probe.evidence.members.iter();
        let statuses =
            statuses.filter_map(|(name, readings)| Some((name, readings.client.value()?)));
        let unlisted = statuses
            .filter(|(_, status)| status.cluster_id == cluster && !is_listed(status.member_id));
        unlisted.map(|(name, status)| format!("{name} (member {})", status.member_id)).collect()
    }
}
