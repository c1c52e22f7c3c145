//! Another quorate server, or an operator with etcdctl, works on the same cluster.

use std::{fs, path::PathBuf, process::Command};

use serde_json::{Value, json};

use super::manual_restore::ACCEPT;
use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabQuorate, QuorateSetup, eventually, free_port,
        short_id,
    },
    kubernetes::rbac::propose_manual_run,
    membership::replacement,
    rebuild::{abandoned::etcdctl, losses::assert_loss_records_accurate},
    steps::{
        CLUSTER, SHORT_GRACE, assert_new_cluster, assert_rebuilt, auto_mode_setup,
        await_decision_reason, await_healthy_at_revision, await_incident_closed, await_run,
        await_verdict, await_wrapper_blocked, cli_stdout, incidents, member_and_cluster_ids,
        member_pids, runs, send_quorum_alert, with_blocked_service_command,
    },
};

/// The configuration of a second quorate server, with its own store and backup directory.
fn second_server_setup(etcd: &LabEtcd) -> QuorateSetup {
    let setup = auto_mode_setup(etcd);
    let backups = setup.dir().join("backups");
    setup.set("/clusters/0/etcd/backups/dir", json!(backups))
}

/// Returns the claim file of a finished run, as left on a host that was unreachable when the run ended.
fn leftover_claim_content(quorate: &LabQuorate) -> String {
    cli_stdout(quorate, &["run", "etcd-start-members", "--cluster", CLUSTER, "--reason", "a try"]);
    let run = await_run(quorate, &["failed", "succeeded"]);
    json!({"run": run["id"], "by": "quorate", "since": "2026-01-02T03:04:05.000Z"}).to_string()
}

/// A claim file, which keeps other quorate servers from repairing the cluster, in a member's data directory. A bind
/// mount keeps it from being deleted until this is dropped.
struct UndeletableClaimFile(PathBuf);

impl UndeletableClaimFile {
    fn create(etcd: &LabEtcd, member: &str, claim: &str) -> Self {
        let dir = etcd.member(member).data.join(".quorate");
        fs::create_dir_all(&dir).unwrap();
        let stuck = Self(dir.join("claim"));
        fs::write(&stuck.0, claim).unwrap();
        assert!(
            Command::new("mount").arg("--bind").args([&stuck.0; 2]).status().unwrap().success()
        );
        stuck
    }
}

impl Drop for UndeletableClaimFile {
    fn drop(&mut self) {
        drop(Command::new("umount").arg(&self.0).status());
    }
}

/// A finished run has left a claim file (its lock against other quorate servers) that cannot be deleted, as on a
/// read-only disk. The file must neither block a later rebuild nor park it past its point of no return. The test needs
/// root for a bind mount.
/// Covers requirement E21 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn undeletable_stale_claim_blocks_no_run() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 100);
    let soon = |text: &str| {
        text.replace("cooldown: 5m", "cooldown: 1s").replace("initial: 1m", "initial: 1s")
    };
    let quorate = auto_mode_setup(&etcd).edit_rules("responses", soon).start();
    await_healthy_at_revision(&quorate, revision);
    let _stuck = UndeletableClaimFile::create(&etcd, "m3", &leftover_claim_content(&quorate));
    etcd.destroy("m2");
    etcd.kill9("m3");
    fs::remove_dir_all(etcd.member("m3").data.join("member")).unwrap();
    send_quorum_alert(&quorate);
    eventually(GENEROUS_TIMEOUT, "another run begins", || runs(&quorate).len() > 1);
    assert_eq!(await_run(&quorate, &["succeeded"])["playbook"], "etcd-rebuild-hosts");
    assert_rebuilt(&etcd, &quorate, 100);
}

/// The number of runs that passed their point of no return.
fn irreversible_run_count(quorate: &LabQuorate) -> usize {
    runs(quorate).iter().filter(|run| !run["past_return"].is_null()).count()
}

/// Accepts the cluster that the other server has rebuilt, which this one cannot tell from a manual restore.
#[track_caller]
fn accept_foreign_rebuild(quorate: &LabQuorate) {
    eventually(GENEROUS_TIMEOUT, "the history is accepted", || quorate.cli(&ACCEPT).code == 0);
}

