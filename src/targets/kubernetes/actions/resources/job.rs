//! `kubernetes.run_job` runs a user's program as a Job, and waits for it. Like `host.run`, it is outside the safety
//! checks.
//!
//! The Job's name is journalled before the Job exists, so a repeated step finds it instead of starting another. The Job
//! has its own deadline, so Kubernetes stops it even if quorate is gone.

use std::time::Duration;

use serde_json::{Value as Json, json};

use super::{
    events::{LIST_EVENTS, latest_events},
    logs::{DEFAULT_LINES, READ_LOG, read_log},
    subject::{connect, invalid, name_arg},
};
use crate::{
    dispatch::{
        action::{Action, ActionContext, optional_arg, required_arg},
        deadline,
    },
    kubernetes::{
        actions::nodes::subject::{arg_or_placeholder, format_kubectl_command},
        objects::{KubeObjectClient, validate_object_name},
        statefulset::{array_items, why_not_running},
    },
};
use quorate_domain::rules::{
    action::{
        ActionSpec, ArgType, Call, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume,
        RequiredRbacRule,
    },
    expr::{Type, Value},
};

const CONTAINER_NAME: &str = "job";
const DEFAULT_TIMEOUT: Duration = Duration::from_mins(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The Job's deadline is this long before the step's, so that its pod has ended when the step does.
const STOP_MARGIN: Duration = Duration::from_secs(15);
/// The pod's default grace period, which must fit into `STOP_MARGIN`.
const GRACE_SECONDS: u64 = 5;
/// The wait ends this long before the step's deadline, so that it can report that the Job may still be running.
const DEADLINE_MARGIN: Duration = Duration::from_secs(2);
/// How long a finished Job is kept for inspection.
const KEPT_SECONDS: u64 = 24 * 60 * 60;
/// The most Jobs of one step, which equals the limit of `retry.attempts`.
const JOBS_MAX: u32 = 1000;

/// The fields that `container` and `pod` must not set: the action sets them, or they hold commands whose values would
/// not be escaped.
const RESERVED_CONTAINER_FIELDS: &[&str] = &[
    "args",
    "command",
    "env",
    "image",
    "lifecycle",
    "livenessProbe",
    "name",
    "readinessProbe",
    "startupProbe",
];
const RESERVED_POD_FIELDS: &[&str] = &["containers", "initContainers", "restartPolicy"];

pub(in crate::kubernetes::actions) fn action() -> Action {
    let fields = || ArgType::map(ArgType::Any);
    let argv = "The absolute path of the program in the image, followed by its arguments. No shell is used. \
        Defaults to the image's own command.";
    let env = "Environment variables. Do not pass secrets here; use `envFrom` in `container`.";
    let changes = "What the Job may change. With `nothing`, it must be safe to run twice and without approval.";
    let container =
        "More fields of the container, such as `resources`, `envFrom` or `volumeMounts`.";
    let pod =
        "More fields of the pod's spec, such as `serviceAccountName`, `nodeName` or `volumes`.";
    let spec = ActionSpec::new(
        "kubernetes.run_job",
        ChangeScope::Data,
        OnResume::Park,
        "Runs your own program as a Job, outside the safety checks, and waits for it to succeed. Up to 16 KiB \
         of its log is stored with the run. Kubernetes stops the Job before the step's timeout.",
    )
    .with_args(vec![
        required_arg("namespace", ArgType::Text, "The namespace to create the Job in."),
        required_arg("image", ArgType::Text, "The container image, as a literal."),
        optional_arg("argv", ArgType::Argv, argv),
        optional_arg("env", ArgType::map(ArgType::Text), env),
        required_arg("changes", ArgType::Word(ChangeScope::DECLARABLE_LABELS), changes),
        optional_arg("container", fields(), container),
        optional_arg("pod", fields(), pod),
    ])
    .needs_literal("image", |_| Ok(()))
    .titled("Run a Job {place}")
    .may_use_permissions(&[LIST_EVENTS])
    .changes_declared_in("changes")
    .with_output(Type::record([("name", Type::Str), ("log", Type::Str)]))
    .with_timeout(DEFAULT_TIMEOUT)
    .needs_permissions(&[
        RequiredRbacRule::new("batch", "jobs", &["create", "get"]),
        RequiredRbacRule::new("", "pods", &["list"]),
        READ_LOG,
    ]);
    Action::new(spec, run_job)
        .with_before_state(read_before_state)
        .with_commands(commands)
        .with_command_details(command_details)
}

async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    name_arg(on.call, "namespace")?;
    pod_spec(on.call)?;
    let prefix = format!("quorate-{:012x}", uuid::Uuid::now_v7().as_u128() & 0xffff_ffff_ffff);
    Ok(Value::map([("prefix", Value::str(prefix))]))
}

