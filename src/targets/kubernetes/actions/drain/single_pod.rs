//! `kubernetes.evict` evicts one pod within its disruption budget.
//!
//! The pod's UID is journalled first, so a retry never evicts a replacement with the same name.

use std::time::Duration;

use serde::Deserialize as _;
use serde_json::Value as Json;

use super::{
    DEADLINE_MARGIN, EVICTION_RETRY_DELAY, EvictionMode, EvictionOutcome, POLL_INTERVAL, allow_arg,
    evict,
    pods::{DrainDecision, DrainPod},
    string_list_arg,
};
use crate::{
    dispatch::{
        action::{Action, ActionContext, done_without_output},
        deadline,
    },
    kubernetes::{
        actions::{
            nodes::subject::{arg_or_placeholder, format_kubectl_command},
            resources::{
                protected::ensure_unprotected,
                subject::{connect, pod_args, pod_path},
            },
        },
        objects::KubeObjectClient,
    },
};
use quorate_domain::rules::{
    action::{
        ActionSpec, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume, RequiredRbacRule,
    },
    expr::Value,
};

pub(in crate::kubernetes::actions) fn action() -> Action {
    let spec = ActionSpec::new(
        "kubernetes.evict",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Evicts one pod within its disruption budget, and waits until it is gone. Static pods and the pods of \
         a managed etcd are refused.",
    )
    .titled("Evict the pod {name}")
    .with_args(pod_args([allow_arg()]))
    .with_timeout(Duration::from_mins(2))
    .writes_survive_rollback()
    .needs_permissions(&[
        RequiredRbacRule::new("", "pods", &["get"]),
        RequiredRbacRule::new("", "pods/eviction", &["create"]),
    ]);
    Action::new(spec, evict_pod).with_before_state(read_before_state).with_commands(commands)
}

async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    let (path, server) = (pod_path(on.call)?, connect(on).await?);
    let pod = evictable_pod(on, &server, &server.get(&path).await?).await?;
    Ok(Value::map([("uid", Value::str(pod.metadata.uid))]))
}

async fn evict_pod(on: ActionContext<'_>, before: &Value) -> Result<CallSuccess, Failure> {
    evict_and_wait(on, before.get("uid").and_then(Value::as_str).unwrap_or_default()).await?;
    Ok(done_without_output(true))
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let namespace = arg_or_placeholder(on.call, "namespace", "<namespace>");
    let words = ["-n", namespace, "delete", "pod", arg_or_placeholder(on.call, "name", "<name>")];
    vec![format!(
        "{} [as an eviction, within its disruption budget]",
        format_kubectl_command(&words)
    )]
}

/// Parses a pod. Fails if it is protected, or if evicting it loses something that `allow` does not cover.
async fn evictable_pod(
    on: ActionContext<'_>,
    server: &KubeObjectClient,
    object: &Json,
) -> Result<DrainPod, Failure> {
    ensure_unprotected(on.cluster, server, "pods", object).await?;
    let pod = DrainPod::deserialize(object).map_err(|error| {
        Failure::new(ErrorKind::Other, format!("cannot parse the pod: {error}"))
    })?;
    if let DrainDecision::NeedsWord(word, why) =
        pod.eviction_decision(&string_list_arg(on.call, "allow"))
    {
        let message = format!(
            "{} was not evicted, because {why}. Add `allow: [{word}]` to accept that",
            pod.namespaced_name()
        );
        return Err(Failure::new(ErrorKind::RefusedByGuard, message));
    }
    Ok(pod)
}

/// Evicts the pod with this UID as soon as its budget allows, and waits until it is gone.
async fn evict_and_wait(on: ActionContext<'_>, uid: &str) -> Result<(), Failure> {
    let (path, server) = (pod_path(on.call)?, connect(on).await?);
    loop {
        let pod = match server.get(&path).await {
            Ok(object) if object["metadata"]["uid"] == uid => {
                evictable_pod(on, &server, &object).await?
            }
            Err(refusal) if !refusal.is_not_found() => return Err(refusal.into()),
            Ok(_) | Err(_) => return Ok(()),
        };
        let outcome = if pod.is_terminating() {
            EvictionOutcome::Taken
        } else {
            evict(&server, &pod, EvictionMode::Real).await?
        };
        let name = pod.namespaced_name();
        let (failure, delay) = match outcome {
            EvictionOutcome::Gone => return Ok(()),
            EvictionOutcome::Taken => {
                let message =
                    format!("{name} was evicted but is still Terminating. Check its node");
                (Failure::new(ErrorKind::Timeout, message), POLL_INTERVAL)
            }
            EvictionOutcome::Blocked(why) => {
                let failure = Failure::new(
                    ErrorKind::RefusedByGuard,
                    format!("{name} was not evicted: {why}"),
                );
                (failure.before_any_change(), EVICTION_RETRY_DELAY)
            }
            EvictionOutcome::Unclear(why) => {
                (Failure::new(ErrorKind::Unavailable, why), POLL_INTERVAL)
            }
        };
        if deadline::effect_time_remaining().is_some_and(|left| left < DEADLINE_MARGIN) {
            return Err(failure);
        }
        tokio::time::sleep(delay).await;
    }
}
