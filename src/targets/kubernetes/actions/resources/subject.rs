//! Finds the object that a call names with `kind`, `namespace` and `name`.

use std::iter;

use serde_json::Value as Json;

use super::{kind::Resource, protected};
use crate::{
    dispatch::action::{ActionContext, optional_arg, required_arg},
    kubernetes::{
        actions::nodes::subject::{FetchedObject, arg_or_placeholder, format_kubectl_command},
        objects::{KubeObjectClient, get_from_any_server, validate_object_name},
        statefulset::array_items,
    },
};
use quorate_domain::{
    rules::{
        action::{ArgSpec, ArgType, Call, EARLY_OUTPUT_FIELD, ErrorKind, Failure},
        expr::Value,
    },
    run::change::ObjectChange,
};

pub(in crate::kubernetes::actions) fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(ErrorKind::Invalid, message)
}

pub(super) fn kind_arg() -> ArgSpec {
    let help = "The object's kind, as a literal: a built-in kind in lower case, such as `deployment`, or \
        `RESOURCE.GROUP`.";
    required_arg("kind", ArgType::Text, help)
}

/// The arguments that identify an object, followed by `more`.
pub(super) fn object_args(more: impl IntoIterator<Item = ArgSpec>) -> Vec<ArgSpec> {
    let own = [
        kind_arg(),
        optional_arg(
            "namespace",
            ArgType::Text,
            "The object's namespace, if its kind has namespaces.",
        ),
        required_arg("name", ArgType::Text, "The object's name."),
    ];
    own.into_iter().chain(more).collect()
}

/// The arguments that identify a pod, followed by `more`.
pub(in crate::kubernetes::actions) fn pod_args(
    more: impl IntoIterator<Item = ArgSpec>,
) -> Vec<ArgSpec> {
    let own = [
        required_arg("namespace", ArgType::Text, "The pod's namespace."),
        required_arg("name", ArgType::Text, "The pod's name."),
    ];
    own.into_iter().chain(more).collect()
}

/// An argument that is a valid name of an object or namespace.
pub(super) fn name_arg<'c>(call: &'c Call, argument: &str) -> Result<&'c str, Failure> {
    validate_object_name(call.text(argument).unwrap_or_default())
}

/// The API path of the pod that a call names.
pub(in crate::kubernetes::actions) fn pod_path(call: &Call) -> Result<String, Failure> {
    Ok(format!(
        "/api/v1/namespaces/{}/pods/{}",
        name_arg(call, "namespace")?,
        name_arg(call, "name")?
    ))
}

/// A client for whichever API server answers first.
pub(in crate::kubernetes::actions) async fn connect(
    on: ActionContext<'_>,
) -> Result<KubeObjectClient, Failure> {
    Ok(get_from_any_server(on.cluster, "/version").await?.0)
}

/// Reads the object, or a subresource such as `/scale`.
pub(super) async fn fetch(
    on: ActionContext<'_>,
    resource: Resource<'_>,
    subresource: &str,
) -> Result<FetchedObject, Failure> {
    let name = name_arg(on.call, "name")?;
    let namespace = on.call.text("namespace").map(validate_object_name).transpose()?;
    let server = connect(on).await?;
    let collection = discover(&server, resource).await?.collection_path(resource, namespace)?;
    let path = format!("{collection}/{name}{subresource}");
    let object = server.get(&path).await?;
    Ok(FetchedObject { server, path, object })
}

/// Like `fetch`, but fails if the object must not be changed.
pub(super) async fn fetch_changeable(
    on: ActionContext<'_>,
    subresource: &str,
) -> Result<FetchedObject, Failure> {
    let resource = Resource::parse_changeable(on.call.text("kind").unwrap_or_default());
    let resource = resource.map_err(|why| Failure::new(ErrorKind::RefusedByGuard, why))?;
    let found = fetch(on, resource, subresource).await?;
    protected::ensure_unprotected(on.cluster, &found.server, resource.plural, &found.object)
        .await?;
    Ok(found)
}

/// Where and how the API server serves a resource.
pub(super) struct ServedResource {
    /// The path of the API version.
    pub(super) base: String,
    /// The API's name of the kind, such as `Deployment`.
    pub(super) kind: String,
    is_namespaced: bool,
}

