//! Paging through the audit log.

use std::{fs, ops::Range};

use reqwest::Method;
use serde_json::json;

use crate::harness::{TestApp, send};

fn audit_log_lines(numbers: Range<u64>) -> String {
    let line = |number: u64| {
        let entry = json!({
            "at": "2030-01-01T00:00:00Z", "by": format!("user{}", number % 2), "path": "/",
            "answer": "x".repeat(500), "suppressed": number,
        });
        entry.to_string() + "\n"
    };
    numbers.map(line).collect()
}

#[tokio::test]
async fn paging_spans_files_and_skips_damage() {
    let app = TestApp::start().await;
    let get = |query: &str| {
        send(
            app.request(Method::GET, &format!("/api/v1/audit?{query}"))
                .bearer_auth(app.token.as_ref().unwrap()),
        )
    };
    assert_eq!(get("").await.json, json!({"items": [], "next": null}));
    fs::write(app.path("audit.jsonl.1"), audit_log_lines(0..900) + &"\0".repeat(600_000)).unwrap();
    fs::write(
        app.path("audit.jsonl"),
        audit_log_lines(900..1500) + "{\"at\n" + &audit_log_lines(1500..2000),
    )
    .unwrap();
    for (filter, step) in [("", 1), ("&by=user1", 2)] {
        let (mut seen, mut after) = (Vec::new(), Some(String::new()));
        while let Some(cursor) = after {
            let page = get(&format!("limit=700{filter}{cursor}")).await.json;
            seen.extend(
                page["items"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|item| item["suppressed"].as_u64().unwrap()),
            );
            after = page["next"].as_str().map(|next| format!("&after={next}"));
        }
        assert_eq!(seen, (0..2000).rev().step_by(step).collect::<Vec<u64>>());
    }
    let folder = app.path("").display().to_string();
    for (since, is_listed) in [("2030-01-01T00:00:00Z", true), ("2030-01-01T00:00:01Z", false)] {
        let page = get(&format!("since={since}")).await.json;
        assert_eq!([page["items"][0].is_object(), page["next"].is_string()], [is_listed; 2]);
        let printed = app.cli(&["audit", &folder, "--since", since]).await;
        assert_eq!((printed.code, printed.stdout.contains("user1")), (0, is_listed));
    }
    for query in ["limit=0", "limit=1001", "after=x", "user=x", "since=x"] {
        assert_eq!(get(query).await.code, 400, "{query}");
    }
    app.stop().await;
}
