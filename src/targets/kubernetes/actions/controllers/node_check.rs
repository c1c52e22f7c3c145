//! Reads and pauses the `NodeHealthCheck`s of medik8s.
//!
//! The node lease is preferred, because it affects one node and expires by itself. A check is paused only if no lease
//! can be taken. Neither method stops a remediation that has begun.

use serde_json::{Value as Json, json};

use super::check_status::{HealthCheckPauseStatus, UnconfirmedPause, selector_matches};
use crate::kubernetes::{
    actions::nodes::subject::FetchedObject,
    objects::{KubeObjectClient, validate_object_name},
};
use quorate_domain::rules::action::{ErrorKind, Failure, RequiredRbacRule};

/// The permissions needed to pause `NodeHealthCheck`s.
pub(in crate::kubernetes::actions) const REQUIRED_PERMISSIONS: RequiredRbacRule =
    RequiredRbacRule::new("remediation.medik8s.io", "nodehealthchecks", &["get", "list", "patch"]);

/// How the health checks are kept from remediating the node.
#[derive(Clone, Copy)]
pub(in crate::kubernetes::actions) enum RemediationPauseMethod<'h> {
    /// This run holds the node's lease.
    Lease,
    /// The run adds this holder name to each check's `spec.pauseRequests`.
    Request(&'h str),
    /// Nothing is paused: an operator accepted the risk with `despite: [medik8s]`.
    Person,
}

/// Every `NodeHealthCheck` in the cluster.
pub(in crate::kubernetes::actions) async fn list_checks(
    server: &KubeObjectClient,
) -> Result<Vec<FetchedObject>, Failure> {
    let (group, all) =
        server.list_custom(REQUIRED_PERMISSIONS.group, REQUIRED_PERMISSIONS.resource).await?;
    let all = all.into_iter().map(|object| {
        let own = validate_object_name(object["metadata"]["name"].as_str().unwrap_or_default())?;
        let path = format!("{group}/nodehealthchecks/{own}");
        Ok(FetchedObject { server: server.clone(), path, object })
    });
    all.collect()
}

/// Returns the pause status of each check that covers the node, after adding a pause request if `kept` is `Request`.
/// Fails if any check is remediating the node.
pub(super) async fn pause_covering_checks(
    node: &FetchedObject,
    kept: RemediationPauseMethod<'_>,
) -> Result<Vec<HealthCheckPauseStatus>, Failure> {
    let all = list_checks(&node.server).await?;
    // Include checks whose selector no longer matches the node.
    let repairs = |check: &&FetchedObject| {
        nodes_under_remediation(&check.object).contains(&node.name())
            && !has_remediation_timed_out(&check.object, node.name())
    };
    if let Some(check) = all.iter().find(repairs) {
        let message =
            format!("NodeHealthCheck {} is already remediating {}", check.name(), node.name());
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    let mut checks = Vec::new();
    for check in all.iter().filter(|check| selector_matches(&check.object, &node.object)) {
        let mut status = pause_check(check, kept).await?;
        if has_remediation_timed_out(&check.object, node.name()) {
            let why = "timed out remediating the node, and the remediation may still be running";
            status.doubt = Some(UnconfirmedPause::Lasting(why.into()));
        }
        checks.push(status);
    }
    Ok(checks)
}

/// Like `pause_covering_checks`, for all checks. Remediations in progress continue and are not an error.
pub(super) async fn pause_all_checks(
    server: &KubeObjectClient,
    kept: RemediationPauseMethod<'_>,
) -> Result<Vec<HealthCheckPauseStatus>, Failure> {
    let mut checks = Vec::new();
    for check in list_checks(server).await? {
        checks.push(pause_check(&check, kept).await?);
    }
    Ok(checks)
}

async fn pause_check(
    check: &FetchedObject,
    kept: RemediationPauseMethod<'_>,
) -> Result<HealthCheckPauseStatus, Failure> {
    let doubt = match kept {
        RemediationPauseMethod::Request(holder)
            if set_pause_request(check, holder, true).await? =>
        {
            Some("has only just been asked to pause".into())
        }
        RemediationPauseMethod::Lease => unconfirmed_pause_reason(&check.object, true),
        RemediationPauseMethod::Request(_) | RemediationPauseMethod::Person => {
            unconfirmed_pause_reason(&check.object, false)
        }
    };
    let name = format!("NodeHealthCheck {}", check.name());
    Ok(HealthCheckPauseStatus {
        name,
        healer: "medik8s",
        doubt: doubt.map(UnconfirmedPause::Passing),
    })
}

/// The nodes that a check is remediating. Older versions list them in `inFlightRemediations`.
fn nodes_under_remediation(check: &Json) -> Vec<&str> {
    let status = &check["status"];
    let unhealthy = status["unhealthyNodes"].as_array().into_iter().flatten();
    let begun = unhealthy.filter(|node| !node["remediations"][0].is_null());
    let in_flight = status["inFlightRemediations"].as_object().into_iter().flatten();
    let in_flight = in_flight.map(|(node, _)| node.as_str());
    begun.filter_map(|node| node["name"].as_str()).chain(in_flight).collect()
}

/// Whether all of a check's remediations of the node have timed out. That state lasts until the node is healthy.
fn has_remediation_timed_out(check: &Json, node: &str) -> bool {
    let mut unhealthy = check["status"]["unhealthyNodes"].as_array().into_iter().flatten();
    let begun = unhealthy
        .find(|entry| entry["name"] == node)
        .and_then(|entry| entry["remediations"].as_array());
    begun
        .is_some_and(|all| !all.is_empty() && all.iter().all(|entry| entry["timedOut"].is_string()))
}

fn unconfirmed_pause_reason(check: &Json, is_leased: bool) -> Option<String> {
    match check["status"]["phase"].as_str() {
        Some("Paused" | "Disabled") => None,
        Some("Remediating") if nodes_under_remediation(check).is_empty() => {
            Some("is remediating a node but does not report which".into())
        }
        Some("Enabled" | "Remediating") if is_leased => None,
        Some(phase) => Some(format!("is in phase {phase:?}")),
        None => Some("reports no phase".into()),
    }
}

/// Adds or removes a holder's pause request and keeps the others. Returns whether anything changed.
async fn set_pause_request(
    check: &FetchedObject,
    holder: &str,
    is_wanted: bool,
) -> Result<bool, Failure> {
    let change = |object: &Json| {
        let mut all = object["spec"]["pauseRequests"].as_array().cloned().unwrap_or_default();
        if all.iter().any(|entry| entry == holder) == is_wanted {
            return Ok(None);
        }
        all.retain(|entry| entry != holder);
        all.extend(is_wanted.then(|| json!(holder)));
        Ok(Some(json!({"spec": {"pauseRequests": (!all.is_empty()).then_some(all)}})))
    };
    check.server.patch_with_retry(&check.path, check.object.clone(), change).await
}

/// Removes this holder's pause requests from every check, continuing past failures.
pub(super) async fn remove_pause_requests(
    server: &KubeObjectClient,
    holder: &str,
) -> Result<bool, Failure> {
    let mut results = Vec::new();
    for check in list_checks(server).await? {
        results.push(set_pause_request(&check, holder, false).await);
    }
    results.into_iter().try_fold(false, |changed, result| Ok(changed | result?))
}
