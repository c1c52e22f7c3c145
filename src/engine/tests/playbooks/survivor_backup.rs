//! The rung of `etcd-quorum-lost` that saves a survivor's data.

use super::manual_runs::start_manual_run_with;
use crate::harness::{EngineHarness, HarnessConfig, shipped_rules, three_member_cluster};
use quorate_domain::{incident::IncidentOutcome, inventory::Mode, run::event::Outcome};
use quorate_sim::SimulatedMemberState;

/// An engine whose quorum ladder has only that rung, without its test of the platform.
async fn start_with_only_saving_rung() -> EngineHarness {
    let mut files = shipped_rules();
    let (_, response) =
        files.iter_mut().find(|(name, _)| name == "responses/etcd-quorum-lost.yaml").unwrap();
    let start = response.find("\n  ladder:").unwrap();
    let end = response.find("\n    - playbook: etcd-save-survivor").unwrap();
    response.replace_range(start..end, "\n  ladder:");
    *response = response.replace(r#"!("read_data" in cluster.etcd.capabilities) && "#, "");
    let setup = HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Propose) };
    EngineHarness::start_probed(three_member_cluster(), setup).await
}

#[tokio::test(start_paused = true)]
async fn saved_survivor_is_no_repair() {
    let bed = start_with_only_saving_rung().await;
    bed.stop_majority_and_alert().await;
    let run = bed.wait_until_finished_or_parked(900).await;
    assert_eq!(run.finished.as_ref().map(|(outcome, ..)| *outcome), Some(Outcome::Succeeded));
    let note = run.step("saved_at").and_then(|row| row.output()?["note"].as_str()).unwrap();
    assert!(note.starts_with("The backup of m1 is "), "{note}");

    bed.advance_secs(600).await;
    assert_eq!(bed.runs().await.len(), 1, "one snapshot is saved per incident");
    assert_eq!(bed.decision_reason("etcd-quorum-lost").await, "no_playbook");

    for member in ["m2", "m3"] {
        bed.target.set_member_state(member, SimulatedMemberState::Up);
    }
    let is_closed = async |bed: &EngineHarness| bed.first_incident_outcome().await.is_some();
    bed.wait_until(3600, "the incident closes", is_closed).await;
    assert_eq!(bed.first_incident_outcome().await, Some(IncidentOutcome::RecoveredByItself));
}

#[tokio::test(start_paused = true)]
async fn manual_save_succeeds_without_cooldown() {
    let bed = start_with_only_saving_rung().await;
    for _ in 0..2 {
        start_manual_run_with(&bed, "etcd-save-survivor", &[("member", "m1")], &[]).await.unwrap();
        bed.advance_secs(60).await;
    }
    let runs = bed.runs().await;
    assert_eq!(runs.len(), 2);
    for run in runs {
        assert_eq!(run.state(), "succeeded");
        let note = run.step("saved_at").and_then(|row| row.output()?["note"].as_str()).unwrap();
        assert!(note.starts_with("The backup of m1 is ") && note.contains("20 KiB"), "{note}");
    }
}
