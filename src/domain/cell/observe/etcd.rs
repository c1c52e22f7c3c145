//! Schedules etcd probes and applies their results.
//!
//! A healthy cluster is usually probed only at its client ports. A full probe, which also checks peer ports, metrics,
//! processes and data directories, runs once a minute and whenever something is wrong. A probe updates the cluster's
//! last known state and detects problems that no alert reports.

use std::{sync::Arc, time::Duration};

use super::Observer;
use crate::{
    base::{id::MemberName, time::Time},
    cell::{
        Cell, ProbeState, VoterAbsence,
        commands::types::{CommandReply, OperatorCommandError, Ticket},
        effect::{Effect, EtcdProbeRequest, TelemetryEvent},
        input::EtcdProbeResult,
    },
    etcd::{
        health::{
            storage::add_storage,
            warnings::{Warning, WarningKind, divergence_warnings, warnings},
        },
        probe::{
            evidence::{EtcdEvidence, LastKnownState, QuorumRead},
            isolation,
            observation::Observation,
        },
        recovery::cutoff_detection::ProbeWithoutTrustedRead,
    },
    run::state::Run,
};

/// The interval between full probes of a healthy cluster. They record which WAL directory each member uses, so that
/// replaced data can be recognised later. They are rare because each starts a process on every host.
const FULL_PROBE_INTERVAL: Duration = Duration::from_mins(1);
/// The interval between fetches of the current alerts from an Alertmanager.
const ALERT_FETCH_INTERVAL: Duration = Duration::from_mins(1);
/// How long before a waiting incident is due that the Alertmanager is queried again, to see new silences. The query is
/// skipped if there has just been one.
const ALERT_FETCH_LEAD_TIME: Duration = Duration::from_secs(2);
/// How far back Prometheus is asked for the last revision before an outage.
const PROMETHEUS_LOOKBACK: Duration = Duration::from_hours(1);

/// How often the cluster's last known state is stored if only its revision has changed. If quorate crashes just as an
/// outage begins, the reported period of possibly lost writes grows by up to this much. Writing after every probe would
/// take a thousand rows a second for 10,000 clusters.
const STATE_PERSIST_INTERVAL: Duration = Duration::from_mins(1);

impl ProbeState {
    /// Updates which voters do not follow the leader. A voter for which that is unknown keeps its state.
    fn update_voter_absences(&mut self, probe: &Observation, now: Time) {
        let judgement = &probe.judgement;
        self.absences.retain(|name, _| judgement.voters.contains(name));
        let members = judgement.voters.iter();
        let members = members.filter_map(|name| Some((name, judgement.members.get(name)?)));
        for (name, member) in members {
            let Some(follows) = member.follows else { continue };
            let before = self.absences.remove(name);
            if follows {
                continue;
            }
            let is_host_reachable =
                probe.evidence.hosts.get(&member.host).is_some_and(|host| host.reachable);
            let ongoing = before.filter(|before| before.has_host || !is_host_reachable);
            let running_since = before.and_then(|before| before.running_since);
            let updated = VoterAbsence {
                since: ongoing.map_or(now, |before| before.since),
                running_since: (member.alive == Some(true)).then(|| running_since.unwrap_or(now)),
                has_host: is_host_reachable,
            };
            self.absences.insert(name.clone(), updated);
        }
    }

    /// Notes the time if `probe` finds another voter stopped: down, on a host that answers.
    fn note_stopped_voters(&mut self, probe: &Observation, now: Time) {
        let is_stopped = |probe: &Observation, name: &MemberName| {
            probe.judgement.members.get(name).is_some_and(|member| {
                let host = probe.evidence.hosts.get(&member.host);
                member.alive == Some(false) && host.is_some_and(|host| host.reachable)
            })
        };
        let was_stopped =
            |name| self.observation.as_ref().is_some_and(|before| is_stopped(before, name));
        if probe.judgement.voters.iter().any(|name| is_stopped(probe, name) && !was_stopped(name)) {
            self.voter_stopped_at = Some(now);
        }
    }

    /// The voters that have not followed the leader for at least `span`.
    pub(in crate::cell) fn voters_absent_for(
        &self,
        span: Duration,
        now: Time,
    ) -> impl Iterator<Item = &str> {
        let lasting = self.absences.iter().filter(move |(_, it)| now.since(it.began()) >= span);
        lasting.map(|(name, _)| name.as_str())
    }
}

