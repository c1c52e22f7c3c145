//! Finds the clusters whose heartbeat alert is missing.

use std::{collections::BTreeMap, time::Duration};

use crate::memory::NotificationTracker;
use quorate_domain::{
    base::{id::ClusterName, text, time::Time},
    cell::{
        Cell,
        problems::{Problem, ProblemKind, ProblemSubject},
    },
};
use quorate_engine::state::EngineState;
use quorate_explain::status::HEARTBEAT_ALERT;
use quorate_targets::monitoring::notify::NotificationKind as Kind;

/// How long a cluster's heartbeat alert may be missing before that is reported. This is three times the recommended
/// repeat interval of five minutes.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_mins(15);

/// Since when a heartbeat has been expected from each cluster.
#[derive(Debug, Default)]
pub(crate) struct HeartbeatWaits(BTreeMap<ClusterName, Time>);

impl HeartbeatWaits {
    /// A heartbeat that the previous process reported as missing stays so until one arrives.
    pub(crate) fn inherit(memory: &NotificationTracker, now: Time) -> Self {
        let missing = memory.inherited.iter().filter(|(_, it)| it.kind == Kind::Deaf);
        Self(missing.map(|(_, it)| (it.cluster.clone(), now.before(HEARTBEAT_TIMEOUT))).collect())
    }

    /// Takes over a cluster's wait from the round `before`. Returns its problem, if its heartbeat is missing.
    pub(crate) fn update(
        &mut self,
        before: &Self,
        (state, cell): (&EngineState, &Cell),
        last_arrival: Option<Time>,
    ) -> Option<Problem> {
        let (now, cluster) = (state.now(), cell.inventory());
        let since = before.0.get(cell.name()).copied().unwrap_or(now);
        // With probe triggers, alerts are optional, so a heartbeat is expected only once one has been stored.
        let is_optional = cluster.has_probe_trigger()
            && last_arrival.is_none()
            && now.since(since) > HEARTBEAT_TIMEOUT
            && !state.alerts.has_delivered(cell.name(), HEARTBEAT_ALERT);
        let since = if cluster.polls_alerts || is_optional { now } else { since };
        self.0.insert(cell.name().clone(), since);
        // Arrivals are not kept across a restart, and a route that was already broken must still be reported.
        let last = last_arrival.unwrap_or(since);
        (!cluster.polls_alerts && now.since(last) > HEARTBEAT_TIMEOUT).then(|| {
            let summary = format!(
                "Heartbeat missing: no {HEARTBEAT_ALERT} has arrived from {} since {}. Either its alerts do not \
                 reach quorate, or the heartbeat is not routed to it.", cell.name(), text::time(last));
            Problem::new(ProblemKind::HeartbeatMissing, ProblemSubject::Cluster, last, summary)
        })
    }
}
