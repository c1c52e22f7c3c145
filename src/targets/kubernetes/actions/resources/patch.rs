//! `kubernetes.patch` changes fields of one object, and records the patch that restores them.
//!
//! That patch is derived from a server-side dry run, so it also covers what defaults and admission webhooks change. It
//! is kept as JSON text, because the nulls that remove added fields would be dropped from a journalled map.

use std::collections::BTreeSet;

use serde_json::{Map, Value as Json, json};

use super::{
    kind::{NAMED_KIND, Resource},
    protected::READ_ETCD_SET,
    subject::{
        ensure_unedited, fetch_changeable, fetch_recorded, invalid, kubectl_on_object, object_args,
        record_previous, recorded_output,
    },
};
use crate::{
    dispatch::action::{Action, ActionContext, optional_arg},
    kubernetes::{actions::nodes::subject::FetchedObject, objects::KubeRequestError},
};
use quorate_domain::{
    base::text,
    rules::{
        action::{
            ActionSpec, ArgType, Call, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume,
            RequiredRbacRule,
        },
        expr::{Type, Value},
    },
    run::change::{MAINTAINED_FIELDS, ObjectChange},
};

const MERGE_PATCH: &str = "merge-patch+json";
const STRATEGIC_MERGE_PATCH: &str = "strategic-merge-patch+json";
const EMPTY_PATCH: &str = "{}";
/// The size limit of the restoring patch, because it is journalled.
const PREVIOUS_BYTES_MAX: u64 = 32 << 10;
/// The length limit of an error message. The API server may quote the whole object in one.
const MESSAGE_BYTES_MAX: usize = 1024;
/// The most attempts on an object that its controller updates at the same time.
const SENDS_MAX: usize = 16;

pub(in crate::kubernetes::actions) fn action() -> Action {
    let patch = "The fields to set, as a strategic merge patch, or a JSON merge patch for a custom resource. \
        `null` removes a field.";
    let restore =
        "The output `previous` of an earlier patch, to revert it. Use it instead of `patch`.";
    let spec = ActionSpec::new(
        "kubernetes.patch",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Changes fields of one object. `previous` holds their old values, for `undo`. Secrets, Nodes, Machines \
         and the objects of a managed etcd are refused.",
    )
    .with_args(object_args([
        optional_arg("patch", ArgType::map(ArgType::Any), patch),
        optional_arg("restore", ArgType::map(ArgType::Text), restore),
    ]))
    .needs_literal("kind", |kind| Resource::parse_changeable(kind).map(drop))
    .with_output(Type::record([("previous", Type::record([("uid", Type::Str), ("patch", Type::Str)]))]))
    .titled("Change the {kind} {name}")
    .describes_its_change()
    .change_lasts_without_undo()
    .needs_permissions(&[
        RequiredRbacRule::new(NAMED_KIND, NAMED_KIND, &["get", "patch"]),
        READ_ETCD_SET,
    ]);
    Action::new(spec, patch_object).with_before_state(read_before_state).with_commands(commands)
}

async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    let request = PatchRequest::from_call(on.call)?;
    let mut found = fetch_changeable(on, "").await?;
    let patched = request.dry_run(&mut found).await?;
    let reverse = restoring_patch(&found.object, &patched);
    if reverse.len() as u64 > PREVIOUS_BYTES_MAX {
        let limit = text::bytes(PREVIOUS_BYTES_MAX);
        return Err(invalid(format!(
            "{} was left unchanged: the old values exceed the {limit} that a step can record",
            found.path
        )));
    }
    let previous = Value::map([("uid", Value::str(found.uid())), ("patch", Value::str(reverse))]);
    let kind = on.call.text("kind").unwrap_or_default();
    Ok(record_previous(&ObjectChange::between(kind, &found.object, &patched), previous))
}

async fn patch_object(on: ActionContext<'_>, before: &Value) -> Result<CallSuccess, Failure> {
    let (request, output) = (PatchRequest::from_call(on.call)?, recorded_output(before)?.clone());
    let reverse = output.get("previous").and_then(|previous| previous.get("patch"));
    let changed = reverse.and_then(Value::as_str) != Some(EMPTY_PATCH);
    if changed {
        let mut found = fetch_recorded(on, "", before).await?;
        // `restore` overwrites later edits, because a rollback must not stop halfway.
        let is_allowed = |object: &Json| match request.restores {
            None => ensure_unedited(before, object),
            Some(_) => Ok(()),
        };
        request.send_until_current(&mut found, PatchMode::Real, is_allowed).await?;
    }
    Ok(CallSuccess { output, changed })
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let request = PatchRequest::from_call(on.call).ok();
    let patch = request.as_ref().map_or_else(|| "<patch>".to_owned(), |it| it.patch.to_string());
    let resource = Resource::parse(on.call.text("kind").unwrap_or_default());
    let is_custom =
        resource.is_ok_and(|it| it.group.contains('.') && !it.group.ends_with(".k8s.io"));
    let format =
        if is_custom || on.call.args.contains_key("restore") { "merge" } else { "strategic" };
    vec![kubectl_on_object(on.call, "patch", &["--type", format, "-p", &patch])]
}

