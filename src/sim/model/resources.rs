//! Simulated actions on any Kubernetes object. The model has no such objects, so they succeed if the API server is up.

use super::{done_with_fields, nodes::require_api_server};
use crate::world::SimClusterModel;
use quorate_domain::rules::{
    action::{Call, CallSuccess, Failure},
    expr::Value,
};

/// Returns an object that has only its name and namespace.
pub(super) fn get(world: &SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let metadata = ["namespace", "name"].into_iter();
    let metadata = metadata.filter_map(|key| Some((key, call.args.get(key)?.clone())));
    Ok(done_with_fields([("object", Value::map([("metadata", Value::map(metadata))]))], false))
}

/// The output of a scale or a patch. Every workload had one replica, and no patch needs reverting.
pub(super) fn change_output(call: &Call) -> Value {
    let previous = if call.args.contains_key("replicas") {
        Value::Int(1)
    } else {
        Value::map([("uid", Value::str("uid")), ("patch", Value::str("{}"))])
    };
    Value::map([("previous", previous)])
}

/// Scales or patches an object.
pub(super) fn change(world: &SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    require_api_server(world).map(|()| CallSuccess { output: change_output(call), changed: true })
}

pub(super) fn evict(world: &SimClusterModel) -> Result<CallSuccess, Failure> {
    require_api_server(world).map(|()| done_with_fields([], true))
}

pub(super) fn read_log(world: &SimClusterModel) -> Result<CallSuccess, Failure> {
    require_api_server(world).map(|()| done_with_fields([("log", Value::str(""))], false))
}

pub(super) fn run_job(world: &SimClusterModel, call: &Call) -> Result<CallSuccess, Failure> {
    require_api_server(world)?;
    let output = [("name", Value::str("quorate-job")), ("log", Value::str(""))];
    Ok(done_with_fields(output, call.text("changes") != Some("nothing")))
}
