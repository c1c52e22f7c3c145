//! Changes to the cluster while a node repair waits or drains.

use std::{sync::Arc, time::Duration};

use crate::{
    harness::{
        EngineHarness, HarnessConfig, sample_attribution, single_pass_rules, three_member_cluster,
    },
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::{
    host::trouble::ServiceFailureCause,
    incident::{Incident, QuarantineState},
    inventory::{Host, Mode, Transport},
    rules::action::ErrorKind,
    run::{event::Outcome, reasons::NodeObjection, state::Run},
};
use quorate_engine::commands::OperatorCommand;
use quorate_sim::{
    ControlPlaneState, FakeTarget, Fault, FaultBehavior, FaultTiming, FaultedRequestKind,
    QuotaFullCause, SimulatedMemberState, SimulatedNodeState,
};

/// The position of the drain among the runs. It follows the kubelet restart and the reboot.
const DRAIN_RUN: usize = 2;

fn cluster_with_control_planes() -> FakeTarget {
    three_member_cluster().nodes(["n1", "n2", "n3", "n4"]).with_control_planes(["h-m1", "h-m2"])
}

/// Fails the restart of `n4`, lets the request to reboot it expire, and waits for the request to drain it.
async fn start_until_drain_request(target: FakeTarget) -> EngineHarness {
    let target = target.fail_from_nth_call("host.service.restart", 1, ErrorKind::Tool);
    let setup =
        HarnessConfig { rules: Some(single_pass_rules()), ..HarnessConfig::new(Mode::Auto) };
    let bed = EngineHarness::start_probed(target, setup).await;
    bed.target.set_node("n4", SimulatedNodeState::Dead);
    bed.send_alert("KubeNodeNotReady", &[("node", "n4")], true).await;
    bed.wait_until(1500, "it asks", async |bed| {
        bed.runs().await.get(DRAIN_RUN).is_some_and(Run::is_awaiting_approval)
    })
    .await;
    assert_eq!(bed.runs().await[DRAIN_RUN].plan.playbook.as_str(), "node-drain");
    bed
}

/// Approves the drain of `n4`, which then hangs.
async fn start_hanging_drain() -> EngineHarness {
    let bed = start_until_drain_request(cluster_with_control_planes().hang_nth_call(
        "kubernetes.drain",
        1,
        FaultTiming::Before,
    ))
    .await;
    bed.approve(&bed.runs().await[DRAIN_RUN], None).await.unwrap();
    bed.target.wait_for_hung_call().await;
    bed
}

async fn wait_for_run_outcome(bed: &EngineHarness, nth: usize) -> (Outcome, String) {
    bed.wait_until(120, "it ends", async |bed| bed.runs().await[nth].finished.is_some()).await;
    let (outcome, failure, ..) = bed.runs().await.swap_remove(nth).finished.unwrap();
    (outcome, failure.map_or_default(|failure| failure.message))
}

#[tokio::test(start_paused = true)]
async fn recovered_node_cancels_drain() {
    let bed = start_hanging_drain().await;
    bed.target.set_node("n4", SimulatedNodeState::Ready);
    assert_eq!(wait_for_run_outcome(&bed, DRAIN_RUN).await.0, Outcome::Cancelled);
    assert_eq!(bed.target.node_restrictions(), [""; 0]);
}

/// Covers requirement C9 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn drain_yields_to_api_server_repair() {
    let bed = start_hanging_drain().await;
    bed.target.set_control_plane_state("h-m1", ControlPlaneState::Stopped);
    bed.target.set_control_plane_state("h-m2", ControlPlaneState::Stopped);
    bed.send_alert("KubeAPIDown", &[], true).await;
    bed.wait_until(400, "one serves", async |bed| bed.target.is_api_server_running("h-m1")).await;
    bed.wait_until(120, "nothing is left", async |bed| bed.target.node_restrictions().is_empty())
        .await;
}

