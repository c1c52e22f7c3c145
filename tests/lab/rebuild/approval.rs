//! Mode `propose`: what an approver sees, and when an approval becomes void.

use std::{fs, path::Path, process::Command};

use serde_json::{Value, json};

use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabQuorate, LabTools, QuorateSetup, eventually,
    },
    steps::{
        CLUSTER, SHORT_GRACE, assert_rebuilt, assert_survivor_intact, await_decision_reason,
        await_healthy_at_revision, await_incident_closed, await_run, await_verdict,
        await_wrapper_blocked, cli_stdout, cluster_view, kill_and_attest, member_pids,
        revision_from_metrics, runs, send_quorum_alert, step_output, step_state_at,
        write_blocking_wrapper,
    },
};

fn propose_mode_setup(etcd: &LabEtcd) -> QuorateSetup {
    QuorateSetup::for_cluster(etcd, CLUSTER).with_grace_period(SHORT_GRACE)
}

/// Covers requirements E2, E25 (tests/README.md).
#[test]
fn survivor_serves_until_rebuild_is_approved() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 100);
    let quorate = propose_mode_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    etcd.destroy("m2");
    etcd.destroy("m3");
    let before = member_pids(&etcd);
    send_quorum_alert(&quorate);
    let run = await_run(&quorate, &["awaiting_approval"]);
    assert_eq!(member_pids(&etcd), before);
    assert_eq!(
        etcd.count_keys("m1", "k"),
        Some(100),
        "the survivor serves while it is asked about"
    );
    assert!(!etcd.dir().join("m2/masked").exists(), "fenced before the answer");
    assert_eq!(step_state_at(&run, "fence"), "pending");
    let id = run_id(&run);
    let page = cli_stdout(&quorate, &["runs", id]);
    let digest = run["ask"]["digest"].as_str().unwrap();
    let stop = format!("{} stop m1", etcd.dir().display());
    for shown in ["Survivor     m1", "Data loss", &digest[..12], "m2", "quorate deny"] {
        assert!(page.contains(shown), "{shown} is not shown:\n{page}");
    }
    let full = cli_stdout(&quorate, &["runs", id, "--full"]);
    assert!(full.contains("snapshot restore") && full.contains(&stop), "{full}");
    let said = quorate.cli(&["approve", id, "--digest", &"0".repeat(64), "--reason", "stale"]);
    assert_eq!(said.code, 1, "another digest was taken: {}", said.stdout);
    assert_eq!(member_pids(&etcd), before);
    cli_stdout(&quorate, &["approve", id, "--digest", digest, "--reason", "both disks are gone"]);
    let run = await_run(&quorate, &["succeeded"]);
    assert_eq!(run["approval"]["reason"], "both disks are gone");
    assert_rebuilt(&etcd, &quorate, 100);
    assert_eq!(runs(&quorate).len(), 1);
}

/// Covers requirement E25 (tests/README.md).
#[test]
fn denied_rebuild_changes_nothing() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 20);
    let quorate = propose_mode_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    etcd.destroy("m2");
    etcd.destroy("m3");
    let before = member_pids(&etcd);
    send_quorum_alert(&quorate);
    let run = await_run(&quorate, &["awaiting_approval"]);
    let plan = quorate.cli(&["plan", "etcd-rebuild-hosts", "--cluster", CLUSTER, "--full"]).stdout;
    let stop = format!("{} stop m1", etcd.dir().display());
    assert!(plan.contains("snapshot restore") && plan.contains(&stop), "{plan}");
    assert_eq!(member_pids(&etcd), before, "a plan changes nothing");
    cli_stdout(&quorate, &["deny", run_id(&run), "--reason", "the disks can be saved"]);
    let run = await_run(&quorate, &["cancelled"]);
    assert_eq!(run["failure"]["kind"], "denied", "a no is not a failed attempt: {run:#}");
    assert_eq!(run["denied"]["reason"], "the disks can be saved");
    assert_eq!(member_pids(&etcd), before);
    assert_eq!(etcd.count_keys("m1", "k"), Some(20));
    for name in ["m1", "m2", "m3"] {
        let home = etcd.dir().join(name);
        let left = |path: &str| home.join(path).exists();
        assert!(!left("masked") && !left("data/.quorate"), "something is left on {name}");
    }
    await_decision_reason(&quorate, "approval");
}

/// Covers requirements B11, E5 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn returning_majority_cancels_pending_run() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 20);
    let quorate = propose_mode_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    kill_and_attest(&etcd, &quorate, &["m2", "m3"]);
    send_quorum_alert(&quorate);
    let run = await_run(&quorate, &["awaiting_approval"]);
    etcd.start("m2");
    etcd.start("m3");
    let after = member_pids(&etcd);
    await_run(&quorate, &["cancelled"]);
    assert_eq!(await_incident_closed(&quorate, "etcd-quorum-lost"), "recovered_by_itself");
    assert_eq!(member_pids(&etcd), after, "a member was restarted");
    let said = quorate.cli(&["approve", run_id(&run), "--reason", "too late"]);
    assert_eq!(said.code, 1, "{}", said.stdout);
    assert_healthy_and_clean(&etcd, &quorate, 20);
    assert_eq!(runs(&quorate).len(), 1);
}

