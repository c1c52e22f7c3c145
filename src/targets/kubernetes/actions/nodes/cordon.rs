//! `kubernetes.cordon` and `kubernetes.uncordon` stop and resume scheduling on a node.
//!
//! Kubernetes does not record who cordoned a node. quorate marks its own cordon in the same update, and never removes
//! an operator's.

use serde_json::{Value as Json, json};

use super::subject::{
    FetchedObject, annotation, arg_or_placeholder, format_kubectl_command, node_arg, uid_arg,
};
use crate::dispatch::action::{Action, ActionContext, done_without_output};
use quorate_domain::rules::{
    action::{ActionSpec, CallSuccess, ChangeScope, Failure, OnResume, RequiredRbacRule},
    expr::Type,
};

/// The annotation that records which run cordoned the node.
const CORDONED_BY_ANNOTATION: &str = "quorate.dev/cordoned-by";
const REQUIRED_PERMISSIONS: &[RequiredRbacRule] =
    &[RequiredRbacRule::new("", "nodes", &["get", "patch"])];

pub(in crate::kubernetes::actions) fn is_cordoned(node: &Json) -> bool {
    node["spec"]["unschedulable"] == true
}

pub(in crate::kubernetes::actions) fn cordon_action() -> Action {
    let spec = ActionSpec::new(
        "kubernetes.cordon",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Marks a node as unschedulable. A node that is already cordoned is left unchanged.",
    )
    .with_args(vec![node_arg(), uid_arg()])
    .with_output(Type::record([("uid", Type::Str)]))
    .undone_by("kubernetes.uncordon")
    .with_role(quorate_domain::rules::action::Role::Cordon)
    .disrupts_node()
    .needs_permissions(REQUIRED_PERMISSIONS);
    Action::new(spec, cordon).with_commands(|on| {
        vec![format_kubectl_command(&["cordon", arg_or_placeholder(on.call, "node", "<node>")])]
    })
}

async fn cordon(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let subject = FetchedObject::read_node(on).await?;
    let run = on.call.run.to_string();
    // An earlier attempt may have cordoned the node and lost the response.
    let is_done = is_cordoned(&subject.object)
        && annotation(&subject.object, CORDONED_BY_ANNOTATION) == Some(&run);
    let change = |node: &Json| {
        let patch = json!({
            "metadata": {"annotations": {CORDONED_BY_ANNOTATION: run}}, "spec": {"unschedulable": true},
        });
        Ok((!is_cordoned(node)).then_some(patch))
    };
    let object = subject.object.clone();
    let changed = subject.server.patch_with_retry(&subject.path, object, change).await?;
    Ok(CallSuccess { output: subject.uid_output(), changed: changed || is_done })
}

pub(in crate::kubernetes::actions) fn uncordon_action() -> Action {
    let spec = ActionSpec::new(
        "kubernetes.uncordon",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Reverts this run's `kubernetes.cordon`. A cordon set by anyone else is kept.",
    )
    .with_args(vec![node_arg()])
    .needs_permissions(REQUIRED_PERMISSIONS);
    Action::new(spec, uncordon)
        .with_commands(|on| {
            vec![format_kubectl_command(&[
                "uncordon",
                arg_or_placeholder(on.call, "node", "<node>"),
            ])]
        })
        .with_command_condition("this run cordoned it")
}

async fn uncordon(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let Some(subject) = FetchedObject::read_node_if_exists(on).await? else {
        return Ok(done_without_output(false));
    };
    let run = on.call.run.to_string();
    Ok(done_without_output(uncordon_if_owned(&subject, &run).await?))
}

/// Uncordons a node if this run cordoned it.
async fn uncordon_if_owned(subject: &FetchedObject, run: &str) -> Result<bool, Failure> {
    let change = |node: &Json| {
        let patch = json!({
            "metadata": {"annotations": {CORDONED_BY_ANNOTATION: null}}, "spec": {"unschedulable": null},
        });
        Ok((annotation(node, CORDONED_BY_ANNOTATION) == Some(run)).then_some(patch))
    };
    subject.server.patch_with_retry(&subject.path, subject.object.clone(), change).await
}
