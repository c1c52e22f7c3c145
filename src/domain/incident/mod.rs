//! Incidents: the alerts, decisions and runs of one response for one subject.
//!
//! An incident is built from its journal records by [`Incident::apply`]. Its probe samples are not journalled, so a
//! restart of quorate starts the grace period again. Alerts open an incident, and samples confirm or close it.

pub mod backoff;
pub mod basis;
pub mod bounds;
pub mod correlation;
pub mod diagnostic;
pub mod grace;
pub mod observation;
mod operator_call;
pub mod owners;
pub mod reason;
pub mod snooze;
pub mod stages;

use serde::{Deserialize, Serialize};

use self::{
    backoff::Subject, basis::Basis, diagnostic::IncidentDiagnostic, grace::Streak,
    observation::SubjectObservation, snooze::Snooze, stages::IncidentMilestones,
};
use super::{
    alert::labels::Labels,
    base::{
        id::{IncidentId, PlaybookName, RunId},
        kinds,
        time::Time,
    },
    rules::response::{Grace, Rung},
    run::event::Outcome,
};

/// How an incident ended.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    strum::IntoStaticStr,
    strum::VariantNames,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum IncidentOutcome {
    /// A run repaired it.
    Recovered,
    /// The subject recovered without a successful repair.
    RecoveredByItself,
    /// It was never confirmed.
    NotConfirmed,
    /// The subject recovered after quorate escalated, or after a run failed or was abandoned.
    Escalated,
    /// The incident was closed unresolved, for example because its response or cluster was removed.
    Abandoned,
    /// Its node was deleted.
    Deleted,
}

impl IncidentOutcome {
    /// The name used in metric labels and JSON.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// A journalled change to an incident.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum IncidentEvent {
    /// The incident was opened.
    IncidentOpened {
        /// The incident's subject.
        subject: Subject,
        /// The labels of the alert that opened it. Empty if a probe did.
        alert: Labels,
    },
    /// Probes showed a change in the subject's health.
    IncidentObserved(SubjectObservation),
    /// The fault was confirmed for the whole grace period.
    IncidentConfirmed {
        /// The verdict.
        verdict: String,
        /// The reason for the verdict.
        text: String,
    },
    /// A later probe no longer shows the fault, so the incident is no longer confirmed.
    IncidentContradicted {
        /// The verdict now.
        verdict: String,
    },
    /// The outage has resumed while the incident is confirmed, so another quarantine will follow. A quarantine keeps
    /// the responses that this incident inhibits blocked for a while after the outage.
    QuarantineDue,
    /// The outage has ended and the quarantine has begun: for a while longer, the responses that this incident inhibits
    /// stay blocked.
    QuarantineBegan,
    /// The quarantine has ended.
    QuarantineEnded {
        /// The reason why it ended.
        why: String,
    },
    /// Another incident explains this one, or no longer does.
    IncidentLinked {
        /// The incident that explains it. `None` if its fault has outlasted that incident's.
        cause: Option<IncidentId>,
    },
    /// The decision changed.
    Decided {
        /// `run`, `wait`, `skip`, `ask` or `escalate`.
        action: String,
        /// The reason for not running.
        reason: Option<String>,
        /// The explanation for operators.
        text: String,
        /// For `wait`, when to decide again.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        until: Option<Time>,
        /// For `not_confirmed`, the verdict's label. Absent in records of quorate 0.2.0 and earlier.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        verdict: Option<String>,
        /// For `observe`, the playbook that would have started.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        playbook: Option<PlaybookName>,
        /// The decision's inputs, if it depends on the response.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        basis: Option<Box<Basis>>,
    },
    /// A playbook was dispatched.
    Dispatched {
        /// Its run.
        run: RunId,
        /// Its name.
        playbook: PlaybookName,
        /// Which rung of the ladder, from 0.
        rung: usize,
    },
    /// A dispatched run ended.
    RungEnded {
        /// The run.
        run: RunId,
        /// The run's outcome.
        outcome: Outcome,
        /// Whether that was the attempt's last rung: the next attempt begins at the first.
        is_last: bool,
    },
    /// The playbook of a diagnostic rung was dispatched.
    DiagnosticStarted {
        /// Its run.
        run: RunId,
        /// Its name.
        playbook: PlaybookName,
        /// Which rung of the ladder, from 0.
        rung: usize,
    },
    /// A diagnostic ended, or could not be planned.
    DiagnosticEnded {
        /// Its playbook.
        playbook: PlaybookName,
        /// Its outcome.
        outcome: Outcome,
        /// Its output as text of a bounded size, beginning with the cause of any failure.
        output: String,
    },
    /// An operator has denied its repair, and postpones it until a chosen time.
    IncidentSnoozed {
        /// The operator.
        by: String,
        /// The operator's reason.
        reason: String,
        /// When the snooze ends.
        until: Time,
    },
    /// An operator has asked for its repair to be tried again now.
    IncidentRetried {
        /// The operator.
        by: String,
        /// The operator's reason.
        reason: String,
    },
    /// The incident was closed.
    IncidentClosed {
        /// The incident's outcome.
        outcome: IncidentOutcome,
        /// Why, where the outcome alone does not say it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        why: Option<String>,
    },
}

