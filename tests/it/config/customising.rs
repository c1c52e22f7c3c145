//! Hooks, overrides and own rules on top of the built-in ones.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{Ended, TestApp, cluster_file, quorum_alert, said};
use quorate_domain::rules::action::ErrorKind;
use quorate_engine::clock::Clock;
use quorate_sim::{FakeTarget, State};

const DRAIN: &str = "{before: fence-others, steps: [{name: drain, host.run: {host: h1, argv: [/srv/drain], changes: service}, \
                     undo: [{host.run: {host: h1, argv: [/srv/undrain], changes: service}}]}]}";
const QUICK: &str = "{response: etcd-quorum-lost, grace: {for: 2s, samples: 2, max_gap: 2s}}";

fn document(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: quorate/v1\nkind: {kind}\nmetadata: {{name: {name}, description: Mine.}}\nspec: {spec}\n"
    )
}

fn hook(spec: &str) -> String {
    document("Hook", "my-hook", spec)
}

fn overriding(spec: &str) -> String {
    document("Override", "my-override", spec)
}

/// A configuration of the cluster `c1`, with `rules` on top of the built-in ones.
fn configured(mode: &str, rules: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let config = "store: {embedded: {path: data}}\nwatch: {every: 1s}\nrules: [builtin, mine.yaml]\nclusters: [c1.yaml]\n";
    let cluster = format!("{}mode: {mode}\n", cluster_file("c1"));
    for (name, text) in [("quorate.yaml", config), ("c1.yaml", &cluster), ("mine.yaml", rules)] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    dir
}

async fn check(rules: &str) -> Ended {
    let dir = configured("propose", rules);
    said(&["check", dir.path().join("quorate.yaml").to_str().unwrap()], &[]).await
}

/// A server with a short grace period whose cluster has just lost its majority.
async fn in_outage(mode: &str, rules: &str) -> TestApp {
    let dir = configured(mode, &(document("Override", "quick", QUICK) + rules));
    let cluster = FakeTarget::new(["m1", "m2", "m3"]).named("c1").revision(100);
    let app = TestApp::on_disk(dir, Clock::start().now(), cluster).await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "healthy").await;
    app.patient.set("m2", State::Gone);
    app.patient.set("m3", State::Gone);
    assert_eq!(app.alerts(&json!([quorum_alert()])).await.code, 200);
    app
}

async fn await_run(app: &TestApp, state: &str) -> Value {
    let runs = app.eventually("/api/v1/runs", |runs| runs["items"][0]["state"] == state).await;
    app.get(&format!("/api/v1/runs/{}", runs["items"][0]["id"].as_str().unwrap())).await.json
}

#[tokio::test]
async fn hook_is_shown_for_approval_and_rolled_back() {
    let params = "{response: etcd-quorum-lost, clusters: [c1], params: {bump: 2000000000}}";
    let app = in_outage("propose", &(hook(DRAIN) + &overriding(params))).await;
    let run = await_run(&app, "awaiting_approval").await;
    let id = run["id"].as_str().unwrap();
    for args in [vec!["runs", id], vec!["plan", "etcd-rebuild-hosts", "--cluster", "c1"]] {
        let page = app.cli(&args).await.stdout;
        assert!(page.contains(" Hook my-hook\n"), "{page}");
        let page = app.cli(&[args, vec!["--full"]].concat()).await.stdout;
        assert!(page.contains("## Hook my-hook\n") && page.contains("host.run"), "{page}");
    }
    assert_eq!(run["params"]["bump"], 2_000_000_000, "{run:#}");

    drop(app.patient.clone().fail("etcd.restore", 1, ErrorKind::Tool));
    assert_eq!(app.cli(&["approve", id, "--reason", "both are lost"]).await.code, 0);
    let run = await_run(&app, "failed").await;
    let mut steps = run["steps"].as_array().unwrap().iter();
    assert_eq!(steps.find(|step| step["path"] == "drain").unwrap()["state"], "undone", "{run:#}");
    app.stop().await;
}

#[tokio::test]
async fn override_never_lifts_observe() {
    let auto = "{response: etcd-quorum-lost, playbook: etcd-start-members, mode: auto}";
    let observe = "{response: etcd-quorum-lost, mode: observe}";
    let propose = "{response: etcd-quorum-lost, mode: propose}";
    for (mode, spec) in [("observe", auto), ("observe", propose), ("propose", observe)] {
        let app = in_outage(mode, &overriding(spec)).await;
        let is_observed = |incidents: &Value| incidents.to_string().contains("observe");
        app.eventually("/api/v1/incidents", is_observed).await;
        assert_eq!(app.patient.effects(), []);
        app.stop().await;
    }
}

