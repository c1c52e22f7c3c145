//! When a defragmentation asks, and when it stops.

use std::time::Duration;

use super::{called_members, fragmented_cluster, nearly_full, unattended};
use crate::{
    decisions::policy::parse_policy,
    harness::{EngineHarness, HarnessConfig, three_member_cluster},
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::{inventory::Mode, run::state::Run};
use quorate_sim::{
    FakeTarget, Fault, FaultBehavior, FaultedRequestKind, QuotaFullCause, SimulatedMemberState,
};

const RESPONSE: &str = "etcd-database-bloated";

async fn start_alerted(target: FakeTarget, setup: HarnessConfig) -> EngineHarness {
    let bed = EngineHarness::start_probed(target, setup).await;
    bed.send_alert("etcdDatabaseQuotaLowSpace", &[], true).await;
    bed
}

fn reason_for_asking(run: &Run) -> String {
    run.approval_request.as_ref().unwrap().1.why().unwrap_or_default()
}

fn failure_message(run: Run) -> String {
    run.finished.unwrap().1.unwrap().message
}

#[tokio::test(start_paused = true)]
async fn leader_is_defragmented_last() {
    let bed = start_alerted(fragmented_cluster(), unattended(RESPONSE)).await;
    assert_eq!(bed.wait_until_finished_or_parked(300).await.state(), "succeeded");
    assert_eq!(called_members(&bed, "etcd.defragment"), ["m2", "m3", "m1"]);
    assert_eq!(called_members(&bed, "etcd.compact"), [""; 0]);
    assert_eq!(called_members(&bed, "etcd.disarm_alarm"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn unknown_free_space_always_asks() {
    let setup = HarnessConfig { on_pods: true, ..unattended(RESPONSE) };
    let bed = start_alerted(fragmented_cluster(), setup).await;
    let run = bed.wait_for_approval_request().await;
    assert!(reason_for_asking(&run).contains("free space"), "{:?}", run.approval_request);
    assert_eq!(bed.target.effects(), []);
    bed.approve(&run, None).await.unwrap();
    assert_eq!(bed.wait_until_finished_or_parked(300).await.state(), "succeeded");
}

#[tokio::test(start_paused = true)]
async fn lost_voter_is_no_recovery() {
    let bed = start_alerted(fragmented_cluster(), HarnessConfig::new(Mode::Propose)).await;
    bed.wait_for_approval_request().await;
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    let message = failure_message(bed.wait_until_finished_or_parked(300).await);
    assert!(message.starts_with("The conditions for this repair no longer held."), "{message}");
}

#[tokio::test(start_paused = true)]
async fn early_approval_says_to_retry() {
    let slow = FaultBehavior::Late(Duration::from_secs(5));
    let slow = Fault::new(FaultedRequestKind::Act, "etcd.key_usage", slow).from_nth_call(1);
    let target = nearly_full(three_member_cluster(), QuotaFullCause::History).fault(slow);
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Propose)).await;
    start_manual_run_with(&bed, "etcd-compact", &[], &[]).await.unwrap();
    let refusal = format!("{:?}", bed.approve(&bed.runs().await[0], None).await);
    assert!(refusal.contains("try again shortly"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn two_voters_always_ask() {
    let target = FakeTarget::new(["m1", "m2"]).with_cluster_name("c1").revision(100);
    let setup = HarnessConfig { members: vec!["m1", "m2"], ..unattended(RESPONSE) };
    let bed = start_alerted(nearly_full(target, QuotaFullCause::Pages), setup).await;
    let run = bed.wait_for_approval_request().await;
    assert!(
        reason_for_asking(&run).contains("fewer than three voters"),
        "{:?}",
        run.approval_request
    );
}

#[tokio::test(start_paused = true)]
async fn full_statefulset_asks_until_overridden() {
    let full = || three_member_cluster().with_full_database(QuotaFullCause::History);
    let shipped = HarnessConfig { on_pods: true, ..HarnessConfig::new(Mode::Auto) };
    let bed = start_alerted(full(), shipped).await;
    assert_eq!(bed.wait_for_approval_request().await.plan.playbook.as_str(), "etcd-free-space");
    assert_eq!(bed.target.effects(), []);

    let overridden = HarnessConfig { on_pods: true, ..unattended("etcd-no-space") };
    let bed = start_alerted(full(), overridden).await;
    assert_eq!(bed.wait_until_finished_or_parked(300).await.state(), "succeeded");
}

#[tokio::test(start_paused = true)]
async fn missing_voter_refuses_defragmentation() {
    let bed = EngineHarness::start_probed(fragmented_cluster(), unattended(RESPONSE)).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.advance_secs(30).await;
    start_manual_run_with(&bed, "etcd-defragment", &[], &[]).await.unwrap();
    let message = failure_message(bed.wait_until_finished_or_parked(300).await);
    assert!(message.contains("Bring back m3"), "{message}");
    assert_eq!(bed.target.effects(), []);
}

#[tokio::test(start_paused = true)]
async fn voter_failing_midway_stops_run() {
    let slow = FaultBehavior::Late(Duration::from_secs(5));
    let slow = Fault::new(FaultedRequestKind::Act, "etcd.defragment", slow).from_nth_call(1);
    let bed = start_alerted(fragmented_cluster().fault(slow), unattended(RESPONSE)).await;
    let has_begun = async |bed: &EngineHarness| !called_members(bed, "etcd.defragment").is_empty();
    bed.wait_until(300, "m2 is defragmented", has_begun).await;
    // Another member takes over, and m3 is next.
    bed.target.set_member_state("m1", SimulatedMemberState::Stopped);
    let message = failure_message(bed.wait_until_finished_or_parked(300).await);
    assert!(message.contains("down or behind"), "{message}");
    let effects = bed.target.effects();
    assert_eq!(effects.iter().filter(|(action, _)| action == "etcd.defragment").count(), 1);
}

#[tokio::test(start_paused = true)]
async fn live_keys_are_named_not_compacted() {
    let target = nearly_full(three_member_cluster(), QuotaFullCause::Keys);
    let bed = start_alerted(target, unattended(RESPONSE)).await;
    let message = failure_message(bed.wait_until_finished_or_parked(300).await);
    assert!(message.contains("/registry/events/"), "{message}");
    assert_eq!(bed.target.effects(), []);
}

#[tokio::test(start_paused = true)]
async fn database_sizes_are_scraped() {
    let bed =
        EngineHarness::start_probed(three_member_cluster(), HarnessConfig::new(Mode::Auto)).await;
    let each_member = |bytes| ["c1 m1", "c1 m2", "c1 m3"].map(|labels| (labels.to_owned(), bytes));
    assert_eq!(bed.gauge(|all| all.member_database_size_bytes), each_member(20_480));
    assert_eq!(bed.gauge(|all| all.member_database_used_bytes), each_member(20_480));
    assert_eq!(bed.gauge(|all| all.member_database_quota_bytes), each_member(1 << 31));
}

#[tokio::test(start_paused = true)]
async fn policy_accepts_unknown_space_and_one_member() {
    let target = FakeTarget::new(["m1"]).with_cluster_name("c1").revision(100);
    let setup = HarnessConfig {
        members: vec!["m1"],
        endpoints_only: true,
        policy: parse_policy("[{playbooks: [etcd-defragment], mode: auto}]"),
        ..HarnessConfig::new(Mode::Propose)
    };
    let bed = start_alerted(nearly_full(target, QuotaFullCause::Pages), setup).await;
    let run = bed.wait_until_finished_or_parked(300).await;
    assert_eq!((run.state(), &run.approval), ("succeeded", &None), "{:?}", run.finished);
    let note = format!("{:?}", run.step("leader[m1].freed_last").unwrap().output());
    assert!(note.contains("Defragmenting m1 freed 1.7 GiB"), "{note}");
}

#[tokio::test(start_paused = true)]
async fn members_with_little_to_gain_are_skipped() {
    for (params, expected) in
        [(&[][..], &[][..]), (&[("skip_small", "false")], &["m2", "m3", "m1"])]
    {
        let setup = HarnessConfig::new(Mode::Propose);
        let bed = EngineHarness::start_probed(three_member_cluster(), setup).await;
        start_manual_run_with(&bed, "etcd-defragment", params, &[]).await.unwrap();
        bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
        assert_eq!(bed.wait_until_finished_or_parked(300).await.state(), "succeeded");
        assert_eq!(called_members(&bed, "etcd.defragment"), expected);
        assert_eq!(called_members(&bed, "etcd.move_leader").is_empty(), expected.is_empty());
    }
}