kinds! { IncidentEvent {
    Self::IncidentOpened { .. } => "incident_opened",
    Self::IncidentObserved(_) => "incident_observed",
    Self::IncidentConfirmed { .. } => "incident_confirmed",
    Self::IncidentContradicted { .. } => "incident_contradicted",
    Self::QuarantineDue => "quarantine_due",
    Self::QuarantineBegan => "quarantine_began",
    Self::QuarantineEnded { .. } => "quarantine_ended",
    Self::IncidentLinked { .. } => "incident_linked",
    Self::Decided { .. } => "decided",
    Self::Dispatched { .. } => "dispatched",
    Self::RungEnded { .. } => "rung_ended",
    Self::DiagnosticStarted { .. } => "diagnostic_started",
    Self::DiagnosticEnded { .. } => "diagnostic_ended",
    Self::IncidentSnoozed { .. } => "incident_snoozed",
    Self::IncidentRetried { .. } => "incident_retried",
    Self::IncidentClosed { .. } => "incident_closed",
} }

impl IncidentEvent {
    /// Whether this is a decision not to repair because probes no longer show the fault. One follows every successful
    /// repair, where a timeline omits it.
    pub fn finds_fault_gone(&self) -> bool {
        let Self::Decided { reason, verdict, .. } = self else { return false };
        reason.as_deref() == Some(reason::Reason::NotConfirmed.label())
            && verdict.as_deref() != Some("unknown")
    }
}

/// An incident event with the ID of its incident.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct IncidentRecord {
    /// The incident.
    pub incident: IncidentId,
    /// What happened.
    #[serde(flatten)]
    pub event: IncidentEvent,
}

/// An incident's current decision, as journalled.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CurrentDecision {
    /// `run`, `wait`, `skip`, `ask` or `escalate`.
    pub action: String,
    /// The reason for not running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The explanation for operators.
    pub text: String,
    /// For `wait`, when to decide again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
    /// When the decision was made.
    pub at: Time,
}

/// The state of an incident's quarantine, which keeps inhibited responses blocked for a while after an outage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QuarantineState {
    /// The incident was never confirmed, or the quarantine has ended.
    #[default]
    No,
    /// The incident was confirmed, so a quarantine will follow the outage.
    Due,
    /// The quarantine began at this time.
    Since(Time),
}

impl QuarantineState {
    fn is_no(&self) -> bool {
        *self == Self::No
    }
}

/// One incident.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Incident {
    /// Its id.
    pub id: IncidentId,
    /// The positions of its records in the journal stream.
    #[serde(rename = "places")]
    pub record_positions: Vec<u64>,
    /// The incident's subject.
    pub subject: Subject,
    /// The alert that opened it.
    pub alert: Labels,
    /// When it was opened.
    pub opened_at: Time,
    /// When it was last confirmed. `None` unless it is still confirmed.
    pub confirmed_at: Option<Time>,
    /// Whether it was ever confirmed.
    pub was_confirmed: bool,
    /// The state of the quarantine, which keeps the responses that this incident inhibits blocked for a while after the
    /// outage. Has no effect unless the response configures a quarantine.
    #[serde(default, skip_serializing_if = "QuarantineState::is_no")]
    pub quarantine: QuarantineState,
    /// The incident that explains this one, such as the lost quorum behind an API server outage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<IncidentId>,
    /// The decision in force.
    #[serde(rename = "standing")]
    pub decision: Option<CurrentDecision>,
    /// The last `ask` or `escalate` decision, until its cause ends. It is not stored, because an open incident is
    /// always rebuilt from its records.
    #[serde(skip)]
    pub open_ask_or_escalation: Option<CurrentDecision>,
    /// Its last snooze, which may have ended. Like `open_ask_or_escalation`, it is not stored.
    #[serde(skip)]
    pub snooze: Option<Snooze>,
    /// Whether an operator has asked for a retry, which has not started yet.
    #[serde(skip)]
    pub is_retry_due: bool,
    /// When an operator last asked for a retry. Only open incidents need it, and those are replayed.
    #[serde(skip)]
    pub retried_at: Option<Time>,
    /// The moments that separate its stages. A summary keeps only the first failed probe.
    #[serde(default, skip_serializing_if = "IncidentMilestones::has_no_failure")]
    pub milestones: IncidentMilestones,
    /// Its finished runs with their outcomes, in the order in which they ended, and then its open runs, oldest first.
    pub runs: Vec<(RunId, PlaybookName, Option<Outcome>)>,
    /// Its diagnostics, oldest first. Their runs are not in `runs`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub diagnostics: Vec<IncidentDiagnostic>,
    /// The playbooks that only `observe` mode kept from starting. Unlike the decision, they remain after a recovery.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "observed_playbooks")]
    pub skipped_in_observe_mode: Vec<PlaybookName>,
    /// The index of the next rung.
    #[serde(rename = "rung")]
    pub next_rung: usize,
    /// Its outcome and closing time, once it is closed.
    pub closed: Option<(IncidentOutcome, Time)>,
    /// Its events in journal order, up to [`TIMELINE_MAX`]. Empty in a summary.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub timeline: Vec<(Time, String)>,
}

