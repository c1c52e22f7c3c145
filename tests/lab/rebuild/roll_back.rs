//! `etcd-roll-back` returns a running cluster to a backup.

use std::{collections::BTreeSet, fs, process::Command};

use serde_json::{Value, json};

use super::{
    bucket::{assert_contains, back_up, run_until},
    etcd_auth::{PASSWORD, with_password},
};
use crate::{
    harness::{
        BackgroundEtcdWriter, GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabKubernetes, LabQuorate,
        LabTools, RecordingRelay, eventually, eventually_some, short_id, traffic::http,
    },
    kubernetes::rbac::approve,
    monitoring::notifications::{await_message, with_slack},
    steps::{
        CLUSTER, REPAIR_TIMEOUT, assert_new_cluster, assert_rebuilt, auto_mode_setup,
        await_healthy_at_revision, await_run, await_verdict, cli_stdout, member_and_cluster_ids,
        member_pids, runs, step_states,
    },
};

pub(crate) const PLAYBOOK: &str = "etcd-roll-back";

fn id_of(run: &Value) -> &str {
    run["id"].as_str().unwrap()
}

/// Rolls back with these arguments, and returns the finished run.
#[track_caller]
pub(crate) fn roll_back(quorate: &LabQuorate, more: &[&str]) -> Value {
    approve(quorate, &run_until(quorate, &[&[PLAYBOOK], more].concat(), "awaiting_approval"));
    await_run(quorate, &["succeeded"])
}

/// Rolls back while a client writes, then returns to the replaced state, which must have every acknowledged write. The
/// cluster's backup has `keys` keys that begin with `k`.
#[track_caller]
pub(crate) fn assert_rolls_back_and_forth(etcd: &LabEtcd, quorate: &LabQuorate, keys: usize) {
    let (before, member) = (member_and_cluster_ids(etcd), etcd.member_names().next().unwrap());
    let (run, acks) = BackgroundEtcdWriter::write_during(etcd, |writer| {
        eventually(GENEROUS_TIMEOUT, "the client writes", || writer.acks().len() > 5);
        (roll_back(quorate, &[]), writer.acks())
    });
    assert_rebuilt(etcd, quorate, keys);
    assert_new_cluster(etcd, &before);
    let replaced: Vec<_> = acks.iter().filter(|ack| ack.cluster == before[member].1).collect();
    let written = etcd.keys(member, "w").unwrap();
    assert!(replaced.iter().all(|ack| !written.contains(&ack.key)));
    let loss = quorate.get("losses").json()["items"][0].take();
    assert!(loss["lower"] == loss["upper"] && loss["until"].is_string(), "{loss:#}");
    assert_contains(&loss["restart"], "Restart the clients");

    let revision = etcd.status(member).unwrap().revision;
    let undo = roll_back(quorate, &["--set", &format!("backup={}", id_of(&run))]);
    assert_contains(&undo["ask"], "the state that this roll-back replaced");
    for name in etcd.member_names() {
        let written = etcd.keys(name, "w").unwrap();
        assert!(replaced.iter().all(|ack| written.contains(&ack.key)), "{name} lacks a write");
        assert!(etcd.status(name).unwrap().revision > revision);
    }
    let repairs = runs(quorate).into_iter().filter(|run| run["playbook"] != "etcd-backup");
    assert_eq!(repairs.count(), 2, "a repair was started");
}

fn etcdctl(etcd: &LabEtcd, args: &[&str]) -> std::process::Output {
    let mut etcdctl = Command::new(&LabTools::find().etcdctl);
    etcdctl.args(["--endpoints", &etcd.member("m1").client]).args(args).output().unwrap()
}

