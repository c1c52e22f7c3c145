//! The routes of the HTTP API.

mod audit;
mod auth;
mod connections;
mod editor;
mod incident_report;
mod login;
mod openapi;
mod proxies;
mod roles;
mod self_signed;
mod stream;

use std::time::{Duration, Instant};

use quorate::{
    domain::rules::action::ErrorKind, http::auth::local_token, sim::SimulatedMemberState,
};
use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{TestApp, firing_alert, quorum_alert, send, short_id};

/// Starts a server whose cluster loses quorum, and waits for the approval request. Also returns the run's ID.
pub(crate) async fn start_awaiting_approval() -> (TestApp, String) {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    assert_eq!(app.post_alerts(&json!([quorum_alert()])).await.json["unmatched"], 0);
    let runs =
        app.eventually("/api/v1/runs", |runs| runs["items"][0]["state"] == "awaiting_approval");
    let run = runs.await["items"][0]["id"].as_str().unwrap().to_owned();
    (app, run)
}

#[tokio::test]
async fn unknown_state_filter_is_rejected() {
    let app = TestApp::start().await;
    for (list, state) in
        [("runs", "parked"), ("incidents", "open"), ("clusters", "lost"), ("alerts", "firing")]
    {
        assert_eq!(app.get(&format!("/api/v1/{list}?state={state}")).await.code, 200);
        let mistyped = app.get(&format!("/api/v1/{list}?state={state}s")).await;
        assert!(
            mistyped.code == 400 && mistyped.error_message().contains(&format!("{state},")),
            "{mistyped:?}"
        );
    }
    app.stop().await;
}

#[tokio::test]
async fn bad_requests_get_json_errors() {
    let app = TestApp::start().await;
    for path in [
        "/api/v1/nothing",
        "/api/v1/clusters/nowhere",
        "/api/v1/runs/run_x",
        "/api/v1/incidents/inc_018f6b7e-7c1a-7000-8000-000000000001",
        "/api/v1/losses/..%2f",
        "/api/v1/alerts/zz",
        "/api/v1/why/cc75720f9ec8dfe8",
        "/api/v1/webhook",
    ] {
        let answer = app.get(path).await;
        assert_eq!(
            (answer.code, answer.error_code()),
            (404, "not_found"),
            "{path}: {}",
            answer.text
        );
    }
    let answer = send(app.request(Method::DELETE, "/api/v1/clusters")).await;
    assert_eq!((answer.code, answer.error_code()), (404, "not_found"));
    for path in [
        "/api/v1/why/x",
        "/api/v1/runs?limit=0",
        "/api/v1/runs?limit=x",
        "/api/v1/runs?after=1",
        "/api/v1/runs?x=1",
    ] {
        let answer = app.get(path).await;
        assert_eq!((answer.code, answer.error_code()), (400, "usage"), "{path}: {}", answer.text);
    }
    app.stop().await;
}

#[tokio::test]
async fn health_and_metrics_need_no_token() {
    let app = TestApp::start().await;
    assert_eq!(app.get("/-/healthy").await.code, 200);
    assert_eq!(app.get("/-/ready").await.code, 200);
    let page = app.get("/metrics").await.text;
    for series in [
        "quorate_build_info{",
        "quorate_config_last_reload_successful 1",
        "quorate_cluster_verdict{cluster=\"c1\",subject=\"etcd\",verdict=\"lost\"} 0",
        "quorate_data_loss_possible{cluster=\"c1\"} 0",
    ] {
        assert!(page.contains(series), "no {series} in\n{page}");
    }
    assert!(page.matches("cluster=\"c1\"").count() <= 200, "{page}");
    assert!(
        page.contains("# TYPE quorate_alerts_invalid_total counter\n") && !page.contains("# EOF")
    );
    let open =
        app.request(Method::GET, "/metrics").header("accept", "application/openmetrics-text");
    assert!(send(open).await.text.ends_with("# EOF\n"));
    app.stop().await;
}

