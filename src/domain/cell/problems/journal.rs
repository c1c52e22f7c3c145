//! The problems that the journal shows: open incidents and runs, what runs have left behind, and pauses.

use super::{Problem, ProblemKind, ProblemSubject};
use crate::{
    base::{text, time::Time},
    cell::Cell,
    etcd::backups::takes_backups,
    incident::{Incident, reason::Reason},
    journal::record::{FollowUpKind, FollowUpReport},
    rules::response::{Impact, RepairComponent, Response},
    run::{event::Outcome, state::Run},
};

/// A scheduled playbook is overdue once it has not succeeded for this many intervals.
const OVERDUE_INTERVALS: u32 = 2;

impl Cell {
    /// The problem behind an open incident that no probe's problem covers. `None` if its fault is refuted or over.
    pub(super) fn incident_problem(&self, incident: &Incident) -> Option<Problem> {
        let subject = &incident.subject;
        let response = self.response(subject.response.as_str())?;
        let streaks = self.streaks_of(incident.id);
        let may_have_fault = incident.confirmed_at.is_some()
            || incident.is_repairing()
            || incident.open_ask_or_escalation.is_some()
            || streaks.confirming.progress().samples > 0
            || (response.about.uses_custom_evidence() && streaks.first_sample.is_none());
        let is_unchecked = incident.decision_reason() == Some(Reason::Unknown);
        if !may_have_fault && !is_unchecked {
            return None;
        }
        let kind = if is_unchecked { ProblemKind::AlertUnchecked } else { ProblemKind::Incident };
        let is_no_longer_confirmed =
            streaks.first_sample.is_some() && streaks.confirming.progress().samples == 0;
        let summary = self.custom_alert_status(subject).unwrap_or_else(|| {
            let name = self.subject_name(response.about, subject);
            if is_unchecked {
                format!("quorate cannot check the alerts of {} for {name}.", response.name)
            } else if let Some((_, playbook)) =
                incident.open_runs().next().filter(|_| is_no_longer_confirmed)
            {
                format!("The repair of {name} with {playbook} has not finished yet.")
            } else if is_no_longer_confirmed {
                format!("{} still has an open incident for {name}.", response.name)
            } else {
                let described = format!(
                    "{} has an open incident for {name}. {}",
                    response.name, response.description
                );
                text::sentence(&described)
            }
        });
        let about = match subject.node() {
            Some(node) if response.about == RepairComponent::Node => {
                ProblemSubject::Node(node.into())
            }
            Some(_) => ProblemSubject::Labels(subject.labels.clone()),
            None => ProblemSubject::Cluster,
        };
        Some(Problem {
            incident: Some(incident.id),
            run: self.open_run_of(incident).map(|run| run.id),
            impact: if is_unchecked { kind.impact() } else { response.impact },
            ..Problem::new(kind, about, incident.opened_at, summary)
        })
    }

    /// The problem of a run that waits for an operator.
    pub(super) fn waiting_run_problem(&self, run: &Run) -> Option<Problem> {
        let name = format!("{} in {} ({})", run.plan.playbook, self.name(), run.id.short());
        let (kind, since, summary) = match &run.parked {
            Some(parked) => {
                let summary = format!("{name} is parked: {}", text::sentence(&parked.why));
                (ProblemKind::RunParked, parked.at, summary)
            }
            None if run.is_awaiting_approval() => {
                let since = run.approval_request_times().last().copied().unwrap_or(run.at);
                (ProblemKind::ApprovalNeeded, since, format!("{name} is waiting for approval."))
            }
            None => return None,
        };
        Some(Problem {
            incident: run.incident,
            run: Some(run.id),
            ..Problem::new(kind, ProblemSubject::Run(run.id), since, summary)
        })
    }

    /// What the checks after runs have found. A later rebuild has replaced the data that an earlier comparison read.
    pub fn current_findings(&self) -> impl Iterator<Item = &FollowUpReport> {
        self.state.findings.values().filter(|finding| {
            finding.kind != FollowUpKind::DataComparison
                || !self.state.rebuild_losses().any(|loss| loss.run > finding.run)
        })
    }

