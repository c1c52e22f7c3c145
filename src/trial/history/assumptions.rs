//! States what a replay assumes, because Prometheus has not recorded it.

use super::HistoryRequest;
use crate::trial::simulate::HEALTHY_NODES_PER_ALERTED;
use quorate_domain::{
    alert::labels::Labels, base::time::format_duration, rules::response::RepairComponent,
};

/// One text for each assumption. `added` are the external labels, and `is_inferred` is whether any were taken from a
/// cluster's `match`.
pub(super) fn describe(request: &HistoryRequest, added: &Labels, is_inferred: bool) -> Vec<String> {
    let is_about = |test: fn(RepairComponent) -> bool| {
        request.rules.responses.values().any(|response| test(response.about))
    };
    let mut all = vec![
        format!(
            "No probes were recorded. While an alert about etcd or Kubernetes fired, probes found the state `{}` \
             (--assume). Otherwise they found a healthy cluster.",
            request.assumed.flag_value()
        ),
        "Every run was approved and succeeded at once. No step or safety check was evaluated, and no disruption budget \
         was spent. A run does not change the recorded alerts, so it repeats after its cooldown."
            .to_owned(),
        format!(
            "Alerts and queries changed only every {} (--step). Alertmanager delivered each alert at once, and silenced \
             or inhibited none.",
            format_duration(request.grid.step)
        ),
        "No annotations were recorded, so the alerts had none.".to_owned(),
        describe_labels(added, is_inferred),
    ];
    if is_about(RepairComponent::is_repaired_through_kubernetes) {
        all.push(format!(
            "For each node in an alert, the cluster had {HEALTHY_NODES_PER_ALERTED} other nodes that were ready."
        ));
    }
    if request.clusters.is_empty() {
        all.push(
            "No cluster is configured, so each value of the label `cluster` was a three-member cluster in `propose` \
             mode."
                .to_owned(),
        );
    }
    let has_unlisted_hosts = request.clusters.is_empty()
        || request.clusters.iter().any(|cluster| cluster.node_template.is_some());
    if has_unlisted_hosts && is_about(|about| about == RepairComponent::Host) {
        all.push(
            "Where the configuration does not list all hosts, each host in an alert existed."
                .to_owned(),
        );
    }
    all
}

fn describe_labels(added: &Labels, is_inferred: bool) -> String {
    let source = if is_inferred { "from the cluster's `match`" } else { "--label" };
    if added.is_empty() {
        "No external labels were recorded, and none were added (--label).".to_owned()
    } else {
        format!("No external labels were recorded, so the alerts were given {added} ({source}).")
    }
}
