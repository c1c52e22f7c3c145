//! The renewal of kubeadm's certificates: its order, and what stops it.

use crate::harness::{EngineHarness, HarnessConfig, three_member_cluster};
use quorate_domain::{
    inventory::Mode,
    rules::{action::ErrorKind, scenario::state::SimulatedChange},
    run::state::Run,
};
use quorate_sim::{
    ControlPlaneState, FakeTarget, SimulatedCertificateState, SimulatedMemberState,
    SimulatedNodeState,
};

const RENEW: &str = "host.certificates.renew";
const RESTART: &str = "host.static_pod.move_out";

/// Three members, of which the first two share a host with an API server.
fn kubeadm_cluster() -> FakeTarget {
    let target = three_member_cluster().nodes(["n1", "n2", "n3"]);
    target
        .with_control_planes(["h-m1", "h-m2"])
        .with_kubeadm_certificates(SimulatedCertificateState::Expiring)
}

async fn start(target: FakeTarget) -> EngineHarness {
    EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await
}

fn expire(bed: &EngineHarness, member: &str) {
    bed.target
        .change(&SimulatedChange::Certificates(member.into(), SimulatedCertificateState::Expired));
}

async fn await_request(bed: &EngineHarness) -> Run {
    bed.send_alert("etcdCertificateRenewalDue", &[], true).await;
    bed.wait_for_approval_request().await
}

async fn approve_and_finish(bed: &EngineHarness) -> Run {
    let asked = await_request(bed).await;
    assert_eq!(changes(bed), "");
    bed.approve(&asked, None).await.unwrap();
    bed.wait_until_finished_or_parked(900).await
}

/// The renewals by member and the restarts by host, in order.
fn changes(bed: &EngineHarness) -> String {
    let mut calls = bed.target.calls();
    calls.retain(|(action, _)| [RENEW, RESTART].contains(&action.as_str()));
    calls.iter().map(|(_, subject)| subject.as_str()).collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn assert_failed_with(run: &Run, text: &str) {
    let failure = run.finished.as_ref().and_then(|(_, failure, _)| failure.as_ref());
    assert!(failure.is_some_and(|it| it.message.contains(text)), "{failure:?} {:?}", run.parked);
}

#[tokio::test(start_paused = true)]
async fn valid_certificates_go_host_by_host() {
    let bed = start(kubeadm_cluster()).await;
    assert_eq!(approve_and_finish(&bed).await.state(), "succeeded");
    assert_eq!(changes(&bed), "m1 h-m1 m2 h-m2 m3");
    assert_eq!(bed.target.effect_count("host.service.stop"), 0);
}

#[tokio::test(start_paused = true)]
async fn one_expiry_renews_all_hosts_first() {
    let bed = start(kubeadm_cluster()).await;
    expire(&bed, "m3");
    assert_eq!(approve_and_finish(&bed).await.state(), "succeeded");
    assert_eq!(changes(&bed), "m1 m2 m3 h-m1 h-m2");
}

#[tokio::test(start_paused = true)]
async fn own_expired_certificate_needs_no_verdict() {
    let bed = start(kubeadm_cluster()).await;
    bed.target.change(&SimulatedChange::OwnCertificateExpired(true));
    assert_eq!(approve_and_finish(&bed).await.state(), "succeeded");
    assert_eq!(changes(&bed), "m1 m2 m3 h-m1 h-m2");
}

#[tokio::test(start_paused = true)]
async fn failed_renewal_after_expiry_restarts_nothing() {
    let bed = start(kubeadm_cluster().fail_from_nth_call(RENEW, 3, ErrorKind::Tool)).await;
    for member in ["m1", "m2", "m3"] {
        expire(&bed, member);
    }
    assert_eq!(approve_and_finish(&bed).await.state(), "failed");
    assert_eq!((bed.target.effect_count(RENEW), bed.target.effect_count(RESTART)), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn failed_member_stops_the_renewal() {
    let bed = start(kubeadm_cluster()).await;
    bed.approve(&await_request(&bed).await, None).await.unwrap();
    bed.wait_until(60, "m1 is renewed", async |bed| bed.target.effect_count(RENEW) == 1).await;
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    assert_failed_with(&bed.wait_until_finished_or_parked(900).await, "before the host of m2");
    assert_eq!(changes(&bed), "m1 h-m1");
}

#[tokio::test(start_paused = true)]
async fn unready_api_server_stops_the_renewal() {
    let bed = start(kubeadm_cluster()).await;
    bed.target.set_control_plane_state("h-m1", ControlPlaneState::Broken);
    assert_failed_with(&approve_and_finish(&bed).await, "did not become ready");
    assert_eq!(changes(&bed), "m1 h-m1");
}

#[tokio::test(start_paused = true)]
async fn no_pod_stops_without_a_kubelet() {
    let bed = start(kubeadm_cluster()).await;
    bed.target.set_node("n1", SimulatedNodeState::Dead);
    assert_failed_with(&approve_and_finish(&bed).await, "No kubelet runs");
    assert_eq!(changes(&bed), "");
}
