//! `kubernetes.pause_healers` and `kubernetes.resume_healers` keep other controllers from repairing a node during a
//! run.
//!
//! The run continues only after each controller has confirmed. The step fails if a controller is already working on the
//! node, cannot be paused or cannot be queried. The medik8s lease and kured's lock expire by themselves. The other
//! pauses do not, so they are set only by a step that registers a cleanup entry to remove them.
//!
//! Runs on different nodes share kured's lock and the pauses of health checks. Each run releases only its own share.

use futures::future::try_join4;
use jiff::Timestamp;

use super::{
    check_status::{self, ignored_controllers},
    health_checks,
    hold::{HOLD_DURATION, LockHoldTerms, append_resume_error, holder_name},
    kured, lease,
    machine::{MachineLookup, is_terminated_by_karpenter},
    machine_check,
    marks::{remove_pause_markers, set_pause_markers},
    node_check::{self, RemediationPauseMethod},
    upgrade,
};
use crate::{
    dispatch::action::{Action, ActionContext, done_without_output, empty_output, optional_arg},
    kubernetes::{
        actions::nodes::subject::{FetchedObject, arg_or_placeholder, node_arg, uid_arg},
        node::RawNode,
        objects::get_from_any_server,
    },
};
use quorate_domain::{
    node::others::{KARPENTER_POOL_LABEL, other_controller_activity},
    rules::{
        action::{
            ActionSpec, ArgSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume,
            RequiredRbacRule, string_list,
        },
        expr::{Type, Value},
    },
};

/// The annotation that keeps the cluster autoscaler from removing a node.
const AUTOSCALER_PAUSE_ANNOTATION: (&str, &str) =
    ("cluster-autoscaler.kubernetes.io/scale-down-disabled", "true");
/// The annotations that keep Karpenter from consolidating a node and, since its version 1.15, from repairing it.
const KARPENTER_PAUSE_ANNOTATIONS: [(&str, &str); 2] =
    [("karpenter.sh/do-not-disrupt", "true"), ("karpenter.sh/do-not-repair", "true")];
/// The remediation controllers that `despite` can ignore.
const IGNORABLE_CONTROLLERS: &[&str] =
    &["karpenter", "cluster-api", "medik8s", "system-upgrade", "kured"];

/// The `despite` argument.
fn despite_arg() -> ArgSpec {
    let help = "Remediation controllers to ignore, at your own risk: `karpenter` (its nodes are then repaired without approval where others are), `cluster-api` (if it manages the node from another cluster, or its health check does not confirm the pause), `medik8s` (likewise), `system-upgrade` (if a plan is stuck on the node), `kured` (if another node holds its lock).";
    optional_arg("despite", ArgType::list(ArgType::Word(IGNORABLE_CONTROLLERS)), help)
}

pub(in crate::kubernetes::actions) fn check_controllers_action() -> Action {
    let spec = ActionSpec::read_only(
        "kubernetes.check_healers",
        "Fails if `kubernetes.pause_healers` would be refused for a reason that is already visible. `has_machine` is true if Cluster API or Karpenter can replace the node's machine.",
    )
    .with_args(vec![node_arg(), despite_arg()])
    .with_output(Type::record([("has_machine", Type::Bool)]))
    .needs_permissions(CHECK_PERMISSIONS);
    Action::new(spec, check_controllers).with_commands(check_controllers_commands)
}

async fn check_controllers(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let node = FetchedObject::read_node(on).await?;
    let has_machine =
        check_pause_preconditions(on, &node).await?.is_some() || is_terminated_by_karpenter(&node);
    Ok(CallSuccess::new([("has_machine", Value::Bool(has_machine))], false))
}

fn check_controllers_commands(on: ActionContext<'_>) -> Vec<String> {
    let node = arg_or_placeholder(on.call, "node", "<node>");
    vec![format!("check that no other controller is repairing {node:?}")]
}

const CHECK_PERMISSIONS: &[RequiredRbacRule] = &[
    RequiredRbacRule::new("", "nodes", &["get"]),
    RequiredRbacRule::new("apps", "daemonsets", &["list"]),
    machine_check::REQUIRED_PERMISSIONS[1],
    RequiredRbacRule::new("upgrade.cattle.io", "plans", &["list"]),
];

