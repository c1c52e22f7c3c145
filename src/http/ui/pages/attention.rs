//! The "Needs attention" card, which shows current problems. The fleet's has outages and everything that waits for an
//! operator. A cluster's has all its problems.

use std::collections::BTreeSet;

use maud::{Markup, html};

use super::{outages, shards::RenderedRows};
use crate::ui::{
    steps::render_step,
    widgets::{
        card, countdown, percent_encode, relative_time, render_labels, text_with_code_spans,
    },
};
use quorate_domain::{
    base::{id::IncidentId, text::sentence, time::Time},
    cell::{
        Cell,
        admission::Waiter,
        problems::{Impact, Problem, ProblemKind, ProblemSubject},
    },
    incident::{Incident, reason::Reason},
    run::{parking, state::Run},
};
use quorate_engine::state::EngineState;
use quorate_explain::{
    OutageIncidentView, OutageView, ProblemView, QueueEntryView, queue::run_subject,
};

/// The most tasks that are listed.
const TASKS_MAX: usize = 20;

enum OperatorTask<'a> {
    /// A problem whose run waits for an operator.
    Run(&'a Run, Problem),
    /// Any other problem.
    Problem(Problem),
    /// quorate has stopped managing the cluster, for this reason.
    Unmanaged(String),
    /// An outage that needs an operator only for the incidents beneath it.
    Group { cause: Option<IncidentId>, problem: String, since: Time },
}

/// A task, with the outage whose symptoms or nodes are listed beneath it.
type TaskEntry<'a> = (OperatorTask<'a>, Option<OutageView>);

impl OperatorTask<'_> {
    /// Runs come first, because approval requests expire. Node repairs can be many, so they follow the outages.
    fn sort_rank(&self) -> u8 {
        match self {
            Self::Run(run, _) if run.plan.scope.includes_control_plane() => 0,
            Self::Problem(one)
                if one.impact == Impact::Outage || one.kind == ProblemKind::BreakerOpen =>
            {
                1
            }
            Self::Unmanaged(_) => 1,
            Self::Run(..) | Self::Group { .. } => 2,
            Self::Problem(one) if one.impact == Impact::AtRisk => 3,
            Self::Problem(_) => 4,
        }
    }

    fn incident(&self) -> Option<IncidentId> {
        match self {
            Self::Run(run, problem) => run.incident.or(problem.incident),
            Self::Problem(problem) => problem.incident,
            Self::Group { cause, .. } => *cause,
            Self::Unmanaged(_) => None,
        }
    }

    /// The path of the task's page.
    fn page_path(&self, cell: &Cell) -> String {
        match (self, self.incident()) {
            (Self::Run(run, _), _) => format!("/ui/runs/{}", run.id),
            (_, Some(incident)) => format!("/ui/incidents/{incident}"),
            (Self::Problem(Problem { subject: ProblemSubject::Loss(id), .. }), _) => {
                format!("/ui/losses/{id}")
            }
            (Self::Problem(Problem { subject: ProblemSubject::Run(id), .. }), _) => {
                format!("/ui/runs/{id}")
            }
            (Self::Group { .. }, _) => format!("{}#incidents", cluster_path(cell)),
            (Self::Problem(_) | Self::Unmanaged(_), _) => cluster_path(cell),
        }
    }
}

fn cluster_path(cell: &Cell) -> String {
    format!("/ui/clusters/{}", percent_encode(cell.name().as_str()))
}

pub(super) fn is_outage(state: &EngineState, cell: &Cell) -> bool {
    let worst = cell.problems(state.now()).first().map(|problem| problem.impact);
    worst == Some(Impact::Outage) || state.why_stopped(cell.name()).is_some()
}

/// The open incident that best explains the cluster's state. If that incident is a symptom, this is its cause.
pub(super) fn main_incident(cell: &Cell) -> Option<&Incident> {
    let main = cell.state.open_incidents().min_by_key(|one| {
        let reason = one.standing.as_ref().and_then(|it| Reason::parse(it.reason.as_deref()?));
        (!cell.is_quorum_outage(one), Reason::incident_sort_key(reason, one.is_repairing()))
    })?;
    Some(cell.open_cause_of(main).unwrap_or(main))
}

