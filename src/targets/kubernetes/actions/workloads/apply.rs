//! `kubernetes.diff` shows what a pinned manifest would change. `kubernetes.apply` makes exactly that change.
//!
//! The diff comes from a server-side dry run. It is an argument of the apply, so the approver sees it. The apply
//! repeats the dry run for each object, and writes the object only if it has not changed since. Fewer changes than
//! approved are accepted, so that a retry can finish the first try's work.

use serde_json::Value as Json;

use super::manifest::{self, ManifestObject};
use crate::{
    dispatch::action::{Action, ActionContext, optional_arg, required_arg},
    kubernetes::{
        actions::nodes::subject::{
            arg_or_placeholder, format_kubectl_command, partial_work_failure,
        },
        objects::{KubeObjectClient, KubeRequestError, get_from_any_server},
    },
};
use quorate_domain::{
    base::text,
    rules::{
        action::{
            ActionSpec, ArgSpec, ArgType, Call, CallSuccess, ChangeScope, ErrorKind, Failure,
            OnResume, RequiredRbacRule,
        },
        expr::{Type, Value},
    },
};

/// The longest diff, equal to the limit of a string argument. A whole new `DaemonSet` takes 40 KB.
const DIFF_BYTES_MAX: usize = 64 << 10;
/// The most attempts to apply an object that its controller updates at the same time.
const MAX_APPLY_ATTEMPTS: usize = 8;
/// A dry run needs the same permissions as a real write.
const WRITE_VERBS: &[&str] = &["get", "create", "patch"];
const REQUIRED_PERMISSIONS: &[RequiredRbacRule] = &[
    RequiredRbacRule::new("", "configmaps", WRITE_VERBS),
    RequiredRbacRule::new("apps", "daemonsets", WRITE_VERBS),
];

fn manifest_args() -> Vec<ArgSpec> {
    let conflicts = "How to handle fields that another field manager has set differently: `refuse` (default) or \
        `overwrite`.";
    vec![
        required_arg(
            "file",
            ArgType::Text,
            "The path of a manifest of DaemonSets and ConfigMaps on the quorate server.",
        ),
        required_arg(
            "sha256",
            ArgType::Text,
            "The file's SHA-256 digest, as printed by `sha256sum`.",
        ),
        optional_arg("conflicts", ArgType::Word(&["refuse", "overwrite"]), conflicts),
    ]
}

fn overwrites_conflicts(call: &Call) -> bool {
    call.text("conflicts") == Some("overwrite")
}

pub(in crate::kubernetes::actions) fn diff_manifest_action() -> Action {
    let spec = ActionSpec::read_only(
        "kubernetes.diff",
        "Shows what a pinned local manifest would change, using a server-side dry run, with one line per \
         value. `namespaces` maps the name of each of its existing DaemonSets to the namespace.",
    )
    .with_args(manifest_args())
    .with_output(Type::record([("diff", Type::Str), ("namespaces", Type::map(Type::Str))]))
    .needs_permissions(REQUIRED_PERMISSIONS);
    Action::new(spec, diff_manifest)
}

async fn diff_manifest(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let all = manifest::read(on.call).await?;
    let (server, _) = get_from_any_server(on.cluster, "/version").await?;
    let (mut lines, mut sets) = (Vec::new(), Vec::new());
    for wanted in &all {
        let tried = retry_on_conflict(|| dry_run(&server, on.call, wanted)).await?;
        lines.extend(tried.lines);
        if wanted.is_daemon_set && tried.version.is_some() {
            sets.push((wanted.name.as_str(), Value::str(wanted.namespace.as_str())));
        }
    }
    let diff = lines.join("\n");
    if diff.len() > DIFF_BYTES_MAX {
        let message = format!(
            "the diff ({}) is too long to show for approval. Apply the manifest manually",
            text::bytes(diff.len() as u64)
        );
        return Err(Failure::new(ErrorKind::RefusedByGuard, message));
    }
    Ok(CallSuccess::new([("diff", Value::str(diff)), ("namespaces", Value::map(sets))], false))
}

pub(in crate::kubernetes::actions) fn apply_manifest_action() -> Action {
    let diff = required_arg(
        "diff",
        ArgType::Text,
        "The permitted changes, as returned by `kubernetes.diff`.",
    );
    let spec = ActionSpec::new(
        "kubernetes.apply",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Applies a pinned local manifest. Fails if that would change anything not shown in `diff`. This cannot \
         be rolled back.",
    )
    .with_args(manifest_args().into_iter().chain([diff]).collect())
    .with_output(Type::record([("at", Type::Time)]))
    .always_needs_approval()
    .writes_survive_rollback()
    .needs_permissions(REQUIRED_PERMISSIONS);
    Action::new(spec, apply_manifest).with_commands(apply_manifest_commands).with_command_details(
        |on| arg_or_placeholder(on.call, "diff", "<diff>").lines().map(str::to_owned).collect(),
    )
}