/// The first server is blocked just before it starts the restored member. To the second server, the cluster looks as if
/// it only needed a start, but the first server's claim file must keep it from acting.
/// Covers requirement E21 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn second_server_defers_to_claim_holder() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 100);
    let (setup, hold) = with_blocked_service_command(auto_mode_setup(&etcd), &etcd, "start", "m1");
    let mut first = setup.start();
    let second = second_server_setup(&etcd).start();
    await_healthy_at_revision(&first, revision);
    await_healthy_at_revision(&second, revision);
    let before = member_and_cluster_ids(&etcd);
    etcd.destroy("m2");
    etcd.destroy("m3");
    send_quorum_alert(&first);
    await_wrapper_blocked(&hold);
    let stopped = member_pids(&etcd);
    send_quorum_alert(&second);
    await_decision_reason(&second, "conflict");
    let incident = incidents(&second, "etcd-quorum-lost").pop().unwrap();
    let (id, own) = (incident["id"].as_str().unwrap(), runs(&first).pop().unwrap());
    let why = cli_stdout(&second, &["why", id]);
    let process = format!("process {}", first.daemon().pid().unwrap());
    let run = short_id(own["id"].as_str().unwrap());
    for told in [run.as_str(), "quorate on ", &process] {
        assert!(why.contains(told), "{told} is not told:\n{why}");
    }
    assert_eq!((runs(&second), member_pids(&etcd)), (Vec::<Value>::new(), stopped));

    let left = etcd.member("m1").data.join(".quorate/claim");
    let claim = fs::read(&left).unwrap();
    fs::remove_file(&hold).unwrap();
    await_run(&first, &["succeeded"]);
    assert_rebuilt(&etcd, &first, 100);
    assert_new_cluster(&etcd, &before);
    accept_foreign_rebuild(&second);
    assert_eq!(await_incident_closed(&second, "etcd-quorum-lost"), "recovered_by_itself");
    assert_eq!((runs(&second).len(), runs(&first).len()), (0, 1));
    assert!(!left.exists(), "the cluster is claimed by nobody any more");

    // Put the finished run's claim file back, as on a host that was unreachable when the run ended.
    fs::write(&left, claim).unwrap();
    cli_stdout(&first, &["plan", "etcd-start-members", "--cluster", CLUSTER]);
    eventually(GENEROUS_TIMEOUT, "a claim that was left behind is taken back", || !left.exists());
}

/// Both servers' grace periods end at the same time.
/// Covers requirements C7, E21 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn concurrent_servers_rebuild_once() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 100);
    let both = [auto_mode_setup(&etcd).start(), second_server_setup(&etcd).start()];
    for quorate in &both {
        await_healthy_at_revision(quorate, revision);
    }
    let before = member_and_cluster_ids(&etcd);
    etcd.destroy("m2");
    etcd.destroy("m3");
    both.iter().for_each(send_quorum_alert);
    eventually(crate::steps::REPAIR_TIMEOUT, "one rebuilds", || {
        both.iter().any(|it| irreversible_run_count(it) > 0)
    });
    let winner = usize::from(irreversible_run_count(&both[1]) == 1);
    await_run(&both[winner], &["succeeded"]);
    assert_eq!(both[1 - winner].get("losses").json()["items"], json!([]));
    accept_foreign_rebuild(&both[1 - winner]);
    let ends = both.each_ref().map(|quorate| await_incident_closed(quorate, "etcd-quorum-lost"));
    assert_eq!(both.iter().map(irreversible_run_count).sum::<usize>(), 1, "{ends:?}");
    assert_eq!(ends[winner], "recovered");
    // The server that did not repair may close its incident as `not_confirmed`, because the other's repair can begin
    // before its own grace period ends.
    assert!(
        ["recovered_by_itself", "not_confirmed"].contains(&ends[1 - winner].as_str()),
        "{ends:?}"
    );
    assert_rebuilt(&etcd, &both[winner], 100);
    assert_new_cluster(&etcd, &before);
}

/// An operator ignores the approval request and restarts the survivor with `--force-new-cluster`. The pending run must
/// be cancelled without starting or stopping a member.
/// Covers requirements E21, E25 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn manual_repair_cancels_pending_run() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 100);
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).with_grace_period(SHORT_GRACE).start();
    await_healthy_at_revision(&quorate, revision);
    etcd.destroy("m2");
    etcd.destroy("m3");
    send_quorum_alert(&quorate);
    await_run(&quorate, &["awaiting_approval"]);
    etcd.stop("m1");
    etcd.start_with("m1", &["--force-new-cluster"]);
    etcd.wait_leader();
    let running = member_pids(&etcd);
    let run = await_run(&quorate, &["cancelled"]);
    assert!(run.to_string().contains("quorum is back"), "{run:#}");
    assert_eq!(member_pids(&etcd), running);
    assert_eq!(etcd.count_keys("m1", "k"), Some(100));
    assert_eq!(quorate.get("losses").json()["items"], json!([]));
}

