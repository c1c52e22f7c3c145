//! Tells quorate's own network isolation from an outage of the monitoring.
//!
//! Prometheus and Alertmanager serve as control targets, but often fail together with the cluster. Their silence is
//! therefore set aside while the cluster itself answers. The configured `control_targets` always count.

use super::evidence::{ControlReading, EtcdEvidence};
use crate::inventory::{Cluster, Endpoint};

/// Why quorate appears to be isolated: fewer than half of the control targets respond.
pub(crate) fn isolation_reason(control: &[ControlReading]) -> Option<String> {
    let reached = control.iter().filter(|target| target.reachable).count();
    if control.is_empty() || (reached > 0 && reached * 2 >= control.len()) {
        return None;
    }
    let unresponsive: Vec<_> =
        control.iter().filter(|t| !t.reachable).map(|t| t.target.as_str()).collect();
    Some(format!(
        "only {reached} of {} control targets respond (unresponsive: {})",
        control.len(),
        unresponsive.join(", ")
    ))
}

/// The readings without those of an unresponsive Prometheus or Alertmanager.
pub(crate) fn without_silent_monitoring(
    control: &[ControlReading],
    cluster: &Cluster,
) -> Vec<ControlReading> {
    let is_monitoring = |target: &str| {
        let endpoints = [&cluster.prometheus, &cluster.alertmanager].into_iter().flatten();
        endpoints.flat_map(Endpoint::urls).any(|url| origin(url) == origin(target))
    };
    control
        .iter()
        .filter(|reading| reading.reachable || !is_monitoring(&reading.target))
        .cloned()
        .collect()
}

/// Whether only Prometheus and Alertmanager make quorate appear isolated.
pub(crate) fn is_only_monitoring_silent(evidence: &EtcdEvidence, cluster: &Cluster) -> bool {
    isolation_reason(&evidence.control).is_some()
        && isolation_reason(&without_silent_monitoring(&evidence.control, cluster)).is_none()
}

/// Whether a quorum has answered, or every member has answered either itself or through its host.
pub(crate) fn has_etcd_answered(evidence: &EtcdEvidence) -> bool {
    let mut members = evidence.members.values();
    evidence.quorum_read.is_some()
        || (!evidence.members.is_empty()
            && members.all(|readings| {
                readings.client.has_answered() || readings.process.value().is_some()
            }))
}

/// A URL's scheme and its authority without credentials.
fn origin(url: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = url.split_once("://")?;
    Some((scheme, rest.split(['/', '?', '#']).next()?.rsplit('@').next()?))
}
