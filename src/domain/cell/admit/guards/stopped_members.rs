//! Requests approval before starting members that someone may have stopped on purpose.
//!
//! An operator who restores a cluster by hand stops its members first. A member that is started meanwhile keeps running
//! on the old files, and its writes vanish at its next restart.

use std::time::Duration;

use crate::{
    base::{
        id::{IncidentId, MemberName},
        text,
        time::Time,
    },
    cell::{Cell, admit::policy::Trigger},
    etcd::probe::{evidence::DataState, exit::MemberExit},
    incident::Incident,
    rules::{
        action::Role,
        playbook::model::{DestructionLevel, collect_action_calls},
    },
    run::{event::Outcome, plan::Plan},
    safety::ActionHistory,
};

/// For how long after a start a clean stop needs approval even if the policy names the playbook.
const REPEATED_STOP_PERIOD: Duration = Duration::from_hours(1);

/// A process that opened its WAL this long after the last known quorum has never served. The margin covers the interval
/// between probes and the host's clock.
const NEVER_SERVED_MARGIN: Duration = Duration::from_secs(30);

/// Why a member is down.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StopCause {
    /// It crashed, or its host rebooted.
    Accident,
    CleanStop,
    Unknown,
}

impl Cell {
    /// Why an incident's plan needs approval to start members: not all of those that are down have crashed.
    pub(in crate::cell) fn reason_to_ask_after_stop(
        &self,
        incident: Option<IncidentId>,
        plan: &Plan,
        now: Time,
    ) -> Option<String> {
        let incident = self.state.incidents.get(&incident?)?;
        if !self.starts_down_members(plan) {
            return None;
        }
        let causes = self.stop_causes(incident);
        let names = |wanted: StopCause| {
            let matching: Vec<_> = causes.iter().filter(|(_, cause)| *cause == wanted).collect();
            (!matching.is_empty()).then(|| text::list(matching.iter().map(|(name, _)| name)))
        };
        let stopped = names(StopCause::CleanStop);
        let decision = self.decide_mode(plan.playbook.as_str(), Trigger::Schedule(None), []);
        let finding = if decision.is_allowed_by_policy() {
            let (names, at) = (stopped?, text::time(self.recent_success(plan, now)?));
            format!("quorate started members at {at}, and someone has stopped {names} since.")
        } else {
            let stopped = stopped.map(|names| format!("Someone has stopped {names} cleanly."));
            let unknown = names(StopCause::Unknown)
                .map(|names| format!("Nothing shows that {names} crashed."));
            stopped.into_iter().chain(unknown).reduce(|all, one| format!("{all} {one}"))?
        };
        Some(format!(
            "{finding} Check that nobody is working on the cluster: a start during a manual restore loses data."
        ))
    }

    /// Whether a plan starts members that it has not taken down itself.
    fn starts_down_members(&self, plan: &Plan) -> bool {
        let calls = collect_action_calls(&plan.steps);
        let mut specs = calls.iter().filter_map(|it| self.setup.catalogue.get(it.action.as_str()));
        plan.destroys == DestructionLevel::Nothing
            && specs.clone().any(|spec| spec.role == Some(Role::Start))
            && !specs.any(|spec| spec.role == Some(Role::Stop))
    }

    /// The voters that are down with their data, except those that an open run of the incident is starting already.
    /// While the others have a quorum, a masked member does not hold back the start of another.
    fn stop_causes(&self, incident: &Incident) -> Vec<(&MemberName, StopCause)> {
        let Some(probe) = self.last_observation() else { return Vec::new() };
        let last_quorum = self.probes.last_known.as_ref().map(|known| known.at);
        let exited = probe.judgement.members.iter().filter(|(_, member)| {
            let has_data = member.data == Some(DataState::Present) && member.permanence.is_none();
            member.voter && member.alive == Some(false) && has_data
        });
        let causes = exited.filter_map(|(name, _)| {
            let readings = probe.evidence.members.get(name)?;
            let own_start = self.last_start(incident, name);
            if own_start == Some(OwnStart::UnderWay)
                || (readings.masked && probe.judgement.has_quorum())
            {
                return None;
            }
            let has_served = |opened_at: Time| {
                last_quorum.is_some_and(|at| opened_at <= at.after(NEVER_SERVED_MARGIN))
            };
            let cause = match readings.data.value().and_then(|data| data.exit) {
                Some(MemberExit::Crashed | MemberExit::Rebooted) => StopCause::Accident,
                Some(MemberExit::Unclosed { opened_at })
                    if has_served(opened_at) || own_start == Some(OwnStart::Failed) =>
                {
                    StopCause::Accident
                }
                Some(MemberExit::Stopped) => StopCause::CleanStop,
                Some(MemberExit::Unclosed { .. }) | None => StopCause::Unknown,
            };
            Some((name, cause))
        });
        causes.collect()
    }

    fn last_start(&self, incident: &Incident, member: &MemberName) -> Option<OwnStart> {
        incident.runs.iter().rev().find_map(|(id, _, outcome)| {
            let history = ActionHistory::of(self.state.runs.get(id)?, &self.setup.catalogue);
            let error = history.start_error(member.as_str())?;
            Some(match outcome {
                None => OwnStart::UnderWay,
                Some(_) if error.is_empty() => OwnStart::Succeeded,
                Some(_) => OwnStart::Failed,
            })
        })
    }

    /// When the plan's playbook last succeeded, if that was recently.
    fn recent_success(&self, plan: &Plan, now: Time) -> Option<Time> {
        let attempts = self.state.ledgers.values().flat_map(|ledger| &ledger.recent);
        attempts
            .filter(|one| one.playbook == plan.playbook && one.outcome == Outcome::Succeeded)
            .map(|one| one.at)
            .max()
            .filter(|at| now.since(*at) < REPEATED_STOP_PERIOD)
    }
}

/// What became of an incident's last start of a member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OwnStart {
    /// Its run is still open.
    UnderWay,
    Succeeded,
    Failed,
}
