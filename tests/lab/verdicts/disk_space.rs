//! A data disk that fills up is reported before etcd exits, and named as the cause afterwards.

use std::{fs, process::Command};

use serde_json::json;

use super::doctor::{await_failing_check, await_passing_check};
use crate::{
    harness::{
        GENEROUS_TIMEOUT, HostNamespaces, LabEtcd, LabEtcdBuilder, LabPrometheus, TmpfsDataVolume,
        eventually,
    },
    kubernetes::rbac::{approve, propose_manual_run},
    rebuild::server_backups::endpoints_setup,
    steps::{
        CLUSTER, auto_mode_setup, await_healthy_at_revision, await_run, await_verdict, cli_stdout,
        cluster_view, write_failing_wrapper,
    },
};

#[test]
#[ignore = "tier: full"]
fn filling_disk_is_a_problem_and_then_the_diagnosis() {
    let test = "verdicts::disk_space::filling_disk_is_a_problem_and_then_the_diagnosis";
    HostNamespaces::run_test(1, test, |_| {
        let etcd = LabEtcdBuilder::with_members(3).start();
        let _volume = TmpfsDataVolume::mount_for_member(&etcd, "m3");
        etcd.wait_leader();
        let (setup, filler) = (auto_mode_setup(&etcd), etcd.member("m3").data.join("filler"));
        // etcd may survive on a full disk until its next WAL file, so a wrapper makes the start fail for certain.
        let start = write_failing_wrapper(setup.dir(), "start", "m3", &filler, "see its log");
        let argv = json!([start, LabEtcd::service_script(), etcd.dir(), "start", "${member}"]);
        let quorate = setup.set("/clusters/0/etcd/service/command/start", argv).start();
        await_healthy_at_revision(&quorate, etcd.put_many("m1", "k", 5));
        await_passing_check(&quorate, "data");

        let fallocate = Command::new("fallocate").args(["-l", "150M"]).arg(&filler).status();
        assert!(fallocate.unwrap().success());
        await_failing_check(&quorate, &["The data disk of m3 is almost full"]);
        let why = cli_stdout(&quorate, &["why", CLUSTER]);
        assert!(why.contains("The data disk of m3 is almost full"), "{why}");

        etcd.stop("m3");
        let mut rest = fs::OpenOptions::new().append(true).open(&filler).unwrap();
        std::io::copy(&mut std::io::repeat(0), &mut rest).unwrap_err();
        drop(rest);
        await_verdict(&quorate, "degraded");
        eventually(GENEROUS_TIMEOUT, "the disk is the diagnosis", || {
            cluster_view(&quorate)["members"][2]["why"]
                .to_string()
                .contains("its data disk is full")
        });
        let start = ["run", "etcd-start-members", "--cluster", CLUSTER, "--set=all=true"];
        cli_stdout(&quorate, &[&start[..], &["--reason", "a try"]].concat());
        let failure = await_run(&quorate, &["failed"])["failure"].to_string();
        assert!(failure.contains("has 0 B free"), "{failure}");

        fs::remove_file(&filler).unwrap();
        await_passing_check(&quorate, "data");
    });
}

/// A recording rule stands in for `node_exporter`.
#[test]
#[ignore = "tier: full"]
fn figure_from_prometheus_stops_a_defragmentation() {
    let etcd = LabEtcdBuilder::with_members(1).start();
    etcd.put_megabytes("m1", 2);
    let rule = json!({
        "record": "node_filesystem_avail_bytes",
        "expr": "vector(1000000)",
        "labels": {"instance": "127.0.0.1:9100", "mountpoint": "/var"},
    });
    let rules = json!({"groups": [{"name": "disks", "rules": [rule]}]});
    let prometheus =
        LabPrometheus::builder().scrape_etcd(&etcd, CLUSTER).with_rules(&rules).start();
    let quorate = endpoints_setup(&etcd).prometheus(&prometheus).start();
    await_failing_check(&quorate, &["The data disk of m1 is full"]);

    let request = propose_manual_run(&quorate, &["etcd-defragment", "--set=skip_small=false"]);
    assert!(request["ask"]["why"].to_string().contains("Only Prometheus reports"), "{request:#}");
    approve(&quorate, &request);
    let failure = await_run(&quorate, &["failed"])["failure"].to_string();
    assert!(failure.contains("The disk of m1 is too full to defragment"), "{failure}");
}
