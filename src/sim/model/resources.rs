//! Simulated actions on any Kubernetes object, on pod logs and on Jobs. They use what a scenario has scripted.

use serde_json::{Value as Json, json};

use super::{action_failure, done_with_fields, nodes::require_api_server};
use crate::{
    objects::{ListMerge, merge},
    replies::{declares_change, describe_command},
    world::SimClusterModel,
};
use quorate_domain::rules::{
    action::{Call, CallSuccess, ErrorKind, Failure},
    expr::Value,
    scenario::ReplySource,
};
use quorate_targets::restoring_patch;

/// The API server's default for `spec.replicas`.
const DEFAULT_REPLICAS: i64 = 1;

pub(super) fn get(world: &SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let object = Value::from_json(&world.objects.read(call)?).unwrap_or(Value::Null);
    Ok(done_with_fields([("object", object)], false))
}

/// The output that a scale or a patch would have now.
pub(super) fn change_output(world: &SimClusterModel, call: &Call) -> Result<Value, Failure> {
    plan_change(world, call).map(|(_, done)| done.output)
}

/// Scales or patches an object.
pub(super) fn change(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let (object, done) = plan_change(world, call)?;
    world.objects.replace(call, object);
    Ok(done)
}

/// The object after a scale or a patch, and the call's result.
fn plan_change(world: &SimClusterModel, call: &Call) -> Result<(Json, CallSuccess), Failure> {
    let old = world.objects.read(call)?;
    let mut new = old.clone();
    let (previous, changed) = if let Some(wanted) = call.int("replicas") {
        if wanted < 0 {
            return Err(action_failure(ErrorKind::Invalid, "`replicas` must not be negative"));
        }
        merge(&mut new, &json!({"spec": {"replicas": wanted}}), ListMerge::Replace);
        let replicas = old["spec"]["replicas"].as_i64().unwrap_or(DEFAULT_REPLICAS);
        (Value::Int(replicas), replicas != wanted)
    } else {
        let (patch, lists) = requested_patch(call)?;
        merge(&mut new, &patch, lists);
        let reverse = Value::str(restoring_patch(&old, &new));
        (Value::map([("uid", Value::str("uid")), ("patch", reverse)]), old != new)
    };
    Ok((new, done_with_fields([("previous", previous)], changed)))
}

/// A call's `patch` or `restore`, without the `status` that the API server would ignore.
fn requested_patch(call: &Call) -> Result<(Json, ListMerge), Failure> {
    let group = call.text("kind").and_then(|kind| kind.split_once('.')).map(|(_, group)| group);
    let is_custom = group.is_some_and(|group| group.contains('.') && !group.ends_with(".k8s.io"));
    let (patch, lists) = match (call.args.get("patch"), call.args.get("restore")) {
        (Some(patch), None) if is_custom => (Some(patch.to_json()), ListMerge::Replace),
        (Some(patch), None) => (Some(patch.to_json()), ListMerge::ByName),
        (None, Some(previous)) => {
            let text = previous.get("patch").and_then(Value::as_str);
            (text.and_then(|text| serde_json::from_str::<Json>(text).ok()), ListMerge::Replace)
        }
        (Some(_), Some(_)) | (None, None) => (None, ListMerge::Replace),
    };
    let Some(Json::Object(mut fields)) = patch else {
        let message =
            "give either `patch`, or the output `previous` of an earlier patch as `restore`";
        return Err(action_failure(ErrorKind::Invalid, message));
    };
    fields.remove("status");
    Ok((Json::Object(fields), lists))
}

pub(super) fn evict(world: &SimClusterModel) -> Result<CallSuccess, Failure> {
    require_api_server(world).map(|()| done_with_fields([], true))
}

pub(super) fn read_log(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let pod = ["namespace", "name"].map(|name| call.text(name).unwrap_or_default()).join("/");
    let reply = world.next_reply(ReplySource::Log, &pod).unwrap_or_default();
    Ok(done_with_fields([("log", Value::str(reply.text.trim_end()))], false))
}

pub(super) fn run_job(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let reply =
        world.next_reply(ReplySource::Job, &describe_command(call, "image")).unwrap_or_default();
    let log = reply.text.trim_end();
    if let Some(code) = reply.code.filter(|code| *code != 0) {
        let message = format!("Job quorate-job exited with code {code}");
        return Err(Failure { output: log.to_owned(), ..Failure::new(ErrorKind::Tool, message) });
    }
    let output = [("name", Value::str("quorate-job")), ("log", Value::str(log))];
    Ok(done_with_fields(output, declares_change(call)))
}