#[tokio::test]
async fn paging_has_no_gaps_or_duplicates() {
    let app = TestApp::start().await;
    let alerts: Vec<_> =
        (0..25).map(|n| firing_alert(&json!({"alertname": "x", "n": n.to_string()}))).collect();
    assert_eq!(app.post_alerts(&Value::Array(alerts)).await.code, 200);
    let (mut seen, mut after, mut pages) = (Vec::new(), String::new(), 0);
    loop {
        let page = app.get(&format!("/api/v1/alerts?limit=10{after}")).await.json;
        let items = page["items"].as_array().unwrap();
        seen.extend(items.iter().map(|item| item["labels"]["n"].as_str().unwrap().to_owned()));
        pages += 1;
        let Some(next) = page["next"].as_str() else { break };
        after = format!("&after={next}");
    }
    seen.sort();
    seen.dedup();
    assert_eq!((seen.len(), pages), (25, 3));
    let firing = app.get("/api/v1/alerts?state=firing&limit=1000").await.json;
    assert_eq!(firing["items"].as_array().unwrap().len(), 25);
    let resolved = app.get("/api/v1/alerts?state=resolved").await.json;
    assert_eq!(resolved, json!({"items": [], "next": null}));
    app.stop().await;
}

#[tokio::test]
async fn plan_is_complete_and_read_only() {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "lost").await;
    let calls = app.patient.effects();
    let order = json!({"playbook": "etcd-rebuild-hosts", "cluster": "c1", "params": {}});
    let plan = app.post("/api/v1/plans", &order).await;
    assert_eq!(plan.code, 200, "{}", plan.text);
    assert_eq!(plan.json["survivor"], "m1", "{}", plan.text);
    assert_eq!(plan.json["destroys"], "data");
    assert!(plan.json["commands"].as_array().unwrap().len() > 5, "{}", plan.text);
    assert_eq!(plan.json["evidence"]["members"].as_array().unwrap().len(), 3);
    assert_eq!(app.patient.effects(), calls);
    assert_eq!(app.get("/api/v1/runs").await.json["items"], json!([]));
    let wrong = json!({"playbook": "etcd-rebuild-hosts", "cluster": "c1", "params": {"bumb": 1}});
    assert_eq!(app.post("/api/v1/plans", &wrong).await.code, 422);
    app.stop().await;
}

/// Building a plan probes the cluster, which is slow if members do not respond. A plan request whose probe takes longer
/// than the usual request timeout must still succeed.
#[tokio::test]
#[ignore = "tier: ci"]
async fn slow_plan_outlasts_request_timeout() {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    app.patient.set_probe_delay(Duration::from_secs(16));
    let began = Instant::now();
    let order = json!({"playbook": "etcd-rebuild-hosts", "cluster": "c1", "params": {}});
    let (plan, line) = tokio::join!(
        app.post("/api/v1/plans", &order),
        app.cli(&["plan", "etcd-rebuild-hosts", "--cluster", "c1"]),
    );
    assert!(began.elapsed() > Duration::from_secs(15), "{:?}", began.elapsed());
    assert_eq!(plan.code, 200, "{}", plan.text);
    assert_eq!(plan.json["evidence"]["verdict"], "healthy", "{}", plan.text);
    assert!(line.stdout.contains("etcd-rebuild-hosts"), "{} {}", line.stdout, line.stderr);
    app.stop().await;
}

/// While the disk hangs, the caller must get a 503 which says that the command may still be applied. The command must
/// be applied once the disk recovers.
/// Covers requirement E22 (tests/README.md).
#[tokio::test]
#[ignore = "tier: ci"]
async fn command_times_out_on_hung_disk() {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    app.store.simulate_hung_disk();
    let refused =
        app.post("/api/v1/clusters/c1/pause", &json!({"reason": "new disks", "for": "1h"})).await;
    assert_eq!((refused.code, refused.error_code()), (503, "unavailable"), "{}", refused.text);
    assert!(refused.error_message().contains("may still be applied"), "{}", refused.text);
    app.store.release();
    app.eventually("/api/v1/clusters/c1", |c| c["paused"]["reason"] == "new disks").await;
    app.stop().await;
}

/// Covers requirement C18 (tests/README.md).
#[tokio::test]
async fn conflicting_command_names_its_run() {
    let (app, run) = start_awaiting_approval().await;
    let because = json!({"reason": "a test"});
    let answer = app.post(&format!("/api/v1/runs/{run}/resume"), &because).await;
    assert_eq!((answer.code, answer.error_code()), (409, "conflict"), "{}", answer.text);
    assert_eq!(answer.json["error"]["run"], run.as_str());
    let stale = json!({"reason": "a test", "digest": "0000"});
    let answer = app.post(&format!("/api/v1/runs/{run}/approve"), &stale).await;
    assert_eq!((answer.code, answer.error_code()), (410, "stale"), "{}", answer.text);
    let order = json!({"playbook": "etcd-rebuild-hosts", "cluster": "c1", "params": {}});
    let plan = app.post("/api/v1/plans", &order).await.json;
    assert_eq!(plan["decision"]["reason"], "conflict", "{plan}");
    app.stop().await;
}

