//! Diagnoses why a service is failing, preferring root causes to symptoms.
//!
//! For example, an API server without etcd crash-loops, and restarting it does not help. Causes that a restart cannot
//! fix are therefore checked first.

use std::time::Duration;

use super::{
    API_SERVER, KUBELET, RUNTIME,
    evidence::{HostObservation, ServiceObservation, ServiceOffReason},
};
use crate::{
    api_server::verdict::{ApiServerStatus, classify_readiness},
    base::{text, time::Time},
};

/// The free space below which a disk counts as full: services fail to start or to write logs.
const MIN_FREE_BYTES: u64 = 64 << 20;
/// An API server that has run for less than this may still be loading its data from etcd.
const API_SERVER_STARTUP_TIME: Duration = Duration::from_mins(2);
/// The restart count from which a service counts as crash-looping, so that another restart is unlikely to help.
const CRASH_LOOP_RESTARTS: u32 = 3;

/// The diagnosed cause of a service's failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, strum::VariantNames)]
#[strum(serialize_all = "snake_case")]
pub enum ServiceFailureCause {
    /// The host shows no problem.
    None,
    /// An operator turned the service off.
    Off,
    /// A disk is full.
    DiskFull,
    /// A required certificate has expired or is not yet valid.
    Certificate,
    /// The API server gets no response from etcd.
    Etcd,
    /// The API server's KMS plugin is failing.
    Kms,
    /// The container runtime is down, or hangs.
    Runtime,
    /// The kubelet that should start this static pod is down.
    Kubelet,
    /// The API server is starting or restarting.
    Starts,
    /// The service is crash-looping.
    Crashes,
    /// The service is not running.
    Stopped,
    /// The API server is running, but is unresponsive or stays unready.
    Hangs,
}

impl ServiceFailureCause {
    /// The names used in action outputs, in the order of the variants.
    pub const LABELS: &[&str] = <Self as strum::VariantNames>::VARIANTS;

    /// The name used in action outputs.
    pub fn label(self) -> &'static str {
        self.into()
    }
}

/// Diagnoses a service, and returns the cause with an explanation. Returns `None` if the host did not report on the
/// service.
pub fn diagnose_service(
    service: &str,
    host: &HostObservation,
) -> Option<(ServiceFailureCause, String)> {
    let observed = host.services.get(service)?;
    let readiness = observed.readiness.as_ref().map(classify_readiness);
    if matches!(&readiness, Some((ApiServerStatus::Ready, _))) {
        // The host's own `/readyz` probe does not verify the server's certificate, but real clients do.
        return detect_invalid_certificate(service, host)
            .or_else(|| Some((ServiceFailureCause::None, format!("{service} is ready"))));
    }
    let found = detect_turned_off(service, observed)
        .or_else(|| detect_full_disk(host))
        .or_else(|| detect_invalid_certificate(service, host))
        .or_else(|| {
            detect_etcd_unreachable(host, readiness.as_ref().map(|(status, _)| *status))
                .filter(|_| service == API_SERVER)
        })
        .or_else(|| detect_failed_dependency(service, host, observed))
        .or_else(|| detect_kms_failure(observed));
    Some(found.unwrap_or_else(|| diagnose_process(service, observed, readiness, host.now)))
}

/// Detects a service that was turned off on purpose. A disabled service that is still running counts as in use.
fn detect_turned_off(
    service: &str,
    observed: &ServiceObservation,
) -> Option<(ServiceFailureCause, String)> {
    let text = match observed.off? {
        ServiceOffReason::Masked => "is masked, possibly on purpose, and cannot be started",
        ServiceOffReason::Disabled if observed.process.is_none() => {
            "is down and disabled, possibly on purpose"
        }
        ServiceOffReason::NoManifest => "has no manifest in the kubelet's static pod directory",
        ServiceOffReason::Disabled => return None,
    };
    Some((ServiceFailureCause::Off, format!("{service} {text}")))
}

fn detect_full_disk(host: &HostObservation) -> Option<(ServiceFailureCause, String)> {
    let disk = host.disks.iter().find(|disk| disk.free_bytes < MIN_FREE_BYTES)?;
    let free = text::bytes(disk.free_bytes);
    let text = format!("only {free} is free on the disk of {}; free up disk space", disk.path);
    Some((ServiceFailureCause::DiskFull, text))
}

fn detect_invalid_certificate(
    service: &str,
    host: &HostObservation,
) -> Option<(ServiceFailureCause, String)> {
    let own = host.certificates.iter().filter(|entry| entry.service == service);
    let mut certificates = own.map(|entry| &entry.certificate);
    let invalid =
        certificates.find(|validity| host.now >= validity.until || host.now < validity.from)?;
    let when = if host.now < invalid.from {
        format!("is not valid before {}; check the clock", text::time(invalid.from))
    } else {
        format!("expired at {}; renew it, then restart {service}", text::time(invalid.until))
    };
    Some((ServiceFailureCause::Certificate, format!("the certificate {} {when}", invalid.owner)))
}

