//! Reads and pauses Cluster API's `MachineHealthCheck`s.
//!
//! Each check is paused as a whole, and confirms the pause in its status. A machine that it has already marked for
//! remediation is still replaced.
//!
//! The `skip-remediation` annotation is not used. A check does not count a skipped machine as unhealthy, so a check
//! that was holding back because too many machines are unhealthy could go on to replace the others.

use serde_json::Value as Json;

use super::{
    check_status::{HealthCheckPauseStatus, UnconfirmedPause, selector_matches},
    hold::{HOLD_DURATION, holder_name, holder_start_time},
    marks::{
        CLUSTER_API_PAUSE_ANNOTATION, is_held_by_runs, remove_pause_markers, set_pause_markers,
    },
};
use crate::kubernetes::{
    actions::nodes::subject::{FetchedObject, annotation, display_object_name},
    objects::{KubeObjectClient, get_from_management_cluster},
};
use quorate_domain::{
    base::id::RunId,
    inventory::Cluster,
    rules::action::{ErrorKind, Failure, RequiredRbacRule},
};

/// The permissions needed to pause health checks and read a machine.
pub(in crate::kubernetes::actions) const REQUIRED_PERMISSIONS: [RequiredRbacRule; 2] = [
    RequiredRbacRule::new(API_GROUP, "machinehealthchecks", &["get", "list", "patch"]),
    RequiredRbacRule::new(API_GROUP, "machines", &["get"]),
];
const API_GROUP: &str = "cluster.x-k8s.io";
const CONTROLLER_NAME: &str = "cluster-api";

async fn list_checks_on_server(server: &KubeObjectClient) -> Result<Vec<FetchedObject>, Failure> {
    let (group, all) = server.list_custom(API_GROUP, "machinehealthchecks").await?;
    let subject =
        |object| FetchedObject::from_list_item(server, &group, "machinehealthchecks", object);
    all.into_iter().map(subject).collect()
}

/// Every `MachineHealthCheck` in the management cluster. They are not filtered by workload cluster, because a node that
/// was deleted or registered again no longer has the annotations that lead to its cluster.
pub(in crate::kubernetes::actions) async fn list_all_checks(
    cluster: &Cluster,
) -> Result<Vec<FetchedObject>, Failure> {
    let found = get_from_management_cluster(cluster, "/version").await.map_err(|refusal| match cluster.management {
        Some(_) => {
            let message = format!(
                "the management cluster cannot be queried, so the state of its health checks is unknown: {}. For a \
                 long outage, remove `kubernetes.management` and set `despite: [cluster-api]`",
                refusal.failure
            );
            Failure { message, ..refusal.failure }
        }
        None => refusal.failure,
    });
    list_checks_on_server(&found?.0).await
}

/// Describes a health check that a run has kept paused for longer than any run lasts, and how to resume it. This can
/// happen if quorate's store was lost before the run removed its pause.
pub(crate) async fn describe_overdue_pause(cluster: &Cluster) -> Option<String> {
    list_all_checks(cluster).await.ok()?.iter().find_map(|check| {
        let by = annotation(&check.object, CLUSTER_API_PAUSE_ANNOTATION)?;
        (holder_start_time(by)?.elapsed().ok()? > HOLD_DURATION).then(|| {
            format!(
                "{} is still paused by {by}, so it replaces no machines. If that run has ended, remove the annotation \
                 {CLUSTER_API_PAUSE_ANNOTATION}",
                display_name(check)
            )
        })
    })
}

/// The health checks of a machine's cluster.
async fn list_checks_of_cluster(machine: &FetchedObject) -> Result<Vec<FetchedObject>, Failure> {
    let cluster =
        |of: &Json| [&of["metadata"]["namespace"], &of["spec"]["clusterName"]].map(Json::clone);
    let mut all = list_checks_on_server(&machine.server).await?;
    all.retain(|check| cluster(&check.object) == cluster(&machine.object));
    Ok(all)
}

/// Pauses each check. A failure is returned as an `UnconfirmedPause`, which the `despite` argument can override,
/// because the patch must pass Cluster API's webhook, which may be unreachable until the network is repaired.
async fn pause(checks: &[FetchedObject], run: RunId) -> Vec<HealthCheckPauseStatus> {
    let (holder, run, mut all) = (holder_name(run), run.to_string(), Vec::new());
    for check in checks {
        let doubt = match set_pause_markers(check, &[(CLUSTER_API_PAUSE_ANNOTATION, &holder)], &run)
            .await
        {
            Ok(now) if has_condition(&now, "Paused", "True") => None,
            Ok(_) => Some(UnconfirmedPause::Passing("has not confirmed the pause".into())),
            Err(failure) if failure.may_be_transient() => {
                Some(UnconfirmedPause::Passing(format!("cannot be paused: {failure}")))
            }
            Err(failure) => Some(UnconfirmedPause::Lasting(format!("cannot be paused: {failure}"))),
        };
        // Mention another party's pause, because they do not know of this run and may lift it at any time.
        let theirs = annotation(&check.object, CLUSTER_API_PAUSE_ANNOTATION)
            .filter(|_| !is_held_by_runs(&check.object, CLUSTER_API_PAUSE_ANNOTATION));
        let by = theirs.map_or_default(|by| format!(" (paused by someone else: {by:?})"));
        all.push(HealthCheckPauseStatus {
            name: display_name(check) + &by,
            healer: CONTROLLER_NAME,
            doubt,
        });
    }
    all
}