/// The two lost members return while an approved run is blocked in the step that fences them. The run must be cancelled
/// and leave the cluster healthy.
/// Covers requirements B11, E5 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn returning_majority_cancels_approved_run() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let setup = propose_mode_setup(&etcd);
    let hold = setup.dir().join("hold");
    let mask = write_blocking_wrapper(setup.dir(), "mask", &hold, "[ \"$4\" = m2 ]");
    let argv = json!([mask, LabEtcd::service_script(), etcd.dir(), "mask", "${member}"]);
    let quorate = setup.set("/clusters/0/etcd/service/command/mask", argv).start();
    await_healthy_at_revision(&quorate, revision);
    lose_majority_until_approval(&etcd, &quorate);
    fs::write(&hold, "").unwrap();
    cli_stdout(&quorate, &["approve", run_id(&runs(&quorate)[0]), "--reason", "burnt down"]);
    await_wrapper_blocked(&hold);
    etcd.start("m2");
    etcd.start("m3");
    etcd.wait_leader();
    eventually(GENEROUS_TIMEOUT, "the run is cancelled", || {
        runs(&quorate)[0]["state"] == "undoing"
    });
    fs::remove_file(&hold).unwrap();
    let run = await_run(&quorate, &["cancelled"]);
    assert_eq!(run["past_return"], json!(null));
    assert_healthy_and_clean(&etcd, &quorate, 50);
    assert_eq!(await_incident_closed(&quorate, "etcd-quorum-lost"), "recovered_by_itself");
    assert_eq!(runs(&quorate).len(), 1);
}

/// At the last moment, with the survivor stopped and its restore in progress, an operator removes the fence and starts
/// the other two members.
/// Covers requirements E5, E22 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn manually_unfenced_majority_cancels_run() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let setup = propose_mode_setup(&etcd);
    let hold = setup.dir().join("hold");
    let gate = write_blocking_wrapper(setup.dir(), "gate", &hold, "[ \"$3\" = restore ]");
    let etcdutl = crate::steps::write_script(
        setup.dir(),
        "etcdutl",
        &format!("exec '{}' '{}' \"$@\"", gate.display(), LabTools::find().etcdutl.display()),
    );
    let quorate = setup.set("/clusters/0/etcd/tools/etcdutl", json!(etcdutl)).start();
    await_healthy_at_revision(&quorate, revision);
    lose_majority_until_approval(&etcd, &quorate);
    fs::write(&hold, "").unwrap();
    let run = runs(&quorate).remove(0);
    cli_stdout(&quorate, &["approve", run_id(&run), "--reason", "burnt down"]);
    await_wrapper_blocked(&hold);
    for name in ["m2", "m3"] {
        let service = Command::new(LabEtcd::service_script())
            .arg(etcd.dir())
            .args(["unmask", name])
            .status()
            .unwrap();
        assert!(service.success());
        let data = &etcd.member(name).data;
        let old = data.join(".quorate").join(run_id(&run)).join("old/member");
        fs::rename(old, data.join("member")).unwrap();
        etcd.start(name);
    }
    etcd.wait_leader();
    let newest = etcd.put("m2", "k-after", "written by the majority").unwrap();
    eventually(GENEROUS_TIMEOUT, "the run is cancelled", || {
        runs(&quorate)[0]["state"] == "undoing"
    });
    fs::remove_file(&hold).unwrap();
    let run = await_run(&quorate, &["cancelled"]);
    assert_eq!(run["past_return"], json!(null));
    eventually(GENEROUS_TIMEOUT, "m1 has caught up", || {
        revision_from_metrics(&etcd, "m1") == Some(newest)
    });
    assert_healthy_and_clean(&etcd, &quorate, 51);
}

