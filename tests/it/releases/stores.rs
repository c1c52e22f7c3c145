//! Stores, configurations and rules of earlier releases.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    net::TcpStream,
    process::{Command, Stdio},
    time::Duration,
};

use serde_json::Value;

use super::{RECORDED_STATES, RELEASES, ReleaseFixture};
use crate::harness::{TestApp, run_quorate};

/// Asserts that every recorded alert, incident, run and loss is still there, with the facts that cannot change.
pub(super) async fn assert_history_kept(app: &TestApp, recorded: &serde_json::Map<String, Value>) {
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
        if path.starts_with("incidents/") {
            let report = app.get(&format!("/api/v1/{path}/report")).await;
            assert_eq!(report.json["response"], old["response"], "{path}: {}", report.text);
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
        let (app, recorded) = ReleaseFixture::unpack(release, "at-rest").serve().await;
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
        let (app, recorded) = ReleaseFixture::unpack("35097a75", state).serve().await;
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

/// A run that a release left open must still be open after the upgrade, and must still await approval if it did before.
/// `tests/lab/operations/upgrades.rs` follows these runs to their end on real etcd.
#[tokio::test]
async fn open_run_of_later_releases_is_resumed() {
    let states = ["awaiting-approval", "past-no-return"];
    for (release, state) in RELEASES[1..].iter().flat_map(|one| states.map(|state| (one, state))) {
        let (app, recorded) = ReleaseFixture::unpack(release, state).serve().await;
        assert_history_kept(&app, &recorded).await;
        let old = &recorded["runs"]["items"][0];
        let run = app.get(&format!("/api/v1/runs/{}", old["id"].as_str().unwrap())).await.json;
        assert!(run["outcome"].is_null(), "{run:#}");
        assert_eq!(run["state"] == "awaiting_approval", state == "awaiting-approval", "{run:#}");
        app.stop().await;
    }
}

/// The first write migrates a store of schema version 1. The server is killed at increasing delays after the request
/// that causes that write.
#[tokio::test]
async fn migration_survives_kill_9() {
    for delay in [0, 2, 5, 15, 100].map(Duration::from_millis) {
        let fixture = ReleaseFixture::unpack("35097a75", "at-rest");
        let file = fixture.dir.path().join("bare.yaml");
        fs::write(&file, "listen: 127.0.0.1:0\nstore: {embedded: {path: data}}\nrules: []\n")
            .unwrap();
        let mut server = Command::new(env!("CARGO_BIN_EXE_quorate"));
        let mut server =
            server.args(["serve", "--config"]).arg(&file).stderr(Stdio::piped()).spawn().unwrap();
        let mut log = BufReader::new(server.stderr.take().unwrap()).lines().map(Result::unwrap);
        let ready = log.find_map(|line| {
            Some(line.split_once("ready listen=")?.1.split(' ').next()?.to_owned())
        });
        let mut client = TcpStream::connect(ready.expect("the server starts")).unwrap();
        let body = r#"[{"labels":{"alertname":"a"}}]"#;
        let head =
            "POST /api/v2/alerts HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json";
        client
            .write_all(format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes())
            .unwrap();
        tokio::time::sleep(delay).await;
        server.kill().unwrap();
        server.wait().unwrap();

        let (app, recorded) = fixture.serve().await;
        assert_history_kept(&app, &recorded).await;
        app.stop().await;
    }
}

#[tokio::test]
async fn store_check_accepts_old_stores() {
    for (release, state) in
        RELEASES.iter().flat_map(|release| RECORDED_STATES.map(|state| (release, state)))
    {
        let fixture = ReleaseFixture::unpack(release, state);
        let checked = run_quorate(
            &["store", "check", fixture.dir.path().join("data").to_str().unwrap()],
            &[],
        )
        .await;
        assert_eq!(checked.code, 0, "{release} {state}: {checked:?}");
    }
}

#[tokio::test]
async fn old_rules_load_with_warnings() {
    for release in RELEASES {
        let expected = if release == "35097a75" { &["Q227"][..] } else { &[] };
        let fixture = ReleaseFixture::unpack(release, "at-rest");
        let file = fixture.dir.path().join("quorate.yaml");
        let checked =
            run_quorate(&["check", "--format", "json", file.to_str().unwrap()], &[]).await;
        assert_eq!(checked.code, 0, "{release}: {checked:?}");
        for code in expected {
            assert!(checked.stdout.contains(code), "{release}: {}", checked.stdout);
        }
    }
}

#[tokio::test]
async fn removed_syntax_is_refused() {
    let fixture = ReleaseFixture::unpack_as_released("35097a75", "at-rest");
    let file = fixture.dir.path().join("quorate.yaml");
    let checked = run_quorate(&["check", file.to_str().unwrap()], &[]).await;
    assert_eq!(checked.code, 1, "{checked:?}");
    for error in ["`about` is missing", r#""host_off" is not a possible value"#] {
        assert!(checked.stdout.contains(error), "{}", checked.stdout);
    }
}
