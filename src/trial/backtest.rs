//! Re-evaluates the decisions in a journal with edited responses, to find those that would change.
//!
//! Each decision is evaluated on its own, with the readings and the history of repair attempts at its time. The
//! consequences of a different decision are unknown, and are not simulated.

use std::collections::{BTreeMap, BTreeSet};

use quorate_domain::{
    base::{
        id::{ClusterName, IncidentId},
        text,
        time::Time,
    },
    incident::{
        IncidentEvent, IncidentRecord,
        backoff::Subject,
        basis::{Basis, ResponseDecision},
        reason::Reason,
    },
    journal::{
        cluster::ClusterState,
        record::{DecodeError, Record},
    },
    rules::Rules,
};
use quorate_store::{Entry, StreamName};

/// The first decision of an incident that the edited rules would change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DivergentDecision {
    /// The time of the decision.
    pub at: Time,
    /// The incident.
    pub incident: IncidentId,
    /// The incident's cluster, response and subject labels.
    pub subject: Subject,
    /// A description of the recorded decision.
    pub then: String,
    /// A description of the decision under the edited rules.
    pub now: String,
}

/// The state and results of a backtest, updated as journal entries are read.
#[derive(Debug)]
pub struct Backtest<'r> {
    rules: &'r Rules,
    states: BTreeMap<ClusterName, ClusterState>,
    /// The incidents that would have been decided differently, in journal order.
    pub otherwise: Vec<DivergentDecision>,
    parted: BTreeSet<IncidentId>,
    /// The total number of incidents.
    pub incidents: usize,
    /// The number of decisions that were re-evaluated.
    pub asked: usize,
    /// The number of re-evaluated decisions whose journal record omitted the readings of unaffected nodes and hosts, to
    /// stay small.
    pub partial: usize,
    /// The number of decisions skipped because an older version stored no readings.
    pub unrecorded: usize,
}

impl<'r> Backtest<'r> {
    /// Starts a backtest of these edited rules.
    pub fn new(rules: &'r Rules) -> Self {
        let (states, otherwise, parted) = Default::default();
        Self { rules, states, otherwise, parted, incidents: 0, asked: 0, partial: 0, unrecorded: 0 }
    }

    /// Processes the next journal entry. Run records are skipped, because a response's decisions depend only on
    /// incidents and the history of repair attempts.
    pub fn process_entry(&mut self, entry: &Entry) -> Result<(), DecodeError> {
        let StreamName::Cluster(cluster) = &entry.stream else { return Ok(()) };
        let kind = entry.kind.as_str();
        if !IncidentEvent::KINDS.contains(&kind) && kind != "attempt_ended" {
            return Ok(());
        }
        let record = Record::decode(kind, entry.ver, &entry.body)?;
        let mut state = self.states.remove(cluster).unwrap_or_default();
        if let Record::Incident(record) = &record
            && let Some((subject, then, now)) = self.reevaluate_record(record, entry.at, &state)
            && self.parted.insert(record.incident)
        {
            self.otherwise.push(DivergentDecision {
                at: entry.at,
                incident: record.incident,
                subject,
                then,
                now,
            });
        }
        drop(state.apply(&record, entry.at)); // only run records can fail to apply
        self.states.insert(cluster.clone(), state);
        Ok(())
    }

    /// Re-evaluates one record. If the result differs, returns the subject with the old and new decisions.
    fn reevaluate_record(
        &mut self,
        record: &IncidentRecord,
        at: Time,
        state: &ClusterState,
    ) -> Option<(Subject, String, String)> {
        if let IncidentEvent::IncidentOpened { subject, alert } = &record.event {
            self.incidents += 1;
            let why =
                match self.rules.for_cluster_ref(&subject.cluster).responses.get(&subject.response)
                {
                    None => "the response is disabled or no longer exists".to_owned(),
                    Some(response) if alert.is_empty() => (!response.is_always_probe_triggered
                        && !response.follows_triggers)
                        .then(|| "`watch` is off".to_owned())?,
                    Some(response) => response
                        .matching_signals(alert)
                        .next()
                        .is_none()
                        .then(|| format!("no signal matches {alert}"))?,
                };
            return Some((subject.clone(), "opened".into(), format!("not opened: {why}")));
        }
        let IncidentEvent::Decided { reason, basis, .. } = &record.event else { return None };
        let Some(basis) = basis else {
            let reason = reason.as_deref().and_then(Reason::parse);
            self.unrecorded += usize::from(Basis::is_stored_for(reason));
            return None;
        };
        let incident = state.incidents.get(&record.incident)?;
        let rules = self.rules.for_cluster_ref(&incident.subject.cluster);
        let response = rules.responses.get(&incident.subject.response)?;
        let ledger = state.ledgers.get(&incident.subject).cloned().unwrap_or_default();
        self.asked += 1;
        self.partial += usize::from(basis.is_partial);
        let (then, now) = decision_difference(
            basis,
            &basis.with_reassigned_alerts(response).evaluate_response(
                response,
                (incident, &ledger),
                at,
            ),
        )?;
        Some((incident.subject.clone(), then, now))
    }
}

fn decision_difference(basis: &Basis, now: &ResponseDecision) -> Option<(String, String)> {
    let then = &basis.decision;
    if then.is_triggered && !now.is_triggered {
        return Some((
            describe_decision(then),
            "`when` is false, so these alerts do not open an incident".into(),
        ));
    }
    let held = text::duration(basis.confirm_streak.longest);
    if describe_decision(then) != describe_decision(now) || then.until != now.until {
        let is_short = now.reason.as_deref() == Some("grace") && now.until.is_none();
        let why = if is_short {
            format!(": `confirm` had held for {}", text::duration(basis.confirm_streak.span))
        } else {
            String::new()
        };
        return Some((describe_decision(then), describe_decision(now) + &why));
    }
    (now.was_confirmed && !then.was_confirmed)
        .then(|| ("never confirmed".into(), format!("confirmed: the fault lasted {held}")))
}

fn describe_decision(answer: &ResponseDecision) -> String {
    let reason = answer.reason.as_ref().map(|reason| format!(" ({reason})"));
    let until = answer.until.map(|until| format!(" until {}", text::time(until)));
    let before = if answer.reason.is_some() { ", before" } else { "" };
    let playbook = answer.playbook.as_ref().map(|playbook| format!("{before} {playbook}"));
    [Some(answer.action.clone()), reason, until, playbook].into_iter().flatten().collect()
}
