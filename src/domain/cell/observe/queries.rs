//! Runs the Prometheus queries of open incidents, and schedules when incidents of `host` and `custom` responses are
//! evaluated.
//!
//! Each incident has its own schedule, independent of the etcd and node probes.

use std::{collections::BTreeMap, sync::Arc};

use super::Observer;
use crate::{
    base::{id::IncidentId, shared::SharedMap, text, time::Time},
    cell::{
        Cell,
        effect::{Effect, NamedPrometheusQuery},
        input::QueryResult,
        respond::variables::{no_value_reason, response_bindings},
    },
    etcd::health::preflight::{Capability, Finding},
    incident::backoff::Subject,
    rules::{expr::Syntax, response::Response},
};

/// The most incidents of one cluster whose queries run at the same time.
const IN_FLIGHT_MAX: usize = 8;

/// The query state of each open incident, by subject.
pub(in crate::cell) type QueryPolls = SharedMap<Subject, QueryPollState>;

/// The query state of one incident.
#[derive(Clone, Debug, Default)]
pub(in crate::cell) struct QueryPollState {
    pub(in crate::cell) last: Option<QuerySample>,
    in_flight: Option<Time>,
    pub(in crate::cell) due: Time,
    /// Since when every round has had a query without a value.
    unknown_since: Option<Time>,
}

/// The results of one round of queries. A response without queries has none.
#[derive(Clone, Debug)]
pub(in crate::cell) struct QuerySample {
    pub(in crate::cell) at: Time,
    pub(in crate::cell) results: Arc<[QueryResult]>,
}

impl Cell {
    /// A subject's last query results, unless they are older than `grace.max_gap`.
    pub(in crate::cell) fn fresh_sample(
        &self,
        subject: &Subject,
        now: Time,
    ) -> Option<&QuerySample> {
        let sample = self.polls.get(subject)?.last.as_ref()?;
        let max_gap = self.response(subject.response.as_str())?.grace.max_gap;
        (now.since(sample.at) <= max_gap).then_some(sample)
    }

    /// A response's queries with the subject's values filled in, and those for which a value is missing.
    pub fn fill_queries(
        &self,
        subject: &Subject,
        response: &Response,
        now: Time,
    ) -> (Vec<NamedPrometheusQuery>, Vec<QueryResult>) {
        let bindings = response_bindings(self, subject, &[], now);
        let (mut queries, mut failed) = (Vec::new(), Vec::new());
        for (name, template) in &response.queries {
            let query = |text: &str| NamedPrometheusQuery {
                name: name.clone(),
                text: text.trim().to_owned(),
            };
            match template.fill_escaped(Syntax::Promql, &bindings) {
                Ok(text) => queries.push(query(text.as_str().unwrap_or_default())),
                Err(error) => failed.push((query(template.source()), Err(no_value_reason(&error)))),
            }
        }
        (queries, failed)
    }

    /// A failed preflight finding for each response whose Prometheus queries have given no usable result for its whole
    /// grace period while its alert fires.
    pub(super) fn unknown_query_findings(&self) -> impl Iterator<Item = Finding> {
        let mut findings = BTreeMap::new();
        for (subject, poll) in &self.polls {
            if !findings.contains_key(&subject.response)
                && let Some(finding) = self.unknown_query_finding(subject, poll)
            {
                findings.insert(&subject.response, finding);
            }
        }
        findings.into_values()
    }

    fn unknown_query_finding(&self, subject: &Subject, poll: &QueryPollState) -> Option<Finding> {
        let (since, sample) = (poll.unknown_since?, poll.last.as_ref()?);
        let response = self.response(subject.response.as_str())?;
        if sample.at.since(since) < response.grace.r#for
            || !self.has_active_alert(response, subject, sample.at)
        {
            return None;
        }
        let mut results = sample.results.iter();
        let (query, why) =
            results.find_map(|(query, result)| Some((query, result.as_ref().err()?)))?;
        let text = format!(
            "The query `{}` has had no value since {}, so the alert cannot be confirmed: {} Correct the query or \
             its data source. See `quorate why {}`.",
            query.name,
            text::time(since),
            text::sentence(why),
            self.state.open_incident_for(subject)?.id.short()
        );
        Some(Finding::new(Capability::Prometheus, &subject.response, Err(text)))
    }

