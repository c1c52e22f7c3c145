//! Hooks, overrides and custom rules on top of the built-in ones.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{CliTestOutput, TestApp, cluster_entry_yaml, quorum_alert, run_quorate};
use quorate_domain::rules::action::ErrorKind;
use quorate_engine::clock::Clock;
use quorate_sim::{FakeTarget, SimulatedMemberState};

const DRAIN_HOOK_SPEC: &str = "{before: fence-others, steps: [{name: drain, host.run: {host: h-m1, argv: [/srv/drain], changes: service}, \
                     undo: [{host.run: {host: h-m1, argv: [/srv/undrain], changes: service}}]}]}";
const SHORT_GRACE_OVERRIDE: &str =
    "{response: etcd-quorum-lost, grace: {for: 2s, samples: 2, max_gap: 2s}}";

fn rule_document(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: quorate/v1\nkind: {kind}\nmetadata: {{name: {name}, description: Mine.}}\nspec: {spec}\n"
    )
}

fn hook_document(spec: &str) -> String {
    rule_document("Hook", "my-hook", spec)
}

fn override_document(spec: &str) -> String {
    rule_document("Override", "my-override", spec)
}

/// A configuration of the cluster `c1`, with `rules` on top of the built-in ones.
fn config_dir_with_rules(mode: &str, rules: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let config = "store: {embedded: {path: data}}\nwatch: {every: 1s}\nrules: [builtin, mine.yaml]\nclusters: [c1.yaml]\n";
    let cluster = format!("{}mode: {mode}\n", cluster_entry_yaml("c1"));
    for (name, text) in [("quorate.yaml", config), ("c1.yaml", &cluster), ("mine.yaml", rules)] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    dir
}

async fn run_check_with_rules(rules: &str) -> CliTestOutput {
    let dir = config_dir_with_rules("propose", rules);
    run_quorate(&["check", dir.path().join("quorate.yaml").to_str().unwrap()], &[]).await
}

/// A server with a short grace period whose cluster has just lost its majority.
async fn start_in_outage(mode: &str, rules: &str) -> TestApp {
    let dir = config_dir_with_rules(
        mode,
        &(rule_document("Override", "quick", SHORT_GRACE_OVERRIDE) + rules),
    );
    let cluster = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1").revision(100);
    let app = TestApp::start_from_folder(dir, Clock::start().now(), cluster).await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "healthy").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    assert_eq!(app.post_alerts(&json!([quorum_alert()])).await.code, 200);
    app
}

async fn await_run(app: &TestApp, state: &str) -> Value {
    let runs = app.eventually("/api/v1/runs", |runs| runs["items"][0]["state"] == state).await;
    app.get(&format!("/api/v1/runs/{}", runs["items"][0]["id"].as_str().unwrap())).await.json
}

#[tokio::test]
async fn plan_lists_every_possible_command() {
    let inner = r#"{destroys: nothing, params: {state: {type: string, required: true}}, steps: [
        {name: open, when: 'params.state == "x"', host.run: {host: h-m1, argv: [/srv/a], changes: service}}]}"#;
    let outer = r#"{destroys: nothing, steps: [
        {name: certain, when: 'cluster.name == "c1"', host.run: {host: h-m1, argv: [/srv/b], changes: service},
         finally: [{host.run: {host: h-m1, argv: [/srv/c], changes: service}}]},
        {name: never, when: 'cluster.name == "c2"', host.run: {host: h-m1, argv: [/srv/d], changes: service}},
        {name: down, foreach: {in: 'etcd.voters.filter(m, !etcd.members[m].serving)', as: m,
         do: [{name: read, host.service.look: {member: "${m}"}}]}},
        {name: nested, call: {playbook: inner, with: {state: "${steps.certain.output.stdout}"}}}]}"#;
    let rules =
        rule_document("Playbook", "inner", inner) + &rule_document("Playbook", "outer", outer);
    let dir = config_dir_with_rules("propose", &rules);
    let cluster = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1").revision(100);
    let app = TestApp::start_from_folder(dir, Clock::start().now(), cluster).await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "healthy").await;
    let page = app.cli(&["plan", "outer", "--cluster", "c1", "--full"]).await.stdout;
    let (_, listing) = page.split_once("\nCommands\n").unwrap_or_else(|| panic!("{page}"));
    let lines: Vec<&str> = listing.lines().map(str::trim).collect();
    assert_eq!(
        lines[..lines.len() - 1],
        [
            "## Steps of outer",
            "host.run h-m1",
            "host.service.look <m>  # if needed",
            "host.run h-m1  # if needed",
            "## Clean up",
            "host.run h-m1",
        ]
    );
    app.stop().await;
}

