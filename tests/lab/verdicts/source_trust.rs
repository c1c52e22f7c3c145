//! A source of evidence, such as a host, is trusted to report a member as lost only if it earlier saw that member
//! serve.

use std::{fs, net::TcpListener};

use jiff::{Span, Timestamp, tz::TimeZone};
use serde_json::{Value, json};

use crate::{
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabQuorate, LoopDataDisk,
        QuorateSetup, TmpfsDataVolume, eventually,
    },
    rebuild::losses::await_leader_except,
    steps::{
        CLUSTER, assert_no_repair_starts, assert_rebuilt, attest, auto_mode_setup,
        await_decision_reason, await_healthy_at_revision, await_incident_closed, await_member_at,
        await_run, await_verdict, await_wrapper_blocked, cli_stdout, cluster_view, incidents, runs,
        send_quorum_alert, write_blocking_wrapper, write_script,
    },
};

/// A longer grace period, because each probe of a hung member takes the full timeout.
const SLOW_PROBE_GRACE: &str = "{for: 4s, samples: 3, max_gap: 4s}";

/// A configuration that wrongly places `m2` and `m3` on the local machine, where it finds neither their processes nor
/// their data.
fn wrong_host_setup(etcd: &LabEtcd) -> QuorateSetup {
    let setup = auto_mode_setup(etcd)
        .with_grace_period(SLOW_PROBE_GRACE)
        .set("/watch/timeout", json!("1s"));
    let body = "case \"$4\" in m2|m3) exit 0 ;; esac\nexec \"$@\"";
    let status = write_script(setup.dir(), "status", body);
    let status = json!([status, LabEtcd::service_script(), etcd.dir(), "status", "${member}"]);
    setup
        .set("/clusters/0/etcd/service/command/status", status)
        .set("/clusters/0/etcd/members/1/data_dir", json!("/nonexistent/etcd/m2"))
        .set("/clusters/0/etcd/members/2/data_dir", json!("/nonexistent/etcd/m3"))
}

/// The inventory wrongly has `transport: local` for members on other machines, so no process or data is found. When
/// those members hang for a while, quorate must not consider them lost or start a repair.
/// Covers requirements E7, E9 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn wrong_host_cannot_prove_member_lost() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let quorate = wrong_host_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    let told = "m2 is serving, but h2 reports no process for m2";
    await_warning(&quorate, told);
    let labels = [("cluster", CLUSTER), ("about", "vantage")];
    assert_eq!(quorate.metric("quorate_cluster_warnings", &labels), Some(4.0));
    let doctor = quorate.cli(&["doctor", CLUSTER]);
    assert!(doctor.code == 1 && doctor.stdout.contains("ignores this source"), "{}", doctor.stdout);
    for name in ["m2", "m3"] {
        etcd.pause(name);
    }
    send_quorum_alert(&quorate);
    await_decision_reason(&quorate, "unknown");
    assert_no_repair_starts(&etcd, &quorate);
    let view = cluster_view(&quorate);
    assert_eq!(view["members"][1]["permanence"], json!(null), "{view:#}");
    let said = view["reason"].as_str().unwrap();
    assert!(said.contains("h2 reports no process for it (ignored: also reported while"), "{said}");
    let incident = &incidents(&quorate, "etcd-quorum-lost")[0];
    let why = cli_stdout(&quorate, &["why", incident["id"].as_str().unwrap()]);
    assert!(why.contains(told), "{why}");
    for name in ["m2", "m3"] {
        etcd.resume(name);
    }
    await_verdict(&quorate, "healthy");
    await_incident_closed(&quorate, "etcd-quorum-lost");
    assert_eq!(runs(&quorate), Vec::<Value>::new());
    assert_eq!(etcd.count_keys("m3", "k"), Some(50));
    assert_eq!(quorate.log().matches(told).count(), 1, "it is told once");
}

