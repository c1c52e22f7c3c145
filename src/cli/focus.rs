//! Chooses what `quorate why CLUSTER` explains.

use quorate_domain::incident::reason::Reason;
use quorate_http::views::{ClusterView, IncidentView, LossView, RunView};

/// The id of the most urgent incident, run or loss record, or of the latest one if none is urgent. `incidents` and
/// `runs` are sorted newest first.
pub(super) fn most_urgent_id(
    cluster: &ClusterView,
    incidents: &[IncidentView],
    runs: &[RunView],
    open_loss: Option<&LossView>,
) -> Option<String> {
    let reason = |one: &IncidentView| Reason::parse(one.decision.as_ref()?.reason.as_deref()?);
    let open = incidents.iter().filter(|one| one.outcome.is_none());
    let has_node_repair =
        open.clone().any(|one| one.subject.contains_key("node") && one.confirmed_at.is_some());
    let worst = open.min_by_key(|one| {
        let rank = Reason::incident_sort_key(reason(one), one.phase == "repairing");
        // An unconfirmed incident about the whole cluster says less than one about a node.
        let is_vague = !one.quorum_lost
            && one.subject.is_empty()
            && one.confirmed_at.is_none()
            && one.phase != "repairing";
        let position = one.queue.as_ref().map(|entry| entry.position);
        (!one.quorum_lost, is_vague && has_node_repair, rank, one.grace_until.is_none(), position)
    });
    let last_repair = runs.iter().find(|run| !run.routine);
    // An unfinished manual run comes first, because it belongs to no incident. So does a scheduled run that awaits
    // approval. Neither a scheduled run nor one that changes only a node hides a lost quorum.
    let is_quorum_lost = worst.is_some_and(|one| one.quorum_lost);
    let is_asking = |run: &RunView| run.state == "awaiting_approval";
    let standalone = runs.iter().filter(|run| {
        let is_minor = run.routine || cluster.is_local_run(run.id);
        let is_open = if run.routine { is_asking(run) } else { run.finished_at.is_none() };
        run.incident.is_none() && is_open && !(is_quorum_lost && is_minor)
    });
    if let Some(run) = standalone.min_by_key(|run| (!is_asking(run), cluster.is_local_run(run.id)))
    {
        return Some(run.id.to_string());
    }
    let is_contradicted = |one: &IncidentView| {
        !one.quorum_lost && (reason(one) == Some(Reason::NotConfirmed) || one.awaits_evidence())
    };
    if let Some(incident) = worst.filter(|one| !is_contradicted(one)) {
        // The page of a cause lists its symptoms.
        let cause = incident.cause.filter(|cause| cluster.incidents.contains(cause));
        return Some(cause.unwrap_or(incident.id).to_string());
    }
    if let Some(loss) = open_loss {
        return Some(loss.id.to_string());
    }
    // Nothing is urgent, so prefer the last repair if it was still active after the incident opened. It says more than
    // an incident that may only be a false alarm.
    let incident = worst.or(incidents.first());
    let is_later = |run: &&RunView| incident.is_none_or(|one| run.updated_at >= one.opened_at);
    match last_repair.filter(is_later) {
        Some(run) => Some(run.incident.map_or_else(|| run.id.to_string(), |id| id.to_string())),
        None => incident.map(|one| one.id.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn id(prefix: &str, number: u8) -> String {
        format!("{prefix}_00000000-0000-0000-0000-{number:012}")
    }

    #[test]
    fn scheduled_request_outranks_finished_run() {
        let at = "2030-01-01T00:00:00Z";
        let run = |number: u8, state: &str, finished_at: Option<&str>| -> RunView {
            let run = json!({
                "id": id("run", number), "cluster": "c", "playbook": "p", "state": state, "mode": "auto", "by": "",
                "routine": finished_at.is_none(), "started_at": at, "updated_at": at, "finished_at": finished_at,
            });
            serde_json::from_value(run).unwrap()
        };
        let cluster = json!({
            "name": "c", "labels": {}, "mode": "auto", "verdict": "healthy", "reason": "", "alive": 3, "voters": 3,
            "incidents": [],
        });
        let cluster: ClusterView = serde_json::from_value(cluster).unwrap();
        for (state, expected) in [("awaiting_approval", 2), ("running", 1)] {
            let runs = [run(2, state, None), run(1, "succeeded", Some(at))];
            assert_eq!(most_urgent_id(&cluster, &[], &runs, None), Some(id("run", expected)));
        }
    }

    #[test]
    fn finished_repair_outranks_stale_alert() {
        let (opened, ended) = ("2030-01-01T00:00:00Z", "2030-01-01T00:01:00Z");
        let run = json!({
            "id": id("run", 1), "cluster": "c", "playbook": "p", "incident": id("inc", 1), "state": "succeeded",
            "mode": "auto", "by": "", "started_at": opened, "updated_at": ended, "finished_at": ended,
        });
        let cluster = json!({
            "name": "c", "labels": {}, "mode": "auto", "verdict": "healthy", "reason": "", "alive": 3, "voters": 3,
            "incidents": [id("inc", 2)],
        });
        let cluster: ClusterView = serde_json::from_value(cluster).unwrap();
        let runs = [serde_json::from_value(run).unwrap()];
        for (grace_until, expected) in [(Value::Null, id("inc", 1)), (json!(ended), id("inc", 2))] {
            let waiting = json!({
                "id": id("inc", 2), "cluster": "c", "response": "r", "subject": {}, "phase": "pending", "runs": [],
                "opened_at": opened, "grace_until": grace_until,
                "decision": {"action": "wait", "reason": "grace", "text": ""},
            });
            assert_eq!(
                most_urgent_id(&cluster, &[serde_json::from_value(waiting).unwrap()], &runs, None),
                Some(expected)
            );
        }
    }
}
