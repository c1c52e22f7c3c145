//! The "Needs attention" card. The fleet's has the pressing problems of all clusters, and a cluster's has all of its own.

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
        problems::{OperatorNeed, Problem, ProblemKind, ProblemSubject},
    },
    rules::response::Impact,
};
use quorate_engine::state::EngineState;
use quorate_explain::{
    IncidentView, OutageIncidentView, OutageView, ProblemView, WhySubject, condition::record_of,
    queue::run_subject,
};

/// The most tasks that are listed.
const TASKS_MAX: usize = 20;

/// A problem, with the outage whose symptoms or nodes are listed beneath it.
struct Task<'c> {
    cell: &'c Cell,
    problem: Problem,
    outage: Option<OutageView>,
}

/// One task for each run that waits for an operator, and for each other problem. The incidents of an outage are folded
/// into one task. `shown` is the incident whose page is rendered, which lists its outage itself.
fn tasks(
    cell: &Cell,
    problems: impl Iterator<Item = Problem>,
    shown: Option<IncidentId>,
) -> Vec<Task<'_>> {
    let (outages, mut runs) = (OutageView::all(cell), BTreeSet::new());
    let nested = outages.iter().flat_map(|outage| &outage.incidents).map(|one| one.id);
    let nested: BTreeSet<_> = nested.filter(|id| Some(*id) != shown).collect();
    let problems = problems.filter(|it| it.incident.is_none_or(|id| !nested.contains(&id)));
    let problems = problems.filter(|it| !it.has_waiting_run() || runs.insert(it.run));
    let mut tasks: Vec<_> = problems.map(|problem| Task { cell, problem, outage: None }).collect();
    for outage in outages.into_iter().filter(|one| shown.is_none_or(|id| !one.includes(id))) {
        let head = tasks
            .iter_mut()
            .find(|it| outage.cause.is_some() && it.problem.incident == outage.cause);
        if let Some(head) = head {
            head.outage = Some(outage);
        } else if outage.incidents.iter().any(OutageIncidentView::needs_operator) {
            let problem = Problem::new(
                ProblemKind::Incident,
                ProblemSubject::Cluster,
                outage.since,
                outage.problem.clone(),
            );
            let problem =
                Problem { incident: outage.cause, need: Some(OperatorNeed::Decision), ..problem };
            tasks.push(Task { cell, problem, outage: Some(outage) });
        }
    }
    tasks
}

fn cluster_path(cell: &Cell) -> String {
    format!("/ui/clusters/{}", percent_encode(cell.name().as_str()))
}

/// The card of a cluster's page, which shows some kinds of problem as notices above it.
pub(super) fn cluster_card(cell: &Cell, problems: Vec<Problem>, now: Time) -> Markup {
    use ProblemKind::{BreakerOpen, Isolated, Paused, RecoveryCheck, Warning};
    let problems = problems.into_iter().filter(|it| {
        let has_notice =
            matches!(it.kind, BreakerOpen | Isolated | Paused | RecoveryCheck | Warning);
        it.need.is_some() || !(has_notice || it.is_symptom)
    });
    tasks_card(&render_rows(tasks(cell, problems, None), &cluster_path(cell), now))
}

/// The card of an incident's page: its own run, and the cluster's other pressing problems unless it `is_own_alert`.
pub(super) fn incident_card(
    state: &EngineState,
    cell: &Cell,
    id: IncidentId,
    is_own_alert: bool,
) -> Markup {
    let problems = state.problems(cell).into_iter().filter(|it| {
        if it.incident == Some(id) {
            it.has_waiting_run()
        } else {
            it.is_pressing() && !is_own_alert
        }
    });
    let mut tasks = tasks(cell, problems, Some(id));
    tasks.retain(|task| !is_own_alert || task.problem.incident == Some(id));
    tasks_card(&render_rows(tasks, &format!("/ui/incidents/{id}"), state.now()))
}

