//! Repairs that prevent an outage: defragmentation, compaction near the quota, and moving a slow leader.

use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use crate::{
    harness::{
        BackgroundEtcdWriter, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder,
        LabEtcdPods, LabQuorate, LabWebhookBody, Machines, QuorateSetup, eventually,
    },
    platforms::stateful_sets::seed_and_start_quorate,
    steps::{
        CLUSTER, auto_mode_setup, await_incident_closed, await_run, await_verdict, cli_stdout,
        cluster_view, member_pids, runs, step_output, step_state_at, step_states,
    },
};

const QUOTA_FLAG: &str = "--quota-backend-bytes=40000000";
const NEAR_QUOTA_BYTES: i64 = 33_000_000;

/// Starts quorate without the members' metrics listeners, so that it has only their client ports for metrics.
fn start_quorate(etcd: &LabEtcd) -> LabQuorate {
    let setup: QuorateSetup = (0..3).fold(auto_mode_setup(etcd), |setup, n| {
        setup.unset(&format!("/clusters/0/etcd/members/{n}/metrics"))
    });
    let quorate = setup.start();
    await_verdict(&quorate, "healthy");
    quorate
}

fn send_alert(quorate: &LabQuorate, name: &str) {
    let webhook = LabWebhookBody::firing(name, "2026-11-21T03:33:52.24Z");
    assert_eq!(quorate.post_webhook(&webhook.label("cluster", CLUSTER)).code, 200);
}

/// Waits for the playbook's approval request, approves it and returns the run as it was then.
#[track_caller]
fn approve_request(quorate: &LabQuorate, playbook: &str) -> Value {
    // A diagnostic playbook may run first, and `await_run` would fail when that run ends.
    eventually(GENEROUS_TIMEOUT, &format!("a run of {playbook} starts"), || {
        runs(quorate).iter().any(|run| run["playbook"] == playbook)
    });
    let run = await_run(quorate, &["awaiting_approval"]);
    assert_eq!(run["playbook"], playbook);
    cli_stdout(quorate, &["approve", run["id"].as_str().unwrap(), "--reason", "go ahead"]);
    run
}

#[track_caller]
fn assert_no_write_lost(etcd: &LabEtcd, writer: &BackgroundEtcdWriter) {
    let acks = writer.acks();
    assert!(!acks.is_empty());
    for name in etcd.member_names() {
        eventually(GENEROUS_TIMEOUT, &format!("{name} has every acknowledged write"), || {
            etcd.keys(name, "w").is_some_and(|keys| acks.iter().all(|ack| keys.contains(&ack.key)))
        });
    }
}

/// Writes large values, cycling through `keys` keys, until every database is near the quota.
fn fill_near_quota(etcd: &LabEtcd, keys: usize) {
    let value = "f".repeat(100_000);
    for n in 0..1000 {
        if etcd.member_names().all(|name| etcd.database_bytes(name).1 > NEAR_QUOTA_BYTES) {
            return;
        }
        etcd.put("m1", &format!("/app/large/{}", n % keys), &value).unwrap();
    }
    panic!("the databases do not grow");
}

/// Delays each `fdatasync` of a member by 200 ms, until it is dropped.
struct SlowDisk(Child);

