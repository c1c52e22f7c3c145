//! Which actions run automatically, and which need an approval or an attestation.

use std::{collections::BTreeMap, fs};

use serde_json::{Value, json};

use crate::{
    harness::{GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabQuorate, QuorateSetup, eventually},
    rebuild::{etcd_auth::SLOW_PROBE_GRACE, losses::await_leader_except},
    steps::{
        CLUSTER, SHORT_GRACE, assert_no_repair_starts, assert_rebuilt, attest, auto_mode_setup,
        await_decision_reason, await_healthy_at_revision, await_incident_closed, await_member_at,
        await_revision, await_run, await_verdict, cli_stdout, cluster_view, incidents,
        member_and_cluster_ids, member_pids, rebuild_attempts_metric, runs, send_quorum_alert,
        write_script,
    },
    verdicts::leaderless::send_no_leader_alert,
};

/// The API token of a user with the `viewer` role.
const VIEWER_TOKEN: &str = "a-token-of-somebody-who-may-read-0123456789";

/// Asserts that the cluster is healthy with its old ids and all keys, and that no loss was recorded.
#[track_caller]
fn assert_cluster_intact(
    etcd: &LabEtcd,
    quorate: &LabQuorate,
    before: &BTreeMap<String, (u64, u64)>,
    keys: i64,
) {
    await_verdict(quorate, "healthy");
    for name in etcd.member_names() {
        eventually(GENEROUS_TIMEOUT, &format!("{name} has every key"), || {
            etcd.count_keys(name, "k") == Some(keys)
        });
    }
    assert_eq!(member_and_cluster_ids(etcd), *before);
    assert_eq!(quorate.get("losses").json()["items"], json!([]));
}

/// Makes the start command block until all members run. systemd behaves similarly: a member is ready only once there is
/// a leader, which needs the other members.
fn with_blocking_start(setup: QuorateSetup, etcd: &LabEtcd) -> QuorateSetup {
    let (service, dir) = (LabEtcd::service_script(), etcd.dir());
    let body = format!(
        "\"$@\" || exit\nfor m in m1 m2 m3; do\n  until [ -n \"$('{}' '{}' status $m)\" ]; do sleep 0.05; done\ndone",
        service.display(),
        dir.display()
    );
    let start = write_script(setup.dir(), "start", &body);
    let argv = json!([start, service, dir, "start", "${member}"]);
    setup.set("/clusters/0/etcd/service/command/start", argv)
}

/// A majority is killed but keeps its data, which is the most common kind of quorum loss. quorate must start those
/// members together and without approval, even in `propose` mode.
/// Covers requirements E2, E5 (tests/README.md).
#[test]
fn killed_members_start_together_without_approval() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let quorate = with_blocking_start(
        QuorateSetup::for_cluster(&etcd, CLUSTER).with_grace_period(SHORT_GRACE),
        &etcd,
    )
    .start();
    await_healthy_at_revision(&quorate, revision);
    let before = member_and_cluster_ids(&etcd);
    for name in ["m1", "m2", "m3"] {
        etcd.kill9(name);
    }
    send_quorum_alert(&quorate);
    let run = await_run(&quorate, &["succeeded"]);
    assert_eq!((&run["playbook"], &run["ask"]), (&json!("etcd-start-members"), &Value::Null));
    let steps = run["steps"].as_array().unwrap();
    let starts = steps.iter().filter(|step| step["does"] == "host.service.start");
    let times = starts.map(|step| (step["started_at"].as_str(), step["at"].as_str()));
    let times: Vec<_> = times.collect();
    let first_end = times.iter().map(|(_, end)| *end).min().unwrap();
    assert!(times.len() == 3 && times.iter().all(|(began, _)| *began < first_end), "{times:?}");
    assert_cluster_intact(&etcd, &quorate, &before, 50);
    assert_eq!(await_incident_closed(&quorate, "etcd-quorum-lost"), "recovered");
    assert_eq!(runs(&quorate).len(), 1);
}

