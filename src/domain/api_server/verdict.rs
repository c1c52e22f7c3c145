//! The verdict on the API servers of a cluster.
//!
//! | Probe results | Verdict |
//! |---|---|
//! | quorate is network-isolated, or could not probe any endpoint | unknown |
//! | Every endpoint is ready | up |
//! | Some endpoints are ready | degraded |
//! | None is ready, and one fails TLS or authentication | unknown |
//! | None is ready, but one is ready when probed from its own host | unknown |
//! | None is ready, and at least one failure is confirmed | down |
//! | None responds, and no failure is confirmed | unknown |
//!
//! A failure is confirmed by a response that names a failing check, or by an unresponsive port on a host that is
//! otherwise reachable. A missing response alone confirms nothing, because quorate's own network may be at fault.

use std::collections::BTreeSet;

use super::evidence::{ApiServerEvidence, ApiServerProbe, Readiness};
use crate::{
    base::id::HostName,
    etcd::probe::reading::{Reading, ReadingValue},
    host::{API_SERVER, evidence::HostReadings},
};

/// The overall health of a cluster's API servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, strum::VariantNames)]
#[strum(serialize_all = "snake_case")]
pub enum ApiServerVerdict {
    /// Every endpoint is ready.
    Up,
    /// Only some endpoints are ready.
    Degraded,
    /// No endpoint is ready, and a failure is confirmed.
    Down,
    /// The evidence is insufficient.
    Unknown,
}

impl ApiServerVerdict {
    /// The name used in expressions, JSON and metrics.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// The state of one API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiServerStatus {
    /// All readiness checks pass.
    Ready,
    /// The server responds, but its etcd does not.
    NoEtcd,
    /// The server is shutting down, and serves requests until it exits.
    Stopping,
    /// The server has not finished starting.
    Starting,
    /// The server responds, but some other readiness check fails.
    Failing,
    /// The host responds, but the API server's port does not.
    Gone,
    /// The server is reachable, but TLS or authentication fails. quorate's credentials need fixing.
    RejectsCredentials,
    /// The server is ready when probed from its host, but quorate cannot reach it.
    ReadyOnlyLocally,
    /// The server does not respond, and no probe of its host explains why.
    Unresponsive,
}

impl ApiServerStatus {
    /// Whether the server is ready, or `None` if that is unknown.
    pub fn is_ready(self) -> Option<bool> {
        match self {
            Self::Ready => Some(true),
            Self::NoEtcd | Self::Stopping | Self::Starting | Self::Failing | Self::Gone => {
                Some(false)
            }
            Self::RejectsCredentials | Self::ReadyOnlyLocally | Self::Unresponsive => None,
        }
    }
}

/// The assessment of one API server endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiServerAssessment {
    /// The control plane host, if it was probed directly.
    pub host: Option<HostName>,
    /// The server's state.
    pub status: ApiServerStatus,
    /// A human-readable explanation.
    pub why: String,
}

/// The verdict on a cluster's API servers, with the state of each.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judgement {
    /// The overall verdict.
    pub verdict: ApiServerVerdict,
    /// A human-readable explanation of the verdict.
    pub reason: String,
    /// The state of each endpoint.
    pub servers: Vec<ApiServerAssessment>,
}

impl Judgement {
    /// Whether data from the API is current. While the API is down, everything last read from it is stale.
    pub fn is_answering(&self) -> bool {
        matches!(self.verdict, ApiServerVerdict::Up | ApiServerVerdict::Degraded)
    }

    /// An `unknown` verdict, for a probe without results.
    pub fn unknown(reason: impl Into<String>) -> Self {
        Self { verdict: ApiServerVerdict::Unknown, reason: reason.into(), servers: Vec::new() }
    }
}

/// Computes the verdict.
///
/// - `isolation`: the reason, if quorate is network-isolated.
/// - `reachable`: the hosts that responded over their own transport at about the same time.
/// - `hosts`: the probe results from those hosts that were inspected.
pub fn judge(
    evidence: &ApiServerEvidence,
    isolation: Option<&str>,
    reachable: &BTreeSet<HostName>,
    hosts: &HostReadings,
) -> Judgement {
    if let Some(why) = isolation.or(evidence.probe_error.as_deref()) {
        return Judgement::unknown(why);
    }
    let servers: Vec<ApiServerAssessment> =
        evidence.servers.iter().map(|server| assess_server(server, reachable, hosts)).collect();
    let (verdict, reason) = overall_verdict(&servers);
    Judgement { verdict, reason, servers }
}