impl SlowDisk {
    fn attach(etcd: &LabEtcd, member: &str) -> Self {
        let mut strace = Command::new("strace");
        strace.args(["-f", "-qq", "-o", "/dev/null", "-e", "trace=fdatasync"]);
        strace.args(["-e", "inject=fdatasync:delay_enter=200000"]);
        strace.args(["-p", &etcd.pid(member).unwrap().to_string()]);
        Self(strace.stdin(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // Ignore errors: strace exits with the member.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
#[ignore = "tier: full, versions"]
fn fragmented_members_shrink_under_writes() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    etcd.fragment_database("m1", 240);
    let (size, pids) = (etcd.database_bytes("m1").0, member_pids(&etcd));
    let quorate = start_quorate(&etcd);
    eventually(GENEROUS_TIMEOUT, "the quota is known", || {
        cluster_view(&quorate)["members"][0]["quota_bytes"] == json!(2_147_483_648_i64)
    });
    let page = cli_stdout(&quorate, &["clusters", CLUSTER]);
    assert!(page.contains("in use, quota 2 GiB"), "{page}");

    BackgroundEtcdWriter::write_during(&etcd, |writer| {
        let leader = etcd.wait_leader();
        send_alert(&quorate, "etcdDatabaseHighFragmentationRatio");
        approve_request(&quorate, "etcd-defragment");
        let run = await_run(&quorate, &["succeeded"]);
        assert_ne!(
            step_output(&run, &format!("leader[{leader}].move"))["leader"],
            leader,
            "{run:#}"
        );
        assert_no_write_lost(&etcd, writer);
    });
    for name in etcd.member_names() {
        assert!(etcd.database_bytes(name).0 < size / 10 * 7, "{name} has not shrunk");
    }
    assert_eq!(member_pids(&etcd), pids);
    assert_eq!(await_incident_closed(&quorate, "etcd-database-bloated"), "recovered");
}

#[test]
#[ignore = "tier: full, versions"]
fn member_failing_midway_stops_defragmentation() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    etcd.fragment_database("m1", 240);
    let quorate = start_quorate(&etcd);
    let has_begun = |name: &&str| etcd.log(name).contains("starting defrag");
    BackgroundEtcdWriter::write_during(&etcd, |writer| {
        let leader = etcd.wait_leader();
        send_alert(&quorate, "etcdDatabaseHighFragmentationRatio");
        approve_request(&quorate, "etcd-defragment");
        eventually(GENEROUS_TIMEOUT, "a follower is defragmented", || {
            etcd.member_names().any(|name| has_begun(&name))
        });
        let victim = etcd.member_names().filter(|name| *name != leader).last().unwrap();
        etcd.kill9(victim);
        let run = await_run(&quorate, &["failed", "cancelled"]);
        assert!(!has_begun(&leader.as_str()), "{run:#}");
        eventually(GENEROUS_TIMEOUT, "the others accept writes", || {
            etcd.put(&leader, "after", "v").is_ok()
        });
        etcd.start(victim);
        assert_no_write_lost(&etcd, writer);
    });
}

#[test]
#[ignore = "tier: full, versions"]
fn history_is_compacted_before_alarm() {
    let etcd = LabEtcdBuilder::with_members(3).arg(QUOTA_FLAG).start();
    fill_near_quota(&etcd, 5);
    let quorate = start_quorate(&etcd);
    BackgroundEtcdWriter::write_during(&etcd, |writer| {
        send_alert(&quorate, "etcdDatabaseNearQuota");
        let asked = approve_request(&quorate, "etcd-compact");
        assert!(asked.to_string().contains("A watcher that lags"), "{asked:#}");
        await_run(&quorate, &["succeeded"]);
        assert_no_write_lost(&etcd, writer);
    });
    for name in etcd.member_names() {
        assert!(etcd.database_bytes(name).0 < NEAR_QUOTA_BYTES / 2, "{name} has not shrunk");
        assert_eq!(etcd.count_keys(name, "/app/large/"), Some(5));
    }
}

#[test]
#[ignore = "tier: full"]
fn live_keys_are_reported_by_prefix() {
    let etcd = LabEtcdBuilder::with_members(3).arg(QUOTA_FLAG).start();
    fill_near_quota(&etcd, 1000);
    let quorate = start_quorate(&etcd);
    send_alert(&quorate, "etcdDatabaseNearQuota");
    let run = await_run(&quorate, &["failed"]);
    let message = run["failure"]["message"].to_string();
    assert!(message.contains("The largest prefixes are /app/large/"), "{run:#}");
    assert!(!step_states(&run).contains(&("compact".to_owned(), "done".to_owned())), "{run:#}");
}

#[test]
#[ignore = "tier: full, versions"]
fn leadership_leaves_slow_disk() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = start_quorate(&etcd);
    let slow = etcd.wait_leader();
    let _disk = SlowDisk::attach(&etcd, &slow);
    BackgroundEtcdWriter::write_during(&etcd, |writer| {
        send_alert(&quorate, "etcdHighFsyncDurations");
        approve_request(&quorate, "etcd-move-leader");
        await_run(&quorate, &["succeeded"]);
        assert_ne!(etcd.wait_leader(), slow);
        assert_no_write_lost(&etcd, writer);
    });
}

#[test]
#[ignore = "tier: full"]
fn statefulset_recovers_from_nospace() {
    HostNamespaces::run_test(1, "upkeep::statefulset_recovers_from_nospace", |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let pods = LabEtcdPods::start(&machines, "Parallel");
        let quorate = seed_and_start_quorate(&pods, |setup| setup);
        pods.etcd.fragment_database("etcd-0", 20);
        let size = pods.etcd.database_bytes("etcd-0").0;
        pods.etcd.raise_alarm("etcd-0", etcd_client::AlarmType::Nospace);
        assert!(pods.etcd.put("etcd-0", "refused", "v").is_err());

        send_alert(&quorate, "etcdDatabaseQuotaLowSpace");
        let asked = approve_request(&quorate, "etcd-free-space");
        assert!(
            asked.to_string().contains("free space on the members' disks is unknown"),
            "{asked:#}"
        );
        let run = await_run(&quorate, &["succeeded"]);
        assert_eq!(step_state_at(&run, "room"), "done");
        assert!(!run["steps"].to_string().contains("room["), "no disk is checked: {run:#}");
        for name in pods.etcd.member_names() {
            assert!(pods.etcd.database_bytes(name).0 < size, "{name} has not shrunk");
            pods.etcd.put(name, "after", "v").unwrap();
        }
    });
}