/// Whether a problem is an outage, or stays as it is until an operator acts.
fn is_pressing(cell: &Cell, problem: &Problem) -> bool {
    match problem.incident.and_then(|id| cell.state.incidents.get(&id)) {
        _ if problem.impact == Impact::Outage || problem.kind == ProblemKind::BreakerOpen => true,
        _ if problem.run.is_some() => false,
        Some(incident) => incident.operator_call.is_some(),
        None => problem.impact == Impact::AtRisk,
    }
}

/// Whether a cluster's page shows a problem as a notice above this card.
fn has_notice(problem: &Problem) -> bool {
    use ProblemKind::{BreakerOpen, Isolated, Paused, RecoveryCheck, Warning};
    matches!(problem.kind, BreakerOpen | Isolated | Paused | RecoveryCheck | Warning)
}

/// One task for each run that waits for an operator, and for each other problem that is `wanted`.
fn operator_tasks<'a>(
    state: &EngineState,
    cell: &'a Cell,
    wanted: impl Fn(&Problem) -> bool,
) -> Vec<OperatorTask<'a>> {
    let mut listed = BTreeSet::new();
    let tasks = cell.problems(state.now()).into_iter().filter_map(|problem| {
        match problem
            .run
            .and_then(|id| cell.state.runs.get(&id))
            .filter(|run| run.waits_for_operator())
        {
            Some(run) => listed.insert(run.id).then_some(OperatorTask::Run(run, problem)),
            None => wanted(&problem).then_some(OperatorTask::Problem(problem)),
        }
    });
    tasks.collect()
}

/// Folds the tasks of each outage's symptoms or nodes into one entry. `shown` is the incident whose page is rendered.
/// That page lists its outage itself, and keeps the entry of its own run.
fn task_entries<'a>(
    cell: &'a Cell,
    tasks: Vec<OperatorTask<'a>>,
    shown: Option<IncidentId>,
) -> Vec<TaskEntry<'a>> {
    let outages = OutageView::all(cell);
    let nested = outages.iter().flat_map(|outage| &outage.incidents).map(|one| one.id);
    let nested: BTreeSet<IncidentId> = nested.filter(|id| Some(*id) != shown).collect();
    let tasks = tasks.into_iter();
    let tasks = tasks.filter(|task| task.incident().is_none_or(|id| !nested.contains(&id)));
    let mut entries: Vec<TaskEntry<'a>> = tasks.map(|task| (task, None)).collect();
    for outage in outages.into_iter().filter(|one| shown.is_none_or(|id| !one.includes(id))) {
        let cause = outage.cause;
        let head = entries.iter().position(|(task, _)| cause.is_some() && task.incident() == cause);
        if let Some(head) = head {
            entries[head].1 = Some(outage);
        } else if outage.incidents.iter().any(OutageIncidentView::needs_operator) {
            let (problem, since) = (outage.problem.clone(), outage.since);
            entries.push((OperatorTask::Group { cause, problem, since }, Some(outage)));
        }
    }
    entries
}

/// The "Needs attention" card for the page of the incident `shown`, or else of the cluster.
pub(super) fn cluster_tasks_card(
    state: &EngineState,
    cell: &Cell,
    shown: Option<IncidentId>,
) -> Markup {
    let (here, tasks) = match shown {
        Some(id) => {
            let is_other = |one: &Problem| one.incident != shown && is_pressing(cell, one);
            (format!("/ui/incidents/{id}"), operator_tasks(state, cell, is_other))
        }
        None => (cluster_path(cell), operator_tasks(state, cell, |one| !has_notice(one))),
    };
    let entries = task_entries(cell, tasks, shown).into_iter().map(|entry| (cell, entry));
    tasks_card(&render_task_rows(entries.collect(), &here, state.now()))
}

/// The "Needs attention" card with only the run of this incident.
pub(super) fn own_tasks_card(state: &EngineState, cell: &Cell, id: IncidentId) -> Markup {
    let tasks = operator_tasks(state, cell, |_| false).into_iter();
    let own = tasks.filter(|task| task.incident() == Some(id)).map(|task| (cell, (task, None)));
    tasks_card(&render_task_rows(own.collect(), &format!("/ui/incidents/{id}"), state.now()))
}

pub(super) fn task_rows<'a>(
    state: &EngineState,
    cells: impl Iterator<Item = &'a Cell>,
) -> RenderedRows {
    let all = cells.flat_map(|cell| {
        let mut tasks = operator_tasks(state, cell, |problem| is_pressing(cell, problem));
        tasks.extend(state.why_stopped(cell.name()).map(OperatorTask::Unmanaged));
        task_entries(cell, tasks, None).into_iter().map(move |entry| (cell, entry))
    });
    render_task_rows(all.collect(), "/ui", state.now())
}

