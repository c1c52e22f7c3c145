//! Schedules preflight checks: at startup, hourly and on request. During an incident they run only on request.

use std::{sync::Arc, time::Duration};

use super::Observer;
use crate::{
    base::{id::MemberName, time::Time},
    cell::{
        Cell, PreflightState,
        admit::coverage::{CoverageGap, MonitoringSurvey},
        commands::types::{CommandReply, OperatorCommandError, Ticket},
        effect::Effect,
    },
    etcd::{
        health::{
            preflight::{Capability, Finding},
            warnings::WarningKind,
        },
        probe::observation::Observation,
    },
    inventory::Mode,
};

/// The interval between rounds of preflight checks.
const PREFLIGHT_INTERVAL: Duration = Duration::from_hours(1);

/// The wait after a failed check, doubled each time up to [`PREFLIGHT_INTERVAL`]. It starts short so that the check's
/// notification resolves soon after a fix.
const INITIAL_RECHECK_DELAY: Duration = Duration::from_secs(30);

impl PreflightState {
    /// When the next round is due.
    fn next_due_time(&self) -> Time {
        let wait = match self.failures {
            0 => PREFLIGHT_INTERVAL,
            failures => {
                (INITIAL_RECHECK_DELAY * (1 << (failures - 1).min(7))).min(PREFLIGHT_INTERVAL)
            }
        };
        let last = self.last.as_ref().filter(|_| !self.ran_during_incident);
        last.map_or(Time::default(), |(at, _)| at.after(wait))
    }

    /// Discards the results after an inventory change.
    pub(in crate::cell) fn discard_results(&mut self) {
        (self.last, self.gaps) = (None, None);
    }

    /// Stores a round's findings. If probes start the repairs, a broken alert route is a gap instead of a failure.
    fn store_findings(&mut self, found: &[Finding], needs_alerts: bool, now: Time) {
        let alerts_label = Capability::Alerts.label();
        let (broken, checks): (Vec<_>, Vec<_>) = found
            .iter()
            .cloned()
            .partition(|one| !needs_alerts && !one.ok && one.capability == Capability::Alerts);
        let route = broken.into_iter().map(|one| CoverageGap {
            kind: alerts_label,
            text: format!("Only probes can start repairs: {}", one.text),
        });
        let others =
            self.gaps.as_deref().unwrap_or_default().iter().filter(|gap| gap.kind != alerts_label);
        let gaps: Vec<_> = others.cloned().chain(route).collect();
        self.gaps = (!gaps.is_empty()).then(|| gaps.into());
        self.last = Some((now, Arc::new(checks.as_slice().into())));
    }

    /// Removes and returns the waiting callers.
    pub(in crate::cell) fn take_waiters(&mut self) -> Vec<(Ticket, Time)> {
        std::mem::take(&mut self.waiting)
    }
}

impl Cell {
    /// The time and findings of the last preflight checks, plus the obstacles that probes and reloads have found.
    pub fn preflight_findings(&self) -> Option<(Time, Vec<Finding>)> {
        let (at, found) = self.probes.preflight.last.as_ref()?;
        Some((*at, found.iter().chain(self.configuration_findings()).collect()))
    }

    /// Whether the preflight checks have not run since the start or the last change of the inventory.
    pub fn preflight_findings_are_pending(&self) -> bool {
        self.probes.preflight.last.is_none()
    }

    /// The gaps in monitoring that the last preflight checks found.
    pub fn monitoring_gaps(&self) -> &[CoverageGap] {
        self.probes.preflight.gaps.as_deref().unwrap_or_default()
    }

    /// The preflight findings without their texts.
    pub fn preflight_outcomes(&self) -> Option<Vec<(Capability, bool)>> {
        let (_, found) = self.probes.preflight.last.as_ref()?;
        Some(
            found
                .outcomes()
                .chain(self.configuration_findings().map(|one| (one.capability, one.ok)))
                .collect(),
        )
    }

    /// The failed preflight checks whose `Capability` satisfies `is_selected`. Cheap if there are none.
    pub fn failed_findings(&self, is_selected: impl Fn(Capability) -> bool) -> Vec<Finding> {
        let Some((_, found)) = &self.probes.preflight.last else { return Vec::new() };
        let found = found.any_failed(&is_selected).then(|| found.iter()).into_iter().flatten();
        let mut failed: Vec<_> = found
            .chain(self.configuration_findings())
            .filter(|one| !one.ok && is_selected(one.capability))
            .collect();
        failed.sort_by_key(|one| one.capability);
        failed
    }

    fn configuration_findings(&self) -> impl Iterator<Item = Finding> {
        let failed_finding =
            |capability, text: &str| Finding::new(capability, self.name(), Err(text.to_owned()));
        let warnings = self.probes.warnings.iter();
        let findings = warnings.filter(|one| {
            matches!(one.kind, WarningKind::Members | WarningKind::MisconfiguredSource)
        });
        let findings = findings.map(move |one| failed_finding(Capability::Inventory, &one.text));
        let disks = self.probes.warnings.iter().filter(|one| one.kind == WarningKind::DiskSpace);
        let findings =
            findings.chain(disks.map(move |one| failed_finding(Capability::Data, &one.text)));
        let no_responses = "No response is loaded, so no alert can start a repair. Check `rules` in the configuration.";
        let no_responses = self
            .setup
            .rules
            .responses
            .is_empty()
            .then(|| failed_finding(Capability::Rules, no_responses));
        findings.chain(self.unknown_query_findings()).chain(no_responses)
    }