#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn member_is_repaired_beside_worker_drain() {
    for is_approved in [false, true] {
        let bed = if is_approved {
            start_hanging_drain().await
        } else {
            start_until_drain_request(cluster_with_control_planes()).await
        };
        bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
        bed.send_alert("etcdMembersDown", &[], true).await;
        bed.wait_until(600, "m3 is started", async |bed| bed.target.is_member_running("m3")).await;
        let drain = bed.runs().await.remove(DRAIN_RUN);
        assert!(drain.is_active() && drain.unwind.is_none(), "the drain is {}", drain.state());
    }
}

/// The approval request warned of too many unhealthy nodes. If etcd later needs this node for its quorum, the approval
/// does not cover that, and the node must not be deleted.
/// Covers requirements E24, E25 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn approval_covers_only_shown_risks() {
    let bed = EngineHarness::start_probed(
        cluster_with_control_planes().hang_nth_call("kubernetes.drain", 1, FaultTiming::Before),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    bed.target.set_node("n3", SimulatedNodeState::NotReady);
    bed.target.set_node("n4", SimulatedNodeState::NotReady);
    bed.advance_secs(30).await;
    start_manual_run_with(&bed, "node-replace", &[("node", "n3")], &[]).await.unwrap();
    let run = bed.wait_for_approval_request().await;
    assert!(run.approval_request.as_ref().is_some_and(|(_, ask)| ask.why().is_some()));
    bed.approve(&run, None).await.unwrap();
    bed.target.wait_for_hung_call().await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    assert!(wait_for_run_outcome(&bed, 0).await.1.contains("which etcd needs for quorum"));
    assert_eq!(bed.target.effect_count("kubernetes.delete"), 0);
}

#[tokio::test(start_paused = true)]
async fn approval_waives_the_objection_that_it_showed() {
    let bed =
        EngineHarness::start_probed(cluster_with_control_planes(), HarnessConfig::new(Mode::Auto))
            .await;
    bed.target.set_node("n3", SimulatedNodeState::NotReady);
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.advance_secs(150).await; // The failure is tolerated for two minutes.
    start_manual_run_with(&bed, "node-restart-kubelet", &[("node", "n3")], &[]).await.unwrap();
    let run = bed.wait_for_approval_request().await;
    let needed = NodeObjection::NeededVoters { needed: vec!["m3".into()], staying: 1, voters: 3 };
    assert_eq!(run.approval_request.as_ref().unwrap().1.objections, [needed]);
    bed.approve(&run, None).await.unwrap();
    assert_eq!(wait_for_run_outcome(&bed, 0).await, (Outcome::Succeeded, String::new()));
}

/// Covers requirements C(f), C(j) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn unreachable_node_fails_network_restart() {
    let slow = Fault::new(
        FaultedRequestKind::Act,
        "kubernetes.rollout_restart",
        FaultBehavior::Late(Duration::from_secs(25)),
    );
    let bed = EngineHarness::start_probed(
        cluster_with_control_planes().fault(slow),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    bed.target.set_node("n4", SimulatedNodeState::NotReady);
    bed.advance_secs(30).await;
    start_manual_run_with(&bed, "network-restart", &[], &[]).await.unwrap();
    let run = bed.wait_for_approval_request().await;
    bed.target.set_node("n3", SimulatedNodeState::Dead);
    bed.advance_secs(35).await; // Detecting the dead node takes longer than this.
    bed.approve(&run, None).await.unwrap();
    assert!(
        wait_for_run_outcome(&bed, 0).await.1.contains("node became unreachable during the run")
    );
}

/// Covers requirement E26 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn failed_controller_resume_is_retried_later() {
    let resume = "kubernetes.resume_healers";
    let bed = EngineHarness::start_probed(
        cluster_with_control_planes().fail_from_nth_call(resume, 1, ErrorKind::Denied),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    start_manual_run_with(&bed, "node-drain", &[("node", "n4")], &[]).await.unwrap();
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    assert!(wait_for_run_outcome(&bed, 0).await.1.contains("All steps completed"));
    bed.target.clear_action_faults(resume);
    bed.advance_secs(60).await;
    assert_eq!(bed.target.node_restrictions(), ["n4 is cordoned"], "somebody works on it");
}

