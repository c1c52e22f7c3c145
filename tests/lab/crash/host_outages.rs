//! Hosts that are briefly unreachable during a repair.

use std::{fs, sync::Arc};

use quorate::{
    domain::{
        base::{id::RunId, time::Time},
        inventory::{Transport, sample},
        rules::{action::Call, expr::Value},
    },
    targets::cluster::create_target,
};
use serde_json::{Value as Json, json};

use crate::{
    harness::{
        EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabQuorate,
        Machines, TestDir, block_on_shared_runtime, eventually,
    },
    membership::replacement,
    rebuild::{abandoned::etcdctl, failures::start_holding_after_promotion},
    steps::{
        REPAIR_TIMEOUT, auto_mode_setup, await_healthy_at_revision, await_run,
        await_wrapper_blocked, cli_stdout, member_and_cluster_ids, runs, send_quorum_alert,
        step_state_at, write_script,
    },
};

/// The host refuses two connections, as during an sshd restart, and the request must succeed on the third. Giving up at
/// once would leave a member stopped, or roll back a whole repair.
/// Covers requirements E2, E22 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn briefly_unreachable_host_is_retried() {
    quorate_targets::net::crypto::install_provider();
    let dir = TestDir::new("away");
    let [first, second] = ["first", "second"].map(|name| dir.join(name).display().to_string());
    let body = format!(
        "if mkdir {first} || mkdir {second}; then echo 'Connection refused' >&2; exit 255; fi\nexec '{}' agent",
        env!("CARGO_BIN_EXE_quorate")
    );
    let way = write_script(dir.path(), "way", &body).display().to_string();
    let mut cluster = sample::cluster(["m1"]);
    for host in cluster.hosts.values_mut() {
        host.transport = Transport::Agent([way.clone()].into());
    }
    let args = [("member", "m1"), ("to", "old")];
    let args = args.map(|(name, value)| (name.to_owned(), Value::str(value))).into();
    let run = RunId(uuid::Uuid::now_v7());
    let call = Call::new("etcd.data_out", args, run, Time(0));
    let before = block_on_shared_runtime(create_target(Arc::new(cluster)).before(&call)).unwrap();
    assert!(before.get("data").is_some(), "{before:?}");
}

/// During a member replacement, the machine reboots right after its old member is removed, which is past the point of
/// no return. The run must still succeed, and leave no systemd files behind.
/// Covers requirements E6, E22 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn replacement_survives_host_reboot() {
    let test = "crash::host_outages::replacement_survives_host_reboot";
    HostNamespaces::run_test(3, test, |hosts| {
        let mut machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Tarball, &machines).start();
        let revision = etcd.put_many("m1", "k", 50);
        let quorate = auto_mode_setup(&etcd).on_machines(&etcd, &machines).start();
        await_healthy_at_revision(&quorate, revision);
        etcd.stop("m3");
        etcd.wipe("m3");
        replacement::send_members_down_alert(&quorate);
        eventually(REPAIR_TIMEOUT, "m3 is taken out", || {
            runs(&quorate).last().is_some_and(|run| run["past_return"] == "remove")
        });
        machines.power_cut(3);
        machines.boot(3);
        await_run(&quorate, &["succeeded"]);
        assert_eq!(etcd.count_keys("m3", "k"), Some(50));
        let left = machines.shell().run(3, "find /etc/systemd -name '*quorate*'");
        assert_eq!(left, "", "nobody else takes it away");
    });
}

/// A member has lost its data, and its systemd unit cannot be masked, so systemd could start it empty at any time. The
/// replacement must fail without removing it from the member list, because it could not safely rejoin.
/// Covers requirements A21, E6, E15 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn unmaskable_voter_is_not_removed() {
    let test = "crash::host_outages::unmaskable_voter_is_not_removed";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let revision = etcd.put_many("m1", "k", 50);
        let setup = auto_mode_setup(&etcd).on_machines(&etcd, &machines);
        let soon = |text: &str| text.replace("initial: 1m", "initial: 5s");
        let quorate = setup.edit_rules("responses", soon).start();
        await_healthy_at_revision(&quorate, revision);
        let before = member_and_cluster_ids(&etcd)["m3"].0;
        let units = "/etc/systemd/system";
        let read_only = format!("mount --bind {units} {units} && mount -o remount,bind,ro {units}");
        machines.shell().run(3, &read_only);
        etcd.stop("m3");
        etcd.wipe("m3");
        replacement::send_members_down_alert(&quorate);
        let run = await_run(&quorate, &["failed"]);
        assert_eq!((&run["outcome"], &run["past_return"]), (&json!("undone"), &Json::Null));
        let told = cli_stdout(&quorate, &["why", run["id"].as_str().unwrap()]);
        assert!(told.contains("Read-only file system"), "{told}");
        let listed = etcd.member_list("m1").unwrap();
        assert!(listed.iter().any(|one| one.id == before), "{listed:?}");

        machines.shell().run(3, &format!("umount {units}"));
        eventually(REPAIR_TIMEOUT, "it is replaced", || {
            runs(&quorate).last().is_some_and(|run| run["state"] == "succeeded")
        });
        eventually(GENEROUS_TIMEOUT, "m3 has everything", || {
            etcd.count_keys("m3", "k") == Some(50)
        });
    });
}

