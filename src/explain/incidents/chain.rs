//! Assembles the answer to `why`: the events in order, then the next steps.

use std::sync::Arc;

use crate::{
    AlertView, ClusterView, IncidentView, LossBounds, LossView, NextStepView, ProblemView, RunView,
    advice, problem, status,
    why::{GracePeriodView, MatcherHitView, ResponseView, WhyContext, WhySubject, WhyView},
};
use quorate_domain::{
    alert::Alert,
    base::{
        id::RunId,
        time::{Time, format_duration},
    },
    cell::Cell,
    incident::Incident,
    rules::response::Response,
    run::state::Run,
};
use quorate_engine::state::EngineState;

/// The maximum number of an incident's alerts that are shown. Thousands would bury the explanation.
const ALERTS_MAX: usize = 20;

impl WhyView {
    /// Builds the explanation. Returns `None` if the object does not exist.
    pub fn new(
        state: &EngineState,
        id: &str,
        question: &WhySubject,
        about: &WhyContext,
    ) -> Option<Self> {
        let cell = about.cell.as_deref();
        let mut view = match question {
            WhySubject::Alert(print) => Self::of_alerts(state, id, *print, about)?,
            WhySubject::Incident(incident) => {
                Self::of_incident(state, id, cell?, cell?.state.incidents.get(incident)?)
            }
            WhySubject::Run(run) => Self::of_run(state, id, cell?, cell?.state.runs.get(run)?),
            WhySubject::Loss(loss) => {
                let record = cell?.state.losses.get(loss)?;
                match cell?.state.runs.get(&record.run) {
                    Some(run) => Self::of_run(state, id, cell?, run),
                    None => Self {
                        losses: vec![LossView::new(record)],
                        ..Self::of_cluster(state, id, cell?)
                    },
                }
            }
        };
        // The advice quotes the notes of steps, so restrict them first.
        about.access.restrict_runs(&mut view.runs);
        if let Some(incident) = &mut view.incident {
            about.access.restrict_incident(incident);
        }
        view.steps = advice::steps(&view);
        view.next = view.steps.iter().flat_map(NextStepView::lines).collect();
        view.summary = status::summary(&view).to_string();
        Some(view)
    }

    fn empty(id: &str) -> Self {
        Self {
            id: id.into(),
            problem: String::new(),
            summary: String::new(),
            alerts: Vec::new(),
            alerts_total: 0,
            matched: Vec::new(),
            response: None,
            incident: None,
            window: None,
            evidence: None,
            survivor: None,
            expected_loss: None,
            runs: Vec::new(),
            losses: Vec::new(),
            next: Vec::new(),
            steps: Vec::new(),
        }
    }

    fn of_cluster(state: &EngineState, id: &str, cell: &Cell) -> Self {
        let look = cell.last_observation();
        Self {
            problem: problem::describe_etcd(cell),
            evidence: Some(ClusterView::detailed(state, cell)),
            survivor: look.and_then(|look| look.survivor.as_ref().map(ToString::to_string)),
            expected_loss: look.and_then(|look| look.loss.as_ref()).map(LossBounds::from),
            ..Self::empty(id)
        }
    }

    fn of_incident(state: &EngineState, id: &str, cell: &Cell, incident: &Incident) -> Self {
        let mut view = Self::of_cluster(state, id, cell);
        view.problem = problem::describe_subject(cell, &incident.subject);
        view.advise_own_problem(cell, incident, state.now());
        let alerts = cell.signals.alerts_of(&incident.subject);
        let mut alerts: Vec<Arc<Alert>> = alerts.into_iter().cloned().collect();
        if alerts.is_empty() {
            // The cell stops indexing the alerts of a finished subject that has labels, such as a node. Fall back to
            // the alert that opened the incident.
            alerts.extend(state.alerts.find(&incident.alert));
        }
        alerts.sort_by_key(|alert| (!alert.firing, alert.starts_at));
        view.alerts_total = alerts.len();
        alerts.truncate(ALERTS_MAX);
        if let Some(response) = cell.response(incident.subject.response.as_str()) {
            for alert in &alerts {
                add_matches(response, alert, &mut view.matched);
            }
            view.window = Some(GracePeriodView::new(state.now(), cell, incident, response));
            view.response = Some(ResponseView::new(response));
        }
        view.alerts = alerts.iter().map(|alert| AlertView::new(state, alert)).collect();
        view.incident = Some(IncidentView::detailed(state.now(), cell, incident));
        let runs = incident.runs.iter().filter_map(|(run, ..)| cell.state.runs.get(run));
        view.runs = runs.map(|run| RunView::detailed_with_transfers(state, cell, run)).collect();
        let of_these = |run: RunId| incident.runs.iter().any(|(id, ..)| *id == run);
        let losses = cell.state.losses.values().filter(|loss| of_these(loss.run));
        view.losses = losses.map(LossView::new).collect();
        view
    }

