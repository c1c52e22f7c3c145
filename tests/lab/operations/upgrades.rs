//! Upgrades from each release, on real etcd. `tests/it/releases` covers the stored fixtures.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::json;

use crate::{
    deployment::text_of,
    harness::{
        GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabQuorate, LabWebhookBody, QUORATE_BINARY,
        QuorateSetup, RecordingRelay, eventually, eventually_some, program_under_test, repo_path,
    },
    steps::{
        CLUSTER, REPAIR_TIMEOUT, SHORT_GRACE, assert_rebuilt, auto_mode_setup, await_run,
        await_verdict, await_wrapper_blocked, cli_stdout, lose_quorum, runs, send_route_test_alert,
        with_blocked_service_command,
    },
    upgrade_rules::upgrade_rules,
};

const FIRST_RELEASE: &str = "35097a75";
const SECOND_RELEASE: &str = "f74fbeb2";
const THIRD_RELEASE: &str = "d1308e97";
const FOURTH_RELEASE: &str = "ee616119";
const FIFTH_RELEASE: &str = "f664d35a";

fn build_release_binary(release: &str) -> PathBuf {
    let built = Command::new(repo_path("tests/versions/release")).arg(release).output().unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    String::from_utf8(built.stdout).unwrap().trim().into()
}

/// A setup with the rules that a release shipped, and a server program that [`upgrade`] can replace.
fn setup_for_release(etcd: &LabEtcd, release: &str, program: &Path) -> QuorateSetup {
    let setup = QuorateSetup::for_cluster(etcd, CLUSTER);
    fs::remove_dir_all(setup.dir().join("rules")).unwrap();
    let archive = repo_path(&format!("tests/fixtures/releases/{release}.tar.gz"));
    let tar = Command::new("tar")
        .arg("-xf")
        .arg(archive)
        .arg("./rules")
        .current_dir(setup.dir())
        .status();
    assert!(tar.unwrap().success());
    // An earlier release runs with its rules as shipped.
    if program == Path::new(QUORATE_BINARY) {
        upgrade_rules(release, setup.dir());
    }
    with_replaceable_server(setup, program).with_grace_period(SHORT_GRACE)
}

/// Runs `program` through a link that [`upgrade`] can replace.
fn with_replaceable_server(setup: QuorateSetup, program: &Path) -> QuorateSetup {
    let link = setup.dir().join("server");
    symlink(program, &link).unwrap();
    setup.with_server_binary(&link)
}

fn upgrade(quorate: &mut LabQuorate) {
    quorate.kill9();
    fs::remove_file(quorate.path("server")).unwrap();
    symlink(program_under_test(), quorate.path("server")).unwrap();
    quorate.start();
}

/// Follows `docs/operate/upgrading.md`: backs up the running server's store, checks it and the configuration, and restarts.
#[track_caller]
fn upgrade_as_documented(quorate: &mut LabQuorate) {
    let listed = quorate.cli_of(&quorate.path("server"), &["clusters"]);
    assert!(listed.stdout.contains(CLUSTER), "{listed:?}");
    cli_stdout(quorate, &["store", "backup", "data", "--to", "before"]);
    cli_stdout(quorate, &["check", "quorate.yaml"]);
    cli_stdout(quorate, &["store", "check", "before"]);
    assert!(quorate.sigterm().success(), "{}", quorate.log());
    upgrade(quorate);
}

#[track_caller]
fn approve_next_request(quorate: &LabQuorate) {
    let run = eventually_some(REPAIR_TIMEOUT, "a run asks for approval", || {
        runs(quorate).into_iter().find(|run| run["state"] == "awaiting_approval")
    });
    let path = format!("runs/{}/approve", run["id"].as_str().unwrap());
    let reply = quorate.post(&path, &json!({"reason": "a test", "digest": run["ask"]["digest"]}));
    assert_eq!(reply.code, 200, "{}", reply.text);
}

fn assert_old_rules_rebuild(release: &str) {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let quorate = setup_for_release(&etcd, release, Path::new(QUORATE_BINARY)).start();
    lose_quorum(&etcd, &quorate, etcd.put_many("m1", "k", 100));
    approve_next_request(&quorate);
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 100);
}

