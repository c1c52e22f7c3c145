//! Diagnostic rungs run once per incident, and are no attempts.

use super::{RULES, send_disk_alert, set_query_result, start};
use crate::harness::{EngineHarness, three_member_cluster};
use quorate_domain::{
    incident::{IncidentOutcome, backoff::Ledger, diagnostic::IncidentDiagnostic},
    inventory::Mode,
    rules::{
        action::ErrorKind,
        scenario::{ReplySource, ScriptedReplies, ScriptedReply},
    },
    run::{event::Outcome, state::Run},
};
use quorate_sim::FakeTarget;

const DIAGNOSTIC_RUNG: &str = r#"{playbook: inspect, diagnostic: true, with: {host: "${host}"}}"#;
const REPAIR_RUNG: &str = r#"{playbook: clean, with: {host: "${host}", path: "${subject.path}"}}"#;

const INSPECT_PLAYBOOK: &str = r#"---
apiVersion: quorate/v1
kind: Playbook
metadata: {name: inspect, description: For a test.}
spec:
  destroys: nothing
  params: {host: {type: host, required: true}}
  steps:
    - {name: logs, host.logs: {host: "${params.host}"}}
    - {name: note, record: {note: Done.}}
"#;

/// A step that keeps the diagnostic running for five minutes, and then fails it.
const HOLD_STEP: &str = "    - {name: hold, wait: {until: 'false', timeout: 5m}}\n";

fn rules_with_ladder(rungs: &[&str]) -> String {
    assert!(RULES.contains(REPAIR_RUNG));
    format!("{}{INSPECT_PLAYBOOK}", RULES.replace(REPAIR_RUNG, &rungs.join(", ")))
}

async fn start_alerted(target: FakeTarget, mode: Mode, rules: &str) -> EngineHarness {
    let bed = start(target, mode, rules).await;
    send_disk_alert(&bed, "/var", true).await;
    bed
}

async fn wait_for_reason(bed: &EngineHarness, reason: &str) {
    bed.wait_until(900, reason, async |bed| bed.decision_reason("disk").await == reason).await;
}

async fn wait_for_run_count(bed: &EngineHarness, count: usize) {
    bed.wait_until(900, "the run starts", async |bed| bed.runs().await.len() == count).await;
}

async fn started_playbooks(bed: &EngineHarness) -> Vec<String> {
    bed.runs().await.iter().map(|run| run.plan.playbook.to_string()).collect()
}

async fn first_diagnostic(bed: &EngineHarness) -> IncidentDiagnostic {
    bed.incidents().await[0].diagnostics[0].clone()
}

async fn attempt_count(bed: &EngineHarness) -> u64 {
    bed.read_cluster_state(|state| state.ledgers.values().map(Ledger::total_attempts).sum::<u64>())
        .await
}

#[tokio::test(start_paused = true)]
async fn diagnostic_precedes_approval_request() {
    let rules = rules_with_ladder(&[DIAGNOSTIC_RUNG, REPAIR_RUNG]);
    let bed = start_alerted(three_member_cluster(), Mode::Propose, &rules).await;
    let asks = async |bed: &EngineHarness| bed.runs().await.iter().any(Run::is_awaiting_approval);
    bed.wait_until(300, "the repair asks", asks).await;
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(120).await;
    assert_eq!(started_playbooks(&bed).await, ["inspect", "clean"]);
    let diagnostic = first_diagnostic(&bed).await;
    assert_eq!(diagnostic.outcome, Some(Outcome::Succeeded));
    assert_eq!(
        diagnostic.output,
        "logs.kernel: the kernel log\nlogs.kubelet: the kubelet log\nDone."
    );
    assert_eq!(attempt_count(&bed).await, 0);
}