impl VoterAbsence {
    fn began(&self) -> Time {
        self.running_since.unwrap_or(self.since)
    }
}

impl Cell {
    /// When a voter's own grace period began. It begins again when its host or its process comes back.
    pub fn absent_since(&self, voter: &MemberName) -> Option<Time> {
        self.probes.absences.get(voter).map(VoterAbsence::began)
    }
}

impl Observer<'_> {
    /// Starts the probes, the Alertmanager query and the preflight checks that are due.
    pub(in crate::cell) fn start_due_probes(&mut self) {
        if self.draft.cell.setup.is_removed_from_inventory {
            return;
        }
        let (now, due) = (self.draft.now, self.next_alert_fetch_time());
        let probes = &mut self.draft.cell.probes;
        if self.draft.cell.setup.cluster.alertmanager.is_some()
            && due <= now
            && !probes.is_fetching_alerts
        {
            probes.is_fetching_alerts = true;
            probes.alert_fetch_due = now.after(ALERT_FETCH_INTERVAL);
            self.draft.effects.push(Effect::FetchAlerts);
        }
        if self.draft.cell.probes.probe_due <= now
            && self.draft.cell.probes.probe_requested_at.is_none()
        {
            self.start_etcd_probe();
        }
        self.start_node_probe();
        self.start_power_probe();
        self.start_preflight();
    }

    fn start_etcd_probe(&mut self) {
        let now = self.draft.now;
        let has_open_incident = self.draft.cell.state.open_incidents().next().is_some();
        let probes = &mut self.draft.cell.probes;
        let is_healthy =
            probes.observation.as_ref().is_some_and(|probe| probe.judgement.is_healthy());
        probes.waiting_for_current.append(&mut probes.waiting_for_next);
        let has_waiters = !probes.waiting_for_current.is_empty();
        let is_shallow = !has_open_incident && !has_waiters && is_healthy && probes.full_due > now;
        let outage = probes.last_known.as_ref().and_then(|last_known| {
            let until = last_known.write_cutoff.as_ref()?.at;
            // Begin the Prometheus query's range no earlier than quorate's first read of this cluster. Older scrapes
            // may show a previous cluster's revisions.
            let first = last_known.reads.first()?.0;
            let from = until.before(PROMETHEUS_LOOKBACK).max(first);
            let was_queried = probes.prometheus_revision.is_some_and(|(cutoff, _)| cutoff == until);
            (!was_queried).then_some((from, until))
        });
        let check_tools =
            (has_open_incident || has_waiters) && self.draft.cell.setup.cluster.has_etcd();
        probes.probe_requested_at = Some(now);
        let hashes = self.request_due_hashes();
        self.draft.effects.push(Effect::ProbeEtcd(EtcdProbeRequest {
            is_shallow,
            outage,
            check_tools,
            hashes,
        }));
    }

    /// Schedules a full probe now.
    pub(in crate::cell) fn schedule_full_probe(&mut self) {
        let now = self.draft.now;
        (self.draft.cell.probes.probe_due, self.draft.cell.probes.full_due) = (now, now);
        self.draft.cell.probes.nodes.due = now;
    }

    /// Schedules a full probe now, and replies to `ticket` once a probe that starts after this has finished.
    pub(in crate::cell) fn request_full_probe(&mut self, ticket: Ticket) {
        self.draft.cell.probes.waiting_for_next.push(ticket);
        self.schedule_full_probe();
        self.fail_waiters_if_retired();
    }

    /// Fails all waiting callers if the cluster has left the inventory, since no probe will come.
    pub(in crate::cell) fn fail_waiters_if_retired(&mut self) {
        if !self.draft.cell.setup.is_removed_from_inventory {
            return;
        }
        let message = format!("Cluster {} is no longer in the inventory.", self.draft.cell.name());
        let preflight_waiters = self.draft.cell.probes.preflight.take_waiters();
        self.draft
            .cell
            .probes
            .waiting_for_next
            .extend(preflight_waiters.into_iter().map(|(ticket, _)| ticket));
        self.fail_probe_waiters(&message);
    }

    fn fail_probe_waiters(&mut self, message: &str) {
        let probes = &mut self.draft.cell.probes;
        let waiting = probes.waiting_for_current.drain(..).chain(probes.waiting_for_next.drain(..));
        for ticket in waiting {
            let refused = OperatorCommandError::Conflict { message: message.to_owned(), run: None };
            self.draft.effects.push(Effect::Answer(ticket, Err(refused)));
        }
    }

    /// Schedules a step for the next probe, Alertmanager query or preflight check.
    pub(in crate::cell) fn schedule_probe_wakeup(&mut self) {
        if self.draft.cell.setup.is_removed_from_inventory {
            return;
        }
        let probes = &self.draft.cell.probes;
        let (can_probe, can_fetch_alerts) =
            (probes.probe_requested_at.is_none(), !probes.is_fetching_alerts);
        let (probe_due, alert_fetch_due) = (probes.probe_due, self.next_alert_fetch_time());
        if can_probe {
            self.draft.wake_at(probe_due);
        }
        self.schedule_node_probe_wakeup();
        self.schedule_preflight_wakeup();
        if can_fetch_alerts && self.draft.cell.setup.cluster.alertmanager.is_some() {
            self.draft.wake_at(alert_fetch_due);
        }
    }

    /// When to query the Alertmanager next. It is also queried just before an incident's wait ends, to see silences
    /// from operators who were paged.
    fn next_alert_fetch_time(&self) -> Time {
        let due = self.draft.cell.probes.alert_fetch_due;
        let ends =
            self.draft.cell.state.open_incidents().filter_map(|one| one.decision.as_ref()?.until);
        let ahead = ends.map(|end| end.before(ALERT_FETCH_LEAD_TIME));
        ahead
            .filter(|at| at.after(ALERT_FETCH_INTERVAL) > due.after(ALERT_FETCH_LEAD_TIME))
            .fold(due, Time::min)
    }

    /// Handles a probe that returned no result, and schedules the next one.
    pub(in crate::cell) fn handle_probe_failure(&mut self, why: &str) {
        self.draft.telemetry.push(TelemetryEvent::ProbeFailed(why.into()));
        let began = self.draft.cell.probes.probe_requested_at.take().unwrap_or(self.draft.now);
        self.draft.cell.probes.last_error = Some(why.to_owned());
        self.draft.cell.probes.last_hash_request = None;
        self.draft.cell.probes.absences.clear(); // A member may recover unseen, so its downtime restarts.
        self.fail_probe_waiters(&format!("{} could not be probed: {why}", self.draft.cell.name()));
        self.draft.cell.probes.probe_due =
            self.draft.now.after(self.draft.cell.setup.probe_interval);
        self.schedule_incident_probe(began);
        self.draft.incident_handler().open_alerted_incidents();
        self.draft.incident_handler().decide_all();
    }

    /// Applies a probe: computes the verdict, updates the cluster's last known state and evaluates the open incidents.
    pub(in crate::cell) fn apply_etcd_probe(&mut self, result: &EtcdProbeResult) {
        let now = self.draft.now;
        let requested_at = self.draft.cell.probes.probe_requested_at.take().unwrap_or(result.began);
        if result.began
            < self
                .draft
                .cell
                .probes
                .inventory_changed_at
                .max(self.draft.cell.probes.voters_changed_at)
        {
            // If the inventory entry keeps changing faster than a probe completes, every probe is discarded here and
            // the cluster keeps its last verdict.
            return; // The probe is outdated, and the next one is already due.
        }
        self.draft.adopt_discovered_members(&result.evidence);
        self.draft.cell.probes.exit_times.update(&result.evidence);
        let mut probe = self.assess_evidence(result.evidence.clone());
        if self.draft.forget_departed_members(&probe) {
            probe = self.assess_remaining_members(result.evidence.clone());
        }
        let needs_full_probe = result.is_shallow && !probe.judgement.is_healthy();
        let probes = &mut self.draft.cell.probes;
        probes.last_error = None;
        let write_cutoff_at =
            probes.last_known.as_ref().and_then(|stored| Some(stored.write_cutoff.as_ref()?.at));
        probes.prometheus_revision =
            write_cutoff_at.zip(result.prometheus_max).or(probes.prometheus_revision);
        probes.tools = result.tools.clone().or(probes.tools.take());
        let previous_revision =
            probes.last_known.as_ref().map(|stored| stored.quorum_read.revision);
        if !self.draft.cell.inventory().etcd.members.is_empty() {
            self.check_for_lost_writes(&probe);
            self.update_doubts(&probe);
            self.update_last_known_state(&mut probe);
            self.check_old_majority(&probe);
        }
        probe.update_survivor_and_loss(self.draft.cell.verdict_context()); // This probe may show the write cutoff.
        if !result.is_shallow {
            let delay_warning = self.probe_delay_warning(requested_at, result.began);
            self.update_warnings(&probe, previous_revision, delay_warning);
            self.draft.effects.extend(self.draft.cell.claim_upkeep_effects(&probe));
            self.schedule_next_full_probe(&probe, requested_at);
        }
        self.report_foreign_members(&probe.evidence);
        self.draft.command_handler().end_contradicted_attestations(&probe);
        self.draft.cell.probes.update_voter_absences(&probe, now);
        self.draft.cell.probes.note_stopped_voters(&probe, now);
        // Store a clone to save memory: cloned strings have no spare capacity.
        self.draft.cell.probes.observation = Some(Arc::new(probe.clone()));
        if needs_full_probe {
            self.schedule_full_probe(); // A problem in a shallow probe needs a full probe before any decision.
            return;
        }
        if self.draft.cell.probes.probe_due <= requested_at
            && self.draft.cell.probes.waiting_for_next.is_empty()
        {
            self.draft.cell.probes.probe_due = now.after(self.draft.cell.setup.probe_interval);
        }
        if !result.is_shallow {
            self.reply_to_probe_waiters();
        }
        self.record_etcd_health();
        self.draft.incident_handler().sample_etcd_probe(requested_at, result.is_shallow);
        self.draft.cleaner().check_follow_ups();
        self.draft.cleaner().start_next_file_removal();
        self.draft.incident_handler().start_scheduled_playbook();
    }

    /// Warns if a probe during an incident was queued for so long that the grace period may never complete.
    fn probe_delay_warning(&self, requested_at: Time, began: Time) -> Option<Warning> {
        let opened =
            self.draft.cell.state.open_incidents().map(|incident| incident.opened_at).min()?;
        let text = "Probes of this cluster are queued for so long that the grace period may never complete. Too many \
             clusters with open incidents are unresponsive. Raise quorate's hard limit on open files, and \
             `watch.concurrent`.";
        (began.since(requested_at.max(opened))
            > self.smallest_max_gap(/* for_node_probes */ false)? / 2)
            .then(|| Warning { kind: WarningKind::Unreadable, text: text.into() })
    }

    /// Replaces the warnings after a full probe, and reports those that are new or have cleared.
    fn update_warnings(
        &mut self,
        probe: &Observation,
        previous_revision: Option<i64>,
        delay_warning: Option<Warning>,
    ) {
        let inventory = self.draft.cell.inventory().clone();
        let foreign_claim = self.draft.cell.foreign_claim(probe).map(ToString::to_string);
        let blocked = self.draft.cell.blocking_run_advice(probe);
        let removed = self.draft.cell.removal_warnings(&probe.judgement);
        let divergent = self.draft.cell.divergent_voter_warnings(probe);
        let ambiguous = self.draft.cell.ambiguous_node_warnings();
        let probes = &mut self.draft.cell.probes;
        let mut found =
            warnings(&inventory.etcd, probe, probes.last_known.as_deref(), self.draft.now);
        found.extend(divergence_warnings(probe, previous_revision, &probes.warnings));
        found.extend(divergent);
        found.extend(delay_warning);
        found.extend(removed);
        found.extend(ambiguous);
        found.extend(foreign_claim.map(|text| Warning { kind: WarningKind::Claimed, text }));
        found.extend(blocked.map(|text| Warning { kind: WarningKind::Blocked, text }));
        let before = std::mem::replace(&mut probes.warnings, found.into_iter().collect());
        let new = probes.warnings.iter().filter(|one| !before.contains(one));
        let cleared = before.iter().filter(|one| !probes.warnings.contains(one));
        self.draft.telemetry.extend(new.cloned().map(TelemetryEvent::Warned));
        self.draft.telemetry.extend(cleared.cloned().map(TelemetryEvent::WarningCleared));
    }

    /// Schedules the next full probe, unless one was requested in the meantime.
    fn schedule_next_full_probe(&mut self, probe: &Observation, requested_at: Time) {
        let probes = &mut self.draft.cell.probes;
        if probes.full_due > requested_at {
            return;
        }
        let stored = probes.last_known.as_ref().filter(|_| probe.judgement.voters_current);
        let is_early = probes.early_probes_left > 0
            && stored.is_some_and(|stored| stored.has_unverified_source(&probe.evidence));
        probes.early_probes_left -= u32::from(is_early);
        probes.full_due =
            if is_early { self.draft.now } else { self.draft.now.after(FULL_PROBE_INTERVAL) };
    }

    fn reply_to_probe_waiters(&mut self) {
        for ticket in std::mem::take(&mut self.draft.cell.probes.waiting_for_current) {
            let text = format!("{} was probed.", self.draft.cell.name());
            self.draft.effects.push(Effect::Answer(ticket, Ok(CommandReply::from(text))));
        }
    }

    /// Computes the verdict without the readings of members that have been forgotten since the probe.
    fn assess_remaining_members(&self, mut evidence: EtcdEvidence) -> Observation {
        let inventory = self.draft.cell.inventory();
        evidence.members.retain(|name, _| inventory.member(name.as_str()).is_some());
        self.assess_evidence(evidence)
    }

    /// Computes the verdict, allowing for the members that the open run has taken down.
    pub(in crate::cell) fn assess_evidence(&self, mut evidence: EtcdEvidence) -> Observation {
        let (cell, inventory) = (&self.draft.cell, self.draft.cell.inventory());
        cell.probes.exit_times.discard_earlier_scrapes(&mut evidence);
        let has_answered = || {
            let has_api =
                cell.last_kubernetes_observation().is_some_and(|it| it.servers.is_answering());
            isolation::has_etcd_answered(&evidence) || (!inventory.has_etcd() && has_api)
        };
        let answering_targets = (isolation::is_only_monitoring_silent(&evidence, inventory)
            && has_answered())
        .then(|| isolation::without_silent_monitoring(&evidence.control, inventory));
        let all_targets = answering_targets
            .map(|answering_targets| std::mem::replace(&mut evidence.control, answering_targets));
        let mut probe = Observation::from_evidence(
            evidence,
            &self.draft.cell.quiesced_members(),
            self.draft.cell.verdict_context(),
            self.draft.now,
        );
        if let Some(all_targets) = all_targets {
            probe.evidence.control = all_targets; // The guards still count the unresponsive targets.
        }
        add_storage(&mut probe, self.draft.cell.last_observation());
        probe
    }

    /// Stores a changed member list from a run's own probe at once.
    ///
    /// The leader may fail before the cell's next probe, and the stored list would then have the wrong roles. A newly
    /// promoted voter, which may hold the only copy of the data, would count as a learner. Or a new learner would not
    /// be known as one, and would be believed when it keeps naming the dead leader.
    pub(in crate::cell) fn persist_changed_voters(&mut self, probe: &Observation) {
        let read = probe.evidence.quorum_read.as_ref().filter(|_| probe.judgement.voters_current);
        let has_changed =
            read.zip(self.draft.cell.probes.last_known.as_ref()).is_some_and(|(read, stored)| {
                let roles = |quorum_read: &QuorumRead| -> Vec<_> {
                    quorum_read.members.values().map(|one| (one.id, one.learner)).collect()
                };
                read.began >= stored.at && roles(read) != roles(&stored.quorum_read)
            });
        if has_changed {
            self.update_last_known_state(&mut probe.clone());
            self.draft.cell.probes.voters_changed_at = self.draft.now;
            self.schedule_full_probe();
        }
    }

    /// Updates the stored state from a probe, and writes it if it has changed or a write is due.
    fn update_last_known_state(&mut self, probe: &mut Observation) {
        let previous = self.draft.cell.probes.last_known.clone();
        let remembered = std::mem::take(&mut probe.retained_readings);
        let mut stored = if let Some(voters) =
            probe.evidence.quorum_read.as_ref().filter(|_| probe.judgement.voters_current)
        {
            self.draft.cell.probes.prometheus_revision = None;
            let recoveries = self.draft.cell.state.recovery_count();
            let attestations = &self.draft.cell.state.attested;
            let before = previous
                .as_deref()
                .filter(|stored| !stored.are_all_voters_attested(attestations, self.draft.now));
            let before = before.cloned();
            let stored = LastKnownState::from_quorum_read(
                before,
                voters.clone(),
                remembered,
                self.draft.now,
                recoveries,
            );
            let stored = match previous.as_deref() {
                Some(old) => self.with_rebuild_history(old, stored),
                None => stored,
            };
            let stored = stored.with_checkpoint(probe.evidence.hashes.as_deref());
            let peer_url_mismatches =
                stored.peer_url_mismatches(&self.draft.cell.inventory().etcd.members);
            LastKnownState {
                config_hashes: self.draft.cell.probes.config_hashes.clone(),
                peer_url_mismatches,
                ..stored
            }
        } else {
            let Some(stored) = previous.as_deref() else { return };
            let observation = ProbeWithoutTrustedRead {
                evidence: &probe.evidence,
                judgement: &probe.judgement,
                quiesced: &self.draft.cell.quiesced_members(),
                attested: &self.draft.cell.state.attested,
            };
            let promoted = self.draft.cell.state.control_plane_run().map_or_default(Run::promoted);
            let inventory = &self.draft.cell.inventory().etcd.members;
            stored
                .clone()
                .update_without_trusted_read(observation)
                .with_added_voters(&probe.evidence, &probe.judgement, inventory)
                .with_promoted_learners(&probe.evidence, &promoted)
        };
        stored.observation_gaps.is_ahead_of_wall_clock = self.draft.cell.skew < 0;
        let has_changed = previous.is_none_or(|before| stored.differs_beyond_progress(&before));
        let stored = Arc::new(stored);
        let probes = &mut self.draft.cell.probes;
        probes.last_known = Some(stored.clone());
        if has_changed
            || probes
                .stored_at
                .is_none_or(|written_at| stored.at.since(written_at) >= STATE_PERSIST_INTERVAL)
        {
            probes.stored_at = Some(stored.at);
            self.draft.last_known = Some(stored);
        }
    }

    /// Updates the cluster's new state, `stored`, by comparing it with `old`: whether a run of this server rebuilt the
    /// cluster (`is_rebuilt`), and which former members' data is no longer needed (`given_up`).
    fn with_rebuild_history(&self, old: &LastKnownState, stored: LastKnownState) -> LastKnownState {
        let (id, state) = (stored.epoch.cluster_id, &self.draft.cell.state);
        // Count only runs that started after the previous read. An earlier run assessed its loss against a different
        // state than `old`.
        let rebuild_runs = || {
            state
                .runs
                .values()
                .filter(|run| run.built_cluster_id == Some(id) && old.at < run.started_at)
        };
        let is_rebuilt = if old.epoch.cluster_id == id {
            stored.is_rebuilt
        } else {
            rebuild_runs().next().is_some()
        };
        let given_up = old.given_up_members_after(&stored.quorum_read, |name, member| {
            let attestation = state
                .attested
                .get(name)
                .filter(|attestation| attestation.is_valid_at(self.draft.now));
            rebuild_runs().any(|run| run.point_of_no_return.is_some())
                || attestation.is_some_and(|attestation| {
                    attestation.applies_to(Some(member), Some(old.epoch))
                })
        });
        LastKnownState { is_rebuilt, given_up, ..stored }
    }

    /// At startup, records that the cluster went unobserved if the wall clock is behind the journal's last timestamp.
    /// quorate's internal clock then continues from that timestamp, so it hides the downtime, during which clients may
    /// have written.
    pub(in crate::cell) fn mark_downtime(&mut self) {
        let Some(stored) = &self.draft.cell.probes.last_known else { return };
        let have_writes_ended = stored.write_cutoff.as_ref().is_some_and(|end| end.is_final);
        if (self.draft.cell.skew < 0 || stored.observation_gaps.is_ahead_of_wall_clock)
            && !have_writes_ended
        {
            self.mark_observation_gap();
        }
    }

    /// Applies a new clock skew. A forward jump of the wall clock counts as an interruption, because it may be the only
    /// sign that the virtual machine was paused.
    pub(in crate::cell) fn apply_clock_skew(&mut self, skew: i64) {
        if skew > std::mem::replace(&mut self.draft.cell.skew, skew) {
            self.mark_observation_gap();
            for id in self.draft.active_run_ids() {
                self.draft.executor(id).resume_after_interruption();
            }
        }
    }

    fn mark_observation_gap(&mut self) {
        let Some(stored) = &mut self.draft.cell.probes.last_known else { return };
        Arc::make_mut(stored).observation_gaps.last_gap_end = Some(self.draft.now);
        self.draft.last_known = Some(stored.clone());
    }

    /// Prepares for shutdown. Writes the stored state, which could otherwise be up to a minute old at the next start.
    pub(in crate::cell) fn prepare_shutdown(&mut self) {
        self.draft.cell.is_stopping = true;
        let probes = &mut self.draft.cell.probes;
        let stored = probes.last_known.clone().filter(|stored| Some(stored.at) != probes.stored_at);
        if let Some(stored) = stored {
            probes.stored_at = Some(stored.at);
            self.draft.last_known = Some(stored);
        }
    }

    /// Reports members that answer with a different cluster ID. They may belong to the cluster that a rebuild replaced,
    /// or to one that somebody restored.
    fn report_foreign_members(&mut self, evidence: &EtcdEvidence) {
        // A rebuild changes the cluster ID, so while a run is active its survivor would be reported by mistake.
        let rebuilding = self.draft.cell.state.control_plane_run().is_some_and(Run::is_active);
        let last_known = self.draft.cell.probes.last_known.clone().filter(|_| !rebuilding);
        let Some(last_known) = last_known else { return };
        let own_id = last_known.epoch.cluster_id;
        let cluster_ids = evidence.members.iter();
        let cluster_ids = cluster_ids
            .filter_map(|(name, readings)| Some((name, readings.client.value()?.cluster_id)));
        let foreign = cluster_ids.filter(|(_, found)| *found != own_id);
        let foreign = foreign.map(|(name, found)| (name.clone(), found)).collect();
        let before = std::mem::replace(&mut self.draft.cell.probes.foreign, foreign);
        // Report that a member belongs to the replaced cluster only while the new cluster has a leader, because that
        // report advises stopping the member. During an election, the report is postponed.
        let has_leader = evidence
            .quorum_read
            .as_ref()
            .is_some_and(|quorum_read| quorum_read.cluster_id == own_id);
        let ProbeState { foreign, reported_as_replaced: reported, .. } =
            &mut self.draft.cell.probes;
        reported.retain(|member| foreign.contains_key(member));
        for (member, found) in &*foreign {
            let is_in_replaced_cluster = has_leader && last_known.rebuilt_from() == Some(*found);
            if (is_in_replaced_cluster && reported.insert(member.clone()))
                || before.get(member) != Some(found)
            {
                let (member, found) = (member.clone(), *found);
                self.draft.telemetry.push(TelemetryEvent::ForeignMember {
                    member,
                    found,
                    ours: own_id,
                    is_old: is_in_replaced_cluster,
                });
            }
        }
    }

    /// Schedules the next probe for open incidents, counting from when the last one began and not from when it ended. A
    /// slow probe then cannot push two probes further apart than `grace.max_gap`.
    pub(in crate::cell) fn schedule_incident_probe(&mut self, began: Time) {
        if let Some(gap) = self.smallest_max_gap(/* for_node_probes */ false) {
            let due = began.after(gap / 2).max(self.draft.now);
            self.draft.cell.probes.probe_due = self.draft.cell.probes.probe_due.min(due);
        }
    }

    /// The smallest `grace.max_gap` among the open incidents that depend on node probes if `for_node_probes`, or else
    /// among those that depend on etcd probes.
    pub(super) fn smallest_max_gap(&self, for_node_probes: bool) -> Option<Duration> {
        let rules = &self.draft.cell.setup.rules.responses;
        let open = self.draft.cell.state.open_incidents();
        let open = open.filter_map(|incident| rules.get(&incident.subject.response));
        let open = open.filter(|response| {
            self.draft.cell.is_sampled_by_node_probes(response.about) == for_node_probes
        });
        open.filter(|response| !response.about.uses_custom_evidence())
            .map(|response| response.grace.max_gap)
            .min()
    }
}