/// Covers requirements C18, C(e) (tests/README.md).
#[tokio::test]
async fn second_repair_reports_active_run() {
    let (app, run) = start_awaiting_approval().await;
    let playbook = "etcd-rebuild-hosts";
    let order = json!({"playbook": playbook, "cluster": "c1", "params": {}, "reason": "a test"});
    let answer = app.post("/api/v1/runs", &order).await;
    assert_eq!((answer.code, answer.error_code()), (409, "conflict"), "{}", answer.text);
    assert_eq!(answer.json["error"]["run"], run.as_str());
    let token = app.path(local_token::FILE).display().to_string();
    let order = ["run", playbook, "--cluster", "c1", "--reason", "a test", "--token-file", &token];
    let line = app.cli(&order).await;
    assert_eq!((line.code, line.stdout.as_str()), (1, ""), "{}", line.stderr);
    for said in [answer.error_message(), &line.stderr] {
        assert!(said.contains("already in progress") && said.contains(&short_id(&run)), "{said}");
    }
    assert_eq!(app.get("/api/v1/runs").await.json["items"].as_array().unwrap().len(), 1);
    app.stop().await;
}

/// The words of the first row under `health` in `quorate clusters c1`.
async fn health_row(app: &TestApp) -> Vec<String> {
    let page = app.cli(&["clusters", "c1"]).await.stdout;
    let row = page.lines().skip_while(|line| !line.contains("UNHEALTHY SINCE")).nth(1);
    row.unwrap_or_else(|| panic!("{page}")).split_whitespace().map(str::to_owned).collect()
}

/// Covers requirement C20 (tests/README.md).
#[tokio::test]
async fn health_record_tracks_outage_and_attempts() {
    let (app, run) = start_awaiting_approval().await;
    let ill = app.get("/api/v1/clusters/c1").await.json["health"][0].clone();
    assert_eq!((&ill["part"], &ill["attempts"]), (&json!("etcd"), &json!(0)), "{ill:#}");
    assert!(ill["unhealthy_since"].is_string() && ill["last_attempt"].is_null(), "{ill:#}");
    assert!(ill["reason"].as_str().unwrap().starts_with("lost: "), "{ill:#}");
    let row = health_row(&app).await;
    assert!(row[0] == "etcd" && row[1] != "-" && row.join(" ").contains("0 - - lost:"), "{row:?}");
    let yes = app.post(&format!("/api/v1/runs/{run}/approve"), &json!({"reason": "go on"})).await;
    assert_eq!(yes.code, 200, "{}", yes.text);
    let is_mended = |cluster: &Value| {
        let etcd = &cluster["health"][0];
        etcd["last_success"].is_string() && etcd["unhealthy_since"].is_null()
    };
    let well = app.eventually("/api/v1/clusters/c1", is_mended).await["health"][0].clone();
    assert_eq!((&well["attempts"], &well["last_attempt"]), (&json!(1), &well["last_success"]));
    assert_eq!(health_row(&app).await[..3], ["etcd", "-", "1"]);
    app.stop().await;
}