async fn apply_manifest(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let all = manifest::read(on.call).await?;
    let (server, _) = get_from_any_server(on.cluster, "/version").await?;
    // Check every object before writing any.
    for wanted in &all {
        let shown = retry_on_conflict(|| dry_run_matching_diff(&server, on.call, wanted)).await;
        shown.map_err(Failure::before_any_change)?;
    }
    for (nth, wanted) in all.iter().enumerate() {
        let written = retry_on_conflict(|| apply_if_changed(&server, on.call, wanted)).await;
        written.map_err(|failure| partial_apply_failure(&all[..nth], failure))?;
    }
    let fields = [("at", Value::Time(on.call.started_at.0))];
    Ok(CallSuccess::new(fields, !arg_or_placeholder(on.call, "diff", "").is_empty()))
}

fn apply_manifest_commands(on: ActionContext<'_>) -> Vec<String> {
    let file = arg_or_placeholder(on.call, "file", "<file>");
    let mut words = vec!["apply", "--server-side", "--field-manager=quorate", "-f", file];
    words.extend(overwrites_conflicts(on.call).then_some("--force-conflicts"));
    let pin = arg_or_placeholder(on.call, "sha256", "<sha256>");
    vec![format!(
        "{} [only with the SHA-256 {pin:?}, and these changes]",
        format_kubectl_command(&words)
    )]
}

/// Adds the objects already applied to a failure. The API has no multi-object write, so a later object can still be
/// refused.
fn partial_apply_failure(applied: &[ManifestObject], failure: Failure) -> Failure {
    if applied.is_empty() {
        return failure;
    }
    let applied: Vec<&str> = applied.iter().map(|object| object.path.as_str()).collect();
    partial_work_failure(
        &format!(
            "part of the manifest was applied and is not rolled back ({})",
            applied.join(", ")
        ),
        failure,
    )
}

/// The result of a dry run for one object.
struct ApplyDryRunResult {
    /// The `resourceVersion` used for the dry run, or `None` if the object does not exist.
    version: Option<String>,
    /// The diff, with one line per changed value.
    lines: Vec<String>,
}

/// Retries `work` on a version conflict. A `DaemonSet`'s version changes with the status of each of its pods.
async fn retry_on_conflict<T, F: Future<Output = Result<T, KubeRequestError>>>(
    work: impl Fn() -> F,
) -> Result<T, Failure> {
    for _ in 1..MAX_APPLY_ATTEMPTS {
        match work().await {
            Err(refusal) if refusal.has_cause("FieldManagerConflict") => {
                let message = format!(
                    "{}. Set `conflicts: overwrite` to take over these fields",
                    refusal.failure
                );
                return Err(Failure::new(ErrorKind::Conflict, message));
            }
            Err(refusal) if refusal.code() == 409 => {}
            answer => return Ok(answer?),
        }
    }
    Ok(work().await?)
}

async fn dry_run(
    server: &KubeObjectClient,
    call: &Call,
    wanted: &ManifestObject,
) -> Result<ApplyDryRunResult, KubeRequestError> {
    let old = match server.get(&wanted.path).await {
        Err(refusal) if refusal.is_not_found() => Json::Null,
        answer => answer?,
    };
    let version = old["metadata"]["resourceVersion"].as_str();
    let new = send_apply_request(server, call, wanted, version, "&dryRun=All").await?;
    Ok(ApplyDryRunResult { version: version.map(str::to_owned), lines: wanted.diff(&old, &new) })
}

async fn dry_run_matching_diff(
    server: &KubeObjectClient,
    call: &Call,
    wanted: &ManifestObject,
) -> Result<ApplyDryRunResult, KubeRequestError> {
    let tried = dry_run(server, call, wanted).await?;
    let shown: Vec<&str> = arg_or_placeholder(call, "diff", "").lines().collect();
    if let Some(line) = tried.lines.iter().find(|line| !shown.contains(&line.as_str())) {
        let message =
            format!("the manifest would now make a change that was not in the diff: {line}");
        return Err(KubeRequestError::from_local_failure(Failure::new(
            ErrorKind::Conflict,
            message,
        )));
    }
    Ok(tried)
}

async fn apply_if_changed(
    server: &KubeObjectClient,
    call: &Call,
    wanted: &ManifestObject,
) -> Result<(), KubeRequestError> {
    let tried = dry_run_matching_diff(server, call, wanted).await?;
    if !tried.lines.is_empty() {
        send_apply_request(server, call, wanted, tried.version.as_deref(), "").await?;
    }
    Ok(())
}

async fn send_apply_request(
    server: &KubeObjectClient,
    call: &Call,
    wanted: &ManifestObject,
    version: Option<&str>,
    query: &str,
) -> Result<Json, KubeRequestError> {
    let mut object = wanted.object.clone();
    object["metadata"]["resourceVersion"] = version.unwrap_or_default().into();
    // Force conflicts only on an object that already existed. For a new object, a conflict means that someone else has
    // just created it, and their fields must not be overwritten.
    let force = overwrites_conflicts(call) && version.is_some();
    let path =
        format!("{}?fieldManager=quorate&fieldValidation=Strict&force={force}{query}", wanted.path);
    server.apply(&path, &object).await
}
