//! `kubernetes.delete` deletes a Node or its Cluster API machine.
//!
//! If a controller manages the machine, it replaces the deleted one. Deleting a Node also removes its pods from the
//! API, even those that still run. A new object with the same name is never deleted.

use quorate_domain::rules::{
    action::{
        ActionSpec, ArgType, CallSuccess, ChangeScope, ErrorKind, Failure, InterruptedCallStatus,
        OnResume, RequiredRbacRule, Role,
    },
    expr::{Type, Value},
};
use serde_json::Value as Json;

use super::subject::{
    FetchedObject, arg_or_placeholder, format_kubectl_command, node_arg, uid_arg,
};
use crate::{
    dispatch::action::{Action, ActionContext, required_arg},
    kubernetes::{
        actions::{
            controllers::machine::{MachineLookup, is_terminated_by_karpenter},
            drain::own_pod,
        },
        objects::{
            KubeObjectClient, KubeRequestError, get_from_any_server, get_from_management_cluster,
        },
    },
};

const DELETABLE_KINDS: &[&str] = &["node", "machine"];

pub(in crate::kubernetes::actions) fn action() -> Action {
    let what = "The object to delete. `machine` deletes the Cluster API Machine, which shuts down the host and has \
        it replaced if it belongs to a set. For a node of Karpenter it deletes the Node, and Karpenter ends the machine. \
        `node` deletes only the Node object.";
    let spec = ActionSpec::new(
        "kubernetes.delete",
        ChangeScope::Nodes,
        OnResume::Probe,
        "Deletes a Node or its Cluster API Machine. This cannot be rolled back.",
    )
    .with_args(vec![
        required_arg("what", ArgType::Word(DELETABLE_KINDS), what),
        node_arg(),
        uid_arg(),
    ])
    .disrupts_node()
    .with_output(Type::record([("uid", Type::Str), ("path", Type::Str)]))
    .cannot_be_undone()
    .needs_permissions(&[
        RequiredRbacRule::new("", "nodes", &["get", "delete"]),
        RequiredRbacRule::new("", "pods", &["list"]),
        RequiredRbacRule::new("cluster.x-k8s.io", "machines", &["get", "delete"]),
    ])
    .with_role(Role::DeleteNode);
    Action::new(spec, delete_node_or_machine)
        .with_before_state(read_before_state)
        .with_probe(probe_effect)
        .with_commands(commands)
}

/// Records the path and UID of the object, so that no other object can be deleted.
async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    let subject = FetchedObject::read_node(on).await?;
    own_pod::ensure_absent_from(&subject).await?;
    let (path, object) = match on.call.text("what") {
        Some("machine") => find_node_machine(on, &subject).await?,
        Some(_) | None => (subject.path.clone(), subject.object.clone()),
    };
    let uid = object["metadata"]["uid"].as_str().unwrap_or_default();
    Ok(Value::map([("uid", Value::str(uid)), ("path", Value::str(path))]))
}

async fn delete_node_or_machine(
    on: ActionContext<'_>,
    before: &Value,
) -> Result<CallSuccess, Failure> {
    let (path, uid) = target_path_and_uid(before)?;
    let (server, object) = match read_object_to_delete(on, path).await {
        Err(refusal) if refusal.is_not_found() => return Ok(delete_output(before, false)),
        found => found?,
    };
    if object["metadata"]["deletionTimestamp"].is_string() {
        return Ok(delete_output(before, false));
    }
    server.delete(path, uid).await?;
    Ok(delete_output(before, true))
}

async fn probe_effect(
    on: ActionContext<'_>,
    before: &Value,
) -> Result<InterruptedCallStatus, Failure> {
    let (path, uid) = target_path_and_uid(before)?;
    Ok(match read_object_to_delete(on, path).await {
        Ok((_, object)) if is_live_with_uid(&object, uid) => {
            InterruptedCallStatus::not_done(format!("{path} still exists"))
        }
        Ok(_) => InterruptedCallStatus::Done(delete_output(before, true)),
        Err(refusal) if refusal.is_not_found() => {
            InterruptedCallStatus::Done(delete_output(before, true))
        }
        Err(refusal) => InterruptedCallStatus::Unknown(refusal.failure.message),
    })
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let node = arg_or_placeholder(on.call, "node", "<node>");
    if on.call.text("what") == Some("machine") {
        let machine = format_kubectl_command(&["delete", "machines.cluster.x-k8s.io", "<machine>"]);
        return vec![format!("{machine} [the Machine of {node:?}; with Karpenter, its Node]")];
    }
    vec![format_kubectl_command(&["delete", "node", node])]
}

/// Reads the object to delete, from the management cluster if it is a machine.
async fn read_object_to_delete(
    on: ActionContext<'_>,
    path: &str,
) -> Result<(KubeObjectClient, Json), KubeRequestError> {
    if path.starts_with("/api/v1/nodes/") {
        get_from_any_server(on.cluster, path).await
    } else {
        get_from_management_cluster(on.cluster, path).await
    }
}

/// Whether the object has this UID and is not being deleted.
fn is_live_with_uid(object: &Json, uid: &str) -> bool {
    object["metadata"]["uid"] == uid && object["metadata"]["deletionTimestamp"].is_null()
}

fn delete_output(before: &Value, changed: bool) -> CallSuccess {
    CallSuccess { output: before.clone(), changed }
}

fn target_path_and_uid(before: &Value) -> Result<(&str, &str), Failure> {
    let text = |name| before.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
    let unread = || {
        Failure::new(
            ErrorKind::Other,
            "the object to delete was not identified before the step began",
        )
    };
    text("path").zip(text("uid")).ok_or_else(unread)
}

/// The path and object whose deletion ends a node's machine.
async fn find_node_machine(
    on: ActionContext<'_>,
    subject: &FetchedObject,
) -> Result<(String, Json), Failure> {
    let refused = |why: &str| Err(Failure::new(ErrorKind::NotFound, why));
    match MachineLookup::for_node(on.cluster, subject).await? {
        MachineLookup::Found(FetchedObject { path, object, .. }) => Ok((path, object)),
        MachineLookup::Elsewhere => refused(
            "the node's Machine is managed from another cluster. Set `kubernetes.management` to that cluster",
        ),
        MachineLookup::None if is_terminated_by_karpenter(subject) => {
            Ok((subject.path.clone(), subject.object.clone()))
        }
        MachineLookup::None => {
            refused("the node has no Cluster API Machine annotation, and no finalizer of Karpenter")
        }
    }
}
