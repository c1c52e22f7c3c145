//! `kubernetes.check_drain` finds the obstacles to a drain, so that an approval request can list them.

use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{
    EvictionMode, EvictionOutcome, own_pod,
    pods::{DrainDecision, DrainPod},
};
use crate::{
    dispatch::action::{Action, ActionContext},
    kubernetes::{
        actions::{
            drain,
            nodes::subject::{FetchedObject, arg_or_placeholder, format_kubectl_command, node_arg},
        },
        objects::{KubeObjectClient, validate_object_name},
    },
};
use quorate_domain::rules::{
    action::{ActionSpec, CallSuccess, Failure},
    expr::{Type, Value},
};

/// Concurrent dry-run evictions.
const CONCURRENCY: usize = 8;

pub(in crate::kubernetes::actions) fn action() -> Action {
    let spec = ActionSpec::read_only(
        "kubernetes.check_drain",
        "Rehearses a drain with dry-run evictions. `at_risk` has the UIDs of the pods that `allow` does not cover. `warning` names those pods and the pods that a disruption budget or an admission webhook blocks, or is empty. `runs_quorate` is true if quorate's own pod is on the node.",
    )
    .with_args(vec![node_arg(), drain::allow_arg()])
    .with_output(Type::record([("at_risk", Type::list(Type::Str)), ("warning", Type::Str), ("runs_quorate", Type::Bool)]))
    .needs_permissions(drain::REQUIRED_PERMISSIONS)
    .with_timeout(std::time::Duration::from_mins(2));
    Action::new(spec, check_drain).with_commands(commands)
}

async fn check_drain(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let node = FetchedObject::read_node(on).await?;
    let pods = drain::list_node_pods(&node.server, validate_object_name(node.name())?).await?;
    let daemon_sets = drain::existing_daemon_sets(&node.server, &pods).await?;
    let (mut at_risk, mut losses, mut evicted) = (Vec::new(), Vec::new(), Vec::new());
    for pod in &pods {
        let (mut allowed, mut reasons) = (drain::string_list_arg(on.call, "allow"), Vec::new());
        while let DrainDecision::NeedsWord(word, reason) =
            pod.drain_decision(&allowed, &daemon_sets)
        {
            allowed.push(word);
            reasons.push(reason);
        }
        if !reasons.is_empty() {
            at_risk.push(Value::str(pod.metadata.uid.as_str()));
            losses.push(format!("{} ({})", pod.namespaced_name(), reasons.join("; ")));
        }
        if pod.drain_decision(&allowed, &daemon_sets) == DrainDecision::Goes
            && !pod.is_terminating()
        {
            evicted.push(pod.clone());
        }
    }
    let blocked = unevictable_pods(&node.server, evicted).await?;
    let own = pods.iter().filter(|pod| own_pod::has_uid(&pod.metadata.uid));
    let own: Vec<String> = own.map(DrainPod::namespaced_name).collect();
    let runs_quorate = ("runs_quorate", Value::Bool(!own.is_empty()));
    let sentences = [
        ("The drain evicts", losses),
        ("The drain has to wait for", blocked),
        ("The drain leaves quorate's own pod", own),
    ];
    let sentences = sentences.iter().filter(|(_, pods)| !pods.is_empty());
    let sentences: Vec<String> =
        sentences.map(|(lead, pods)| format!("{lead} {}.", pods.join(", "))).collect();
    let warning = Value::str(sentences.join(" "));
    let fields = [("at_risk", Value::list(at_risk)), ("warning", warning), runs_quorate];
    Ok(CallSuccess::new(fields, false))
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let node = arg_or_placeholder(on.call, "node", "<node>");
    vec![format_kubectl_command(&["drain", node, "--ignore-daemonsets", "--dry-run=server"])]
}

/// The pods that cannot be evicted at the moment, each with the reason. Fails if an eviction is forbidden.
async fn unevictable_pods(
    server: &KubeObjectClient,
    pods: Vec<DrainPod>,
) -> Result<Vec<String>, Failure> {
    let answers = stream::iter(pods).map(|pod| async move {
        Ok(match drain::evict(server, &pod, EvictionMode::DryRun).await? {
            EvictionOutcome::Blocked(reason) => {
                Some(format!("{} ({reason})", pod.namespaced_name()))
            }
            EvictionOutcome::Taken | EvictionOutcome::Gone | EvictionOutcome::Unclear(_) => None,
        })
    });
    answers.buffered(CONCURRENCY).try_filter_map(|pod| async { Ok(pod) }).try_collect().await
}
