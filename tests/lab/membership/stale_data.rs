//! quorate starts no member that could win an election with the vote of a member whose data was lost or reverted.

use std::{fs, path::Path, process::Command, thread};

use serde_json::json;

use super::stopped::with_unattended_starts;
use crate::{
    harness::{
        EtcdInstallKind, GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabQuorate,
        LabSshClient, LabTools, Machines, QuorateSetup, eventually, eventually_some,
    },
    rebuild::{etcd_auth::SLOW_PROBE_GRACE, losses::await_leader_except},
    steps::{
        CLUSTER, SHORT_GRACE, auto_mode_setup, await_healthy_at_revision, await_member_at,
        await_revision, await_run, cli_stdout, cluster_view, member_pids, send_quorum_alert,
        write_script,
    },
    verdicts::leaderless::send_no_leader_alert,
};

const OPERATOR_DROP_IN: &str = "/etc/systemd/system/etcd.service.d/own.conf";

/// Sends the alert, and asserts that no member is started because `m1` must not vote, for the reason `why`.
#[track_caller]
fn assert_refused(etcd: &LabEtcd, quorate: &LabQuorate, why: &str) {
    let running = member_pids(etcd);
    send_quorum_alert(quorate);
    let run = await_run(quorate, &["failed"]);
    let said = run["failure"]["message"].as_str().unwrap();
    assert!(said.contains(&format!("m1 must not vote: {why}")), "{run:#}");
    assert_eq!(member_pids(etcd), running);
}

/// Sends the quorum alert, and asserts that every member ends up with `late` keys under the prefix "late". The two
/// `lacking` members do not have those keys at first, so the run must have put off starting one of them.
#[track_caller]
fn assert_late_keys_kept(etcd: &LabEtcd, quorate: &LabQuorate, lacking: [&str; 2], late: i64) {
    send_quorum_alert(quorate);
    let run = await_run(quorate, &["succeeded"]);
    for name in etcd.member_names() {
        eventually(GENEROUS_TIMEOUT, "it has all", || etcd.count_keys(name, "late") == Some(late));
    }
    let waited = |name: &&str| quorate.log().contains(&format!("{name} was not started because"));
    assert!(lacking.iter().any(waited), "{run:#}");
}

/// Copies a directory tree, overwriting existing files in place so that their inodes stay the same.
fn copy_tree_in_place(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-rT").arg(from).arg(to).status().unwrap().success());
}

/// `m1` runs with an empty directory. The other two are down: `m2` lags, and only `m3` has the latest writes. quorate
/// must start no member, because the vote of `m1` could make `m2` the leader.
/// Covers requirements E7, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn running_empty_member_blocks_lagging_start() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 5);
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .set("/watch/timeout", json!("1s"))
        .with_grace_period(SLOW_PROBE_GRACE)
        .start();
    await_healthy_at_revision(&quorate, revision);
    etcd.kill9("m2");
    await_revision(&quorate, etcd.put_many(&await_leader_except(&etcd, "m2"), "late", 20));
    etcd.kill9("m3");
    etcd.destroy("m1");
    etcd.start("m1");
    eventually(GENEROUS_TIMEOUT, "it is seen to be empty", || {
        cluster_view(&quorate)["members"][0]["data"] == "empty"
    });
    assert_refused(&etcd, &quorate, "its ");
}