/// An operator attests members that only hang, on other machines than the inventory names. quorate cannot confirm that
/// they are off, so even `auto` mode asks and states the risk. They cannot be fenced, so the rebuild rolls back and
/// they return as a majority.
/// Covers requirements E5, E9 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn attestation_cannot_fence_wrong_host() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let quorate = wrong_host_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    for name in ["m2", "m3"] {
        etcd.pause(name);
    }
    await_verdict(&quorate, "unknown");
    attest(&quorate, &["m2", "m3"]);
    send_quorum_alert(&quorate);
    let run = await_run(&quorate, &["awaiting_approval"]);
    let why = run["ask"]["why"].to_string();
    let last = format!("revision {revision}");
    for told in ["m2 (client port: timeout", "m3 (client port: timeout", "two clusters", &last] {
        assert!(why.contains(told), "{told} is not told: {why}");
    }
    assert!(why.contains("refuses connections is still on"), "{why}");
    cli_stdout(&quorate, &["approve", run["id"].as_str().unwrap(), "--reason", "I am sure"]);
    let run = await_run(&quorate, &["failed"]);
    assert_eq!((&run["outcome"], &run["past_return"]), (&json!("undone"), &json!(null)), "{run:#}");
    let why = run["failure"]["message"].to_string();
    assert!(why.contains("may not run on the host"), "{why}");
    for name in ["m2", "m3"] {
        etcd.resume(name);
    }
    await_verdict(&quorate, "healthy");
    assert_eq!(etcd.count_keys("m3", "k"), Some(50));
}

/// quorate restarts in a container that hides the host's processes, while two members hang. Their file locks show that
/// they are running.
/// Covers requirements E2, E9 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn hidden_processes_are_not_lost_members() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let setup = auto_mode_setup(&etcd)
        .with_grace_period(SLOW_PROBE_GRACE)
        .set("/watch/timeout", json!("1s"));
    let mut quorate = setup.start();
    await_healthy_at_revision(&quorate, revision);
    quorate.sigterm();
    for name in ["m2", "m3"] {
        etcd.pause(name);
    }
    let container = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"];
    quorate.daemon().set_wrapper(&container);
    quorate.start();
    send_quorum_alert(&quorate);
    await_decision_reason(&quorate, "unknown");
    assert_no_repair_starts(&etcd, &quorate);
    let said = cluster_view(&quorate)["reason"].to_string();
    assert!(said.contains("another pid namespace"), "{said}");
    for name in ["m2", "m3"] {
        etcd.resume(name);
    }
    await_verdict(&quorate, "healthy");
    assert_eq!(runs(&quorate), Vec::<Value>::new());
}

/// A load balancer still accepts connections on a lost member's peer port. The host has reported this member correctly
/// before, so its report that the member is down is enough.
/// Covers requirements E2, E5 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn fence_holds_despite_open_peer_port() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let setup = auto_mode_setup(&etcd);
    let hold = setup.dir().join("hold");
    fs::write(&hold, "").unwrap();
    let start = write_blocking_wrapper(setup.dir(), "start", &hold, "[ \"$4\" = m1 ]");
    let argv = json!([start, LabEtcd::service_script(), etcd.dir(), "start", "${member}"]);
    let setup = setup.with_grace_period(SLOW_PROBE_GRACE).set("/watch/timeout", json!("1s"));
    let quorate = setup.set("/clusters/0/etcd/service/command/start", argv).start();
    await_healthy_at_revision(&quorate, revision);
    etcd.destroy("m2");
    etcd.destroy("m3");
    let port = etcd.member("m2").peer.trim_start_matches("http://");
    let balancer = TcpListener::bind(port).unwrap();
    send_quorum_alert(&quorate);
    await_wrapper_blocked(&hold);
    drop(balancer);
    fs::remove_file(&hold).unwrap();
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 50);
}

/// Starts a quorate that sees the cluster healthy, then kills two members and unmounts their volumes.
pub(crate) fn outage_with_unmounted_volumes(etcd: &LabEtcd) -> (LabQuorate, [TmpfsDataVolume; 2]) {
    let volumes = ["m2", "m3"].map(|name| {
        let volume = TmpfsDataVolume::mount_for_member(etcd, name);
        etcd.wait_leader();
        volume
    });
    let revision = etcd.put_many("m1", "k", 50);
    let quorate = auto_mode_setup(etcd).with_grace_period(SLOW_PROBE_GRACE).start();
    await_healthy_at_revision(&quorate, revision);
    for name in ["m2", "m3"] {
        etcd.kill9(name);
    }
    volumes.iter().for_each(TmpfsDataVolume::unmount);
    (quorate, volumes)
}