    /// The voters from which earlier runs' leftovers may be removed: those that follow the leader while no run or
    /// operator is working on the cluster. They are already running, so removing a leftover cannot start a member.
    fn voters_ready_for_leftover_cleanup(&self, now: Time) -> Vec<MemberName> {
        let is_cluster_idle = |probe: &&Observation| {
            self.inventory().mode != Mode::Observe
                && !self.is_paused_or_in_maintenance(now)
                && self.state.control_plane_run().is_none()
                && self.foreign_claim(probe).is_none()
                && probe.judgement.voters_current
                && probe.judgement.has_quorum()
        };
        let members =
            self.last_observation().filter(is_cluster_idle).map(|probe| &probe.judgement.members);
        let members = members.into_iter().flatten();
        let followers = members.filter(|(_, member)| member.voter && member.follows == Some(true));
        followers.map(|(name, _)| name.clone()).collect()
    }
}

impl Observer<'_> {
    /// Starts the preflight checks if they are due or requested.
    pub(super) fn start_preflight(&mut self) {
        let may_run_unrequested = self.draft.cell.probes.observation.is_some()
            && self.draft.cell.state.open_incidents().next().is_none();
        let (now, voters_to_clean) =
            (self.draft.now, self.draft.cell.voters_ready_for_leftover_cleanup(self.draft.now));
        let members = self
            .draft
            .cell
            .last_observation()
            .into_iter()
            .flat_map(|probe| &probe.judgement.members);
        let following = members.filter(|(_, member)| member.follows == Some(true)).count();
        // An incident can stay open long after the cluster has recovered. Checks that failed during the outage are
        // repeated without waiting for it to close.
        let has_recovered = self.draft.cell.state.control_plane_run().is_none()
            && following >= self.draft.cell.inventory().etcd.members.len();
        let preflight = &mut self.draft.cell.probes.preflight;
        let may_run_unrequested = may_run_unrequested || (has_recovered && preflight.failures > 0);
        // Also check again when members return, because an outage without an alert opens no incident.
        let is_due = preflight.next_due_time() <= now || following > preflight.following;
        let is_wanted = !preflight.waiting.is_empty() || (may_run_unrequested && is_due);
        if is_wanted && preflight.requested_at.is_none() {
            preflight.requested_at = Some(now);
            (preflight.ran_during_incident, preflight.following) =
                (!may_run_unrequested, following);
            self.draft.effects.push(Effect::Preflight(voters_to_clean));
        }
    }

    /// Schedules a step for the next round of checks.
    pub(super) fn schedule_preflight_wakeup(&mut self) {
        let preflight = &self.draft.cell.probes.preflight;
        if preflight.requested_at.is_none() && preflight.last.is_some() {
            let due = preflight.next_due_time();
            if due > self.draft.now {
                self.draft.wake_at(due);
            }
        }
    }

    /// Requests the checks now, and replies to `ticket` when they have finished.
    pub(in crate::cell) fn request_preflight(&mut self, ticket: Ticket) {
        self.draft.cell.probes.preflight.waiting.push((ticket, self.draft.now));
        self.draft.cell.probes.power.recheck_mappings();
        self.fail_waiters_if_retired();
    }

    /// Stores the gaps that a survey shows.
    pub(in crate::cell) fn apply_monitoring_survey(&mut self, survey: &MonitoringSurvey) {
        let setup = &self.draft.cell.setup;
        let gaps = survey.gaps(&setup.cluster, &setup.rules, &setup.catalogue);
        self.draft.cell.probes.preflight.gaps = (!gaps.is_empty()).then(|| gaps.into());
    }

    /// Stores the results of the checks, and replies to the waiting callers.
    pub(in crate::cell) fn apply_preflight_results(&mut self, found: &[Finding]) {
        let now = self.draft.now;
        let preflight = &mut self.draft.cell.probes.preflight;
        let began = preflight.requested_at.take().unwrap_or(now);
        let inventory_changed_at = self.draft.cell.probes.inventory_changed_at;
        let needs_alerts = !self.draft.cell.inventory().has_probe_trigger();
        let preflight = &mut self.draft.cell.probes.preflight;
        if began < inventory_changed_at {
            return; // The checks used an old inventory entry, and the next round is already due.
        }
        preflight.store_findings(found, needs_alerts, now);
        // A cluster that has never alerted fails the `alerts` check, and that is no reason to repeat all others.
        let has_failed = found.iter().any(|one| !one.ok && one.capability != Capability::Alerts);
        preflight.failures = if has_failed { preflight.failures.saturating_add(1) } else { 0 };
        // A caller who asked after this round began may have fixed something since, and waits for the next.
        let (waiting, later): (Vec<_>, Vec<_>) =
            preflight.take_waiters().into_iter().partition(|(_, since)| *since <= began);
        preflight.waiting = later;
        let name = self.draft.cell.name();
        for (ticket, _) in waiting {
            let answer = if found.is_empty() {
                let message = format!("The preflight checks of {name} timed out.");
                Err(OperatorCommandError::Conflict { message, run: None })
            } else {
                Ok(CommandReply::from(format!("The preflight checks of {name} are complete.")))
            };
            self.draft.effects.push(Effect::Answer(ticket, answer));
        }
    }
}
