//! `kubernetes.logs` reads the end of a container's log.

use super::subject::{connect, invalid, pod_args, pod_path};
use crate::{
    dispatch::action::{Action, ActionContext, optional_arg},
    kubernetes::{
        actions::nodes::subject::annotation,
        objects::{KubeObjectClient, validate_object_name},
        statefulset::array_items,
    },
};
use quorate_domain::rules::{
    action::{ActionSpec, ArgType, CallSuccess, Failure, RequiredRbacRule},
    expr::{Type, Value},
};

const DEFAULT_CONTAINER_ANNOTATION: &str = "kubectl.kubernetes.io/default-container";
pub(super) const DEFAULT_LINES: i64 = 200;
const LINES_MAX: i64 = 1000;
/// The most bytes that the kubelet sends. It counts them from the first requested line.
const DOWNLOAD_BYTES_MAX: usize = 4 << 20;
/// The most bytes that are journalled, counted from the end.
const KEPT_BYTES_MAX: usize = 16 << 10;

pub(super) const READ_LOG: RequiredRbacRule = RequiredRbacRule::new("", "pods/log", &["get"]);

pub(in crate::kubernetes::actions) fn action() -> Action {
    let instance =
        "`previous` reads the log from before the container's last restart. Defaults to `current`.";
    let spec = ActionSpec::read_only(
        "kubernetes.logs",
        "Reads the end of a pod's log. Up to 16 KiB is stored with the run.",
    )
    .titled("Read the log of the pod {name}")
    .with_args(pod_args([
        optional_arg(
            "container",
            ArgType::Text,
            "The container's name, if the pod has several. Defaults to the pod's `default-container` annotation.",
        ),
        optional_arg(
            "lines",
            ArgType::Int,
            "The number of lines, from 1 to 1000. Defaults to 200.",
        ),
        optional_arg("instance", ArgType::Word(&["current", "previous"]), instance),
    ]))
    .with_output(Type::record([("log", Type::Str)]))
    .needs_permissions(&[READ_LOG])
    .may_use_permissions(&[RequiredRbacRule::new("", "pods", &["get"])]);
    Action::new(spec, read_pod_log)
}

async fn read_pod_log(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let lines = on.call.int("lines").unwrap_or(DEFAULT_LINES);
    if !(1..=LINES_MAX).contains(&lines) {
        return Err(invalid(format!("`lines` must be from 1 to {LINES_MAX}, not {lines}")));
    }
    let (pod, server) = (pod_path(on.call)?, connect(on).await?);
    let container = match on.call.text("container") {
        Some(name) => Some(name.to_owned()),
        None => default_container(&server, &pod).await,
    };
    let container = container.as_deref().map(validate_object_name).transpose()?;
    let query = format!(
        "tailLines={lines}&container={}&previous={}",
        container.unwrap_or_default(),
        on.call.text("instance") == Some("previous")
    );
    let log = read_log(&server, &pod, &query).await?;
    Ok(CallSuccess::new([("log", Value::str(log))], false))
}

/// The container that a pod's annotation names, if the pod can be read and has it.
async fn default_container(server: &KubeObjectClient, path: &str) -> Option<String> {
    let pod = server.get(path).await.ok()?;
    let name = annotation(&pod, DEFAULT_CONTAINER_ANNOTATION)?;
    array_items(&pod["spec"]["containers"])
        .any(|container| container["name"] == name)
        .then(|| name.to_owned())
}

/// Reads the end of the log of the pod with the API path `pod`.
pub(super) async fn read_log(
    server: &KubeObjectClient,
    pod: &str,
    query: &str,
) -> Result<String, Failure> {
    let log =
        server.get_text(&format!("{pod}/log?{query}&limitBytes={DOWNLOAD_BYTES_MAX}")).await?;
    // A later step could not take a string with NUL as an argument.
    let log = log.trim_end().replace('\0', "\u{fffd}");
    if log.len() <= KEPT_BYTES_MAX {
        return Ok(log);
    }
    Ok(format!(
        "[… log truncated …]\n{}",
        &log[log.ceil_char_boundary(log.len() - KEPT_BYTES_MAX)..]
    ))
}
