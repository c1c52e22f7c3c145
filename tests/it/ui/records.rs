//! The lists of incidents and runs, and the past events on a cluster's page.

use quorate::sim::SimulatedMemberState;
use serde_json::json;

use super::{CLUSTER_API_PATH, get_page_as_approver, markup_between, start_healthy};
use crate::{
    api::start_awaiting_approval,
    harness::{TestApp, firing_alert},
};

/// Runs a playbook on `c1` to its successful end, and returns the run's ID.
async fn run_to_success(app: &TestApp, playbook: &str) -> String {
    let request = json!({"playbook": playbook, "cluster": "c1", "reason": "a test"});
    let started = app.post("/api/v1/runs", &request).await;
    assert_eq!(started.code, 200, "{started:?}");
    let runs = app.get(&format!("/api/v1/runs?playbook={playbook}")).await.json;
    let id = runs["items"][0]["id"].as_str().unwrap().to_owned();
    app.eventually(&format!("/api/v1/runs/{id}"), |run| run["state"] == "succeeded").await;
    id
}

#[tokio::test]
async fn lists_apply_their_filters() {
    let (app, run) = start_awaiting_approval().await;
    let shown = app.get(&format!("/api/v1/runs/{run}")).await.json;
    let incident = shown["incident"].as_str().unwrap();
    for (list, query, is_listed) in [
        ("incidents", "cluster=&response=&state=&since=", true),
        ("incidents", "cluster=c1&response=etcd-quorum-lost&state=open", true),
        ("incidents", "cluster=c2", false),
        ("incidents", "response=etcd-member-down", false),
        ("incidents", "state=recovered", false),
        ("runs", "cluster=c1&playbook=etcd-rebuild-hosts&state=awaiting_approval", true),
        ("runs", "cluster=c2", false),
        ("runs", "playbook=etcd-backup", false),
        ("runs", "state=undone", false),
    ] {
        let id = if list == "runs" { run.as_str() } else { incident };
        let page = get_page_as_approver(&app, &format!("/ui/{list}?{query}")).await;
        assert_eq!(page.contains(&format!("/ui/{list}/{id}")), is_listed, "{list}?{query}");
    }
    for path in ["/ui/runs?state=fine", "/ui/incidents?after=x", "/ui/runs?since=soon"] {
        assert_eq!(app.get(path).await.code, 400, "{path}");
    }
    app.stop().await;
}

#[tokio::test]
async fn every_list_is_searched_alike() {
    let (app, run) = start_awaiting_approval().await;
    assert_eq!(app.cli(&["approve", &run, "--reason", "x"]).await.code, 0);
    app.eventually("/api/v1/losses", |all| all["items"][0].is_object()).await;
    for list in ["", "/alerts", "/incidents", "/runs", "/losses", "/audit"] {
        let state = if list == "/alerts" { "all" } else { "" };
        for (search, is_found) in [
            ("C1", true),
            ("c", true),
            ("Cluster=C1", true),
            ("cluster=c", false),
            ("c1+zzz", false),
        ] {
            let page =
                get_page_as_approver(&app, &format!("/ui{list}?state={state}&q={search}")).await;
            assert!(page.contains("placeholder=\"Name or label=value\""), "{list}");
            assert_eq!(page.contains("<table"), is_found, "{list}?q={search}: {page}");
        }
    }
    app.stop().await;
}

#[tokio::test]
async fn alerts_are_newest_first_and_searchable() {
    let app = start_healthy().await;
    let alert = |n: u32| {
        firing_alert(
            &json!({"alertname": format!("Disk{n:02}"), "cluster": "c1", "rack": format!("r{n}")}),
        )
    };
    app.post_alerts(&json!((0..59).map(alert).collect::<Vec<_>>())).await;
    app.post_alerts(&json!([alert(59)])).await;
    let names = |page: &str| -> Vec<String> {
        page.split("<strong>Disk").skip(1).map(|rest| rest[..2].to_owned()).collect()
    };
    let first = get_page_as_approver(&app, "/ui/alerts").await;
    let mut listed = names(&first);
    assert_eq!((listed.len(), listed[0].as_str()), (50, "59"));
    let after = first.split("?after=").nth(1).unwrap().split('"').next().unwrap();
    listed.extend(names(&get_page_as_approver(&app, &format!("/ui/alerts?after={after}")).await));
    listed.sort();
    assert_eq!(listed, (0..60).map(|n| format!("{n:02}")).collect::<Vec<_>>());
    for search in ["isk05", "rack=R5"] {
        let page = get_page_as_approver(&app, &format!("/ui/alerts?q={search}")).await;
        assert_eq!(names(&page), ["05"], "{search}");
    }
    app.stop().await;
}