const PAUSE_PERMISSIONS: &[RequiredRbacRule] = &[
    RequiredRbacRule::new("", "nodes", &["get", "patch"]),
    RequiredRbacRule::new("apps", "daemonsets", &["list"]),
    // Limited to the name `kured`, because permission to patch any DaemonSet amounts to root on every node. If kured's
    // DaemonSet has another name, an operator must add that name to the role.
    RequiredRbacRule {
        group: "apps",
        resource: "daemonsets",
        name: Some("kured"),
        verbs: &["get", "patch"],
    },
    machine_check::REQUIRED_PERMISSIONS[0],
    machine_check::REQUIRED_PERMISSIONS[1],
    RequiredRbacRule::new("coordination.k8s.io", "leases", &["get", "create", "patch", "delete"]),
    node_check::REQUIRED_PERMISSIONS,
    RequiredRbacRule::new("upgrade.cattle.io", "plans", &["list"]),
];

pub(in crate::kubernetes::actions) fn pause_controllers_action() -> Action {
    let spec = ActionSpec::new(
        "kubernetes.pause_healers",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Stops other remediation controllers from acting on a node: medik8s, kured, the cluster autoscaler, \
         karpenter and Cluster API. Fails if one of them is already working on the node, or if the node is \
         being upgraded.",
    )
    .with_args(vec![node_arg(), uid_arg(), despite_arg()])
    .with_output(Type::record([("paused", Type::list(Type::Str)), ("until", Type::Time)]))
    .undone_by("kubernetes.resume_healers")
    .needs_permissions(PAUSE_PERMISSIONS);
    Action::new(spec, pause_controllers)
        .with_before_state(read_before_pause_controllers)
        .with_commands(pause_controllers_commands)
}

/// Tries every read that reverting the pauses needs, so that a missing permission fails the step before anything is
/// paused. If it failed later, the rollback would be denied too, and could not confirm that no pause is left.
async fn read_before_pause_controllers(on: ActionContext<'_>) -> Result<Value, Failure> {
    let node = FetchedObject::read_node(on).await?;
    let (sets, checks) =
        (kured::list_daemon_sets(&node.server), node_check::list_checks(&node.server));
    try_join4(sets, checks, lease::read(&node), machine_check::list_all_checks(on.cluster)).await?;
    Ok(empty_output())
}

async fn pause_controllers(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let subject = FetchedObject::read_node(on).await?;
    let hold = LockHoldTerms {
        holder: holder_name(on.call.run),
        now: Timestamp::now(),
        lasts: HOLD_DURATION,
    };
    let paused = pause(on, &subject, &hold).await;
    // Read the node again, to catch a controller that began work just as it was paused.
    let paused = match paused {
        Ok(paused) => {
            let again = FetchedObject::read_node(on).await;
            again.and_then(|subject| ensure_node_idle(&subject)).map(|()| paused)
        }
        Err(failure) => Err(failure),
    };
    let paused = match paused {
        Ok(paused) => string_list(paused),
        Err(failure) => return Err(append_resume_error(failure, resume(on).await)),
    };
    let until =
        hold.now.saturating_add(jiff::SignedDuration::try_from(HOLD_DURATION).unwrap_or_default());
    let until = until.map_or(0, Timestamp::as_millisecond);
    let output = [("paused", paused), ("until", Value::Time(until))];
    Ok(CallSuccess::new(output, true))
}

fn pause_controllers_commands(on: ActionContext<'_>) -> Vec<String> {
    let node = arg_or_placeholder(on.call, "node", "<node>");
    vec![format!("pause the remediation controllers for {node:?} [until this run ends]")]
}

fn conflict_failure(message: impl Into<String>) -> Failure {
    Failure::new(ErrorKind::Conflict, message)
}

fn ensure_node_idle(subject: &FetchedObject) -> Result<(), Failure> {
    let unreadable = |error| Failure::new(ErrorKind::Other, format!("{}: {error}", subject.path));
    let object: RawNode = serde_json::from_value(subject.object.clone()).map_err(unreadable)?;
    let (name, node) = object.into_node();
    other_controller_activity(&node).map_or(Ok(()), |who| {
        Err(conflict_failure(format!("another controller is working on {name}: {who}")))
    })
}