#[tokio::test(start_paused = true)]
async fn json_reply_is_shown_once() {
    let (target, text) = (three_member_cluster(), r#"{"used": 97}"#);
    let replies = vec![ScriptedReply { text: text.into(), ..ScriptedReply::default() }];
    target.script_replies(ScriptedReplies {
        source: ReplySource::Command,
        containing: String::new(),
        replies,
    });
    let step =
        "    - {name: usage, host.run: {host: h-m1, argv: [/bin/usage], changes: nothing}}\n";
    let bed =
        start_alerted(target, Mode::Auto, &(rules_with_ladder(&[DIAGNOSTIC_RUNG]) + step)).await;
    wait_for_reason(&bed, "no_playbook").await;
    let output = first_diagnostic(&bed).await.output;
    assert!(output.contains(text) && output.matches("used").count() == 1, "{output}");
}

#[tokio::test(start_paused = true)]
async fn diagnostic_runs_once_per_incident() {
    let rules = rules_with_ladder(&[DIAGNOSTIC_RUNG]);
    let bed = start_alerted(three_member_cluster(), Mode::Auto, &rules).await;
    wait_for_reason(&bed, "no_playbook").await;
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(400).await;
    assert_eq!(bed.runs().await.len(), 1);

    set_query_result(&bed, Ok(50.0));
    send_disk_alert(&bed, "/var", false).await;
    let is_closed = async |bed: &EngineHarness| bed.first_incident_outcome().await.is_some();
    bed.wait_until(300, "the incident closes", is_closed).await;
    assert_eq!(bed.first_incident_outcome().await, Some(IncidentOutcome::RecoveredByItself));

    set_query_result(&bed, Ok(2.0));
    send_disk_alert(&bed, "/var", true).await;
    wait_for_run_count(&bed, 2).await;
}

#[tokio::test(start_paused = true)]
async fn failed_diagnostic_spends_no_attempt() {
    let target = three_member_cluster().fail_from_nth_call("host.logs", 1, ErrorKind::Other);
    let bed = start_alerted(target, Mode::Auto, &rules_with_ladder(&[DIAGNOSTIC_RUNG])).await;
    wait_for_reason(&bed, "no_playbook").await;
    let diagnostic = first_diagnostic(&bed).await;
    assert_eq!(diagnostic.outcome, Some(Outcome::Failed));
    assert_eq!(diagnostic.output, "step logs: injected failure of host.logs");
    assert_eq!(attempt_count(&bed).await, 0);
    assert!(!bed.incidents().await[0].is_escalated());
}

#[tokio::test(start_paused = true)]
async fn unplannable_diagnostic_is_passed_over() {
    let unknown_host = DIAGNOSTIC_RUNG.replace("${host}", "${subject.path}");
    let rules = rules_with_ladder(&[&unknown_host, REPAIR_RUNG]);
    let bed = start_alerted(three_member_cluster(), Mode::Auto, &rules).await;
    assert_eq!(bed.wait_until_finished_or_parked(300).await.state(), "succeeded");
    assert_eq!(started_playbooks(&bed).await, ["clean"]);
    let diagnostic = first_diagnostic(&bed).await;
    assert_eq!((diagnostic.run, diagnostic.outcome), (None, Some(Outcome::Failed)));
    assert!(diagnostic.output.contains(r#"has no host "/var""#), "{}", diagnostic.output);
}

#[tokio::test(start_paused = true)]
async fn failed_repairs_escalate_despite_diagnostic() {
    let target = three_member_cluster().fail_from_nth_call("host.run", 1, ErrorKind::Other);
    let rules = rules_with_ladder(&[REPAIR_RUNG, DIAGNOSTIC_RUNG]);
    let bed = start_alerted(target, Mode::Auto, &rules).await;
    wait_for_reason(&bed, "attempts").await;
    assert_eq!(started_playbooks(&bed).await, ["clean", "inspect", "clean", "clean"]);
    assert_eq!(attempt_count(&bed).await, 3);
}

#[tokio::test(start_paused = true)]
async fn observe_mode_runs_only_diagnostics() {
    let rules = rules_with_ladder(&[DIAGNOSTIC_RUNG, REPAIR_RUNG]);
    let bed = start_alerted(three_member_cluster(), Mode::Observe, &rules).await;
    wait_for_reason(&bed, "observe").await;
    assert_eq!(started_playbooks(&bed).await, ["inspect"]);
}

#[tokio::test(start_paused = true)]
async fn unconfirmed_alert_is_not_diagnosed() {
    let bed =
        start(three_member_cluster(), Mode::Auto, &rules_with_ladder(&[DIAGNOSTIC_RUNG])).await;
    set_query_result(&bed, Ok(50.0));
    send_disk_alert(&bed, "/var", true).await;
    wait_for_reason(&bed, "not_confirmed").await;
    assert!(bed.runs().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn diagnostic_never_stays_parked() {
    let rules = rules_with_ladder(&[DIAGNOSTIC_RUNG]) + HOLD_STEP;
    let bed = start_alerted(three_member_cluster(), Mode::Auto, &rules).await;
    wait_for_run_count(&bed, 1).await;
    // Removing a cluster parks its runs.
    bed.reload_clusters(Vec::new()).await;
    let has_ended = async |bed: &EngineHarness| bed.runs().await[0].finished.is_some();
    bed.wait_until(60, "the diagnostic ends", has_ended).await;
    assert_eq!(first_diagnostic(&bed).await.outcome, Some(Outcome::Abandoned));
}