/// The rows of the fleet's card. Its page shows the server's problems as notices.
pub(super) fn fleet_rows<'a>(
    clusters: impl Iterator<Item = (&'a Cell, &'a [Problem])>,
    now: Time,
) -> RenderedRows {
    let all = clusters.flat_map(|(cell, problems)| {
        let pressing =
            problems.iter().filter(|it| it.is_pressing() && it.kind != ProblemKind::StoreFailing);
        tasks(cell, pressing.cloned(), None)
    });
    render_rows(all.collect(), "/ui", now)
}

fn render_rows(mut tasks: Vec<Task<'_>>, here: &str, now: Time) -> RenderedRows {
    tasks.sort_by_key(|task| task.problem.rank());
    let rows = tasks.iter().take(TASKS_MAX);
    let rows = rows.map(|task| {
        (format!("{}{}", task.problem.rank(), task.cell.name()), [task.render(here, now)])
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

impl Task<'_> {
    fn title(&self) -> &'static str {
        match (self.problem.need, self.problem.kind, self.problem.impact) {
            (Some(OperatorNeed::Approval), ..) => "Approval needed",
            (Some(OperatorNeed::Parked), ..) => "Run parked",
            (_, kind @ (ProblemKind::BreakerOpen | ProblemKind::DataLoss), _) => kind.title(),
            (_, ProblemKind::Unmanaged, _) => "Repairs stopped",
            (.., Impact::Outage) => "Outage",
            (Some(OperatorNeed::Decision), ..) => "Operator needed",
            (.., Impact::AtRisk) => "At risk",
            (.., Impact::Upkeep) => "Upkeep",
        }
    }

    fn path(&self) -> String {
        match (
            self.problem.run.filter(|_| self.problem.has_waiting_run()),
            record_of(self.cell, &self.problem),
        ) {
            (Some(id), _) | (_, Some(WhySubject::Run(id))) => format!("/ui/runs/{id}"),
            (_, Some(WhySubject::Incident(id))) => format!("/ui/incidents/{id}"),
            (_, Some(WhySubject::Loss(id))) => format!("/ui/losses/{id}"),
            _ if self.outage.is_some() => format!("{}#incidents", cluster_path(self.cell)),
            _ => cluster_path(self.cell),
        }
    }

    fn render(&self, here: &str, now: Time) -> Markup {
        let (Self { cell, problem, outage }, title, path) = (self, self.title(), self.path());
        let run = problem.run.and_then(|id| cell.state.runs.get(&id));
        let waiting = run.filter(|_| problem.has_waiting_run());
        let detail = match (waiting, run) {
            (Some(run), _) => run.parked.as_ref().map_or_else(
                || format!("{} Proposed: {}", problem.summary, run.plan.playbook),
                |parked| parked.why.clone(),
            ),
            (None, Some(_)) => format!("{} A repair is in progress.", problem.summary),
            (None, None) => {
                let incident = problem.incident.and_then(|id| cell.state.incidents.get(&id));
                let call =
                    incident.and_then(|it| Some(it.open_ask_or_escalation.as_ref()?.text.clone()));
                let decision = || Some(IncidentView::summary(cell, incident?).decision?.text);
                format!("{} {}", problem.summary, call.or_else(decision).unwrap_or_default())
            }
        };
        // A problem that has no page of its own shows its next steps here.
        let steps =
            ProblemView::new(cell, problem, (path == cluster_path(cell)).then_some(now)).next;
        html! {
            li.row {
                div {
                    strong { (title) " in " (cell.name()) }
                    @if !problem.kind.stops_quorate() {
                        " " span.muted { (relative_time(waiting.map_or(problem.since, |run| run.at), now)) }
                    }
                    @if let Some(run) = waiting {
                        @let ask = run.approval_request.as_ref().filter(|_| run.is_awaiting_approval());
                        @if let Some((_, ask)) = ask.filter(|_| !cell.is_request_renewable(run, now)) {
                            " " (countdown(ask.until, now))
                        }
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
}
