//! Approval, rollback, limits and priority of the runs.

use super::{RULES, send_disk_alert, set_query_result, start};
use crate::harness::{EngineHarness, sample_attribution, three_member_cluster};
use quorate_domain::{inventory::Mode, rules::action::ErrorKind, run::state::Run};
use quorate_engine::commands::OperatorCommand;
use quorate_explain::{RunView, status::run_status};
use quorate_sim::{FaultTiming, SimulatedMemberState, SimulatedNodeState};

#[tokio::test(start_paused = true)]
async fn request_shows_evidence_and_survives_restart() {
    let bed = start(three_member_cluster(), Mode::Propose, RULES).await;
    send_disk_alert(&bed, "/var", true).await;
    bed.wait_for_approval_request().await;
    bed.target.set_member_state("m3", SimulatedMemberState::Stopped);
    let bed = bed.crash_and_restart().await;
    let run = bed.wait_for_approval_request().await;
    let gist = run.approval_request.clone().unwrap().1.summary.unwrap();
    assert!(gist.subject.unwrap().starts_with("host h-m1 in c1"));
    assert!(gist.alerts[0].contains("DiskFull") && gist.verdict.is_empty());
    assert!(
        gist.queries[0].starts_with("free = 2 ")
            && gist.queries[0].ends_with(r#"free{path="/var"}"#)
    );
    bed.approve(&run, None).await.unwrap();
    assert_eq!(bed.wait_until_finished_or_parked(30).await.state(), "succeeded");
}

#[tokio::test(start_paused = true)]
async fn unconfirmed_run_is_cancelled_after_approval() {
    for result in [Ok(50.0), Err("HTTP 503")] {
        let bed = start(three_member_cluster(), Mode::Propose, RULES).await;
        send_disk_alert(&bed, "/var", true).await;
        let run = bed.wait_for_approval_request().await;
        set_query_result(&bed, result);
        bed.advance_secs(11).await;
        bed.approve(&run, None).await.unwrap();
        assert_eq!(bed.wait_until_finished_or_parked(30).await.state(), "cancelled");
        assert_eq!(bed.target.effect_count("host.run"), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn resolved_alert_withdraws_request() {
    let bed = start(three_member_cluster(), Mode::Propose, RULES).await;
    send_disk_alert(&bed, "/var", true).await;
    bed.wait_for_approval_request().await;
    send_disk_alert(&bed, "/var", false).await;
    assert_eq!(bed.wait_until_finished_or_parked(40).await.state(), "cancelled");
}

#[tokio::test(start_paused = true)]
async fn failures_are_undone_and_limited() {
    let rules =
        format!("{RULES}    - {{name: fail, expect: {{that: 'false', message: Failed.}}}}\n");
    let bed = start(three_member_cluster(), Mode::Auto, &rules).await;
    send_disk_alert(&bed, "/var", true).await;
    for reason in ["backoff", "attempts"] {
        bed.wait_until(900, reason, async |bed| bed.decision_reason("disk").await == reason).await;
    }
    let runs = bed.runs().await;
    assert_eq!((runs.len(), bed.target.effect_count("http.request")), (3, 3));
    assert_eq!(
        runs[0].cleanup_entries.values().next().unwrap().args["url"],
        "http://api/undo/%2Fvar"
    );
}

async fn wait_for_playbook_start(bed: &EngineHarness, playbook: &str) {
    let is_it = |run: &Run| run.plan.playbook.as_str() == playbook;
    bed.wait_until(600, playbook, async |bed| bed.runs().await.iter().any(is_it)).await;
}

#[tokio::test(start_paused = true)]
async fn quorum_repair_preempts_despite_stuck_rollback() {
    let rules = format!("{RULES}    - {{name: hold, wait: {{until: 'false', timeout: 2h}}}}\n");
    let failing =
        three_member_cluster().fail_from_nth_call("http.request", 1, ErrorKind::Unavailable);
    for target in [
        three_member_cluster(),
        failing,
        three_member_cluster().hang_nth_call("http.request", 1, FaultTiming::Before),
    ] {
        let bed = start(target, Mode::Auto, &rules).await;
        send_disk_alert(&bed, "/var", true).await;
        wait_for_playbook_start(&bed, "clean").await;
        bed.lose_majority().await;
        wait_for_playbook_start(&bed, "etcd-rebuild-hosts").await;
        assert!(bed.target.calls().iter().any(|(action, _)| action == "http.request"));
    }
}

#[tokio::test(start_paused = true)]
async fn request_yields_to_a_node_repair() {
    let bed = start(three_member_cluster().nodes(["n1", "n2", "n3"]), Mode::Propose, RULES).await;
    send_disk_alert(&bed, "/var", true).await;
    bed.wait_for_approval_request().await;
    bed.target.set_node("n1", SimulatedNodeState::NotReady);
    bed.send_alert("KubeNodeNotReady", &[("node", "n1")], true).await;
    wait_for_playbook_start(&bed, "node-restart-kubelet").await;
    assert_eq!(bed.runs().await[0].state(), "cancelled");
}

#[tokio::test(start_paused = true)]
async fn rung_with_once_is_not_repeated() {
    let rules = RULES.replace("{playbook: clean,", "{playbook: clean, once: true,");
    let bed = start(three_member_cluster(), Mode::Auto, &rules).await;
    send_disk_alert(&bed, "/var", true).await;
    bed.wait_until_finished_or_parked(300).await;
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(1200).await;
    assert_eq!(bed.target.effect_count("host.run"), 1);
    assert_eq!(bed.decision_reason("disk").await, "no_playbook");
}

#[tokio::test(start_paused = true)]
async fn escalation_stops_the_ladder_until_a_retry() {
    let rules = RULES.replace("ladder: [", "ladder: [{playbook: give-up}, ")
        + "---\napiVersion: quorate/v1\nkind: Playbook\nmetadata: {name: give-up, description: For a test.}\n\
           spec: {steps: [{name: stop, escalate: {text: The cap is reached.}}]}\n";
    let bed = start(three_member_cluster(), Mode::Auto, &rules).await;
    send_disk_alert(&bed, "/var", true).await;
    bed.wait_until_finished_or_parked(300).await;
    let bed = bed.crash_and_restart().await;
    bed.advance_secs(600).await;
    assert_eq!((bed.runs().await.len(), bed.decision_reason("disk").await), (1, "attempts".into()));
    let view = RunView::summary(&bed.runs().await[0]);
    assert_eq!(view.badge_label(), "escalated");
    assert!(run_status(&view).starts_with("Escalated: give-up"), "{}", run_status(&view));
    let incident = bed.runs().await[0].incident.unwrap();
    bed.command(OperatorCommand::Retry(incident, sample_attribution())).await.unwrap();
    bed.wait_until(60, "a second run", async |bed| bed.runs().await.len() == 2).await;
}
