//! Tracks which rungs, guards, steps and undos the scenarios reached.
//!
//! Only playbooks that an alert can start are counted: those in ladders, and those that they call.

use std::{collections::BTreeSet, fmt};

use quorate_domain::{
    base::id::PlaybookName,
    incident::{IncidentEvent, reason::Reason},
    journal::{cluster::ClusterState, record::Record},
    rules::{
        Rules,
        playbook::model::{Step, StepKind, nested_steps},
        response::{MaxUnhealthy, Response},
    },
    run::{
        event::{CleanupList, RunEvent},
        path::Path,
        plan::Plan,
    },
};

/// The kinds of rule elements that coverage counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RuleElementKind {
    /// A rung was dispatched.
    Rung,
    /// One of the response's guards blocked or delayed a repair.
    Guard,
    /// A step was done.
    Step,
    /// A step was rolled back.
    Undo,
}

impl RuleElementKind {
    /// Every kind, in report order.
    pub const ALL: [Self; 4] = [Self::Rung, Self::Guard, Self::Step, Self::Undo];
}

impl fmt::Display for RuleElementKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rung => "rung",
            Self::Guard => "guard",
            Self::Step => "step",
            Self::Undo => "undo",
        })
    }
}

/// A rule element: its kind, its response or playbook, and its name.
type RuleElement = (RuleElementKind, String, String);

/// All elements of the rules, and the subset that was reached.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    all: BTreeSet<RuleElement>,
    reached: BTreeSet<RuleElement>,
}

impl Coverage {
    /// Lists the elements of these rules, with none reached yet.
    pub fn of(rules: &Rules) -> Self {
        let mut all = BTreeSet::new();
        for response in rules.responses.values() {
            let name = response.name.to_string();
            all.extend(
                effective_guards(response)
                    .map(|guard| (RuleElementKind::Guard, name.clone(), guard.to_string())),
            );
            for (index, one) in response.ladder.iter().enumerate() {
                all.insert((RuleElementKind::Rung, name.clone(), rung_label(index, &one.playbook)));
                if let Some(playbook) = rules.playbooks.get(&one.playbook) {
                    collect_step_elements(&playbook.name, &playbook.steps, &mut all);
                }
            }
        }
        Self { all, reached: BTreeSet::new() }
    }

    /// Marks the element that a journal record reached. `state` is the state after that record.
    pub(super) fn mark_reached(&mut self, record: &Record, state: &ClusterState) {
        self.reached.extend(element_reached_by(record, state));
    }

    /// How many of a kind were reached, and how many there are.
    pub fn reached_and_total(&self, part: RuleElementKind) -> (usize, usize) {
        let all = self.all.iter().filter(|(kind, ..)| *kind == part);
        (all.clone().filter(|item| self.reached.contains(item)).count(), all.count())
    }

    /// The elements that were not reached, each as its kind, its response or playbook, and its name.
    pub fn missed(&self) -> impl Iterator<Item = &(RuleElementKind, String, String)> {
        self.all.difference(&self.reached)
    }
}

fn rung_label(index: usize, playbook: &PlaybookName) -> String {
    format!("{} ({playbook})", index + 1)
}

/// The response's guards that can take effect. `tolerance`, the time that a subject must be unhealthy before a repair,
/// can do so only if it is longer than the grace period.
fn effective_guards(response: &Response) -> impl Iterator<Item = Reason> {
    let guards = &response.guards;
    let all = [
        (Reason::Grace, true),
        (Reason::Tolerance, guards.tolerance > response.grace.r#for),
        (Reason::Cooldown, !guards.cooldown.is_zero()),
        (Reason::Backoff, !guards.backoff.initial.is_zero()),
        (Reason::Attempts, true),
        (Reason::Budget, guards.max_unhealthy_nodes != MaxUnhealthy::default()),
    ];
    all.into_iter().filter(|(_, is_set)| *is_set).map(|(reason, _)| reason)
}

/// Adds the steps and undos to `all`. A loop or call is represented by the steps inside it.
fn collect_step_elements(playbook: &PlaybookName, of: &[Step], all: &mut BTreeSet<RuleElement>) {
    for step in of {
        let item = |part| (part, playbook.to_string(), step.name.clone());
        match nested_steps(step) {
            Some(inner) => {
                collect_step_elements(called_playbook(step).unwrap_or(playbook), inner, all);
            }
            None => drop(all.insert(item(RuleElementKind::Step))),
        }
        if !step.undo.is_empty() {
            all.insert(item(RuleElementKind::Undo));
        }
    }
}

fn called_playbook(step: &Step) -> Option<&PlaybookName> {
    if let StepKind::Call { playbook, .. } = &step.kind { Some(playbook) } else { None }
}

fn element_reached_by(record: &Record, state: &ClusterState) -> Option<RuleElement> {
    match record {
        Record::Incident(record) => {
            let response = state.incidents.get(&record.incident)?.subject.response.to_string();
            match &record.event {
                IncidentEvent::Dispatched { playbook, rung: index, .. }
                | IncidentEvent::DiagnosticStarted { playbook, rung: index, .. } => {
                    Some((RuleElementKind::Rung, response, rung_label(*index, playbook)))
                }
                IncidentEvent::Decided { reason, .. } => {
                    Some((RuleElementKind::Guard, response, reason.clone()?))
                }
                _ => None,
            }
        }
        Record::Run(record) => {
            let (part, path) = match &record.event {
                RunEvent::StepDone { step, .. } => (RuleElementKind::Step, step),
                RunEvent::EntryDone { entry, .. } if entry.list == CleanupList::Undo => {
                    (RuleElementKind::Undo, &entry.step)
                }
                _ => return None,
            };
            let plan = &state.runs.get(&record.run)?.plan;
            Some((part, defining_playbook(plan, path).to_string(), path.name().to_owned()))
        }
        _ => None,
    }
}

/// The playbook that a step is written in: the innermost call around it, else the run's own.
fn defining_playbook<'p>(plan: &'p Plan, step: &Path) -> &'p PlaybookName {
    let mut scopes = std::iter::successors(Some(step.scope()), |scope| {
        (!scope.is_root()).then(|| scope.scope())
    });
    scopes.find_map(|scope| called_playbook(plan.step(&scope)?)).unwrap_or(&plan.playbook)
}