/// Two of three members are running, so the verdict is not `lost`. One of them hangs, so no leader is elected without
/// the third. quorate must start the third member, which has exited.
/// Covers requirement E5 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn exited_member_starts_despite_hung_peer() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let setup = auto_mode_setup(&etcd).set("/watch/timeout", json!("1s"));
    let quorate = setup.with_grace_period(SLOW_PROBE_GRACE).start();
    await_healthy_at_revision(&quorate, revision);
    let before = member_and_cluster_ids(&etcd);
    etcd.pause("m2");
    etcd.kill9("m3");
    send_no_leader_alert(&quorate);
    assert_eq!(await_run(&quorate, &["succeeded"])["playbook"], "etcd-start-members");
    eventually(GENEROUS_TIMEOUT, "two take writes", || etcd.put("m1", "late", "v").is_ok());
    etcd.resume("m2");
    assert_cluster_intact(&etcd, &quorate, &before, 50);
}

/// Three of five disks are lost. The other two members can start but form no quorum, so the start run fails without
/// waiting. The start and the following rebuild count as one successful attempt.
/// Covers requirement E20 (tests/README.md).
#[test]
#[ignore = "tier: all"]
fn started_minority_leads_to_rebuild() {
    let etcd = LabEtcdBuilder::with_members(5).start();
    let revision = etcd.put_many("m1", "k", 50);
    // Unresponsive members slow down each probe.
    let setup = auto_mode_setup(&etcd).with_grace_period("{for: 4s, samples: 3, max_gap: 4s}");
    let quorate = setup.set("/watch/timeout", json!("1s")).start();
    await_healthy_at_revision(&quorate, revision);
    await_member_at(&etcd, "m4", revision);
    for name in ["m1", "m2", "m3"] {
        etcd.destroy(name);
    }
    etcd.kill9("m4");
    etcd.kill9("m5");
    send_quorum_alert(&quorate);
    eventually(GENEROUS_TIMEOUT, "what can be started was", || {
        runs(&quorate).first().is_some_and(|run| run["state"] == "failed")
    });
    let first = runs(&quorate).remove(0);
    assert_eq!(first["playbook"], "etcd-start-members", "{first:#}");
    let why = cli_stdout(&quorate, &["why", first["id"].as_str().unwrap()]);
    assert!(why.contains("cannot form a quorum"), "{why}");
    eventually(GENEROUS_TIMEOUT, "the rebuild begins", || runs(&quorate).len() == 2);
    let run = await_run(&quorate, &["succeeded"]);
    assert_eq!(run["playbook"], "etcd-rebuild-hosts", "{run:#}");
    assert_rebuilt(&etcd, &quorate, 50);
    let tried = [("cluster", CLUSTER), ("playbook", "etcd-start-members"), ("outcome", "undone")];
    assert_eq!(quorate.metric("quorate_repair_attempts_total", &tried), Some(0.0));
    assert_eq!(rebuild_attempts_metric(&quorate, "succeeded"), 1.0);
}

/// An earlier manual repair left `--force-new-cluster` in the units. quorate must refuse to start the killed members.
/// Each would form its own cluster, and that of `m1` would lack the writes made since it stopped.
/// Covers requirements E8, E5 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn leftover_force_flag_blocks_start() {
    const FORCE_NEW_CLUSTER_FLAG: &str = "--force-new-cluster";
    // The flag has no effect on a member without data.
    let etcd = LabEtcdBuilder::with_members(3).arg(FORCE_NEW_CLUSTER_FLAG).start();
    let revision = etcd.put_many("m1", "k", 50);
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER).with_grace_period(SHORT_GRACE).start();
    await_healthy_at_revision(&quorate, revision);
    let before = member_and_cluster_ids(&etcd);
    etcd.kill9("m1");
    let revision = etcd.put_many(&await_leader_except(&etcd, "m1"), "k1", 50);
    await_revision(&quorate, revision);
    etcd.kill9("m2");
    let left = member_pids(&etcd);
    send_quorum_alert(&quorate);
    let run = await_run(&quorate, &["failed"]);
    assert_eq!(run["playbook"], "etcd-start-members", "{run:#}");
    let why = cli_stdout(&quorate, &["why", run["id"].as_str().unwrap()]);
    assert!(why.contains("m1 last ran with --force-new-cluster (in its arguments)"), "{why}");
    assert_eq!(member_pids(&etcd), left);

    let units = etcd.dir().join("members.env");
    fs::write(&units, fs::read_to_string(&units).unwrap().replace(FORCE_NEW_CLUSTER_FLAG, ""))
        .unwrap();
    etcd.start("m1");
    etcd.start("m2");
    assert_cluster_intact(&etcd, &quorate, &before, 100);
}