/// Fails on every obstacle that can be seen without changing anything. Returns the node's Cluster API Machine.
async fn check_pause_preconditions(
    on: ActionContext<'_>,
    subject: &FetchedObject,
) -> Result<Option<FetchedObject>, Failure> {
    ensure_node_idle(subject)?;
    let despite = ignored_controllers(on.call);
    if !despite.contains(&"system-upgrade")
        && let Some(plan) = upgrade::active_upgrade_plan(subject).await?
    {
        return Err(conflict_failure(format!(
            "{plan} is upgrading {}. Wait for it to finish, or set `despite: [system-upgrade]` if it is stuck",
            subject.name()
        )));
    }
    if !despite.contains(&"kured") {
        kured::ensure_lock_free(&subject.server).await?;
    }
    MachineLookup::for_node(on.cluster, subject).await?.require_reachable(&despite)
}

fn is_managed_by_karpenter(node: &FetchedObject) -> bool {
    node.object["metadata"]["labels"][KARPENTER_POOL_LABEL].is_string()
}

/// Pauses every remediation controller. Returns their names, then those of the health checks that cover the node.
async fn pause(
    on: ActionContext<'_>,
    subject: &FetchedObject,
    hold: &LockHoldTerms,
) -> Result<Vec<String>, Failure> {
    let machine = check_pause_preconditions(on, subject).await?;
    let (run, despite) = (&on.call.run.to_string(), ignored_controllers(on.call));
    let mut paused = Vec::new();
    let kept = if lease::acquire_if_installed(subject, hold).await? {
        paused.push("medik8s");
        RemediationPauseMethod::Lease
    } else if despite.contains(&"medik8s") {
        RemediationPauseMethod::Person
    } else {
        RemediationPauseMethod::Request(&hold.holder)
    };
    match kured::acquire_lock(&subject.server, hold).await {
        Ok(is_installed) => paused.extend(is_installed.then_some("kured")),
        Err(failure) if failure.kind == ErrorKind::Conflict && despite.contains(&"kured") => {}
        Err(failure) => return Err(failure),
    }
    let mut marks = vec![AUTOSCALER_PAUSE_ANNOTATION];
    if is_managed_by_karpenter(subject) {
        marks.extend(KARPENTER_PAUSE_ANNOTATIONS);
        paused.push("karpenter");
    }
    set_pause_markers(subject, &marks, run).await?;
    paused.push("cluster-autoscaler");
    paused.extend(machine.as_ref().map(|_| "cluster-api"));
    let read = || async {
        let mut checks = node_check::pause_covering_checks(subject, kept).await?;
        if let Some(machine) = &machine {
            checks.extend(machine_check::pause_covering_checks(machine, on.call.run).await?);
        }
        Ok(checks)
    };
    let checks = check_status::wait_until_all_paused(&despite, read).await?;
    Ok(paused.into_iter().map(str::to_owned).chain(checks).collect())
}

/// Reverts all of this run's pauses, continuing past failures.
async fn resume(on: ActionContext<'_>) -> Result<bool, Failure> {
    let (run, holder) = (on.call.run.to_string(), holder_name(on.call.run));
    let mut all = vec![health_checks::resume(on).await];
    let (server, _) = get_from_any_server(on.cluster, "/version").await?;
    all.push(kured::release_lock(&server, &holder).await);
    // A deleted node needs no cleanup, because its annotations and lease are gone too. The health check pauses and
    // kured's lock outlive the node, so they were released above in any case.
    match FetchedObject::read_node_if_exists(on).await {
        Ok(Some(node)) => {
            all.extend([
                remove_pause_markers(&node, &run).await,
                lease::release(&node, &holder).await,
            ]);
        }
        Ok(None) => {}
        Err(failure) => all.push(Err(failure)),
    }
    all.into_iter().try_fold(false, |changed, result| Ok(changed | result?))
}

pub(in crate::kubernetes::actions) fn resume_controllers_action() -> Action {
    let spec = ActionSpec::new(
        "kubernetes.resume_healers",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Reverts this run's `kubernetes.pause_healers`. Pauses set by others are kept.",
    )
    .with_args(vec![node_arg()])
    .needs_permissions(PAUSE_PERMISSIONS);
    Action::new(spec, resume_controllers).with_commands(resume_controllers_commands)
}

async fn resume_controllers(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    resume(on).await.map(done_without_output)
}

fn resume_controllers_commands(on: ActionContext<'_>) -> Vec<String> {
    let node = arg_or_placeholder(on.call, "node", "<node>");
    vec![format!("resume the remediation controllers for {node:?} [that this run paused]")]
}
