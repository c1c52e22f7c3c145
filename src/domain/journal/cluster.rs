//! The state of one cluster, derived solely by applying its journal records in order.

use std::{collections::BTreeMap, sync::Arc};

use uuid::Uuid;

use super::{
    disruptions::Disruptions,
    doubts::HistoryDoubts,
    health::{ClusterComponent, ComponentHealthChange, UnhealthyState},
    health_history::{HealthHistory, UnhealthyPeriod},
    health_index::HealthRecordIndex,
    kept::{RetainedFilesChanged, RetainedRunFiles},
    record::{FollowUp, FollowUpKind, FollowUpReport, Paused, Record},
    routine::PlaybookRunHistory,
};
use crate::{
    base::{
        id::{IncidentId, LossId, MemberName, PlaybookName, ResponseName, RunId},
        shared::SharedMap,
        time::Time,
    },
    etcd::{
        backups::ListedBackup,
        probe::evidence::Attestation,
        recovery::loss::{LossRecord, LossState},
    },
    host::machines::{BootRisks, PowerMappings},
    incident::{
        Incident, IncidentEvent, IncidentRecord,
        backoff::{Ledger, Subject},
    },
    inventory::discovery::DiscoveredMembers,
    rules::playbook::model::DestructionLevel,
    run::{
        apply::{Illegal, apply},
        event::RunRecord,
        state::Run,
    },
};

/// The journalled state of one cluster. Clones share unchanged data.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterState {
    /// The stream position of the next record to apply.
    pub next_position: u64,
    /// Open and closed incidents by ID. IDs are time-ordered, so the oldest comes first.
    pub incidents: SharedMap<IncidentId, Incident>,
    /// Open and finished runs by ID, oldest first.
    pub runs: SharedMap<RunId, Run>,
    /// The history of repair attempts for each subject. Retention does not remove it.
    pub ledgers: SharedMap<Subject, Ledger>,
    /// The data loss records. They are never removed.
    pub losses: SharedMap<LossId, LossRecord>,
    /// The doubts about the cluster's history.
    pub doubts: Arc<HistoryDoubts>,
    /// Operators' attestations that members are permanently lost.
    pub attested: BTreeMap<MemberName, Attestation>,
    /// The pause in force, if any.
    pub paused: Option<Paused>,
    /// The follow-ups that have not ended.
    pub follow_ups: Vec<FollowUp>,
    /// The problems that follow-ups have found, by run and kind.
    pub findings: BTreeMap<(RunId, FollowUpKind), FollowUpReport>,
    /// The components that are currently unhealthy.
    pub health: SharedMap<ClusterComponent, UnhealthyState>,
    /// The periods in which components were unhealthy before.
    pub health_history: Arc<HealthHistory>,
    /// The latest results of schedulable playbooks, from both scheduled and manual runs.
    pub routines: BTreeMap<PlaybookName, PlaybookRunHistory>,
    /// The backups on each pod's volume, when a run last listed them.
    pub volume_backups: SharedMap<MemberName, Vec<ListedBackup>>,
    /// The files that each run left on the hosts. Entries are never removed.
    pub retained_files: SharedMap<RunId, RetainedRunFiles>,
    /// The nodes that quorate has taken out of service, and the circuit breaker.
    pub disruptions: Arc<Disruptions>,
    /// Whether each listed host's power controller was seen to belong to it.
    pub power_mappings: Arc<PowerMappings>,
    /// The members whose hosts must not be switched on.
    pub boot_risks: Arc<BootRisks>,
    /// The members of a cluster with only `etcd.endpoints`.
    pub discovered: Arc<DiscoveredMembers>,
    /// The health records that retention will delete.
    pub(super) health_index: Arc<HealthRecordIndex>,
    /// The open incident of each subject.
    open_by_subject: SharedMap<Subject, IncidentId>,
    /// The number of open incidents whose subject has labels, such as a node, by response.
    open_with_labels: BTreeMap<ResponseName, usize>,
    open_runs: Vec<RunId>,
    /// When each subject's last incident closed.
    closed_at: SharedMap<Subject, Time>,
    /// Each incident that has a cause, as `(cause, incident)`.
    by_cause: SharedMap<(IncidentId, IncidentId), ()>,
}