/// An attestation applies only to the outage for which it was given. If the members return and later reboot, they must
/// be started and not rebuilt.
/// Covers requirements E5, E25 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn attestation_ends_when_members_return() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let quorate = auto_mode_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    let before = member_and_cluster_ids(&etcd);
    etcd.kill9("m2");
    etcd.kill9("m3");
    await_verdict(&quorate, "lost");
    let word = ["attest", CLUSTER, "m2", "--gone", "--reason", "burnt down", "--for", "9h"];
    let refused = quorate.cli(&word);
    assert_eq!(refused.code, 1, "its data can be read: {}", refused.stdout);
    assert!(refused.stderr.contains("--despite-data"), "{}", refused.stderr);
    let log = quorate.log();
    assert!(log.contains("command refused") && log.contains("burnt down"), "{log}");
    attest(&quorate, &["m2", "m3"]);
    assert_eq!(cluster_view(&quorate)["attested"].as_array().map(Vec::len), Some(2));
    etcd.start("m2");
    etcd.start("m3");
    await_verdict(&quorate, "healthy");
    assert!(cluster_view(&quorate)["attested"].is_null(), "{:#}", cluster_view(&quorate));

    etcd.kill9("m2");
    etcd.kill9("m3");
    send_quorum_alert(&quorate);
    let run = await_run(&quorate, &["succeeded"]);
    assert_eq!(run["playbook"], "etcd-start-members", "{run:#}");
    assert_cluster_intact(&etcd, &quorate, &before, 50);
}

/// An operator attests the wrong members as lost, and revokes that. They are started, and nothing is rebuilt.
/// Covers requirement E25 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn revoked_attestation_has_no_effect() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 50);
    let quorate = auto_mode_setup(&etcd).start();
    await_healthy_at_revision(&quorate, revision);
    let before = member_and_cluster_ids(&etcd);
    etcd.kill9("m2");
    etcd.kill9("m3");
    await_verdict(&quorate, "lost");
    attest(&quorate, &["m2", "m3"]);
    for name in ["m2", "m3"] {
        let said = cli_stdout(
            &quorate,
            &["attest", CLUSTER, name, "--revoke", "--reason", "it was the other rack"],
        );
        assert!(said.contains("is revoked"), "{said}");
    }
    assert!(cluster_view(&quorate)["attested"].is_null(), "{:#}", cluster_view(&quorate));
    assert!(quorate.log().contains("it was the other rack"));
    send_quorum_alert(&quorate);
    let run = await_run(&quorate, &["succeeded"]);
    assert_eq!(run["playbook"], "etcd-start-members", "{run:#}");
    assert_cluster_intact(&etcd, &quorate, &before, 50);
}

/// `m3` stopped before later writes. The `attest` command shows which revision its data holds.
/// Covers requirements E1, E25 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn attest_shows_member_revision() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = auto_mode_setup(&etcd).start();
    let kept = etcd.put_many("m1", "k", 50);
    await_healthy_at_revision(&quorate, kept);
    await_member_at(&etcd, "m3", kept);
    etcd.stop("m3");
    let newest = etcd.put_many("m1", "k-later", 300);
    await_revision(&quorate, newest);
    let own = format!("holds revision {kept}");
    let word = ["attest", CLUSTER, "m3", "--gone", "--reason", "burnt down"];
    eventually(GENEROUS_TIMEOUT, "the refusal names the member's own revision", || {
        let refused = quorate.cli(&word);
        assert_eq!(refused.code, 1, "{}", refused.stdout);
        refused.stderr.contains(&own) && refused.stderr.contains(&format!("revision {newest}"))
    });
    let given = cli_stdout(&quorate, &[&word[..], &["--despite-data"]].concat());
    assert!(given.contains(&own), "{given}");
}

