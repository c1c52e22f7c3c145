//! Finds the manual run that repairs a problem. It passes the checks of `quorate run` before it is advised.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use super::Problem;
use crate::{
    base::{
        id::{ClusterName, PlaybookName},
        time::Time,
    },
    cell::{
        Cell,
        admit::guards::{IncidentGuards, rung_params},
        respond::variables::{response_bindings, subject_signals},
    },
    incident::{
        Incident,
        backoff::Subject,
        reason::{Decision, Reason},
    },
    rules::{
        expr::Value,
        playbook::{params::ParamType, reads::steps_read},
        response::{Response, Rung},
        vocabulary::ALERT_VARIABLE,
    },
    run::state::Run,
};

/// What an operator gives `quorate run`.
#[derive(Clone, Debug, PartialEq)]
pub struct ManualStart {
    /// The cluster.
    pub cluster: ClusterName,
    /// The playbook.
    pub playbook: PlaybookName,
    /// The parameters that differ from their defaults.
    pub params: BTreeMap<String, Value>,
    /// The guards that would otherwise refuse it.
    pub overrides: Vec<Reason>,
}

/// Whether an operator can start a repair now.
#[derive(Debug)]
pub enum ManualRepair {
    /// This starts it.
    Ready(ManualStart),
    /// A guard that cannot be overridden refuses it.
    Refused(Decision),
    /// Its playbook reads `alert`, which a manual run does not have.
    NeedsAlert,
    /// No playbook applies.
    None,
}

impl Cell {
    /// The subject under which a response would handle a problem.
    pub fn subject_for_problem(&self, problem: &Problem, response: &Response) -> Subject {
        let label = response.subject.iter().find(|label| *label != "cluster");
        let named =
            label.zip(problem.node()).map(|(label, node)| (label.clone(), node.to_string()));
        self.build_subject(response.name.as_str(), named.into_iter().collect())
    }

    /// The first rung that applies, as a manual run. An incident's ladder is entered at its next rung. Without an
    /// incident, a rung is left out until the problem has lasted for its `after`.
    pub fn manual_repair(&self, problem: &Problem, response: &Response, now: Time) -> ManualRepair {
        let incident = problem.incident.and_then(|id| self.state.incidents.get(&id));
        let subject = incident
            .map_or_else(|| self.subject_for_problem(problem, response), |one| one.subject.clone());
        let signals = subject_signals(self, &subject, response, now);
        let mut bindings = response_bindings(self, &subject, &signals, now);
        // An operator need not wait for a member's grace period.
        let absent_voters = self.probes.voters_absent_for(Duration::ZERO, now).map(Value::str);
        bindings.values.insert("away".into(), Value::list(absent_voters.collect()));
        let (next, end) = (incident.map_or(0, |one| one.next_rung), response.ladder.len());
        let rung = incident.and_then(|one| IncidentGuards::new(self, one, response, now).rung());
        let rung = rung.or_else(|| response.first_eligible_rung(next..end, &bindings));
        let rung = rung.or_else(|| response.first_eligible_rung(0..next, &bindings));
        let is_due = |rung: &Rung| incident.is_some() || now.since(problem.since) >= rung.after;
        let repair = |rung: &Rung| match rung_params(rung, &bindings) {
            Ok(params) => self.checked_manual_run(rung.playbook.as_str(), params, now),
            Err(_) => ManualRepair::None,
        };
        let Some((_, first)) = rung.filter(|(_, rung)| is_due(rung)) else {
            return ManualRepair::None;
        };
        if incident.is_some() {
            return repair(first);
        }
        // No incident keeps the place in the ladder, so the rung that has gone untried for longest comes next.
        let last_try = |rung: &Rung| self.last_try(problem, rung);
        let first_tried = last_try(first);
        let mut others: Vec<_> = (response.ladder.iter())
            .filter(|rung| !rung.is_diagnostic && is_due(rung) && last_try(rung) < first_tried)
            .filter(|rung| rung.applies(&bindings))
            .collect();
        others.sort_by_key(|rung| last_try(rung));
        let mut others = others.into_iter().map(repair);
        others.find(|it| matches!(it, ManualRepair::Ready(_))).unwrap_or_else(|| repair(first))
    }

    /// When a rung's playbook last ran for a problem. A request that expired is no try.
    fn last_try(&self, problem: &Problem, rung: &Rung) -> Option<Time> {
        let newest = self.state.runs.values().rev();
        let last = newest.take_while(|run| run.started_at >= problem.since).find(|run| {
            run.plan.playbook == rung.playbook
                && problem.node().is_none_or(|node| run.plan.nodes.contains_key(node))
                && (run.denied.is_some() || run.approval_failure().is_none())
        });
        last.map(|run| run.started_at)
    }

    /// The command that starts a playbook, with the overrides that it needs now.
    pub fn checked_manual_run(
        &self,
        playbook: &str,
        mut params: BTreeMap<String, Value>,
        now: Time,
    ) -> ManualRepair {
        let rules = &self.setup.rules;
        let Some(playbook) = rules.playbooks.get(playbook) else { return ManualRepair::None };
        if steps_read(&playbook.steps, ALERT_VARIABLE) {
            return ManualRepair::NeedsAlert;
        }
        let implied = rules.manual_params(&playbook.name, BTreeMap::new());
        for param in &playbook.params {
            if let (ParamType::Host, Some(Value::Str(instance))) =
                (param.ty, params.get_mut(&param.name))
                && let Ok(host) = self.host_of_instance(instance)
            {
                *instance = host.as_str().into();
            }
            if params.get(&param.name) == implied.get(&param.name).or(param.default.as_ref()) {
                params.remove(&param.name);
            }
        }
        let Ok(planned) = self.plan_manual_run(playbook.name.as_str(), params.clone(), now) else {
            return ManualRepair::None;
        };
        let (cluster, playbook) = (self.name().clone(), playbook.name.clone());
        planned.needed_overrides().map_or_else(ManualRepair::Refused, |overrides| {
            ManualRepair::Ready(ManualStart { cluster, playbook, params, overrides })
        })
    }

    /// The open run that keeps an incident's next rung from starting.
    pub fn run_in_the_way(
        &self,
        incident: &Incident,
        response: &Arc<Response>,
        now: Time,
    ) -> Option<&Run> {
        let (_, rung) = IncidentGuards::new(self, incident, response, now).rung()?;
        self.blocking_run(&self.rung_request(incident.id, response, rung)?).map(|(run, _)| run)
    }
}