async fn run_job(on: ActionContext<'_>, before: &Value) -> Result<CallSuccess, Failure> {
    let prefix =
        validate_object_name(before.get("prefix").and_then(Value::as_str).unwrap_or_default())?;
    let job = StartedJob::find_or_create(on, prefix).await?;
    let output = job.wait_for_output().await?;
    Ok(CallSuccess { output, changed: on.may_change()? })
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let create =
        ["-n", arg_or_placeholder(on.call, "namespace", "<namespace>"), "create", "-f", "-"];
    vec![format!("{} [a Job with this pod]", format_kubectl_command(&create))]
}

/// Shows the whole pod, because its volumes and service account matter as much as its command.
fn command_details(on: ActionContext<'_>) -> Vec<String> {
    vec![pod_spec(on.call).map_or_else(|failure| failure.message, |spec| spec.to_string())]
}

/// The fields in a map argument, as a JSON object.
fn extra_fields(call: &Call, argument: &str, reserved: &[&str]) -> Result<Json, Failure> {
    let fields = call.args.get(argument).map_or_else(|| json!({}), Value::to_json);
    if !fields.is_object() {
        return Err(invalid(format!("`{argument}` must be a map")));
    }
    match reserved.iter().find(|key| fields.get(**key).is_some()) {
        Some(key) => {
            Err(invalid(format!("`{argument}` cannot set `{key}`. Use `image`, `argv` and `env`")))
        }
        None => Ok(fields),
    }
}

/// Keeps the kubelet from replacing `$(NAME)` with an environment variable, which may hold a secret.
fn escape_variables(value: &Value) -> String {
    value.as_str().unwrap_or_default().replace('$', "$$")
}

fn pod_spec(call: &Call) -> Result<Json, Failure> {
    let mut container = extra_fields(call, "container", RESERVED_CONTAINER_FIELDS)?;
    container["name"] = json!(CONTAINER_NAME);
    container["image"] = json!(call.text("image"));
    if let Some(argv) = call.args.get("argv").and_then(Value::as_list) {
        container["command"] = argv.iter().map(escape_variables).collect();
    }
    if let Some(env) = call.args.get("env").and_then(Value::as_map) {
        let variables = env
            .iter()
            .map(|(name, value)| json!({"name": &**name, "value": escape_variables(value)}));
        container["env"] = variables.collect();
    }
    let mut pod = extra_fields(call, "pod", RESERVED_POD_FIELDS)?;
    pod["containers"] = json!([container]);
    pod["restartPolicy"] = json!("Never");
    if pod["terminationGracePeriodSeconds"].is_null() {
        pod["terminationGracePeriodSeconds"] = json!(GRACE_SECONDS);
    }
    Ok(pod)
}

fn job_manifest(call: &Call, name: &str) -> Result<Json, Failure> {
    let left = deadline::effect_time_remaining().unwrap_or(DEFAULT_TIMEOUT);
    let seconds = left.saturating_sub(STOP_MARGIN).max(left / 2).as_secs().max(1);
    let pod = pod_spec(call)?;
    Ok(json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": {"name": name, "labels": {"quorate.dev/run": call.run.to_string()}},
        "spec": {
            "backoffLimit": 0, "activeDeadlineSeconds": seconds, "ttlSecondsAfterFinished": KEPT_SECONDS,
            "template": {"spec": pod},
        },
    }))
}

/// The condition of this type, if it holds.
fn true_condition<'j>(job: &'j Json, wanted: &str) -> Option<&'j Json> {
    array_items(&job["status"]["conditions"])
        .find(|condition| condition["type"] == wanted && condition["status"] == "True")
}

/// A Job that exists.
struct StartedJob<'c> {
    server: KubeObjectClient,
    namespace: &'c str,
    name: String,
}

impl<'c> StartedJob<'c> {
    /// Finds the step's Job that is running or has succeeded, or else creates the next one.
    async fn find_or_create(on: ActionContext<'c>, prefix: &str) -> Result<Self, Failure> {
        let (namespace, server) = (name_arg(on.call, "namespace")?, connect(on).await?);
        let jobs = format!("/apis/batch/v1/namespaces/{namespace}/jobs");
        for number in 1..=JOBS_MAX {
            let name = format!("{prefix}-{number}");
            match server.get(&format!("{jobs}/{name}")).await {
                Ok(job) if true_condition(&job, "Failed").is_some() => continue,
                Ok(_) => {}
                Err(refusal) if refusal.is_not_found() => {
                    let (path, job) =
                        (format!("{jobs}?fieldValidation=Strict"), job_manifest(on.call, &name)?);
                    server.create(&path, &job).await.map_err(|error| {
                        // Without a clear answer, the Job may have been created.
                        let is_refused = (400..500).contains(&error.code());
                        Failure {
                            still_running: !is_refused,
                            did_nothing: is_refused,
                            ..error.failure
                        }
                    })?;
                }
                Err(refusal) => return Err(refusal.into()),
            }
            return Ok(Self { server, namespace, name });
        }
        Err(Failure::new(ErrorKind::Tool, format!("{JOBS_MAX} Jobs of this step have failed")))
    }