#[tokio::test]
async fn audit_log_names_the_playbook() {
    let (app, run) = start_awaiting_approval().await;
    app.post(&format!("/api/v1/runs/{run}/deny"), &json!({"reason": "x"})).await;
    app.post("/api/v1/runs", &json!({"playbook": "etcd-backup", "cluster": "c1", "reason": "x"}))
        .await;
    for (named, other) in
        [("etcd-rebuild-hosts", "etcd-backup"), ("etcd-backup", "etcd-rebuild-hosts")]
    {
        let page = get_page_as_approver(&app, &format!("/ui/audit?q={named}")).await;
        let is_named = |playbook: &str| page.contains(&format!("<strong>{playbook}</strong>"));
        assert!(is_named(named) && !is_named(other), "{page}");
    }
    app.stop().await;
}

#[tokio::test]
async fn lists_pass_period_through() {
    let (app, run) = start_awaiting_approval().await;
    let page = get_page_as_approver(&app, "/ui/runs?since=36h").await;
    assert!(page.contains(&run) && page.contains("value=\"36h\" selected"), "{page}");
    app.stop().await;
}

#[tokio::test]
async fn later_page_keeps_filters() {
    let app = start_healthy().await;
    let older = run_to_success(&app, "etcd-backup").await;
    let newer = run_to_success(&app, "etcd-drill").await;
    let path = format!("/ui/runs?cluster=c1&after={newer}");
    let page = get_page_as_approver(&app, &path).await;
    assert!(page.contains(&older) && !page.contains(&newer), "{page}");
    assert!(page.contains("href=\"?cluster=c1\">First page"), "{page}");
    app.stop().await;
}

#[tokio::test]
async fn cluster_shows_last_backup() {
    let app = start_healthy().await;
    run_to_success(&app, "etcd-backup").await;
    let page = get_page_as_approver(&app, "/ui/clusters/c1").await;
    let backup = markup_between(&page, "id=\"last-backup\"", "</dd>");
    assert!(backup.contains("ago</time>, 20 KiB") && !backup.contains("badge"), "{backup}");
    assert!(markup_between(&page, "id=\"last-drill\"", "</dd>").contains("None recorded"));

    run_to_success(&app, "etcd-drill").await;
    let page = get_page_as_approver(&app, "/ui/clusters/c1").await;
    assert!(markup_between(&page, "id=\"last-drill\"", "</dd>").contains("recovered in 7s"));
    app.stop().await;
}

#[tokio::test]
async fn health_chart_keeps_ended_failure() {
    let app = start_healthy().await;
    let before = get_page_as_approver(&app, "/ui/clusters/c1").await;
    assert!(markup_between(&before, "id=\"health\"", "</section>").contains("No failure recorded"));
    for (state, verdict) in
        [(SimulatedMemberState::Stopped, "degraded"), (SimulatedMemberState::Up, "healthy")]
    {
        app.patient.set_member_state("m3", state);
        app.eventually(CLUSTER_API_PATH, |cluster| cluster["verdict"] == verdict).await;
    }
    let page = get_page_as_approver(&app, "/ui/clusters/c1?since=24h").await;
    let chart = markup_between(&page, "id=\"health\"", "</section>");
    assert!(chart.contains("<rect class=\"warn\"") && chart.contains("Failures (1)"), "{chart}");
    for since in ["soon", "0s"] {
        assert_eq!(app.get(&format!("/ui/clusters/c1?since={since}")).await.code, 400, "{since}");
    }
    app.stop().await;
}
