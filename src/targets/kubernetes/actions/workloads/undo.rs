//! `kubernetes.rollout_undo` returns a workload's pod template to an earlier revision.
//!
//! The whole template is replaced, so what the later revision added is removed. After a rollback, the previous revision
//! is the one that failed. The workload is therefore marked, and a second rollback needs an explicit revision.

use std::time::Duration;

use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep};

use super::workload;
use crate::{
    dispatch::{
        action::{Action, ActionContext, optional_arg},
        deadline::effect_time_remaining,
    },
    kubernetes::{
        actions::{
            nodes::subject::{annotation, arg_or_placeholder, format_kubectl_command},
            resources::{
                protected::{READ_ETCD_SET, ensure_unprotected},
                subject::invalid,
            },
        },
        objects::{KubeObjectClient, get_from_any_server},
        statefulset::array_items,
    },
};
use quorate_domain::{
    base::text,
    rules::{
        action::{
            ActionSpec, ArgType, Call, CallSuccess, ChangeScope, EARLY_OUTPUT_FIELD, ErrorKind,
            Failure, OnResume, RequiredRbacRule,
        },
        expr::{Type, Value},
        playbook::parse::sha256_hex,
    },
    run::change::{FieldChange, ObjectChange, canonical_text},
};

/// Holds the digest of the template that quorate last rolled back to.
const ROLLED_BACK_ANNOTATION: &str = "quorate.dev/rolled-back-to";
const REVISION_ANNOTATION: &str = "deployment.kubernetes.io/revision";
/// The size limit of a template as JSON, because it is journalled.
const TEMPLATE_BYTES_MAX: u64 = 128 << 10;
/// How long a `StatefulSet`'s controller gets to replace the unready pods of another revision.
const UNBLOCK_TIMEOUT: Duration = Duration::from_secs(30);
const UNBLOCK_POLL_INTERVAL: Duration = Duration::from_secs(1);

const PERMISSIONS: [RequiredRbacRule; 7] = [
    RequiredRbacRule::new("apps", "daemonsets", &["get", "patch"]),
    RequiredRbacRule::new("apps", "deployments", &["get", "patch"]),
    RequiredRbacRule::new("apps", "statefulsets", &["get", "patch"]),
    RequiredRbacRule::new("apps", "replicasets", &["list"]),
    RequiredRbacRule::new("apps", "controllerrevisions", &["list"]),
    RequiredRbacRule::new("", "pods", &["list"]),
    READ_ETCD_SET,
];

pub(in crate::kubernetes::actions) fn action() -> Action {
    let revision = optional_arg(
        "to_revision",
        ArgType::Int,
        "The revision to return to. By default, the previous one.",
    );
    let spec = ActionSpec::new(
        "kubernetes.rollout_undo",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Returns the pod template of a Deployment, DaemonSet or StatefulSet to an earlier revision, without waiting \
         for its pods. It fails if an unready pod keeps a StatefulSet from rolling back. It does not undo its own \
         rollback. A managed etcd is refused.",
    )
    .titled("Roll back the {kind} {name}")
    .with_args(workload::workload_args().into_iter().chain([revision]).collect())
    .with_output(Type::record([("from_revision", Type::Int), ("to_revision", Type::Int)]))
    .describes_its_change()
    .change_lasts_without_undo()
    .needs_permissions(&PERMISSIONS);
    Action::new(spec, rollout_undo).with_before_state(read_before_state).with_commands(commands)
}

async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    let (server, _, object) = fetch(on).await?;
    plan_rollback(on.call, &object, &read_revisions(on.call, &server, &object).await?)
}

async fn rollout_undo(on: ActionContext<'_>, before: &Value) -> Result<CallSuccess, Failure> {
    let (server, path, object) = fetch(on).await.map_err(Failure::before_any_change)?;
    server.patch_with_retry(&path, object, |object| rollback_patch(object, before)).await?;
    if on.call.text("kind") == Some("statefulset") {
        ensure_rollout_unblocked(on.call, &server, &path).await?;
    }
    Ok(rollback_result(before))
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let what = workload::kind_and_name(on.call);
    let revision = on.call.args.get("to_revision").and_then(Value::to_text);
    let mut words = vec![
        "-n",
        arg_or_placeholder(on.call, "namespace", "<namespace>"),
        "rollout",
        "undo",
        &what,
    ];
    words.extend(revision.iter().flat_map(|number| ["--to-revision", number]));
    vec![format_kubectl_command(&words)]
}

/// Reads the workload. Fails if it is protected.
async fn fetch(on: ActionContext<'_>) -> Result<(KubeObjectClient, String, Json), Failure> {
    let path = workload::api_path(on.call)?;
    let (server, object) = get_from_any_server(on.cluster, &path).await?;
    let plural = format!("{}s", on.call.text("kind").unwrap_or_default());
    ensure_unprotected(on.cluster, &server, &plural, &object).await?;
    Ok((server, path, object))
}