fn render_task_rows(mut tasks: Vec<(&Cell, TaskEntry<'_>)>, here: &str, now: Time) -> RenderedRows {
    tasks.sort_by_key(|(_, (task, _))| task.sort_rank());
    let rows = tasks.iter().take(TASKS_MAX).map(|(cell, entry)| {
        (format!("{}{}", entry.0.sort_rank(), cell.name()), [task_row(cell, entry, here, now)])
    });
    RenderedRows::new(0, tasks.len(), rows)
}

/// The card, or nothing if there are no tasks.
pub(super) fn tasks_card(tasks: &RenderedRows) -> Markup {
    if tasks.total == 0 {
        return html! {};
    }
    let body = html! {
        ul.rows { @for [row] in tasks.page(0).take(TASKS_MAX) { (row) } }
        @if tasks.total > TASKS_MAX { p.muted { (tasks.total - TASKS_MAX) " more will appear as these are resolved." } }
    };
    card("Needs attention", body)
}

/// A problem's title, and its summary with the reason for which its incident waits.
fn describe_problem(cell: &Cell, problem: &Problem) -> (&'static str, String) {
    let incident = problem.incident.and_then(|id| cell.state.incidents.get(&id));
    let request = incident.and_then(|one| one.operator_call.as_ref());
    let title = match (problem.kind, problem.impact) {
        (ProblemKind::BreakerOpen, _) => "Circuit breaker open",
        (ProblemKind::DataLoss, _) => "Possible data loss",
        (_, Impact::Outage) => "Outage",
        _ if request.is_some() => "Operator needed",
        (_, Impact::AtRisk) => "At risk",
        (_, Impact::Upkeep) => "Upkeep",
    };
    let queued = incident.and_then(|one| QueueEntryView::find(cell, Waiter::Incident(one.id)));
    let status = match request.or(incident.and_then(|one| one.standing.as_ref())) {
        _ if problem.run.is_some() => Some("A repair is in progress.".to_owned()),
        decision => queued.map(|entry| entry.describe()).or(decision.map(|one| one.text.clone())),
    };
    (title, format!("{} {}", problem.summary, status.unwrap_or_default()))
}

fn task_row(cell: &Cell, (task, outage): &TaskEntry<'_>, here: &str, now: Time) -> Markup {
    let ((title, detail), since) = match task {
        OperatorTask::Run(run, problem) => match &run.parked {
            Some(parked) => (("Run parked", parking::cause(parked).to_owned()), Some(run.at)),
            None => (
                ("Approval needed", format!("{} Proposed: {}", problem.summary, run.plan.playbook)),
                Some(run.at),
            ),
        },
        OperatorTask::Problem(problem) => (describe_problem(cell, problem), Some(problem.since)),
        OperatorTask::Unmanaged(cause) => {
            (("Repairs stopped", format!("{} Restart quorate.", sentence(cause))), None)
        }
        OperatorTask::Group { problem, since, .. } => (("Outage", problem.clone()), Some(*since)),
    };
    let path = task.page_path(cell);
    // A problem that has no page of its own shows its next steps here.
    let steps = match task {
        OperatorTask::Problem(problem) if problem.run.is_none() && path == cluster_path(cell) => {
            ProblemView::advised(cell, problem, now).next
        }
        _ => Vec::new(),
    };
    html! {
        li.row {
            div {
                strong { (title) " in " (cell.name()) }
                @if let Some(since) = since { " " span.muted { (relative_time(since, now)) } }
                @if let OperatorTask::Run(run, _) = task {
                    @if let Some((_, ask)) = run.ask.as_ref().filter(|_| run.is_awaiting_approval() && !cell.is_request_renewable(run, now)) { " " (countdown(ask.until, now)) }
                    " " (render_labels(&run_subject(cell, run)))
                }
                p { (text_with_code_spans(&sentence(&detail))) }
                @for step in &steps { (render_step(step, here)) }
                @if let Some(outage) = outage { (outages::incident_list(outage)) }
            }
            @if path != here {
                a.button.primary href=(path) aria-label={ "Review: " (title) " in " (cell.name()) } { "Review" }
            }
        }
    }
}
