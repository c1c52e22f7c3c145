//! Configuration files as people write them, checked from the folder that holds them.

use std::{fs, path::Path, process::Command};

use quorate::store::open_embedded;
use serde_json::Value;

/// The diagnostic codes of a `quorate.yaml` with this text in `dir`.
fn codes(dir: &Path, text: &str) -> Vec<String> {
    fs::create_dir_all(dir).unwrap();
    fs::write(dir.join("quorate.yaml"), text).unwrap();
    let mut check = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let output = check.args(["check", "--format", "json"]).current_dir(dir).output().unwrap();
    let found: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    found.iter().map(|one| one["id"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn relative_path_may_leave_the_working_directory() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("mine")).unwrap();
    assert_eq!(codes(&dir.path().join("a/b"), "rules: [../../mine, x/../../../mine]"), [""; 0]);
}

#[tokio::test]
async fn store_misplaced_by_an_earlier_version_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let (inner, text) = (dir.path().join("etc"), "store: {embedded: {path: ../state}}");
    assert_eq!(codes(&inner, text), [""; 0]);
    open_embedded(&inner.join("state"), "0.1.0").unwrap().close().await.unwrap();
    assert_eq!(codes(&inner, text), ["Q426"]);
}

#[test]
fn listen_shorthands_keep_authentication_rules() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(codes(dir.path(), "listen: localhost:9912"), [""; 0]);
    assert_eq!(codes(dir.path(), "listen: ':9912'"), ["Q405", "Q410"]);
    assert_eq!(codes(dir.path(), "listen: ':http'"), ["Q403"]);
}

#[test]
fn syntax_error_is_reported_alone() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(codes(dir.path(), "listen: 127.0.0.1:9912\nclusters:\n\t- name: prod\n"), ["Q001"]);
}
