//! Chooses what `quorate why CLUSTER` explains.

use quorate_domain::incident::reason::Reason;
use quorate_http::views::{IncidentView, LossView, RunView};

/// The id of the most urgent item, or else of the latest. Each list is newest first.
pub(super) fn choose(
    incidents: &[IncidentView],
    runs: &[RunView],
    open_loss: Option<&LossView>,
) -> Option<String> {
    let reason = |one: &IncidentView| Reason::parse(one.decision.as_ref()?.reason.as_deref()?);
    let open = incidents.iter().filter(|one| one.outcome.is_none());
    let worst = open.min_by_key(|one| {
        let rank = Reason::rank(reason(one), one.phase == "repairing");
        (!one.quorum_lost, rank, one.grace_until.is_none())
    });
    let last_repair = runs.iter().find(|run| !run.routine);
    // An open manual run has no incident, and blocks every incident of its cluster.
    if let Some(run) = last_repair.filter(|run| run.finished_at.is_none() && run.incident.is_none())
    {
        return Some(run.id.to_string());
    }
    if let Some(incident) = worst.filter(|one| reason(one) != Some(Reason::NotConfirmed)) {
        return Some(incident.id.to_string());
    }
    if let Some(loss) = open_loss {
        return Some(loss.id.to_string());
    }
    // An alert that the probes contradict says less than the repair that ended after it arrived.
    let incident = worst.or(incidents.first());
    let is_later = |run: &&RunView| incident.is_none_or(|one| run.updated_at >= one.opened_at);
    match last_repair.filter(is_later) {
        Some(run) => Some(run.incident.map_or_else(|| run.id.to_string(), |id| id.to_string())),
        None => incident.map(|one| one.id.to_string()),
    }
}