/// Approval is requested on the evidence that two disks are lost, but the disk of `m3` is then found again. The
/// approval must not apply, and the run must roll back before it fences any member.
/// Covers requirement E25 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn changed_evidence_voids_approval() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let quorate = propose_mode_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    etcd.destroy("m2");
    etcd.kill9("m3");
    let (disk, found) = (&etcd.member("m3").data, etcd.dir().join("found"));
    fs::rename(disk, &found).unwrap();
    send_quorum_alert(&quorate);
    let run = await_run(&quorate, &["awaiting_approval"]);
    let pid = etcd.pid("m1");
    fs::rename(&found, disk).unwrap();
    cli_stdout(&quorate, &["approve", run_id(&run), "--reason", "both disks are gone"]);
    // It may no longer be the newest run, because quorate then starts m3.
    let view = || quorate.get(&format!("runs/{}", run_id(&run))).json();
    eventually(GENEROUS_TIMEOUT, "the run ends", || view()["outcome"].is_string());
    let run = view();
    assert_eq!((&run["outcome"], &run["past_return"]), (&json!("undone"), &json!(null)), "{run:#}");
    let message = run["failure"]["message"].as_str().unwrap();
    assert!(message.contains("The approval no longer applies"), "{message}");
    assert_eq!(run["failure"]["kind"], "refused_by_guard");
    assert_eq!(step_state_at(&run, "fence"), "pending", "{run:#}");
    assert_eq!(etcd.pid("m1"), pid, "the survivor was stopped");
    assert_eq!(etcd.count_keys("m1", "k"), Some(50));
}

/// The approval depends on an attestation, which is revoked while the survivor is being stopped.
/// Covers requirement E25 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn late_revocation_voids_approval() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let setup = propose_mode_setup(&etcd);
    let hold = setup.dir().join("hold");
    let stop = write_blocking_wrapper(setup.dir(), "stop", &hold, "[ \"$4\" = m1 ]");
    let argv = json!([stop, LabEtcd::service_script(), etcd.dir(), "stop", "${member}"]);
    fs::write(&hold, "").unwrap();
    let quorate = setup.set("/clusters/0/etcd/service/command/stop", argv).start();
    await_healthy_at_revision(&quorate, revision);
    etcd.kill9("m2");
    etcd.kill9("m3");
    await_verdict(&quorate, "lost");
    for member in ["m2", "m3"] {
        let why = ["--gone", "--despite-data", "--reason", "its host burnt down"];
        cli_stdout(&quorate, &[&["attest", CLUSTER, member], &why[..]].concat());
    }
    send_quorum_alert(&quorate);
    let run = await_run(&quorate, &["awaiting_approval"]);
    cli_stdout(&quorate, &["approve", run_id(&run), "--reason", "both burnt down"]);
    await_wrapper_blocked(&hold);
    cli_stdout(&quorate, &["attest", CLUSTER, "m3", "--revoke", "--reason", "its disk was saved"]);
    eventually(GENEROUS_TIMEOUT, "the word about m3 counts no more", || {
        let members = cluster_view(&quorate)["members"].clone();
        let m3 = members.as_array().unwrap().iter().find(|member| member["name"] == "m3");
        m3.unwrap()["permanence"].is_null()
    });
    fs::remove_file(&hold).unwrap();
    let run = await_run(&quorate, &["failed"]);
    assert_eq!((&run["outcome"], &run["past_return"]), (&json!("undone"), &json!(null)), "{run:#}");
    assert_eq!(run["failure"]["kind"], "refused_by_guard");
    let message = run["failure"]["message"].as_str().unwrap();
    assert!(message.contains("The approval no longer applies"), "{message}");
    assert_ne!(step_output(&run, "restore"), Value::Null, "refused before the last moment");
    for name in ["m1", "m2", "m3"] {
        assert!(!etcd.dir().join(name).join("masked").exists(), "{name} is left masked");
    }
    assert_eq!(step_state_at(&run, "swap_in"), "undone", "{run:#}");
    drop(quorate);
    let back = etcd.member("m3").data.join("member/wal");
    assert!(back.is_dir(), "the data of m3 is not back");
    assert_survivor_intact(&etcd, "m1", revision, 50);
}

/// Kills two members, attests that they are lost, and waits for the approval request.
#[track_caller]
fn lose_majority_until_approval(etcd: &LabEtcd, quorate: &LabQuorate) {
    kill_and_attest(etcd, quorate, &["m2", "m3"]);
    send_quorum_alert(quorate);
    await_run(quorate, &["awaiting_approval"]);
}

/// Asserts that the cluster is healthy with every key on all members, and that the run left nothing behind.
#[track_caller]
fn assert_healthy_and_clean(etcd: &LabEtcd, quorate: &LabQuorate, keys: i64) {
    await_verdict(quorate, "healthy");
    for name in ["m1", "m2", "m3"] {
        eventually(GENEROUS_TIMEOUT, &format!("{name} has every key"), || {
            etcd.count_keys(name, "k") == Some(keys)
        });
        let home: &Path = &etcd.dir().join(name);
        assert!(!home.join("masked").exists(), "{name} is left masked");
        assert!(!home.join("data/.quorate/args").exists(), "{name} is left with arguments");
    }
    assert!(etcd.put("m2", "writable", "again").is_ok());
    assert_eq!(cluster_view(quorate)["open_loss"], json!(null), "a loss was recorded");
}

#[track_caller]
fn run_id(run: &Value) -> &str {
    run["id"].as_str().unwrap()
}
