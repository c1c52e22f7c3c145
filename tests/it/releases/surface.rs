//! Flags, routes, JSON fields and metric names of earlier releases, as listed in `tests/fixtures/releases/*.txt`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
};

use quorate::sim::SimulatedMemberState;
use serde_json::{Value, json};

use super::{RECORDED_STATES, RELEASES, ReleaseFixture};
use crate::harness::{TestApp, quorum_alert, repo_path, run_quorate, send};

/// The entries of one kind that a release had.
fn release_surface_entries(release: &str, kind: &str) -> BTreeSet<String> {
    let text =
        fs::read_to_string(repo_path(&format!("tests/fixtures/releases/{release}.txt"))).unwrap();
    let prefix = format!("{kind} ");
    let entries: BTreeSet<_> =
        text.lines().filter_map(|line| line.strip_prefix(&prefix)).map(str::to_owned).collect();
    assert!(!entries.is_empty(), "{release} lists no {kind}");
    entries
}

#[tokio::test]
async fn flags_are_kept() {
    let mut commands = BTreeMap::<String, Vec<String>>::new();
    for entry in RELEASES.iter().flat_map(|release| release_surface_entries(release, "flag")) {
        let (command, flag) = entry.rsplit_once(' ').unwrap();
        commands.entry(command.to_owned()).or_default().push(flag.to_owned());
    }
    for (command, flags) in commands {
        let words: Vec<&str> = command.split(' ').skip(1).chain(["--help"]).collect();
        let help = run_quorate(&words, &[]).await.stdout;
        for flag in flags {
            // A flag may be hidden from the help and still be accepted.
            let words = [&words[..words.len() - 1], &[&flag, "--help"]].concat();
            let is_listed = help.split_whitespace().any(|word| word == flag);
            assert!(
                is_listed || !run_quorate(&words, &[]).await.stderr.contains("unexpected argument"),
                "{command} {flag}"
            );
        }
        assert!(help.contains("Usage:"), "{command}");
    }
}

#[tokio::test]
async fn routes_are_kept() {
    let app = TestApp::start().await;
    for route in RELEASES.iter().flat_map(|release| release_surface_entries(release, "route")) {
        let (method, path) = route.split_once(' ').unwrap();
        let path = path.replace(['{', '}'], "");
        let request =
            app.request(method.parse().unwrap(), &path).bearer_auth(app.token.as_ref().unwrap());
        let response = request.try_clone().unwrap().send().await.unwrap();
        // Read the body only of a 404, because the body of an event stream never ends.
        if response.status() == 404 {
            let text = send(request).await.text;
            assert!(!text.contains(&format!("there is no {method} ")), "{route}: {text}");
        }
    }
    app.stop().await;
}

fn collect_fields(value: &Value, path: &str, found: &mut BTreeSet<String>) {
    for item in value.as_array().into_iter().flatten() {
        collect_fields(item, &format!("{path}[]"), found);
    }
    for (key, item) in value.as_object().into_iter().flatten() {
        let path = format!("{path}.{key}");
        collect_fields(item, &path, found);
        found.insert(path);
    }
}

/// The JSON fields that the API returns during a new incident. The fixtures alone do not show them all: they are served
/// with a modelled cluster that differs from the recorded one, which leaves some fields null.
async fn fields_of_a_live_incident() -> BTreeSet<String> {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "healthy").await;
    let mut fields = BTreeSet::new();
    app.patient.set_member_state("m3", SimulatedMemberState::Gone);
    app.eventually("/api/v1/clusters/c1", |it| it["problems"][0]["subject"]["member"] == "m3")
        .await;
    app.post_alerts(&json!([quorum_alert()])).await;
    let opened = app.eventually("/api/v1/incidents", |it| it["items"][0].is_object()).await;
    let why = format!("why/{}", opened["items"][0]["id"].as_str().unwrap());
    for (path, route) in
        [("clusters", "clusters "), ("clusters/c1", "clusters/ID "), (why.as_str(), "why/ID ")]
    {
        collect_fields(&app.get(&format!("/api/v1/{path}")).await.json, route, &mut fields);
    }
    app.patient.set_member_state("m2", SimulatedMemberState::Gone);
    let runs = app
        .eventually("/api/v1/runs", |runs| runs["items"][0]["state"] == "awaiting_approval")
        .await;
    let incident = runs["items"][0]["incident"].as_str().unwrap();
    for (path, route) in
        [(format!("why/{incident}"), "why/ID "), ("clusters/c1".into(), "clusters/ID ")]
    {
        collect_fields(&app.get(&format!("/api/v1/{path}")).await.json, route, &mut fields);
    }
    app.stop().await;
    fields
}

#[tokio::test]
async fn metrics_are_kept() {
    // Also take names from the golden table, because `/metrics` omits a metric without series. A unit test keeps that
    // table equal to the program's metrics.
    let table = fs::read_to_string(repo_path("src/telemetry/metrics/table.golden")).unwrap();
    let app = TestApp::start().await;
    let page = app.get("/metrics").await.text;
    let names = table.lines().chain(page.lines()).filter_map(|line| line.split([' ', '{']).next());
    let names: BTreeSet<&str> = names.map(|name| name.trim_end_matches("_total")).collect();
    for name in RELEASES.iter().flat_map(|release| release_surface_entries(release, "metric")) {
        assert!(names.contains(name.trim_end_matches("_total")), "{name}");
    }
    app.stop().await;
}

#[tokio::test]
async fn json_fields_are_kept() {
    let live = fields_of_a_live_incident().await;
    for release in RELEASES {
        let mut fields = live.clone();
        for state in RECORDED_STATES {
            let (app, recorded) = ReleaseFixture::unpack(release, state).serve().await;
            app.eventually("/api/v1/clusters/c1", |cluster| cluster["looked_at"].is_string()).await;
            for path in recorded.keys() {
                let route = path
                    .split_once('/')
                    .map_or(format!("{path} "), |(kind, _)| format!("{kind}/ID "));
                collect_fields(
                    &app.get(&format!("/api/v1/{path}")).await.json,
                    &route,
                    &mut fields,
                );
            }
            app.stop().await;
        }
        let expected = release_surface_entries(release, "field");
        assert_eq!(expected.difference(&fields).collect::<Vec<_>>(), [""; 0], "{release}");
    }
}