/// The number and the pod template of each revision that the workload's controller has kept.
async fn read_revisions(
    call: &Call,
    server: &KubeObjectClient,
    workload: &Json,
) -> Result<Vec<(i64, Json)>, Failure> {
    let is_deployment = call.text("kind") == Some("deployment");
    let resource = if is_deployment { "replicasets" } else { "controllerrevisions" };
    let path = format!(
        "/apis/apps/v1/namespaces/{}/{resource}",
        call.text("namespace").unwrap_or_default()
    );
    let mut revisions = Vec::new();
    let keep = |mut item: Json| {
        // A ControllerRevision has a copy of its workload's annotations, which may include a Deployment's revision.
        let number = if is_deployment {
            annotation(&item, REVISION_ANNOTATION).and_then(|text| text.parse().ok())
        } else {
            item["revision"].as_i64()
        };
        let template =
            item.pointer_mut(if is_deployment { "/spec/template" } else { "/data/spec/template" });
        if let Some((number, template)) = number.zip(template) {
            // The controllers add these to their copy.
            for (parent, key) in [("", "$patch"), ("/metadata/labels", "pod-template-hash")] {
                template
                    .pointer_mut(parent)
                    .and_then(Json::as_object_mut)
                    .map(|fields| fields.remove(key));
            }
            revisions.push((number, template.take()));
        }
    };
    for_each_owned(server, &path, workload, keep).await?;
    Ok(revisions)
}

/// Passes the objects under `path` that the workload owns to `take`.
async fn for_each_owned(
    server: &KubeObjectClient,
    path: &str,
    workload: &Json,
    mut take: impl FnMut(Json),
) -> Result<(), Failure> {
    let labels = workload["spec"]["selector"]["matchLabels"].as_object().into_iter().flatten();
    let labels = labels.filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?)));
    let selector = labels.collect::<Vec<_>>().join(",");
    let take_own = |item: Json| {
        let is_own = array_items(&item["metadata"]["ownerReferences"])
            .any(|it| it["uid"] == workload["metadata"]["uid"]);
        if is_own {
            take(item);
        }
        Ok(())
    };
    server.list_in_pages(path, &[("labelSelector", &selector)], take_own).await
}

/// Fails if a `StatefulSet` keeps an unready pod of another revision. Its controller waits for such a pod to become
/// ready instead of replacing it, unless it manages pods in parallel and by rolling updates.
async fn ensure_rollout_unblocked(
    call: &Call,
    server: &KubeObjectClient,
    path: &str,
) -> Result<(), Failure> {
    let namespace = call.text("namespace").unwrap_or_default();
    let pods_path = format!("/api/v1/namespaces/{namespace}/pods");
    // Finish before the step's timeout, so that the failure names the pods.
    let limit =
        effect_time_remaining().map_or(UNBLOCK_TIMEOUT, |left| UNBLOCK_TIMEOUT.min(left / 2));
    let until = Instant::now() + limit;
    loop {
        let set = server.get(path).await?;
        let (spec, status) = (&set["spec"], &set["status"]);
        if spec["podManagementPolicy"] == "Parallel" && spec["updateStrategy"]["type"] != "OnDelete"
        {
            return Ok(());
        }
        let is_observed = status["observedGeneration"] == set["metadata"]["generation"];
        let mut blocking = Vec::new();
        let note_blocking = |pod: Json| {
            if is_outdated_and_unready(&pod, &status["updateRevision"]) {
                blocking.extend(pod["metadata"]["name"].as_str().map(str::to_owned));
            }
        };
        for_each_owned(server, &pods_path, &set, note_blocking).await?;
        if is_observed && blocking.is_empty() {
            return Ok(());
        }
        if Instant::now() >= until {
            let cause = if is_observed {
                let mut words = vec!["-n", namespace, "delete", "pod"];
                words.extend(blocking.iter().map(String::as_str));
                format!(
                    "its controller does not replace pods that are not ready. Delete them: {}",
                    format_kubectl_command(&words)
                )
            } else {
                "its controller has not seen the change. Check that kube-controller-manager is running".to_owned()
            };
            let name = ObjectChange::between("statefulset", &set, &set).subject();
            let message = format!("the pod template of the {name} was rolled back, but {cause}");
            return Err(Failure::new(ErrorKind::Other, message));
        }
        sleep(UNBLOCK_POLL_INTERVAL).await;
    }
}

/// Whether a pod is of another revision, is not ready, and is not being deleted.
fn is_outdated_and_unready(pod: &Json, revision: &Json) -> bool {
    let is_ready = array_items(&pod["status"]["conditions"])
        .any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
    !is_ready
        && pod["metadata"]["labels"]["controller-revision-hash"] != *revision
        && pod["metadata"]["deletionTimestamp"].is_null()
}

fn digest_of(template: &Json) -> String {
    sha256_hex(&canonical_text(template).unwrap_or_default())
}