impl ServedResource {
    /// The path of the resource's objects in a namespace. Fails unless one is given exactly if the resource has them.
    pub(super) fn collection_path(
        &self,
        resource: Resource<'_>,
        namespace: Option<&str>,
    ) -> Result<String, Failure> {
        let (base, plural) = (&self.base, resource.plural);
        match (namespace, self.is_namespaced) {
            (Some(namespace), true) => Ok(format!("{base}/namespaces/{namespace}/{plural}")),
            (None, false) => Ok(format!("{base}/{plural}")),
            (None, true) => Err(invalid(format!("{plural} are in namespaces. Add `namespace`"))),
            (Some(_), false) => {
                Err(invalid(format!("{plural} have no namespace. Remove `namespace`")))
            }
        }
    }
}

/// Finds the API version that serves a resource. Like kubectl, it tries the group's preferred version first.
pub(super) async fn discover(
    server: &KubeObjectClient,
    resource: Resource<'_>,
) -> Result<ServedResource, Failure> {
    let Resource { group, plural } = resource;
    let bases: Vec<String> = if group.is_empty() {
        vec!["/api/v1".to_owned()]
    } else {
        let known = match server.get(&format!("/apis/{group}")).await {
            Err(refusal) if refusal.is_not_found() => Json::Null,
            answer => answer?,
        };
        let versions =
            iter::once(&known["preferredVersion"]).chain(array_items(&known["versions"]));
        let versions =
            versions.filter_map(|one| validate_object_name(one["version"].as_str()?).ok());
        versions.map(|version| format!("/apis/{group}/{version}")).collect()
    };
    for base in bases {
        let listing = server.get(&base).await?;
        if let Some(found) = array_items(&listing["resources"]).find(|one| one["name"] == plural) {
            let kind = found["kind"].as_str().unwrap_or_default().to_owned();
            return Ok(ServedResource { base, kind, is_namespaced: found["namespaced"] == true });
        }
    }
    Err(invalid(format!(
        "the API server has no resource {plural}.{group}. `kubectl api-resources` lists them"
    )))
}

/// The `before` state of a change: the object's UID, the change, and the step's output with the `previous` value.
pub(super) fn record_previous(change: &ObjectChange, previous: Value) -> Value {
    let output = Value::map([("previous", previous)]);
    Value::map([
        ("uid", Value::str(change.uid.as_str())),
        change.to_entry(),
        (EARLY_OUTPUT_FIELD, output),
    ])
}

/// Fails if someone has edited a field of the recorded change in `object`. An earlier version recorded no change.
pub(in crate::kubernetes::actions) fn ensure_unedited(
    before: &Value,
    object: &Json,
) -> Result<(), Failure> {
    match ObjectChange::in_state(before).and_then(|change| change.find_edit_in(object)) {
        Some(edit) => {
            Err(Failure::new(ErrorKind::Conflict, format!("{edit}. It was left as it is"))
                .before_any_change())
        }
        None => Ok(()),
    }
}

/// The output that `record_previous` put into the `before` state.
pub(super) fn recorded_output(before: &Value) -> Result<&Value, Failure> {
    let missing = || invalid("the object's previous state was not recorded").before_any_change();
    before.get(EARLY_OUTPUT_FIELD).ok_or_else(missing)
}

/// Reads the object again just before the change. Fails unless it is the one whose previous state was recorded.
pub(super) async fn fetch_recorded(
    on: ActionContext<'_>,
    subresource: &str,
    before: &Value,
) -> Result<FetchedObject, Failure> {
    let found = fetch_changeable(on, subresource).await.map_err(Failure::before_any_change)?;
    if before.get("uid").and_then(Value::as_str) != Some(found.uid()) {
        let message = format!(
            "{} was replaced by a different object with the same name, which was left unchanged",
            found.name()
        );
        return Err(Failure::new(ErrorKind::Conflict, message).before_any_change());
    }
    Ok(found)
}

/// Formats a kubectl subcommand on the call's object, for display.
pub(super) fn kubectl_on_object(call: &Call, subcommand: &str, options: &[&str]) -> String {
    let mut words: Vec<&str> =
        call.text("namespace").into_iter().flat_map(|name| ["-n", name]).collect();
    words.extend([
        subcommand,
        arg_or_placeholder(call, "kind", "<kind>"),
        arg_or_placeholder(call, "name", "<name>"),
    ]);
    words.extend(options);
    format_kubectl_command(&words)
}
