//! Arranges an operator's next steps: those of the run that a page shows, then those of the cluster's current problems.
//! It reads only views.

use super::{
    ClusterView, LossView, MemberView, NextStepView, ProblemView, RunView, StepView, WhyView,
    status::{HEARTBEAT_ALERT, NOTIFICATION_ALERT},
};
use quorate_domain::{
    base::text::{self, sentence},
    cell::problems::{Command, ProblemKind},
    host::machines::OUT_OF_SERVICE_TAINT,
    rules::response::Impact,
};

/// The most problems whose steps a page shows beside those of its own subject.
const OTHER_PROBLEMS_MAX: usize = 5;

/// The kinds of problem that matter on every page of their cluster.
const ALWAYS_MENTIONED: [ProblemKind; 4] = [
    ProblemKind::Paused,
    ProblemKind::DataLoss,
    ProblemKind::ChannelFailing,
    ProblemKind::NoChannel,
];

pub(super) fn steps(view: &WhyView) -> Vec<NextStepView> {
    let problems = view.evidence.iter().flat_map(|cluster| &cluster.problems);
    let (urgent, problems): (Vec<_>, Vec<_>) = problems.partition(|problem| {
        [ProblemKind::Split, ProblemKind::StoreFailing, ProblemKind::Unmanaged]
            .iter()
            .any(|kind| problem.is(*kind))
    });
    let mut next: Vec<_> = urgent.iter().flat_map(|problem| problem.next.clone()).collect();
    next.extend(for_rebuilt_member(view).map(NextStepView::say));
    // An earlier run's advice is outdated, except for what that run left behind.
    if let Some((last, earlier)) = view.runs.split_last() {
        next.extend(run_steps(last));
        next.extend(earlier.iter().rev().flat_map(leftover_steps));
    }
    next.extend(view.losses.iter().flat_map(loss_steps));
    let incident = view.incident.as_ref().map(|incident| incident.id);
    let problems = problems.into_iter().filter(|problem| !is_advised_by_records(view, problem));
    let (own, others): (Vec<_>, Vec<_>) =
        problems.partition(|problem| incident.is_some() && problem.incident == incident);
    let is_busy = !own.is_empty() || view.runs.iter().any(|run| run.finished_at.is_none());
    for step in own.iter().flat_map(|problem| &problem.next) {
        if !next.contains(step) {
            next.push(step.clone());
        }
    }
    next.extend(
        failure_step(view).filter(|step| next.iter().all(|one| one.command != step.command)),
    );
    let others = others
        .into_iter()
        .filter(|problem| !(is_busy || view.is_own_alert()) || is_worth_mentioning(view, problem));
    if let Some(cluster) = &view.evidence {
        add_problem_steps(cluster, others, &mut next);
    }
    next.extend(view.runs.iter().flat_map(operator_notes).map(NextStepView::say));
    next.extend(for_unmatched_alert(view).map(NextStepView::say));
    next
}

/// The step for a failed run that only a request has followed, unless its incident has closed since.
fn failure_step(view: &WhyView) -> Option<NextStepView> {
    let is_open = view.incident.as_ref().is_none_or(|incident| incident.outcome.is_none());
    let run = view.runs.iter().rfind(|run| run.state != "awaiting_approval");
    let run = run.filter(|run| is_open && run.state == "failed" && run.leftovers.is_empty())?;
    let text = if view.runs.last()?.id == run.id {
        "Fix the cause above, or the next attempt may fail too. See every step".to_owned()
    } else {
        format!("{} has failed in this incident. To see why", run.playbook)
    };
    Some(NextStepView::with(text, Command::InspectRun(run.id)))
}

/// Whether the steps of the page's own runs and loss records already deal with a problem.
fn is_advised_by_records(view: &WhyView, problem: &ProblemView) -> bool {
    let names = |label: &str, id: String| problem.subject.get(label) == Some(&id);
    view.losses.iter().any(|loss| names("loss", loss.id.to_string()))
        || view.runs.iter().any(|run| {
            let has_leftovers = !run.leftovers.is_empty();
            let reviews = |step: &NextStepView| step.typed == Some(Command::ReviewRun(run.id));
            problem.run == Some(run.id) || (has_leftovers && problem.next.iter().any(reviews))
        })
}

/// Whether another problem belongs on the page of a repair that is under way. One with an incident or a run has a page
/// of its own, and no advice may have the operator change a cluster that a run is working on.
fn is_worth_mentioning(view: &WhyView, problem: &ProblemView) -> bool {
    let Some(cluster) = &view.evidence else { return false };
    let is_working = |run: &RunView| {
        !run.routine
            && ["planned", "running", "undoing", "finalizing"].contains(&run.state.as_str())
    };
    let is_repairing = cluster.cluster_wide_repair().is_some() || view.runs.iter().any(is_working);
    let has_outage = cluster.problems.iter().any(|one| one.has_impact(Impact::Outage));
    match problem {
        _ if ALWAYS_MENTIONED.iter().any(|kind| problem.is(*kind)) => true,
        _ if problem.incident.is_some() || problem.run.is_some() => false,
        _ if problem.is(ProblemKind::Warning) => !is_repairing,
        _ if has_outage && !problem.has_impact(Impact::Outage) => false,
        _ => problem.is(ProblemKind::BreakerOpen) || !is_repairing,
    }
}