/// An operator is restoring an old snapshot one host at a time, following etcd's guide, and has done only `m1`. quorate
/// must notice the replaced data and start no member, although the reused cluster token keeps the ids the same.
/// Covers requirements E21, E22 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn partial_manual_restore_blocks_starts() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    await_member_at(&etcd, "m1", etcd.put_many("m1", "k", 5));
    let (m1, old) = (etcd.member("m1"), etcd.dir().join("old.db"));
    fs::copy(m1.data.join("member/snap/db"), &old).unwrap();
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).with_grace_period(SHORT_GRACE).start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "late", 20));
    etcd.member_names().for_each(|name| etcd.stop(name));
    let all: Vec<_> =
        etcd.member_names().map(|name| format!("{name}={}", etcd.member(name).peer)).collect();
    let restored = etcd.dir().join("restored");
    let mut restore = Command::new(&LabTools::find().etcdutl);
    restore.args(["snapshot", "restore", "--skip-hash-check", "--name=m1"]).arg(&old);
    restore.args(["--initial-cluster", &all.join(","), "--initial-advertise-peer-urls", &m1.peer]);
    restore.args(["--initial-cluster-token=lab"]).arg("--data-dir").arg(&restored);
    assert!(restore.output().unwrap().status.success());
    fs::remove_dir_all(m1.data.join("member")).unwrap();
    fs::rename(restored.join("member"), m1.data.join("member")).unwrap();
    assert_refused(&etcd, &quorate, "its data was replaced");
}

/// All members are down. `m2` lags, and the machine of `m1` was reverted to a snapshot, so its data is older although
/// the directory is the same. quorate must not start both before `m3`, which has the latest writes, is leader.
/// Covers requirements E7, E19 (tests/README.md).
#[test]
#[ignore = "tier: full, versions"]
fn stale_majority_is_not_started_together() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 5);
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).with_grace_period(SHORT_GRACE).start();
    await_healthy_at_revision(&quorate, revision);
    etcd.kill9("m2");
    let (m1, earlier) = (etcd.member("m1").data.join("member"), etcd.dir().join("earlier"));
    copy_tree_in_place(&m1, &earlier);
    await_revision(&quorate, etcd.put_many(&await_leader_except(&etcd, "m2"), "late", 20));
    etcd.kill9("m3");
    etcd.kill9("m1");
    copy_tree_in_place(&earlier, &m1);
    assert_late_keys_kept(&etcd, &quorate, ["m1", "m2"], 20);
}

/// An isolated leader appended entries that no other member received. Its log is long enough but has an older term, so
/// quorate must treat it as lagging.
/// Covers requirements E7, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn long_log_of_older_term_lags() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 5);
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).with_grace_period(SHORT_GRACE).start();
    await_healthy_at_revision(&quorate, revision);
    let old = await_leader_except(&etcd, "nobody");
    let others = || etcd.member_names().filter(|name| *name != old);
    let first = others().next().unwrap();
    others().for_each(|name| etcd.kill9(name));
    thread::scope(|scope| {
        for key in 0..20 {
            let (etcd, old) = (&etcd, &old);
            scope.spawn(move || drop(etcd.put(old, &format!("unanswered-{key}"), "v")));
        }
    });
    etcd.kill9(&old);
    let (own, earlier) = (etcd.member(first).data.join("member"), etcd.dir().join("earlier"));
    copy_tree_in_place(&own, &earlier);
    others().for_each(|name| etcd.start(name));
    await_revision(&quorate, etcd.put_many(&await_leader_except(&etcd, &old), "late", 1));
    others().for_each(|name| etcd.kill9(name));
    copy_tree_in_place(&earlier, &own);
    assert_late_keys_kept(&etcd, &quorate, [first, &old], 1);
}

/// Makes a write that quorate does not see and only `m1` keeps: `m2` is reverted to older data, and `m3` lags. Both are
/// down, and `end_first` stops or pauses `m1`. Returns the stopped quorate.
fn make_unobserved_write(etcd: &LabEtcd, grace: &str, end_first: impl FnOnce()) -> LabQuorate {
    let revision = etcd.put_many("m1", "k", 5);
    let setup = with_unattended_starts(auto_mode_setup(etcd));
    let mut quorate = setup.set("/watch/timeout", json!("1s")).with_grace_period(grace).start();
    await_healthy_at_revision(&quorate, revision);
    await_member_at(etcd, "m2", revision);
    quorate.kill9();
    let (data, old) = (&etcd.member("m2").data, etcd.dir().join("old"));
    etcd.stop("m2");
    copy_tree_in_place(data, &old);
    etcd.start("m2");
    etcd.kill9("m3");
    eventually(GENEROUS_TIMEOUT, "two take writes", || etcd.put("m1", "late", "v").is_ok());
    end_first();
    etcd.kill9("m2");
    copy_tree_in_place(&old, data);
    quorate
}