/// In `observe` mode, quorate names the playbook that it would run, and starts nothing. The test also checks that a
/// viewer's command is refused, and that the log names that user and the reason they gave.
/// Covers requirement E21 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn observe_mode_reports_planned_repair() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put("m1", "k", "v").unwrap();
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER).with_grace_period(SHORT_GRACE);
    let token = setup.dir().join("guest");
    fs::write(&token, VIEWER_TOKEN).unwrap();
    let guest = json!([{"name": "guest", "role": "viewer", "file": token}]);
    let setup = setup.set("/clusters/0/mode", json!("observe")).set("/api/tokens", guest);
    let mut quorate = setup.start();
    quorate.set_token(VIEWER_TOKEN);
    await_healthy_at_revision(&quorate, revision);
    etcd.kill9("m2");
    etcd.kill9("m3");
    send_quorum_alert(&quorate);
    await_decision_reason(&quorate, "observe");
    let incident = incidents(&quorate, "etcd-quorum-lost").pop().unwrap();
    let text = incident["decision"]["text"].as_str().unwrap();
    assert!(text.contains("etcd-start-members"), "{text}");
    assert_no_repair_starts(&etcd, &quorate);

    let order = ["pause", CLUSTER, "--reason", "I want it quiet"];
    assert_eq!(quorate.cli(&order).code, 4, "a guest only reads");
    quorate.set_token("a-token-that-nobody-was-given");
    assert_eq!(quorate.cli(&order).code, 4);
    let log = quorate.log();
    for told in
        ["etcd has lost quorum", "guest has the role viewer", "I want it quiet", "unknown token"]
    {
        assert!(log.contains(told), "no {told} in\n{log}");
    }
}

/// In `propose` mode, a playbook without an approval step of its own must still wait for approval. A denial must change
/// nothing, and approval must be requested again.
/// Covers requirements B18, E25 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn approval_is_requested_again_after_denial() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 20);
    let asking = |text: &str| {
        let text = text.replace("      mode: auto\n", "");
        text.replace("initial: 1m", "initial: 3s")
    };
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .with_grace_period(SHORT_GRACE)
        .edit_rules("responses", asking)
        .start();
    await_healthy_at_revision(&quorate, revision);
    let identities = member_and_cluster_ids(&etcd);
    etcd.kill9("m2");
    etcd.kill9("m3");
    let before = member_pids(&etcd);
    send_quorum_alert(&quorate);
    let run = await_run(&quorate, &["awaiting_approval"]);
    assert_eq!(member_pids(&etcd), before, "something was started before the yes");
    let no =
        cli_stdout(&quorate, &["deny", run["id"].as_str().unwrap(), "--reason", "I look first"]);
    assert!(no.contains("requests approval again") && no.contains("--snooze"), "{no}");
    eventually(GENEROUS_TIMEOUT, "the question comes again", || {
        let runs = runs(&quorate);
        runs.len() == 2 && runs[1]["state"] == "awaiting_approval"
    });
    assert_eq!(runs(&quorate)[0]["state"], "cancelled");
    assert_eq!(member_pids(&etcd), before);
    assert!(quorate.log().contains("I look first"), "who said no, and why, is in the log");
    let run = runs(&quorate).remove(1);
    cli_stdout(&quorate, &["approve", run["id"].as_str().unwrap(), "--reason", "go on"]);
    await_run(&quorate, &["succeeded"]);
    assert_cluster_intact(&etcd, &quorate, &identities, 20);
}

/// 40 writes are lost and the cluster has no loss budget. The run saves the data and chooses a survivor, then requests
/// approval.
/// Covers requirements B15, E1, E2 (tests/README.md).
#[test]
#[ignore = "tier: full"]
fn loss_beyond_budget_needs_approval() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER).set("/clusters/0/mode", json!("auto"));
    let setup = setup.with_grace_period("{for: 6s, samples: 3, max_gap: 4s}");
    let quorate = setup.set("/watch/timeout", json!("1s")).start();
    let kept = etcd.put_many("m1", "k", 50);
    await_healthy_at_revision(&quorate, kept);
    await_member_at(&etcd, "m3", kept);
    etcd.stop("m3");
    let newest = etcd.put_many("m1", "lost", 40);
    await_revision(&quorate, newest);
    etcd.destroy("m1");
    etcd.destroy("m2");
    etcd.start("m3");
    send_quorum_alert(&quorate);
    let run = await_run(&quorate, &["awaiting_approval"]);
    let why = run["ask"]["why"].as_str().unwrap();
    assert!(why.starts_with("loss_budget"), "{why}");
    assert_eq!(run["ask"]["survivor"], "m3");
    cli_stdout(
        &quorate,
        &["approve", run["id"].as_str().unwrap(), "--reason", "they can be written again"],
    );
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 50);
}
