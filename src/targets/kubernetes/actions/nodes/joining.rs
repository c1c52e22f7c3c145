//! `kubernetes.node` and `kubernetes.forget_node` find and delete the Node of a joining host.
//!
//! The Node does not exist when a join is planned, so it is identified by its machine instead of its uid. A Node that
//! another machine registered under the same name is never deleted.

use std::time::Duration;

use serde_json::Value as Json;

use super::subject::{annotation, arg_or_placeholder, format_kubectl_command};
use crate::{
    dispatch::action::{Action, ActionContext, done_without_output, optional_arg, required_arg},
    host::remote::{connect, machine_identity},
    kubernetes::objects::{KubeObjectClient, get_from_any_server, validate_object_name},
};
use quorate_domain::{
    base::{id::RunId, time::Time},
    rules::{
        action::{
            ActionSpec, ArgSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume,
            RequiredRbacRule,
        },
        expr::{Type, Value},
    },
};

/// If a Node has this annotation set to `true`, reverting its join leaves the host's services and certificates in
/// place.
const KEEP_SERVICES_ANNOTATION: &str = "quorate.dev/keep-services";

const PREEXISTING_NODE_MESSAGE: &str =
    "`new` refuses to delete a node that existed before this run.";
/// How far the API server's clock may be behind quorate's.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(5);

fn creation_time(node: &Json) -> Option<Time> {
    node["metadata"]["creationTimestamp"].as_str()?.parse().ok()
}

/// Whether the Node may predate the run. The machine ID cannot show that, because a kubelet takes over any Node with
/// its name and writes its own ID.
fn may_predate_run(node: &Json, run: RunId) -> bool {
    let began = run.0.get_timestamp().and_then(|at| i64::try_from(at.to_unix().0).ok());
    creation_time(node)
        .zip(began)
        .is_none_or(|(made, began)| made.after(MAX_CLOCK_SKEW) < Time(began * 1000))
}

fn host_and_name_args() -> Vec<ArgSpec> {
    vec![
        required_arg("host", ArgType::Host, "The host."),
        required_arg("name", ArgType::Text, "The current or future name of the host's node."),
    ]
}

/// Reads the Node that the call names, if it exists.
async fn read_named_node(
    on: ActionContext<'_>,
) -> Result<Option<(KubeObjectClient, String, Json)>, Failure> {
    let path = format!(
        "/api/v1/nodes/{}",
        validate_object_name(on.call.text("name").unwrap_or_default())?
    );
    match get_from_any_server(on.cluster, &path).await {
        Ok((server, node)) => Ok(Some((server, path, node))),
        Err(refusal) if refusal.is_not_found() => Ok(None),
        Err(refusal) => Err(refusal.into()),
    }
}

/// Whether the Node belongs to the call's host: by machine ID if both are known, or else by provider ID or address.
async fn is_on_host(on: ActionContext<'_>, node: &Json) -> Result<bool, Failure> {
    // A host that is not in the inventory is named after its node, and each connection to it checks the machine ID.
    // Comparing the names is therefore enough.
    let host = on.call.text("host").unwrap_or_default();
    if on.cluster.node_template.is_some() && !on.cluster.hosts.contains_key(host) {
        return Ok(node["metadata"]["name"] == host);
    }
    let name = on.host()?;
    connect(on.cluster, name).await;
    let reported = node["status"]["nodeInfo"]["machineID"].as_str().unwrap_or_default();
    if let Some((reported, own)) =
        uuid::Uuid::parse_str(reported).ok().zip(machine_identity(on.cluster, name))
    {
        return Ok(reported == own.id);
    }
    let Some(host) = on.cluster.hosts.get(name) else { return Ok(false) };
    let is =
        |own: &Option<String>, reported: &Json| own.as_deref().is_some_and(|own| reported == own);
    let mut addresses = node["status"]["addresses"].as_array().into_iter().flatten();
    Ok(is(&host.provider_id, &node["spec"]["providerID"])
        || addresses.any(|address| is(&host.address, &address["address"])))
}

pub(in crate::kubernetes::actions) fn read_node_action() -> Action {
    let spec = ActionSpec::read_only(
        "kubernetes.node",
        "Reads whether a node with this name exists, whether it belongs to the host, whether it is Ready, and \
         when it was created.",
    )
    .with_args(host_and_name_args())
    .with_output(Type::record([
        ("there", Type::Bool),
        ("on_host", Type::Bool),
        ("ready", Type::Bool),
        ("keeps_services", Type::Bool),
        ("made_at", Type::Time),
    ]))
    .needs_permissions(&[RequiredRbacRule::new("", "nodes", &["get"])]);
    Action::new(spec, read_node)
}

async fn read_node(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let node = read_named_node(on).await?.map_or(Json::Null, |(.., node)| node);
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    let facts = [
        ("there", !node.is_null()),
        ("on_host", is_on_host(on, &node).await?),
        (
            "ready",
            conditions
                .any(|condition| condition["type"] == "Ready" && condition["status"] == "True"),
        ),
        ("keeps_services", annotation(&node, KEEP_SERVICES_ANNOTATION) == Some("true")),
    ];
    let made = creation_time(&node);
    let facts = facts.map(|(name, is)| (name, Value::Bool(is))).into_iter();
    Ok(CallSuccess::new(facts.chain(made.map(|at| ("made_at", Value::Time(at.0)))), false))
}

pub(in crate::kubernetes::actions) fn forget_node_action() -> Action {
    let spec = ActionSpec::new(
        "kubernetes.forget_node",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Deletes the node that a host registered under this name, if it exists. Stop the kubelet first, or it \
         registers the node again.",
    )
    .with_args([host_and_name_args(), vec![optional_arg("only", ArgType::Word(&["new"]), PREEXISTING_NODE_MESSAGE)]].concat())
    .cannot_be_undone()
    .needs_permissions(&[RequiredRbacRule::new("", "nodes", &["get", "delete"])]);
    Action::new(spec, forget_node).with_commands(forget_node_commands)
}

async fn forget_node(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let Some((server, path, node)) = read_named_node(on).await? else {
        return Ok(done_without_output(false));
    };
    if !is_on_host(on, &node).await? {
        let host = on.call.text("host").unwrap_or_default();
        let message = format!("{path} does not belong to host {host}, so it was not deleted");
        return Err(Failure::new(ErrorKind::RefusedByGuard, message).before_any_change());
    }
    if on.call.text("only").is_some() && may_predate_run(&node, on.call.run) {
        let message = format!(
            "{path} existed before this run, so it was not deleted. Check which host it belongs to"
        );
        return Err(Failure::new(ErrorKind::RefusedByGuard, message).before_any_change());
    }
    match server.delete(&path, node["metadata"]["uid"].as_str().unwrap_or_default()).await {
        Err(refusal) if !refusal.is_not_found() => Err(refusal.into()),
        deleted => Ok(done_without_output(deleted.is_ok())),
    }
}

fn forget_node_commands(on: ActionContext<'_>) -> Vec<String> {
    vec![format_kubectl_command(&[
        "delete",
        "node",
        arg_or_placeholder(on.call, "name", "<node>"),
        "--ignore-not-found",
    ])]
}
