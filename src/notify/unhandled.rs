//! Notifies about every problem that needs an operator and that nothing else reports.
//!
//! This keeps the rule that a lasting fault is being repaired, is due for a repair, is on hold, or has been notified. A
//! new kind of problem therefore needs no code in this crate.

use std::time::Duration;

use crate::{
    conditions::Condition,
    memory::NotificationTracker,
    notification::{Notification, Source, Subject},
};
use quorate_domain::{
    cell::problems::{Problem, ProblemKind},
    rules::response::Impact,
};
use quorate_explain::next::{Handling, describe_next_step, next_step};
use quorate_targets::monitoring::notify::NotificationKind as Kind;

/// The shortest time for which a problem must have lasted.
const GRACE_MIN: Duration = Duration::from_mins(2);
/// Replaces the grace period while a repair waits for an alert. Common alert rules take up to 20 minutes to fire.
const ALERT_WAIT: Duration = Duration::from_mins(30);
/// How long it must then need an operator without a break. Between two repairs, it can seem to for a moment.
const SETTLE_DELAY: Duration = Duration::from_secs(30);
/// The most of a cluster's problems whose next step is evaluated, and the most that are notified.
const EVALUATED_MAX: usize = 100;
const NOTIFIED_MAX: usize = 10;

/// The conditions for those of `problems` that `others` do not report. One that is open stays until its problem is gone.
pub(crate) fn conditions(
    source: Source<'_>,
    problems: &[Problem],
    others: &[Condition],
    memory: &NotificationTracker,
    is_store_failing: bool,
) -> Vec<Condition> {
    let Source { cell, now, .. } = source;
    // While etcd or quorate's own store is down, everything else is a symptom or can wait.
    let is_overshadowed = is_store_failing
        || problems.iter().any(|it| it.kind.stops_etcd() && it.kind != ProblemKind::EtcdUnknown);
    let candidates = problems.iter().filter(|problem| is_eligible(problem)).take(EVALUATED_MAX);
    let each = candidates.filter_map(|problem| {
        let subject = subject_of(problem);
        let is_open = memory.is_open(&source.key(Kind::Problem, &subject));
        let may_open = || {
            !is_overshadowed
                && has_outlasted_grace(source, problem)
                && !others.iter().any(|(other, _)| reports(source, other, problem))
                && !cell.is_on_hold(problem, now)
        };
        let step = (is_open || may_open()).then(|| next_step(cell, problem, now))?;
        (is_open || step.handling == Handling::Operator).then(|| {
            let text = format!(
                "Operator needed: {} {}",
                problem.summary,
                describe_next_step(cell, problem, now)
            );
            let notification = source.notification(
                Kind::Problem,
                subject,
                text.trim_end().into(),
                &source.review(),
            );
            (is_open, Notification { severity: problem.impact.into(), ..notification })
        })
    });
    let mut all: Vec<_> = each.collect();
    // A problem that cannot be observed is not known to be gone.
    if is_store_failing || problems.iter().any(hides_others) {
        let active = memory.active_of_kind(Kind::Problem, cell.name());
        let hidden: Vec<_> =
            active.filter(|it| all.iter().all(|(_, seen)| seen.key != it.key)).collect();
        all.extend(hidden.into_iter().map(|it| (true, it.clone())));
    }
    all.sort_by_key(|(is_open, _)| !is_open);
    all.into_iter().take(NOTIFIED_MAX).map(|(_, one)| (one, SETTLE_DELAY)).collect()
}

/// Whether members or nodes have no problems of their own listed while this one lasts.
fn hides_others(problem: &Problem) -> bool {
    problem.kind.is_without_quorum()
        || matches!(problem.kind, ProblemKind::ApiDown | ProblemKind::KubernetesUnknown)
}

fn is_eligible(problem: &Problem) -> bool {
    match problem.kind {
        ProblemKind::EtcdUnknown => true,
        // These have kinds of notification to themselves. A disk that fills up fails a check.
        ProblemKind::Split
        | ProblemKind::DataLoss
        | ProblemKind::Overdue
        | ProblemKind::RunParked
        | ProblemKind::Warning
        // Only an alert shows this, and Alertmanager routes that alert to people.
        | ProblemKind::Incident => false,
        kind => problem.impact != Impact::Upkeep && !kind.stops_etcd(),
    }
}

fn subject_of(problem: &Problem) -> Subject {
    let values = problem.subject.labels().into_iter().map(|(_, value)| value);
    let name = [problem.kind.label().to_owned()].into_iter().chain(values).collect::<Vec<_>>();
    Subject::Problem { name: name.join("/"), incident: problem.incident }
}

fn has_outlasted_grace(Source { cell, now, .. }: Source<'_>, problem: &Problem) -> bool {
    let grace = cell.grace_period_of(problem);
    let awaits_alert =
        !grace.is_zero() && problem.incident.is_none() && !cell.inventory().has_probe_trigger();
    now.since(problem.since) >= if awaits_alert { ALERT_WAIT } else { grace.max(GRACE_MIN) }
}

/// Whether a notification asks an operator to deal with the problem's run or incident.
fn reports(source: Source<'_>, other: &Notification, problem: &Problem) -> bool {
    let is_of_run = problem.run.is_some_and(|run| other.subject == Subject::Run(run));
    let incident = other.incident(source.cell).map(|incident| incident.id);
    !other.kind.is_event() && (is_of_run || (incident.is_some() && incident == problem.incident))
}