#[tokio::test]
async fn hook_is_shown_and_rolled_back() {
    let params = "{response: etcd-quorum-lost, clusters: [c1], params: {bump: 2000000000}}";
    let app =
        start_in_outage("propose", &(hook_document(DRAIN_HOOK_SPEC) + &override_document(params)))
            .await;
    let run = await_run(&app, "awaiting_approval").await;
    let id = run["id"].as_str().unwrap();
    for args in [vec!["runs", id], vec!["plan", "etcd-rebuild-hosts", "--cluster", "c1"]] {
        let page = app.cli(&args).await.stdout;
        assert!(page.contains(" Hook my-hook\n"), "{page}");
        let page = app.cli(&[args, vec!["--full"]].concat()).await.stdout;
        assert!(page.contains("## Hook my-hook\n") && page.contains("host.run"), "{page}");
    }
    assert_eq!(run["params"]["bump"], 2_000_000_000, "{run:#}");

    drop(app.patient.clone().fail_nth_call("etcd.restore", 1, ErrorKind::Tool));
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
        let app = start_in_outage(mode, &override_document(spec)).await;
        let is_observed = |incidents: &Value| incidents.to_string().contains("observe");
        app.eventually("/api/v1/incidents", is_observed).await;
        assert_eq!(app.patient.effects(), []);
        app.stop().await;
    }
}

#[tokio::test]
async fn disabled_response_opens_no_incident() {
    let app = start_in_outage(
        "propose",
        &override_document("{response: etcd-quorum-lost, clusters: [c1], disabled: true}"),
    )
    .await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "lost").await;
    assert!(!app.get("/api/v1/incidents").await.text.contains("etcd-quorum-lost"));
    app.replace_in_file("mine.yaml", "disabled: true", "disabled: false");
    let reloaded = app.reload().await;
    assert!(reloaded.text.contains("etcd-quorum-lost"), "{}", reloaded.text);
    await_run(&app, "awaiting_approval").await;
    app.stop().await;
}

#[tokio::test]
async fn override_skips_other_clusters() {
    let other = override_document("{response: etcd-quorum-lost, clusters: [c2], disabled: true}");
    assert!(format!("{:?}", run_check_with_rules(&other).await).contains("Q311"));
    let app = start_in_outage("propose", &other).await;
    await_run(&app, "awaiting_approval").await;
    app.stop().await;
}

#[tokio::test]
async fn custom_playbook_replaces_builtin() {
    let spec = "{destroys: nothing, steps: [{name: mine, record: {note: Call the DBA.}}]}";
    let app = start_in_outage("observe", &rule_document("Playbook", "etcd-drill", spec)).await;
    let plan = app.cli(&["plan", "etcd-drill", "--cluster", "c1", "--explain"]).await;
    assert!(plan.stdout.contains("mine") && !plan.stdout.contains("snapshot"), "{plan:?}");
    app.stop().await;
}

