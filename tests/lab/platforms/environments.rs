//! etcd in ordinary environments: without root, with old certificates or versions, beside a user's own response.

use std::{fs, path::Path, process::Command};

use serde_json::json;

use crate::{
    harness::{
        GENEROUS_TIMEOUT, LabEtcd, LabEtcdBuilder, LabTools, LabWebhookBody, QUORATE_BINARY,
        QuorateSetup, eventually, eventually_some, repo_path,
    },
    kubernetes::rbac::approve,
    steps::{
        CLUSTER, SHORT_GRACE, assert_rebuilt, auto_mode_setup, await_healthy_at_revision,
        await_revision, await_run, cli_stdout, lose_quorum, runs, send_quorum_alert,
    },
    verdicts::doctor::{await_failing_check, await_passing_check},
};

const AS_NOBODY: [&str; 4] = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"];

#[track_caller]
fn run_bash(dir: &Path, script: &str) -> String {
    let output = Command::new("bash").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "tier: full"]
fn rebuild_works_without_root() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let (dir, tools) = (etcd.dir(), LabTools::find());
    let revision = etcd.put_many("m1", "k", 100);
    etcd.member_names().for_each(|name| etcd.stop(name));
    // Copy the programs for the unprivileged user. The originals may be under a home directory that only root can
    // enter.
    let programs =
        [&tools.etcd, &tools.etcdutl, &LabEtcd::service_script(), Path::new(QUORATE_BINARY)];
    let programs = programs.map(|path| format!("'{}'", path.display())).join(" ");
    run_bash(
        dir,
        &format!("cp {programs} . && echo etcd=$PWD/etcd >>members.env && mkdir -p backups"),
    );
    run_bash(dir, "chown -R 65534:65534 . && chgrp 0 backups");
    run_bash(
        dir,
        &format!(
            "for m in m1 m2 m3; do {} ./etcd-service $PWD start $m; done",
            AS_NOBODY.join(" ")
        ),
    );

    let mut setup = auto_mode_setup(&etcd).with_server_binary(&dir.join("quorate")).set(
        "/clusters/0/etcd/tools",
        json!({"etcd": dir.join("etcd"), "etcdutl": dir.join("etcdutl")}),
    );
    for verb in ["start", "stop", "status", "mask", "unmask"] {
        setup = setup.set(
            &format!("/clusters/0/etcd/service/command/{verb}/0"),
            json!(dir.join("etcd-service")),
        );
    }
    let mut quorate = setup.write_without_starting();
    run_bash(&quorate.path(""), "chown -R 65534:65534 .");
    quorate.daemon().set_wrapper(&AS_NOBODY);
    quorate.start();
    lose_quorum(&etcd, &quorate, revision);
    await_run(&quorate, &["succeeded"]);
    assert_rebuilt(&etcd, &quorate, 100);

    await_passing_check(&quorate, "backups");
    run_bash(dir, "chown 0:0 m1/data && chmod 755 m1/data");
    await_failing_check(&quorate, &["m1", "check its owner and permissions"]);
}

#[test]
#[ignore = "tier: full"]
fn x509_v1_client_certificate_is_accepted() {
    let etcd = LabEtcdBuilder::with_members(1).with_tls().start();
    let certs = etcd.certs().unwrap();
    // OpenSSL 3.2 and later need -x509v1. Earlier versions issue v1 when there are no extensions.
    let (request, issuer) = (
        "openssl req -new -key client.key -subj /CN=client",
        "-CA ca.crt -CAkey ca.key -out v1.crt",
    );
    let script = format!(
        "{request} -x509v1 -config /dev/null {issuer} || {request} | openssl x509 -req -set_serial 1 {issuer}
         openssl x509 -in v1.crt -noout -text"
    );
    assert!(run_bash(certs.ca().parent().unwrap(), &script).contains("Version: 1 "));
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .set("/clusters/0/etcd/tls/cert_file", json!(certs.file("v1", "crt")))
        .start();
    await_revision(&quorate, etcd.put_many("m1", "k", 1));
}

#[test]
#[ignore = "tier: full"]
fn doctor_reports_unsupported_etcd_version() {
    let old = LabTools::etcd_3_4();
    let etcd = LabEtcdBuilder::with_members(1).with_binary(&old).start();
    let tools = json!({"etcd": old, "etcdutl": old.with_file_name("etcdutl")});
    let quorate =
        QuorateSetup::for_cluster(&etcd, CLUSTER).set("/clusters/0/etcd/tools", tools).start();
    await_failing_check(&quorate, &["tools", "Rebuilds need etcd 3.5 or later"]);
}

#[test]
#[ignore = "tier: full"]
fn quorum_repair_preempts_custom_run() {
    let etcd = LabEtcdBuilder::with_members(3).start();
    let minor = fs::read_to_string(repo_path("tests/fixtures/setups/minor-response.yaml")).unwrap();
    let quorate = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .with_grace_period(SHORT_GRACE)
        .with_rule_file(&minor)
        .start();
    await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 100));
    let disk = LabWebhookBody::firing("NodeFilesystemAlmostOutOfSpace", "2026-11-21T03:33:52Z");
    assert_eq!(
        quorate.post_webhook(&disk.label("cluster", CLUSTER).label("instance", "h1")).code,
        200
    );
    assert_eq!(await_run(&quorate, &["awaiting_approval"])["playbook"], "clean-disk");

    etcd.destroy("m2");
    etcd.destroy("m3");
    send_quorum_alert(&quorate);
    let rebuild = eventually_some(GENEROUS_TIMEOUT, "the rebuild asks", || {
        let mut all = runs(&quorate).into_iter();
        all.find(|run| {
            run["playbook"] == "etcd-rebuild-hosts" && run["state"] == "awaiting_approval"
        })
    });
    eventually(GENEROUS_TIMEOUT, "the custom request is cancelled", || {
        runs(&quorate)[0]["state"] == "cancelled"
    });
    let why = cli_stdout(&quorate, &["why", CLUSTER]);
    assert!(
        why.find("etcd-quorum-lost").unwrap() < why.find("disk-full").unwrap_or(usize::MAX),
        "{why}"
    );
    approve(&quorate, &rebuild);
    let path = format!("runs/{}", rebuild["id"].as_str().unwrap());
    eventually(GENEROUS_TIMEOUT, "the rebuild succeeds", || {
        quorate.get(&path).json()["state"] == "succeeded"
    });
    assert_eq!(etcd.count_keys("m3", "k"), Some(100));
}
