//! Chooses the rung of an incident's ladder, and the attempt history that limits it.
//!
//! A pass goes down the ladder once, and counts as one attempt. A rung with `retry` is outside that order: it is chosen
//! whenever it applies and is due, and has its own attempt history.

use std::time::Duration;

use crate::{
    base::{
        id::{PlaybookName, RunId},
        text,
        time::Time,
    },
    cell::{Cell, admit::policy::ModeDecision, respond::fault::component_for},
    incident::{
        Incident,
        backoff::{Attempt, Ledger, Subject},
        reason::{Decision, DecisionAction, Reason},
    },
    inventory::Mode,
    rules::{
        action::ErrorKind,
        bindings::Bindings,
        response::{RepairComponent, Response, Rung},
    },
    run::{event::Outcome, state::Run},
};

/// A member that stops this soon after a failed start was stopped by that failure, and is no new fault.
const START_AFTERMATH: Duration = Duration::from_secs(20);

/// A rung, and its index in the ladder.
pub(in crate::cell) type IndexedRung<'r> = (usize, &'r Rung);

/// What became of a rung with `retry` in one incident.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// It has not been tried, or nothing speaks against it.
    Open,
    /// Its approval request expired.
    Unanswered,
    /// It has failed.
    Failed,
    /// An operator has denied it in this pass.
    Denied,
}

/// The choice among the rungs of one incident.
pub(in crate::cell) struct Ladder<'a, 'r> {
    pub(super) cell: &'a Cell,
    pub(super) incident: &'a Incident,
    pub(super) response: &'r Response,
    pub(super) bindings: &'a Bindings,
    /// The mode that the configuration gives a rung.
    pub(super) mode_of: &'a dyn Fn(&Rung) -> ModeDecision,
    /// Whether the guards would let a rung run now if no other run were open.
    pub(super) can_run: &'a dyn Fn(&Rung) -> bool,
}