    /// Adds the next step to an incident's problem if it is too far down the cluster's list to have one.
    fn advise_own_problem(&mut self, cell: &Cell, incident: &Incident, now: Time) {
        let mut listed = self.evidence.iter_mut().flat_map(|cluster| &mut cluster.problems);
        if let Some(view) =
            listed.find(|one| one.incident == Some(incident.id) && one.handling.is_none())
            && let Some(own) =
                cell.problems(now).iter().find(|one| one.incident == Some(incident.id))
        {
            *view = ProblemView::new(cell, own, Some(now));
        }
    }

    fn of_run(state: &EngineState, id: &str, cell: &Cell, run: &Run) -> Self {
        let incident = run.incident.and_then(|id| cell.state.incidents.get(&id));
        if let Some(incident) = incident {
            let mut view = Self::of_incident(state, id, cell, incident);
            view.runs = vec![RunView::detailed_with_transfers(state, cell, run)];
            view.losses.retain(|loss| loss.run == run.id);
            return view;
        }
        let mut view = Self::of_cluster(state, id, cell);
        view.problem = problem::describe_run_target(cell, run);
        view.runs = vec![RunView::detailed_with_transfers(state, cell, run)];
        let losses = cell.state.losses.values().filter(|loss| loss.run == run.id);
        view.losses = losses.map(LossView::new).collect();
        view
    }

    /// Explains an alert, through the newest incident that it belongs to.
    fn of_alerts(state: &EngineState, id: &str, print: u64, about: &WhyContext) -> Option<Self> {
        let alerts: Vec<Arc<Alert>> = state.alerts.by_fingerprint(print);
        let first = alerts.first()?;
        let shown: Vec<_> = alerts.iter().map(|alert| AlertView::new(state, alert)).collect();
        let mut view = match about.cell.as_deref() {
            None => Self::empty(id),
            Some(cell) => {
                let incident = about.incident.and_then(|id| cell.state.incidents.get(&id));
                match incident {
                    Some(incident) => Self::of_incident(state, id, cell, incident),
                    None => Self::of_cluster(state, id, cell),
                }
            }
        };
        view.matched.clear();
        let rules = about
            .cell
            .as_ref()
            .map_or_else(|| state.settings().rules.clone(), |cell| cell.setup.rules.clone());
        for response in rules.responses.values() {
            add_matches(response, first, &mut view.matched);
        }
        (view.alerts_total, view.alerts) = (shown.len(), shown);
        Some(view)
    }
}

fn add_matches(response: &Response, alert: &Alert, to: &mut Vec<MatcherHitView>) {
    for (signal, matchers) in &response.signals {
        for matcher in matchers.iter().filter(|matcher| matcher.matches(&alert.labels)) {
            let hit = MatcherHitView {
                response: response.name.clone(),
                signal: signal.clone(),
                matcher: matcher.to_string(),
            };
            if !to.contains(&hit) {
                to.push(hit);
            }
        }
    }
}

impl ResponseView {
    fn new(response: &Response) -> Self {
        Self {
            name: response.name.clone(),
            description: response.description.clone(),
            when: response.when.source().into(),
            own_alert: response.about.uses_custom_evidence(),
            confirm: response.confirm.source().into(),
            ladder: response.ladder.iter().map(|rung| rung.playbook.clone()).collect(),
        }
    }
}

impl GracePeriodView {
    fn new(now: Time, cell: &Cell, incident: &Incident, response: &Response) -> Self {
        let (grace, streaks) = (&response.grace, cell.streaks_of(incident.id));
        Self {
            r#for: format_duration(grace.r#for),
            samples: grace.samples,
            max_gap: format_duration(grace.max_gap),
            complete: streaks.confirming.is_complete(now, grace),
            confirmed_at: incident.confirmed_at,
            due: streaks.confirming.grace_end(grace),
        }
    }
}
