//! Tests of `quorate serve` as a real process: startup, store locking, signals and shutdown.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Stdio, time::Duration};

use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStderr, Command},
};

use crate::harness::run_quorate;

fn write_minimal_config(dir: &Path) -> String {
    let file = dir.join("quorate.yaml");
    fs::write(&file, "listen: 127.0.0.1:0\nrules: []\nstore: {embedded: {path: data}}\n").unwrap();
    file.to_str().unwrap().to_owned()
}

/// Starts a server and waits until it says that it is ready.
async fn start_server(config: &str) -> (Child, String, Lines<BufReader<ChildStderr>>) {
    let (child, url, log, _) = start_server_with_log(config).await;
    (child, url, log)
}

/// Like `start_server`, but also returns what the server logged before it was ready.
pub(crate) async fn start_server_with_log(
    config: &str,
) -> (Child, String, Lines<BufReader<ChildStderr>>, String) {
    // Start through a shell that sets a low soft limit on open files, as most systems do.
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -Sn 500; exec \"$@\"", "sh", env!("CARGO_BIN_EXE_quorate")]);
    command.args(["serve", "--log-format", "json", "--config", config]).kill_on_drop(true);
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut log = BufReader::new(child.stderr.take().unwrap()).lines();
    let mut heard = String::new();
    loop {
        let line = log.next_line().await.unwrap().expect("it ended before it was ready");
        let json: serde_json::Value = serde_json::from_str(&line).unwrap();
        if json["message"] == "ready" {
            let url = format!("http://{}", json["listen"].as_str().unwrap());
            return (child, url, log, heard);
        }
        heard.push_str(&line);
    }
}

#[tokio::test]
async fn store_stays_locked_until_sigterm() {
    let dir = tempfile::tempdir().unwrap();
    let config = write_minimal_config(dir.path());
    let (mut child, url, _log) = start_server(&config).await;
    assert_eq!(
        run_quorate(&["clusters", "--server", &url], &[]).await.stdout,
        "No clusters found.\n"
    );
    let holder = child.id().unwrap().to_string();
    let second = run_quorate(&["serve", "--config", &config], &[]).await;
    assert_eq!(second.code, 1, "{}", second.stderr);
    assert!(second.stderr.contains(&holder), "no pid in: {}", second.stderr);
    kill_process(pid(&child), Signal::TERM).unwrap();
    let ended = tokio::time::timeout(Duration::from_mins(1), child.wait()).await;
    assert!(ended.unwrap().unwrap().success());
    let (mut again, ..) = start_server(&config).await;
    again.kill().await.unwrap();
}

/// The server must exit when its store is deleted, because anything that it acknowledged afterwards would be lost with
/// the process.
/// Covers requirements E21, E22 (tests/README.md).
#[tokio::test]
async fn deleted_store_stops_the_server() {
    let dir = tempfile::tempdir().unwrap();
    let (mut child, _, mut log) = start_server(&write_minimal_config(dir.path())).await;
    for entry in fs::read_dir(dir.path().join("data")).unwrap() {
        fs::remove_file(entry.unwrap().path()).unwrap();
    }
    let ended = tokio::time::timeout(Duration::from_mins(1), child.wait()).await;
    assert_eq!(ended.unwrap().unwrap().code(), Some(1));
    let mut last = String::new();
    while let Some(line) = log.next_line().await.unwrap() {
        last = line;
    }
    assert!(last.contains("was deleted or moved while the server was using it"), "{last}");
}

/// Waits for a log line that contains `text`.
async fn await_log_line(log: &mut Lines<BufReader<ChildStderr>>, text: &str) -> String {
    let line = async {
        loop {
            let line = log.next_line().await.unwrap();
            let line = line.unwrap_or_else(|| panic!("it ended and never logged {text:?}"));
            if line.contains(text) {
                return line;
            }
        }
    };
    let line = tokio::time::timeout(Duration::from_mins(1), line).await;
    line.unwrap_or_else(|_| panic!("never logged: {text:?}"))
}

fn pid(child: &Child) -> Pid {
    Pid::from_raw(i32::try_from(child.id().unwrap()).unwrap()).unwrap()
}

