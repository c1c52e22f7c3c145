//! Steps that need a JSON reply which is unusable. The modelled server's replies are empty.

use crate::{
    harness::{EngineHarness, HarnessConfig, shipped_rules, three_member_cluster},
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::inventory::Mode;

const PLAYBOOK: &str = r#"
apiVersion: quorate/v1
kind: Playbook
metadata: {name: read-reply, description: Reads a reply.}
spec:
  destroys: nothing
  timeout: 1h
  steps:
    - name: get
      http.request: {method: GET, url: "http://jobs/1", changes: nothing}
"#;

/// Runs the playbook with `rest` appended, in which `JSON` stands for the reply.
async fn start_run(rest: &str) -> EngineHarness {
    let mut files = shipped_rules();
    let text = format!("{PLAYBOOK}{}\n", rest.replace("JSON", "steps.get.output.json"));
    files.push(("read-reply.yaml".to_owned(), text));
    let config = HarnessConfig { rules: Some(files), ..HarnessConfig::new(Mode::Auto) };
    let bed = EngineHarness::start_probed(three_member_cluster(), config).await;
    start_manual_run_with(&bed, "read-reply", &[], &[]).await.unwrap();
    bed
}

/// An unknown reading is retried for at least 10 seconds. The mentions of `nodes` and `api.` make a step probe again.
#[tokio::test(start_paused = true)]
async fn unusable_reply_fails_without_waiting() {
    for rest in [
        "    - {name: next, http.request: {method: GET, url: 'http://api.test/${JSON.id}', changes: nothing}}",
        "    - {name: next, when: 'JSON.nodes > 0', expect: {that: 'true', message: Never.}}",
        "    - {name: next, expect: {that: 'JSON.ok', message: Not ok.}}",
        "    - {name: next, wait: {until: 'JSON.ok', timeout: 5m}}",
        "    - {name: next, foreach: {in: 'JSON.nodes', as: item, do: [{name: one, expect: {that: 'true', message: Never.}}]}}",
        "    - {name: next, foreach: {in: '[\"a\", \"b\"]', as: item, until: 'JSON.ok', do: [{name: one, expect: {that: 'true', message: Never.}}]}}",
        "  verify: 'JSON.ok'",
    ] {
        let run = start_run(rest).await.wait_until_finished_or_parked(8).await;
        let why = run.finished.unwrap().1.unwrap().message;
        assert!(why.contains("`steps.get.output.json."), "{rest}: {why}");
        assert!(why.contains("the reply is empty"), "{rest}: {why}");
    }
}

#[tokio::test(start_paused = true)]
async fn cleanup_sees_the_parsed_reply() {
    let rest = "    - name: post\n      http.request: {method: POST, url: 'http://jobs/', changes: service}\n      \
        finally: [{when: 'self.output.json_error != \"\"', host.run: {host: h-m1, argv: [/srv/report], changes: nothing}}]";
    let bed = start_run(rest).await;
    assert_eq!(bed.wait_until_finished_or_parked(60).await.state(), "succeeded");
    assert_eq!(bed.target.effect_count("host.run"), 1);
}
