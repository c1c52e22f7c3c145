//! Stores, configurations and rules of earlier releases.

use std::{
    fs,
    process::{Command, Stdio},
    time::Duration,
};

use serde_json::Value;

use super::{Fixture, RELEASES, STATES};
use crate::app::{TestApp, said};

/// Asserts that every recorded alert, incident, run and loss is still there, with the facts that cannot change.
async fn assert_history_kept(app: &TestApp, recorded: &serde_json::Map<String, Value>) {
    for (path, old) in recorded {
        let new = app.get(&format!("/api/v1/{path}")).await;
        assert_eq!(new.code, 200, "{path}: {}", new.text);
        let facts: &[&str] = match path.split_once('/').map(|(kind, _)| kind) {
            Some("alerts") => &["labels", "starts_at"],
            Some("incidents") => &["response", "opened_at"],
            Some("runs") => &["playbook", "incident", "started_at"],
            Some("losses") => &["run", "state", "survivor", "retained_revision", "lower"],
            _ => continue,
        };
        for fact in facts.iter().filter(|fact| !old[**fact].is_null()) {
            assert_eq!(new.json[fact], old[fact], "{path}: {fact}");
        }
        let done = |run: &Value| -> Vec<Value> {
            let steps = run["steps"].as_array().into_iter().flatten();
            steps.filter(|step| step["state"] == "done").map(|step| step["path"].clone()).collect()
        };
        if old["state"] == "succeeded" {
            assert_eq!((&new.json["state"], done(&new.json)), (&old["state"], done(old)), "{path}");
        }
    }
}

#[tokio::test]
async fn store_at_rest_opens_whole() {
    for release in RELEASES {
        let (app, recorded) = Fixture::unpack(release, "at-rest").serve().await;
        for kind in ["alerts", "incidents", "runs", "losses"] {
            assert_ne!(recorded[kind]["items"][0], Value::Null, "{release} recorded no {kind}");
        }
        assert_history_kept(&app, &recorded).await;
        let cluster = app.get("/api/v1/clusters/c1").await.json;
        assert_eq!(cluster["paused"]["reason"], "recorded for a fixture", "{cluster:#}");
        assert_eq!(cluster["attested"][0]["member"], "m3", "{cluster:#}");
        app.stop().await;
    }
}

#[tokio::test]
async fn open_run_of_35097a75_rolls_back_or_parks() {
    for (state, outcome) in [("awaiting-approval", "cancelled"), ("past-no-return", "parked")] {
        let (app, recorded) = Fixture::unpack("35097a75", state).serve().await;
        assert_history_kept(&app, &recorded).await;
        let path = format!("/api/v1/runs/{}", recorded["runs"]["items"][0]["id"].as_str().unwrap());
        let run = app.eventually(&path, |run| run["state"] == outcome).await;
        assert!(
            run.to_string().contains("An earlier version of quorate started this run"),
            "{run:#}"
        );
        app.stop().await;
    }
}

/// `tests/lab/upgrades.rs` follows these runs to their end on real etcd.
#[tokio::test]
async fn open_run_of_f74fbeb2_is_resumed() {
    for state in ["awaiting-approval", "past-no-return"] {
        let (app, recorded) = Fixture::unpack("f74fbeb2", state).serve().await;
        assert_history_kept(&app, &recorded).await;
        let old = &recorded["runs"]["items"][0];
        let run = app.get(&format!("/api/v1/runs/{}", old["id"].as_str().unwrap())).await.json;
        assert!(run["outcome"].is_null(), "{run:#}");
        assert_eq!(run["state"] == "awaiting_approval", state == "awaiting-approval", "{run:#}");
        app.stop().await;
    }
}

/// The kills come after longer and longer delays, so that some fall into the migration.
#[tokio::test]
async fn first_start_survives_kill_9() {
    for release in RELEASES {
        let fixture = Fixture::unpack(release, "at-rest");
        let file = fixture.dir.path().join("bare.yaml");
        fs::write(&file, "listen: 127.0.0.1:0\nstore: {embedded: {path: data}}\nrules: []\n")
            .unwrap();
        for delay in (0..12).map(|step| Duration::from_millis(5 * step * step)) {
            let mut server = Command::new(env!("CARGO_BIN_EXE_quorate"));
            let mut server = server
                .args(["serve", "--config"])
                .arg(&file)
                .stderr(Stdio::null())
                .spawn()
                .unwrap();
            tokio::time::sleep(delay).await;
            assert_eq!(server.try_wait().unwrap(), None, "{release} does not start");
            server.kill().unwrap();
            server.wait().unwrap();
        }
        let (app, recorded) = fixture.serve().await;
        assert_history_kept(&app, &recorded).await;
        app.stop().await;
    }
}

#[tokio::test]
async fn old_rules_load_with_warnings() {
    for (release, expected) in [("35097a75", &["Q112", "Q227"][..]), ("f74fbeb2", &[])] {
        let fixture = Fixture::unpack(release, STATES[0]);
        let file = fixture.dir.path().join("quorate.yaml");
        let checked = said(&["check", "--format", "json", file.to_str().unwrap()], &[]).await;
        assert_eq!(checked.code, 0, "{release}: {checked:?}");
        for code in expected {
            assert!(checked.stdout.contains(code), "{release}: {}", checked.stdout);
        }
    }
}
