//! Notifications about what would keep quorate from repairing a cluster: a missing heartbeat, or failed preflight checks.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    memory::NotificationTracker,
    notification::{Notification, Source, Subject},
};
use quorate_domain::{
    base::{
        id::ClusterName,
        text::{self, sentence},
        time::Time,
    },
    cell::{Cell, problems::Command},
    etcd::health::preflight::Capability,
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

    /// Takes over a cluster's wait from the round `before`. Returns since when its heartbeat is missing, if it is.
    pub(crate) fn update(
        &mut self,
        before: &Self,
        (state, cell): (&EngineState, &Cell),
        last_arrival: Option<Time>,
    ) -> Option<Time> {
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
        (!cluster.polls_alerts && now.since(last) > HEARTBEAT_TIMEOUT).then_some(last)
    }
}

/// The check that alerts arrive is left out, because a cluster that has always been healthy has never sent one.
pub(crate) fn notifications(
    source: Source<'_>,
    memory: &NotificationTracker,
    last_heartbeat: Option<Time>,
) -> Vec<Notification> {
    let (cell, name) = (source.cell, source.cell.name());
    let doctor = || Command::Doctor(name.clone());
    let mut all = Vec::from_iter(last_heartbeat.map(|at| {
        let text = format!(
            "Heartbeat missing: no {HEARTBEAT_ALERT} has arrived from {name} since {}. Either its alerts do not \
             reach quorate, or the heartbeat is not routed to it.",
            text::time(at)
        );
        source.notification(Kind::Deaf, Subject::Cluster, text, &doctor())
    }));
    let mut failed = cell.failed_findings(|what| what != Capability::Alerts);
    failed.dedup_by_key(|first| first.what);
    all.extend(failed.into_iter().map(|first| {
        let check = first.what.label();
        let text = format!(
            "Repairs of {name} may fail: the `{check}` check failed for {}. {}",
            first.of,
            sentence(&first.text)
        );
        source.notification(Kind::Capability, Subject::Check(check.into()), text, &doctor())
    }));
    // A reload discards the results of the checks, which does not mean that they pass.
    if cell.preflight_findings_are_pending() {
        all.extend(memory.active_of_kind(Kind::Capability, name).cloned());
    }
    all
}