/// Detects an API server that cannot reach etcd. The etcd errors that an exited server logged are ignored: etcd may be
/// back by now, and restarting the API server would then help.
fn detect_etcd_unreachable(
    host: &HostObservation,
    status: Option<ApiServerStatus>,
) -> Option<(ServiceFailureCause, String)> {
    let text = match status {
        Some(ApiServerStatus::NoEtcd) => {
            "the API server is running, but gets no response from etcd"
        }
        None if host.reaches_etcd == Some(false) => {
            "none of the API server's etcd endpoints accepts connections from this host"
        }
        Some(_) | None => return None,
    };
    Some((
        ServiceFailureCause::Etcd,
        format!("{text}; restarting the API server does not fix this"),
    ))
}

/// Detects a failed dependency: the container runtime or the kubelet.
fn detect_failed_dependency(
    service: &str,
    host: &HostObservation,
    observed: &ServiceObservation,
) -> Option<(ServiceFailureCause, String)> {
    let is_down = |name: &str| {
        let dependency = host.services.get(name);
        dependency.is_some_and(|dependency| {
            dependency.process.is_none() && !dependency.is_starting_or_stopping
        })
    };
    let needs_runtime = observed.is_pod || service == KUBELET;
    if needs_runtime && is_down(RUNTIME) {
        return Some((ServiceFailureCause::Runtime, "the container runtime is not running".into()));
    }
    if needs_runtime && host.services.get(RUNTIME).is_some_and(|runtime| runtime.hangs) {
        return Some((ServiceFailureCause::Runtime, "the container runtime hangs".into()));
    }
    let lacks_kubelet = observed.is_pod && is_down(KUBELET);
    lacks_kubelet
        .then(|| (ServiceFailureCause::Kubelet, "the kubelet that starts it is not running".into()))
}

/// Detects a failing KMS plugin. The readiness check is named `kms-providers`, or `kms-provider-0` in older versions.
/// This runs after `detect_failed_dependency`, because the plugin is often a pod, which a failed runtime or kubelet
/// would also break.
fn detect_kms_failure(observed: &ServiceObservation) -> Option<(ServiceFailureCause, String)> {
    let mut failing = observed.readiness.as_ref()?.failing.iter();
    let check = failing.find(|check| check.starts_with("kms-provider"))?;
    let text = format!(
        "the API server is running, but its KMS plugin fails ({check}); fix the plugin or the key service, because a \
         restart would lose the cached keys"
    );
    Some((ServiceFailureCause::Kms, text))
}

fn diagnose_process(
    service: &str,
    observed: &ServiceObservation,
    readiness: Option<(ApiServerStatus, String)>,
    now: Time,
) -> (ServiceFailureCause, String) {
    let last_line =
        observed.log_lines.last().map_or_default(|line| format!("; last log line: {line}"));
    let restarts_text =
        format!("{service} has restarted {}{last_line}", text::count(observed.restarts, "time"));
    let Some(process) = observed.process else {
        return if observed.restarts >= CRASH_LOOP_RESTARTS {
            (ServiceFailureCause::Crashes, restarts_text)
        } else {
            (ServiceFailureCause::Stopped, format!("{service} is not running{last_line}"))
        };
    };
    if service != API_SERVER {
        return (
            ServiceFailureCause::None,
            format!("{service} is running (process {})", process.pid),
        );
    }
    if matches!(readiness, Some((ApiServerStatus::Stopping, _))) {
        return (
            ServiceFailureCause::Starts,
            format!("{service} is shutting down and will restart by itself"),
        );
    }
    let is_new = process.began.is_some_and(|began| now.since(began) < API_SERVER_STARTUP_TIME);
    let reply = readiness.map(|(_, reply)| reply);
    match (is_new, reply) {
        (true, Some(reply)) => (ServiceFailureCause::Starts, reply),
        (true, None) if observed.restarts >= CRASH_LOOP_RESTARTS => {
            (ServiceFailureCause::Crashes, restarts_text)
        }
        (true, None) => (ServiceFailureCause::Starts, "the API server is still starting".into()),
        (false, Some(reply)) => (ServiceFailureCause::Hangs, reply),
        (false, None) => (
            ServiceFailureCause::Hangs,
            format!(
                "the API server is running (process {}), but unresponsive{last_line}",
                process.pid
            ),
        ),
    }
}

#[cfg(test)]
mod tests;
