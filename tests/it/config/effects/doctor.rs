//! Runs `quorate doctor --config`, which connects to a cluster's systems as the server does.

use std::{fs, path::PathBuf, process::Command};

use serde_json::{Value, json};
use tempfile::TempDir;

use super::mock::MockServer;
use crate::harness::run_quorate;

/// The basic authentication header of the user `ann`, whose password is in the file `secret`.
pub(super) const ANN_AUTHORIZATION: &str = "Basic YW5uOnMzY3JldA==";

/// A configuration folder, in which the file `secret` contains `s3cret`.
pub(super) struct ConfigDir(TempDir);

/// The result of each check.
#[derive(Debug)]
pub(super) struct Findings(Vec<Value>);

impl ConfigDir {
    pub(super) fn new() -> Self {
        let dir = Self(tempfile::tempdir().unwrap());
        dir.write("secret", "s3cret\n");
        dir
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Installs a shell script. A child process writes it: if this process did, a concurrent test's fork could hold it
    /// open for writing, and it could not be run.
    pub(super) fn install_script(&self, name: &str, script: &str) -> PathBuf {
        let mut install = Command::new("sh");
        install.args(["-c", r#"printf %s "$1" >"$0" && chmod +x "$0""#]).arg(self.path(name));
        assert!(install.arg(format!("#!/bin/sh\n{script}\n")).status().unwrap().success());
        self.path(name)
    }

    /// Writes a kubeconfig whose first context is the current one. Each leads to the path with its name at `server`.
    pub(super) fn write_kubeconfig(&self, name: &str, server: &MockServer, contexts: &[&str]) {
        let (mut clusters, mut entries) = (Vec::new(), Vec::new());
        for context in contexts {
            let url = format!("{}/{context}", server.url);
            clusters.push(json!({"name": context, "cluster": {"server": url}}));
            entries.push(json!({"name": context, "context": {"cluster": context, "user": "u"}}));
        }
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "clusters": clusters, "contexts": entries,
            "users": [{"name": "u", "user": {"token": name}}], "current-context": contexts[0],
        });
        self.write(name, &config.to_string());
    }

    /// Checks a cluster `c1` that has these settings.
    pub(super) async fn doctor(&self, entry: &Value) -> Findings {
        self.doctor_with_watch(entry, &json!({})).await
    }

    pub(super) async fn doctor_with_watch(&self, entry: &Value, watch: &Value) -> Findings {
        let mut config = json!({"watch": watch, "clusters": [entry]});
        config["clusters"][0]["name"] = json!("c1");
        self.write("quorate.yaml", &config.to_string());
        let file = self.path("quorate.yaml").display().to_string();
        let output = run_quorate(&["doctor", "--config", &file, "-o", "json"], &[]).await;
        let report: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        Findings(report["findings"].as_array().unwrap_or_else(|| panic!("{output:#?}")).clone())
    }
}

impl Findings {
    /// Asserts that there is no check `what` of the subject `of`.
    #[track_caller]
    pub(super) fn assert_lacks(&self, (what, of): (&str, &str)) {
        assert!(!self.0.iter().any(|one| one["what"] == what && one["of"] == of), "{:#?}", self.0);
    }

    /// Asserts that the check `what` of the subject `of` passed or failed, with a text that contains `part`.
    #[track_caller]
    pub(super) fn assert_has(&self, (what, of): (&str, &str), is_ok: bool, part: &str) {
        let is_wanted = |one: &Value| {
            let has_text = one["text"].as_str().unwrap().contains(part);
            one["what"] == what && one["of"] == of && one["ok"] == is_ok && has_text
        };
        assert!(self.0.iter().any(is_wanted), "{what} of {of}, {is_ok}, {part:?}: {:#?}", self.0);
    }
}
