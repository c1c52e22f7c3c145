//! Limits on alerts whose labels keep changing.

use crate::harness::{EngineHarness, QUORUM_ALERT, let_cells_process_alerts, three_member_cluster};
use quorate_domain::{
    alert::{Incoming, labels::Labels},
    incident::bounds::{INCIDENTS_MAX, SUBJECTS_MAX},
    inventory::Mode,
};
use quorate_sim::SimulatedMemberState;

const REFUSED_SUBJECTS_SERIES: &str =
    r#"quorate_subjects_refused_total{cluster="c1",response="node-not-ready"} "#;

/// Alerts about that many nodes, in one delivery.
async fn send_node_alerts(bed: &EngineHarness, count: usize, firing: bool) {
    let now = bed.now();
    let alert = |node: usize| Incoming {
        labels: Labels::new([
            ("alertname", "KubeNodeNotReady"),
            ("cluster", "c1"),
            ("node", &format!("n{node}")),
        ]),
        firing,
        starts_at: now,
        ends_at: (!firing).then_some(now),
        silenced: None,
        annotations: None,
    };
    bed.handle.submit_alerts((0..count).map(alert).collect()).await.unwrap();
    let_cells_process_alerts().await;
}

fn refused_subject_count(bed: &EngineHarness) -> usize {
    let page = bed.metrics.render();
    let value = page.lines().find_map(|line| line.strip_prefix(REFUSED_SUBJECTS_SERIES));
    value.map_or(0, |value| value.parse().unwrap())
}

async fn open_incident_count(bed: &EngineHarness, response: &str) -> usize {
    let incidents = bed.incidents().await;
    let of = |i: &&_| is_open_for_response(i, response);
    incidents.iter().filter(of).count()
}

fn is_open_for_response(incident: &quorate_domain::incident::Incident, response: &str) -> bool {
    incident.closed.is_none() && incident.subject.response.as_str() == response
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: full"]
async fn runaway_label_cannot_block_quorum_incident() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
    bed.advance_secs(30).await;
    send_node_alerts(&bed, SUBJECTS_MAX + 1, true).await;
    assert_eq!(open_incident_count(&bed, "node-not-ready").await, INCIDENTS_MAX);
    // One alert is refused for exceeding `SUBJECTS_MAX`. Of the others, all but `INCIDENTS_MAX` get no incident.
    assert_eq!(refused_subject_count(&bed), 1 + SUBJECTS_MAX - INCIDENTS_MAX);
    bed.target.set_member_state("m2", SimulatedMemberState::Gone);
    bed.target.set_member_state("m3", SimulatedMemberState::Gone);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    assert_eq!(open_incident_count(&bed, "etcd-quorum-lost").await, 1);
}
