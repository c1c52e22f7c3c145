//! What an attestation allows, and when it ends.

use std::time::Duration;

use crate::harness::{EngineHarness, QUORUM_ALERT, sample_attribution, three_member_cluster};
use quorate_domain::{
    base::text, cell::commands::types::AttestationOptions, inventory::Mode, run::event::Outcome,
};
use quorate_engine::commands::{CommandError, CommandReply, OperatorCommand, OperatorCommandError};
use quorate_sim::SimulatedMemberState;

async fn start_harness() -> EngineHarness {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Auto, 1000).await;
    bed.advance_secs(30).await;
    bed
}

async fn attestation_count(bed: &EngineHarness) -> usize {
    bed.read_cluster_state(|state| state.attested.len()).await
}

async fn attest(
    bed: &EngineHarness,
    terms: AttestationOptions,
) -> Result<CommandReply, CommandError> {
    let (cluster, member) = ("c1".into(), "m2".into());
    bed.command(OperatorCommand::Attest {
        cluster,
        member,
        attribution: sample_attribution(),
        terms,
    })
    .await
}

/// If an attestation outlived the member's return, its next ordinary reboot would trigger a rebuild.
/// Covers requirements E5, E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn attestation_ends_when_member_returns() {
    let bed = start_harness().await;
    bed.stop_and_attest_majority(36_000).await;
    assert_eq!(attestation_count(&bed).await, 2);
    bed.target.set_member_state("m2", SimulatedMemberState::Up);
    bed.target.set_member_state("m3", SimulatedMemberState::Up);
    bed.wait_until(60, "the words end", async |bed| attestation_count(bed).await == 0).await;
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(30).await;
    assert_eq!(attestation_count(&bed).await, 0, "after a restart, too");
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    let run = bed.wait_until_finished_or_parked(300).await;
    assert_eq!(run.plan.playbook.as_str(), "etcd-start-members");
    assert_eq!(run.finished.unwrap().0, Outcome::Succeeded);
    assert_eq!(bed.target.effect_count("etcd.data_out"), 0, "nothing was rebuilt");
}

/// Covers requirement E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn attesting_readable_data_needs_flag() {
    let bed = start_harness().await;
    let hour = AttestationOptions::valid_for(Duration::from_hours(1));
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.advance_secs(61).await;
    let refused = attest(&bed, hour).await.unwrap_err().to_string();
    for word in ["--despite-data", "h-m2", "revision 100"] {
        assert!(refused.contains(word), "{refused}");
    }
    assert_eq!(attestation_count(&bed).await, 0);
    let given = attest(&bed, AttestationOptions { despite_data: true, ..hour }).await.unwrap().text;
    assert!(given.contains("revision 100"), "{given}");
    let revoke = || OperatorCommand::Revoke("c1".into(), "m2".into(), sample_attribution());
    bed.command(revoke()).await.unwrap();
    assert_eq!(attestation_count(&bed).await, 0);
    assert!(matches!(
        bed.command(revoke()).await,
        Err(CommandError::Refused(OperatorCommandError::NotFound(_)))
    ));
    let later = AttestationOptions {
        despite_data: true,
        since: Some(bed.now().after(hour.duration)),
        ..hour
    };
    assert!(attest(&bed, later).await.is_err(), "since a time that is yet to come");
}

/// Covers requirement E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn approval_request_shows_attestations() {
    let bed = EngineHarness::start(three_member_cluster(), Mode::Propose, 0).await;
    bed.advance_secs(30).await;
    bed.stop_and_attest_majority(36_000).await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    let run = bed.wait_for_approval_request().await;
    let until = text::time(bed.read_cluster_state(|state| state.attested["m2"].until).await);
    let evidence = run.approval_request.unwrap().1.evidence.join("\n");
    for word in ["m2 is permanently lost", "ann attested at", "looked at it", until.as_str()] {
        assert!(evidence.contains(word), "no {word} in\n{evidence}");
    }
}
