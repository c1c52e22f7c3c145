//! Chooses what `quorate why CLUSTER` explains.

use quorate_domain::{
    base::id::RunId,
    cell::problems::{Impact, ProblemKind},
};
use quorate_explain::{ClusterView, IncidentView, ProblemView, RunView};

/// The id of the incident, run or loss record behind the cluster's most urgent problem. If no problem is urgent, it is
/// that of the latest repair. `None` if there is no such record, so that the cluster's own page must explain it.
/// `incidents` and `runs` are sorted newest first.
pub(super) fn most_urgent_id(
    cluster: &ClusterView,
    incidents: &[IncidentView],
    runs: &[RunView],
) -> Option<String> {
    let has_record = |one: &ProblemView| one.incident.is_some() || one.run.is_some();
    let worst =
        cluster.problems.iter().find(|one| !one.has_impact(Impact::Upkeep) || has_record(one));
    // An unfinished manual run comes first, because it belongs to no incident. So does a scheduled run that awaits
    // approval. An outage is not hidden by a scheduled run, one that changes only a node, or a request that is a
    // problem of its own.
    let is_outage = worst.is_some_and(|one| one.has_impact(Impact::Outage));
    let is_asking = |run: &RunView| run.state == "awaiting_approval";
    let standalone = runs.iter().filter(|run| {
        let is_apart =
            |one: &ProblemView| one.is(ProblemKind::ApprovalNeeded) && one.run == Some(run.id);
        let is_minor =
            run.routine || cluster.is_local_run(run.id) || cluster.problems.iter().any(is_apart);
        let is_open = if run.routine { is_asking(run) } else { run.finished_at.is_none() };
        run.incident.is_none() && is_open && !(is_outage && is_minor)
    });
    if let Some(run) = standalone.min_by_key(|run| (!is_asking(run), cluster.is_local_run(run.id)))
    {
        return Some(run.id.to_string());
    }
    let Some(worst) = worst else { return latest_record_id(incidents, runs) };
    let incident = worst.incident.and_then(|id| incidents.iter().find(|one| one.id == id));
    // The page of a cause lists its symptoms.
    let cause =
        incident.and_then(|one| one.cause).filter(|cause| cluster.incidents.contains(cause));
    let left = cluster.problems.iter().find(|one| one.is(ProblemKind::ManualWork) && !is_outage);
    cause
        .map(|id| id.to_string())
        .or_else(|| record_id(worst, runs))
        .or_else(|| record_id(left?, runs))
}

/// The id of the record that explains a problem. A run is explained with its incident.
pub(super) fn record_id(problem: &ProblemView, runs: &[RunView]) -> Option<String> {
    let of_run = |id: RunId| {
        let incident = runs.iter().find(|run| run.id == id).and_then(|run| run.incident);
        incident.map_or_else(|| id.to_string(), |incident| incident.to_string())
    };
    let named = || problem.subject.get("run").or(problem.subject.get("loss")).cloned();
    problem.run.map(of_run).or_else(|| Some(problem.incident?.to_string())).or_else(named)
}

/// The newest incident, unless the last repair was still active after it opened. That repair says more than an incident
/// that may only be a false alarm.
fn latest_record_id(incidents: &[IncidentView], runs: &[RunView]) -> Option<String> {
    let incident = incidents.iter().find(|one| one.outcome.is_none()).or(incidents.first());
    let is_later = |run: &&RunView| {
        run.finished_at.is_none() || incident.is_none_or(|one| run.updated_at >= one.opened_at)
    };
    match runs.iter().find(|run| !run.routine).filter(is_later) {
        Some(run) => Some(run.incident.map_or_else(|| run.id.to_string(), |id| id.to_string())),
        None => incident.map(|one| one.id.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use quorate_explain::DisruptionView;

    fn id(prefix: &str, number: u8) -> String {
        format!("{prefix}_00000000-0000-0000-0000-{number:012}")
    }

    #[test]
    fn scheduled_request_outranks_finished_run() {
        let at = "2030-01-01T00:00:00Z";
        let run = |number: u8, state: &str, finished_at: Option<&str>| -> RunView {
            let run = json!({
                "id": id("run", number), "cluster": "c", "playbook": "p", "state": state, "mode": "auto", "by": "",
                "locks": [], "routine": finished_at.is_none(),
                "started_at": at, "updated_at": at, "finished_at": finished_at,
            });
            serde_json::from_value(run).unwrap()
        };
        let cluster = json!({
            "name": "c", "labels": {}, "mode": "auto", "verdict": "healthy", "reason": "", "alive": 3, "voters": 3,
            "incidents": [], "problems": [], "problems_total": 0, "runs": [], "queue": [],
            "disruption": DisruptionView::default(),
        });
        let cluster: ClusterView = serde_json::from_value(cluster).unwrap();
        for (state, expected) in [("awaiting_approval", 2), ("running", 1)] {
            let runs = [run(2, state, None), run(1, "succeeded", Some(at))];
            assert_eq!(most_urgent_id(&cluster, &[], &runs), Some(id("run", expected)));
        }
    }

    #[test]
    fn finished_repair_outranks_stale_alert_but_no_problem() {
        let (opened, ended) = ("2030-01-01T00:00:00Z", "2030-01-01T00:01:00Z");
        let run = json!({
            "id": id("run", 1), "cluster": "c", "playbook": "p", "incident": id("inc", 1), "state": "succeeded",
            "mode": "auto", "by": "", "started_at": opened, "updated_at": ended, "finished_at": ended,
            "locks": [], "routine": false,
        });
        let waiting = json!({
            "id": id("inc", 2), "cluster": "c", "response": "r", "subject": {}, "phase": "pending", "runs": [],
            "opened_at": opened, "decision": {"action": "wait", "reason": "grace", "text": ""},
            "quorum_lost": false, "symptoms": [],
        });
        let incidents = [serde_json::from_value(waiting).unwrap()];
        let runs = [serde_json::from_value(run).unwrap()];
        let problem = |incident: Value| json!([{"kind": "member_down", "subject": {}, "impact": "at_risk", "summary": "", "next": [], "incident": incident}]);
        for (problems, expected) in [
            (json!([]), Some(id("inc", 1))),
            (problem(json!(id("inc", 2))), Some(id("inc", 2))),
            (problem(Value::Null), None),
        ] {
            let cluster = json!({
                "name": "c", "labels": {}, "mode": "auto", "verdict": "healthy", "reason": "", "alive": 3, "voters": 3,
                "incidents": [id("inc", 2)], "problems": problems, "problems_total": 0, "runs": [], "queue": [],
                "disruption": DisruptionView::default(),
            });
            let cluster: ClusterView = serde_json::from_value(cluster).unwrap();
            assert_eq!(most_urgent_id(&cluster, &incidents, &runs), expected);
        }
    }
}