/// An incident's samples. They are kept in memory only, so a restart of quorate starts the grace period again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Streaks {
    /// Samples for which `confirm` held.
    pub confirming: Streak,
    /// Samples for which the verdict was healthy.
    pub healthy: Streak,
    /// The time of its first sample since quorate started.
    pub first_sample: Option<Time>,
    /// Whether an earlier rung of the ladder has been eligible in every sample since the last run ended. If so, nothing
    /// has changed since that rung was tried, and going back to it would not help.
    pub earlier_rung_already_tried: bool,
}

impl Streaks {
    /// Takes a sample: whether `confirm` holds and whether the subject is healthy, each `None` if unknown.
    pub fn sample(
        &mut self,
        confirms: Option<bool>,
        healthy: Option<bool>,
        now: Time,
        rule: &Grace,
    ) {
        self.first_sample.get_or_insert(now);
        self.confirming.sample(confirms, now, rule);
        self.healthy.sample(healthy, now, rule);
    }
}

/// The timeline's line for a confirmation. The verdict of a user's own alert would only repeat the first word.
fn confirmation_text(verdict: &str, text: &str) -> String {
    if verdict == "confirmed" {
        format!("confirmed: {text}")
    } else {
        format!("confirmed: {verdict}: {text}")
    }
}

fn opening_text(alert: &Labels) -> String {
    if alert.is_empty() {
        return "opened by a probe, without an alert".into();
    }
    format!("opened by {alert}")
}

fn link_text(cause: Option<IncidentId>) -> String {
    cause.map_or("no longer explained by another incident".into(), |id| {
        format!("explained by {}", id.short())
    })
}

/// The most entries in a timeline, so that a flapping incident does not grow without limit.
pub const TIMELINE_MAX: usize = 200;

impl Incident {
    /// Creates an incident from its first event. `None` unless that is `IncidentOpened`.
    pub fn open(id: IncidentId, event: &IncidentEvent, at: Time) -> Option<Self> {
        let IncidentEvent::IncidentOpened { subject, alert } = event else { return None };
        Some(Self {
            id,
            record_positions: Vec::new(),
            subject: subject.clone(),
            alert: alert.clone(),
            opened_at: at,
            confirmed_at: None,
            was_confirmed: false,
            quarantine: QuarantineState::No,
            cause: None,
            decision: None,
            open_ask_or_escalation: None,
            snooze: None,
            is_retry_due: false,
            retried_at: None,
            milestones: IncidentMilestones::default(),
            runs: Vec::new(),
            diagnostics: Vec::new(),
            skipped_in_observe_mode: Vec::new(),
            next_rung: 0,
            closed: None,
            timeline: vec![(at, opening_text(alert))],
        })
    }

