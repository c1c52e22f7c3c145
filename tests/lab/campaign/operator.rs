//! A scripted operator who knows the true state of the machines, and tells quorate nothing else.
//!
//! The operator never denies a request, so a wrong proposal is carried out and the checker sees its effect.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    clients::Clients,
    deployment::{Deployment, items},
    faults::FaultInjector,
    log_event,
};
use crate::steps::CLUSTER;

/// How often a run is resumed before it is abandoned.
const RESUMES_MAX: u32 = 2;

/// The time that started members get before a parked run is resumed.
const RESUME_DELAY: Duration = Duration::from_secs(8);

/// The reasons with which an incident may be waiting for an attestation.
const BLOCKED_REASONS: [&str; 3] = ["permanence", "unknown", "no_playbook"];

#[derive(Debug, Default)]
pub(super) struct Operator {
    /// Whether quorate has accepted any command.
    has_acted: bool,
    /// How often each parked run was attended to.
    interventions: BTreeMap<String, u32>,
    /// When to resume or abandon the parked run.
    resume_at: Option<Instant>,
}

impl Operator {
    pub(super) fn has_acted(&self) -> bool {
        self.has_acted
    }

    /// Approves the open requests. Approving a rebuild states that unreachable hosts are off, so that waits until it is
    /// true.
    pub(super) fn approve(
        &mut self,
        server: &Deployment,
        runs: &[Value],
        faults: &FaultInjector<'_>,
    ) {
        for run in runs.iter().filter(|run| run["state"] == "awaiting_approval") {
            let is_rebuild = run["ask"]["survivor"].is_string();
            if !(is_rebuild && faults.has_hidden_running_host()) {
                let path = format!("runs/{}/approve", run["id"].as_str().unwrap());
                self.has_acted |= server.command(&path, json!({"digest": run["ask"]["digest"]}));
            }
        }
    }

    /// Attests the members whose data is really gone, if quorate does not know that and needs help.
    pub(super) fn attest(
        &mut self,
        server: &Deployment,
        clients: &Clients,
        faults: &FaultInjector<'_>,
    ) {
        let mut gone = BTreeMap::new();
        for wipe in faults.wipes() {
            gone.insert(wipe.member, wipe.at);
        }
        gone.retain(|host, at| {
            !faults.has_data(*host) && !clients.members_written_since(*at).contains(host)
        });
        if gone.is_empty() || !needs_help(server) {
            return;
        }
        let view = server.get(&format!("clusters/{CLUSTER}")).unwrap_or_default();
        for (host, at) in gone {
            let name = format!("m{host}");
            let is_undecided = items(&view["members"]).iter().any(|member| {
                member["name"] == name && member["role"] != "none" && member["permanence"].is_null()
            });
            if is_undecided {
                let since = Timestamp::from_millisecond(at).unwrap().to_string();
                let body = json!({"member": name, "since": since, "despite_data": true});
                self.has_acted |= server.command(&format!("clusters/{CLUSTER}/attest"), body);
            }
        }
    }

    /// Starts the stopped members and resumes a parked run. Abandons a run that keeps parking.
    pub(super) fn unpark(
        &mut self,
        server: &Deployment,
        runs: &[Value],
        faults: &FaultInjector<'_>,
    ) {
        let Some(run) = runs.iter().find(|run| run["state"] == "parked") else { return };
        if self.resume_at.is_none() {
            log_event("operator: starts the stopped members that have data");
            faults.start_members_with_data();
            self.resume_at = Some(Instant::now() + RESUME_DELAY);
        }
        if self.resume_at.take_if(|at| *at <= Instant::now()).is_some() {
            let id = run["id"].as_str().unwrap();
            let count = self.interventions.entry(id.to_owned()).or_default();
            *count += 1;
            // quorate can refuse to abandon a run, so the operator then starts over.
            let verb = if count.is_multiple_of(RESUMES_MAX + 1) { "abandon" } else { "resume" };
            self.has_acted |= server.command(&format!("runs/{id}/{verb}"), json!({}));
        }
    }
}

/// Whether a page is open, or an incident cannot proceed.
fn needs_help(server: &Deployment) -> bool {
    let is_blocked = |incident: &Value| {
        BLOCKED_REASONS.iter().any(|reason| incident["decision"]["reason"] == *reason)
    };
    !server.open_pages().is_empty()
        || server.list("incidents?state=open").unwrap_or_default().iter().any(is_blocked)
}
