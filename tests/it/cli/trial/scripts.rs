//! Scenarios that script replies and Kubernetes objects, and that expect a step's arguments.

use std::fs;

use super::path_str;
use crate::harness::{CliTestOutput, run_quorate};

/// The run starts after one minute. `STEPS`, `EVENTS` and `EXPECT` are placeholders.
const RULES: &str = r#"
apiVersion: quorate/v1
kind: Response
metadata: {name: stale}
spec:
  about: custom
  signals: {stale: '{alertname="Stale"}'}
  when: 'signals.stale.firing > 0'
  confirm: 'true'
  grace: {for: 1m}
  ladder: [{playbook: reindex}]
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: reindex}
spec:
  steps:STEPS
---
apiVersion: quorate/v1
kind: Scenario
metadata: {name: s}
spec:
  response: stale
  cluster: {mode: auto, nodes: [n1], hosts: {web1: 192.0.2.7}}
  timeline: [EVENTS {at: 0s, alert: {labels: {alertname: Stale}}}]
  expect: [EXPECT]
"#;

const POLL_STEPS: &str = r#"
    - name: start
      http.request: {method: POST, url: "http://127.0.0.1:8099/api/jobs", headers_from: {Authorization: api.token}, changes: service}
    - name: poll
      http.request: {method: GET, url: "http://127.0.0.1:8099/api/jobs/${steps.start.output.json.id}", changes: nothing}
      until: steps.poll.output.json.status == "done"
      retry: {attempts: 30, delay: 2s}"#;

const JOB_STARTS: &str = "http: {containing: POST, replies: [{json: {id: 7}}]}";
const SUCCEEDS: &str = "{by: 90s, run: succeeded}";
/// Thirty attempts would take longer.
const FAILS_AT_ONCE: &str = "{by: 80s, run: failed}";

/// Plays a scenario whose events all happen at the start, and prints its timeline.
async fn play(steps: &str, events: &[&str], expect: &str) -> CliTestOutput {
    let events: Vec<_> = events.iter().map(|event| format!("{{at: 0s, {event}}},")).collect();
    let text = RULES.replace("STEPS", steps).replace("EVENTS", &events.concat());
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("s.yaml");
    fs::write(&file, text.replace("EXPECT", expect)).unwrap();
    run_quorate(&["test", path_str(&file), "--verbose"], &[]).await
}

#[track_caller]
fn assert_output(ended: &CliTestOutput, code: i32, parts: &[&str]) {
    assert_eq!(ended.code, code, "{ended:?}");
    let all = format!("{}{}", ended.stdout, ended.stderr);
    for part in parts {
        assert!(all.contains(part), "{part}: {all}");
    }
}

#[tokio::test]
async fn replies_are_used_in_order() {
    let polls = "http: {containing: /jobs/7, replies: [{json: {status: new}}, {code: 503}, {json: {status: done}}]}";
    let steps = POLL_STEPS.replace("attempts: 30", "attempts: 3");
    let expect =
        "{by: 90s, run: succeeded, args: {poll: {url: 'http://127.0.0.1:8099/api/jobs/7'}}}";
    assert_output(&play(&steps, &[JOB_STARTS, polls], expect).await, 0, &[]);
    let steps = POLL_STEPS.replace("attempts: 30", "attempts: 2");
    let ended = play(&steps, &[JOB_STARTS, polls], FAILS_AT_ONCE).await;
    assert_output(&ended, 0, &["/api/jobs/7: unexpected HTTP status 503"]);
}

#[tokio::test]
async fn unusable_reply_ends_polling() {
    let large = format!("{{json: {{status: {}}}}}", "x".repeat(20_000));
    for (reply, cause) in [
        ("{body: '<html>'}", "the reply is not JSON"),
        ("{json: {state: new}}", "the reply has no `steps.poll.output.json.status`"),
        (large.as_str(), "the reply is too large"),
    ] {
        let polls = format!("http: {{containing: GET, replies: [{reply}]}}");
        let ended = play(POLL_STEPS, &[JOB_STARTS, &polls], FAILS_AT_ONCE).await;
        assert_output(&ended, 0, &["step poll: cannot evaluate `until`", cause, " -o json`"]);
    }
}

#[tokio::test]
async fn has_waits_for_a_field() {
    let guard = "until: has(steps.poll.output.json) && has(steps.poll.output.json.status) && ";
    let polls =
        "http: {containing: GET, replies: [{body: Busy}, {json: {}}, {json: {status: done}}]}";
    let ended = play(&POLL_STEPS.replace("until: ", guard), &[JOB_STARTS, polls], SUCCEEDS).await;
    assert_output(&ended, 0, &[]);
}

#[tokio::test]
async fn header_value_is_not_a_file() {
    for wrong in ["Bearer abc", "../api.token"] {
        let ended = play(&POLL_STEPS.replace("api.token", wrong), &[], SUCCEEDS).await;
        assert!(ended.code != 0 && ended.stderr.contains("the path of a file"), "{ended:?}");
    }
}

