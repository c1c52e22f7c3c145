//! Outages of some or all of several API servers.

use std::time::Duration;

use crate::{
    harness::{EngineHarness, HarnessConfig, three_member_cluster},
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::{
    host::trouble::ServiceFailureCause,
    incident::reason::Reason,
    inventory::Mode,
    run::{event::Outcome, state::Run},
};
use quorate_sim::{
    ControlPlaneState::{self, Broken, Stopped, Up},
    FakeTarget, Fault, FaultBehavior, FaultedRequestKind, SimulatedApiState, SimulatedMemberState,
    SimulatedNodeState,
};

fn cluster_with_control_planes() -> FakeTarget {
    three_member_cluster().nodes(["n1", "n2", "n3"]).with_control_planes(["h-m1", "h-m2"])
}

/// Puts both API servers into these states, and waits for the first repair to end.
async fn repair_api_servers(
    first: ControlPlaneState,
    second: ControlPlaneState,
) -> (EngineHarness, Run) {
    let bed = break_api_servers(cluster_with_control_planes(), first, second).await;
    let run = wait_for_run_end(&bed).await;
    (bed, run)
}

/// Puts the first two API servers into these states, and fires `KubeAPIDown`.
async fn break_api_servers(
    target: FakeTarget,
    first: ControlPlaneState,
    second: ControlPlaneState,
) -> EngineHarness {
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_control_plane_state("h-m1", first);
    bed.target.set_control_plane_state("h-m2", second);
    bed.send_alert("KubeAPIDown", &[], true).await;
    bed
}

async fn wait_for_run_end(bed: &EngineHarness) -> Run {
    let is_over = async |bed: &EngineHarness| {
        bed.runs().await.first().is_some_and(|run| run.finished.is_some())
    };
    bed.wait_until(3600, "the run ends", is_over).await;
    bed.runs().await.swap_remove(0)
}

/// Asserts that the first run ends without any effect, and that its failure contains each of `said`.
async fn assert_refused(bed: &EngineHarness, said: &[&str]) {
    let (outcome, why) = outcome_and_message(&wait_for_run_end(bed).await);
    assert_eq!(outcome, Outcome::Undone, "{why}");
    assert!(said.iter().all(|said| why.contains(said)), "{why}");
    assert_eq!(bed.target.effects(), []);
}

fn stop_majority(target: &FakeTarget) {
    target.set_member_state("m2", SimulatedMemberState::Stopped);
    target.set_member_state("m3", SimulatedMemberState::Stopped);
}

fn outcome_and_message(run: &Run) -> (Outcome, String) {
    let (outcome, failure, ..) = run.finished.clone().unwrap();
    (outcome, failure.map_or(String::new(), |failure| failure.message))
}

#[tokio::test(start_paused = true)]
async fn restart_with_only_a_kubeconfig_names_host_access() {
    for playbook in ["api-server-restart", "control-plane-restart"] {
        let target = three_member_cluster().nodes(["n1", "n2", "n3"]);
        let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
        start_manual_run_with(&bed, playbook, &[], &[Reason::Tolerance]).await.unwrap();
        assert_refused(&bed, &["needs host access", "`control_plane: true`"]).await;
    }
}

/// Covers requirements C9, C13, C(h), C(i) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn repair_falls_back_to_second_server() {
    let (bed, run) = repair_api_servers(Broken, Stopped).await;
    assert_eq!(outcome_and_message(&run).0, Outcome::Succeeded, "{:?}", outcome_and_message(&run));
    assert!(bed.target.is_api_server_running("h-m2") && !bed.target.is_api_server_running("h-m1"));
    assert_eq!(bed.target.effect_count("host.service.restart"), 0, "no kubelet is bounced");
}

/// Covers requirement C13 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn full_outage_has_its_own_attempts() {
    let bed =
        EngineHarness::start_probed(cluster_with_control_planes(), HarnessConfig::new(Mode::Auto))
            .await;
    bed.target.set_control_plane_state("h-m2", Stopped);
    bed.target.set_host_problem("h-m2", ServiceFailureCause::Off);
    bed.send_alert("KubeAPIInstanceUnreachable", &[], true).await;
    bed.advance_secs(1200).await;
    assert_eq!(bed.runs().await.len(), 3);
    bed.target.set_control_plane_state("h-m1", Stopped);
    bed.wait_until(400, "the last one is started", async |bed| {
        bed.target.is_api_server_running("h-m1")
    })
    .await;
}

