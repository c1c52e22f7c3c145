//! The set-ups that quorate ships, as `init` and `helm template` write them, with the shipped timers.
//!
//! Each set-up is a [`Site`]. The cases judge it as its operator can: by etcd's keys, the backup files, the pager, and the
//! commands that `quorate why` advises, which they paste into a shell.

mod cases;
mod chart;
mod hosts;
mod one_machine;
mod operator;
mod quick_start;

use std::{collections::BTreeMap, env, path::PathBuf, process::Command};

use crate::{
    deployment::{Deployment, text_of},
    harness::{LabEtcd, program_under_test},
};

/// A page that has not been resolved.
#[derive(Debug)]
struct Page {
    key: String,
    severity: String,
    summary: String,
}

/// What differs between the set-ups.
trait Site {
    fn etcd(&self) -> &LabEtcd;
    /// The name of the cluster in quorate.
    fn cluster(&self) -> &'static str;
    /// The operator's bash, in which `quorate` reaches the server.
    fn shell(&self) -> Command;
    fn open_pages(&self) -> Vec<Page>;
    /// The folders below which the backups are kept.
    fn backup_dirs(&self) -> Vec<PathBuf>;
}

/// A shell on the server's machine.
fn local_shell(deployment: &Deployment) -> Command {
    let program = PathBuf::from(program_under_test());
    let mut shell = Command::new("bash");
    let path = format!("{}:{}", program.parent().unwrap().display(), env::var("PATH").unwrap());
    shell.env("PATH", path).env("QUORATE_SERVER", deployment.quorate.url());
    shell.current_dir(deployment.quorate.path(""));
    shell
}

fn open_pagerduty_pages(deployment: &Deployment) -> Vec<Page> {
    let events = deployment.pager.received_requests().into_iter().map(|request| request.body);
    let latest: BTreeMap<_, _> =
        events.map(|event| (text_of(&event["dedup_key"]).to_owned(), event)).collect();
    let open = latest.into_values().filter(|event| event["event_action"] == "trigger");
    open.map(|event| Page {
        key: text_of(&event["dedup_key"]).into(),
        severity: text_of(&event["payload"]["severity"]).into(),
        summary: text_of(&event["payload"]["summary"]).into(),
    })
    .collect()
}