/// Pauses all health checks of a machine's cluster.
pub(super) async fn pause_cluster_checks(
    machine: &FetchedObject,
    run: RunId,
) -> Result<Vec<HealthCheckPauseStatus>, Failure> {
    Ok(pause(&list_checks_of_cluster(machine).await?, run).await)
}

/// Pauses the health checks that cover a machine. Fails if Cluster API is already working on it.
pub(super) async fn pause_covering_checks(
    machine: &FetchedObject,
    run: RunId,
) -> Result<Vec<HealthCheckPauseStatus>, Failure> {
    let mut checks = list_checks_of_cluster(machine).await?;
    checks.retain(|check| selector_matches(&check.object, &machine.object));
    let paused = pause(&checks, run).await;
    // Read the machine after the checks, because a check updates its machines first and its own status last.
    let now = machine.server.get(&machine.path).await?;
    if let Some(why) = remediation_reason(&now, &checks) {
        let names: Vec<String> = checks.iter().map(display_name).collect();
        let by = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        let message = format!("Cluster API is working on the node's Machine: {why}{by}");
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    let owner = owner_refusal_message(&now).map(|why| HealthCheckPauseStatus {
        name: format!("the owner of {}", display_object_name("Machine", &now)),
        healer: CONTROLLER_NAME,
        doubt: Some(UnconfirmedPause::Lasting(format!(
            "was asked to replace the Machine but reports {why:?}"
        ))),
    });
    Ok(paused.into_iter().chain(owner).collect())
}

/// Reverts this run's pauses, continuing past failures.
pub(super) async fn resume_checks(cluster: &Cluster, run: &str) -> Result<bool, Failure> {
    let mut results = Vec::new();
    for check in list_all_checks(cluster).await? {
        results.push(remove_pause_markers(&check, run).await);
    }
    results.into_iter().try_fold(false, |changed, result| Ok(changed | result?))
}

fn display_name(check: &FetchedObject) -> String {
    display_object_name("MachineHealthCheck", &check.object)
}

/// All of an object's conditions. In v1beta1, the newer ones are under `status.v1beta2`.
fn conditions(object: &Json) -> impl Iterator<Item = &Json> {
    let status = &object["status"];
    let lists = [&status["conditions"], &status["v1beta2"]["conditions"]];
    lists.into_iter().filter_map(Json::as_array).flatten()
}

fn has_condition(object: &Json, condition: &str, status: &str) -> bool {
    conditions(object).any(|entry| entry["type"] == condition && entry["status"] == status)
}

/// Whether a health check has asked the machine's owner, such as a `MachineSet`, to replace it. The request is void
/// once the machine is healthy again.
fn is_replacement_requested(machine: &Json) -> bool {
    has_condition(machine, "OwnerRemediated", "False")
        && !has_condition(machine, "HealthCheckSucceeded", "True")
}

/// The reason that the machine's owning controller gives for refusing to replace it, for example that it is the only
/// control plane or that etcd needs it for quorum.
fn owner_refusal_message(machine: &Json) -> Option<&str> {
    let refusal = conditions(machine).find(|entry| {
        entry["type"] == "OwnerRemediated" && entry["reason"] == "CannotBeRemediated"
    })?;
    is_replacement_requested(machine).then(|| refusal["message"].as_str().unwrap_or_default())
}

/// Why Cluster API is repairing, moving or deleting the machine, if it is.
fn remediation_reason(machine: &Json, checks: &[FetchedObject]) -> Option<&'static str> {
    if machine["metadata"]["deletionTimestamp"].is_string() {
        return Some("the Machine is being deleted");
    }
    if has_condition(machine, "Paused", "True")
        || annotation(machine, CLUSTER_API_PAUSE_ANNOTATION).is_some()
    {
        return Some("someone has paused the Machine, for example to move its cluster");
    }
    if is_replacement_requested(machine) && owner_refusal_message(machine).is_none() {
        return Some("a health check has requested a replacement");
    }
    // Infer an external remediation from a failed check that has a remediation template. The `ExternallyRemediated`
    // condition is unreliable: v1beta1 lacks it, and nothing has to clear it afterwards.
    let hands_on = |check: &FetchedObject| {
        let spec = &check.object["spec"];
        spec["remediation"]["templateRef"].is_object() || spec["remediationTemplate"].is_object()
    };
    (has_condition(machine, "HealthCheckSucceeded", "False") && checks.iter().any(hands_on)).then_some(
        "the Machine has failed a health check that delegates remediation to another controller",
    )
}
