//! `kubernetes.delete_pods` and `kubernetes.delete_jobs` delete the objects of a namespace that match a selection.
//!
//! The objects are listed, and journalled with their UIDs, before any is deleted. One is deleted only if it is on that
//! list and still matches, so neither a retry nor a late approval reaches an object that appeared since.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt as _, stream};
use serde_json::json;

use super::{
    protected::{READ_ETCD_SET, ensure_unprotected},
    selection::{Selection, selection_args},
    subject::{connect, invalid},
};
use crate::{
    dispatch::action::{Action, ActionContext, required_arg},
    kubernetes::{
        actions::nodes::subject::{MIRROR_ANNOTATION, arg_or_placeholder, format_kubectl_command},
        objects::{KubeObjectClient, validate_object_name},
    },
};
use quorate_domain::{
    base::text,
    rules::{
        action::{
            ActionSpec, ArgType, CallSuccess, ChangeScope, Failure, OnResume, RequiredRbacRule,
            int_value, string_list,
        },
        expr::{Type, Value},
    },
    run::change::{DELETED_FIELD, ObjectChange},
};

/// The most deletions in flight.
const CONCURRENCY: usize = 8;

pub(in crate::kubernetes::actions) fn delete_pods_action() -> Action {
    let help = "Deletes up to 5,000 pods, with their grace periods and regardless of disruption budgets. Static pods \
        and the pods of a managed etcd are refused.";
    let spec = deletion_spec("kubernetes.delete_pods", help)
        .titled("Delete pods {place}")
        .needs_permissions(&[RequiredRbacRule::new("", "pods", &["delete", "list"])]);
    deletion_action(spec, "pod")
}

pub(in crate::kubernetes::actions) fn delete_jobs_action() -> Action {
    let spec = deletion_spec(
        "kubernetes.delete_jobs",
        "Deletes up to 5,000 Jobs. Kubernetes then deletes their pods.",
    )
    .titled("Delete Jobs {place}")
    .needs_permissions(&[
        RequiredRbacRule::new("batch", "jobs", &["delete", "list"]),
        READ_ETCD_SET,
    ]);
    deletion_action(spec, "job")
}

fn deletion_spec(name: &'static str, help: &'static str) -> ActionSpec {
    let namespace = required_arg("namespace", ArgType::Text, "The namespace.");
    ActionSpec::new(name, ChangeScope::Nodes, OnResume::Rerun, help)
        .with_args([namespace].into_iter().chain(selection_args()).collect())
        .with_output(Type::record([(DELETED_FIELD, Type::list(Type::Str)), ("count", Type::Int)]))
        .with_timeout(Duration::from_mins(10))
        .describes_its_change()
        .writes_survive_rollback()
}

fn deletion_action(spec: ActionSpec, kind: &'static str) -> Action {
    Action::new(spec, async move |on: ActionContext<'_>, before: &Value| {
        delete(on, kind, before).await
    })
    .with_before_state(async move |on: ActionContext<'_>| list_selected(on, kind).await)
    .with_commands(move |on| {
        let namespace = arg_or_placeholder(on.call, "namespace", "<namespace>");
        let command = format_kubectl_command(&["-n", namespace, "delete", kind]);
        vec![format!("{command} [each selected {kind}, by name]")]
    })
}

async fn list_selected(on: ActionContext<'_>, kind: &str) -> Result<Value, Failure> {
    let (_, objects) = select(on, kind, &connect(on).await?, None).await?;
    let namespace = on.call.text("namespace").unwrap_or_default();
    Ok(Value::map([ObjectChange::deletion(kind, namespace, objects).to_entry()]))
}