/// While the run rejoins `m2`, an operator adds a voter that never starts. No further member can join. The run must
/// park, and tell the operator how to remove that voter.
/// Covers requirements E21, E6, E11 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn voter_added_during_rejoin_is_reported() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 100);
    let (setup, hold) = with_blocked_service_command(auto_mode_setup(&etcd), &etcd, "unmask", "m2");
    let quorate = setup.start();
    await_healthy_at_revision(&quorate, revision);
    etcd.destroy("m2");
    etcd.destroy("m3");
    send_quorum_alert(&quorate);
    await_wrapper_blocked(&hold);
    let stranger = format!("http://127.0.0.1:{}", free_port());
    let peers = format!("--peer-urls={stranger}");
    etcdctl(&etcd, &["member", "add", "m9", &peers]).unwrap();
    fs::remove_file(&hold).unwrap();
    let run = await_run(&quorate, &["parked"]);
    let why = cli_stdout(&quorate, &["why", run["id"].as_str().unwrap()]);
    let told = format!("Someone else added {stranger}");
    assert!(why.contains(&told) && why.contains("etcdctl member remove"), "{why}");
}

/// While the run adds a learner, an operator removes it and adds another that has not started. The run must park,
/// report the change and leave the operator's learner in place.
/// Covers requirements E21, E6 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn concurrent_membership_change_parks_run() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 100);
    let (setup, hold) = with_blocked_service_command(auto_mode_setup(&etcd), &etcd, "start", "m2");
    let quorate = setup.start();
    await_healthy_at_revision(&quorate, revision);
    etcd.destroy("m2");
    etcd.destroy("m3");
    send_quorum_alert(&quorate);
    await_wrapper_blocked(&hold);
    let added = etcd.member_list("m1").unwrap().into_iter().find(|member| member.learner).unwrap();
    let stranger = format!("http://127.0.0.1:{}", free_port());
    etcdctl(&etcd, &["member", "remove", &format!("{:x}", added.id)]).unwrap();
    let peers = format!("--peer-urls={stranger}");
    etcdctl(&etcd, &["member", "add", "m9", "--learner", &peers]).unwrap();
    fs::remove_file(&hold).unwrap();
    let run = await_run(&quorate, &["parked"]);
    let why = cli_stdout(&quorate, &["why", run["id"].as_str().unwrap()]);
    for told in ["Someone else is changing the membership", &stranger] {
        assert!(why.contains(told), "{told} is not told:\n{why}");
    }
    let listed = etcd.member_list("m1").unwrap();
    assert!(listed.len() == 2 && listed.iter().any(|one| one.learner), "{listed:?}");
    assert_eq!(etcd.count_keys("m1", "k"), Some(100));
    assert_loss_records_accurate(&etcd, &quorate);
}

/// While quorate is down, a one-member cluster gets a second voter that is not running, and so loses its quorum. A
/// rejoin of that voter must fail and leave its data in place.
/// Covers requirements E6, E21 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn leaderless_single_voter_blocks_join() {
    let (etcd, mut quorate) = replacement::start_healthy_cluster();
    for name in ["m2", "m3"] {
        let id = format!("{:x}", member_and_cluster_ids(&etcd)[name].0);
        replacement::etcdctl_member(&etcd, &["remove", &id]);
    }
    await_verdict(&quorate, "single");
    quorate.sigterm();
    replacement::etcdctl_member(
        &etcd,
        &["add", "m2", &format!("--peer-urls={}", etcd.member("m2").peer)],
    );
    etcd.wait_leaderless("m1");
    quorate.start();
    await_verdict(&quorate, "lost");
    let run = propose_manual_run(&quorate, &["etcd-rejoin-member", "--set", "member=m2"]);
    assert!(run["failure"].to_string().contains("the cluster has no quorum"), "{run}");
    assert!(etcd.member("m2").data.join("member").exists());
}