/// Covers requirements E7, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn hung_newest_member_blocks_lagging_start() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let mut quorate = make_unobserved_write(&etcd, SLOW_PROBE_GRACE, || etcd.pause("m1"));
    etcd.start("m2");
    quorate.start();
    send_no_leader_alert(&quorate);
    eventually(GENEROUS_TIMEOUT, "it is refused", || {
        quorate.log().contains("may exist only on m1")
    });
    assert_eq!(etcd.pid("m3"), None);
    etcd.resume("m1");
}

/// All members are down. Only `m1` has a write that quorate never saw, and it is masked at first. quorate must not
/// start both other members, which would elect a leader without that write.
/// Covers requirements E7, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn unobserved_write_survives_member_starts() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let mut quorate = make_unobserved_write(&etcd, SHORT_GRACE, || etcd.kill9("m1"));
    let service = |verb| {
        let done =
            Command::new(LabEtcd::service_script()).arg(etcd.dir()).args([verb, "m1"]).status();
        assert!(done.unwrap().success());
    };
    service("mask");
    quorate.start();
    send_quorum_alert(&quorate);
    let said = await_run(&quorate, &["failed"])["failure"].to_string();
    assert!(said.contains("Bring m1 back first") && said.contains("quorate attest lab"), "{said}");
    assert!(etcd.pid("m2").is_none() || etcd.pid("m3").is_none());
    service("unmask");
    etcd.start("m1");
    eventually(GENEROUS_TIMEOUT, "it is there", || etcd.put("m1", "more", "v").is_ok());
    assert_eq!(etcd.count_keys("m1", "late"), Some(1));
}

/// One follower hangs and the other exits. No member has lost data: the leader merely has one entry that no other
/// member received, which is normal under load. quorate must start the exited follower although it lags.
/// Covers requirements E2, E7 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn lagging_member_starts_beside_newest() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 5);
    let quorate = auto_mode_setup(&etcd)
        .set("/watch/timeout", json!("1s"))
        .with_grace_period(SLOW_PROBE_GRACE)
        .start();
    await_healthy_at_revision(&quorate, revision);
    let leader = await_leader_except(&etcd, "nobody");
    let [hangs, ended] =
        [0, 1].map(|nth| etcd.member_names().filter(|name| *name != leader).nth(nth).unwrap());
    etcd.pause(hangs);
    etcd.put_many(&leader, "late", 5);
    etcd.pause(ended);
    drop(etcd.put(&leader, "unanswered", "v"));
    etcd.kill9(ended);
    send_no_leader_alert(&quorate);
    eventually(GENEROUS_TIMEOUT, "it is started", || etcd.count_keys(ended, "late") == Some(5));
    etcd.resume(hangs);
}

/// `m2` was reverted to older data and hangs, and the stopped `m3` lags. quorate must not start `m3`: if `m2` woke up
/// while `m1` was unreachable, the two would elect a leader that lacks acknowledged writes.
/// Covers requirements E7, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn hung_member_counts_as_stale_vote() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 5);
    let quorate = auto_mode_setup(&etcd)
        .set("/watch/timeout", json!("1s"))
        .with_grace_period(SLOW_PROBE_GRACE)
        .start();
    await_healthy_at_revision(&quorate, revision);
    etcd.kill9("m3");
    let (data, old) = (etcd.member("m2").data.join("member"), etcd.dir().join("old"));
    copy_tree_in_place(&data, &old);
    await_revision(&quorate, etcd.put_many(&await_leader_except(&etcd, "m3"), "late", 20));
    etcd.pause("m1");
    etcd.kill9("m2");
    copy_tree_in_place(&old, &data);
    let started = || etcd.log("m2").matches("starting etcd server").count();
    let before = started();
    etcd.start("m2");
    eventually(GENEROUS_TIMEOUT, "it has opened its data", || started() > before);
    etcd.pause("m2");
    etcd.resume("m1");
    send_no_leader_alert(&quorate);
    eventually(GENEROUS_TIMEOUT, "it is refused", || {
        quorate.log().contains("because acknowledged writes could be lost")
    });
    assert_eq!(etcd.pid("m3"), None);
    etcd.resume("m2");
}

