//! The invariants for the end of a simulation, and for the members' data between runs.

use std::{collections::BTreeMap, time::Duration};

use super::life::{FaultSimulation, SimClusterSlot};
use quorate_domain::{
    cell::Cell,
    incident::{Incident, reason::Reason},
    run::state::Unwind,
};

/// An incident must be closed once its cluster has been healthy for this long.
const INCIDENT_CLOSE_DEADLINE: Duration = Duration::from_mins(30);
/// A run must end within this time if the operator does what quorate asks.
const RUN_END_DEADLINE: Duration = Duration::from_hours(2);

impl SimClusterSlot {
    /// Checks that the newest data still exists on some member.
    pub(super) fn check_newest_data_exists(&mut self) -> Result<(), String> {
        // Skip the check while a run is open, because it may be moving data. Also skip it while quorate is down,
        // because a run may have started before the crash.
        let is_idle = |cell: &Cell| cell.state.most_important_open_run().is_none();
        if !self.cell.as_ref().is_some_and(is_idle) {
            return Ok(());
        }
        let data = self.world.machines.values().filter_map(|machine| machine.data.as_ref());
        self.laws.check_revision_retained(data.map(|data| data.revision).max())
    }
}

/// The valid reasons for an incident to stay open. Each waits for an operator or for time to pass.
const VALID_WAIT_REASONS: [Reason; 8] = [
    Reason::NoSurvivor,
    Reason::Attempts,
    Reason::LossBudget,
    Reason::LossOpen,
    Reason::DailyLimit,
    Reason::Backoff,
    Reason::Cooldown,
    Reason::Approval,
];

impl FaultSimulation {
    /// Checks the final state: every incident and run has ended, or waits for a valid reason.
    pub(super) fn check_final_state(&self) -> Result<(), String> {
        if !self.is_up {
            return Err("quorate does not run".into());
        }
        self.slots.iter().enumerate().try_for_each(|(at, slot)| {
            self.check_cluster_final_state(at, slot)
                .map_err(|broken| format!("{}: {broken}", slot.world.cluster))
        })
    }

    /// Counts the open incidents by the reason that they wait.
    pub(super) fn count_wait_reasons(&self) -> BTreeMap<String, u64> {
        let mut waits = BTreeMap::new();
        for cell in self.slots.iter().filter_map(|slot| slot.cell.as_ref()) {
            for incident in cell.state.open_incidents() {
                let reason = incident.decision.as_ref().and_then(|one| one.reason.clone());
                *waits.entry(reason.unwrap_or_else(|| "none".into())).or_default() += 1;
            }
        }
        waits
    }

    fn check_cluster_final_state(&self, at: usize, slot: &SimClusterSlot) -> Result<(), String> {
        let Some(cell) = &slot.cell else { return Err("it has no cell".into()) };
        let well =
            slot.led_since.is_some_and(|since| self.now.since(since) > INCIDENT_CLOSE_DEADLINE);
        let now = self.quorate_clock_time();
        if let Some(run) =
            cell.state.open_runs().find(|run| now.since(run.started_at) > RUN_END_DEADLINE)
        {
            let parked = run.parked.as_ref().map(|parked| parked.why.clone());
            return Err(format!("{} is still {}: {parked:?}", run.id, run.state()));
        }
        for incident in cell.state.open_incidents() {
            if well {
                return Err(format!(
                    "{} is open on a cluster that is well",
                    describe_incident(incident)
                ));
            }
            let reason = incident.decision.as_ref().and_then(|standing| standing.reason.as_deref());
            let waits = reason
                .and_then(Reason::parse)
                .is_some_and(|reason| VALID_WAIT_REASONS.contains(&reason));
            if !waits && cell.state.most_important_open_run().is_none() {
                return Err(format!("{} waits for nobody", describe_incident(incident)));
            }
        }
        let fires = self.intake.is_cluster_alert_firing(at) && slot.led_since.is_none();
        if fires && cell.state.open_incidents().next().is_none() {
            return Err("an alert fires, there is no leader, and nothing is open".into());
        }
        let was_given_up = cell
            .state
            .runs
            .values()
            .any(|run| run.unwind.as_ref().is_some_and(Unwind::is_abandoned));
        let left = slot.world.machines.values().any(|one| one.masked || one.args.is_some());
        if well && left && !was_given_up && cell.state.most_important_open_run().is_none() {
            return Err("a member is left masked, or with a run's arguments".into());
        }
        Ok(())
    }
}

fn describe_incident(incident: &Incident) -> String {
    let standing = incident.decision.as_ref();
    let standing = standing
        .map_or_else(String::new, |one| format!("{} ({:?}): {}", one.action, one.reason, one.text));
    format!("{} of {}, {standing}", incident.id, incident.subject.response)
}