#[tokio::test]
async fn open_file_limit_is_raised() {
    let dir = tempfile::tempdir().unwrap();
    let config = write_minimal_config(dir.path());
    let (mut child, ..) = start_server(&config).await;
    let limits = fs::read_to_string(format!("/proc/{}/limits", child.id().unwrap())).unwrap();
    let files = limits.lines().find(|line| line.starts_with("Max open files")).unwrap();
    let files: Vec<_> = files.split_whitespace().collect();
    assert_eq!(files[3], files[4], "soft and hard");
    child.kill().await.unwrap();
}

#[tokio::test]
async fn sighup_reloads_only_valid_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let config = write_minimal_config(dir.path());
    let (mut child, url, mut log) = start_server(&config).await;
    kill_process(pid(&child), Signal::HUP).unwrap();
    await_log_line(&mut log, "the configuration was reloaded").await;
    let text = fs::read_to_string(&config).unwrap();
    fs::write(&config, format!("{text}watch: {{every: 20s}}\n")).unwrap();
    kill_process(pid(&child), Signal::HUP).unwrap();
    await_log_line(&mut log, "watch.every: changed from 10s to 20s").await;
    fs::write(&config, format!("{text}wacht: {{every: 20s}}\n")).unwrap();
    kill_process(pid(&child), Signal::HUP).unwrap();
    await_log_line(&mut log, "quorate.yaml:4:1: error").await;
    await_log_line(&mut log, "stays in effect").await;
    assert_eq!(
        run_quorate(&["clusters", "--server", &url], &[]).await.stdout,
        "No clusters found.\n"
    );
    child.kill().await.unwrap();
}

#[tokio::test]
async fn invalid_configuration_is_refused_with_position() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("quorate.yaml");
    fs::write(&file, "listne: 127.0.0.1:0\n").unwrap();
    let answer = run_quorate(&["serve", "--config", file.to_str().unwrap()], &[]).await;
    assert_eq!(answer.code, 1);
    assert!(
        answer.stderr.contains("listne") && answer.stderr.contains(":1:1"),
        "{}",
        answer.stderr
    );
}

/// The CLI, run by the same user, finds the server's local token without a flag. The token survives a restart.
#[tokio::test]
async fn cli_finds_local_token_on_loopback() {
    quorate_targets::net::crypto::install_provider();
    let dir = tempfile::tempdir().unwrap();
    let config = write_minimal_config(dir.path());
    let file = dir.path().join("data/local.token");
    let mut tokens = Vec::new();
    for _ in 0..2 {
        let (mut child, url, mut log, heard) = start_server_with_log(&config).await;
        assert!(heard.contains(file.to_str().unwrap()), "{heard}");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        let token = fs::read_to_string(&file).unwrap();
        assert!(!heard.contains(token.trim()), "a secret is not logged");
        tokens.push(token);
        let pause = ["pause", "nowhere", "--reason", "x", "--server", &url];
        assert_eq!(run_quorate(&pause, &[]).await.code, 1, "let in, and there is no such cluster");
        let wrong = dir.path().join("wrong");
        fs::write(&wrong, "x").unwrap();
        let wrong = run_quorate(&pause, &[("QUORATE_TOKEN_FILE", wrong.to_str().unwrap())]).await;
        assert_eq!(wrong.code, 4, "{}", wrong.stderr);
        let refused = await_log_line(&mut log, "unknown token").await;
        let refused: serde_json::Value = serde_json::from_str(&refused).unwrap();
        assert_eq!(refused["http.client"], "127.0.0.1", "{refused}");
        assert_eq!(refused["http.path"], "/api/v1/clusters/nowhere/pause", "{refused}");
        assert_eq!(refused["message"], "command refused: unknown token");
        assert_eq!(refused["reason"], "x", "{refused}");
        let alerts = reqwest::Client::new().post(format!("{url}/api/v1/webhook")).body("x");
        assert_eq!(alerts.send().await.unwrap().status(), 400);
        let refused = await_log_line(&mut log, "webhook refused").await;
        let refused: serde_json::Value = serde_json::from_str(&refused).unwrap();
        assert_eq!(refused["http.client"], "127.0.0.1", "{refused}");
        child.kill().await.unwrap();
    }
    assert_eq!(tokens[0], tokens[1]);
}