#[test]
#[ignore = "tier: ci, versions"]
fn roll_back_keeps_every_acknowledged_write() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let slack = RecordingRelay::start();
    let quorate = with_slack(auto_mode_setup(&etcd).with_agents(), &slack).start();
    etcd.put_many("m1", "/app/deleted/", 3);
    etcd.put("m1", "/app/config/key", "first-value").unwrap();
    let backup = back_up(&etcd, &quorate, etcd.put_many("m1", "k", 50));
    assert!(etcdctl(&etcd, &["del", "--prefix", "/app/deleted/"]).status.success());
    etcd.put("m1", "/app/config/key", "second-value").unwrap();
    let revision = etcd.put_many("m1", "/app/config/new", 2);

    let (running, run) =
        (member_pids(&etcd), run_until(&quorate, &[PLAYBOOK], "awaiting_approval"));
    let page = cli_stdout(&quorate, &["runs", id_of(&run), "--full"]);
    for expected in [
        &format!("{backup}, taken "),
        "3 keys would be added, 1 changed, 2 removed",
        "/app/deleted/: 3 keys would be added, 0 changed, 0 removed",
        "/app/config/: 0 keys would be added, 1 changed, 2 removed",
    ] {
        assert_contains(&page, expected);
    }
    assert!(!page.contains("-value") && !run.to_string().contains("-value"), "{page}");
    let together = quorate.cli(&["approve", id_of(&run), &backup, "--reason", "both"]);
    assert_contains(&together.stderr, "must be approved by itself");
    cli_stdout(&quorate, &["deny", id_of(&run), "--reason", "not yet"]);
    await_run(&quorate, &["cancelled"]);
    assert_eq!(member_pids(&etcd), running);

    roll_back(&quorate, &[]);
    assert_eq!(etcd.get_serializable("m2", "/app/config/key").as_deref(), Some("first-value"));
    assert_eq!(
        (etcd.count_keys("m2", "/app/deleted/"), etcd.count_keys("m2", "/app/config/")),
        (Some(3), Some(1))
    );
    let old_read = etcdctl(&etcd, &["get", "k00000", &format!("--rev={revision}")]);
    assert_contains(&String::from_utf8_lossy(&old_read.stderr), "has been compacted");
    assert_lists_replaced_state(&quorate, &backup, revision);
    await_message(&slack, &["Possible data loss", "etcd was rolled back to a backup."]);
}

#[track_caller]
fn assert_lists_replaced_state(quorate: &LabQuorate, backup: &str, revision: i64) {
    let listed = quorate.get(&format!("clusters/{CLUSTER}/backups")).json();
    let [replaced, taken] = listed["backups"].as_array().unwrap().as_slice() else {
        panic!("{listed:#}")
    };
    let row = |backup: &Value| {
        json!([backup["verified"], backup["pinned"], backup["copies"].as_array().unwrap().len()])
    };
    assert_eq!(
        (row(replaced), &replaced["revision"]),
        (json!(["structure", "replaced_state", 1]), &json!(revision))
    );
    assert_eq!(
        (row(taken), &taken["run"]),
        (json!(["restore", "before_rebuild", 3]), &json!(backup))
    );
    let table = cli_stdout(quorate, &["backups", CLUSTER]);
    for expected in
        ["m1, m2, m3 restore", "replaced by a roll-back", replaced["restore"].as_str().unwrap()]
    {
        assert_contains(&table, expected);
    }
    let page = http::get(&format!("{}/ui/clusters/{CLUSTER}/backups", quorate.url())).text;
    assert_contains(&page, "replaced by a roll-back");
    let link = page.split('"').rfind(|part| part.contains("/run?")).unwrap().replace("&amp;", "&");
    let form = http::get(&format!("{}{link}", quorate.url())).text;
    assert!(form.contains(PLAYBOOK) && form.contains(&short_id(backup)), "{form}");
}

#[test]
#[ignore = "tier: full, versions"]
fn roll_back_can_be_rolled_back() {
    let etcd = LabEtcdBuilder::with_members(3).with_tls().start();
    let quorate = auto_mode_setup(&etcd).start();
    back_up(&etcd, &quorate, etcd.put_many("m1", "k", 50));
    assert_rolls_back_and_forth(&etcd, &quorate, 50);
}

#[test]
#[ignore = "tier: full"]
fn deleted_namespace_comes_back() {
    const NAMESPACES: &str = "/api/v1/namespaces";
    let etcd = LabEtcdBuilder::with_members(3).start();
    let mut kubernetes = LabKubernetes::start_with_controllers(&etcd, &[], ",namespace-controller");
    let create = |kubernetes: &LabKubernetes, name| {
        kubernetes.create_object(NAMESPACES, &json!({"metadata": {"name": name}}));
    };
    let names = |kubernetes: &LabKubernetes| {
        let all = kubernetes.get(NAMESPACES)["items"].take();
        let all = all
            .as_array()
            .into_iter()
            .flatten()
            .map(|it| it["metadata"]["name"].as_str().unwrap().to_owned());
        all.filter(|name| name == "shop" || name == "later").collect::<Vec<_>>()
    };
    create(&kubernetes, "shop");
    let secret = json!({"metadata": {"name": "key"}, "data": {"key": "c2VjcmV0"}});
    kubernetes.create_object(&format!("{NAMESPACES}/shop/secrets"), &secret);
    let quorate = auto_mode_setup(&etcd).start();
    back_up(&etcd, &quorate, etcd.put("m1", "k", "v").unwrap());
    kubernetes.delete(&format!("{NAMESPACES}/shop"));
    create(&kubernetes, "later");
    eventually(GENEROUS_TIMEOUT, "the namespace is gone", || names(&kubernetes) == ["later"]);

    let run = roll_back(&quorate, &[]);
    assert_contains(&run["ask"]["gist"]["key_changes"], "/registry/secrets/");
    let mut restart_and_await = |expected: &str| {
        kubernetes.api_server().kill9();
        kubernetes.api_server().start();
        kubernetes.await_api();
        assert_eq!(names(&kubernetes), [expected]);
        kubernetes.get(&format!("{NAMESPACES}/{expected}/secrets"))["items"].take()
    };
    assert_eq!(restart_and_await("shop")[0]["data"], secret["data"]);
    roll_back(&quorate, &["--set", &format!("backup={}", id_of(&run))]);
    assert_eq!(restart_and_await("later"), json!([]));
}

