//! `plan --explain`.

use std::fs;

use quorate::sim::SimulatedMemberState;
use serde_json::{Value, json};

use crate::{api::start_awaiting_approval, cli::normalize_output, harness::TestApp};

const PLAYBOOKS_YAML: &str = r#"
apiVersion: quorate/v1
kind: Playbook
metadata: {name: outer, description: One of each.}
spec:
  destroys: nothing
  params:
    loud: {type: bool, default: false}
  steps:
    - name: shout
      when: 'params.loud'
      host.service.look: {member: m1}
    - name: echo
      when: 'has(steps.shout.output)'
      record: {note: again}
    - name: room
      host.file.free_space: {member: m1}
    - name: roomy
      when: 'has(steps.room.output) && etcd.verdict == "degraded"'
      record: {note: there is room}
    - name: decided
      when: 'steps.room.output.enough && etcd.verdict == "lost"'
      record: {note: never}
    - name: unread
      when: 'etcd.members["m3"].revision > 0'
      record: {note: never}
    - name: whole
      expect: {that: 'etcd.verdict == "healthy"', message: It is not.}
    - name: dead
      foreach:
        in: 'etcd.voters.filter(m, !etcd.members[m].alive)'
        as: m
        do:
          - name: start
            host.service.start: {member: "${m}"}
    - name: back
      expect: {that: 'etcd.verdict == "healthy"', message: It is not.}
    - name: later
      foreach:
        in: 'steps.dead.failed'
        as: m
        do:
          - name: votes
            when: 'm in etcd.voters'
            host.service.look: {member: "${m}"}
          - name: noted
            record: {note: perhaps}
    - name: part
      call: {playbook: inner, with: {known: 1, open: "${steps.room.output.free_bytes}"}}
  verify: 'etcd.verdict == "healthy"'
---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: inner, description: It is called.}
spec:
  destroys: nothing
  params:
    known: {type: int}
    open: {type: int, default: 0}
  steps:
    - name: first
      when: 'params.known == 1'
      record: {note: known}
    - name: second
      when: 'params.open == 0'
      record: {note: open}
"#;

async fn explained_plan(app: &TestApp, playbook: &str) -> Value {
    let body = json!({"playbook": playbook, "cluster": "c1", "explain": true});
    let answer = app.post("/api/v1/plans", &body).await;
    assert_eq!(answer.code, 200, "{}", answer.text);
    answer.json
}

/// For each item of `list`, the values of two fields joined by a space.
fn field_pairs(list: &Value, [first, second]: [&str; 2]) -> Vec<String> {
    let pair = |one: &Value| [first, second].map(|field| one[field].as_str().unwrap()).join(" ");
    list.as_array().unwrap().iter().map(pair).collect()
}

#[tokio::test]
async fn explain_predicts_only_decidable_steps() {
    let app = TestApp::start_from_files().await;
    fs::write(app.path("rules/playbooks/own.yaml"), PLAYBOOKS_YAML).unwrap();
    let reloaded = app.reload().await;
    assert_eq!(reloaded.code, 200, "{}", reloaded.text);
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    app.patient.set_member_state("m3", SimulatedMemberState::Stopped);
    let plan = explained_plan(&app, "outer").await;
    let wanted = [
        "shout skipped",
        "echo skipped",
        "room runs",
        "roomy open",
        "decided skipped",
        "unread fails",
        "whole fails",
        "dead runs",
        "dead[m3].start runs",
        "back open",
        "later open",
        "later[<m>].votes open",
        "later[<m>].noted open",
        "part runs",
        "part.first runs",
        "part.second open",
        "verify runs",
    ];
    assert_eq!(field_pairs(&plan["explanation"]["steps"], ["path", "outcome"]), wanted);
    let page = app.cli(&["plan", "outer", "--cluster", "c1", "--explain"]).await.stdout;
    insta::assert_snapshot!(
        "explained",
        normalize_output(&page[page.find("\nSteps").unwrap() + 1..])
    );
    assert!(app.patient.effects().is_empty());
    app.stop().await;
}

/// The guards in `list` that do not pass, each as its reason and result.
fn failing_guards(plan: &Value, list: &str) -> Vec<String> {
    let mut all = field_pairs(&plan["explanation"][list], ["reason", "result"]);
    all.retain(|one| !one.ends_with(" pass"));
    all
}

#[tokio::test]
async fn explain_lists_every_blocking_guard() {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Stopped);
    assert_eq!(app.cli(&["pause", "c1", "--reason", "work"]).await.code, 0);
    let plan = explained_plan(&app, "etcd-rebuild-hosts").await;
    assert_eq!(failing_guards(&plan, "guards"), ["paused skip", "permanence ask"]);
    assert_eq!(plan["decision"]["reason"], "paused");
    app.stop().await;
}

#[tokio::test]
async fn explain_lists_pacing_and_approval_checks() {
    let (app, run) = start_awaiting_approval().await;
    assert_eq!(app.cli(&["deny", &run, "--reason", "not today"]).await.code, 0);
    app.eventually(&format!("/api/v1/runs/{run}"), |run| !run["finished_at"].is_null()).await;
    let plan = explained_plan(&app, "etcd-rebuild-hosts").await;
    assert_eq!(failing_guards(&plan, "guards"), ["approval wait"]);
    assert_eq!(
        (&plan["decision"]["reason"], &plan["overrides"][0]),
        (&"approval".into(), &"approval".into())
    );
    let refused = app.cli(&["run", "etcd-rebuild-hosts", "--cluster=c1", "--reason=x"]).await;
    assert!(refused.stderr.contains("--override approval"), "{refused:?}");
    for (list, result) in [("guards", "backoff pass"), ("beside", "loss_open pass")] {
        let results = field_pairs(&plan["explanation"][list], ["reason", "result"]);
        assert!(results.contains(&result.into()), "{results:?}");
    }
    app.stop().await;
}

/// Requests an explained plan, then runs the rebuild. Each step whose outcome the plan predicts with certainty must
/// have that outcome in the run.
#[tokio::test]
async fn definite_predictions_match_the_run() {
    let (app, run) = start_awaiting_approval().await;
    let plan = explained_plan(&app, "etcd-rebuild-hosts").await;
    assert_eq!(app.cli(&["approve", &run, "--reason", "they are gone"]).await.code, 0);
    let run =
        app.eventually(&format!("/api/v1/runs/{run}"), |run| run["state"] == "succeeded").await;
    let happened = field_pairs(&run["steps"], ["path", "state"]);
    let (mut compared, mut unsure) = (0, Vec::<String>::new());
    for step in plan["explanation"]["steps"].as_array().unwrap() {
        let path = step["path"].as_str().unwrap();
        let may_change =
            step["conditions"].as_array().unwrap().iter().any(|one| one["may_change"] == true);
        let is_inside = unsure.iter().any(|outer| path.starts_with(outer));
        match step["outcome"].as_str().unwrap() {
            outcome if outcome == "open" || may_change => {
                unsure.extend([format!("{path}."), format!("{path}[")]);
            }
            _ if is_inside || path == "verify" => {}
            outcome => {
                let wanted = format!("{path} {}", if outcome == "runs" { "done" } else { outcome });
                assert!(happened.contains(&wanted), "no {wanted} in {happened:#?}");
                compared += 1;
            }
        }
    }
    assert!(compared > 20, "{compared}");
    app.stop().await;
}
