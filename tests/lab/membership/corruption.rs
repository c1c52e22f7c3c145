//! A member whose database was changed on disk is found by its hash, and replaced.

use std::{fs, path::Path};

use serde_json::json;

use super::replacement::long_grace_setup;
use crate::{
    harness::{
        BackgroundEtcdWriter, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder,
        LabQuorate, LabWebhookBody, Machines, eventually,
    },
    platforms::static_pods::{restart_kubelet, start_kubeadm_cluster},
    rebuild::{abandoned::etcdctl_at, bucket::run_until, server_backups::endpoints_setup},
    steps::{
        CLUSTER, assert_rebuilt, await_healthy_at_revision, await_incident_closed, await_member_at,
        await_run, await_verdict, cli_stdout, member_and_cluster_ids, member_pids, step_output,
        write_failing_wrapper,
    },
};

const KEY: &str = "marker";
const GOOD: &str = "GOOD-VALUE";
/// Has the length of `GOOD`, so that the database stays readable.
const BAD: &str = "EVIL-VALUE";

/// Writes the key that the tests corrupt, and waits until every member has it. Returns the revision.
fn put_marker(etcd: &LabEtcd) -> i64 {
    let revision = etcd.put("m1", KEY, GOOD).unwrap();
    etcd.member_names().for_each(|name| await_member_at(etcd, name, revision));
    revision
}

/// Restarts a member with another value for the marker in its database file.
fn corrupt_database(etcd: &LabEtcd, name: &str, value: &str) {
    etcd.stop(name);
    let path = etcd.member(name).data.join("member/snap/db");
    let mut bytes = fs::read(&path).unwrap();
    while let Some(at) = position_of(GOOD, &bytes) {
        bytes[at..at + GOOD.len()].copy_from_slice(value.as_bytes());
    }
    fs::write(&path, bytes).unwrap();
    etcd.start(name);
    await_value(etcd, name, value);
}

fn position_of(text: &str, bytes: &[u8]) -> Option<usize> {
    bytes.windows(text.len()).position(|window| window == text.as_bytes())
}

#[track_caller]
fn await_value(etcd: &LabEtcd, name: &str, value: &str) {
    eventually(GENEROUS_TIMEOUT, &format!("{name} serves {value}"), || {
        etcd.get_serializable(name, KEY).as_deref() == Some(value)
    });
    etcd.wait_leader();
}

#[track_caller]
fn send_corrupt_alert(quorate: &LabQuorate) {
    let webhook = LabWebhookBody::firing("etcdCorruptAlarm", "2026-11-21T03:33:52.24Z");
    assert_eq!(quorate.post_webhook(&webhook.label("cluster", CLUSTER)).code, 200);
}

/// Sends the alert, and approves the request to replace `member`. Returns the run's ID.
#[track_caller]
fn approve_replacement(quorate: &LabQuorate, member: &str) -> String {
    send_corrupt_alert(quorate);
    let run = await_run(quorate, &["awaiting_approval"]);
    assert_eq!(step_output(&run, "corrupt")["member"], member, "{run:#}");
    assert!(run["ask"].to_string().contains(&format!("{member} was found corrupt")), "{run:#}");
    let id = run["id"].as_str().unwrap();
    cli_stdout(quorate, &["approve", id, "--reason", "the others agree"]);
    id.to_owned()
}

#[track_caller]
fn assert_repaired(etcd: &LabEtcd, quorate: &LabQuorate, keys: usize) {
    assert_rebuilt(etcd, quorate, keys);
    for name in etcd.member_names() {
        assert_eq!(etcd.get_serializable(name, KEY).as_deref(), Some(GOOD), "on {name}");
        assert_eq!(etcd.alarm_count(name), 0, "alarms on {name}");
        etcd.put(name, "after", "v").unwrap();
    }
    assert_eq!(await_incident_closed(quorate, "etcd-corrupt"), "recovered");
}