/// Covers requirements C13, E9 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn dead_load_balancer_starts_no_repair() {
    for alert in ["KubeAPIDown", "KubeAPIInstanceUnreachable"] {
        let bed = EngineHarness::start_probed(
            cluster_with_control_planes(),
            HarnessConfig::new(Mode::Auto),
        )
        .await;
        bed.target.set_api_server_state(SimulatedApiState::Fails);
        bed.send_alert(alert, &[], true).await;
        bed.advance_secs(600).await;
        assert!(bed.runs().await.is_empty(), "{alert}");
    }
}

/// Covers requirement C13 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn one_run_restarts_runtime_and_server() {
    let bed = break_api_servers(cluster_with_control_planes(), Stopped, Broken).await;
    bed.target.set_host_problem("h-m1", ServiceFailureCause::Runtime);
    assert_eq!(
        outcome_and_message(&wait_for_run_end(&bed).await),
        (Outcome::Succeeded, String::new())
    );
}

/// An operator has drained the first control plane node and stopped its services. Its API server must be started only
/// if all the others are down too.
/// Covers requirements C(g), E24 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn cordoned_server_starts_only_in_outage() {
    let bed = EngineHarness::start_probed(
        cluster_with_control_planes().with_control_planes(["h-m3"]),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    bed.target.cordon("n1");
    bed.target.set_control_plane_state("h-m1", Stopped);
    bed.send_alert("KubeAPIInstanceUnreachable", &[], true).await;
    bed.advance_secs(600).await;
    assert!(bed.runs().await.is_empty());
    let told = format!("{:?}", bed.incidents().await);
    assert!(told.contains("the node on h-m1 is cordoned"), "{told}");
    bed.target.set_control_plane_state("h-m2", Stopped);
    assert_eq!(
        outcome_and_message(&wait_for_run_end(&bed).await),
        (Outcome::Succeeded, String::new())
    );
    assert!(bed.target.is_api_server_running("h-m2") && !bed.target.is_api_server_running("h-m1"));
    bed.target.set_control_plane_state("h-m2", Broken);
    bed.target.set_control_plane_state("h-m3", Broken);
    bed.wait_until(600, "the first one is started", async |bed| {
        bed.target.is_api_server_running("h-m1")
    })
    .await;
}

/// When all API servers go down, a new approval request must replace the pending one, which would start only the server
/// that failed first.
/// Covers requirements C13, E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn full_outage_replaces_pending_request() {
    let bed = EngineHarness::start_probed(
        cluster_with_control_planes(),
        HarnessConfig::new(Mode::Propose),
    )
    .await;
    bed.target.set_control_plane_state("h-m2", Broken);
    bed.send_alert("KubeAPIInstanceUnreachable", &[], true).await;
    bed.wait_until(600, "it asks", async |bed| {
        bed.runs().await.iter().any(Run::is_awaiting_approval)
    })
    .await;
    bed.target.set_control_plane_state("h-m1", Stopped);
    let asks =
        async |bed: &EngineHarness| bed.runs().await.get(1).is_some_and(Run::is_awaiting_approval);
    bed.wait_until(300, "it asks again", asks).await;
    bed.approve(&bed.runs().await[1], None).await.unwrap();
    bed.wait_until(60, "one serves", async |bed| bed.target.is_api_server_running("h-m1")).await;
}

/// The second API server is not touched once the first is back.
/// Covers requirements C13, C(h) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn first_recovered_server_ends_repair() {
    let (bed, run) = repair_api_servers(Stopped, Stopped).await;
    assert_eq!(outcome_and_message(&run).0, Outcome::Succeeded, "{:?}", outcome_and_message(&run));
    assert!(bed.target.is_api_server_running("h-m1") && !bed.target.is_api_server_running("h-m2"));
}

/// Covers requirements C11, C13, C(f), C(j) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn repair_fails_after_trying_every_server() {
    let (bed, run) = repair_api_servers(Broken, Broken).await;
    let (outcome, why) = outcome_and_message(&run);
    assert_ne!(outcome, Outcome::Succeeded);
    for host in ["h-m1", "h-m2"] {
        assert!(why.contains(&format!("{host}: api_server: crashes")), "{why}");
        assert!(!bed.target.is_api_server_running(host));
    }
    assert_eq!(bed.target.effect_count("host.static_pod.move_out"), 2, "each was tried once");
    assert_eq!(bed.target.effect_count("host.static_pod.move_in"), 2, "each manifest is back");
}

