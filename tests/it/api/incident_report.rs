//! An incident's report and timeline, in the API, the CLI and the web UI.

use quorate::{
    domain::rules::scenario::state::SimulatedChange,
    sim::{FakeTarget, QuotaFullCause, SimulatedMemberState},
};
use serde_json::{Value, json};

use crate::harness::{TestApp, firing_alert, quorum_alert, short_id};

const REASON: &str = "disks <b>gone</b> | see [ticket](7)";

/// Attests a member before the alert arrives, approves the rebuild and waits for its incident to close. Returns the incident.
async fn repair_outage() -> (TestApp, Value) {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "healthy").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "lost").await;
    let attestation = json!({"member": "m2", "reason": "its disk burnt"});
    assert_eq!(app.post("/api/v1/clusters/c1/attest", &attestation).await.code, 200);
    app.post_alerts(&json!([quorum_alert()])).await;
    let is_asking = |runs: &Value| runs["items"][0]["state"] == "awaiting_approval";
    let runs = app.eventually("/api/v1/runs", is_asking).await;
    let run = runs["items"][0]["id"].as_str().unwrap();
    let open =
        format!("/api/v1/incidents/{}/report", runs["items"][0]["incident"].as_str().unwrap());
    let open = app.get(&format!("{open}?format=markdown")).await.text;
    for part in ["is ongoing", "Expected loss if it proceeds", "To approve: `quorate approve run_"]
    {
        assert!(open.contains(part), "no {part:?} in:\n{open}");
    }
    let approved =
        app.post(&format!("/api/v1/runs/{run}/approve"), &json!({"reason": REASON})).await;
    assert_eq!(approved.code, 200, "{}", approved.text);
    let run = app.get(&format!("/api/v1/runs/{run}")).await.json;
    let path = format!("/api/v1/incidents/{}", run["incident"].as_str().unwrap());
    let incident = app.eventually(&path, |incident| incident["outcome"] == "recovered").await;
    (app, incident)
}

fn field_values<'v>(items: &'v Value, field: &str) -> Vec<&'v str> {
    items.as_array().unwrap().iter().map(|item| item[field].as_str().unwrap()).collect()
}

#[track_caller]
fn assert_in_order(lines: &[&str], parts: &[&str]) {
    let mut rest = lines.iter();
    for part in parts {
        assert!(rest.any(|line| line.contains(part)), "no {part:?} in its place: {lines:#?}");
    }
}

#[tokio::test]
async fn timeline_covers_outage_and_approval() {
    let (app, incident) = repair_outage().await;
    let lines = field_values(&incident["timeline"], "text");
    let events = [
        "outage began",
        "confirmed: ",
        "requested approval",
        "approved by",
        "outage ended",
        "closed: ",
    ];
    assert_in_order(&lines, &events);
    let last_run = lines.iter().rposition(|line| line.ends_with(" succeeded")).unwrap();
    assert!(!lines[last_run..].join("\n").contains("not_confirmed"), "{lines:#?}");
    let page = app.cli(&["incidents", incident["id"].as_str().unwrap()]).await.stdout;
    assert!(page.contains("No further repair") && !page.contains("Not repairing"), "{page}");
    app.stop().await;
}

#[tokio::test]
async fn report_describes_approved_rebuild() {
    let (app, incident) = repair_outage().await;
    let id = short_id(incident["id"].as_str().unwrap());
    let path = format!("/api/v1/incidents/{id}/report");
    let report = app.get(&path).await.json;
    let stages = field_values(&report["stages"], "stage");
    assert_eq!(stages, ["detection", "grace", "waiting", "approval", "repair"]);
    assert_eq!(field_values(&report["decisions"], "action"), ["attested", "approved"]);
    assert_eq!(report["decisions"][1]["reason"], REASON);
    assert_eq!(report["losses"][0]["run"], incident["runs"][0]["id"]);
    assert!(report["impact"]["outage_seconds"].as_f64() > Some(0.0), "{report:#}");
    let events = [
        "Outage began",
        "Confirmed",
        "requested approval",
        " approved ",
        "Outage ended",
        "was closed",
    ];
    assert_in_order(&field_values(&report["timeline"], "text"), &events);

    let printed = app.cli(&["report", &id]).await.stdout;
    let served = app.get(&format!("{path}?format=markdown")).await.text;
    for page in [printed, served] {
        for part in
            ["etcd had no quorum", "The outage lasted", r"\<b\>gone\</b\> \| see \[ticket\]"]
        {
            assert!(page.contains(part), "no {part:?} in:\n{page}");
        }
    }
    let page = app.get(&format!("/ui/incidents/{id}")).await.text;
    assert!(page.contains("/report?format=markdown"), "{page}");
    assert!(page.contains("The fault was repaired.") && !page.contains("(grace)"), "{page}");
    assert_eq!(app.get(&format!("{path}?format=pdf")).await.code, 400);
    app.stop().await;
}