/// The path of the database that a run moved aside.
fn kept_database(data: &Path, run: &str) -> String {
    format!("{}/.quorate/{run}/old/member/snap/db", data.display())
}

/// etcd's own checks are off, so no alarm is raised.
#[test]
#[ignore = "tier: full, versions"]
fn backups_leave_out_divergent_voter() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    put_marker(&etcd);
    // The server would otherwise save the first follower.
    let odd = if etcd.wait_leader() == "m1" { "m2" } else { "m1" };
    corrupt_database(&etcd, odd, BAD);
    for (setup, copies) in [(endpoints_setup(&etcd), 1), (long_grace_setup(&etcd), 2)] {
        let backups = setup.dir().join("checked-backups");
        let mut quorate = setup.set("/clusters/0/etcd/backups/dir", json!(backups)).start();
        await_verdict(&quorate, "healthy");
        let run = BackgroundEtcdWriter::write_during(&etcd, |writer| {
            eventually(GENEROUS_TIMEOUT, "the client writes", || writer.acks().len() > 10);
            run_until(&quorate, &["etcd-backup"], "succeeded")
        });
        let kept = fs::read_dir(backups.join("kept").join(CLUSTER)).unwrap().flatten();
        let kept = kept.flat_map(|entry| {
            [entry.path(), entry.path().join(format!("{}.db", run["id"].as_str().unwrap()))]
        });
        let kept =
            kept.filter(|path| path.is_file() && path.extension().is_some_and(|it| it == "db"));
        let is_good: Vec<_> =
            kept.map(|path| position_of(BAD, &fs::read(path).unwrap()).is_none()).collect();
        assert_eq!(is_good, vec![true; copies], "{run:#}");
        assert!(run.to_string().contains(&format!("The data of {odd} differs")), "{run:#}");
        let labels = [("cluster", CLUSTER), ("about", "diverged")];
        for _ in ["running", "restarted"] {
            eventually(GENEROUS_TIMEOUT, "the member is reported", || {
                quorate.metric("quorate_cluster_warnings", &labels) == Some(1.0)
            });
            quorate.kill9();
            quorate.start();
        }
    }
}

/// The corrupt member is the leader, and the alarm names a healthy member.
#[test]
#[ignore = "tier: full, versions"]
fn corrupt_leader_is_replaced() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    etcd.put_many("m1", "k", 50);
    let revision = put_marker(&etcd);
    corrupt_database(&etcd, "m3", BAD);
    let before = member_and_cluster_ids(&etcd);
    eventually(GENEROUS_TIMEOUT, "m3 leads", || {
        let (leader, id) = (etcd.wait_leader(), format!("{:x}", before["m3"].0));
        leader == "m3" || etcdctl_at(&etcd, &leader, &["move-leader", &id]).is_ok()
    });
    let quorate = long_grace_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    let pids = member_pids(&etcd);
    let (id, acks) = BackgroundEtcdWriter::write_during(&etcd, |writer| {
        eventually(GENEROUS_TIMEOUT, "the client writes", || writer.acks().len() > 10);
        etcd.raise_corrupt_alarm("m1");
        let id = approve_replacement(&quorate, "m3");
        let blocked = writer.acks().len();
        let run = await_run(&quorate, &["succeeded"]);
        assert!(step_output(&run, "replace.corrupt_leader")["leader"].is_string(), "{run:#}");
        eventually(GENEROUS_TIMEOUT, "the client writes again", || writer.acks().len() > blocked);
        (id, writer.acks())
    });
    assert_repaired(&etcd, &quorate, 50);
    let keys = etcd.keys("m3", "w").unwrap();
    assert!(acks.iter().all(|ack| keys.contains(&ack.key)), "m3 lacks an acknowledged write");
    assert_ne!(member_and_cluster_ids(&etcd)["m3"], before["m3"]);
    assert_eq!((etcd.pid("m1"), etcd.pid("m2")), (pids["m1"], pids["m2"]));
    let kept = fs::read(kept_database(&etcd.member("m3").data, &id)).unwrap();
    assert!(position_of(BAD, &kept).is_some(), "the corrupt data was not kept");
}