    /// Waits until the Job has ended, and returns the step's output if it succeeded.
    async fn wait_for_output(&self) -> Result<Value, Failure> {
        let path = format!("/apis/batch/v1/namespaces/{}/jobs/{}", self.namespace, self.name);
        // Kubernetes deletes the pod at the Job's deadline, so remember why it did not start.
        let (mut obstacle, mut had_pod) = (None, false);
        loop {
            let job = match self.server.get(&path).await {
                Ok(job) => job,
                Err(refusal) if refusal.failure.may_be_transient() => Json::Null,
                Err(refusal) if refusal.is_not_found() => {
                    return Err(
                        self.failure(ErrorKind::Conflict, "was deleted before its result was read")
                    );
                }
                Err(refusal) => return Err(Failure { still_running: true, ..refusal.failure }),
            };
            let pod = self.find_pod().await.unwrap_or_default();
            had_pod |= !pod.is_null();
            if !had_pod {
                obstacle = self.why_pod_is_refused().await.or(obstacle);
            } else if !pod.is_null() && pod["metadata"]["deletionTimestamp"].is_null() {
                obstacle = (pod["status"]["phase"] == "Pending").then(|| why_not_running(&pod));
            }
            if true_condition(&job, "Complete").is_some() {
                let log = self.read_pod_log(&pod).await.map(|log| ("log", Value::str(log)));
                return Ok(Value::map(
                    log.into_iter().chain([("name", Value::str(self.name.as_str()))]),
                ));
            }
            if let Some(condition) = true_condition(&job, "Failed") {
                let (kind, what) = describe_failure(condition, &pod, obstacle.as_deref());
                let output = self.read_pod_log(&pod).await.unwrap_or_default();
                return Err(Failure { output, ..self.failure(kind, &what) });
            }
            if deadline::effect_time_remaining().is_some_and(|left| left < DEADLINE_MARGIN) {
                let cause = obstacle.map_or_default(|why| format!(": {why}"));
                let failure = self.failure(
                    ErrorKind::Timeout,
                    &format!("has not ended, and may still be running{cause}"),
                );
                return Err(Failure { still_running: true, ..failure });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The Job controller's last reason for not creating the pod, such as a Pod Security level or a quota.
    async fn why_pod_is_refused(&self) -> Option<String> {
        let events =
            latest_events(&self.server, Some(self.namespace), "Job", &self.name).await.ok()?;
        let event =
            events.into_iter().rfind(|event| event.is_warning && event.reason == "FailedCreate")?;
        Some(event.message.trim_end_matches('.').to_owned())
    }

    async fn find_pod(&self) -> Option<Json> {
        let path = format!(
            "/api/v1/namespaces/{}/pods?labelSelector=job-name%3D{}",
            self.namespace, self.name
        );
        self.server.list(&path).await.ok()?.pop()
    }

    /// The log of the Job's pod. An unreadable log does not change the Job's result.
    async fn read_pod_log(&self, pod: &Json) -> Option<String> {
        let name = validate_object_name(pod["metadata"]["name"].as_str()?).ok()?;
        let path = format!("/api/v1/namespaces/{}/pods/{name}", self.namespace);
        read_log(
            &self.server,
            &path,
            &format!("tailLines={DEFAULT_LINES}&container={CONTAINER_NAME}"),
        )
        .await
        .ok()
    }

    fn failure(&self, kind: ErrorKind, what: &str) -> Failure {
        let Self { namespace, name, .. } = self;
        Failure::new(
            kind,
            format!("Job {name} {what}. See `kubectl -n {namespace} describe job {name}`"),
        )
    }
}

/// Explains a Job's `Failed` condition. `obstacle` is why its pod was refused, or last seen pending.
fn describe_failure(condition: &Json, pod: &Json, obstacle: Option<&str>) -> (ErrorKind, String) {
    if condition["reason"] == "DeadlineExceeded" {
        let cause = obstacle.map_or_default(|why| format!(": {why}"));
        return (ErrorKind::Timeout, format!("did not finish in time and was stopped{cause}"));
    }
    let status = array_items(&pod["status"]["containerStatuses"])
        .find(|container| container["name"] == CONTAINER_NAME);
    let what = match status
        .and_then(|container| container["state"]["terminated"]["exitCode"].as_i64())
    {
        Some(code) => format!("exited with code {code}"),
        None => {
            format!("failed: {}", condition["message"].as_str().unwrap_or("no reason was given"))
        }
    };
    (ErrorKind::Tool, what)
}
