//! PostgreSQL databases of earlier releases.

use std::{fs, process::Command};

use serde_json::json;

use super::{ReleaseFixture, stores::assert_history_kept};
use crate::harness::run_quorate;

#[path = "../../support/postgres.rs"]
mod postgres;

/// A PostgreSQL database from an earlier release must still be fully readable. The test copies it to an embedded store,
/// which reads every table. The server then starts on that copy, with its clock set to the time when the fixture was
/// recorded.
async fn assert_database_opens_whole(release: &str) {
    let server = postgres::TestPostgres::start();
    let url = postgres::connection_url(&[server.port]);
    for state in ["postgres-at-rest", "postgres-awaiting-approval", "postgres-past-no-return"] {
        let fixture = ReleaseFixture::unpack(release, state);
        let path = |name: &str| fixture.dir.path().join(name).display().to_string();
        server.sql("DROP SCHEMA IF EXISTS quorate CASCADE");
        let password = fs::read_to_string(server.password_file()).unwrap();
        let restored = Command::new("psql")
            .args(["-Xq", "-v", "ON_ERROR_STOP=1", "-f", &path("dump.sql"), &url])
            .env("PGPASSWORD", password.trim())
            .output()
            .unwrap();
        assert!(restored.status.success(), "{restored:?}");

        let store =
            json!({"url": url, "password_file": server.password_file(), "durability": "single"});
        let tokens = json!([{"name": "oncall", "role": "approver", "file": "token"}]);
        let config = json!({"store": {"postgres": store}, "api": {"tokens": tokens}});
        fs::write(path("replica.yaml"), config.to_string()).unwrap();
        let copy = ["store", "copy", "--config", &path("replica.yaml"), "--to", &path("data")];
        let copied = run_quorate(&copy, &[]).await;
        assert_eq!(copied.code, 0, "{state}: {copied:?}");

        let (app, recorded) = fixture.serve().await;
        assert_history_kept(&app, &recorded).await;
        let old = &recorded["runs"]["items"][0];
        let run = app.get(&format!("/api/v1/runs/{}", old["id"].as_str().unwrap())).await.json;
        assert_eq!(run["outcome"], old["outcome"], "{state}: {run:#}");
        app.stop().await;
    }
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn database_of_d1308e97_opens_whole() {
    assert_database_opens_whole("d1308e97").await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn database_of_ee616119_opens_whole() {
    assert_database_opens_whole("ee616119").await;
}

#[tokio::test]
#[ignore = "tier: ci"]
async fn database_of_f664d35a_opens_whole() {
    assert_database_opens_whole("f664d35a").await;
}