/// etcd's own check raises the alarm. The new member then fails to start.
#[test]
#[ignore = "tier: full"]
fn failed_join_keeps_quorum_and_alarm() {
    let etcd = LabEtcdBuilder::with_members(3).arg("--experimental-corrupt-check-time=3s").start();
    etcd.put_many("m1", "k", 50);
    let revision = put_marker(&etcd);
    let setup = long_grace_setup(&etcd);
    let broken = setup.dir().join("broken");
    let gate = write_failing_wrapper(setup.dir(), "start", "m3", &broken, "the disk is read-only");
    let argv = json!([gate, LabEtcd::service_script(), etcd.dir(), "start", "${member}"]);
    fs::write(&broken, "").unwrap();
    let quorate = setup.set("/clusters/0/etcd/service/command/start", argv).start();
    await_healthy_at_revision(&quorate, revision);
    corrupt_database(&etcd, "m3", BAD);
    eventually(GENEROUS_TIMEOUT, "etcd raises the alarm", || etcd.alarm_count("m1") > 0);
    let id = approve_replacement(&quorate, "m3");
    await_run(&quorate, &["parked"]);
    etcd.wait_leader();
    assert_eq!(etcd.member_list("m1").map(|listed| listed.len()), Some(2));
    assert!(etcd.alarm_count("m1") > 0, "the alarm was disarmed before the repair ended");
    fs::remove_file(&broken).unwrap();
    cli_stdout(&quorate, &["resume", &id, "--reason", "the disk is writable"]);
    await_run(&quorate, &["succeeded"]);
    assert_repaired(&etcd, &quorate, 50);
}

#[test]
#[ignore = "tier: full"]
fn three_different_hashes_change_nothing() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = put_marker(&etcd);
    corrupt_database(&etcd, "m2", BAD);
    corrupt_database(&etcd, "m3", "VILE-VALUE");
    let quorate = long_grace_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    let before = (member_and_cluster_ids(&etcd), member_pids(&etcd));
    etcd.raise_corrupt_alarm("m3");
    send_corrupt_alert(&quorate);
    let run = await_run(&quorate, &["failed"]);
    assert!(run["failure"].to_string().contains("No majority"), "{run:#}");
    assert_eq!((member_and_cluster_ids(&etcd), member_pids(&etcd)), before);
    assert_eq!(etcd.alarm_count("m1"), 1);
}

#[test]
#[ignore = "tier: full"]
fn corrupt_static_pod_is_replaced() {
    let test = "membership::corruption::corrupt_static_pod_is_replaced";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_for_containers(hosts);
        let (shell, (etcd, quorate)) = (machines.shell(), start_kubeadm_cluster(&machines));
        let data = Path::new("/var/lib/etcd");
        await_healthy_at_revision(&quorate, put_marker(&etcd));
        let old = member_and_cluster_ids(&etcd)["m3"];
        // SIGTERM makes etcd commit its database, so that the WAL does not restore the value.
        let damage = format!(
            "pkill -x etcd && pidwait -x etcd; LC_ALL=C sed -i s/{GOOD}/{BAD}/g {}/member/snap/db",
            data.display()
        );
        restart_kubelet(shell, 3, &damage);
        await_value(&etcd, "m3", BAD);
        etcd.raise_corrupt_alarm("m3");
        let id = approve_replacement(&quorate, "m3");
        await_run(&quorate, &["succeeded"]);
        assert_repaired(&etcd, &quorate, 100);
        assert_ne!(member_and_cluster_ids(&etcd)["m3"], old);
        shell.run(3, &format!("grep -q {BAD} {}", kept_database(data, &id)));
    });
}