#[tokio::test]
async fn false_alert_reports_no_outage() {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "healthy").await;
    app.post_alerts(&json!([quorum_alert()])).await;
    let page = app.eventually("/api/v1/incidents", |page| page["items"][0]["id"].is_string()).await;
    let path = format!("/api/v1/incidents/{}/report", page["items"][0]["id"].as_str().unwrap());
    let report = app.eventually(&path, |report| report["outcome"] == "not_confirmed").await;
    assert_eq!(report["summary"]["failure"], "Probes did not confirm the alert.");
    assert_eq!(report["impact"]["periods"], json!([]));
    app.stop().await;
}

#[tokio::test]
async fn unknown_incident_has_no_report() {
    let app = TestApp::start().await;
    for (id, message) in [
        ("inc_00000000", "Nothing has the id"),
        ("inc_018f6b7e-7c1a-7000-8000-000000000001", "there is no incident"),
        ("run_018f6b7e-7c1a-7000-8000-000000000001", "names a run"),
        ("c1", "is not an incident id"),
    ] {
        let ended = app.cli(&["report", id]).await;
        assert!(ended.code == 1 && ended.stderr.contains(id), "{ended:?}");
        assert!(ended.stderr.contains(message), "{ended:?}");
    }
    app.stop().await;
}

/// Raises an alarm, approves its repair, and returns the report of the closed incident.
async fn report_of_alarm(alert: &str, raise: impl FnOnce(&FakeTarget)) -> Value {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "healthy").await;
    raise(&app.patient);
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "degraded").await;
    app.post_alerts(&json!([firing_alert(&json!({"alertname": alert, "cluster": "c1"}))])).await;
    let asking = "/api/v1/runs?state=awaiting_approval";
    let run = app.eventually(asking, |runs| runs["items"][0].is_object()).await["items"][0].take();
    let approve = format!("/api/v1/runs/{}/approve", run["id"].as_str().unwrap());
    assert_eq!(app.post(&approve, &json!({"reason": "a test"})).await.code, 200);
    let path = format!("/api/v1/incidents/{}/report", run["incident"].as_str().unwrap());
    let report = app.eventually(&path, |report| report["outcome"] == "recovered").await;
    app.stop().await;
    report
}

#[tokio::test]
async fn full_database_is_an_outage() {
    let fill = |etcd: &FakeTarget| etcd.change(&SimulatedChange::Full(QuotaFullCause::History));
    let report = report_of_alarm("etcdDatabaseQuotaLowSpace", fill).await;
    let (summary, impact) = (&report["summary"], &report["impact"]);
    assert!(summary["failure"].to_string().contains("an alarm blocked all writes"), "{summary}");
    assert!(summary["duration"].to_string().contains("The outage lasted"), "{summary}");
    assert!(impact["outage_seconds"].as_f64() > Some(0.0), "{impact}");
    assert!(impact["last_quorum_at"].is_null(), "{impact}");
}

#[tokio::test]
async fn replaced_member_is_not_left_as_corrupt() {
    let report = report_of_alarm("etcdCorruptAlarm", |etcd| etcd.corrupt_member("m2")).await;
    assert!(report["evidence"].to_string().contains("m2 was found corrupt"), "{report:#}");
    assert!(!report["next"].to_string().contains("corrupt"), "{}", report["next"]);
}