#[tokio::test]
async fn disabled_response_opens_no_incident_until_reload() {
    let app = in_outage(
        "propose",
        &overriding("{response: etcd-quorum-lost, clusters: [c1], disabled: true}"),
    )
    .await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "lost").await;
    assert!(!app.get("/api/v1/incidents").await.text.contains("etcd-quorum-lost"));
    app.edit("mine.yaml", "disabled: true", "disabled: false");
    let reloaded = app.reload().await;
    assert!(reloaded.text.contains("etcd-quorum-lost"), "{}", reloaded.text);
    await_run(&app, "awaiting_approval").await;
    app.stop().await;
}

#[tokio::test]
async fn override_for_another_cluster_does_not_apply() {
    let other = overriding("{response: etcd-quorum-lost, clusters: [c2], disabled: true}");
    assert!(format!("{:?}", check(&other).await).contains("Q311"));
    let app = in_outage("propose", &other).await;
    await_run(&app, "awaiting_approval").await;
    app.stop().await;
}

#[tokio::test]
async fn own_playbook_replaces_builtin_of_same_name() {
    let spec = "{destroys: nothing, steps: [{name: mine, record: {note: Call the DBA.}}]}";
    let app = in_outage("observe", &document("Playbook", "etcd-drill", spec)).await;
    let plan = app.cli(&["plan", "etcd-drill", "--cluster", "c1", "--explain"]).await;
    assert!(plan.stdout.contains("mine") && !plan.stdout.contains("snapshot"), "{plan:?}");
    app.stop().await;
}

#[tokio::test]
async fn check_reports_bad_customisation_at_its_line() {
    let step = "steps: [{name: mine, record: {note: hello}}]";
    for (rules, code, message) in [
        (hook(&format!("{{before: fence-other, {step}}}")), "Q229", "did you mean `fence-others`"),
        (
            hook(&format!("{{playbook: etcd-drill, after: fence-others, {step}}}")),
            "Q229",
            "etcd-drill has no phase",
        ),
        (
            hook(&format!("{{after: swap-data, {}}}", step.replace("mine", "start"))),
            "Q2",
            "already has a step `start`",
        ),
        (
            overriding("{response: etcd-quorum-lose, disabled: true}"),
            "Q312",
            "did you mean `etcd-quorum-lost`",
        ),
        (
            overriding("{response: etcd-quorum-lost, mode: auto}"),
            "Q306",
            "cannot remove the approval",
        ),
        (
            hook(&DRAIN.replace("fence-others", "choose-survivor")),
            "Q",
            "before etcd-rebuild-hosts requests approval",
        ),
        (overriding("{response: etcd-quorum-lost, params: {bump: 1}}"), "Q", "bump"),
    ] {
        let checked = check(&rules).await;
        let output = checked.stdout + &checked.stderr;
        assert_eq!(checked.code, 1, "{output}");
        assert!(
            [code, message, "mine.yaml:5:"].iter().all(|part| output.contains(part)),
            "{output}"
        );
    }
}

#[tokio::test]
async fn builtin_scenarios_run_with_hooks() {
    let dir = tempfile::tempdir().unwrap();
    let refusal = "{before: fence-others, steps: [{name: never, expect: {that: 'false', message: Change freeze.}}]}";
    fs::write(dir.path().join("hook.yaml"), hook(refusal)).unwrap();
    let tested = said(&["test", dir.path().to_str().unwrap()], &[]).await;
    assert!(tested.code == 1 && tested.stdout.contains("Change freeze"), "{tested:?}");
}

#[tokio::test]
async fn later_hook_or_backup_does_not_keep_resume_from_retrying_a_join() {
    let dir = tempfile::tempdir().unwrap();
    let steps = "[{name: warm, host.run: {host: '${hosts.of_member(chosen.member)}', argv: [/srv/warm], changes: service}}]";
    let spec = format!("{{playbook: etcd-rebuild-hosts, after: verify-cluster, steps: {steps}}}");
    let path = dir.path().to_str().unwrap();
    assert_eq!(said(&["rules", "export", path], &[]).await.code, 0);
    fs::write(dir.path().join("playbooks/hook.yaml"), hook(&spec)).unwrap();
    let rebuild = dir.path().join("playbooks/etcd-rebuild-hosts.yaml");
    let backup = "    - {name: again, etcd.data_copy: {member: '${chosen.member}', from: old, to: scratch}}\n  verify:";
    fs::write(&rebuild, fs::read_to_string(&rebuild).unwrap().replace("  verify:", backup))
        .unwrap();
    let tested = said(&["test", path, "--run", "etcd-quorum-lost-parks"], &[]).await;
    assert_eq!(tested.code, 0, "{tested:?}");
}
