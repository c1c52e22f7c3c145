//! The period report in the API, the CLI and the web UI, and `since` on lists.

use quorate::{domain::base::time::Time, sim::SimulatedMemberState};
use serde_json::{Value, json};

use crate::{
    api::start_awaiting_approval,
    harness::{TestApp, quorum_alert, short_id},
};

const REPORT_PATH: &str = "/api/v1/report?since=7d";

#[track_caller]
fn assert_contains_all(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in {text}");
    }
}

fn time_of(value: &Value) -> Time {
    value.as_str().unwrap().parse().unwrap()
}

#[tokio::test]
async fn report_covers_a_rebuild() {
    let (app, run) = start_awaiting_approval().await;
    let reason = json!({"reason": "a test"});
    assert_eq!(app.post(&format!("/api/v1/runs/{run}/approve"), &reason).await.code, 200);
    let report = app.eventually(REPORT_PATH, |report| report["incidents"]["repaired"] == 1).await;
    let run = app.get(&format!("/api/v1/runs/{run}")).await.json;
    let incident = app.get("/api/v1/incidents?state=recovered").await.json;
    let id = incident["items"][0]["id"].as_str().unwrap();
    let periods =
        &app.get(&format!("/api/v1/incidents/{id}/report")).await.json["impact"]["periods"];
    let outage = periods.as_array().unwrap().iter().find(|one| one["condition"] == "down").unwrap();
    let took = time_of(&run["finished_at"]).since(time_of(&outage["from"]));
    let seconds = u64::try_from(took.as_millis().div_ceil(1000)).unwrap();
    assert_eq!(report["incidents"]["time_to_repair"]["median_seconds"], seconds);
    assert_eq!(report["losses"][0]["id"], run["losses"][0]["id"]);
    assert_eq!(report["loss_totals"]["unacknowledged"], 1);
    assert!(report["retained_from"].is_null() && report["false_alert_count"] == 0, "{report:#}");

    let loss = short_id(run["losses"][0]["id"].as_str().unwrap());
    let markdown = app.cli(&["report", "--since", "7d", "--cluster", "c1"]).await.stdout;
    assert_contains_all(
        &markdown,
        &["for c1", "| etcd-quorum-lost | 100% (1 of 1) |", &loss, "| c1 | Never | Never |"],
    );
    let page = app.get("/ui/history?since=7d&cluster=").await.text;
    assert_contains_all(&page, &["100% (1 of 1)", "<rect class=\"repaired\"", &loss]);

    for list in ["alerts", "incidents", "runs", "losses"] {
        let recent = app.cli(&[list, "--since", "1h"]).await;
        assert!(recent.stdout.contains(" c1 "), "{recent:?}");
        let later = app.cli(&[list, "--since", "2999-01-01T00:00:00+01:00"]).await;
        assert_eq!(later.stdout, format!("No {list} found.\n"));
    }
    app.stop().await;
}

#[tokio::test]
async fn observed_repair_outlives_recovery() {
    let app = TestApp::start_observing().await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "healthy").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Stopped);
    app.patient.set_member_state("m3", SimulatedMemberState::Stopped);
    app.post_alerts(&json!([quorum_alert()])).await;
    app.eventually(REPORT_PATH, |report| report["observed_repairs"][0].is_object()).await;
    app.patient.set_member_state("m2", SimulatedMemberState::Up);
    app.patient.set_member_state("m3", SimulatedMemberState::Up);
    app.eventually(REPORT_PATH, |report| report["incidents"]["recovered_by_itself"] == 1).await;
    let markdown = app.cli(&["report", "--since", "7d"]).await.stdout;
    assert_contains_all(&markdown, &["| c1 | etcd-quorum-lost | etcd-start-members | 1 | inc_"]);
    app.stop().await;
}

#[tokio::test]
async fn report_shows_false_alert_and_backup() {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "healthy").await;
    app.post_alerts(&json!([quorum_alert()])).await;
    let report = app.eventually(REPORT_PATH, |report| report["false_alert_count"] == 1).await;
    assert_eq!(report["false_alerts"], json!([{"alert": "etcdInsufficientMembers", "count": 1}]));
    assert!(report["incidents"]["repaired_share"].is_null(), "{report:#}");

    let backup = app.cli(&["run", "etcd-backup", "--cluster", "c1", "--reason", "a test"]).await;
    assert_eq!(backup.code, 0, "{backup:?}");
    let has_backup = |report: &Value| report["backups"][0]["last_backup_at"].is_string();
    let totals = json!({"clusters": 1, "without_backup": 0, "without_drill": 1});
    assert_eq!(app.eventually(REPORT_PATH, has_backup).await["backup_totals"], totals);
    app.stop().await;
}

#[tokio::test]
async fn report_warns_of_retention() {
    let app = TestApp::start().await;
    let warning = "Retention cuts this period short";
    assert!(!app.cli(&["report", "--since", "90d"]).await.stdout.contains(warning));
    assert!(app.cli(&["report", "--since", "91d"]).await.stdout.contains(warning));
    assert!(app.get("/ui/history?since=91d").await.text.contains(warning));
    let printed = app.cli(&["report", "--since", "91d", "-o", "json"]).await.stdout;
    assert!(serde_json::from_str::<Value>(&printed).unwrap()["retained_from"].is_string());
    app.stop().await;
}

#[tokio::test]
async fn invalid_periods_are_refused() {
    let app = TestApp::start().await;
    for (command, since, message) in [
        ("report", "1month", "\"1month\" is neither a duration"),
        ("runs", "30", "\"30\" is neither a duration"),
        ("report", "9999d", "longer than 3650d"),
        ("report", "2999-01-01T00:00:00Z", "is in the future"),
        ("clusters", "1h", "Clusters cannot be filtered"),
    ] {
        let refused = app.cli(&[command, "--since", since]).await;
        assert!(refused.code == 2 && refused.stderr.contains(message), "{refused:?}");
    }
    let unknown = app.cli(&["report", "--since", "1d", "--cluster", "c9"]).await;
    assert_eq!((unknown.code, unknown.stderr.as_str()), (1, "there is no cluster c9\n"));
    assert_eq!(app.get("/-/replica/report").await.code, 401);
    app.stop().await;
}