/// Two hosts reboot without their data volumes. Once those are mounted again, no data is lost.
/// Covers requirements E7, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn unmounted_volume_is_not_data_loss() {
    let test = "verdicts::source_trust::unmounted_volume_is_not_data_loss";
    HostNamespaces::run_test(1, test, |_| {
        let etcd = LabEtcdBuilder::with_members(3).start();
        let (quorate, volumes) = outage_with_unmounted_volumes(&etcd);
        send_quorum_alert(&quorate);
        await_decision_reason(&quorate, "permanence");
        assert_no_repair_starts(&etcd, &quorate);
        let member = cluster_view(&quorate)["members"][1].clone();
        assert_eq!(member["permanence"], json!(null), "{member:#}");
        let readings = member["readings"].as_array().unwrap();
        let data = readings.iter().find(|reading| reading["probe"] == "data").unwrap();
        assert_eq!(data["cause"], "unmounted", "{member:#}");
        volumes.iter().for_each(TmpfsDataVolume::mount);
        let run = await_run(&quorate, &["succeeded"]);
        assert_eq!(run["playbook"], "etcd-start-members", "{run:#}");
        await_verdict(&quorate, "healthy");
        await_incident_closed(&quorate, "etcd-quorum-lost");
        assert_eq!(etcd.count_keys("m3", "k"), Some(50));
    });
}

/// A disk has a new device number after a reboot. Its member hangs before it can report its data, and another member is
/// lost. The new number must not count as lost data.
/// Covers requirements E7, E10 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn new_device_number_is_not_loss() {
    let test = "verdicts::source_trust::new_device_number_is_not_loss";
    HostNamespaces::run_test(1, test, |_| {
        let etcd = LabEtcdBuilder::with_members(3).start();
        let mut disk = LoopDataDisk::attach_to_member(&etcd, "m3");
        etcd.wait_leader();
        let revision = etcd.put_many("m1", "k", 50);
        await_member_at(&etcd, "m3", revision);
        let quorate = auto_mode_setup(&etcd)
            .with_grace_period(SLOW_PROBE_GRACE)
            .set("/watch/timeout", json!("1s"));
        let quorate = quorate.start();
        await_healthy_at_revision(&quorate, revision);
        etcd.destroy("m2");
        etcd.stop("m3");
        disk.remount_as_new_device();
        etcd.pause("m1"); // Otherwise `m1` and `m3` would elect a leader before `m3` hangs.
        etcd.start("m3");
        etcd.pause("m3");
        etcd.resume("m1");
        send_quorum_alert(&quorate);
        await_decision_reason(&quorate, "not_confirmed");
        assert_no_repair_starts(&etcd, &quorate);
        assert_eq!(cluster_view(&quorate)["members"][2]["state"], "alive");
        etcd.resume("m3");
        await_verdict(&quorate, "degraded");
        assert_eq!(runs(&quorate), Vec::<Value>::new());
        assert_eq!(etcd.count_keys("m3", "k"), Some(50));
    });
}

/// `m2` and `m3` lose their volume mounts, which exposes older data under the mount points. `m1` also lacks the newest
/// writes, so starting the two would lose them. quorate must wait until the volumes are mounted again.
/// Covers requirements E7, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn stale_data_under_mount_blocks_start() {
    let test = "verdicts::source_trust::stale_data_under_mount_blocks_start";
    HostNamespaces::run_test(1, test, |_| {
        let etcd = LabEtcdBuilder::with_members(3).start();
        let volumes = ["m2", "m3"].map(|name| {
            let volume = TmpfsDataVolume::mount_for_member(&etcd, name);
            etcd.wait_leader();
            volume
        });
        let revision = etcd.put_many("m1", "k", 50);
        let quorate = auto_mode_setup(&etcd)
            .with_grace_period(SLOW_PROBE_GRACE)
            .set("/watch/timeout", json!("1s"));
        let quorate = quorate.start();
        await_healthy_at_revision(&quorate, revision);
        etcd.pause("m1");
        etcd.put_many(&await_leader_except(&etcd, "m1"), "newest", 50);
        for name in ["m2", "m3"] {
            etcd.kill9(name);
        }
        etcd.resume("m1");
        volumes.iter().for_each(TmpfsDataVolume::unmount_exposing_old_data);
        send_quorum_alert(&quorate);
        await_decision_reason(&quorate, "permanence");
        assert_no_repair_starts(&etcd, &quorate);
        volumes.iter().for_each(TmpfsDataVolume::mount);
        let run = await_run(&quorate, &["succeeded"]);
        assert_eq!(run["playbook"], "etcd-start-members", "{run:#}");
        await_verdict(&quorate, "healthy");
        assert_eq!(etcd.count_keys("m1", "newest"), Some(50));
    });
}

