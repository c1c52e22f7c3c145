//! The "Needs attention" card: outages, and everything that waits for an operator.

use std::collections::BTreeSet;

use maud::{Markup, html};

use super::{
    condition::{ClusterCondition, ConditionSeverity},
    outages,
    shards::RenderedRows,
};
use crate::{
    ui::widgets::{card, countdown, relative_time, render_labels, text_with_code_spans},
    views::{OutageIncidentView, OutageView, QueueEntryView, problem, queue::run_subject},
};
use quorate_domain::{
    base::{id::IncidentId, text::sentence, time::Time},
    cell::{Cell, admission::Waiter},
    etcd::recovery::loss::LossRecord,
    incident::{Incident, reason::Reason},
    rules::response::RepairComponent,
    run::{parking, state::Run},
};
use quorate_engine::state::EngineState;

/// The most tasks that are listed.
const TASKS_MAX: usize = 20;

enum OperatorTask<'a> {
    Run(&'a Run),
    /// quorate has stopped managing the cluster, for this reason.
    Unmanaged(String),
    /// A critical cluster, with its main incident.
    Outage(Option<&'a Incident>),
    Incident(&'a Incident, &'a str),
    Loss(&'a LossRecord),
    /// The circuit breaker is open: since when, and why.
    Breaker(Time, String),
    /// An outage that needs an operator only for the incidents beneath it.
    Group {
        cause: Option<IncidentId>,
        problem: String,
        since: Time,
    },
}

/// A task, with the outage whose symptoms or nodes are listed beneath it.
type TaskEntry<'a> = (OperatorTask<'a>, Option<OutageView>);

impl OperatorTask<'_> {
    /// Runs come first, because approval requests expire. Node repairs can be many, so they follow the outages.
    fn sort_rank(&self) -> u8 {
        match self {
            Self::Run(run) if run.plan.scope.includes_control_plane() => 0,
            Self::Unmanaged(_) | Self::Outage(_) | Self::Breaker(..) => 1,
            Self::Run(_) | Self::Group { .. } => 2,
            Self::Incident(..) | Self::Loss(_) => 3,
        }
    }

    fn incident(&self) -> Option<IncidentId> {
        match self {
            Self::Run(run) => run.incident,
            Self::Outage(main) => main.map(|one| one.id),
            Self::Incident(one, _) => Some(one.id),
            Self::Group { cause, .. } => *cause,
            Self::Unmanaged(_) | Self::Loss(_) | Self::Breaker(..) => None,
        }
    }

    /// The task's page, below `/ui/`.
    fn page_path(&self, cell: &Cell) -> String {
        match self {
            Self::Run(run) => format!("runs/{}", run.id),
            Self::Outage(Some(one)) | Self::Incident(one, _) => format!("incidents/{}", one.id),
            Self::Outage(None) | Self::Unmanaged(_) | Self::Breaker(..) => {
                format!("clusters/{}", cell.name())
            }
            Self::Group { cause: Some(cause), .. } => format!("incidents/{cause}"),
            Self::Group { cause: None, .. } => format!("clusters/{}#incidents", cell.name()),
            Self::Loss(loss) => format!("losses/{}", loss.id),
        }
    }
}

pub(super) fn is_outage(state: &EngineState, cell: &Cell) -> bool {
    ClusterCondition::of_cluster(state, cell).0 == ConditionSeverity::Critical
}

/// The open incident that best explains the cluster's state. With `part`, only incidents about that component, such as
/// etcd or the API servers, are considered. If that incident is a symptom, this is its cause.
pub(super) fn main_incident(cell: &Cell, part: Option<RepairComponent>) -> Option<&Incident> {
    let about = |one: &Incident| Some(cell.response(one.subject.response.as_str())?.about);
    let open = cell.state.open_incidents().filter(|one| part.is_none() || about(one) == part);
    let main = open.min_by_key(|one| {
        let reason = one.standing.as_ref().and_then(|it| Reason::parse(it.reason.as_deref()?));
        (!cell.is_quorum_outage(one), Reason::incident_sort_key(reason, one.is_repairing()))
    })?;
    Some(cell.open_cause_of(main).unwrap_or(main))
}

/// The "Needs attention" entry for a cluster that is down or whose cell has stopped. `asking` are the runs that wait
/// for an operator. Returns `None` if one of them belongs to the outage's incident, because it has its own entry.
fn outage_task<'a>(
    state: &EngineState,
    cell: &'a Cell,
    asking: &[&Run],
) -> Option<OperatorTask<'a>> {
    if let Some(cause) = state.why_stopped(cell.name()) {
        return Some(OperatorTask::Unmanaged(cause));
    }
    if !is_outage(state, cell) {
        return None;
    }
    let is_etcd = ClusterCondition::of_etcd(cell).0 == ConditionSeverity::Critical;
    let main = main_incident(
        cell,
        Some(if is_etcd { RepairComponent::Etcd } else { RepairComponent::Api }),
    );
    let is_covered =
        main.is_some_and(|main| asking.iter().any(|run| run.incident == Some(main.id)));
    (!is_covered).then_some(OperatorTask::Outage(main))
}