impl ClusterState {
    /// Applies one record. A record about an unknown incident, run or loss has no effect.
    pub fn apply(&mut self, record: &Record, at: Time) -> Result<(), Illegal> {
        let position = self.next_position;
        self.next_position += 1;
        match record {
            Record::Incident(record) => {
                self.apply_incident_record(record, at);
                if let Some(incident) = self.incidents.get_mut(&record.incident) {
                    incident.record_positions.push(position);
                }
            }
            Record::Run(record) => {
                self.apply_run_record(record, at)?;
                if let Some(run) = self.runs.get_mut(&record.run) {
                    run.record_positions.push(position);
                }
            }
            Record::AttemptEnded(record) => {
                let mut ledger = self.ledgers.get(&record.subject).cloned().unwrap_or_default();
                ledger.record_attempt(record.attempt.clone());
                self.ledgers.insert_mut(record.subject.clone(), ledger);
            }
            Record::LossRecorded(loss) => {
                if !self.losses.contains_key(&loss.id) {
                    self.losses.insert_mut(loss.id, loss.clone());
                }
                if loss.is_from_rebuild() {
                    Arc::make_mut(&mut self.doubts).give_up_former_history(loss.id);
                }
            }
            Record::DoubtChanged(event) => Arc::make_mut(&mut self.doubts).apply(event),
            Record::LossAcknowledged(ack) => {
                if let Some(loss) = self.losses.get_mut(&ack.loss) {
                    let (by, reason) = (ack.attribution.by.clone(), ack.attribution.reason.clone());
                    loss.state = LossState::Acknowledged { by, reason, at };
                }
            }
            Record::Attested(attested) => {
                self.attested.insert(attested.member.clone(), attested.attestation.clone());
            }
            Record::AttestationEnded(ended) => {
                self.attested.remove(&ended.member);
            }
            Record::Paused(paused) => self.paused = Some(paused.clone()),
            Record::Unpaused(_) => self.paused = None,
            Record::FollowUpSet(follow_up) => self.add_follow_up(follow_up),
            Record::FollowUpReported(report) => self.apply_follow_up_report(report),
            Record::RetainedFilesChanged(RetainedFilesChanged { run, event }) => {
                if let Some(files) =
                    RetainedRunFiles::after_event(self.retained_files.get(run), event, at)
                {
                    self.retained_files.insert_mut(*run, files);
                }
            }
            Record::DisruptionChanged(event) => {
                Arc::make_mut(&mut self.disruptions).apply(event, at);
            }
            Record::PowerMappingChecked(mapping) => {
                Arc::make_mut(&mut self.power_mappings)
                    .insert(mapping.host.clone(), mapping.clone());
            }
            Record::BootRiskChanged(change) => change.apply_to(Arc::make_mut(&mut self.boot_risks)),
            Record::MembersDiscovered(members) => self.discovered = Arc::new(members.clone()),
            Record::HealthChanged(record) => {
                record.changes.iter().for_each(|change| self.apply_health_change(change, at));
                self.index_health_record(position, at);
            }
        }
        Ok(())
    }

    fn apply_incident_record(&mut self, record: &IncidentRecord, at: Time) {
        if let Some(incident) = self.incidents.get_mut(&record.incident) {
            if let IncidentEvent::IncidentLinked { cause } = record.event {
                if let Some(previous) = incident.cause {
                    self.by_cause.remove_mut(&(previous, incident.id));
                }
                if let Some(cause) = cause {
                    self.by_cause.insert_mut((cause, incident.id), ());
                }
            }
            incident.apply(&record.event, at);
            // Only the closing event updates `open_by_subject`. When a later event arrives, such as the end of the last
            // run, the subject's entry may already belong to a new incident.
            if matches!(record.event, IncidentEvent::IncidentClosed { .. }) {
                let subject = incident.subject.clone();
                if self.open_by_subject.remove_mut(&subject) && !subject.labels.is_empty() {
                    let open = self.open_with_labels.entry(subject.response.clone()).or_default();
                    *open = open.saturating_sub(1);
                    self.open_with_labels.retain(|_, open| *open > 0);
                }
                self.mark_subject_healthy(&subject);
                self.closed_at.insert_mut(subject, at);
            }
        } else if let Some(opened) = Incident::open(record.incident, &record.event, at) {
            let mut ledger = self.ledgers.get(&opened.subject).cloned().unwrap_or_default();
            ledger.unhealthy_since.get_or_insert(at);
            self.ledgers.insert_mut(opened.subject.clone(), ledger);
            if !opened.subject.labels.is_empty() {
                *self.open_with_labels.entry(opened.subject.response.clone()).or_default() += 1;
            }
            self.open_by_subject.insert_mut(opened.subject.clone(), opened.id);
            self.incidents.insert_mut(opened.id, opened);
        }
    }