/// The last step before the point of no return fails, after the restored data has been put in place.
#[test]
#[ignore = "tier: full"]
fn failure_brings_the_old_cluster_back() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let start = "    - name: start\n      let:\n        survivor:";
    let broken = format!(
        "    - {{name: broken, expect: {{that: 'params.max_lag > 0', message: broken}}}}\n{start}"
    );
    let quorate = auto_mode_setup(&etcd).edit_rules("playbooks", |text| {
        if text.contains("name: etcd-roll-back\n") {
            text.replace(start, &broken)
        } else {
            text.to_owned()
        }
    });
    let quorate = quorate.start();
    back_up(&etcd, &quorate, etcd.put_many("m1", "k", 50));
    let before = member_and_cluster_ids(&etcd);
    let acks = BackgroundEtcdWriter::write_during(&etcd, |writer| {
        approve(
            &quorate,
            &run_until(&quorate, &[PLAYBOOK, "--set", "max_lag=0"], "awaiting_approval"),
        );
        assert_contains(&await_run(&quorate, &["failed"])["failure"], "broken");
        writer.acks()
    });
    etcd.wait_leader();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "after", 1));
    assert_eq!(member_and_cluster_ids(&etcd), before);
    let written = etcd.keys("m1", "w").unwrap();
    assert!(!acks.is_empty() && acks.iter().all(|ack| written.contains(&ack.key)));
    assert_eq!(quorate.get("losses").json()["items"], json!([]));
}

#[test]
#[ignore = "tier: full"]
fn old_password_stops_the_run_before_the_request() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 10);
    etcd.enable_auth(PASSWORD, "client");
    let setup = with_password(auto_mode_setup(&etcd));
    let (file, quorate) = (setup.dir().join("password"), setup.start());
    back_up(&etcd, &quorate, revision);
    let set_password = |old: &str, new: &str| {
        let script = "echo \"$1\" | \"$2\" --endpoints \"$3\" --user \"root:$4\" user passwd root --interactive=false";
        let mut change = Command::new("sh");
        change.args(["-c", script, "-", new]).arg(&LabTools::find().etcdctl);
        assert!(change.args([&etcd.member("m1").client, old]).output().unwrap().status.success());
        fs::write(&file, new).unwrap();
        cli_stdout(&quorate, &["clusters", CLUSTER]);
        await_verdict(&quorate, "healthy");
    };
    set_password(PASSWORD, "another");
    let (running, run) = (member_pids(&etcd), run_until(&quorate, &[PLAYBOOK], "failed"));
    assert_contains(&run["failure"], "brings back the backup's users and passwords");
    assert!(run["ask"].is_null() && member_pids(&etcd) == running);

    set_password("another", PASSWORD);
    roll_back(&quorate, &[]);
    assert_rebuilt(&etcd, &quorate, 10);
}

/// Kills quorate whenever it has begun another step. The simulations kill it at every commit of the journal.
#[test]
#[ignore = "tier: full"]
fn kills_leave_one_cluster() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let mut quorate = auto_mode_setup(&etcd).start();
    back_up(&etcd, &quorate, etcd.put_many("m1", "k", 50));
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "later", 5));
    let run = run_until(&quorate, &[PLAYBOOK], "awaiting_approval");
    let (path, mut seen, mut kills) = (format!("runs/{}", id_of(&run)), BTreeSet::new(), 0);
    approve(&quorate, &run);
    let run = eventually_some(REPAIR_TIMEOUT * 10, "the run ends", || {
        let run = quorate.get(&path).json();
        let running = step_states(&run).into_iter().filter(|(_, state)| state == "running");
        if running.filter(|(step, _)| seen.insert(step.clone())).count() > 0 {
            quorate.kill9();
            quorate.start();
            kills += 1;
        }
        assert!(run["parked"].is_null(), "{run:#}");
        (!run["outcome"].is_null()).then_some(run)
    });
    assert!(kills > 10, "{seen:?}");
    assert_rebuilt(&etcd, &quorate, 50);
    let later = if run["state"] == "succeeded" { 0 } else { 5 };
    assert_eq!(etcd.count_keys("m1", "later"), Some(later), "{run:#}");
}