    /// Applies one event.
    pub fn apply(&mut self, event: &IncidentEvent, at: Time) {
        let line = match event {
            IncidentEvent::IncidentOpened { .. } => return,
            IncidentEvent::IncidentObserved(seen) => return self.apply_observation(seen),
            IncidentEvent::IncidentConfirmed { verdict, text } => {
                self.milestones.confirm(at);
                self.confirmed_at = Some(at);
                self.was_confirmed = true;
                self.quarantine = QuarantineState::Due;
                confirmation_text(verdict, text)
            }
            IncidentEvent::IncidentContradicted { verdict } => {
                self.confirmed_at = None;
                format!("no longer confirmed: {verdict}")
            }
            IncidentEvent::QuarantineDue => {
                self.quarantine = QuarantineState::Due;
                "outage in progress; inhibited responses are on hold".into()
            }
            IncidentEvent::QuarantineBegan => {
                self.quarantine = QuarantineState::Since(at);
                "quarantine started; inhibited responses wait for fresh node heartbeats".into()
            }
            IncidentEvent::QuarantineEnded { why } => {
                self.quarantine = QuarantineState::No;
                format!("quarantine ended; inhibited responses resume: {why}")
            }
            IncidentEvent::IncidentLinked { cause } => {
                self.cause = *cause;
                link_text(*cause)
            }
            IncidentEvent::Decided { action, reason, text, until, verdict, playbook, basis: _ } => {
                let new_playbook =
                    playbook.as_ref().filter(|it| !self.skipped_in_observe_mode.contains(it));
                self.skipped_in_observe_mode.extend(new_playbook.cloned());
                let (action, reason) = (action.clone(), reason.clone());
                let text = text.clone();
                let current = CurrentDecision { action, reason, text, until: *until, at };
                self.apply_decision(current, verdict.as_deref())
            }
            IncidentEvent::Dispatched { run, playbook, rung } => {
                self.runs.push((*run, playbook.clone(), None));
                (self.next_rung, self.is_retry_due) = (self.next_rung.max(rung + 1), false);
                format!("{} started: {playbook}", run.short())
            }
            IncidentEvent::RungEnded { run, outcome, is_last } => {
                let Some(line) = self.end_rung(*run, *outcome, *is_last) else { return };
                line
            }
            IncidentEvent::DiagnosticStarted { run, playbook, rung: _ } => {
                self.start_diagnostic(playbook, *run, at)
            }
            IncidentEvent::DiagnosticEnded { playbook, outcome, output } => {
                self.end_diagnostic(playbook, *outcome, output, at)
            }
            IncidentEvent::IncidentSnoozed { by, reason, until } => {
                self.start_snooze(by, reason, *until)
            }
            IncidentEvent::IncidentRetried { by, reason } => self.request_retry(by, reason, at),
            IncidentEvent::IncidentClosed { outcome, why } => {
                self.closed = Some((*outcome, at));
                self.open_ask_or_escalation = None;
                self.quarantine = QuarantineState::No;
                let why = why.as_ref().map_or(String::new(), |why| format!(": {why}"));
                format!("closed: {}{why}", outcome.label())
            }
        };
        if !(event.finds_fault_gone() && self.has_last_run_succeeded()) {
            self.add_timeline_entry(at, line);
        }
    }

    /// Returns the line for the timeline. `None` if the run's outcome was already recorded: the event then only ends
    /// the attempt.
    fn end_rung(&mut self, run: RunId, outcome: Outcome, is_last: bool) -> Option<String> {
        if is_last {
            self.next_rung = 0;
        }
        let entry = self.runs.iter_mut().find(|(id, ..)| *id == run);
        if entry.is_some_and(|(.., ended)| ended.replace(outcome).is_some()) {
            return None;
        }
        self.runs.sort_by_key(|(id, _, outcome)| (outcome.is_none(), *id == run));
        Some(format!("{} {}", run.short(), outcome.label()))
    }

    fn has_last_run_succeeded(&self) -> bool {
        self.runs.last().is_some_and(|(.., outcome)| *outcome == Some(Outcome::Succeeded))
    }

    fn apply_observation(&mut self, observation: &SubjectObservation) {
        for (at, line) in observation.timeline_entries(self.milestones.condition(), None) {
            self.add_timeline_entry(at, line);
        }
        self.milestones.observe(observation);
    }

    fn add_timeline_entry(&mut self, at: Time, line: String) {
        if self.timeline.len() == TIMELINE_MAX {
            self.timeline.remove(1); // Keep the opening entry.
        }
        self.timeline.push((at, line));
    }

    /// Stores a decision, and returns the line for the timeline.
    fn apply_decision(&mut self, current: CurrentDecision, verdict: Option<&str>) -> String {
        let CurrentDecision { action, reason, text, .. } = &current;
        let line = match reason {
            Some(reason) => format!("{action} ({reason}): {text}"),
            None => format!("{action}: {text}"),
        };

        let call = self.open_ask_or_escalation.take();
        self.open_ask_or_escalation = operator_call::call_after_decision(call, &current, verdict);
        self.decision = Some(current);
        line
    }