/// Leaves all members down, with a write that only `m1` has and quorate never saw, and restarts quorate. From then on,
/// `m1` takes 25 s to start, and the other members run the shell command `others` before they start.
fn outage_with_slow_m1(etcd: &LabEtcd, others: &str) -> LabQuorate {
    let mut quorate = make_unobserved_write(etcd, SHORT_GRACE, || etcd.kill9("m1"));
    let real = LabTools::find().etcd.display();
    let body =
        format!("case \"$*\" in *m1/data*) sleep 25 ;; *) {others} ;; esac\nexec '{real}' \"$@\"");
    let (file, slow) = (etcd.dir().join("members.env"), write_script(etcd.dir(), "slow", &body));
    let text = fs::read_to_string(&file).unwrap();
    fs::write(file, format!("{text}\netcd={}\n", slow.display())).unwrap();
    quorate.start();
    quorate
}

/// Covers requirements E7, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn starting_member_blocks_second_lagging_start() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    assert_late_keys_kept(&etcd, &outage_with_slow_m1(&etcd, "sleep 5"), ["m2", "m3"], 1);
}

/// Covers requirements E2, E7 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn exited_member_unblocks_next_start() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let ends =
        format!("mkdir '{}/first' && {{ sleep 8 && kill -KILL $$ & }}", etcd.dir().display());
    let quorate = outage_with_slow_m1(&etcd, &ends);
    send_quorum_alert(&quorate);
    await_run(&quorate, &["succeeded"]);
    assert_eq!(etcd.count_keys("m1", "late"), Some(1));
    assert_eq!(member_pids(&etcd).values().flatten().count(), 2);
}

/// Covers requirements E2, E7 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn member_attested_while_waiting_stays_down() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = outage_with_slow_m1(&etcd, "true");
    send_quorum_alert(&quorate);
    let waits = eventually_some(GENEROUS_TIMEOUT, "one waits", || {
        ["m2", "m3"]
            .into_iter()
            .find(|name| quorate.log().contains(&format!("{name} was not started")))
    });
    cli_stdout(
        &quorate,
        &["attest", CLUSTER, waits, "--gone", "--despite-data", "--reason", "no more"],
    );
    await_run(&quorate, &["succeeded"]);
    assert_eq!(etcd.pid(waits), None);
}

/// quorate cannot read the WAL of `m1`, which also fails to start. It blocks the other members until it is attested as
/// lost.
/// Covers requirements E7, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn unreadable_wal_blocks_starts_until_attested() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let mut quorate = make_unobserved_write(&etcd, SHORT_GRACE, || etcd.kill9("m1"));
    let own = etcd.member("m1").data.join("member");
    fs::create_dir(own.join("wal/zz.wal")).unwrap();
    fs::write(own.join("snap/db"), [7; 8192]).unwrap();
    quorate.start();
    send_quorum_alert(&quorate);
    let said = await_run(&quorate, &["failed"])["failure"].to_string();
    assert!(said.contains("Bring m1 back first"), "{said}");
    cli_stdout(
        &quorate,
        &["attest", CLUSTER, "m1", "--gone", "--despite-data", "--reason", "it is spoilt"],
    );
    let again = [
        "run",
        "etcd-start-members",
        "--cluster",
        CLUSTER,
        "--override",
        "backoff",
        "--reason",
        "as told",
    ];
    cli_stdout(&quorate, &again);
    await_run(&quorate, &["succeeded"]);
    assert_eq!(etcd.count_keys("m3", "k"), Some(5));
}