#[test]
#[ignore = "tier: full"]
fn rules_of_35097a75_rebuild_a_cluster() {
    assert_old_rules_rebuild(FIRST_RELEASE);
}

#[test]
#[ignore = "tier: full"]
fn rules_of_f74fbeb2_rebuild_a_cluster() {
    assert_old_rules_rebuild(SECOND_RELEASE);
}

#[test]
#[ignore = "tier: full"]
fn rules_of_d1308e97_rebuild_a_cluster() {
    assert_old_rules_rebuild(THIRD_RELEASE);
}

#[test]
#[ignore = "tier: full"]
fn rules_of_ee616119_rebuild_a_cluster() {
    assert_old_rules_rebuild(FOURTH_RELEASE);
}

#[test]
#[ignore = "tier: full"]
fn rules_of_f664d35a_rebuild_a_cluster() {
    assert_old_rules_rebuild(FIFTH_RELEASE);
}

#[test]
#[ignore = "tier: all"]
fn rebuild_awaiting_approval_survives_upgrade() {
    for release in [FIRST_RELEASE, SECOND_RELEASE, THIRD_RELEASE, FOURTH_RELEASE, FIFTH_RELEASE] {
        let etcd = LabEtcdBuilder::with_members(3).start();
        let mut quorate = setup_for_release(&etcd, release, &build_release_binary(release))
            .edit_rules("responses", crate::steps::shorten_cooldown_and_backoff)
            .start();
        lose_quorum(&etcd, &quorate, etcd.put_many("m1", "k", 100));
        await_run(&quorate, &["awaiting_approval"]);
        quorate.kill9();
        upgrade_rules(release, &quorate.path(""));
        upgrade(&mut quorate);
        if release == FIRST_RELEASE {
            eventually(GENEROUS_TIMEOUT, "the old run is rolled back", || {
                runs(&quorate)[0]["state"] == "cancelled"
            });
            for member in ["m2", "m3"] {
                let attest = [
                    "attest",
                    CLUSTER,
                    member,
                    "--gone",
                    "--despite-data",
                    "--reason",
                    "its disk is lost",
                ];
                eventually(GENEROUS_TIMEOUT, "it is attested", || quorate.cli(&attest).code == 0);
            }
        }
        approve_next_request(&quorate);
        await_run(&quorate, &["succeeded"]);
        assert_rebuilt(&etcd, &quorate, 100);
    }
}

/// The last action that the pager has received for each page.
fn last_pager_actions(pager: &RecordingRelay) -> BTreeMap<String, String> {
    let events = pager.received_requests().into_iter().map(|request| request.body);
    events
        .map(|it| (text_of(&it["dedup_key"]).into(), text_of(&it["event_action"]).into()))
        .collect()
}

/// The built-in rules change with the program. `tests/run install` repeats this test with each installed program.
#[test]
#[ignore = "tier: all"]
fn documented_upgrade_keeps_open_run() {
    let old_program = build_release_binary(FIFTH_RELEASE);
    let etcd = LabEtcdBuilder::with_members(3).start().forbid_bootstrap();
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER).without_rule_files();
    let (pager, key) = (RecordingRelay::start(), setup.dir().join("routing-key"));
    fs::write(&key, "0123456789abcdef0123456789abcdef").unwrap();
    let pagerduty = json!({"routing_key_file": key, "url": pager.url()});
    let setup = setup.set("/notify", json!({"group_by": "outage", "pagerduty": pagerduty}));
    let mut quorate = with_replaceable_server(setup, &old_program).start();
    lose_quorum(&etcd, &quorate, etcd.put_many("m1", "k", 100));
    let opened = await_run(&quorate, &["awaiting_approval"]);
    assert_eq!(opened["playbook"], "etcd-rebuild-hosts");
    let page = eventually_some(GENEROUS_TIMEOUT, "a page is open", || {
        last_pager_actions(&pager).into_keys().next()
    });

    upgrade_as_documented(&mut quorate);
    await_verdict(&quorate, "lost");
    let resumed = await_run(&quorate, &["awaiting_approval"]);
    assert_eq!(resumed["id"], opened["id"]);

    let id = opened["id"].as_str().unwrap();
    cli_stdout(&quorate, &["approve", id, "--reason", "both disks failed"]);
    assert_eq!(await_run(&quorate, &["succeeded"])["id"], id);
    assert_rebuilt(&etcd, &quorate, 100);
    assert_eq!(last_pager_actions(&pager), [(page.clone(), "trigger".to_owned())].into());
    let losses = quorate.get("losses").json();
    cli_stdout(&quorate, &["ack", losses["items"][0]["id"].as_str().unwrap(), "--reason", "seen"]);
    eventually(GENEROUS_TIMEOUT, "the page is resolved", || {
        last_pager_actions(&pager)[&page] == "resolve"
    });
    send_route_test_alert(&quorate);
    eventually(GENEROUS_TIMEOUT, "doctor passes", || {
        let report = quorate.cli(&["doctor"]);
        eprintln!("{}", report.stdout);
        report.code == 0
    });
}