fn overall_verdict(servers: &[ApiServerAssessment]) -> (ApiServerVerdict, String) {
    let reasons_where = |is_wanted: fn(ApiServerStatus) -> bool| {
        let found = servers.iter().filter(move |server| is_wanted(server.status));
        found.map(|server| server.why.as_str()).collect::<Vec<_>>()
    };
    let ready = reasons_where(|status| status == ApiServerStatus::Ready).len();
    let others = reasons_where(|status| status != ApiServerStatus::Ready).join("; ");
    if ready == servers.len() && ready > 0 {
        return (ApiServerVerdict::Up, "every API server is ready".into());
    }
    if ready > 0 {
        let only_kubeconfig_address_fails =
            servers.iter().all(|one| one.host.is_none() != (one.status == ApiServerStatus::Ready));
        let text = if only_kubeconfig_address_fails {
            format!(
                "every API server is ready, but not through the kubeconfig's address: {others}; check the load \
                 balancer instead of restarting API servers"
            )
        } else {
            others
        };
        return (ApiServerVerdict::Degraded, text);
    }
    if !reasons_where(|status| status == ApiServerStatus::RejectsCredentials).is_empty() {
        return (
            ApiServerVerdict::Unknown,
            format!("{others}; check quorate's credentials and CA, and the server's certificate"),
        );
    }
    if !reasons_where(|status| status == ApiServerStatus::ReadyOnlyLocally).is_empty() {
        return (
            ApiServerVerdict::Unknown,
            format!("{others}; check the load balancer, routes and firewalls"),
        );
    }
    if reasons_where(|status| status.is_ready() == Some(false)).is_empty() {
        let text = format!(
            "{others}; no other source confirms the outage; mark the control plane hosts with \
             `control_plane: true`"
        );
        return (ApiServerVerdict::Unknown, text);
    }
    (ApiServerVerdict::Down, others)
}

fn assess_server(
    server: &ApiServerProbe,
    reachable: &BTreeSet<HostName>,
    hosts: &HostReadings,
) -> ApiServerAssessment {
    let is_host_reachable = server.host.as_ref().is_some_and(|host| reachable.contains(host));
    let readiness_on_host = server
        .host
        .as_ref()
        .and_then(|host| hosts.get(host)?.value()?.services.get(API_SERVER)?.readiness.as_ref());
    let (status, why) = match classify_server(server, is_host_reachable) {
        (ApiServerStatus::Gone | ApiServerStatus::Unresponsive, _)
            if readiness_on_host.is_some_and(|reply| reply.failing.is_empty()) =>
        {
            (
                ApiServerStatus::ReadyOnlyLocally,
                format!("ready on its host, but unreachable at {}", server.url),
            )
        }
        other => other,
    };
    let name = server.host.as_ref().map_or(server.url.as_str(), HostName::as_str);
    ApiServerAssessment { host: server.host.clone(), status, why: format!("{name}: {why}") }
}

fn classify_server(server: &ApiServerProbe, is_host_reachable: bool) -> (ApiServerStatus, String) {
    let error = match (&server.ready.answer, &server.without_etcd) {
        (ReadingValue::Known(readiness), _) => return classify_readiness(readiness),
        // The full check got no response, but the one that excludes etcd did.
        (ReadingValue::Unknown { .. }, Some(Reading { answer: ReadingValue::Known(rest), .. })) => {
            return if rest.failing.is_empty() {
                etcd_unreachable_status()
            } else {
                classify_readiness(rest)
            };
        }
        (ReadingValue::Unknown { detail, .. }, _) => detail,
    };
    if let Some(refusal) = server.ready.rejection_reason() {
        return (
            ApiServerStatus::RejectsCredentials,
            format!("reachable, but cannot be queried: {refusal}"),
        );
    }
    if is_host_reachable {
        return (
            ApiServerStatus::Gone,
            format!("the host responds, but the API server does not: {error}"),
        );
    }
    (ApiServerStatus::Unresponsive, error.to_string())
}

fn etcd_unreachable_status() -> (ApiServerStatus, String) {
    (ApiServerStatus::NoEtcd, "the API server is running, but gets no response from etcd".into())
}

/// Classifies a `/readyz` response. More serious failures are tested first, because a server without etcd also fails
/// other checks.
pub fn classify_readiness(readiness: &Readiness) -> (ApiServerStatus, String) {
    let failing = &readiness.failing;
    let any_failing = |is_wanted: fn(&str) -> bool| failing.iter().any(|check| is_wanted(check));
    if failing.is_empty() {
        (ApiServerStatus::Ready, "ready".into())
    } else if any_failing(|check| check == "shutdown") {
        (ApiServerStatus::Stopping, "the API server is shutting down".into())
    } else if any_failing(|check| check.starts_with("etcd")) {
        etcd_unreachable_status()
    } else if failing.iter().all(|check| is_startup_check(check)) {
        (
            ApiServerStatus::Starting,
            format!("the API server has not started yet: {}", failing.join(", ")),
        )
    } else {
        (ApiServerStatus::Failing, format!("readiness checks fail: {}", failing.join(", ")))
    }
}

fn is_startup_check(check: &str) -> bool {
    let prefixes = ["poststarthook/", "informer-sync", "autoregister-completion"];
    prefixes.iter().any(|prefix| check.starts_with(prefix))
}

#[cfg(test)]
mod tests;
