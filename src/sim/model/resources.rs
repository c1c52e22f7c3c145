//! Simulated actions on any Kubernetes object, on pod logs and on Jobs. They use what a scenario has scripted.

use serde_json::{Value as Json, json};

use super::nodes::require_api_server;
use crate::{
    objects::{ListMerge, SimObject, merge},
    replies::{declares_change, describe_command},
    world::SimClusterModel,
};
use quorate_domain::rules::{
    action::{Call, CallSuccess, EARLY_OUTPUT_FIELD, ErrorKind, Failure},
    expr::Value,
    scenario::ReplySource,
};
use quorate_domain::run::change::{CHANGE_FIELD, ObjectChange};
use quorate_targets::{
    Listing, ObjectEvent, Selection, deletion_result, events_result, plan_rollback,
    restoring_patch, rollback_patch, rollback_result, scale_change,
};

/// The argument in which a model gets its call's `before` state.
const BEFORE_ARGUMENT: &str = "before";

/// The API server's default for `spec.replicas`.
const DEFAULT_REPLICAS: i64 = 1;

pub(super) fn get(world: &SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let object = Value::from_json(&world.objects.read(call)?.fields).unwrap_or(Value::Null);
    Ok(CallSuccess::new([("object", object)], false))
}

pub(super) fn list(world: &SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let (kind, mut listing) = (call.text("kind").unwrap_or_default(), Listing::new(call));
    for object in world.objects.select(kind, &Selection::from_call(kind, call)?)? {
        listing.add(object)?;
    }
    Ok(listing.finish())
}

pub(super) fn read_events(world: &SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let events = world.objects.read(call).map_or_default(|object| object.events);
    Ok(events_result(&events.iter().map(ObjectEvent::from_json).collect::<Vec<_>>()))
}

pub(super) fn read_before_change(world: &SimClusterModel, call: &Call) -> Result<Value, Failure> {
    let (_, change, done) = plan_change(world, call)?;
    Ok(Value::map([change.to_entry(), (EARLY_OUTPUT_FIELD, done.output)]))
}

pub(super) fn read_before_deletion(world: &SimClusterModel, call: &Call) -> Result<Value, Failure> {
    Ok(Value::map([plan_deletion(world, call)?.to_entry()]))
}

pub(super) fn read_before_rollback(world: &SimClusterModel, call: &Call) -> Result<Value, Failure> {
    let workload = read_workload(world, call)?;
    plan_rollback(call, &workload.fields, &workload.revisions)
}

/// Gives an action that works from its `before` state that state as an argument, since models get only the call.
pub(crate) fn with_planned_change(mut call: Call, before: &Value) -> Call {
    if before.get(CHANGE_FIELD).is_some() {
        call.args.insert(BEFORE_ARGUMENT.into(), before.clone());
    }
    call
}

fn planned_state(call: &Call) -> &Value {
    call.args.get(BEFORE_ARGUMENT).unwrap_or(&Value::Null)
}

fn plan_deletion(world: &SimClusterModel, call: &Call) -> Result<ObjectChange, Failure> {
    let kind = if call.action.ends_with("jobs") { "job" } else { "pod" };
    let found = world.objects.select(kind, &Selection::for_deletion(kind, call)?)?;
    let field =
        |object: &Json, key: &str| object["metadata"][key].as_str().unwrap_or_default().to_owned();
    let found = found.into_iter().map(|object| (field(object, "name"), field(object, "uid")));
    Ok(ObjectChange::deletion(kind, call.text("namespace").unwrap_or_default(), found.collect()))
}

pub(super) fn delete(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let listed = ObjectChange::in_state(planned_state(call))
        .and_then(|change| change.deletes)
        .unwrap_or_default();
    let selected = plan_deletion(world, call)?.deletes.unwrap_or_default();
    let (names, uids) = selected.into_iter().filter(|object| listed.contains(object)).unzip();
    world.objects.delete(&uids);
    Ok(deletion_result(names))
}

/// The workload that a call names. In a scenario without objects, it has two revisions.
fn read_workload(world: &SimClusterModel, call: &Call) -> Result<SimObject, Failure> {
    let mut workload = world.objects.read(call)?;
    if !world.objects.are_defined() {
        workload.revisions =
            [1, 2].map(|number| (number, json!({"metadata": {"name": number}}))).into();
        workload.fields["spec"]["template"] = workload.revisions[1].1.clone();
    }
    Ok(workload)
}

pub(super) fn undo_rollout(
    world: &mut SimClusterModel,
    call: &Call,
) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let mut workload = read_workload(world, call)?.fields;
    if let Some(patch) = rollback_patch(&workload, planned_state(call))? {
        merge(&mut workload, &patch, ListMerge::Replace);
        world.objects.replace(call, workload);
    }
    Ok(rollback_result(planned_state(call)))
}

/// Scales or patches an object.
pub(super) fn change(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let (object, _, done) = plan_change(world, call)?;
    world.objects.replace(call, object);
    Ok(done)
}

/// The object after a scale or a patch, the difference, and the call's result.
fn plan_change(
    world: &SimClusterModel,
    call: &Call,
) -> Result<(Json, ObjectChange, CallSuccess), Failure> {
    let (old, kind) = (world.objects.read(call)?.fields, call.text("kind").unwrap_or_default());
    let mut new = old.clone();
    let (previous, change) = if let Some(wanted) = call.int("replicas") {
        if wanted < 0 {
            return Err(Failure::new(ErrorKind::Invalid, "`replicas` must not be negative"));
        }
        merge(&mut new, &json!({"spec": {"replicas": wanted}}), ListMerge::Replace);
        let replicas = old["spec"]["replicas"].as_i64();
        let mut change = scale_change(kind, &old, replicas.unwrap_or(DEFAULT_REPLICAS), wanted);
        // A real object would have the field, so its absence from a read is not an edit.
        change
            .fields
            .iter_mut()
            .filter(|_| replicas.is_none())
            .for_each(|field| field.pointer.clear());
        (Value::Int(replicas.unwrap_or(DEFAULT_REPLICAS)), change)
    } else {
        let (patch, lists) = requested_patch(call)?;
        merge(&mut new, &patch, lists);
        let reverse = Value::str(restoring_patch(&old, &new));
        (
            Value::map([("uid", Value::str("uid")), ("patch", reverse)]),
            ObjectChange::between(kind, &old, &new),
        )
    };
    let done = CallSuccess::new([("previous", previous)], !change.fields.is_empty());
    Ok((new, change, done))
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
        return Err(Failure::new(ErrorKind::Invalid, message));
    };
    fields.remove("status");
    Ok((Json::Object(fields), lists))
}

pub(super) fn evict(world: &SimClusterModel) -> Result<CallSuccess, Failure> {
    require_api_server(world).map(|()| CallSuccess::new([], true))
}

pub(super) fn read_log(world: &mut SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let pod = ["namespace", "name"].map(|name| call.text(name).unwrap_or_default()).join("/");
    let reply = world.next_reply(ReplySource::Log, &pod).unwrap_or_default();
    Ok(CallSuccess::new([("log", Value::str(reply.text.trim_end()))], false))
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
    Ok(CallSuccess::new(output, declares_change(call)))
}