/// Covers requirements C13, E15, E16 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn bad_certificate_or_disk_prevents_restart() {
    let bed = break_api_servers(cluster_with_control_planes(), Stopped, Stopped).await;
    bed.target.set_host_problem("h-m1", ServiceFailureCause::Certificate);
    bed.target.set_host_problem("h-m2", ServiceFailureCause::DiskFull);
    let said = ["would not help", "h-m1: api_server: certificate", "h-m2: api_server: disk_full"];
    assert_refused(&bed, &said).await;
}

/// etcd loses its quorum after the guards have allowed the run. The run must end without restarting an API server.
/// Covers requirements C9, C13 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn lost_quorum_prevents_server_restart() {
    let slow = Fault::new(
        FaultedRequestKind::Act,
        "host.service.diagnose",
        FaultBehavior::Late(Duration::from_secs(10)),
    );
    let bed = break_api_servers(cluster_with_control_planes().fault(slow), Stopped, Stopped).await;
    bed.wait_until(600, "a host is asked", async |bed| !bed.target.calls().is_empty()).await;
    stop_majority(&bed.target);
    assert_refused(&bed, &["API servers cannot work without it"]).await;
}

/// While a run restarts the first of two failed API servers, a third one fails or etcd loses its quorum. The run must
/// stop without touching the second, although a restart would have fixed it.
/// Covers requirements C9, C13 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn worsening_outage_stops_repair() {
    let another_goes_down: fn(&FakeTarget) =
        |target| target.set_control_plane_state("h-m3", Stopped);
    let ways =
        [(another_goes_down, "was ready has failed"), (stop_majority, "more urgent incident")];
    for (worsen, said) in ways {
        let bed = break_api_servers(
            cluster_with_control_planes().with_control_planes(["h-m3"]),
            Broken,
            Stopped,
        )
        .await;
        let is_tried =
            async |bed: &EngineHarness| bed.target.effect_count("host.static_pod.move_in") > 0;
        bed.wait_until(600, "the first is started again", is_tried).await;
        worsen(&bed.target);
        let (outcome, why) = outcome_and_message(&wait_for_run_end(&bed).await);
        assert!(outcome != Outcome::Succeeded && why.contains(said), "{why}");
        let effects = bed.target.effects();
        assert_eq!(bed.target.effect_count("host.static_pod.move_out"), 1, "{effects:?}");
        assert!(
            !bed.target.is_api_server_running("h-m2") && bed.target.node_restrictions().is_empty()
        );
    }
}

/// Kills the kubelet of the control plane node `n1`, and puts its API server into the given state.
async fn kill_control_plane_kubelet(server: ControlPlaneState) -> EngineHarness {
    let bed =
        EngineHarness::start_probed(cluster_with_control_planes(), HarnessConfig::new(Mode::Auto))
            .await;
    bed.target.set_control_plane_state("h-m1", server);
    bed.target.set_node("n1", SimulatedNodeState::Dead);
    bed.send_alert("KubeNodeNotReady", &[("node", "n1")], true).await;
    bed
}

/// Covers requirements C14, C(i) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn kubelet_restart_needs_ready_local_server() {
    let bed = kill_control_plane_kubelet(Stopped).await;
    assert_refused(&bed, &["n1 is a control plane node and its API server is not known"]).await;
    let bed = kill_control_plane_kubelet(Up).await;
    assert_eq!(
        outcome_and_message(&wait_for_run_end(&bed).await),
        (Outcome::Succeeded, String::new())
    );
    assert_eq!(bed.target.effect_count("host.service.restart"), 1);
}

/// Covers requirements C14, E15, E16 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn futile_kubelet_restart_is_refused() {
    for trouble in
        [ServiceFailureCause::Certificate, ServiceFailureCause::DiskFull, ServiceFailureCause::Off]
    {
        let bed = kill_control_plane_kubelet(Up).await;
        bed.target.set_host_problem("h-m1", trouble);
        assert_refused(&bed, &["A restart would not help n1", trouble.label()]).await;
    }
}
