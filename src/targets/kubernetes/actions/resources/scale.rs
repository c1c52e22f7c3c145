//! `kubernetes.scale` sets the number of replicas through the `scale` subresource, which needs no permission to change
//! anything else.

use serde_json::{Value as Json, json};

use super::{
    kind::{NAMED_KIND, Resource},
    protected::READ_ETCD_SET,
    subject::{
        ensure_unedited, fetch_changeable, fetch_recorded, invalid, kubectl_on_object, object_args,
        record_previous, recorded_output,
    },
};
use crate::{
    dispatch::action::{Action, ActionContext, required_arg},
    kubernetes::actions::nodes::subject::FetchedObject,
};
use quorate_domain::rules::{
    action::{
        ActionSpec, ArgType, Call, CallSuccess, ChangeScope, Failure, OnResume, RequiredRbacRule,
    },
    expr::{Type, Value},
};
use quorate_domain::run::change::{FieldChange, ObjectChange};

const SUBRESOURCE: &str = "/scale";
/// The kinds with a short name that have the subresource.
const SCALABLE_KINDS: [&str; 3] = ["deployment", "replicaset", "statefulset"];

fn check_kind(kind: &str) -> Result<(), String> {
    Resource::parse_changeable(kind)?;
    if kind.contains('.') || SCALABLE_KINDS.contains(&kind) {
        return Ok(());
    }
    Err(format!("{kind} cannot be scaled. Use {} or a custom resource", SCALABLE_KINDS.join(", ")))
}

pub(in crate::kubernetes::actions) fn action() -> Action {
    let spec = ActionSpec::new(
        "kubernetes.scale",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Sets a workload's number of replicas, without waiting for its pods. `previous` is the old number, \
         for `undo`. Machines and a managed etcd are refused.",
    )
    .with_args(object_args([required_arg("replicas", ArgType::Int, "The new number of replicas.")]))
    .needs_literal("kind", check_kind)
    .with_output(Type::record([("previous", Type::Int)]))
    .titled("Scale the {kind} {name}")
    .describes_its_change()
    .change_lasts_without_undo()
    .needs_permissions(&[
        RequiredRbacRule::new(NAMED_KIND, "*/scale", &["get", "patch"]),
        READ_ETCD_SET,
    ]);
    Action::new(spec, scale_object).with_before_state(read_before_state).with_commands(commands)
}

async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    let wanted = wanted_replicas(on.call)?;
    let scale = fetch_changeable(on, SUBRESOURCE).await?;
    // With a dry run, a refusal fails the step before it starts, so that nothing needs a rollback.
    set_replicas(&scale, wanted, "&dryRun=All").await?;
    let (kind, current) = (on.call.text("kind").unwrap_or_default(), current_replicas(&scale));
    Ok(record_previous(&scale_change(kind, &scale.object, current, wanted), Value::Int(current)))
}

async fn scale_object(on: ActionContext<'_>, before: &Value) -> Result<CallSuccess, Failure> {
    let (wanted, output) = (wanted_replicas(on.call)?, recorded_output(before)?.clone());
    let scale = fetch_recorded(on, SUBRESOURCE, before).await?;
    ensure_unedited(before, &json!({"spec": {"replicas": current_replicas(&scale)}}))?;
    set_replicas(&scale, wanted, "").await?;
    // An interrupted attempt may already have made the change.
    let changed =
        current_replicas(&scale) != wanted || output.get("previous") != Some(&Value::Int(wanted));
    Ok(CallSuccess { output, changed })
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let replicas = on.call.args.get("replicas").and_then(Value::to_text).unwrap_or_default();
    vec![kubectl_on_object(on.call, "scale", &["--replicas", &replicas])]
}

/// The change of an object's replicas.
pub fn scale_change(kind: &str, object: &Json, current: i64, wanted: i64) -> ObjectChange {
    // A custom resource may keep the number anywhere.
    let pointer = if kind.contains('.') { "" } else { "/spec/replicas" };
    let mut change = ObjectChange::between(kind, object, object);
    change.fields.extend(
        (current != wanted)
            .then(|| FieldChange::new("replicas", pointer, &json!(current), &json!(wanted))),
    );
    change
}

fn wanted_replicas(call: &Call) -> Result<i64, Failure> {
    let wanted = call.int("replicas").filter(|count| *count >= 0);
    wanted.ok_or_else(|| invalid("`replicas` must not be negative"))
}

/// The API server omits the field if it is zero.
fn current_replicas(scale: &FetchedObject) -> i64 {
    scale.object["spec"]["replicas"].as_i64().unwrap_or(0)
}

async fn set_replicas(scale: &FetchedObject, wanted: i64, query: &str) -> Result<(), Failure> {
    if current_replicas(scale) != wanted {
        let path = format!("{}?fieldManager=quorate{query}", scale.path);
        let body = json!({"metadata": {"uid": scale.uid()}, "spec": {"replicas": wanted}});
        scale.server.patch(&path, "merge-patch+json", &body).await?;
    }
    Ok(())
}