/// `m1` has lost its data and exits at each start until a peer responds to it. Only `m2` has the latest writes, and it
/// cannot start. quorate must not start the lagging `m3`, which the vote of `m1` could make the leader.
/// Covers requirements E7, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn restarting_empty_member_blocks_stale_start() {
    let test = "membership::stale_data::restarting_empty_member_blocks_stale_start";
    HostNamespaces::run_test(3, test, |hosts| {
        let machines = Machines::boot_all(hosts);
        let (etcd, shell) = (
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Debian, &machines).start(),
            machines.shell(),
        );
        let quorate = with_unattended_starts(QuorateSetup::for_cluster(&etcd, CLUSTER))
            .on_machines(&etcd, &machines)
            .with_grace_period(SLOW_PROBE_GRACE)
            .start();
        await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 5));
        etcd.stop("m3");
        await_revision(&quorate, etcd.put_many(&await_leader_except(&etcd, "m3"), "late", 20));
        etcd.stop("m2");
        shell.write_file(2, OPERATOR_DROP_IN, "[Service]\nExecStartPre=/bin/false\nRestart=no\n");
        shell.run(2, "systemctl daemon-reload");
        wipe_and_crash_loop(&etcd, shell);
        send_quorum_alert(&quorate);
        eventually(GENEROUS_TIMEOUT, "it is refused", || {
            quorate.log().contains("m3 was not started because")
        });
        let run = await_run(&quorate, &["failed"]);
        assert_eq!(etcd.pid("m3"), None, "{run:#}");
    });
}

/// `m1` has lost its data and keeps restarting, and `m3` lags. Only `m2` has the latest writes, which quorate has not
/// seen, and its machine is off. quorate must not start `m3`.
/// Covers requirements E7, E19 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn offline_host_awaited_beside_empty_voter() {
    let test = "membership::stale_data::offline_host_awaited_beside_empty_voter";
    HostNamespaces::run_test(3, test, |hosts| {
        let mut machines = Machines::boot_all(hosts);
        let etcd =
            LabEtcdBuilder::with_members(3).by_systemd(EtcdInstallKind::Debian, &machines).start();
        let setup = QuorateSetup::for_cluster(&etcd, CLUSTER).on_machines(&etcd, &machines);
        let mut quorate =
            setup.set("/watch/timeout", json!("3s")).with_grace_period(SLOW_PROBE_GRACE).start();
        let revision = etcd.put_many("m1", "k", 5);
        await_member_at(&etcd, "m3", revision);
        await_healthy_at_revision(&quorate, revision);
        quorate.sigterm();
        etcd.stop("m3");
        etcd.put_many(&await_leader_except(&etcd, "m3"), "late", 5);
        machines.power_cut(2);
        wipe_and_crash_loop(&etcd, machines.shell());
        quorate.start();
        let order = ["run", "etcd-start-members", "--cluster", CLUSTER, "--reason", "a test"];
        eventually(GENEROUS_TIMEOUT, "it is taken", || quorate.cli(&order).code == 0);
        let run = await_run(&quorate, &["failed"]);
        assert!(run.to_string().contains("may exist only on m2"), "{run:#}");
        assert_eq!(etcd.pid("m3"), None);
    });
}

/// Wipes `m1`, and has systemd retry its failing start forever.
fn wipe_and_crash_loop(etcd: &LabEtcd, shell: &LabSshClient) {
    etcd.stop("m1");
    etcd.wipe("m1");
    shell.write_file(
        1,
        OPERATOR_DROP_IN,
        "[Service]\nExecStartPre=/bin/false\nRestart=always\nRestartSec=20\n",
    );
    shell.run(1, "systemctl daemon-reload; systemctl start --no-block etcd");
}