    /// The incidents that are waiting for their next round of queries, the most overdue first, and how many more may
    /// start before `IN_FLIGHT_MAX` is reached.
    fn idle_polls(&self) -> (Vec<(Time, IncidentId, bool)>, usize) {
        let (mut idle, mut free) = (Vec::new(), IN_FLIGHT_MAX);
        for incident in self.state.open_incidents() {
            let Some(response) = self.response(incident.subject.response.as_str()) else {
                continue;
            };
            let has_queries = !response.queries.is_empty();
            if !has_queries && !response.about.uses_custom_evidence() {
                continue;
            }
            match self.polls.get(&incident.subject) {
                Some(QueryPollState { in_flight: Some(_), .. }) => free = free.saturating_sub(1),
                poll => idle.push((
                    poll.map_or(incident.opened_at, |poll| poll.due),
                    incident.id,
                    has_queries,
                )),
            }
        }
        idle.sort_unstable();
        (idle, free)
    }
}

impl Observer<'_> {
    /// Starts the queries that are due. An incident that is due but has no queries is evaluated at once.
    pub(in crate::cell) fn start_queries(&mut self) {
        let (idle, mut free) = self.draft.cell.idle_polls();
        for (due, id, has_queries) in idle {
            if due > self.draft.now {
                return self.draft.wake_at(due);
            }
            // If `IN_FLIGHT_MAX` is reached, no timer is needed: the next query result makes room and wakes the cell.
            if (free > 0 || !has_queries) && self.start_poll(id) {
                free -= 1;
            }
        }
    }

    /// Returns whether a request was sent.
    fn start_poll(&mut self, incident: IncidentId) -> bool {
        let Some((subject, response)) = self.open_subject_and_response(incident) else {
            return false;
        };
        let (cell, began) = (&mut self.draft.cell, self.draft.now);
        let poll = cell.polls.get(&subject).cloned().unwrap_or_default();
        let (queries, failed) = cell.fill_queries(&subject, &response, began);
        cell.polls.insert_mut(subject, QueryPollState { in_flight: Some(began), ..poll });
        if queries.is_empty() || !failed.is_empty() {
            self.apply_query_results(incident, began, &failed);
            return false;
        }
        self.draft.effects.push(Effect::Query { incident, began, queries });
        true
    }

    /// Stores the results of the queries that were started at `began`. Ignores them if those queries are no longer the
    /// ones in flight, as after a reload.
    pub(in crate::cell) fn apply_query_results(
        &mut self,
        id: IncidentId,
        began: Time,
        results: &[QueryResult],
    ) {
        let Some((subject, response)) = self.open_subject_and_response(id) else { return };
        let (now, grace) = (self.draft.now, &response.grace);
        let poll = self.draft.cell.polls.get_mut(&subject);
        let Some(poll) = poll.filter(|poll| poll.in_flight == Some(began)) else { return };
        let mut results = results.to_vec();
        for (_, result) in &mut results {
            if result.is_ok() && now.since(began) > grace.max_gap {
                *result = Err("the result took longer than `grace.max_gap`".into());
            }
        }
        let due = began.after(grace.max_gap / 2);
        let is_unknown = results.iter().any(|(_, result)| result.is_err());
        let unknown_since = is_unknown.then(|| poll.unknown_since.unwrap_or(now));
        let last = Some(QuerySample { at: now, results: results.into() });
        *poll = QueryPollState { last, in_flight: None, due, unknown_since };
        self.draft.wake_at(due);
        if response.about.uses_custom_evidence() {
            self.draft.incident_handler().sample_incident(id, &subject, &response);
        }
    }

    fn open_subject_and_response(&self, id: IncidentId) -> Option<(Subject, Arc<Response>)> {
        let subject = &self.draft.incident(id).filter(|one| one.closed.is_none())?.subject;
        Some((subject.clone(), self.draft.cell.response(subject.response.as_str())?.clone()))
    }
}