#[tokio::test]
async fn unused_scripts_are_explained() {
    let events = [
        "http: {containing: /api/jobs, replies: [{}]}",
        JOB_STARTS,
        "http: {containing: GET, replies: [{json: {status: done}}]}",
        "http: {containing: /tasks, replies: [{}]}",
        "command: {replies: [{}]}",
    ];
    let reasons = [
        "a later event answers every matching call",
        "no call contains `/tasks`. The calls include `GET http://127.0.0.1:8099/api/jobs/7` and `POST ",
        "no step makes such a call after this event",
    ];
    assert_output(&play(POLL_STEPS, &events, SUCCEEDS).await, 1, &reasons);
}

#[tokio::test]
async fn wrong_arguments_are_shown() {
    let events = [JOB_STARTS, "http: {containing: GET, replies: [{json: {status: done}}]}"];
    let expect = "{at: 90s, args: {poll: {method: PUT}}}, {at: 90s, args: {poll: {uri: a}}}, \
        {at: 90s, args: {pol: {method: GET}}}";
    let shown = [
        "exp: args of poll: {\"method\":\"PUT\"}\n    got: args of poll: {\"method\":\"GET\"}\n",
        r#"got: args of poll: {"changes":"nothing","method":"GET","url":"#,
        "got: args of pol: no action step with this name has started",
    ];
    assert_output(&play(POLL_STEPS, &events, expect).await, 1, &shown);
}

#[tokio::test]
async fn commands_logs_and_jobs_are_scripted() {
    let steps = r#"
    - {name: find, host.run: {host: web1, argv: [/bin/find-pod], changes: nothing}}
    - {name: read, kubernetes.logs: {namespace: shop, name: "${steps.find.output.json.pod}"}}
    - name: fix
      kubernetes.run_job: {namespace: shop, image: tools, env: {CAUSE: "${steps.read.output.log}"}, changes: data}"#;
    let events = [
        "command: {containing: web1 /bin/find-pod, replies: [{json: {pod: cart-1}}]}",
        r#"logs: {containing: shop/cart-1, replies: [{log: "out of memory\n"}]}"#,
        "job: {containing: tools, replies: [{code: 3}]}",
    ];
    let expect = "{by: 80s, run: failed, args: {fix: {env: {CAUSE: out of memory}}}}";
    assert_output(&play(steps, &events, expect).await, 0, &["exited with code 3"]);
    let ended = play(steps, &["command: {replies: [{code: 2}]}"], FAILS_AT_ONCE).await;
    assert_output(&ended, 0, &["/bin/find-pod exited with code 2"]);
}

const OBJECT_STEPS: &str = r#"
    - {name: grow, kubernetes.scale: {kind: deployment, namespace: shop, name: cart, replicas: 5}}
    - {name: pause, kubernetes.patch: {kind: deployment, namespace: shop, name: cart, patch: {spec: {paused: true}}}}
    - {name: changed, kubernetes.get: {kind: deployment, namespace: shop, name: cart}}
    - name: revert
      kubernetes.patch: {kind: deployment, namespace: shop, name: cart, restore: "${steps.pause.output.previous}"}
    - {name: reverted, kubernetes.get: {kind: deployment, namespace: shop, name: cart}}
    - name: check
      expect:
        that: >-
          steps.grow.output.previous == 2 && steps.changed.output.object.spec.paused == true
          && steps.reverted.output.object.spec.replicas == 5 && !has(steps.reverted.output.object.spec.paused)
        message: The object is wrong."#;

#[tokio::test]
async fn actions_change_scripted_objects() {
    let cart =
        "object: {kind: deployment, namespace: shop, name: cart, fields: {spec: {replicas: 2}}}";
    assert_output(&play(OBJECT_STEPS, &[cart], SUCCEEDS).await, 0, &[]);
    let ended = play(OBJECT_STEPS, &[&cart.replace("cart", "web")], FAILS_AT_ONCE).await;
    let missing = "deployment shop/cart does not exist. The scenario defines deployment shop/web";
    assert_output(&ended, 0, &[missing]);
    let ended = play(OBJECT_STEPS, &[&cart.replace("deployment", "Deployment")], SUCCEEDS).await;
    assert!(ended.code != 0 && ended.stderr.contains("is not a known kind"), "{ended:?}");
}

#[tokio::test]
async fn playbook_query_needs_no_name() {
    let steps = r"
    - {name: ask, prometheus.query: {query: up}}
    - {name: check, expect: {that: steps.ask.output.value == 1.0, message: It is down.}}";
    assert_output(&play(steps, &["query: {result: 1}"], SUCCEEDS).await, 0, &[]);
}

#[tokio::test]
async fn alert_alone_is_the_evidence() {
    let ended = play(POLL_STEPS, &[JOB_STARTS], "{by: 90s, runs: 1}").await;
    assert_output(&ended, 0, &["confirmed: the alert is firing"]);
    assert!(!ended.stdout.contains("confirmed: confirmed"), "{ended:?}");
}

#[tokio::test]
async fn misspelt_field_names_the_output() {
    let steps = r#"
    - {name: read, kubernetes.get: {kind: deployment, namespace: shop, name: cart}}
    - {name: grow, kubernetes.scale: {kind: deployment, namespace: shop, name: cart, replicas: "${steps.read.output.object.spec.replica}"}}"#;
    let cart =
        "object: {kind: deployment, namespace: shop, name: cart, fields: {spec: {replicas: 2}}}";
    let missing = "the step's output has no `steps.read.output.object.spec.replica`";
    assert_output(&play(steps, &[cart], FAILS_AT_ONCE).await, 0, &[missing, " -o json`"]);
}
