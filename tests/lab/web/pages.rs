//! The pages and their commands, on real etcd.

use std::fs;

use serde_json::json;

use super::browser;
use crate::{
    harness::{CoreSlot, LabEtcdBuilder, LabPrometheus, QuorateSetup, free_port, repo_path},
    steps::{
        CLUSTER, SHORT_GRACE, assert_rebuilt, await_healthy_at_revision, await_run,
        await_wrapper_blocked, send_quorum_alert, with_blocked_service_command,
    },
};

#[test]
#[ignore = "tier: ci"]
fn rebuild_is_approved_from_a_notification() {
    let _core = CoreSlot::acquire();
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 100);
    let (setup, hold) = with_blocked_service_command(
        QuorateSetup::for_cluster(&etcd, CLUSTER).with_grace_period(SHORT_GRACE),
        &etcd,
        "start",
        "m2",
    );
    let url_file = setup.dir().join("chat.url");
    fs::write(&url_file, format!("http://127.0.0.1:{}/", free_port())).unwrap();
    let mut quorate =
        browser::start_with_tokens(setup.set("/notify/webhook/url_file", json!(url_file)));
    await_healthy_at_revision(&quorate, revision);
    browser::run_browser_script("rebuild.mjs", &mut quorate, |quorate, step| match step {
        "destroy two members" => {
            etcd.destroy("m2");
            etcd.destroy("m3");
            send_quorum_alert(quorate);
        }
        "wait until the run is held" => await_wrapper_blocked(&hold),
        "release the run" => fs::remove_file(&hold).unwrap(),
        other => panic!("unknown step: {other}"),
    });
    assert_rebuilt(&etcd, &quorate, 100);
    // Restart, so that the name of the user who approved and acknowledged can only come from the journal.
    quorate.kill9();
    quorate.start();
    let run = await_run(&quorate, &["succeeded"]);
    assert_eq!(run["approval"]["by"], "oncall-approver");
    assert_eq!(run["losses"][0]["acknowledged"]["by"], "oncall-approver");
}

#[test]
#[ignore = "tier: full"]
fn commands_follow_roles_and_evidence() {
    run_on_healthy_cluster("commands.mjs");
}

#[test]
#[ignore = "tier: full"]
fn requests_are_decided_together() {
    run_on_healthy_cluster("decisions.mjs");
}

#[test]
#[ignore = "tier: full"]
fn playbook_starts_from_its_form() {
    run_on_healthy_cluster("shift.mjs");
}

#[test]
#[ignore = "tier: ci"]
fn pages_are_safe_accessible_and_live() {
    run_on_healthy_cluster("pages.mjs");
}

#[test]
#[ignore = "tier: full"]
fn lists_and_health_show_the_past() {
    run_on_healthy_cluster("records.mjs");
}

#[test]
#[ignore = "tier: full"]
fn long_member_names_stay_readable() {
    let _core = CoreSlot::acquire();
    let name = |n| format!("ip-10-120-31-20{n}.eu-central-1.compute.internal");
    let etcd = LabEtcdBuilder::with_members(3).with_member_names(name).start();
    let revision = etcd.put_many(&name(1), "k", 1);
    let mut quorate = browser::start_with_tokens(QuorateSetup::for_cluster(&etcd, CLUSTER));
    await_healthy_at_revision(&quorate, revision);
    browser::run_browser_script("members.mjs", &mut quorate, |_, step| {
        etcd.kill9(step.strip_prefix("kill ").unwrap());
    });
}

fn run_on_healthy_cluster(script: &str) {
    let _core = CoreSlot::acquire();
    let etcd = LabEtcdBuilder::with_members(3).start();
    let revision = etcd.put_many("m1", "k", 1);
    let playbooks = fs::read_to_string(repo_path("tests/browser/playbooks.yaml")).unwrap();
    let prometheus = LabPrometheus::builder().scrape_etcd(&etcd, CLUSTER).start();
    let setup = QuorateSetup::for_cluster(&etcd, CLUSTER)
        .prometheus(&prometheus)
        .with_rule_file(&playbooks);
    let mut quorate =
        browser::start_with_tokens(setup.set("/clusters/0/labels", json!({"team": "storage"})));
    await_healthy_at_revision(&quorate, revision);
    browser::run_browser_script(script, &mut quorate, |quorate, step| match step.split_once(' ') {
        Some(("kill", "quorate")) => quorate.kill9(),
        Some(("start", "quorate")) => quorate.start(),
        Some(("kill", member)) => etcd.kill9(member),
        Some(("add-clusters", clusters)) => quorate.edit_config(|config| {
            let added: Vec<serde_json::Value> = serde_json::from_str(clusters).unwrap();
            config["clusters"].as_array_mut().unwrap().extend(added);
        }),
        _ => panic!("unknown step: {step}"),
    });
}