    /// The incident's phase: `pending`, `confirmed`, `repairing`, `quarantine` or `closed`.
    pub fn phase(&self) -> &'static str {
        match (&self.closed, self.is_repairing(), self.confirmed_at) {
            (Some(_), ..) => "closed",
            (None, true, _) => "repairing",
            (None, _, Some(_)) => "confirmed",
            (None, _, None) if matches!(self.quarantine, QuarantineState::Since(_)) => "quarantine",
            (None, _, None) => "pending",
        }
    }

    /// Whether `to_summary` has dropped the timeline. A full incident's timeline always has at least the opening event.
    pub fn is_summary(&self) -> bool {
        self.timeline.is_empty()
    }

    /// A summary of the incident without its timeline and the output of its diagnostics, which stay in the journal.
    #[must_use]
    pub fn to_summary(&self) -> Self {
        Self {
            id: self.id,
            record_positions: self.record_positions.clone(),
            subject: self.subject.clone(),
            alert: self.alert.clone(),
            opened_at: self.opened_at,
            confirmed_at: self.confirmed_at,
            was_confirmed: self.was_confirmed,
            quarantine: self.quarantine,
            cause: self.cause,
            decision: self.decision.clone(),
            open_ask_or_escalation: None,
            snooze: None,
            is_retry_due: false,
            retried_at: None,
            milestones: self.milestones.to_summary(),
            runs: self.runs.clone(),
            diagnostics: self.diagnostics.iter().map(IncidentDiagnostic::without_output).collect(),
            skipped_in_observe_mode: self.skipped_in_observe_mode.clone(),
            next_rung: self.next_rung,
            closed: self.closed,
            timeline: Vec::new(),
        }
    }

    /// Whether the rung has `once`, and a run of its playbook has ended in this incident without being cancelled.
    pub(crate) fn has_already_run_once_rung(&self, rung: &Rung) -> bool {
        rung.runs_once
            && self.runs.iter().any(|(_, playbook, outcome)| {
                *playbook == rung.playbook && outcome.is_some_and(|it| it != Outcome::Cancelled)
            })
    }

    /// Whether one of its runs has not ended.
    pub fn is_repairing(&self) -> bool {
        self.open_runs().next().is_some()
    }

    /// Its runs that have not ended, oldest first. There are two if a rung with `retry` runs while another run
    /// awaits approval.
    pub fn open_runs(&self) -> impl DoubleEndedIterator<Item = (RunId, &PlaybookName)> {
        let open = self.runs.iter().filter(|(.., outcome)| outcome.is_none());
        open.map(|(run, playbook, _)| (*run, playbook))
    }

    /// The run that says most about its state: the oldest open one, or else the last.
    pub fn current_run(&self) -> Option<RunId> {
        let open = self.open_runs().next().map(|(run, _)| run);
        open.or_else(|| self.runs.last().map(|(run, ..)| *run))
    }

    /// Whether the current decision is to escalate to an operator.
    pub fn is_escalated(&self) -> bool {
        let decision = self.open_ask_or_escalation.as_ref().or(self.decision.as_ref());
        decision.is_some_and(|decision| decision.action == "escalate")
    }

    /// The reason that blocks a run, if waiting will not help and an operator must decide or supply something.
    pub fn operator_blocking_reason(&self) -> Option<reason::Reason> {
        use reason::Reason::{Capability, OwnStore, Version};
        let asking = self.open_ask_or_escalation.as_ref().filter(|call| call.action == "ask");
        let current = asking.or(self.decision.as_ref())?;
        let reason = reason::Reason::parse(current.reason.as_deref()?)?;
        (current.action == "ask" || [Capability, Version, OwnStore].contains(&reason))
            .then_some(reason)
    }

    /// The outcome to record if the incident closes with a healthy subject.
    pub fn outcome_if_healthy(&self) -> IncidentOutcome {
        let has_run_with = |wanted| self.runs.iter().any(|(.., outcome)| *outcome == Some(wanted));
        // A failed or abandoned run leaves changes in place. They may have caused the recovery, so the subject does not
        // count as having recovered by itself.
        let left_changes = has_run_with(Outcome::Failed) || has_run_with(Outcome::Abandoned);
        match (has_run_with(Outcome::Succeeded), self.was_confirmed) {
            (true, _) => IncidentOutcome::Recovered,
            (false, true) if self.is_escalated() || left_changes => IncidentOutcome::Escalated,
            (false, true) => IncidentOutcome::RecoveredByItself,
            (false, false) => IncidentOutcome::NotConfirmed,
        }
    }

    /// The reason of its current decision.
    pub fn decision_reason(&self) -> Option<reason::Reason> {
        reason::Reason::parse(self.decision.as_ref()?.reason.as_deref()?)
    }
}
