//! The output and exit codes of the command line.

mod approval_page;
mod incidents;
mod plan_explain;
mod problems;
mod store;
mod supervisor;
mod trial;

use std::{fs, process::Stdio, time::Duration};

use quorate::{config::Token, domain::rules::response::Role};
use serde_json::json;

use crate::{
    api::start_awaiting_approval,
    harness::{TestApp, firing_alert, run_quorate, short_id},
};

/// A timeout long enough for reading a few files on a busy machine.
const FILE_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Replaces IDs, times and other output that varies between test runs with placeholders.
pub(crate) fn normalize_output(text: &str) -> String {
    let mut text = text.to_owned();
    for (pattern, with) in [
        (r"(run|inc|loss)_[0-9a-f-]{36}", "${1}_FULL_ID"),
        (r"(run|inc|loss)_[0-9a-f]{8}\b", "${1}_ID"),
        (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", "TIME"),
        (r"--digest [0-9a-f]{12}\b", "--digest DIGEST"),
        (r"pid \d+", "pid N"),
        (r"may be lost \(\d+m?s, ", "may be lost (SPAN, "),
        (r"after \d+m?s\n", "after SPAN\n"),
        (r"(?m)^(  done {9}.*) \(\d+s\)", "$1"),
        (r" +\n", "\n"),
    ] {
        text = regex::Regex::new(pattern).unwrap().replace_all(&text, with).into_owned();
    }
    text
}

#[tokio::test]
async fn misuse_exits_2_and_help_0() {
    assert_eq!(run_quorate(&["clusters", "--nonsense"], &[]).await.code, 2);
    assert_eq!(run_quorate(&["approve", "run_x"], &[]).await.code, 2, "a reason is needed");
    assert_eq!(
        run_quorate(&["attest", "c1", "m1", "--reason", "x"], &[]).await.code,
        2,
        "--gone is needed"
    );
    assert_eq!(run_quorate(&["clusters", "--server", "ftp://x"], &[]).await.code, 2);
    assert_eq!(run_quorate(&["check", "not/there"], &[]).await.code, 2);
    let help = run_quorate(&["--help"], &[]).await;
    assert_eq!(help.code, 0, "{}", help.stderr);
    insta::assert_snapshot!("help", help.stdout);
    let version = run_quorate(&["version"], &[]).await;
    assert!(version.code == 0 && version.stdout.starts_with("quorate "), "{}", version.stdout);
    assert_eq!(run_quorate(&["--version"], &[]).await.stdout, version.stdout);
}

#[tokio::test]
async fn unreachable_server_exits_3() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    drop(listener);
    let answer = run_quorate(&["clusters", "--server", &url], &[]).await;
    assert_eq!((answer.code, answer.stdout.as_str()), (3, ""));
    assert!(
        answer.stderr.contains("cannot be reached") && answer.stderr.contains("Start the server"),
        "{answer:?}"
    );
}

#[tokio::test]
async fn denied_access_exits_4() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("viewer");
    fs::write(&file, "a-token\n").unwrap();
    let token = Token { name: "eve".into(), role: Role::Viewer, file: file.clone() };
    let app = TestApp::start_with_config(move |config| config.tokens = vec![token]).await;
    assert_eq!(app.cli(&["clusters"]).await.code, 4);
    let file = file.to_str().unwrap();
    assert_eq!(app.cli(&["clusters", "--token-file", file]).await.code, 0);
    let pause = ["pause", "c1", "--reason", "x", "--token-file", file];
    let answer = app.cli(&pause).await;
    assert_eq!(answer.code, 4);
    assert_eq!(answer.stderr, "eve has the role viewer; this request needs the role operator\n");
    app.stop().await;
}

#[tokio::test]
async fn refused_command_exits_1() {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    let attest = ["attest", "c1", "m1", "--gone", "--reason", "x"];
    let answer = app.cli(&attest).await;
    assert_eq!(
        (answer.code, answer.stderr.as_str()),
        (1, "m1 is alive, so it cannot be attested as lost. To give it up, stop it first.\n")
    );
    assert_eq!(app.cli(&["runs", "run_x"]).await.code, 1);
    assert_eq!(app.cli(&["pause", "c1", "--for", "soon", "--reason", "x"]).await.code, 2);
    app.stop().await;
}

