//! `kubernetes.pause_health_checks` and `kubernetes.resume_health_checks` keep nodes from being replaced during a
//! cluster-wide repair.
//!
//! A health check of Cluster API or medik8s replaces no nodes while too many are unhealthy. As the nodes recover one by
//! one, their number falls below that limit, and an unpaused check would replace the last few.

use futures::future::try_join;

use super::{
    check_status::{self, ignored_controllers},
    hold::{append_resume_error, holder_name},
    machine::MachineLookup,
    machine_check,
    node_check::{self, RemediationPauseMethod},
};
use crate::{
    dispatch::action::{Action, ActionContext, done_without_output, empty_output, optional_arg},
    kubernetes::objects::get_from_any_server,
};
use quorate_domain::rules::{
    action::{
        ActionSpec, ArgType, CallSuccess, ChangeScope, Failure, OnResume, RequiredRbacRule,
        string_list,
    },
    expr::{Type, Value},
};

const REQUIRED_PERMISSIONS: &[RequiredRbacRule] = &[
    RequiredRbacRule::new("", "nodes", &["list"]),
    machine_check::REQUIRED_PERMISSIONS[0],
    machine_check::REQUIRED_PERMISSIONS[1],
    node_check::REQUIRED_PERMISSIONS,
];

pub(in crate::kubernetes::actions) fn pause_health_checks_action() -> Action {
    let healers = ArgType::list(ArgType::Word(&["cluster-api", "medik8s"]));
    let help = "Remediation controllers to ignore, at your own risk, if their health checks are unreachable or do \
        not confirm the pause.";
    let spec = ActionSpec::new(
        "kubernetes.pause_health_checks",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Pauses every MachineHealthCheck and NodeHealthCheck of the cluster, and waits for each to confirm. \
         Remediations in progress continue. `any` is true if there is at least one health check, including \
         those ignored with `despite`.",
    )
    .with_args(vec![optional_arg("despite", healers, help)])
    .with_output(Type::record([("paused", Type::list(Type::Str)), ("any", Type::Bool)]))
    .undone_by("kubernetes.resume_health_checks")
    .needs_permissions(REQUIRED_PERMISSIONS);
    Action::new(spec, pause_health_checks)
        .with_before_state(read_before_pause_health_checks)
        .with_commands(|_| {
            vec!["pause the health checks of Cluster API and medik8s [until this run ends]".into()]
        })
}

/// Lists the health checks, so that a missing permission fails the step before anything is paused. If it failed
/// later, the rollback could not list them either, and could not confirm that no pause is left.
async fn read_before_pause_health_checks(on: ActionContext<'_>) -> Result<Value, Failure> {
    let (server, _) = get_from_any_server(on.cluster, "/version").await?;
    try_join(node_check::list_checks(&server), machine_check::list_all_checks(on.cluster)).await?;
    Ok(empty_output())
}

async fn pause_health_checks(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    match pause(on).await {
        Err(failure) => Err(append_resume_error(failure, resume(on).await)),
        paused => paused,
    }
}

async fn pause(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (holder, despite) = (holder_name(on.call.run), ignored_controllers(on.call));
    let (server, _) = get_from_any_server(on.cluster, "/version").await?;
    let machine = MachineLookup::for_any_node(on.cluster).await?.require_reachable(&despite)?;
    let kept = if despite.contains(&"medik8s") {
        RemediationPauseMethod::Person
    } else {
        RemediationPauseMethod::Request(&holder)
    };
    let read = || async {
        let mut checks = node_check::pause_all_checks(&server, kept).await?;
        if let Some(machine) = &machine {
            checks.extend(machine_check::pause_cluster_checks(machine, on.call.run).await?);
        }
        Ok(checks)
    };
    let found = read().await?.len();
    let paused = check_status::wait_until_all_paused(&despite, read).await?;
    let paused = string_list(paused);
    Ok(CallSuccess::new([("paused", paused), ("any", Value::Bool(found > 0))], found > 0))
}

/// Reverts this run's pauses of both kinds of health check. A failure with one kind does not skip the other.
pub(super) async fn resume(on: ActionContext<'_>) -> Result<bool, Failure> {
    let of_machines = machine_check::resume_checks(on.cluster, &on.call.run.to_string()).await;
    let (server, _) = get_from_any_server(on.cluster, "/version").await?;
    Ok(node_check::remove_pause_requests(&server, &holder_name(on.call.run)).await? | of_machines?)
}

pub(in crate::kubernetes::actions) fn resume_health_checks_action() -> Action {
    let spec = ActionSpec::new(
        "kubernetes.resume_health_checks",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Reverts this run's `kubernetes.pause_health_checks`. Pauses set by others are kept.",
    )
    .needs_permissions(REQUIRED_PERMISSIONS);
    Action::new(spec, resume_health_checks)
        .with_commands(|_| vec!["resume the health checks [that this run paused]".into()])
}

async fn resume_health_checks(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    resume(on).await.map(done_without_output)
}