/// Covers requirements E8, E16 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn force_flag_and_expiry_raise_warnings() {
    let today = Timestamp::now().to_zoned_datetime(TimeZone::UTC).date();
    let etcd = LabEtcdBuilder::with_members(1)
        .with_tls_until(today.saturating_add(Span::new().days(7)))
        .start();
    etcd.stop("m1");
    etcd.start_with("m1", &["--force-new-cluster"]);
    etcd.wait_leader();
    let quorate = auto_mode_setup(&etcd).start();
    await_warning(&quorate, "m1 runs with --force-new-cluster (in its arguments)");
    await_warning(&quorate, "The certificate of the client port of m1 expires");
    await_warning(&quorate, "The certificate of the peer port of m1 expires");
    await_warning(&quorate, "client.crt (quorate's file) expires");
    let page = cli_stdout(&quorate, &["clusters", CLUSTER]);
    assert!(page.contains("Warning      m1 runs with --force-new-cluster"), "{page}");
    let doctor = quorate.cli(&["doctor", CLUSTER]).stdout;
    assert!(doctor.contains("runs with --force-new-cluster (in its arguments)"), "{doctor}");
    let checked = quorate.cli(&["check", quorate.path("quorate.yaml").to_str().unwrap()]);
    assert!(checked.stdout.contains("Q413"), "{}{}", checked.stdout, checked.stderr);
    etcd.stop("m1");
    etcd.start("m1");
    eventually(GENEROUS_TIMEOUT, "the flag is gone, and that is told", || {
        quorate.log().contains("warning cleared: m1 runs with --force-new-cluster")
    });
}

/// An earlier manual repair left `--force-new-cluster` in the environment or a configuration file, where the command
/// line does not show it. quorate must still warn about it.
/// Covers requirement E8 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn force_flag_found_outside_arguments() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    let quorate = auto_mode_setup(&etcd).start();
    let units = etcd.dir().join("members.env");
    let plain = fs::read_to_string(&units).unwrap();
    etcd.stop("m1");
    fs::write(&units, format!("{plain}export ETCD_FORCE_NEW_CLUSTER=true\n")).unwrap();
    etcd.start("m1");
    await_warning(&quorate, "(as ETCD_FORCE_NEW_CLUSTER in its environment)");

    etcd.stop("m1");
    fs::write(&units, plain).unwrap();
    let (file, m1) = (etcd.dir().join("etcd.yaml"), etcd.member("m1"));
    let config = json!({
        "name": "m1", "data-dir": m1.data, "force-new-cluster": true,
        "listen-client-urls": m1.client, "advertise-client-urls": m1.client,
        "listen-peer-urls": m1.peer, "initial-advertise-peer-urls": m1.peer,
        "listen-metrics-urls": m1.metrics, "initial-cluster": format!("m1={}", m1.peer),
    });
    fs::write(&file, config.to_string()).unwrap();
    etcd.start_with("m1", &[&format!("--config-file={}", file.display())]);
    await_warning(&quorate, &format!("(in its configuration file {})", file.display()));
}

/// Waits until one of the cluster's warnings contains `text`.
#[track_caller]
fn await_warning(quorate: &LabQuorate, text: &str) {
    eventually(GENEROUS_TIMEOUT, &format!("a warning says {text:?}"), || {
        let view = cluster_view(quorate);
        let warnings = view["warnings"].as_array().into_iter().flatten();
        warnings.filter_map(Value::as_str).any(|warning| warning.contains(text))
    });
}