fn operator_tasks<'a>(state: &EngineState, cell: &'a Cell) -> Vec<OperatorTask<'a>> {
    let runs: Vec<&Run> = cell.state.open_runs().filter(|run| run.waits_for_operator()).collect();
    let outage = outage_task(state, cell, &runs);
    let breaker = cell.disruption_status(state.now()).breaker;
    let breaker = breaker.map(|(since, text)| OperatorTask::Breaker(since, text));
    let main =
        if let Some(OperatorTask::Outage(Some(main))) = &outage { Some(main.id) } else { None };
    let others = cell.state.open_incidents().filter(|one| Some(one.id) != main);
    let incidents = others
        .filter(|one| !one.is_repairing())
        .filter_map(|one| Some(OperatorTask::Incident(one, &one.operator_call.as_ref()?.text)));
    let losses = cell
        .state
        .losses
        .values()
        .filter(|loss| loss.needs_acknowledgement())
        .map(OperatorTask::Loss);
    let runs = runs.into_iter().map(OperatorTask::Run);
    runs.chain(outage).chain(breaker).chain(incidents).chain(losses).collect()
}

/// The cluster's tasks, with those of each outage's symptoms or nodes folded into one entry. `shown` is the incident
/// whose page is rendered. That page lists its outage itself, and keeps the entry of its own run.
fn task_entries<'a>(
    state: &EngineState,
    cell: &'a Cell,
    shown: Option<IncidentId>,
) -> Vec<TaskEntry<'a>> {
    let outages = OutageView::all(cell);
    let nested = outages.iter().flat_map(|outage| &outage.incidents).map(|one| one.id);
    let nested: BTreeSet<IncidentId> = nested.filter(|id| Some(*id) != shown).collect();
    let tasks = operator_tasks(state, cell).into_iter();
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

/// The "Needs attention" card for the page of the incident `shown`, or else of the cluster. It omits the entries that
/// link to that page.
pub(super) fn cluster_tasks_card(
    state: &EngineState,
    cell: &Cell,
    shown: Option<IncidentId>,
) -> Markup {
    let path =
        shown.map_or_else(|| format!("clusters/{}", cell.name()), |id| format!("incidents/{id}"));
    let entries = task_entries(state, cell, shown).into_iter();
    let others = entries.filter(|(task, _)| task.page_path(cell) != path);
    tasks_card(&render_task_rows(others.map(|entry| (cell, entry)).collect(), state.now()))
}

pub(super) fn task_rows<'a>(
    state: &EngineState,
    cells: impl Iterator<Item = &'a Cell>,
) -> RenderedRows {
    let all = cells.flat_map(|cell| {
        task_entries(state, cell, None).into_iter().map(move |entry| (cell, entry))
    });
    render_task_rows(all.collect(), state.now())
}

fn render_task_rows(mut tasks: Vec<(&Cell, TaskEntry<'_>)>, now: Time) -> RenderedRows {
    tasks.sort_by_key(|(_, (task, _))| task.sort_rank());
    let rows = tasks.iter().take(TASKS_MAX).map(|(cell, entry)| {
        (format!("{}{}", entry.0.sort_rank(), cell.name()), [task_row(cell, entry, now)])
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

fn describe_outage(cell: &Cell, main: Option<&Incident>) -> String {
    let Some(main) = main else {
        let problem = if ClusterCondition::of_etcd(cell).0 == ConditionSeverity::Critical {
            problem::describe_etcd(cell)
        } else {
            "The Kubernetes API is down.".to_owned()
        };
        return format!("{problem} No incident is open for it, so check that its alerts arrive.");
    };
    let status = match &main.standing {
        _ if main.is_repairing() => "A repair is in progress.",
        Some(decision) => decision.text.as_str(),
        None => "",
    };
    format!("{} {status}", problem::describe_subject(cell, &main.subject))
}

fn task_row(cell: &Cell, (task, outage): &TaskEntry<'_>, now: Time) -> Markup {
    let (title, detail, since) = match task {
        OperatorTask::Run(run) => match &run.parked {
            Some(parked) => ("Run parked", parking::cause(parked).to_owned(), Some(run.at)),
            None => ("Approval needed", problem::describe_run_target(cell, run), Some(run.at)),
        },
        OperatorTask::Unmanaged(cause) => {
            ("Repairs stopped", format!("{} Restart quorate.", sentence(cause)), None)
        }
        OperatorTask::Outage(main) => {
            ("Outage", describe_outage(cell, *main), main.map(|one| one.opened_at))
        }
        OperatorTask::Incident(one, text) => {
            let queued = QueueEntryView::find(cell, Waiter::Incident(one.id));
            let detail = queued.map_or_else(|| (*text).to_owned(), |entry| entry.describe());
            ("Operator needed", detail, Some(one.opened_at))
        }
        OperatorTask::Breaker(since, text) => ("Circuit breaker open", text.clone(), Some(*since)),
        OperatorTask::Group { problem, since, .. } => ("Outage", problem.clone(), Some(*since)),
        OperatorTask::Loss(loss) => ("Possible data loss", loss.loss.describe(), Some(loss.at)),
    };
    html! {
        li.row {
            div {
                strong { (title) " in " (cell.name()) }
                @if let Some(since) = since { " " span.muted { (relative_time(since, now)) } }
                @if let OperatorTask::Run(run) = task {
                    @if let Some((_, ask)) = run.ask.as_ref().filter(|_| run.is_awaiting_approval()) { " " (countdown(ask.until, now)) }
                    " " (render_labels(&run_subject(cell, run)))
                }
                p { (text_with_code_spans(&sentence(&detail))) }
                @if let Some(outage) = outage { (outages::incident_list(outage)) }
            }
            a.button.primary href={ "/ui/" (task.page_path(cell)) } aria-label={ "Review: " (title) " in " (cell.name()) } { "Review" }
        }
    }
}