#[tokio::test]
async fn world_readable_token_file_warns() {
    let dir = tempfile::tempdir().unwrap();
    let config = write_minimal_config(dir.path());
    let mut text = fs::read_to_string(&config).unwrap();
    text.push_str("api: {tokens: [{name: a, role: viewer, file: open}, {name: b, role: viewer, file: shut}]}\n");
    fs::write(&config, text).unwrap();
    for (name, mode) in [("open", 0o644), ("shut", 0o600)] {
        fs::write(dir.path().join(name), name).unwrap();
        fs::set_permissions(dir.path().join(name), fs::Permissions::from_mode(mode)).unwrap();
    }
    let (mut child, _, _, heard) = start_server_with_log(&config).await;
    assert!(heard.contains("is world-readable") && heard.contains("/open\""), "{heard}");
    assert!(!heard.contains("/shut\""), "{heard}");
    child.kill().await.unwrap();
}

#[tokio::test]
async fn token_over_plain_http_warns() {
    let dir = tempfile::tempdir().unwrap();
    let config = write_minimal_config(dir.path());
    let doors = "webhook: {auth: none}\napi: {tokens: [{name: a, role: viewer, file: token}]}\n";
    let text = fs::read_to_string(&config).unwrap() + doors;
    fs::write(dir.path().join("token"), "s3cret").unwrap();
    for (address, is_warned) in [("127.0.0.1", false), ("0.0.0.0", true)] {
        fs::write(&config, text.replace("127.0.0.1", address)).unwrap();
        let (mut child, _, _, heard) = start_server_with_log(&config).await;
        assert_eq!(heard.contains("in plain text"), is_warned, "{heard}");
        child.kill().await.unwrap();
    }
}

#[tokio::test]
async fn bad_secrets_and_certificates_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let config = write_minimal_config(dir.path());
    let write = |name: &str, text: &str| {
        fs::write(dir.path().join(name), text).unwrap();
        fs::set_permissions(dir.path().join(name), fs::Permissions::from_mode(0o600)).unwrap();
    };
    let doors = "tls: {cert_file: crt, key_file: key}\nwebhook: {auth: {bearer_file: bearer}}\n\
                 api: {tokens: [{name: a, role: viewer, file: token}]}\nnotify: {webhook: {url_file: url}}\n";
    write("quorate.yaml", &(fs::read_to_string(&config).unwrap() + doors));
    let check = async || {
        let ended = run_quorate(&["check", "--format", "concise", &config], &[]).await;
        assert!(!ended.stdout.contains("s3cret"), "{ended:?}");
        let ids =
            ended.stdout.lines().filter_map(|line| Some(line.split_once("[Q")?.1[..3].to_owned()));
        (ended.code, ids.collect::<Vec<_>>().join(" "))
    };
    assert_eq!(check().await.0, 1, "none of them is there");

    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.not_after = date_time_ymd(2020, 1, 2);
    write("crt", &params.self_signed(&key).unwrap().pem());
    write("key", &KeyPair::generate().unwrap().serialize_pem());
    write("bearer", "\n");
    write("token", "s3cret\nb\nc\n");
    write("url", "s3cret");
    assert_eq!(check().await, (1, "413 421 421 421 421".into()));

    write("key", &key.serialize_pem());
    write("bearer", "a");
    write("token", "b");
    write("url", "https://chat.example/s3cret");
    assert_eq!(check().await, (0, "413".into()));
    let (mut child, _, mut log, heard) = start_server_with_log(&config).await;
    if !heard.contains("certificate has expired") {
        await_log_line(&mut log, "certificate has expired").await;
    }
    params.not_after = date_time_ymd(2021, 3, 4);
    write("crt", &params.self_signed(&key).unwrap().pem());
    await_log_line(&mut log, "2021-03-04").await;
    child.kill().await.unwrap();
}