#[tokio::test]
async fn commands_print_short_confirmation() {
    let app = TestApp::start().await;
    let pause = app.cli(&["pause", "c1", "--for", "1h", "--reason", "maintenance"]).await;
    let reply =
        "c1 is paused until TIME. To end the pause, run `quorate unpause c1 --reason '…'`.\n";
    assert_eq!((pause.code, normalize_output(&pause.stdout).as_str()), (0, reply));
    let shown = app.cli(&["clusters", "-o", "json"]).await;
    let shown: serde_json::Value = serde_json::from_str(&shown.stdout).unwrap();
    assert_eq!(shown["items"][0]["paused"]["by"], "local");
    let yaml = app.cli(&["clusters", "c1", "-o", "yaml"]).await.stdout;
    assert!(yaml.contains("paused:\n  by: local\n  reason: maintenance\n"), "{yaml}");
    let unpause = app.cli(&["unpause", "c1", "--reason", "done"]).await;
    assert_eq!(unpause.stdout, "c1 is no longer paused.\n");
    app.stop().await;
}

#[tokio::test]
async fn labels_cannot_break_table_layout() {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |c| c["verdict"] == "healthy").await;
    for list in ["alerts", "incidents", "runs", "losses"] {
        assert_eq!(app.cli(&[list]).await.stdout, format!("No {list} found.\n"));
    }
    insta::assert_snapshot!("clusters", normalize_output(&app.cli(&["clusters"]).await.stdout));
    let evil = json!({"alertname": "a\u{1b}[2Jb", "x": "one\ntwo"});
    app.post_alerts(&json!([
        firing_alert(&evil),
        firing_alert(&json!({"alertname": "Watchdog", "cluster": "c1"}))
    ]))
    .await;
    insta::assert_snapshot!("alerts", normalize_output(&app.cli(&["alerts"]).await.stdout));
    let first = app.cli(&["alerts", "--limit", "1"]).await;
    assert!(first.stderr.starts_with("For the next page, add: --after "), "{}", first.stderr);
    let print = &first.stdout.lines().nth(1).unwrap()[..16];
    let why = app.cli(&["why", &print[..6]]).await.stdout;
    assert!(why.contains(&format!("No incident: alert {print} ")), "{print}: {why}");
    app.stop().await;
}

/// Covers requirement B8 (tests/README.md).
#[tokio::test]
async fn approval_request_shows_next_steps() {
    let (app, run) = start_awaiting_approval().await;
    insta::assert_snapshot!(
        "question",
        normalize_output(&app.cli(&["runs", &run[..12]]).await.stdout)
    );
    insta::assert_snapshot!(
        "run",
        normalize_output(&app.cli(&["runs", &run, "--full"]).await.stdout)
    );
    assert!(app.cli(&["why", "c1"]).await.stdout.contains(&short_id(&run)));
    let waits = "quorate_runs_waiting{cluster=\"c1\",state=\"awaiting_approval\"} 1";
    let failed =
        "quorate_probe_failed{cluster=\"c1\",member=\"m2\",probe=\"client\",cause=\"refused\"} 1";
    let page = app.get("/metrics").await.text;
    assert!(page.contains(waits) && page.contains(failed), "{page}");
    insta::assert_snapshot!("why", normalize_output(&app.cli(&["why", &run]).await.stdout));
    let plan =
        app.cli(&["plan", "etcd-rebuild-hosts", "--cluster", "c1", "--set", "max_lag=5"]).await;
    assert_eq!(plan.code, 0, "{}", plan.stderr);
    insta::assert_snapshot!("plan", normalize_output(&plan.stdout));
    // A later incident with nothing to repair must not hide the approval request.
    app.post_alerts(&json!([firing_alert(&json!({"alertname": "etcdNoLeader", "cluster": "c1"}))]))
        .await;
    app.eventually("/api/v1/incidents", |page| page.to_string().contains("not_confirmed")).await;
    assert!(app.cli(&["why", "c1"]).await.stdout.contains(&short_id(&run)));
    let deny = app.cli(&["deny", &run[..12], "--reason", "not today"]).await;
    assert_eq!(deny.code, 0, "{}", deny.stderr);
    let path = format!("/api/v1/runs/{run}");
    app.eventually(&path, |run| !run["finished_at"].is_null()).await;
    insta::assert_snapshot!("denied", normalize_output(&app.cli(&["runs", &run]).await.stdout));
    let list = app.cli(&["runs"]).await.stdout;
    let printed = list.lines().nth(1).unwrap().split_whitespace().nth(3).unwrap();
    assert_eq!(app.cli(&["runs", "--state", printed]).await.stdout, list);
    app.stop().await;
}

