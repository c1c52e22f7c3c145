//! The number of open approval requests, and their countdown.

use serde_json::json;

use super::{get_page_as_approver, markup_between, post_run_command};
use crate::api::start_awaiting_approval;

#[tokio::test]
async fn open_request_is_counted_and_timed() {
    let (app, run) = start_awaiting_approval().await;
    assert_eq!(app.get("/ui/pending").await.json, json!({"approvals": 1, "complete": true}));
    for path in [format!("/ui/runs/{run}"), "/ui/clusters/c1".to_owned()] {
        let page = get_page_as_approver(&app, &path).await;
        assert!(!page.contains("data-remaining-ms"), "{path}: a renewed request has no countdown");
    }
    assert_eq!(post_run_command(&app, &run, "deny").await, 200);
    app.eventually("/ui/pending", |count| count["approvals"] == 0).await;
    let manual = json!({"playbook": "etcd-rebuild-hosts", "cluster": "c1", "reason": "a test",
        "override": ["approval"]});
    let started = app.post("/api/v1/runs", &manual).await;
    assert_eq!(started.code, 200, "{started:?}");
    app.eventually("/ui/pending", |count| count["approvals"] == 1).await;
    let page = get_page_as_approver(&app, "/ui/clusters/c1").await;
    let remaining: u64 = markup_between(&page, "data-remaining-ms=\"", "\"").parse().unwrap();
    assert!((1..=900_000).contains(&remaining), "{remaining}");
    app.stop().await;
}