/// Covers requirements B5, B8 (tests/README.md).
#[tokio::test]
async fn why_traces_an_approved_rebuild() {
    let (app, run) = start_awaiting_approval().await;
    let shown = app.get(&format!("/api/v1/runs/{run}")).await.json;
    assert_eq!(shown["ask"]["open"], true, "{shown}");
    assert_eq!(shown["ask"]["survivor"], "m1", "{shown}");
    assert!(!shown["ask"]["commands"].as_array().unwrap().is_empty(), "{shown}");
    let order = json!({"reason": "the racks burned", "digest": shown["ask"]["digest"]});
    let answer = app.post(&format!("/api/v1/runs/{run}/approve"), &order).await;
    assert_eq!(answer.code, 200, "{}", answer.text);
    let path = format!("/api/v1/runs/{run}");
    let ended =
        app.eventually(&path, |run| !run["finished_at"].is_null() || !run["parked"].is_null());
    let ended = ended.await;
    assert_eq!(ended["outcome"], "succeeded", "{ended:#}");
    assert_eq!(ended["approval"]["by"], "local");
    let why = app.get(&format!("/api/v1/why/{run}")).await.json;
    assert_eq!(why["alerts"][0]["labels"]["alertname"], "etcdInsufficientMembers", "{why:#}");
    assert_eq!(why["matched"][0]["signal"], "quorum");
    assert_eq!(why["runs"][0]["id"], run.as_str());
    let loss = why["losses"][0]["id"].as_str().unwrap().to_owned();
    // The first suggested step must be to restart the etcd clients, because they may still be using data that was lost.
    assert!(why["next"][0].as_str().unwrap().contains("Restart the clients"), "{why:#}");
    assert!(why["next"][1].as_str().unwrap().contains("quorate ack"), "{why:#}");
    for id in [
        loss.as_str(),
        why["alerts"][0]["fingerprint"].as_str().unwrap(),
        why["incident"]["id"].as_str().unwrap(),
    ] {
        let chain = app.get(&format!("/api/v1/why/{id}")).await;
        assert_eq!(chain.json["runs"][0]["id"], run.as_str(), "{id}: {}", chain.text);
    }
    let ack = app.post(&format!("/api/v1/losses/{loss}/ack"), &json!({"reason": "told all"})).await;
    assert_eq!(ack.code, 200, "{}", ack.text);
    let kept = app.get(&format!("/api/v1/losses/{loss}")).await.json;
    assert_eq!(
        (&kept["state"], &kept["acknowledged"]["by"]),
        (&json!("acknowledged"), &json!("local"))
    );
    app.stop().await;
}

#[tokio::test]
async fn why_reports_parked_run_before_loss() {
    let (app, run) = start_awaiting_approval().await;
    drop(app.patient.clone().fail_nth_call("etcd.compare", 1, ErrorKind::Tool));
    let order = json!({"reason": "the racks burned"});
    let answer = app.post(&format!("/api/v1/runs/{run}/approve"), &order).await;
    assert_eq!(answer.code, 200, "{}", answer.text);
    app.eventually(&format!("/api/v1/runs/{run}"), |run| !run["parked"].is_null()).await;
    let why = app.get(&format!("/api/v1/why/{run}")).await.json;
    assert_eq!(why["losses"][0]["state"], "possible", "{why:#}");
    let summary = why["summary"].as_str().unwrap();
    assert!(summary.starts_with("Parked: ") && summary.contains("Possible data loss"), "{summary}");
    assert!(!summary.contains("Succeeded"), "{summary}");
    app.stop().await;
}

#[tokio::test]
async fn why_explains_unmatched_alerts() {
    let app = TestApp::start().await;
    app.post_alerts(&json!([
        firing_alert(&json!({"alertname": "etcdNoLeader", "cluster": "elsewhere"})),
        firing_alert(&json!({"alertname": "Watchdog", "cluster": "c1"})),
    ]))
    .await;
    let items = app.get("/api/v1/alerts").await.json["items"].clone();
    for item in items.as_array().unwrap() {
        let print = item["fingerprint"].as_str().unwrap();
        let why = app.get(&format!("/api/v1/why/{print}")).await.json;
        let expected = match item["labels"]["alertname"].as_str().unwrap() {
            "Watchdog" => "matches no response that is enabled",
            _ => "matches no cluster",
        };
        assert_eq!(why["summary"], format!("No incident: alert {print} {expected}."));
    }
    app.stop().await;
}

#[tokio::test]
async fn excessive_command_duration_is_refused() {
    let app = TestApp::start().await;
    for (order, member) in [("pause", json!({})), ("attest", json!({"member": "m1"}))] {
        let mut body = json!({"reason": "x", "for": "9999999d"});
        body.as_object_mut().unwrap().extend(member.as_object().unwrap().clone());
        let refused = app.post(&format!("/api/v1/clusters/c1/{order}"), &body).await;
        assert_eq!(refused.code, 400, "{}", refused.text);
        assert!(
            refused.error_message().contains("longer than 3650d"),
            "{}",
            refused.error_message()
        );
    }
    app.stop().await;
}

/// Covers requirement E22 (tests/README.md).
#[tokio::test]
#[ignore = "tier: ci"]
async fn why_reports_hung_store_first() {
    let (app, run) = start_awaiting_approval().await;
    app.store.simulate_hung_disk();
    app.post("/api/v1/clusters/c1/pause", &json!({"reason": "new disks", "for": "1h"})).await;
    let why = format!("/api/v1/why/{run}");
    app.eventually(&why, |why| why["next"][0].to_string().contains("quorate's store")).await;
    app.store.release();
    app.stop().await;
}
