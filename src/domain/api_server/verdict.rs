//! The verdict on the API servers of a cluster.
//!
//! | what was heard | verdict |
//! |---|---|
//! | we are cut off ourselves, or nobody could be asked | unknown |
//! | every way leads to a server that is ready | up |
//! | some do | degraded |
//! | none, and one that may be ready does not let us ask | unknown |
//! | none, and the host of one finds it ready | unknown |
//! | none, and at least one positive no | down |
//! | silence, and nobody else says why | unknown |
//!
//! A positive no is an answer that names what fails, or a port that says nothing on a host that answers by
//! another route. Silence alone is neither: it may be ours.

use std::collections::BTreeSet;

use super::evidence::{Evidence, Readiness, Server};
use crate::{
    base::id::HostName,
    etcd::probe::reading::{Answer, Reading},
    host::{API_SERVER, evidence::Hosts},
};

/// What one look says of all API servers together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every one is ready.
    Up,
    /// Some are, or some ways lead to one.
    Degraded,
    /// None is.
    Down,
    /// Nobody can say.
    Unknown,
}

impl Verdict {
    /// The word in expressions, JSON and metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Degraded => "degraded",
            Self::Down => "down",
            Self::Unknown => "unknown",
        }
    }
}

/// How one server stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It is ready.
    Ready,
    /// It answers; the etcd behind it does not.
    NoEtcd,
    /// It was told to end, and serves until then.
    Stopping,
    /// It has begun, and is not through with that.
    Starting,
    /// It answers, and says that something else fails.
    Failing,
    /// Its host answers, its port does not.
    Gone,
    /// It answers, and does not let us ask: that is ours to mend.
    Refuses,
    /// Its host finds it ready, and we do not get there.
    Unreached,
    /// Nothing answers, and nobody says why.
    Silent,
}

impl Standing {
    /// Whether it is ready; `None` is unknown.
    pub fn is_ready(self) -> Option<bool> {
        match self {
            Self::Ready => Some(true),
            Self::NoEtcd | Self::Stopping | Self::Starting | Self::Failing | Self::Gone => {
                Some(false)
            }
            Self::Refuses | Self::Unreached | Self::Silent => None,
        }
    }
}

/// What one look says of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerState {
    /// The control plane, where it was asked by itself.
    pub host: Option<HostName>,
    /// How it stands.
    pub standing: Standing,
    /// In words.
    pub why: String,
}

/// What one look says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judgement {
    /// The verdict.
    pub verdict: Verdict,
    /// Why.
    pub reason: String,
    /// Each server.
    pub servers: Vec<ServerState>,
}

impl Judgement {
    /// Whether what the API says is of now. Where it is down all that was read last stands still.
    pub fn is_answering(&self) -> bool {
        matches!(self.verdict, Verdict::Up | Verdict::Degraded)
    }

    /// What is known where a look brought nothing.
    pub fn unknown(reason: impl Into<String>) -> Self {
        Self { verdict: Verdict::Unknown, reason: reason.into(), servers: Vec::new() }
    }
}

/// Draws the verdict. `blind`: why we are cut off ourselves, if we are; `reachable`: hosts that answered by
/// their own transport at about the same time; `hosts`: what those that were looked at found.
pub fn judge(
    evidence: &Evidence,
    blind: Option<&str>,
    reachable: &BTreeSet<HostName>,
    hosts: &Hosts,
) -> Judgement {
    if let Some(why) = blind.or(evidence.unasked.as_deref()) {
        return Judgement::unknown(why);
    }
    let servers: Vec<ServerState> =
        evidence.servers.iter().map(|server| state(server, reachable, hosts)).collect();
    let (verdict, reason) = verdict(&servers);
    Judgement { verdict, reason, servers }
}