    fn apply_run_record(&mut self, record: &RunRecord, at: Time) -> Result<(), Illegal> {
        let Some(run) = self.runs.get_mut(&record.run) else {
            if let Some(run) = Run::start(record.run, &record.event, at) {
                self.open_runs.push(run.id);
                self.runs.insert_mut(run.id, run);
            }
            return Ok(());
        };
        apply(run, &record.event, at)?;
        if run.finished.is_some() {
            self.open_runs.retain(|id| *id != record.run);
            if run.plan.is_routine() {
                self.routines.entry(run.plan.playbook.clone()).or_default().record_run(run);
            }
            for (member, backups) in super::routine::listed_backups(run) {
                self.volume_backups.insert_mut(member, backups);
            }
        }
        Ok(())
    }

    fn apply_health_change(&mut self, change: &ComponentHealthChange, at: Time) {
        if let Some(before) = self.health.get(&change.component) {
            let ended = UnhealthyPeriod::new(&change.component, before, at);
            Arc::make_mut(&mut self.health_history).push(ended);
        }
        let Some(verdict) = change.unhealthy.clone() else {
            self.health.remove_mut(&change.component);
            return;
        };
        let since = self.health.get(&change.component).map_or(at, |before| before.since);
        let changed = (since != at).then_some(at);
        self.health.insert_mut(
            change.component.clone(),
            UnhealthyState { since, verdict_changed_at: changed, current: verdict },
        );
    }

    /// Marks a subject as healthy. An empty ledger is dropped, because alert labels can create any number of subjects.
    fn mark_subject_healthy(&mut self, subject: &Subject) {
        if let Some(ledger) = self.ledgers.get_mut(subject) {
            // Reset the count of denied approvals, so that the next outage requests approval without a backoff.
            (ledger.unhealthy_since, ledger.denials) = (None, 0);
            if *ledger == Ledger::default() {
                self.ledgers.remove_mut(subject);
            }
        }
    }

    /// Adds a follow-up. If it concerns etcd, the etcd follow-ups with another cluster ID are dropped along with their
    /// findings, because a rebuild has replaced the cluster that they watched.
    fn add_follow_up(&mut self, follow_up: &FollowUp) {
        let is_of_etcd = |one: &FollowUp| one.kind.is_of_etcd();
        self.follow_ups.retain(|old| {
            old.cluster_id == follow_up.cluster_id || !is_of_etcd(old) || !is_of_etcd(follow_up)
        });
        let watched_runs: Vec<RunId> = self.follow_ups.iter().map(|old| old.run).collect();
        self.findings.retain(|(run, _), _| *run == follow_up.run || watched_runs.contains(run));
        self.follow_ups.push(follow_up.clone());
    }

    fn apply_follow_up_report(&mut self, report: &FollowUpReport) {
        let key = (report.run, report.kind);
        if report.is_healthy {
            self.findings.remove(&key);
        } else {
            self.findings.insert(key, report.clone());
        }
        if report.ended {
            self.follow_ups.retain(|follow_up| (follow_up.run, follow_up.kind) != key);
        }
    }

