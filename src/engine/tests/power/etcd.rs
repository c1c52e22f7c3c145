//! Power control of etcd hosts after a loss of quorum.

use super::{
    approve_and_wait_for_end, assert_failed_with, assert_request_says, assert_succeeded,
    playbooks_of_runs, power_calls, start, wait_for_end, wait_for_request,
};
use crate::{
    decisions::policy::parse_policy,
    harness::{EngineHarness, HarnessConfig, QUORUM_ALERT, three_member_cluster},
};
use quorate_domain::{inventory::Mode, rules::action::ErrorKind};
use quorate_sim::{FakeTarget, SimulatedMachineState, SimulatedMemberState};

/// Puts the machines of `m2` and `m3` into this state, attests some members, and fires the quorum alert.
async fn lose_two_hosts(
    target: FakeTarget,
    state: SimulatedMachineState,
    attested: &[&str],
) -> EngineHarness {
    let bed = start(target.with_power(["m1", "m2", "m3"])).await;
    for member in ["m2", "m3"] {
        bed.target.set_machine_state(member, state);
    }
    bed.advance_secs(11).await;
    for member in attested {
        bed.attest(member, 3600).await.unwrap();
    }
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    bed
}

#[tokio::test(start_paused = true)]
async fn power_on_avoids_rebuild() {
    let bed = lose_two_hosts(three_member_cluster(), SimulatedMachineState::Off, &[]).await;
    let data = bed.target.cluster_id_and_revision("m2");
    wait_for_request(&bed, "etcd-power-on").await;
    assert_eq!(power_calls(&bed), [""; 0]);
    assert_succeeded(&approve_and_wait_for_end(&bed, "etcd-power-on").await);
    bed.advance_secs(180).await;
    assert_eq!(playbooks_of_runs(&bed).await, ["etcd-power-on"]);
    for member in ["m1", "m2", "m3"] {
        assert!(bed.target.is_member_running(member), "{member}");
        assert_eq!(bed.target.cluster_id_and_revision(member), data, "{member}");
    }
}

#[tokio::test(start_paused = true)]
async fn policy_entry_powers_on_unattended() {
    let policy = parse_policy("[{playbooks: [etcd-power-on], mode: auto}]");
    let setup = HarnessConfig { policy, ..HarnessConfig::new(Mode::Propose) };
    let target = three_member_cluster().with_power(["m1", "m2", "m3"]);
    let bed = EngineHarness::start_probed(target, setup).await;
    for member in ["m2", "m3"] {
        bed.target.set_machine_state(member, SimulatedMachineState::Off);
    }
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    assert_succeeded(&wait_for_end(&bed, "etcd-power-on").await);
}

#[tokio::test(start_paused = true)]
async fn power_cycle_stops_at_quorum() {
    let bed = lose_two_hosts(three_member_cluster(), SimulatedMachineState::Hung, &[]).await;
    assert_request_says(&wait_for_request(&bed, "etcd-power-cycle").await, "healthy majority");
    assert_eq!(power_calls(&bed), [""; 0]);
    assert_succeeded(&approve_and_wait_for_end(&bed, "etcd-power-cycle").await);
    bed.advance_secs(180).await;
    assert_eq!(power_calls(&bed), ["power.off h-m2", "power.on h-m2"]);
    assert_eq!(bed.target.voters().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn cycle_request_omits_hosts_that_are_off() {
    let target = three_member_cluster().fail_from_nth_call("power.on", 1, ErrorKind::Tool);
    let bed = lose_two_hosts(target, SimulatedMachineState::Hung, &[]).await;
    bed.target.set_machine_state("m3", SimulatedMachineState::Off);
    approve_and_wait_for_end(&bed, "etcd-power-on").await;
    let run = wait_for_request(&bed, "etcd-power-cycle").await;
    let why = run.approval_request.unwrap().1.why().unwrap();
    assert!(why.contains("h-m2") && !why.contains("h-m3"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn attested_member_stays_off() {
    let bed = lose_two_hosts(three_member_cluster(), SimulatedMachineState::Off, &["m3"]).await;
    assert_succeeded(&approve_and_wait_for_end(&bed, "etcd-power-on").await);
    bed.advance_secs(180).await;
    assert_eq!(power_calls(&bed), ["power.on h-m2"]);
    assert_eq!(bed.target.machine_state("m3"), SimulatedMachineState::Off);
}

#[tokio::test(start_paused = true)]
async fn forced_member_stays_off_after_restart() {
    let target = three_member_cluster().with_force_new_cluster("m2").with_power(["m1", "m2", "m3"]);
    let bed = start(target).await;
    bed.target.set_member_state("m2", SimulatedMemberState::Stopped);
    bed.advance_secs(61).await;
    for member in ["m2", "m3"] {
        bed.target.set_machine_state(member, SimulatedMachineState::Off);
    }
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(11).await;
    bed.send_alert(QUORUM_ALERT, &[], true).await;
    assert_succeeded(&approve_and_wait_for_end(&bed, "etcd-power-on").await);
    assert_eq!(power_calls(&bed), ["power.on h-m3"]);
}

#[tokio::test(start_paused = true)]
async fn rebuild_refuses_attested_host_that_stays_on() {
    let target = three_member_cluster().fail_from_nth_call("power.off", 1, ErrorKind::Tool);
    let bed = lose_two_hosts(target, SimulatedMachineState::Hung, &["m2", "m3"]).await;
    let data = bed.target.cluster_id_and_revision("m1");
    let run = approve_and_wait_for_end(&bed, "etcd-rebuild-hosts").await;
    assert_failed_with(&run, "does not report it as off");
    assert_eq!(run.point_of_no_return, None);
    assert_eq!(bed.target.cluster_id_and_revision("m1"), data);
}
