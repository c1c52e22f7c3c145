//! Steps that repeat until their output satisfies a condition, and `verify` with a query.

use crate::{
    harness::{EngineHarness, HarnessConfig, three_member_cluster},
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::{
    inventory::Mode,
    rules::{self, action::ErrorKind, scenario::ScriptedQuery},
    run::state::{Run, StepStatus},
};
use quorate_targets::dispatch::catalogue::catalogue;

const PLAYBOOK: &str = r#"
apiVersion: quorate/v1
kind: Playbook
metadata: {name: drain-queue}
spec:
  timeout: 1h
  params: {limit: {type: float, default: 1}, queue: {type: string, default: 'a"b'}}
  steps:
    - name: start
      http.request: {method: POST, url: "http://api/drain", json: {share: 0.5}, changes: service}
    - name: poll
      prometheus.query: {query: 'depth{queue="${params.queue}"}'}
      until: steps.poll.output.value < params.limit
      retry: {attempts: 4, delay: 10s, on: [unavailable]}
"#;

const VERIFY: &str = r#"
  verify:
    query: errors
    that: query.value == 0.0
    message: "${query.value} errors remain"
"#;

fn set_result(bed: &EngineHarness, containing: &str, result: Result<f64, &'static str>) {
    let (name, containing) = ("any".into(), containing.into());
    bed.target.script_query(ScriptedQuery { name, containing, result });
}

async fn start_run(playbook: &str, result: Result<f64, &'static str>) -> EngineHarness {
    let rules = Some(vec![("own.yaml".to_owned(), playbook.to_owned())]);
    let config = HarnessConfig { rules, ..HarnessConfig::new(Mode::Auto) };
    let bed = EngineHarness::start_probed(three_member_cluster(), config).await;
    set_result(&bed, "", result);
    start_manual_run_with(&bed, "drain-queue", &[("limit", "2.5")], &[]).await.unwrap();
    bed
}

fn failure_message(run: &Run) -> &str {
    &run.finished.as_ref().unwrap().1.as_ref().unwrap().message
}

#[tokio::test(start_paused = true)]
async fn step_repeats_until_condition_holds() {
    let bed = start_run(PLAYBOOK, Ok(7.0)).await;
    bed.advance_secs(15).await;
    set_result(&bed, "", Ok(2.0));
    let run = bed.wait_until_finished_or_parked(60).await;
    let poll = run.step("poll").unwrap();
    assert_eq!((run.state(), poll.attempts), ("succeeded", 3));
    assert_eq!(poll.args["query"], r#"depth{queue="a\"b"}"#);
    assert_eq!(poll.output().unwrap()["value"], 2.0);
}

#[tokio::test(start_paused = true)]
async fn restart_keeps_attempt_count() {
    let bed = start_run(PLAYBOOK, Ok(7.5)).await;
    bed.advance_secs(15).await;
    let bed = bed.crash_and_restart().await;
    let run = bed.wait_until_finished_or_parked(120).await;
    let calls = bed.target.calls();
    let count = |action: &str| calls.iter().filter(|(name, _)| name == action).count();
    assert_eq!((count("http.request"), count("prometheus.query")), (1, 4));
    let StepStatus::Failed { failure, .. } = &run.step("poll").unwrap().status else {
        panic!("{run:?}")
    };
    assert_eq!(failure.kind, ErrorKind::Timeout);
    assert_eq!(
        failure.message,
        "`steps.poll.output.value < params.limit` is not true after 4 attempts. \
         Last seen: steps.poll.output.value = 7.5, params.limit = 2.5."
    );
    assert!(failure.output.contains(r#""series":["#), "{}", failure.output);
}

#[tokio::test(start_paused = true)]
async fn missing_field_is_retried_and_named() {
    let bed = start_run(PLAYBOOK, Err(ScriptedQuery::EMPTY)).await;
    let run = bed.wait_until_finished_or_parked(120).await;
    let message = failure_message(&run);
    assert!(message.contains("4 attempts: steps.poll.output.value is not known"), "{message}");
}

#[tokio::test(start_paused = true)]
async fn unlisted_error_ends_repetition() {
    let bed = start_run(PLAYBOOK, Err("the result may be partial")).await;
    let run = bed.wait_until_finished_or_parked(120).await;
    assert_eq!(run.step("poll").unwrap().attempts, 1);
    assert!(failure_message(&run).contains("may be partial"), "{run:?}");
}

#[tokio::test(start_paused = true)]
async fn run_timeout_ends_repetition() {
    let bed = start_run(&PLAYBOOK.replace("timeout: 1h", "timeout: 15s"), Ok(7.0)).await;
    let run = bed.wait_until_finished_or_parked(120).await;
    assert_eq!(run.step("poll").unwrap().attempts, 3);
    assert!(failure_message(&run).contains("exceeded its timeout of 15s"), "{run:?}");
}

#[tokio::test(start_paused = true)]
async fn verify_repeats_its_query() {
    let bed = start_run(&format!("{PLAYBOOK}{VERIFY}"), Ok(2.0)).await;
    bed.advance_secs(100).await;
    set_result(&bed, "errors", Ok(0.0));
    let run = bed.wait_until_finished_or_parked(60).await;
    assert_eq!((run.state(), run.verified), ("succeeded", true));
    assert!(run.step("verify").unwrap().attempts > 1);
}

#[tokio::test(start_paused = true)]
async fn unverified_repair_fails_with_message() {
    let bed = start_run(&format!("{PLAYBOOK}{VERIFY}"), Ok(2.0)).await;
    let run = bed.wait_until_finished_or_parked(400).await;
    let wanted = "2 errors remain. `query.value == 0.0` is not true after 31 attempts";
    assert!(!run.verified && failure_message(&run).contains(wanted), "{run:?}");
}

#[test]
fn misuse_is_reported_at_load() {
    let poll = r#"prometheus.query: {query: 'depth{queue="${params.queue}"}'}"#;
    let post = r#"http.request: {method: POST, url: "http://api", changes: service}"#;
    for (from, to, id, message) in [
        (poll, post, "Q210", "`until` would repeat the change that http.request makes"),
        (poll, "record: {note: x}", "Q210", "`until` cannot be used with `record`"),
        ("retry: {", "# {", "Q102", "`until` needs `retry`"),
        ("< params.limit", "< size(etcd.voters)", "Q111", "cannot read `etcd`"),
        ("${query.value}", "${etcd.reason}", "Q111", "cannot read `etcd`"),
        (r#""${params.queue}""#, "${params.queue}", "Q111", "must be inside a quoted string"),
        ("query: errors", "query: ''", "Q111", "the query is empty"),
        ("query: errors", "retry: {attempts: 2}", "Q210", "only to a `verify` with `query`"),
    ] {
        let text = format!("{PLAYBOOK}{VERIFY}").replace(from, to);
        let (_, found) = rules::load(&[("own.yaml".to_owned(), text)], &catalogue());
        let is_reported = found.iter().any(|one| one.id == id && one.message.contains(message));
        assert!(is_reported, "{message}: {found:#?}");
    }
}