#[tokio::test]
async fn closed_pipe_does_not_panic() {
    let app = TestApp::start().await;
    let alerts: Vec<_> = (0..900)
        .map(|n| firing_alert(&json!({"alertname": "x".repeat(200), "n": n.to_string()})))
        .collect();
    app.post_alerts(&serde_json::Value::Array(alerts)).await;
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(["alerts", "--limit", "1000", "--server", &app.url]);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().await.unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.code() == Some(0) && !stderr.contains("panicked"), "{stderr}");
    app.stop().await;
}

#[tokio::test]
async fn check_prints_every_output_format() {
    let shipped =
        run_quorate(&["check", "rules", "--strict", "--alerts", "rules/alerts"], &[]).await;
    assert_eq!(shipped.code, 0, "{}{}", shipped.stdout, shipped.stderr);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("bad.yaml");
    fs::write(
        &file,
        "apiVersion: quorate/v1\nkind: Playbook\nmetadata: {name: p}\nspec: {setps: []}\n",
    )
    .unwrap();
    let path = file.to_str().unwrap();
    let concise = run_quorate(&["check", path, "--format", "concise"], &[]).await;
    assert_eq!(concise.code, 1);
    assert!(concise.stdout.contains("bad.yaml:4:8: error[Q101]"), "{}", concise.stdout);
    let json = run_quorate(&["check", path, "--format", "json"], &[]).await;
    let json: serde_json::Value = serde_json::from_str(&json.stdout).unwrap();
    assert!(json.as_array().is_some_and(|found| !found.is_empty()));
    let sarif = run_quorate(&["check", path, "--format", "sarif"], &[]).await.stdout;
    let results =
        serde_json::from_str::<serde_json::Value>(&sarif).unwrap()["runs"][0]["results"].take();
    assert_eq!(results[0]["locations"][0]["physicalLocation"]["region"]["startLine"], 4);
    let mut piped = tokio::process::Command::new(env!("CARGO_BIN_EXE_quorate"));
    let piped =
        piped.args(["check", "-"]).stdin(fs::File::open(path).unwrap()).output().await.unwrap();
    assert!(String::from_utf8_lossy(&piped.stdout).contains("<stdin>:4:8"), "{piped:?}");
    fs::write(dir.path().join("other.yaml.off"), "").unwrap();
    let folder = run_quorate(&["check", dir.path().to_str().unwrap()], &[]).await;
    assert!(folder.stderr.contains("other.yaml.off is not checked"), "{folder:?}");
    let full = run_quorate(&["check", path], &[]).await;
    assert!(full.stdout.contains("setps") && !full.stdout.contains('\u{1b}'), "{}", full.stdout);
}