/// Chooses the revision to return to, and returns the `before` state of the rollback.
pub fn plan_rollback(
    call: &Call,
    workload: &Json,
    revisions: &[(i64, Json)],
) -> Result<Value, Failure> {
    let kind = call.text("kind").unwrap_or_default();
    let name = ObjectChange::between(kind, workload, workload).subject();
    let current = digest_of(&workload["spec"]["template"]);
    if workload["spec"]["paused"] == true {
        return Err(invalid(format!(
            "the {name} cannot be rolled back while its rollout is paused"
        )));
    }
    let is_current = |revision: &&(i64, Json)| digest_of(&revision.1) == current;
    let numbers = || revisions.iter().map(|(number, _)| *number);
    // The controller may not have seen the current template yet.
    let from = revisions.iter().filter(is_current).map(|(number, _)| *number).max();
    let from = from.unwrap_or_else(|| numbers().max().unwrap_or(0) + 1);
    let target = match call.int("to_revision") {
        Some(wanted) => revisions.iter().find(|(number, _)| *number == wanted).ok_or_else(|| {
            invalid(format!(
                "the {name} has no revision {wanted}. It has {}",
                text::list(numbers())
            ))
        }),
        None if annotation(workload, ROLLED_BACK_ANNOTATION) == Some(&current) => {
            Err(Failure::new(
                ErrorKind::RefusedByGuard,
                format!(
                    "quorate has already rolled back the {name}, so its previous revision is the one that failed. Find out \
                 why that did not help, or give `to_revision`"
                ),
            ))
        }
        None => {
            let earlier = revisions.iter().filter(|revision| !is_current(revision));
            earlier
                .max_by_key(|(number, _)| *number)
                .ok_or_else(|| invalid(format!("the {name} has no earlier revision")))
        }
    };
    let (to, template) = target?;
    let stored = template.to_string();
    if stored.len() as u64 > TEMPLATE_BYTES_MAX {
        return Err(invalid(format!(
            "the pod template of the {name} exceeds {}",
            text::bytes(TEMPLATE_BYTES_MAX)
        )));
    }
    let mut after = workload.clone();
    after["spec"]["template"].clone_from(template);
    let mut change = ObjectChange::between(kind, workload, &after);
    for field in &mut change.fields {
        field.name =
            field.name.trim_start_matches("spec.template.").trim_start_matches("spec.").to_owned();
    }
    if !change.fields.is_empty() {
        change.fields.insert(0, FieldChange::new("revision", "", &json!(from), &json!(to)));
    }
    let output =
        Value::map([("from_revision", Value::Int(from)), ("to_revision", Value::Int(*to))]);
    let states = [
        ("current", Value::str(current)),
        ("template", Value::str(stored)),
        (EARLY_OUTPUT_FIELD, output),
    ];
    Ok(Value::map(states.into_iter().chain([change.to_entry()])))
}

/// The merge patch that carries out a planned rollback. `None` if the workload already has the template.
pub fn rollback_patch(workload: &Json, before: &Value) -> Result<Option<Json>, Failure> {
    let field = |name: &str| before.get(name).and_then(Value::as_str).unwrap_or_default();
    let template: Json = serde_json::from_str(field("template"))
        .map_err(|_| invalid("the earlier revision was not recorded").before_any_change())?;
    let (own, wanted) = (&workload["spec"]["template"], digest_of(&template));
    if digest_of(own) == wanted {
        return Ok(None);
    }
    let planned = ObjectChange::in_state(before).unwrap_or_default();
    if digest_of(own) != field("current") || workload["metadata"]["uid"] != planned.uid.as_str() {
        let message = format!(
            "someone else has changed the pod template of the {}. It was left as it is",
            planned.subject()
        );
        return Err(Failure::new(ErrorKind::Conflict, message).before_any_change());
    }
    let metadata = json!({"annotations": {ROLLED_BACK_ANNOTATION: wanted}});
    Ok(Some(json!({"metadata": metadata, "spec": {"template": replacing_patch(own, &template)}})))
}

/// The result of a planned rollback that was carried out.
pub fn rollback_result(before: &Value) -> CallSuccess {
    let changed = ObjectChange::in_state(before).is_some_and(|change| !change.fields.is_empty());
    CallSuccess { output: before.get(EARLY_OUTPUT_FIELD).cloned().unwrap_or(Value::Null), changed }
}

/// The JSON merge patch that replaces `old` with `new`.
fn replacing_patch(old: &Json, new: &Json) -> Json {
    let (Some(old), Some(new)) = (old.as_object(), new.as_object()) else { return new.clone() };
    let removed =
        old.keys().filter(|key| !new.contains_key(*key)).map(|key| (key.clone(), Json::Null));
    let set = new.iter().map(|(key, value)| {
        (key.clone(), replacing_patch(old.get(key).unwrap_or(&Json::Null), value))
    });
    removed.chain(set).collect()
}
