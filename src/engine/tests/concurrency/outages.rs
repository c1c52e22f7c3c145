//! Incidents with a common cause are linked or grouped.

use super::{OWN_RULES, cell, cluster, config, fail_nodes};
use crate::harness::{EngineHarness, HarnessConfig};
use quorate_domain::inventory::Mode;

#[tokio::test(start_paused = true)]
async fn quorum_loss_explains_its_symptoms() {
    let setup = HarnessConfig { mode: Mode::Propose, ..config(OWN_RULES) };
    let bed = EngineHarness::start_probed(cluster(6), setup).await;
    bed.lose_majority().await;
    bed.send_alert("KubeAPIDown", &[], true).await;
    fail_nodes(&bed, [2]).await;
    let quorum = bed.wait_for_approval_request().await.incident.unwrap();
    bed.advance_secs(15).await;
    let cell = cell(&bed);
    let symptoms: Vec<&str> =
        cell.state.symptoms_of(quorum).map(|one| one.subject.response.as_str()).collect();
    assert!(
        symptoms.contains(&"api-server-down") && symptoms.contains(&"node-not-ready"),
        "{symptoms:?}"
    );
    let roots: Vec<_> =
        cell.state.open_incidents().filter(|one| one.cause.is_none()).map(|one| one.id).collect();
    assert_eq!(roots, [quorum]);
}

#[tokio::test(start_paused = true)]
async fn nodes_of_one_zone_form_a_group() {
    let target = cluster(10).zone("a", ["n4", "n5", "n6"]).zone("b", ["n7"]);
    let bed = EngineHarness::start_probed(target, config(OWN_RULES)).await;
    fail_nodes(&bed, 4..=7).await;
    bed.advance_secs(15).await;
    let cell = cell(&bed);
    let groups = cell.node_groups();
    let sizes: Vec<_> =
        groups.iter().map(|one| (one.zone.as_deref(), one.incidents.len())).collect();
    assert_eq!(sizes, [(Some("a"), 3)]);
}