    /// Adds the problems whose start the journal's state does not keep.
    pub(super) fn add_undated_journal_problems(&self, now: Time, all: &mut Vec<Problem>) {
        if let Some(pause) = self.state.pause(now) {
            let summary = format!(
                "Repairs are paused by {}. Reason: {}",
                pause.attribution.by,
                text::sentence(&pause.attribution.reason)
            );
            all.push(Problem::new(ProblemKind::Paused, ProblemSubject::Cluster, now, summary));
        }

        let findings = self.current_findings();
        for finding in findings.filter(|finding| finding.kind != FollowUpKind::Leftovers) {
            let summary =
                format!("After {}: {}", finding.run.short(), text::sentence(&finding.text));
            let subject = ProblemSubject::Run(finding.run);
            all.push(Problem::new(ProblemKind::RecoveryCheck, subject, now, summary));
        }
        all.extend(self.overdue_problems(now));
    }

    /// The scheduled playbooks that have failed or are late. Only backups put the cluster at risk.
    fn overdue_problems(&self, now: Time) -> Vec<Problem> {
        let mut all = Vec::new();
        for (playbook, every) in &self.inventory().schedule {
            let Some(history) = self.state.routines.get(playbook) else { continue };
            let rules = self.setup.rules.playbooks.get(playbook);
            let overdue_at =
                history.succeeded_at.map(|at| at.after(every.saturating_mul(OVERDUE_INTERVALS)));
            let overdue_at = overdue_at.filter(|overdue_at| {
                *overdue_at < now && rules.is_some_and(|it| it.may_be_scheduled())
            });
            let (since, what) = match (&history.failed_step, overdue_at.zip(history.succeeded_at)) {
                (_, Some((overdue_at, at))) => {
                    (overdue_at, format!("has not succeeded since {}", text::time(at)))
                }
                (Some(_), None) => (history.ended_at, "failed in its last run".to_owned()),
                (None, None) => continue,
            };
            let upload =
                history.pending_upload.as_ref().map(|_| " Its newest backup is not in the bucket.");
            let summary = format!(
                "The scheduled {playbook} of {} {what}.{}",
                self.name(),
                upload.unwrap_or_default()
            );
            let subject = ProblemSubject::Playbook(playbook.clone());
            let mut problem = Problem::new(ProblemKind::Overdue, subject, since, summary);
            if takes_backups(&self.setup.rules, playbook) {
                problem.impact = Impact::AtRisk;
            }
            all.push(problem);
        }
        all
    }

    /// Reports the repeats of a quorum repair that its successes do not hold back.
    fn recurring_problem(&self, response: &Response, now: Time) -> Option<Problem> {
        if self.state.ledgers.is_empty() || !self.repairs_quorum(response) {
            return None;
        }
        let ledger =
            self.state.ledgers.get(&self.build_subject(response.name.as_str(), Vec::new()))?;
        let limit = response.guards.attempts;
        let mut repairs = ledger.recent.iter().filter(|one| {
            one.outcome == Outcome::Succeeded
                && response.retries(&one.playbook)
                && now.since(one.at) < limit.per
        });
        let (since, count) = (repairs.next()?.at, 1 + repairs.count());
        (count >= (limit.max as usize).max(2)).then(|| {
            let summary = format!(
                "{} keeps losing its quorum. quorate has restored it {count} times since {}.",
                self.name(),
                text::time(since)
            );
            Problem::new(ProblemKind::Recurring, ProblemSubject::Cluster, since, summary)
        })
    }

    pub(super) fn add_journal_problems(&self, now: Time, all: &mut Vec<Problem>) {
        let name = self.name();
        for loss in self.state.losses.values().filter(|loss| loss.needs_acknowledgement()) {
            let summary = format!("Possible data loss in {name}: {}.", loss.loss.describe());
            all.push(Problem::new(
                ProblemKind::DataLoss,
                ProblemSubject::Loss(loss.id),
                loss.at,
                summary,
            ));
        }
        let manual_work =
            self.state.follow_ups.iter().filter(|one| one.kind == FollowUpKind::Leftovers);
        for run in manual_work.filter_map(|follow_up| self.state.runs.get(&follow_up.run)) {
            let summary = format!(
                "{} in {name} ({}) has left work to finish by hand.",
                run.plan.playbook,
                run.id.short()
            );
            let since = run.at.min(now);
            all.push(Problem::new(
                ProblemKind::ManualWork,
                ProblemSubject::Run(run.id),
                since,
                summary,
            ));
        }
        all.extend(
            self.setup.rules.responses.values().filter_map(|one| self.recurring_problem(one, now)),
        );
        if let Some(breaker) = &self.state.disruptions.breaker {
            let summary = format!(
                "The circuit breaker of {name} is open, so every cordon, drain or deletion needs approval."
            );
            all.push(Problem::new(
                ProblemKind::BreakerOpen,
                ProblemSubject::Cluster,
                breaker.at,
                summary,
            ));
        }
    }
}
