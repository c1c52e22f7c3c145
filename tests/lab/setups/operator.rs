//! What an operator does and sees, on any set-up.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
    thread,
    time::Duration,
};

use serde_json::Value;

use super::{Page, Site};
use crate::{
    deployment::{POLL_INTERVAL, text_of},
    harness::{LabTools, eventually_some},
};

/// Longer than any shipped grace period for etcd, together with the repair that follows it.
const PATIENCE: Duration = Duration::from_mins(8);
/// Commands that change nothing, so that each one that is advised can be tried.
const READ_ONLY_COMMANDS: [&str; 6] = ["why", "runs", "incidents", "losses", "clusters", "plan"];

pub(super) struct Operator<'s> {
    pub(super) site: &'s dyn Site,
}

impl Drop for Operator<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            let cluster = self.site.cluster();
            let state = self.try_paste(&format!("quorate why {cluster}; quorate runs"));
            eprintln!("{}{:#?}", String::from_utf8_lossy(&state.stdout), self.site.open_pages());
        }
    }
}

impl Operator<'_> {
    pub(super) fn try_paste(&self, command: &str) -> Output {
        self.site.shell().args(["-c", command]).output().unwrap()
    }

    #[track_caller]
    pub(super) fn paste(&self, command: &str) -> String {
        let Output { status, stdout, stderr } = self.try_paste(command);
        let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert!(status.success(), "{command}\n{stdout}{stderr}");
        stdout
    }

    #[track_caller]
    pub(super) fn await_some<T>(&self, what: &str, mut look: impl FnMut() -> Option<T>) -> T {
        eprintln!("{}: waiting until {what} in {}", jiff::Timestamp::now(), self.site.cluster());
        eventually_some(PATIENCE, what, || {
            thread::sleep(POLL_INTERVAL);
            look()
        })
    }

    #[track_caller]
    pub(super) fn await_that(&self, what: &str, mut holds: impl FnMut() -> bool) {
        self.await_some(what, || holds().then_some(()));
    }

    pub(super) fn why(&self) -> String {
        let output = self.try_paste(&format!("quorate why {}", self.site.cluster()));
        String::from_utf8(output.stdout).unwrap()
    }

    /// The items of `quorate runs`, `quorate losses` and the like.
    pub(super) fn list(&self, kind: &str) -> Vec<Value> {
        let output = self.try_paste(&format!("quorate {kind} --output json"));
        let page: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        page["items"].as_array().cloned().unwrap_or_default()
    }

    /// Waits until `quorate why` advises this subcommand, and pastes it. The read-only commands beside it must work too.
    #[track_caller]
    pub(super) fn follow_advice(&self, subcommand: &str) {
        let is = |command: &str, name: &str| command.split(' ').nth(1) == Some(name);
        let advice = self.await_some(&format!("`quorate {subcommand}` is advised"), || {
            let why = self.why();
            let commands =
                why.lines().filter_map(|line| Some(&line[line.find(": quorate ")? + 2..]));
            let commands: Vec<_> = commands.map(str::to_owned).collect();
            commands.iter().any(|command| is(command, subcommand)).then_some(commands)
        });
        for command in &advice {
            if READ_ONLY_COMMANDS.iter().any(|name| is(command, name)) {
                self.paste(command);
            }
        }
        self.paste(advice.iter().find(|command| is(command, subcommand)).unwrap());
    }

    #[track_caller]
    pub(super) fn await_run(&self, playbook: &str, state: &str) -> Value {
        self.await_some(&format!("{playbook} is {state}"), || {
            let runs = self.list("runs");
            runs.into_iter().find(|run| run["playbook"] == playbook && run["state"] == state)
        })
    }

    #[track_caller]
    pub(super) fn await_page(&self, severity: &str) -> Page {
        self.await_some(&format!("a {severity} page is open"), || {
            self.site.open_pages().into_iter().find(|page| page.severity == severity)
        })
    }

    #[track_caller]
    pub(super) fn await_pages_resolved(&self) {
        self.await_that("every page is resolved", || self.site.open_pages().is_empty());
    }

    /// Waits until quorate has seen the cluster healthy at this revision or a later one.
    #[track_caller]
    pub(super) fn await_healthy_at(&self, revision: i64) {
        let command = format!("quorate clusters {} --output json", self.site.cluster());
        self.await_that("the cluster is healthy", || {
            let view: Value =
                serde_json::from_slice(&self.try_paste(&command).stdout).unwrap_or_default();
            view["verdict"] == "healthy" && view["last_seen"]["revision"].as_i64() >= Some(revision)
        });
    }

    /// Takes a backup, and returns the state in which its run ended.
    #[track_caller]
    pub(super) fn back_up(&self) -> String {
        let cluster = self.site.cluster();
        let command = format!("quorate run etcd-backup --cluster {cluster} --reason test");
        let earlier: BTreeSet<_> = self.await_some("no run is open", || {
            let runs = self.list("runs");
            let is_idle = runs.iter().all(|run| run["finished_at"].is_string());
            is_idle.then(|| runs.iter().map(|run| text_of(&run["id"]).to_owned()).collect())
        });
        self.paste(&command);
        self.await_some("the backup ends", || {
            let mut runs = self.list("runs").into_iter();
            let run = runs.find(|run| !earlier.contains(text_of(&run["id"])))?;
            run["finished_at"].is_string().then(|| text_of(&run["state"]).to_owned())
        })
    }

    /// The snapshot files that etcdutl accepts, and that hold the `count` keys from `LabEtcd::put_many`.
    pub(super) fn snapshots_with(&self, prefix: &str, count: u32) -> Vec<PathBuf> {
        let mut find = Command::new("find");
        let found = find.args(self.site.backup_dirs()).args(["-name", "*.db"]).output().unwrap();
        let is_whole = |file: &Path| {
            let mut etcdutl = Command::new(&LabTools::find().etcdutl);
            etcdutl.args(["snapshot", "status"]).arg(file).output().unwrap().status.success()
        };
        let key = regex::bytes::Regex::new(&format!(r"{prefix}\d{{5}}")).unwrap();
        let has_keys = |file: &Path| {
            let bytes = fs::read(file).unwrap();
            let keys: BTreeSet<_> = key.find_iter(&bytes).map(|key| key.as_bytes()).collect();
            keys.len() == usize::try_from(count).unwrap()
        };
        let files = str::from_utf8(&found.stdout).unwrap().lines().map(PathBuf::from);
        files.filter(|file| is_whole(file) && has_keys(file)).collect()
    }

    /// Waits until every member is a voter and holds the `count` keys from `LabEtcd::put_many`.
    #[track_caller]
    pub(super) fn await_keys_on_all_members(&self, prefix: &str, count: u32) {
        let etcd = self.site.etcd();
        self.await_that(&format!("each member has {count} keys of {prefix}"), || {
            etcd.member_names().all(|name| {
                etcd.status(name).is_some_and(|status| !status.learner)
                    && etcd.count_keys(name, prefix) == Some(count.into())
            })
        });
    }
}