#[tokio::test]
async fn check_locates_bad_customisation() {
    let step = "steps: [{name: mine, record: {note: hello}}]";
    for (rules, code, message) in [
        (
            hook_document(&format!("{{before: fence-other, {step}}}")),
            "Q229",
            "did you mean `fence-others`",
        ),
        (
            hook_document(&format!("{{playbook: etcd-drill, after: fence-others, {step}}}")),
            "Q229",
            "etcd-drill has no phase",
        ),
        (
            hook_document(&format!("{{after: swap-data, {}}}", step.replace("mine", "start"))),
            "Q2",
            "already has a step `start`",
        ),
        (
            override_document("{response: etcd-quorum-lose, disabled: true}"),
            "Q312",
            "did you mean `etcd-quorum-lost`",
        ),
        (
            override_document("{response: etcd-quorum-lost, mode: auto}"),
            "Q306",
            "cannot remove the approval",
        ),
        (
            hook_document(&DRAIN_HOOK_SPEC.replace("fence-others", "choose-survivor")),
            "Q",
            "before etcd-rebuild-hosts requests approval",
        ),
        (override_document("{response: etcd-quorum-lost, params: {bump: 1}}"), "Q", "bump"),
    ] {
        let checked = run_check_with_rules(&rules).await;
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
    fs::write(dir.path().join("hook.yaml"), hook_document(refusal)).unwrap();
    let test = ["test", dir.path().to_str().unwrap(), "--run", "etcd-quorum-lost-acts"];
    let tested = run_quorate(&test, &[]).await;
    assert!(tested.code == 1 && tested.stdout.contains("Change freeze"), "{tested:?}");
}

#[tokio::test]
async fn resume_retries_join_despite_later_steps() {
    let dir = tempfile::tempdir().unwrap();
    let steps = "[{name: warm, host.run: {host: '${hosts.of_member(chosen.member)}', argv: [/srv/warm], changes: service}}]";
    let spec = format!("{{playbook: etcd-rebuild-hosts, after: verify-cluster, steps: {steps}}}");
    let path = dir.path().to_str().unwrap();
    assert_eq!(run_quorate(&["rules", "export", path], &[]).await.code, 0);
    fs::write(dir.path().join("playbooks/hook.yaml"), hook_document(&spec)).unwrap();
    let rebuild = dir.path().join("playbooks/etcd-rebuild-hosts.yaml");
    let backup = "    - {name: again, etcd.data_copy: {member: '${chosen.member}', from: old, to: scratch}}\n  verify:";
    fs::write(&rebuild, fs::read_to_string(&rebuild).unwrap().replace("  verify:", backup))
        .unwrap();
    let tested = run_quorate(&["test", path, "--run", "etcd-quorum-lost-parks"], &[]).await;
    assert_eq!(tested.code, 0, "{tested:?}");
}

/// Runs `quorate test` on a configuration with these rules and one scenario.
async fn run_scenario_test(mode: &str, rules: &str, scenario: &str) -> CliTestOutput {
    let dir = config_dir_with_rules(
        mode,
        &format!("{rules}{}", rule_document("Scenario", "mine", scenario)),
    );
    let config = dir.path().join("quorate.yaml");
    run_quorate(&["test", config.to_str().unwrap(), "--run", "mine"], &[]).await
}

/// A scenario in which the cluster loses its majority.
fn outage_scenario(cluster: &str, expect: &str) -> String {
    format!(
        "{{response: etcd-quorum-lost, cluster: {cluster}, expect: [{expect}], timeline: [\
         {{at: 0s, state: {{etcd.members: {{m2: gone, m3: gone}}}}}}, \
         {{at: 0s, alert: {{labels: {{alertname: etcdInsufficientMembers}}}}}}]}}"
    )
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn scenario_uses_configured_settings() {
    let (asks, rebuilds) = ("{by: 5m, run: awaiting_approval}", "{by: 5m, run: succeeded}");
    for (mode, cluster, expect, code) in [
        ("observe", "{name: c1}", asks, 1),
        ("observe", "{name: c1, mode: auto, loss_budget: {window: 30s}}", rebuilds, 1),
        ("auto\nloss_budget: {window: 30s}", "{name: c1}", rebuilds, 0),
        ("observe", "{name: other}", asks, 0),
        ("observe", "{mode: propose}", asks, 0),
    ] {
        let tested = run_scenario_test(mode, "", &outage_scenario(cluster, expect)).await;
        assert_eq!(tested.code, code, "{mode} {cluster}: {tested:?}");
        let says_so = tested.stdout.contains("with the configured settings of c1");
        assert_eq!(says_so, cluster.contains("c1"), "{tested:?}");
    }
}

#[tokio::test]
async fn scenario_respects_missing_etcd() {
    let drains = "{response: node-not-ready, cluster: {name: c1, nodes: [n1, n2, n3, n4]}, timeline: [\
        {at: 0s, state: {nodes: {n4: not_ready}}}, {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}], \
        expect: [{at: 10m, runs: 0}, {by: 20m, playbook: node-drain}]}";
    let rebuilds = outage_scenario("{name: c1}", "{by: 5m, run: awaiting_approval}");
    for (scenario, code, text) in
        [(drains, 0, "1 passed"), (rebuilds.as_str(), 1, "c1 has no `etcd`")]
    {
        let dir = config_dir_with_rules("propose", &rule_document("Scenario", "mine", scenario));
        fs::write(dir.path().join("c1.yaml"), "name: c1\nkubernetes: {in_cluster: true}\n")
            .unwrap();
        let config = dir.path().join("quorate.yaml");
        let tested = run_quorate(&["test", config.to_str().unwrap(), "--run", "mine"], &[]).await;
        assert!(tested.code == code && tested.stdout.contains(text), "{tested:?}");
    }
}

#[tokio::test]
async fn short_grace_ends_in_time() {
    for (length, early, late) in [("20s", "19s", "24s"), ("10s", "9s", "12s")] {
        let spec =
            format!("{{response: etcd-quorum-lost, clusters: [c1], grace: {{for: {length}}}}}");
        let expect = format!("{{at: {early}, runs: 0}}, {{at: {late}, runs: 1}}");
        let tested = run_scenario_test(
            "propose",
            &override_document(&spec),
            &outage_scenario("{name: c1}", &expect),
        )
        .await;
        assert_eq!(tested.code, 0, "{tested:?}");
    }
}

#[tokio::test]
async fn check_reports_unmeetable_grace() {
    let grace = |keys: &str| {
        override_document(&format!(
            "{{response: etcd-quorum-lost, clusters: [c1], grace: {{{keys}}}}}"
        ))
    };
    let own = "{about: custom, signals: {a: '{alertname=\"A\"}'}, when: 'true', confirm: 'true', ladder: [], grace: {KEYS}}";
    let response = |keys: &str| rule_document("Response", "mine", &own.replace("KEYS", keys));
    for (rules, expected) in [
        (grace("for: 20s"), None),
        (grace("for: 20s, samples: 30"), Some("Q313")),
        (grace("for: 5s"), Some("Q417")),
        (response("for: 45s"), None),
        (response("for: 45s, samples: 9"), Some("Q313")),
    ] {
        let checked = run_check_with_rules(&rules).await;
        let output = checked.stdout + &checked.stderr;
        let found = ["Q313", "Q417"].into_iter().find(|code| output.contains(code));
        assert_eq!((checked.code, found), (0, expected), "{rules}{output}");
    }
}

#[tokio::test]
async fn override_changes_any_rung() {
    let scenario = "{response: node-not-ready, cluster: {nodes: [n1, n2, n3, n4]}, timeline: [\
        {at: 0s, state: {nodes: {n4: not_ready}}}, {at: 0s, alert: {labels: {alertname: KubeNodeNotReady, node: n4}}}, \
        {at: 0s, fail: {action: host.service.restart}}], \
        expect: [{by: 10m, playbook: node-drain, run: succeeded}]}";
    let restart = "{playbook: node-restart-kubelet, mode: auto}";
    for change in [
        format!("ladder: [{restart}], playbook: node-drain, after: 1m, mode: auto"),
        format!("ladder: [{restart}, {{playbook: node-drain, after: 1m, mode: auto}}]"),
        format!("ladder: [{restart}, {{rung: 3, after: 1m, mode: auto}}]"),
    ] {
        // The request to reboot the node must expire before the drain starts.
        let spec = format!("{{response: node-not-ready, approval: {{timeout: 1m}}, {change}}}");
        let rules = override_document(&spec);
        let tested = run_scenario_test("propose", &rules, scenario).await;
        assert_eq!(tested.code, 0, "{change}: {tested:?}");
    }
    for (ladder, code) in [
        ("{playbook: etcd-rebuild-hosts, mode: auto}", "Q306"),
        ("{playbook: node-drain, after: 1m}", "Q104"),
        ("{rung: 90, after: 1m}", "Q107"),
        ("{after: 1m}", "Q102"),
    ] {
        let spec = format!("{{response: etcd-quorum-lost, ladder: [{ladder}]}}");
        let checked = run_check_with_rules(&override_document(&spec)).await;
        assert!(checked.code == 1 && format!("{checked:?}").contains(code), "{checked:?}");
    }
}

#[tokio::test]
async fn check_names_prometheus_templates() {
    let spec = "{steps: [{name: a, http.request: {method: POST, url: 'http://api/{{ $labels.queue }}', \
        body: '{{ $labels.meant }}', changes: nothing}}]}";
    let checked = run_check_with_rules(&rule_document("Playbook", "mine", spec)).await;
    assert_eq!(checked.code, 0, "{checked:?}");
    let text = checked.stdout + &checked.stderr;
    assert!(text.contains("Q232") && text.contains("${alert.labels.queue}"), "{text}");
    assert!(!text.contains("alert.labels.meant"), "{text}");
}

#[tokio::test]
async fn check_names_refusable_values() {
    let run = |argv: &str| format!("host.run: {{host: h-m1, argv: [{argv}], changes: nothing}}");
    let post = |args: &str| format!("http.request: {{method: POST, {args}, changes: nothing}}");
    let warnings = async |rules: &str| {
        let checked = run_check_with_rules(rules).await;
        assert_eq!(checked.code, 0, "{checked:?}");
        (checked.stdout + &checked.stderr).matches("mine.yaml:5:").count()
    };
    for (step, expected) in [
        (run("/bin/sh, -c, 'echo ${params.unit} ${params.unit}'"), 2),
        (run("/bin/sh, -c, 'echo \"$1\"', --, '${params.unit}'"), 0),
        (run("/bin/sh, -c, \"echo ${params.unit == 'a' ? '-n' : ''}\""), 0),
        (run("/bin/echo, '${params.unit}'"), 1),
        (run("/bin/echo, '--unit=${params.unit}'"), 0),
        (post("url: 'http://api/${params.unit}?q=${params.unit}'"), 1),
        (post("url: 'http://api/', body: 'unit=${params.unit}'"), 1),
    ] {
        let spec = format!("{{params: {{unit: {{type: string}}}}, steps: [{{name: a, {step}}}]}}");
        assert_eq!(warnings(&rule_document("Playbook", "mine", &spec)).await, expected, "{step}");
    }
    for (url, expected) in
        [("${steps.a.output.json.link}", 1), ("http://api/${steps.a.output.json.id}", 0)]
    {
        let [first, second] = ["http://api/", url].map(|url| post(&format!("url: '{url}'")));
        let spec = format!("{{steps: [{{name: a, {first}}}, {{name: b, {second}}}]}}");
        assert_eq!(warnings(&rule_document("Playbook", "mine", &spec)).await, expected, "{url}");
    }
    let hook = hook_document(
        &DRAIN_HOOK_SPEC.replace("/srv/undrain", "/bin/sh, -c, 'undrain ${chosen.notes[0]}'"),
    );
    assert!(format!("{:?}", run_check_with_rules(&hook).await).contains("Q231"));
}

#[tokio::test]
async fn plan_refuses_other_layout() {
    let dir = config_dir_with_rules("propose", "");
    let member = |n: u32| {
        format!(
            "{{name: etcd-{n}, client: 'http://10.0.0.{n}:2379', peer: 'http://10.0.0.{n}:2380'}}"
        )
    };
    let pods = format!(
        "name: pods\nmatch: '{{cluster=\"pods\"}}'\nkubernetes: {{in_cluster: true}}\netcd:\n  layout: statefulset\n  \
         service: {{statefulset: {{namespace: etcd, name: etcd, agent_image: quorate}}}}\n  data_dir: /var/etcd/data\n  \
         members: [{}]\n",
        [0, 1, 2].map(member).join(", ")
    );
    fs::write(dir.path().join("pods.yaml"), pods).unwrap();
    fs::write(dir.path().join("quorate.yaml"), "rules: builtin\nclusters: [c1.yaml, pods.yaml]\n")
        .unwrap();
    let cluster = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1").revision(100);
    let app = TestApp::start_from_folder(dir, Clock::start().now(), cluster).await;
    for order in [
        &["etcd-replace-member", "--cluster", "pods", "--set", "member=etcd-1"][..],
        &["etcd-rebuild-statefulset", "--cluster", "c1"],
    ] {
        let planned = app.cli(&[&["plan"], order].concat()).await;
        let started = app.cli(&[&["run"], order, &["--reason", "a test"]].concat()).await;
        assert!(planned.code != 0 && planned.stderr.contains("StatefulSet"), "{planned:?}");
        assert_eq!((started.code, started.stderr), (planned.code, planned.stderr));
    }
    app.stop().await;
}

#[tokio::test]
async fn plan_predicts_failing_step() {
    let spec = "{params: {unit: {type: string}}, steps: [\
        {name: optional, on_error: continue, expect: {that: 'false', message: Ignored.}}, \
        {name: fit, expect: {that: 'params.unit != \"sshd\"', message: 'Leave ${params.unit} alone.'}}, \
        {name: maybe, when: 'has(alert)', expect: {that: 'alert.labels.unit == \"a\"', message: Other.}}, \
        {name: tell, when: 'params.unit == \"alert\"', expect: {that: 'alert.labels.unit == \"a\"', message: Other.}}, \
        {name: show, host.run: {host: h-m1, argv: [/bin/sh, -c, 'echo ${params.unit}'], changes: nothing}}]}";
    let dir = config_dir_with_rules("propose", &rule_document("Playbook", "mine", spec));
    let cluster = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1").revision(100);
    let app = TestApp::start_from_folder(dir, Clock::start().now(), cluster).await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "healthy").await;
    for (unit, verdict, detail) in [
        ("unit=cron", "can run now", "To start it"),
        ("unit=sshd", "would fail", "Leave sshd alone."),
        ("unit=a;b", "would fail", "is not safe"),
        ("unit=alert", "would fail", "The step tell would fail: it reads `alert`"),
    ] {
        let page = app.cli(&["plan", "mine", "--cluster", "c1", "--set", unit]).await.stdout;
        assert!(page.contains(verdict) && page.contains(detail), "{page}");
    }
    app.stop().await;
}

#[tokio::test]
async fn override_lets_probes_open_one_response() {
    let watch =
        "{response: etcd-quorum-lost, watch: true, grace: {for: 2s, samples: 2, max_gap: 2s}}";
    let dir = config_dir_with_rules("propose", &override_document(watch));
    let cluster = FakeTarget::new(["m1", "m2", "m3"]).with_cluster_name("c1").revision(100);
    let app = TestApp::start_from_folder(dir, Clock::start().now(), cluster).await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "healthy").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.eventually("/api/v1/runs", |runs| runs["items"][0]["ask"]["open"] == true).await;
    app.stop().await;
}