/// The API path of the collection, and the name and UID of each selected object that is not being deleted yet.
/// Fails if one is protected. With `among`, objects with other UIDs are ignored.
async fn select(
    on: ActionContext<'_>,
    kind: &str,
    server: &KubeObjectClient,
    among: Option<BTreeSet<&str>>,
) -> Result<(String, Vec<(String, String)>), Failure> {
    let mut found = Vec::new();
    let mut selection = Selection::for_deletion(kind, on.call)?;
    selection.uids = among.or(selection.uids);
    let keep = |object: serde_json::Value| {
        let metadata = &object["metadata"];
        if metadata["deletionTimestamp"].is_null() {
            let mirror = &metadata["annotations"][MIRROR_ANNOTATION];
            let [name, namespace, uid] = ["name", "namespace", "uid"].map(|key| &metadata[key]);
            found.push(json!({"metadata": {
                "name": name, "namespace": namespace, "uid": uid, "annotations": {MIRROR_ANNOTATION: mirror},
            }}));
        }
        Ok(())
    };
    let path = selection.for_each(server, keep).await?;
    let (plural, mut objects) = (format!("{kind}s"), Vec::new());
    for object in found {
        ensure_unprotected(on.cluster, server, &plural, &object).await?;
        let field = |key: &str| object["metadata"][key].as_str().unwrap_or_default();
        objects.push((validate_object_name(field("name"))?.to_owned(), field("uid").to_owned()));
    }
    Ok((path, objects))
}

async fn delete(on: ActionContext<'_>, kind: &str, before: &Value) -> Result<CallSuccess, Failure> {
    let listed = ObjectChange::in_state(before).and_then(|change| change.deletes);
    let listed =
        listed.ok_or_else(|| invalid("the objects were not listed").before_any_change())?;
    let uids = listed.iter().map(|(_, uid)| uid.as_str()).collect();
    let server = connect(on).await.map_err(Failure::before_any_change)?;
    let (path, objects) =
        select(on, kind, &server, Some(uids)).await.map_err(Failure::before_any_change)?;
    let mut deleted = Vec::new();
    if on.call.is_repeated && objects.len() < listed.len() {
        deleted = find_deleted(&server, &path, listed).await?;
    }
    let (total, server, path) = (deleted.len() + objects.len(), &server, &path);
    let mut results =
        stream::iter(objects)
            .map(|(name, uid)| async move {
                (server.delete(&format!("{path}/{name}"), &uid).await, name)
            })
            .buffered(CONCURRENCY);
    // One object that cannot be deleted must not keep the others.
    let mut failure = None;
    while let Some((result, name)) = results.next().await {
        match result {
            Ok(()) => deleted.push(name),
            Err(refusal) if refusal.is_not_found() || refusal.code() == 409 => {} // Gone, or replaced.
            Err(refusal) if refusal.failure.may_be_transient() => {
                failure = Some(refusal.failure);
                break;
            }
            Err(refusal) => failure = failure.or(Some(refusal.failure)),
        }
    }
    match failure {
        None => Ok(deletion_result(deleted)),
        Some(failure) => {
            let count = text::count(total, kind);
            let message = format!("deleted {} of {count}: {}", deleted.len(), failure.message);
            Err(Failure { message, ..failure })
        }
    }
}

/// The names of the `listed` objects that are gone or being deleted. An interrupted call has left no other record of
/// them. The query has no selector, because an object that no longer matches one still exists.
async fn find_deleted(
    server: &KubeObjectClient,
    path: &str,
    listed: Vec<(String, String)>,
) -> Result<Vec<String>, Failure> {
    let mut deleted: BTreeMap<_, _> = listed.into_iter().map(|(name, uid)| (uid, name)).collect();
    let keep_absent = |object: serde_json::Value| {
        let metadata = &object["metadata"];
        if metadata["deletionTimestamp"].is_null() {
            deleted.remove(metadata["uid"].as_str().unwrap_or_default());
        }
        Ok(())
    };
    server.list_in_pages(path, &[], keep_absent).await?;
    Ok(deleted.into_values().collect())
}

/// The result of deleting the objects with these names.
pub fn deletion_result(mut names: Vec<String>) -> CallSuccess {
    names.sort_unstable();
    let (count, changed) = (int_value(names.len()), !names.is_empty());
    let names = string_list(names);
    CallSuccess::new([(DELETED_FIELD, names), ("count", count)], changed)
}