    /// Removes the incidents and runs that ended before `before`, and returns their IDs.
    pub fn prune_ended_before(&mut self, before: Time) -> (Vec<IncidentId>, Vec<RunId>) {
        let is_expired = |at: Option<Time>| at.is_some_and(|at| at < before);
        let incidents = self.incidents.values();
        // Keep an incident whose run is unfinished, because that run's attempt is still to be recorded on it.
        let has_open_run = |incident: &Incident| {
            let mut runs = incident.runs.iter().filter_map(|(run, ..)| self.runs.get(run));
            incident.is_diagnosing()
                || runs.any(|run| run.finished.is_none() || self.has_tracked_leftovers(run))
        };
        let incidents =
            incidents.filter(|incident| is_expired(incident.closed.as_ref().map(|(_, at)| *at)));
        let incidents = incidents.filter(|incident| !has_open_run(incident));
        let incidents: Vec<IncidentId> = incidents.map(|incident| incident.id).collect();
        let runs =
            self.runs.values().filter(|run| is_expired(run.finished.as_ref().map(|(.., at)| *at)));
        let runs: Vec<RunId> =
            runs.filter(|run| !self.has_tracked_leftovers(run)).map(|run| run.id).collect();
        for id in &incidents {
            if let Some(cause) = self.incidents.get(id).and_then(|incident| incident.cause) {
                self.by_cause.remove_mut(&(cause, *id));
            }
            self.incidents.remove_mut(id);
        }
        for id in &runs {
            self.runs.remove_mut(id);
        }
        let closed = self.closed_at.iter().filter(|(_, at)| **at < before);
        let closed: Vec<Subject> = closed.map(|(subject, _)| subject.clone()).collect();
        for subject in &closed {
            self.closed_at.remove_mut(subject);
        }
        (incidents, runs)
    }

    /// Rebuilds `closed_at` and `by_cause` from the incidents.
    pub(super) fn rebuild_incident_indexes(&mut self) {
        (self.closed_at, self.by_cause) = (SharedMap::new_sync(), SharedMap::new_sync());
        for incident in self.incidents.values() {
            if let Some(cause) = incident.cause {
                self.by_cause.insert_mut((cause, incident.id), ());
            }
            let Some((_, at)) = incident.closed else { continue };
            let at = self.closed_at.get(&incident.subject).map_or(at, |known| at.max(*known));
            self.closed_at.insert_mut(incident.subject.clone(), at);
        }
    }

    /// Whether a diagnostic rung started this run.
    pub fn is_diagnostic(&self, run: &Run) -> bool {
        let incident = run.incident.and_then(|id| self.incidents.get(&id));
        incident.is_some_and(|one| one.diagnostic_runs().any(|id| id == run.id))
    }

    /// Whether an incident is final: it is closed, and all its runs and diagnostics have ended.
    pub fn is_incident_final(&self, incident: &Incident) -> bool {
        incident.closed.is_some()
            && !incident.is_diagnosing()
            && incident.runs.iter().all(|(.., outcome)| outcome.is_some())
    }

    /// Whether a run can no longer change and its steps are no longer needed, so that a summary can replace it. The run
    /// and all other runs of its incident have ended, the incident is closed, and no follow-up tracks work that the run
    /// left undone. A run that left an etcd member out of the cluster is needed until a later run handles that member.
    pub fn is_run_final(&self, run: &Run) -> bool {
        let incident = run.incident.and_then(|id| self.incidents.get(&id));
        run.finished.is_some()
            && incident.is_none_or(|incident| self.is_incident_final(incident))
            && !self.has_tracked_leftovers(run)
            && !self.explains_missing_member(run)
    }

    /// Whether a follow-up tracks something that the run left behind: manual work, or cordons, taints and pauses on
    /// Kubernetes objects.
    fn has_tracked_leftovers(&self, run: &Run) -> bool {
        self.follow_ups.iter().any(|follow_up| {
            (follow_up.kind == FollowUpKind::Leftovers || !follow_up.kind.is_of_etcd())
                && follow_up.run == run.id
        })
    }

    /// Replaces these incidents and runs with summaries. The details remain in the journal.
    pub fn replace_with_summaries(&mut self, incidents: &[IncidentId], runs: &[RunId]) {
        for id in incidents {
            if let Some(incident) = self.incidents.get_mut(id) {
                *incident = incident.to_summary();
            }
        }
        for id in runs {
            if let Some(run) = self.runs.get_mut(id) {
                *run = run.summarized();
            }
        }
    }

    /// Replaces all final incidents and runs with summaries.
    pub fn summarize_all_final(&mut self) {
        let incidents =
            self.incidents.values().filter(|one| !one.is_summary() && self.is_incident_final(one));
        let incidents: Vec<_> = incidents.map(|one| one.id).collect();
        let runs = self.runs.values().filter(|run| !run.is_summary() && self.is_run_final(run));
        let runs: Vec<_> = runs.map(|run| run.id).collect();
        self.replace_with_summaries(&incidents, &runs);
    }