impl<'r> Ladder<'_, 'r> {
    /// The rung that the incident's decision is about.
    pub(super) fn choose(&self) -> Option<IndexedRung<'r>> {
        let next = self.next_in_order(self.incident.next_rung);
        let end = next.map_or(self.response.ladder.len(), |(index, _)| index);
        let mut retry_rungs =
            self.response.ladder.iter().enumerate().take(end).filter(|(_, rung)| {
                let has_open_run =
                    self.incident.open_runs().any(|(_, name)| *name == rung.playbook);
                rung.is_retried && !has_open_run && self.applies(rung)
            });
        let is_due = |&(index, rung): &IndexedRung<'_>| {
            let progress = self.progress((index, rung));
            let has_turn = if self.incident.is_repairing() {
                progress == Progress::Open || self.is_unattended(rung)
            } else {
                !self.gives_way_to_next(rung, progress, next)
            };
            progress != Progress::Denied && has_turn && (self.can_run)(rung)
        };
        let due = retry_rungs.clone().find(is_due);
        due.or(next).or_else(|| retry_rungs.find(|(index, _)| *index >= self.incident.next_rung))
    }

    /// Whether the ladder would choose this rung again if its open request expired now.
    pub(super) fn still_offers(&self, (index, rung): IndexedRung<'_>) -> bool {
        let progress = if rung.is_retried && self.has_failed(rung) {
            Progress::Failed
        } else {
            Progress::Unanswered
        };
        self.applies(rung) && !self.gives_way_to_next(rung, progress, self.next_in_order(index + 1))
    }

    /// Whether a rung's condition holds. One whose playbook the policy turns off is passed over.
    fn applies(&self, rung: &Rung) -> bool {
        let cluster = self.cell.inventory();
        rung.applies(self.bindings)
            && !self.incident.has_already_run_once_rung(rung)
            && (cluster.policy.is_empty() || !(self.mode_of)(rung).is_turned_off_by_name(cluster))
    }

    /// The first rung from `start` that applies. One that is only waiting for its retry does not hold up later ones.
    fn next_in_order(&self, start: usize) -> Option<IndexedRung<'r>> {
        self.response.ladder.iter().enumerate().skip(start).find(|&(index, rung)| {
            !rung.is_diagnostic
                && self.applies(rung)
                && !(rung.is_retried && self.progress((index, rung)) == Progress::Failed)
        })
    }

    /// Whether `next` goes first. An unanswered offer yields to a repair that needs no answer. An operator is not asked
    /// again for a repair that has failed while another one is possible.
    fn gives_way_to_next(
        &self,
        rung: &Rung,
        progress: Progress,
        next: Option<IndexedRung<'_>>,
    ) -> bool {
        next.is_some_and(|(_, next)| {
            let is_next_preferred = match progress {
                Progress::Open => false,
                Progress::Unanswered => rung.is_optional && self.is_unattended(next),
                Progress::Failed | Progress::Denied => {
                    !self.is_unattended(rung) || self.is_awaiting_approval(rung)
                }
            };
            is_next_preferred && (self.can_run)(next)
        })
    }

    fn is_unattended(&self, rung: &Rung) -> bool {
        (self.mode_of)(rung).mode == Mode::Auto
            && self.last_run(rung).is_none_or(|run| run.approval_failure().is_none())
    }

    fn is_awaiting_approval(&self, rung: &Rung) -> bool {
        self.last_run(rung).is_some_and(Run::is_awaiting_approval)
    }

    fn last_run(&self, rung: &Rung) -> Option<&Run> {
        let (id, ..) = self.incident.runs.iter().rfind(|(_, name, _)| *name == rung.playbook)?;
        self.cell.state.runs.get(id)
    }

    /// Whether the last run of the rung that came to a result has failed, and no operator has asked for a retry since.
    fn has_failed(&self, rung: &Rung) -> bool {
        let last = self.cell.results_since_retry(self.incident, &rung.playbook).next_back();
        last.is_some_and(|(id, outcome)| {
            let is_untried = |run| self.cell.leaves_rung_untried(self.incident, self.response, run);
            outcome != Outcome::Succeeded && !self.cell.state.runs.get(&id).is_some_and(is_untried)
        })
    }

    fn progress(&self, (index, rung): IndexedRung<'_>) -> Progress {
        let unapproved_run = self.last_run(rung).filter(|run| run.approval_failure().is_some());
        let is_unanswered = unapproved_run.is_some_and(|run| is_unanswered(self.response, run));
        if unapproved_run.is_some() && !is_unanswered && index < self.incident.next_rung {
            Progress::Denied
        } else if self.has_failed(rung) {
            Progress::Failed
        } else if is_unanswered {
            Progress::Unanswered
        } else {
            Progress::Open
        }
    }
}

/// Whether a run's request expired, and its response does not count that as a refusal.
pub(in crate::cell) fn is_unanswered(response: &Response, run: &Run) -> bool {
    response.approval.is_renewed && run.denied.is_none() && run.approval_failure().is_some()
}

impl Cell {
    /// An incident's runs of a playbook that came to a result, and began after an operator's last retry.
    pub(in crate::cell) fn results_since_retry(
        &self,
        incident: &Incident,
        playbook: &PlaybookName,
    ) -> impl DoubleEndedIterator<Item = (RunId, Outcome)> {
        incident.runs.iter().filter_map(move |(id, name, outcome)| {
            let outcome = outcome.filter(|it| name == playbook && *it != Outcome::Cancelled)?;
            let is_earlier = |run: &Run| Some(run.started_at) < incident.retried_at;
            (!self.state.runs.get(id).is_some_and(is_earlier)).then_some((*id, outcome))
        })
    }

