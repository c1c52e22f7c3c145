//! `kubernetes.get` reads one object.

use serde_json::Value as Json;

use super::{
    kind::{NAMED_KIND, Resource},
    subject::{fetch, invalid, object_args},
};
use crate::dispatch::action::{Action, ActionContext};
use quorate_domain::{
    base::text,
    rules::{
        action::{ActionSpec, CallSuccess, Failure, RequiredRbacRule},
        expr::{Type, Value},
    },
};

/// The size limit of an object as JSON, because it is journalled.
const OBJECT_BYTES_MAX: u64 = 64 << 10;
/// The fields that only repeat the rest of the object: the JSON pointer of the parent, and the key.
const OMITTED_FIELDS: [(&str, &str); 2] = [
    ("/metadata", "managedFields"),
    ("/metadata/annotations", "kubectl.kubernetes.io/last-applied-configuration"),
];

pub(in crate::kubernetes::actions) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "kubernetes.get",
        "Reads one object of up to 64 KiB, which is stored with the run. Secrets are refused.",
    )
    .titled("Read the {kind} {name}")
    .with_args(object_args([]))
    .needs_literal("kind", |kind| Resource::parse(kind).map(drop))
    .with_output(Type::record([("object", Type::Any)]))
    .needs_permissions(&[RequiredRbacRule::new(NAMED_KIND, NAMED_KIND, &["get"])]);
    Action::new(spec, get)
}

async fn get(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let resource = Resource::parse(on.call.text("kind").unwrap_or_default()).map_err(invalid)?;
    let mut found = fetch(on, resource, "").await?;
    for (parent, key) in OMITTED_FIELDS {
        if let Some(fields) = found.object.pointer_mut(parent).and_then(Json::as_object_mut) {
            fields.remove(key);
        }
    }
    let size = found.object.to_string().len() as u64;
    if size > OBJECT_BYTES_MAX {
        let (size, limit) = (text::bytes(size), text::bytes(OBJECT_BYTES_MAX));
        return Err(invalid(format!(
            "{} has {size}, and a step can read at most {limit}",
            found.path
        )));
    }
    Ok(CallSuccess::new(Value::from_json(&found.object).map(|object| ("object", object)), false))
}
