//! A lost voter is replaced on another host.

use std::sync::Arc;

use crate::harness::{EngineHarness, HarnessConfig, sample_attribution, three_member_cluster};
use quorate_domain::{
    inventory::{Cluster, Member, Mode, sample},
    run::{event::Outcome, state::Run},
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{FakeTarget, SimulatedMemberState};

const MEMBER_DOWN_RESPONSE: &str = "etcd-member-down";
/// The name of the old `m3` once the inventory has moved it to another host: its peer URL.
const OLD_M3_PEER_URL: &str = "http://m3:2380";

/// Makes the host of `m3` unreachable, and checks that no repair starts.
async fn start_with_unreachable_m3(target: FakeTarget, setup: HarnessConfig) -> EngineHarness {
    let bed = EngineHarness::start_probed(target, setup).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Unreachable);
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.advance_secs(300).await;
    assert_eq!(bed.decision_reason(MEMBER_DOWN_RESPONSE).await, "no_playbook", "it may come back");
    bed
}

/// Changes the inventory entry of `m3` to a new host and the given name.
async fn move_m3_in_inventory(bed: &EngineHarness, name: &str) {
    bed.target.replace_member_machine("m3", name);
    let (cluster, target) = bed.clusters[0].clone();
    let mut cluster = Cluster::clone(&cluster);
    let place =
        cluster.etcd.members.iter_mut().find(|member| member.name.as_str() == "m3").unwrap();
    let peer = "http://elsewhere:2380".into();
    *place = Member { peer, data_dir: "/new".into(), ..sample::member(name) };
    let host = cluster.hosts.remove("h-m3").unwrap();
    cluster.hosts.insert(place.host.clone(), host);
    bed.reload_clusters(vec![(Arc::new(cluster), target)]).await;
    bed.advance_secs(60).await;
}

/// The first run, once it has ended.
async fn wait_for_run_end(bed: &EngineHarness) -> (Run, Outcome) {
    let is_over = async |bed: &EngineHarness| {
        bed.runs().await.first().is_some_and(|run| run.finished.is_some())
    };
    bed.wait_until(1200, "a run ends", is_over).await;
    let run = bed.runs().await.remove(0);
    let outcome = run.finished.as_ref().unwrap().0;
    (run, outcome)
}

/// Asserts that `m3` was replaced by the member `name` on another host, and that no other member was touched.
async fn assert_moved(bed: &EngineHarness, name: &str) {
    let (run, outcome) = wait_for_run_end(bed).await;
    bed.print_history().await;
    assert_eq!((run.plan.playbook.as_str(), outcome), ("etcd-move-member", Outcome::Succeeded));
    let effects = bed.target.effects();
    let removed: Vec<_> = effects.iter().filter(|(what, _)| what == "etcd.member_remove").collect();
    assert_eq!(removed, [&("etcd.member_remove".into(), "00000000000000a3".into())]);
    assert_eq!(bed.target.voters().len(), 3);
    assert!(bed.target.voters().contains(&name.into()) && bed.target.is_member_running(name));
    assert!(!effects.iter().any(|(_, subject)| subject == "m2"), "{effects:?}");
    bed.wait_until(300, "it is well", async |bed| bed.first_incident_outcome().await.is_some())
        .await;
    assert_eq!(bed.read_cluster_state(|state| state.attested.len()).await, 0, "the word is over");
}

/// The inventory moves the unreachable `m3` to another host. The new member must join only after an operator attests
/// that the old one is lost. Until then, the verdict's reason names the member to attest and the command to use.
/// Covers requirements A21, E6, E11, E23 (tests/README.md).
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn moved_member_joins_after_attestation() {
    for name in ["m3", "m4"] {
        let bed =
            start_with_unreachable_m3(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
        move_m3_in_inventory(&bed, name).await;
        bed.advance_secs(3600).await;
        assert_eq!(
            (bed.runs().await.len(), bed.decision_reason(MEMBER_DOWN_RESPONSE).await.as_str()),
            (0, "no_playbook")
        );
        let why = bed
            .handle
            .state()
            .cell("c1")
            .unwrap()
            .last_observation()
            .unwrap()
            .judgement
            .reason
            .clone();
        assert!(why.contains(OLD_M3_PEER_URL) && why.contains("quorate attest"), "{why}");
        bed.attest(OLD_M3_PEER_URL, 3600).await.unwrap();
        assert_moved(&bed, name).await;
    }
}

/// The operator attests first and edits the inventory afterwards. An attestation applies to the member, not to its
/// name.
/// Covers requirements E6, E23, E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn attestation_follows_member_not_name() {
    for name in ["m3", "m4"] {
        let bed =
            start_with_unreachable_m3(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
        bed.attest("m3", 36_000).await.unwrap();
        bed.advance_secs(300).await;
        assert_eq!(bed.runs().await.len(), 0, "its machine is gone, and there is no other");
        move_m3_in_inventory(&bed, name).await;
        assert_moved(&bed, name).await;
    }
}

/// Covers requirements A23, E6, E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn denial_or_further_loss_prevents_move() {
    for one_more in [false, true] {
        let bed =
            start_with_unreachable_m3(three_member_cluster(), HarnessConfig::new(Mode::Propose))
                .await;
        move_m3_in_inventory(&bed, "m3").await;
        bed.attest(OLD_M3_PEER_URL, 36_000).await.unwrap();
        let run = bed.wait_for_approval_request().await;
        assert_eq!(run.plan.members_at_risk, [OLD_M3_PEER_URL.into()]);
        if one_more {
            bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
            bed.advance_secs(1).await;
            drop(bed.approve(&run, None).await);
        } else {
            bed.command(OperatorCommand::Deny(run.id, sample_attribution())).await.unwrap();
        }
        let (run, _) = wait_for_run_end(&bed).await;
        assert_eq!(run.point_of_no_return, None);
        assert_eq!(bed.target.effect_count("etcd.member_remove"), 0);
        assert!(!bed.target.has_leftover_changes("m3") && !bed.target.is_member_running("m3"));
    }
}

/// Covers requirements E6, E20 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn moved_and_lost_members_both_join() {
    let members = ["m1", "m2", "m3", "m4", "m5"];
    let target = FakeTarget::new(members).with_cluster_name("c1").revision(100);
    let setup = HarnessConfig { members: members.into(), ..HarnessConfig::new(Mode::Auto) };
    let bed = start_with_unreachable_m3(target, setup).await;
    move_m3_in_inventory(&bed, "m6").await;
    bed.target.set_member_state("m5", SimulatedMemberState::Gone);
    bed.attest(OLD_M3_PEER_URL, 36_000).await.unwrap();
    let (run, outcome) = wait_for_run_end(&bed).await;
    assert_eq!((run.plan.playbook.as_str(), outcome), ("etcd-move-member", Outcome::Succeeded));
    bed.wait_until(3600, "both have joined", async |bed| bed.target.voters().len() == 5).await;
    assert!(bed.target.voters().contains(&"m6".into()));
}