fn replace_m3_and_kill_at_promotion(etcd: &LabEtcd, victims: &[&str]) -> LabQuorate {
    let (quorate, hold) = start_holding_after_promotion(replacement::long_grace_setup(etcd));
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 50));
    etcd.destroy("m3");
    replacement::send_members_down_alert(&quorate);
    await_wrapper_blocked(&hold);
    for victim in victims {
        etcd.kill9(victim);
    }
    fs::remove_file(&hold).unwrap();
    quorate
}

/// The third voter crashes right after its promotion. The same run must start it.
#[test]
#[ignore = "tier: full"]
fn crashed_joiner_is_started_beside_a_quorum() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = replace_m3_and_kill_at_promotion(&etcd, &["m3"]);
    await_run(&quorate, &["succeeded"]);
    replacement::await_joined(&etcd, &quorate);
    assert_eq!(runs(&quorate).len(), 1);
}

/// During a replacement, the new member and another voter crash together. quorate must not start the new member first:
/// its disk may have reverted to an earlier state, and the other voter may hold the only copy of a write.
/// Covers requirements E1, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn crashed_joiner_waits_for_other_voter() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = replace_m3_and_kill_at_promotion(&etcd, &["m3", "m2"]);
    let run = await_run(&quorate, &["parked"]);
    assert!(run["parked"]["why"].to_string().contains("could outvote"), "{run:#}");
    assert_eq!(etcd.pid("m3"), None);

    // Follow the parked run's instructions.
    etcd.start("m2");
    etcd.wait_leader();
    etcd.start("m3");
    cli_stdout(&quorate, &["resume", run["id"].as_str().unwrap(), "--reason", "all three run"]);
    replacement::await_joined(&etcd, &quorate);
}

/// A rebuild promotes a new member to be the second voter. An operator then adds a third, and the new member crashes.
/// quorate must not restart it: its disk may have reverted to an earlier state, and with three voters it could then
/// help elect a leader that lacks some writes.
/// Covers requirements E1, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn manually_added_voter_blocks_joiner_restart() {
    assert_second_voter_stays_down(|etcd| {
        let at = format!("--peer-urls={}", etcd.member("m3").peer);
        eventually(GENEROUS_TIMEOUT, "a third voter is listed", || {
            drop(etcdctl(etcd, &["member", "add", "m3", &at]));
            etcd.member_list("m1").is_some_and(|list| list.len() == 3)
        });
        etcd.kill9("m2");
        etcd.wait_leaderless("m1");
    });
}

/// Covers requirements E1, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn unreadable_member_list_blocks_joiner_restart() {
    assert_second_voter_stays_down(|etcd| {
        etcd.kill9("m2");
        etcd.wait_leaderless("m1");
        fs::remove_file(etcd.member("m1").data.join("member/snap/db")).unwrap();
    });
}

/// Calls `meanwhile`, which must kill `m2`, right after the first promotion of a rebuild. Asserts that quorate does not
/// restart `m2`.
#[track_caller]
fn assert_second_voter_stays_down(meanwhile: impl FnOnce(&LabEtcd)) {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let (quorate, hold) = start_holding_after_promotion(auto_mode_setup(&etcd));
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 5));
    etcd.destroy("m2");
    etcd.destroy("m3");
    send_quorum_alert(&quorate);
    await_wrapper_blocked(&hold);
    meanwhile(&etcd);
    fs::remove_file(&hold).unwrap();
    let state = || step_state_at(&runs(&quorate)[0], "rejoin[m2].join.outvotes_nobody");
    eventually(GENEROUS_TIMEOUT, "its start is decided", || {
        ["done", "failed", "skipped"].contains(&state().as_str())
    });
    assert_eq!((state().as_str(), etcd.pid("m2")), ("failed", None));
}
