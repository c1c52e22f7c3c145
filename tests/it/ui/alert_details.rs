//! An alert's summary, description and links.

use serde_json::json;

use super::get_page_as_approver;
use crate::harness::{TestApp, firing_alert};

#[tokio::test]
async fn alert_shows_text_and_web_links() {
    let app = TestApp::start().await;
    let mut alert = firing_alert(&json!({"alertname": "etcdNoLeader", "cluster": "c1"}));
    let annotations = json!({
        "summary": "<b>No leader</b>", "description": "Writes fail. Run `<i>`.", "runbook_url": "javascript:void(0)",
    });
    alert["annotations"] = annotations.clone();
    alert["generatorURL"] = "https://prometheus.test/graph?g0.expr=up&g0.tab=1".into();
    assert_eq!(app.post_alerts(&json!([alert])).await.code, 200);

    let page = get_page_as_approver(&app, "/ui/alerts").await;
    for expected in [
        "&lt;b&gt;No leader&lt;/b&gt;",
        "Writes fail. Run <code>&lt;i&gt;</code>.",
        "can hold back the repair",
        "href=\"/ui/runbooks#etcdnoleader\"",
        "href=\"https://prometheus.test/graph?g0.expr=up&amp;g0.tab=1\"",
        "href=\"http://alertmanager/#/silences/new?filter=%7Balertname%3D%22etcdNoLeader%22%2C%20cluster%3D%22c1%22%7D\"",
    ] {
        assert!(page.contains(expected), "no {expected} in {page}");
    }
    assert!(!page.contains("javascript:"), "{page}");

    let listed = app.get("/api/v1/alerts").await.json;
    assert_eq!(listed["items"][0]["annotations"], annotations);
    assert_eq!(listed["items"][0]["generator_url"], alert["generatorURL"]);
    app.stop().await;
}