/// Reading must never block on a FIFO, whether it is a rules, configuration, cluster or token file.
#[tokio::test]
async fn fifo_is_reported_without_hanging() {
    let dir = tempfile::tempdir().unwrap();
    let mkfifo = |name: &str| {
        let path = dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let mode = rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR;
        rustix::fs::mkfifoat(rustix::fs::CWD, &path, mode).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let check = async |path: &str| {
        let args = ["check", path, "--format", "concise"];
        tokio::time::timeout(FILE_READ_TIMEOUT, run_quorate(&args, &[])).await.expect("it hangs")
    };
    for name in ["rules/fifo.yaml", "config/quorate.yaml"] {
        let path = mkfifo(name);
        let folder = dir.path().join(name).parent().unwrap().display().to_string();
        for path in [path, folder] {
            let checked = check(&path).await;
            assert_eq!(checked.code, 1, "{}", checked.stderr);
            assert!(checked.stdout.contains("is a FIFO, not a regular file"), "{name}");
        }
    }
    mkfifo("whole/clusters.d/a.yaml");
    mkfifo("whole/rules/b.yaml");
    mkfifo("whole/token");
    let file = dir.path().join("whole/quorate.yaml");
    fs::write(
        &file,
        "clusters: [clusters.d]\nrules: [rules]\nwebhook: {auth: {bearer_file: token}}\n",
    )
    .unwrap();
    let checked = check(file.to_str().unwrap()).await;
    for found in ["a.yaml:1:1: error[Q008]", "quorate.yaml:3:31: error[Q404]"] {
        assert!(checked.stdout.contains(found), "no {found}:\n{}", checked.stdout);
    }
    let args = ["serve", "--config", file.to_str().unwrap()];
    let served = tokio::time::timeout(FILE_READ_TIMEOUT, run_quorate(&args, &[])).await;
    assert_eq!(served.expect("it hangs").code, 1);
}

#[tokio::test]
async fn context_token_stays_with_its_server() {
    let home = tempfile::tempdir().unwrap();
    let (folder, env) =
        (home.path().join("quorate"), [("XDG_CONFIG_HOME", home.path().to_str().unwrap())]);
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("token"), "a-token\n").unwrap();
    let token = Token { name: "eve".into(), role: Role::Viewer, file: folder.join("token") };
    let app = TestApp::start_with_config(move |config| config.tokens = vec![token]).await;
    let contexts =
        json!({"prod": {"server": app.url, "token_file": "token"}, "bare": {"server": app.url}});
    fs::write(
        folder.join("contexts.yaml"),
        json!({"current": "prod", "contexts": contexts}).to_string(),
    )
    .unwrap();
    for (args, code) in [
        (&[][..], 0),
        (&["--context", "bare"], 4),
        (&["--server", &app.url], 4),
        (&["--context", "x"], 2),
    ] {
        assert_eq!(run_quorate(&[&["clusters"], args].concat(), &env).await.code, code, "{args:?}");
    }
    let file = folder.join("token");
    let file = file.to_str().unwrap();
    let env = [
        env[0],
        ("QUORATE_TOKEN_FILE", file),
        ("http_proxy", "http://127.0.0.1:1"),
        ("no_proxy", ""),
        ("NO_PROXY", ""),
    ];
    for (args, code) in [
        (&["--context", "bare"][..], 4),
        (&["--context", "bare", "--token-file", file], 0),
        (&["--server", &app.url], 0),
    ] {
        assert_eq!(run_quorate(&[&["clusters"], args].concat(), &env).await.code, code, "{args:?}");
    }
    app.stop().await;
}

#[tokio::test]
async fn watch_ends_with_the_run() {
    let app = TestApp::start().await;
    app.eventually("/api/v1/clusters/c1", |cluster| cluster["verdict"] == "healthy").await;
    let started = app.cli(&["run", "etcd-backup", "--cluster", "c1", "--reason", "a test"]).await;
    let args = ["runs", started.stdout.split(' ').next().unwrap(), "--watch"];
    let watched = tokio::time::timeout(FILE_READ_TIMEOUT, app.cli(&args)).await.unwrap();
    assert_eq!(watched.code, 0, "{watched:?}");
    for part in ["Succeeded: etcd-backup", "The backup of m1 is ", "20 KiB"] {
        assert!(watched.stdout.contains(part), "{watched:?}");
    }
    app.stop().await;
}

#[tokio::test]
async fn watch_flag_prints_changes() {
    use tokio::io::{AsyncBufReadExt as _, BufReader};
    let app = TestApp::start().await;
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_quorate"));
    command
        .args(["alerts", "--watch", "--server", &app.url])
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut next = async || {
        tokio::time::timeout(FILE_READ_TIMEOUT, lines.next_line()).await.unwrap().unwrap().unwrap()
    };
    assert_eq!(next().await, "No alerts found.");
    app.post_alerts(&json!([firing_alert(&json!({"alertname": "x"}))])).await;
    assert!(next().await.starts_with("FINGERPRINT"));
    app.stop().await;
}