fn verdict(servers: &[ServerState]) -> (Verdict, String) {
    let of = |is_wanted: fn(Standing) -> bool| {
        let found = servers.iter().filter(move |server| is_wanted(server.standing));
        found.map(|server| server.why.as_str()).collect::<Vec<_>>()
    };
    let ready = of(|standing| standing == Standing::Ready).len();
    let others = of(|standing| standing != Standing::Ready).join("; ");
    if ready == servers.len() && ready > 0 {
        return (Verdict::Up, "every API server is ready".into());
    }
    if ready > 0 {
        let is_way =
            servers.iter().all(|one| one.host.is_none() != (one.standing == Standing::Ready));
        let text = if is_way {
            format!(
                "every API server is ready, but not through the kubeconfig's address: {others}; check the load \
                 balancer instead of restarting API servers"
            )
        } else {
            others
        };
        return (Verdict::Degraded, text);
    }
    if !of(|standing| standing == Standing::Refuses).is_empty() {
        return (
            Verdict::Unknown,
            format!("{others}; check quorate's credentials and CA, and the server's certificate"),
        );
    }
    if !of(|standing| standing == Standing::Unreached).is_empty() {
        return (
            Verdict::Unknown,
            format!("{others}; check the load balancer, routes and firewalls"),
        );
    }
    if of(|standing| standing.is_ready() == Some(false)).is_empty() {
        let text = format!(
            "{others}; no other source confirms the outage; mark the control plane hosts with \
             `control_plane: true`"
        );
        return (Verdict::Unknown, text);
    }
    (Verdict::Down, others)
}

fn state(server: &Server, reachable: &BTreeSet<HostName>, hosts: &Hosts) -> ServerState {
    let has_host = server.host.as_ref().is_some_and(|host| reachable.contains(host));
    let there = server
        .host
        .as_ref()
        .and_then(|host| hosts.get(host)?.value()?.services.get(API_SERVER)?.answer.as_ref());
    let (standing, why) = match standing(server, has_host) {
        (Standing::Gone | Standing::Silent, _)
            if there.is_some_and(|said| said.failing.is_empty()) =>
        {
            (Standing::Unreached, format!("ready on its host, but unreachable at {}", server.url))
        }
        heard => heard,
    };
    let name = server.host.as_ref().map_or(server.url.as_str(), HostName::as_str);
    ServerState { host: server.host.clone(), standing, why: format!("{name}: {why}") }
}

fn standing(server: &Server, has_host: bool) -> (Standing, String) {
    let answer = match (&server.ready.answer, &server.without_etcd) {
        (Answer::Known(readiness), _) => return said(readiness),
        // late by itself, and at once without its etcd
        (Answer::Unknown { .. }, Some(Reading { answer: Answer::Known(rest), .. })) => {
            return if rest.failing.is_empty() { no_etcd() } else { said(rest) };
        }
        (Answer::Unknown { detail, .. }, _) => detail,
    };
    if let Some(refusal) = server.ready.refusal() {
        return (Standing::Refuses, format!("reachable, but cannot be queried: {refusal}"));
    }
    if has_host {
        return (
            Standing::Gone,
            format!("the host responds, but the API server does not: {answer}"),
        );
    }
    (Standing::Silent, answer.to_string())
}

fn no_etcd() -> (Standing, String) {
    (Standing::NoEtcd, "the API server is running, but gets no response from etcd".into())
}

/// What the checks that fail come to. The graver ones first: a server that has no etcd fails at others too.
pub fn said(readiness: &Readiness) -> (Standing, String) {
    let failing = &readiness.failing;
    let has = |is: fn(&str) -> bool| failing.iter().any(|check| is(check));
    if failing.is_empty() {
        (Standing::Ready, "ready".into())
    } else if has(|check| check == "shutdown") {
        (Standing::Stopping, "the API server is shutting down".into())
    } else if has(|check| check.starts_with("etcd")) {
        no_etcd()
    } else if failing.iter().all(|check| is_of_start(check)) {
        (Standing::Starting, format!("the API server has not started yet: {}", failing.join(", ")))
    } else {
        (Standing::Failing, format!("readiness checks fail: {}", failing.join(", ")))
    }
}

fn is_of_start(check: &str) -> bool {
    let starts = ["poststarthook/", "informer-sync", "autoregister-completion"];
    starts.iter().any(|start| check.starts_with(start))
}

#[cfg(test)]
mod tests;