/// Covers requirement E15 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn full_etcd_cancels_drain() {
    let bed = start_hanging_drain().await;
    drop(bed.target.clone().with_full_database(QuotaFullCause::History));
    assert_eq!(wait_for_run_outcome(&bed, DRAIN_RUN).await.0, Outcome::Cancelled);
    bed.advance_secs(20).await;
    let why = bed.handle.state().cell("c1").unwrap().node("n4").unwrap().why.to_string();
    assert!(why.contains("NOSPACE"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn cluster_pause_cancels_drain() {
    let bed = start_hanging_drain().await;
    bed.command(OperatorCommand::Pause {
        cluster: "c1".into(),
        attribution: sample_attribution(),
        duration: None,
    })
    .await
    .unwrap();
    assert_eq!(wait_for_run_outcome(&bed, DRAIN_RUN).await.0, Outcome::Cancelled);
    assert_eq!(bed.target.node_restrictions(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn maintenance_window_cancels_drain() {
    let bed = start_hanging_drain().await;
    crate::decisions::maintenance::set_maintenance_windows(&bed, &[(5, 3600)]).await;
    assert_eq!(wait_for_run_outcome(&bed, DRAIN_RUN).await.0, Outcome::Cancelled);
    assert_eq!(bed.target.node_restrictions(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn reload_cancels_drain_only_for_observe() {
    let bed = start_hanging_drain().await;
    let (mut cluster, target) = bed.clusters[0].clone();
    Arc::make_mut(&mut cluster).hosts.insert("w9".into(), Host::with_transport(Transport::Local));
    bed.reload_clusters(vec![(cluster.clone(), target.clone())]).await;
    bed.advance_secs(20).await;
    assert!(bed.runs().await[DRAIN_RUN].is_active());
    Arc::make_mut(&mut cluster).mode = Mode::Observe;
    bed.reload_clusters(vec![(cluster, target)]).await;
    assert_eq!(wait_for_run_outcome(&bed, DRAIN_RUN).await.0, Outcome::Cancelled);
}

/// Covers requirement C9 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn partial_api_outage_allows_node_repair() {
    let bed =
        EngineHarness::start_probed(cluster_with_control_planes(), HarnessConfig::new(Mode::Auto))
            .await;
    bed.target.set_control_plane_state("h-m2", ControlPlaneState::Broken);
    bed.send_alert("KubeAPIDown", &[], true).await;
    bed.advance_secs(600).await;
    bed.target.set_node("n4", SimulatedNodeState::Dead);
    bed.send_alert("KubeNodeNotReady", &[("node", "n4")], true).await;
    let is_repaired =
        |run: &Run| run.plan.playbook.as_str() == "node-restart-kubelet" && run.finished.is_some();
    bed.wait_until(1200, "n4 is repaired", async |bed| bed.runs().await.iter().any(is_repaired))
        .await;

    // Only an outage of all API servers makes the node statuses stale. Fail the remaining one too, which must start a
    // quarantine: a delay of node repairs until the nodes have reported again.
    let quarantine = async |bed: &EngineHarness| {
        let of_api = |one: &&Incident| one.subject.response.as_str() == "api-server-down";
        bed.read_cluster_state(move |state| state.open_incidents().find(of_api).unwrap().quarantine)
            .await
    };
    assert_eq!(quarantine(&bed).await, QuarantineState::No);
    bed.target.set_control_plane_state("h-m1", ControlPlaneState::Broken);
    bed.wait_until(120, "one is due", async |bed| quarantine(bed).await == QuarantineState::Due)
        .await;
    bed.target.set_control_plane_state("h-m1", ControlPlaneState::Up);
    bed.wait_until(900, "it begins", async |bed| {
        matches!(quarantine(bed).await, QuarantineState::Since(_))
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn api_outage_does_not_wait_for_member_request() {
    let bed = EngineHarness::start_probed(
        cluster_with_control_planes(),
        HarnessConfig::new(Mode::Propose),
    )
    .await;
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    bed.send_alert("etcdMembersDown", &[], true).await;
    bed.wait_until(600, "it asks", async |bed| {
        bed.runs().await.iter().any(Run::is_awaiting_approval)
    })
    .await;
    bed.target.set_control_plane_state("h-m1", ControlPlaneState::Stopped);
    bed.target.set_control_plane_state("h-m2", ControlPlaneState::Stopped);
    bed.send_alert("KubeAPIDown", &[], true).await;
    let is_about_them = |run: &Run| {
        run.is_awaiting_approval() && run.plan.playbook.as_str() == "api-server-restart"
    };
    bed.wait_until(400, "it asks again", async |bed| bed.runs().await.iter().any(is_about_them))
        .await;
    assert!(bed.runs().await[0].is_awaiting_approval(), "the request for the member stays open");
}

#[tokio::test(start_paused = true)]
async fn node_deleted_by_hook_is_success() {
    let slow = Fault::new(
        FaultedRequestKind::Act,
        "http.request",
        FaultBehavior::Late(Duration::from_mins(1)),
    );
    let bed = EngineHarness::start_probed(
        cluster_with_control_planes().fault(slow),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    bed.target.set_node("n4", SimulatedNodeState::NotReady);
    bed.advance_secs(30).await;
    start_manual_run_with(
        &bed,
        "node-replace",
        &[("node", "n4"), ("hook", "https://machines.example/")],
        &[],
    )
    .await
    .unwrap();
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
    bed.advance_secs(10).await;
    bed.target.delete_node("n4");
    assert_eq!(wait_for_run_outcome(&bed, 0).await, (Outcome::Succeeded, String::new()));
}

/// The host loses power in the middle of the step, and no operator is available. The parked run must end by itself, so
/// that it does not block other repairs.
/// Covers requirements C13, C(d), C(n) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn restart_with_unknown_outcome_releases_cluster() {
    for action in ["host.service.restart", "host.static_pod.move_out"] {
        let lost = Fault::new(
            FaultedRequestKind::Act,
            action,
            FaultBehavior::Lags(Duration::from_hours(9)),
        )
        .on_nth_call(1);
        let bed = EngineHarness::start_probed(
            cluster_with_control_planes().fault(lost),
            HarnessConfig::new(Mode::Auto),
        )
        .await;
        if action == "host.service.restart" {
            bed.target.set_node("n4", SimulatedNodeState::Dead);
            bed.send_alert("KubeNodeNotReady", &[("node", "n4")], true).await;
        } else {
            bed.target.set_control_plane_state("h-m1", ControlPlaneState::Stopped);
            bed.send_alert("KubeAPIDown", &[], true).await;
        }
        assert!(bed.wait_until_finished_or_parked(900).await.parked.is_some());
        assert!(
            wait_for_run_outcome(&bed, 0)
                .await
                .1
                .contains("was started, but its result is unknown")
        );
        assert_eq!(bed.target.node_restrictions(), [""; 0]);
    }
}

/// The approval arrives when only one probe has seen the node ready again. The run must be cancelled even so.
#[tokio::test(start_paused = true)]
async fn approval_does_not_drain_recovered_node() {
    let bed = start_until_drain_request(cluster_with_control_planes()).await;
    bed.target.set_node("n4", SimulatedNodeState::Ready);
    while bed.handle.state().cell("c1").unwrap().node("n4").unwrap().verdict.label() != "ready" {
        bed.advance_secs(1).await;
    }
    bed.approve(&bed.runs().await[DRAIN_RUN], None).await.unwrap();
    assert_eq!(wait_for_run_outcome(&bed, DRAIN_RUN).await.0, Outcome::Cancelled);
    assert_eq!(bed.target.effect_count("kubernetes.cordon"), 0);
}

#[tokio::test(start_paused = true)]
async fn responding_machine_is_never_considered_off() {
    type NodeLivenessCase = (&'static str, fn(&FakeTarget));
    // Signs of life: the host answers, the host answers while its kubelet is starting, or only its etcd member answers.
    let signs: [NodeLivenessCase; 3] = [
        ("n4", |_| ()),
        ("n4", |target| target.set_host_problem("h-n4", ServiceFailureCause::Starts)),
        ("n3", |target| target.power_off("h-m3")),
    ];
    for (node, sign) in signs {
        let bed = EngineHarness::start_probed(
            cluster_with_control_planes(),
            HarnessConfig::new(Mode::Auto),
        )
        .await;
        sign(&bed.target);
        replace_node_declared_off(&bed, node).await;
        assert!(wait_for_run_outcome(&bed, 0).await.1.contains("so it is not off"));
        assert_eq!(bed.target.effect_count("kubernetes.taint"), 0);
    }
}

/// More nodes are down than one probe round can check hosts for. The host of the node under repair must still be
/// probed.
#[tokio::test(start_paused = true)]
#[ignore = "tier: ci"]
async fn host_under_repair_is_probed_first() {
    for is_off in [false, true] {
        let (target, crowd) = (cluster_with_control_planes(), (10..30).map(|n| format!("n{n}")));
        crowd.clone().for_each(|node| target.set_node(&node, SimulatedNodeState::Dead));
        let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
        for node in crowd {
            bed.send_alert("KubeNodeNotReady", &[("node", &node)], true).await;
        }
        if is_off {
            bed.target.power_off("h-n4");
        }
        replace_node_declared_off(&bed, "n4").await;
        bed.advance_secs(60).await;
        assert_eq!(bed.target.effect_count("kubernetes.taint"), usize::from(is_off));
    }
}

/// Covers requirement C(f) (tests/README.md).
#[tokio::test(start_paused = true)]
async fn run_with_evictions_is_not_undone() {
    let bed =
        EngineHarness::start_probed(cluster_with_control_planes(), HarnessConfig::new(Mode::Auto))
            .await;
    replace_node_declared_off(&bed, "n4").await;
    let (outcome, why) = wait_for_run_outcome(&bed, 0).await;
    assert!(outcome == Outcome::Failed && why.contains("step drain"), "{outcome:?}: {why}");
    assert_eq!(bed.target.node_restrictions(), [""; 0]);
}

/// Kills a node's kubelet, then runs and approves `node-replace` with the claim that the machine is off.
async fn replace_node_declared_off(bed: &EngineHarness, node: &str) {
    bed.target.set_node(node, SimulatedNodeState::Dead);
    bed.advance_secs(120).await;
    let params = [("node", node), ("off", "seen"), ("hook", "https://machines.example/")];
    start_manual_run_with(bed, "node-replace", &params, &[]).await.unwrap();
    bed.approve(&bed.wait_for_approval_request().await, None).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn rebooted_machine_returns_to_service() {
    let bed =
        EngineHarness::start_probed(cluster_with_control_planes(), HarnessConfig::new(Mode::Auto))
            .await;
    bed.target.power_off("h-n4");
    replace_node_declared_off(&bed, "n4").await;
    bed.wait_until(30, "it is tainted", async |bed| bed.target.node_restrictions().len() == 3)
        .await;
    bed.target.set_node("n4", SimulatedNodeState::Ready);
    bed.wait_until(45, "nothing is left", async |bed| bed.target.node_restrictions().is_empty())
        .await;
}

/// Covers requirement E26 (tests/README.md).
#[tokio::test(start_paused = true)]
async fn blocked_restart_is_retried_before_drain() {
    let target = cluster_with_control_planes().fail_nth_call(
        "kubernetes.pause_healers",
        1,
        ErrorKind::Conflict,
    );
    let bed = EngineHarness::start_probed(target, HarnessConfig::new(Mode::Auto)).await;
    bed.target.set_node("n4", SimulatedNodeState::Dead);
    bed.send_alert("KubeNodeNotReady", &[("node", "n4")], true).await;
    bed.wait_until(600, "it is restarted", async |bed| {
        bed.target.effect_count("host.service.restart") == 1
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn displaced_manifest_is_restored_later() {
    let back = "host.static_pod.move_in";
    let bed = EngineHarness::start_probed(
        cluster_with_control_planes().fail_from_nth_call(back, 1, ErrorKind::Unavailable),
        HarnessConfig::new(Mode::Auto),
    )
    .await;
    bed.target.set_control_plane_state("h-m1", ControlPlaneState::Stopped);
    bed.send_alert("KubeAPIDown", &[], true).await;
    bed.wait_until_finished_or_parked(900).await;
    wait_for_run_outcome(&bed, 0).await;
    bed.target.clear_action_faults(back);
    bed.wait_until(30, "it serves", async |bed| bed.target.is_api_server_running("h-m1")).await;
    assert_eq!(bed.runs().await.len(), 1);
}
