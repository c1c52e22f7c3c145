//! Snoozes an incident after a denial, and retries one on request.

use std::time::Duration;

use super::{CommandHandler, types::OperatorCommandError};
use crate::{
    base::{
        attribution::Attribution,
        id::{IncidentId, RunId},
        text,
    },
    cell::{Cell, commands::types::CommandReply, problems::Command},
    incident::{Incident, IncidentEvent, IncidentRecord},
    journal::record::Record,
    run::event::Outcome,
};

/// The longest snooze. A longer hold belongs in the configuration, where others can see it.
const SNOOZE_MAX: Duration = Duration::from_hours(30 * 24);
/// The most incidents that one retry covers.
const RETRIED_TOGETHER_MAX: usize = 50;

impl CommandHandler<'_> {
    /// Denies a run's request, unless it is already refused, and snoozes the run's incident for `duration`.
    pub(super) fn snooze(
        &mut self,
        id: RunId,
        attribution: Attribution,
        duration: Duration,
    ) -> Result<String, OperatorCommandError> {
        if duration > SNOOZE_MAX {
            return Err(OperatorCommandError::Invalid("A snooze can last for at most 30d.".into()));
        }
        let run = self.find_run(id)?;
        let Some(incident) = run.incident else {
            let message =
                format!("{} has no incident to snooze. Deny it without a snooze.", id.short());
            return Err(OperatorCommandError::Invalid(message));
        };
        let is_refused = run.approval_failure().is_some();
        let (now, until) = (self.draft.now, self.draft.now.after(duration));
        let earlier = self.find_idle_incident(incident, Some(id))?.snooze_at(now);
        // Only its author can extend a snooze, and nobody shortens one by accident.
        if let Some(earlier) = earlier.filter(|it| it.by != attribution.by || it.until > until) {
            let message =
                format!("{} To end that snooze, retry {}.", earlier.describe(), incident.short());
            return Err(OperatorCommandError::Conflict { message, run: Some(id) });
        }
        if !is_refused {
            self.deny(id, attribution.clone())?;
        }
        let event = IncidentEvent::IncidentSnoozed {
            by: attribution.by,
            reason: attribution.reason,
            until,
        };
        self.draft.apply_record(Record::Incident(IncidentRecord { incident, event }));
        self.draft.incident_handler().end_ladder_pass(incident);
        Ok(format!(
            "{} is denied, and {} is snoozed until {}. To end the snooze, run `{}`.",
            id.short(),
            incident.short(),
            text::time(until),
            Command::Retry(incident).line()
        ))
    }

    /// Starts an incident's ladder again, despite a snooze, a cooldown, a backoff or the attempt limit. If too many
    /// nodes are unhealthy, all the incidents that this limit blocks request approval, so that they can be decided
    /// together.
    pub(super) fn retry(
        &mut self,
        incident: IncidentId,
        attribution: &Attribution,
    ) -> Result<CommandReply, OperatorCommandError> {
        let cell = &self.draft.cell;
        let fallback = self.draft.incident(incident).and_then(|it| cell.request_after_failure(it));
        let is_over_unhealthy_limit =
            cell.is_held_by_unhealthy_limit(self.find_idle_incident(incident, fallback)?);
        let others = cell.state.open_incidents().filter(|other| {
            is_over_unhealthy_limit
                && other.id != incident
                && !other.is_repairing()
                && cell.is_held_by_unhealthy_limit(other)
        });
        let others: Vec<_> = others.map(|other| other.id).take(RETRIED_TOGETHER_MAX - 1).collect();
        if let Some(request) = fallback {
            let why = format!(
                "The request is withdrawn, because {} retried an earlier repair.",
                attribution.by
            );
            self.draft.executor(request).cancel(request, &why);
        }
        for &incident in [incident].iter().chain(&others) {
            let event = IncidentEvent::IncidentRetried {
                by: attribution.by.clone(),
                reason: attribution.reason.clone(),
            };
            self.draft.apply_record(Record::Incident(IncidentRecord { incident, event }));
            self.draft.incident_handler().end_ladder_pass(incident);
        }
        let id = incident.short();
        Ok(if is_over_unhealthy_limit {
            let text = format!(
                "quorate now requests approval to repair {}.",
                text::count(others.len() + 1, "node")
            );
            CommandReply::from(text)
                .then("Decide with", Command::ReviewCluster(self.draft.cell.name().clone()))
        } else {
            let text = format!(
                "{id} is retried. Its repair starts unless another guard blocks it, and may request approval."
            );
            CommandReply::from(text).then("Follow it with", Command::ReviewIncident(incident))
        })
    }

    /// An open incident that has no open run. With `except`, only other runs that wait for an operator count.
    fn find_idle_incident(
        &self,
        id: IncidentId,
        except: Option<RunId>,
    ) -> Result<&Incident, OperatorCommandError> {
        let incident = self.draft.incident(id);
        let incident =
            incident.ok_or_else(|| OperatorCommandError::NotFound(format!("incident {id}")))?;
        // A snooze does not stop a run that is working, but another request must be answered first.
        let is_blocking = |run: &RunId| {
            let run = self.draft.cell.state.runs.get(run).filter(|run| Some(run.id) != except);
            run.is_some_and(|run| except.is_none() || run.waits_for_operator())
        };
        let run = incident.open_runs().map(|(run, _)| run).find(is_blocking);
        let message = match run {
            _ if incident.closed.is_some() => format!("{} is closed.", id.short()),
            Some(run) => format!(
                "{} has the open run {run}. Review it with `quorate why {run}`.",
                id.short(),
                run = run.short()
            ),
            None => return Ok(incident),
        };
        Err(OperatorCommandError::Conflict { message, run })
    }
}

impl Cell {
    /// An incident's open request, if it is there only because an earlier rung with `retry` has failed.
    fn request_after_failure(&self, incident: &Incident) -> Option<RunId> {
        let request = self.run_awaiting_approval_without_locks(incident)?;
        let ladder = &self.response(incident.subject.response.as_str())?.ladder;
        let mut earlier = ladder.iter().take_while(|rung| rung.playbook != request.plan.playbook);
        let has_failure = earlier.any(|rung| {
            let last = self.results_since_retry(incident, &rung.playbook).next_back();
            rung.is_retried && last.is_some_and(|(_, outcome)| outcome != Outcome::Succeeded)
        });
        has_failure.then_some(request.id)
    }
}