    /// Whether a node's repair failed without its rung having really been tried, so that the ladder does not move on to
    /// a harsher one. That is so if something else was working on the node. For a rung with `retry`, it is also so if a
    /// transient cause stopped the run before its point of no return, until that has happened `guards.attempts` times.
    pub(in crate::cell) fn leaves_rung_untried(
        &self,
        incident: &Incident,
        response: &Response,
        run: &Run,
    ) -> bool {
        let Some(failure) = run.first_failure().filter(|_| response.about == RepairComponent::Node)
        else {
            return false;
        };
        // Before its request the run had passed its checks, so a later refusal comes from a change in between.
        let is_transient = failure.may_be_transient()
            || (failure.kind == ErrorKind::RefusedByGuard && run.approval.is_some());
        let has_stopped_early = run.approval_failure().is_none()
            && run.point_of_no_return.is_none()
            && run.plan.steps.iter().any(|step| step.irreversible);
        let results = self.results_since_retry(incident, &run.plan.playbook);
        let failures =
            1 + results.filter(|(id, it)| *id != run.id && *it != Outcome::Succeeded).count();
        let may_repeat = response.retries(&run.plan.playbook)
            && failures < response.guards.attempts.max as usize;
        failure.kind == ErrorKind::Conflict || (is_transient && has_stopped_early && may_repeat)
    }

    /// The run whose `escalate` step has handed an incident to an operator, until the operator retries it.
    pub fn escalating_run(&self, incident: &Incident) -> Option<&Run> {
        let (id, ..) = incident.runs.last().filter(|(.., outcome)| outcome.is_some())?;
        self.state.runs.get(id).filter(|run| run.escalation().is_some() && !incident.is_retry_due)
    }

    /// The attempt history that decides the cooldown, the backoff and the attempt limit of one playbook.
    ///
    /// For a rung with `retry`, only the failures of the present outage cause a backoff, and none counts towards the
    /// limit. If it repairs the quorum, nor does a success hold it back once the fault has been confirmed again.
    pub fn attempts_for(
        &self,
        (response, subject): (&Response, &Subject),
        playbook: Option<&PlaybookName>,
        now: Time,
    ) -> Ledger {
        let Some(all) = self.state.ledgers.get(subject) else { return Ledger::default() };
        let incident = self.state.open_incident_for(subject);
        // A snooze replaces the wait after a denial.
        let snooze_end = incident.and_then(|one| one.snooze.as_ref()).map(|snooze| snooze.until);
        let counts = |attempt: &Attempt| !attempt.denied || Some(attempt.at) > snooze_end;
        let Some(playbook) = playbook.filter(|name| response.retries(name)) else {
            return all.filtered(|attempt| counts(attempt) && !response.retries(&attempt.playbook));
        };
        let confirmed_at = incident.and_then(|one| one.confirmed_at);
        let successes_from = self.repairs_quorum(response).then(|| confirmed_at.unwrap_or(now));
        let mut of_playbook = all.filtered(|attempt| {
            let from = if attempt.is_failure() { all.unhealthy_since } else { successes_from };
            attempt.playbook == *playbook && Some(attempt.at) >= from && counts(attempt)
        });
        let aftermath_end = of_playbook.last_failure().map(|at| at.after(START_AFTERMATH));
        if component_for(response.about).latest_failure(self) > aftermath_end {
            of_playbook.failures = of_playbook.failures.min(1);
        }
        if of_playbook.backoff_until(&response.guards.backoff).is_none_or(|until| until <= now) {
            of_playbook.recent.retain(|attempt| !attempt.is_failure());
        }
        of_playbook
    }
}

/// Turns the backoff of a rung that has failed as often as `guards.attempts` allows into an escalation.
pub(super) fn escalate_repeated_failures(
    decision: Decision,
    (response, rung): (&Response, &Rung),
    attempts: &Ledger,
) -> Decision {
    let is_repeated = rung.is_retried && attempts.failures >= response.guards.attempts.max;
    if !is_repeated || decision.reason != Some(Reason::Backoff) {
        return decision;
    }
    let text = format!(
        "{} has failed at least {}, so an operator must investigate. quorate keeps retrying it with backoff.",
        rung.playbook,
        text::count(response.guards.attempts.max, "time")
    );
    Decision { action: DecisionAction::Escalate, reason: Some(Reason::Attempts), text }
}