/// Adds the steps of the first few problems, each introduced by its summary. A step that was given is not repeated.
fn add_problem_steps<'a>(
    cluster: &ClusterView,
    problems: impl Iterator<Item = &'a ProblemView>,
    next: &mut Vec<NextStepView>,
) {
    let mut problems = problems.filter(|problem| !problem.symptom).peekable();
    for problem in problems.by_ref().take(OTHER_PROBLEMS_MAX) {
        let is_given = |step: &NextStepView| {
            step.command.is_some() && next.iter().any(|one| one.command == step.command)
        };
        if !problem.next.is_empty() && problem.next.iter().all(is_given) {
            next.push(NextStepView::say(&problem.summary));
        } else {
            next.extend(problem.introduced_steps());
        }
    }
    if problems.peek().is_some() {
        let text = format!("See {}", text::count(problems.count(), "more problem"));
        next.push(NextStepView::with(text, Command::InspectCluster(cluster.name.clone())));
    }
}

/// The steps for some of a cluster's problems, on a page that states the first of them in its heading.
pub fn for_problems(cluster: &ClusterView, problems: &[&ProblemView]) -> Vec<NextStepView> {
    let Some((first, others)) = problems.split_first() else { return Vec::new() };
    let mut next =
        if first.next.is_empty() { first.introduced_steps() } else { first.next.clone() };
    add_problem_steps(cluster, others.iter().copied(), &mut next);
    next
}

/// The steps for some of a cluster's problems, on a page that states none of them elsewhere.
pub fn for_unstated_problems(
    cluster: &ClusterView,
    problems: &[&ProblemView],
) -> Vec<NextStepView> {
    let mut next = Vec::new();
    add_problem_steps(cluster, problems.iter().copied(), &mut next);
    next
}

/// What to say when the operator has no next step.
pub fn idle_step(view: &WhyView) -> NextStepView {
    match (view.runs.last(), &view.evidence) {
        (Some(run), _) if run.finished_at.is_none() => idle_run_step(run),
        (_, Some(cluster)) => idle_cluster_step(cluster),
        (_, None) => NextStepView::say(NO_ACTION),
    }
}

const NO_ACTION: &str = "No action is needed.";

/// What to say when no problem of a cluster has a step to show.
pub fn idle_cluster_step(cluster: &ClusterView) -> NextStepView {
    // A cluster has no problems until its first probe.
    let is_verdict_good =
        ["healthy", "single", "not_configured"].contains(&cluster.verdict.as_str());
    if cluster.problems.is_empty() && is_verdict_good {
        return NextStepView::say(NO_ACTION);
    }
    NextStepView::with("See the cluster's state", Command::InspectCluster(cluster.name.clone()))
}

/// What to say when [`run_steps`] has no step for the operator.
pub fn idle_run_step(run: &RunView) -> NextStepView {
    let text = match run.outcome.as_deref() {
        None if run.queue.is_some() => "The run continues by itself when its turn comes. Follow it",
        None => "Wait, and do not change the cluster by hand. Follow the run",
        Some("succeeded") => "The run needs nothing more. See the cluster's state",
        Some(_) if run.incident.is_none() => "See the cluster's state",
        Some(_) => "See the cluster's state and the next attempt",
    };
    let command = if run.outcome.is_some() {
        Command::ReviewCluster(run.cluster.clone())
    } else {
        Command::WatchRun(run.id)
    };
    NextStepView::with(text, command)
}

/// The steps for a run that needs approval, is parked, or has left changes behind.
pub fn run_steps(run: &RunView) -> Vec<NextStepView> {
    let (id, mut next) = (run.id, Vec::new());
    if let Some(ask) = run.ask.as_ref().filter(|ask| ask.open) {
        let lead =
            if ask.attest_off.is_some() { "Once the node's machine is off" } else { "To approve" };
        next.push(NextStepView::with(lead, ask.granting_command(run)));
        next.push(NextStepView::with("To deny", Command::Deny(id)));
        let then = if ask.renews { "" } else { " The run then ends, as after a denial." };
        next.push(NextStepView::say(format!("{}{then}", ask.describe_expiry())));
    }
    next.extend(run.waits.as_deref().map(sentence).map(NextStepView::say));
    next.extend(for_fenced_node(run).map(NextStepView::say));
    if run.parked.is_some() {
        next.push(NextStepView::with("Fix the cause, then continue the run", Command::Resume(id)));
        let effect = if run.past_return.is_none() {
            "it is rolled back as far as possible"
        } else {
            "its changes stay, and only its cleanup runs"
        };
        next.push(NextStepView::with(
            format!("Or abandon the run ({effect})"),
            Command::Abandon(id),
        ));
    }
    if run.outcome.as_deref() == Some("failed") && run.past_return.is_none() {
        next.push(NextStepView::with(
            "Check which changes were not rolled back",
            Command::InspectRun(id),
        ));
    }
    if !run.unsent.is_empty() {
        let text =
            "Correct the playbook, so that its message is sent next time. See the failed step";
        next.push(NextStepView::with(text, Command::InspectRun(id)));
    }
    next.extend(leftover_steps(run));
    next
}