/// Whether a patch takes effect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PatchMode {
    Real,
    /// The server validates the patch, and changes nothing.
    DryRun,
}

/// The change that a call asks for.
struct PatchRequest<'c> {
    /// A JSON object whose `metadata`, if present, is an object too.
    patch: Json,
    /// The UID of the object whose old values `patch` restores. `None` for a user's patch.
    restores: Option<&'c str>,
}

impl<'c> PatchRequest<'c> {
    fn from_call(call: &'c Call) -> Result<Self, Failure> {
        let (patch, restores) = match (call.args.get("patch"), call.args.get("restore")) {
            (Some(patch), None) => (patch.to_json(), None),
            (None, Some(previous)) => {
                let field = |key: &str| previous.get(key).and_then(Value::as_str);
                let patch = field("patch").and_then(|text| serde_json::from_str::<Json>(text).ok());
                let wrong = || invalid("`restore` takes the output `previous` of an earlier patch");
                let (patch, uid) = patch.zip(field("uid")).ok_or_else(wrong)?;
                (patch, Some(uid))
            }
            (Some(_), Some(_)) | (None, None) => {
                return Err(invalid("give either `patch` or `restore`"));
            }
        };
        if !patch.is_object() || patch.get("metadata").is_some_and(|metadata| !metadata.is_object())
        {
            return Err(invalid("the patch and its `metadata` must be maps"));
        }
        Ok(Self { patch, restores })
    }

    /// The object as it would be after this request.
    async fn dry_run(&self, found: &mut FetchedObject) -> Result<Json, Failure> {
        if self.restores.is_some_and(|uid| uid != found.uid()) {
            return Ok(found.object.clone()); // The change is gone with the object that had it.
        }
        self.send_until_current(found, PatchMode::DryRun, |_| Ok(())).await
    }

    /// Patches exactly the version that was read and `is_allowed`. Reads the object again if it has changed since.
    async fn send_until_current(
        &self,
        found: &mut FetchedObject,
        mode: PatchMode,
        is_allowed: impl Fn(&Json) -> Result<(), Failure>,
    ) -> Result<Json, Failure> {
        let uid = found.uid().to_owned();
        for _ in 0..SENDS_MAX {
            is_allowed(&found.object)?;
            match self.send(found, mode).await {
                Ok(patched) => return Ok(patched),
                Err(refusal) if refusal.code() == 409 => {
                    found.object = found.server.get(&found.path).await?;
                }
                Err(refusal) => return Err(abbreviate(refusal)),
            }
            if found.uid() != uid {
                break;
            }
        }
        let message =
            format!("{} was left unchanged because another client keeps modifying it", found.path);
        Err(Failure::new(ErrorKind::Conflict, message))
    }

    async fn send(&self, found: &FetchedObject, mode: PatchMode) -> Result<Json, KubeRequestError> {
        let mut body = self.patch.clone();
        body["metadata"]["uid"] = json!(found.uid());
        let mut path = format!("{}?fieldManager=quorate&fieldValidation=Strict", found.path);
        body["metadata"]["resourceVersion"] = found.object["metadata"]["resourceVersion"].clone();
        if mode == PatchMode::DryRun {
            path.push_str("&dryRun=All");
        }
        if self.restores.is_none() {
            match found.server.patch(&path, STRATEGIC_MERGE_PATCH, &body).await {
                Err(refusal) if refusal.code() == 415 => {} // Custom resources do not support this format.
                answer => return answer,
            }
        }
        found.server.patch(&path, MERGE_PATCH, &body).await
    }
}

/// The merge patch that turns the object `new` back into `old`, as JSON text.
pub fn restoring_patch(old: &Json, new: &Json) -> String {
    Json::Object(reverse_patch("", old, new)).to_string()
}

/// The fields of the patch that turns `new` back into `old`. `at` is their path within the whole object.
fn reverse_patch(at: &str, old: &Json, new: &Json) -> Map<String, Json> {
    let keys: BTreeSet<&String> =
        [old, new].into_iter().filter_map(Json::as_object).flat_map(Map::keys).collect();
    let changes = keys.into_iter().filter_map(|key| {
        let (path, was, now) = (format!("{at}/{key}"), &old[key], &new[key]);
        if was == now || MAINTAINED_FIELDS.contains(&path.as_str()) {
            return None;
        }
        // Remove only the labels and annotations that were added, because others may add theirs in the meantime.
        let is_shared = was.is_null() && matches!(key.as_str(), "labels" | "annotations");
        if now.is_object() && (was.is_object() || is_shared) {
            let inner = reverse_patch(&path, was, now);
            return (!inner.is_empty()).then(|| (key.clone(), Json::Object(inner)));
        }
        Some((key.clone(), was.clone()))
    });
    changes.collect()
}

/// Cuts the middle out of a long error message. Its end gives the reason.
fn abbreviate(refusal: KubeRequestError) -> Failure {
    let mut failure = refusal.failure;
    let message = &mut failure.message;
    if message.len() > MESSAGE_BYTES_MAX {
        let head = message.floor_char_boundary(MESSAGE_BYTES_MAX / 2);
        let tail = message.ceil_char_boundary(message.len() - MESSAGE_BYTES_MAX / 2);
        message.replace_range(head..tail, "…");
    }
    failure
}