    /// The stream positions of the records of these incidents and runs.
    pub fn record_positions(&self, incidents: &[IncidentId], runs: &[RunId]) -> Vec<u64> {
        let incidents = incidents.iter().filter_map(|id| self.incidents.get(id));
        let runs = runs.iter().filter_map(|id| self.runs.get(id));
        let mut positions: Vec<u64> =
            incidents.flat_map(|incident| &incident.record_positions).copied().collect();
        positions.extend(runs.flat_map(|run| &run.record_positions));
        positions
    }

    /// The unfinished runs, oldest first. They may be parked.
    pub fn open_runs(&self) -> impl Iterator<Item = &Run> + Clone {
        self.open_runs.iter().filter_map(|id| self.runs.get(id))
    }

    /// The most important unfinished run, which may be parked.
    ///
    /// A rebuild comes first, then the run that is changing the control plane, then those that may change it. Other runs
    /// follow, those that need an operator first. Among equals, the oldest wins.
    pub fn most_important_open_run(&self) -> Option<&Run> {
        self.open_runs().min_by_key(|run| {
            let is_on_control_plane = run.plan.scope.includes_control_plane();
            (
                run.plan.destroys != DestructionLevel::Data,
                !(is_on_control_plane && run.has_used_locks()),
                !is_on_control_plane,
                run.parked.is_none(),
                !run.is_awaiting_approval(),
            )
        })
    }

    /// The unfinished run that is changing etcd or an API server, or else one that may do so.
    pub fn control_plane_run(&self) -> Option<&Run> {
        self.most_important_open_run().filter(|run| run.plan.scope.includes_control_plane())
    }

    /// Incidents that are not closed.
    pub fn open_incidents(&self) -> impl Iterator<Item = &Incident> {
        self.open_by_subject.values().filter_map(|id| self.incidents.get(id))
    }

    /// The incidents that this one explains, open or closed, oldest first.
    pub fn symptoms_of(&self, cause: IncidentId) -> impl Iterator<Item = &Incident> {
        let all = (cause, IncidentId(Uuid::nil()))..=(cause, IncidentId(Uuid::max()));
        self.by_cause.range(all).filter_map(|((_, id), ())| self.incidents.get(id))
    }

    /// The number of a response's open incidents whose subject has labels, such as a node.
    pub fn open_labelled_incident_count(&self, response: &ResponseName) -> usize {
        self.open_with_labels.get(response).copied().unwrap_or_default()
    }

    /// The open incident of a subject.
    pub fn open_incident_for(&self, subject: &Subject) -> Option<&Incident> {
        self.open_by_subject.get(subject).and_then(|id| self.incidents.get(id))
    }

    /// When the subject's last incident closed, if that is still within retention.
    pub fn last_closed_at(&self, subject: &Subject) -> Option<Time> {
        self.closed_at.get(subject).copied()
    }

    /// The oldest unacknowledged loss record.
    pub fn oldest_unacknowledged_loss(&self) -> Option<&LossRecord> {
        self.losses.values().find(|loss| loss.needs_acknowledgement())
    }

    /// The number of rebuilds and restores so far. With the cluster ID, it identifies the cluster's epoch.
    pub fn recovery_count(&self) -> u32 {
        u32::try_from(self.rebuild_losses().count()).unwrap_or(u32::MAX)
    }

    /// The loss records of rebuilds and restores, oldest first. Each rebuild or restore has exactly one record.
    pub fn rebuild_losses(&self) -> impl DoubleEndedIterator<Item = &LossRecord> {
        self.losses.values().filter(|loss| loss.is_from_rebuild())
    }

    /// The pause, if there is one and it has not expired.
    pub fn pause(&self, now: Time) -> Option<&Paused> {
        self.paused.as_ref().filter(|pause| pause.until.is_none_or(|until| until > now))
    }

    /// The end of the last destructive run that ran without approval.
    pub fn last_automatic_destructive_run(&self) -> Option<Time> {
        self.ledgers.values().filter_map(|ledger| ledger.last_automatic_destructive_at).max()
    }
}