/// The warning for a run that stopped after switching its node's machine off. It relies on the step names of the phases
/// `fence-node` and `power-on-node`.
fn for_fenced_node(run: &RunView) -> Option<String> {
    let state = |name: &str| Some(run.steps.iter().find(|step| step.path == name)?.state.as_str());
    let has_stopped =
        run.parked.is_some() || matches!(run.outcome.as_deref(), Some("parked" | "failed"));
    if !has_stopped || run.past_return.is_none() || state("uncordon")? == "done" {
        return None;
    }
    let warning = match (state("out_of_service")?, state("power_on")?) {
        (_, "done") => String::new(),
        ("done", _) => format!(
            "The node's machine is off. Do not switch it on while the node has the taint `{OUT_OF_SERVICE_TAINT}`, \
             because its volumes may be in use elsewhere. "
        ),
        _ => format!(
            "A machine may be off. If the node still answers, its controller switched off another machine: switch \
             that one on, and correct the host's `power`. Do not switch the node's machine on while the node has the \
             taint `{OUT_OF_SERVICE_TAINT}`. "
        ),
    };
    Some(format!("{warning}The node stays cordoned until it is healthy again."))
}

fn leftover_steps(run: &RunView) -> impl Iterator<Item = NextStepView> {
    run.leftovers.iter().map(|left| {
        let text = format!("Finish manually: {}", left.what);
        if left.commands.is_empty() {
            NextStepView::say(text)
        } else {
            NextStepView::with(text, Command::Shell(left.commands.clone()))
        }
    })
}

/// The lines that the playbook recorded for the operator.
pub fn operator_notes(run: &RunView) -> impl Iterator<Item = &str> {
    run.steps.iter().filter_map(StepView::note).flat_map(str::lines)
}

/// The steps for a loss that has not been acknowledged.
pub fn loss_steps(loss: &LossView) -> Vec<NextStepView> {
    if loss.state != "possible" {
        return Vec::new();
    }
    let which = if loss.bounds.lower == 0 { "whether any" } else { "which" };
    let text = format!(
        "Check with the applications' owners {which} {} are missing. Then acknowledge the loss",
        loss.describe_writes_at_risk()
    );
    let acknowledge = NextStepView::with(text, Command::Acknowledge(loss.id));
    loss.restart.iter().map(NextStepView::say).chain([acknowledge]).collect()
}

/// Advice for when the member that a cluster was rebuilt on goes down before the run ends. Until a probe has read the
/// new cluster, the member is compared with the old cluster ID, so its data is reported as another cluster's.
fn for_rebuilt_member(view: &WhyView) -> Option<String> {
    let run = view.runs.iter().find(|run| run.finished_at.is_none())?;
    let name = &view.losses.iter().find(|loss| loss.run == run.id)?.survivor;
    let member = view.evidence.as_ref()?.members.iter().find(|member| member.name == *name)?;
    if is_attested(member) {
        return Some(format!(
            "The cluster was rebuilt on {name}, which is now attested lost. Abandon {} once it has parked. The \
             next repair starts from the best member that had joined.",
            run.id.short()
        ));
    }
    ["gone", "down"].contains(&member.state.as_str()).then(|| {
        format!(
            "Start {name} on {}. It holds the rebuilt cluster's data, even if a probe reports another cluster \
             ID. If that machine is permanently lost, attest it, and the run stops waiting for it.",
            member.host
        )
    })
}

fn is_attested(member: &MemberView) -> bool {
    member.permanence.as_deref() == Some("attested")
}

fn for_unmatched_alert(view: &WhyView) -> Option<&'static str> {
    let alert = view.alerts.first().filter(|_| view.incident.is_none())?;
    if alert.name() == NOTIFICATION_ALERT {
        None
    } else if !alert.ambiguous.is_empty() {
        Some("Change the clusters' `match` in quorate.yaml so that only one matches this alert.")
    } else if alert.cluster.is_none() {
        Some("If quorate should handle this alert, check the clusters' `match` in quorate.yaml.")
    } else if view.matched.is_empty() && alert.name() != HEARTBEAT_ALERT {
        Some("If quorate should handle this alert, add it to the `signals` of a response.")
    } else {
        None
    }
}