/// Release d1308e97 had no response to fragmentation, so its users have not agreed to that repair by choosing `auto`.
#[test]
#[ignore = "tier: all"]
fn repair_added_by_upgrade_needs_approval() {
    let old_program = build_release_binary(THIRD_RELEASE);
    let etcd = LabEtcdBuilder::with_members(3).start();
    etcd.fragment_database("m1", 240);
    let size = etcd.database_bytes("m1").0;
    let setup = auto_mode_setup(&etcd).without_rule_files();
    let mut quorate = with_replaceable_server(setup, &old_program).start();
    await_verdict(&quorate, "healthy");

    upgrade_as_documented(&mut quorate);
    let alert =
        LabWebhookBody::firing("etcdDatabaseHighFragmentationRatio", "2026-11-21T03:33:52.24Z");
    assert_eq!(quorate.post_webhook(&alert.label("cluster", CLUSTER)).code, 200);
    assert_eq!(await_run(&quorate, &["awaiting_approval"])["playbook"], "etcd-defragment");
    assert_eq!(runs(&quorate).len(), 1);
    for name in etcd.member_names() {
        assert!(etcd.database_bytes(name).0 > size / 10 * 7, "{name} was defragmented");
    }
}

#[test]
#[ignore = "tier: all"]
fn upgrade_after_restore_completes_rebuild() {
    for release in [FIRST_RELEASE, SECOND_RELEASE, THIRD_RELEASE, FOURTH_RELEASE, FIFTH_RELEASE] {
        let etcd = LabEtcdBuilder::with_members(3).start();
        let (setup, hold) = with_blocked_service_command(
            setup_for_release(&etcd, release, &build_release_binary(release)),
            &etcd,
            "start",
            "m2",
        );
        let mut quorate = setup.start();
        lose_quorum(&etcd, &quorate, etcd.put_many("m1", "k", 100));
        approve_next_request(&quorate);
        await_wrapper_blocked(&hold);
        quorate.kill9();
        fs::remove_file(hold).unwrap();
        upgrade_rules(release, &quorate.path(""));
        upgrade(&mut quorate);
        if release == FIRST_RELEASE {
            let run = await_run(&quorate, &["parked"]);
            cli_stdout(
                &quorate,
                &["resume", run["id"].as_str().unwrap(), "--reason", "nobody changed the members"],
            );
        }
        await_run(&quorate, &["succeeded"]);
        assert_rebuilt(&etcd, &quorate, 100);
    }
}

#[test]
#[ignore = "tier: all"]
fn rebuild_works_with_mixed_agent_versions() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let mut setup = auto_mode_setup(&etcd).with_agents();
    for host in ["h1", "h2"] {
        setup = setup.set(
            &format!("/clusters/0/hosts/{host}/transport/command/2"),
            json!(build_release_binary(THIRD_RELEASE)),
        );
    }
    let quorate = setup.start();
    lose_quorum(&etcd, &quorate, etcd.put_many("m1", "k", 100));
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 100);
}
