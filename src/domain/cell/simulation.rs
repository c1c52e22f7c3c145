//! Lets a simulation drive a cell through weeks of recorded alerts. The engine uses none of this.

use std::{ops::Range, sync::Arc};

use super::{
    Cell, CellDraft, CellTransition,
    admit::guards::decision_with_conflict,
    input::Input,
    observe::queries::QuerySample,
    respond::variables::{queries_variable, response_bindings, subject_signals},
};
use crate::{
    base::time::Time,
    incident::{
        Incident, IncidentEvent, IncidentRecord, Streaks, backoff::Subject, reason::Reason,
    },
    journal::record::Record,
    rules::{bindings::Bindings, response::Response},
    run::event::{Outcome, RunEvent, RunRecord},
};

/// The reasons for a decision that no other incident or run can end.
const SELF_CONTAINED_REASONS: [Reason; 10] = [
    Reason::Observe,
    Reason::Grace,
    Reason::NotConfirmed,
    Reason::Unknown,
    Reason::Maintenance,
    Reason::Cooldown,
    Reason::Tolerance,
    Reason::Backoff,
    Reason::Attempts,
    Reason::NoPlaybook,
];

/// Looks up the result that a query had at some time. `None` for a query that was never sent.
pub type QueryLookup<'a> = &'a dyn Fn(&str, Time) -> Option<Result<f64, String>>;

impl Cell {
    /// Like [`Cell::step`], but every run succeeds as it starts, without approval and without executing a step. Closed
    /// incidents and their runs are dropped, so only the records show them.
    pub fn step_without_acting(&self, inputs: &[Input], now: Time) -> CellTransition {
        let cell = self.clone_with_cache(/* caches_cluster_variable */ true);
        let mut step = cell.step_with(inputs, now, CellDraft::assume_runs_succeed);
        let state = &mut step.next.state;
        for record in &step.records {
            if let Record::Incident(IncidentRecord { incident, event }) = record
                && matches!(event, IncidentEvent::IncidentClosed { .. })
                && let Some(closed) = state.incidents.get(incident)
            {
                for (run, ..) in &closed.runs {
                    state.runs.remove_mut(run);
                }
                state.incidents.remove_mut(incident);
            }
        }
        step
    }

    /// For each `host` or `custom` incident that was sampled at `now`, takes its next samples in advance for as long as
    /// they cannot change its decision. `limit` gives a time before which a subject's alerts do not change.
    pub fn skip_quiet_samples(
        &mut self,
        now: Time,
        limit: impl Fn(&Subject) -> Time,
        results: QueryLookup<'_>,
    ) {
        let polls = self.polls.iter();
        let sampled = polls.filter(|(_, poll)| poll.last.as_ref().is_some_and(|it| it.at == now));
        let subjects: Vec<Subject> = sampled.map(|(subject, _)| subject.clone()).collect();
        for subject in subjects {
            if let Some(later) = self.after_quiet_samples(&subject, now..limit(&subject), results) {
                *self = later;
            }
        }
    }

    /// The cell once a subject's quiet samples in `period` are taken. `None` if there are none.
    fn after_quiet_samples(
        &self,
        subject: &Subject,
        period: Range<Time>,
        results: QueryLookup<'_>,
    ) -> Option<Self> {
        let incident = self.state.open_incident_for(subject)?;
        let response = self.response(subject.response.as_str())?;
        let current_decision = incident.decision.as_ref()?;
        let reason = Reason::parse(current_decision.reason.as_deref()?)?;
        if !response.about.uses_custom_evidence() || !SELF_CONTAINED_REASONS.contains(&reason) {
            return None;
        }
        let end = current_decision.until.map_or(period.end, |until| until.min(period.end));
        let (is_confirmed, mut samples) =
            self.quiet_samples(incident, response, period.start..end, results)?;
        // Time alone can change a decision, as when an attempt leaves its window. So check the last sample in full.
        while let Some((sample, streaks)) = samples.pop() {
            let (at, mut later) = (sample.at, self.clone());
            let poll = later.polls.get_mut(subject)?;
            (poll.last, poll.due) = (Some(sample), at.after(response.grace.max_gap / 2));
            later.streaks.insert_mut(incident.id, streaks);
            let (_, decision) = decision_with_conflict(None, &later, incident.id, response, at);
            if decision.reason == Some(reason)
                && later.is_fault_confirmed(response, subject, None, at) == is_confirmed
            {
                return Some(later);
            }
            samples.truncate(samples.len() / 2);
        }
        None
    }

    /// Whether `confirm` holds, and the next samples that leave it, the rung and the grace period as they are.
    fn quiet_samples(
        &self,
        incident: &Incident,
        response: &Response,
        Range { start: now, end }: Range<Time>,
        lookup: QueryLookup<'_>,
    ) -> Option<(bool, Vec<(QuerySample, Streaks)>)> {
        let (subject, grace) = (&incident.subject, &response.grace);
        let poll = self.polls.get(subject).filter(|poll| poll.due < end)?;
        let (mut at, mut results) = (poll.due, Arc::clone(&poll.last.as_ref()?.results));
        let signals = subject_signals(self, subject, response, now);
        let mut bindings = response_bindings(self, subject, &signals, now);
        let evaluate = |variables: &Bindings| {
            let rung =
                response.first_eligible_rung(incident.next_rung..response.ladder.len(), variables);
            (response.evaluate_confirm(variables).ok(), rung.map(|(index, _)| index))
        };
        let completeness = |streaks: &Streaks, at: Time| {
            (streaks.confirming.is_complete(at, grace), streaks.healthy.is_complete(at, grace))
        };
        let (is_confirmed, rung) = evaluate(&bindings);
        let healthy = self.is_response_subject_healthy(response, subject, now);
        let mut streaks = self.streaks_of(incident.id);
        let (was_complete, mut samples) = (completeness(&streaks, now), Vec::new());
        while at < end {
            let values: Vec<_> = results
                .iter()
                .map(|(query, last)| lookup(&query.text, at).unwrap_or_else(|| last.clone()))
                .collect();
            if values.iter().ne(results.iter().map(|(_, last)| last)) {
                results = results.iter().map(|(query, _)| query.clone()).zip(values).collect();
                bindings.values.insert("queries".into(), queries_variable(&results));
                if evaluate(&bindings) != (is_confirmed, rung) {
                    break;
                }
            }
            streaks.sample(is_confirmed, healthy, at, grace);
            if completeness(&streaks, at) != was_complete {
                break;
            }
            samples.push((QuerySample { at, results: Arc::clone(&results) }, streaks));
            at = at.after(grace.max_gap / 2);
        }
        Some((is_confirmed == Some(true), samples))
    }
}

impl CellDraft {
    fn assume_runs_succeed(&mut self) {
        for run in self.active_run_ids() {
            if let Some(open) = self.cell.state.runs.get_mut(&run) {
                // A run may succeed only if nothing is left to do.
                let plan = Arc::make_mut(&mut open.plan);
                (plan.steps, plan.verify) = (Vec::new(), None);
            }
            let event = RunEvent::RunFinished { outcome: Outcome::Succeeded, failure: None };
            self.apply_record(Record::Run(RunRecord { run, event }));
            self.incident_handler().handle_run_end(run, Outcome::Succeeded);
        }
    }
}
