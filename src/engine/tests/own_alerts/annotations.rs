//! Responses and playbooks read the alert's labels and annotations.

use serde_json::json;

use super::{RULES, send_disk_alert, start};
use crate::{
    harness::{EngineHarness, three_member_cluster},
    playbooks::manual_runs::start_manual_run_with,
};
use quorate_domain::{
    alert::{Incoming, labels::Labels},
    inventory::Mode,
    run::state::Run,
};

fn rules_with_arguments(arguments: &str) -> String {
    RULES.replace(r#"/bin/clean, "${params.path}""#, &format!("/bin/clean, {arguments}"))
}

async fn send_annotated_alert(bed: &EngineHarness) {
    let labels =
        [("alertname", "DiskFull"), ("cluster", "c1"), ("instance", "h-m1:9100"), ("path", "/var")];
    let alert = Incoming {
        annotations: Some(Labels::new([("summary", "Almost full")])),
        ..Incoming::new(Labels::new(labels), Some(true), bed.now(), None, bed.now())
    };
    bed.handle.submit_alerts(vec![alert]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn annotations_reach_rules_after_restart() {
    let arguments =
        r#""${params.path}", "${alert.labels.alertname}", "${alert.annotations.summary}""#;
    let rules = rules_with_arguments(arguments).replace(
        r#"path: "${subject.path}""#,
        r#"path: "${signals.disk.annotations.summary.lowerAscii()}""#,
    );
    let bed = start(three_member_cluster(), Mode::Auto, &rules).await;
    send_annotated_alert(&bed).await;
    let bed = bed.crash_and_restart().await;
    let run = bed.wait_until_finished_or_parked(300).await;
    let wanted = json!(["/bin/clean", "almost full", "DiskFull", "Almost full"]);
    assert_eq!(run.step("clean").unwrap().args["argv"], wanted);
}

#[tokio::test(start_paused = true)]
async fn missing_annotation_fails_step() {
    let rules = rules_with_arguments(r#""${alert.annotations.summary}""#);
    let bed = start(three_member_cluster(), Mode::Auto, &rules).await;
    send_disk_alert(&bed, "/var", true).await;
    let why = bed.wait_until_finished_or_parked(300).await.finished.unwrap().1.unwrap().message;
    assert!(why.contains("the alert has no `alert.annotations.summary`"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn manual_run_has_no_alert() {
    let rules = rules_with_arguments(r#""${alert.labels.path}""#);
    let bed = start(three_member_cluster(), Mode::Auto, &rules).await;
    start_manual_run_with(&bed, "clean", &[("host", "h-m1"), ("path", "/")], &[]).await.unwrap();
    let why = bed.wait_until_finished_or_parked(60).await.finished.unwrap().1.unwrap().message;
    assert!(why.contains("no alert started this run"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn own_variable_may_shadow_alert() {
    let skipped =
        "  steps:\n    - {name: skipped, when: 'false', notify: {text: x}, register: alert}\n";
    let rules =
        rules_with_arguments(r#""${string(has(alert))}", "${['a'].map(alert, alert).join()}""#)
            .replace("  steps:\n", skipped);
    let bed = start(three_member_cluster(), Mode::Auto, &rules).await;
    send_annotated_alert(&bed).await;
    let run = bed.wait_until_finished_or_parked(300).await;
    assert_eq!(run.step("clean").unwrap().args["argv"], json!(["/bin/clean", "false", "a"]));
}

/// `subject` omits the path, so both alerts belong to one incident.
#[tokio::test(start_paused = true)]
async fn run_never_acts_on_resolved_alert() {
    for is_approved_at_once in [true, false] {
        let rules = rules_with_arguments(r#""${alert.labels.path}""#)
            .replace("instance, path]", "instance]")
            .replace("${subject.path}", "any");
        let bed = start(three_member_cluster(), Mode::Propose, &rules).await;
        send_disk_alert(&bed, "/data", true).await;
        bed.advance_secs(5).await;
        send_disk_alert(&bed, "/logs", true).await;
        let first = bed.wait_for_approval_request().await;
        send_disk_alert(&bed, "/data", false).await;
        if is_approved_at_once {
            bed.approve(&first, None).await.unwrap();
        }
        assert_eq!(bed.wait_until_finished_or_parked(60).await.state(), "cancelled");
        assert_eq!(bed.target.effect_count("host.run"), 0);

        let is_asking =
            async |bed: &EngineHarness| bed.runs().await.iter().any(Run::is_awaiting_approval);
        bed.wait_until(300, "another run asks", is_asking).await;
        bed.approve(&bed.runs().await[1], None).await.unwrap();
        bed.advance_secs(30).await;
        let runs = bed.runs().await;
        assert_eq!(runs[1].step("clean").unwrap().args["argv"], json!(["/bin/clean", "/logs"]));
    }
}

#[tokio::test(start_paused = true)]
async fn unread_alert_may_resolve() {
    let rules = rules_with_arguments(r#""${['a'].map(alert, alert).join()}""#)
        .replace("instance, path]", "instance]")
        .replace("${subject.path}", "any");
    let bed = start(three_member_cluster(), Mode::Propose, &rules).await;
    send_disk_alert(&bed, "/data", true).await;
    let run = bed.wait_for_approval_request().await;
    send_disk_alert(&bed, "/logs", true).await;
    send_disk_alert(&bed, "/data", false).await;
    bed.approve(&run, None).await.unwrap();
    assert_eq!(bed.wait_until_finished_or_parked(60).await.state(), "succeeded");
}
