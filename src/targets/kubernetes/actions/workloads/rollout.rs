//! `kubernetes.rollout_restart` restarts a workload. `kubernetes.network` finds the workloads of the pod network.
//!
//! Workloads are restarted without changing their version. Another version of the network plugin could disconnect more
//! nodes than the original fault did.

use serde_json::{Value as Json, json};

use super::workload;
use crate::{
    dispatch::action::{Action, ActionContext, optional_arg},
    kubernetes::{
        actions::nodes::subject::{arg_or_placeholder, format_kubectl_command},
        objects::get_from_any_server,
    },
};
use quorate_domain::{
    base::time::Time,
    rules::{
        action::{
            ActionSpec, ArgType, Call, CallSuccess, ChangeScope, ErrorKind, Failure, OnResume,
            RequiredRbacRule,
        },
        expr::{Type, Value},
    },
};

/// The pod template annotation that `kubectl rollout restart` also sets.
const RESTARTED_AT_ANNOTATION: &str = "kubectl.kubernetes.io/restartedAt";

pub(in crate::kubernetes::actions) fn rollout_restart_action() -> Action {
    let spec = ActionSpec::new(
        "kubernetes.rollout_restart",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Performs a rolling restart of a DaemonSet, Deployment or StatefulSet, without changing its \
         configuration.",
    )
    .titled("Restart the {kind} {name}")
    .with_args(workload::workload_args())
    .writes_survive_rollback()
    .needs_permissions(&[
        RequiredRbacRule::new("apps", "daemonsets", &["get", "patch"]),
        RequiredRbacRule::new("apps", "deployments", &["get", "patch"]),
        RequiredRbacRule::new("apps", "statefulsets", &["get", "patch"]),
    ]);
    Action::new(spec, restart).with_commands(rollout_restart_commands)
}

fn rollout_restart_commands(on: ActionContext<'_>) -> Vec<String> {
    let what = workload::kind_and_name(on.call);
    vec![format_kubectl_command(&[
        "-n",
        arg_or_placeholder(on.call, "namespace", "<namespace>"),
        "rollout",
        "restart",
        &what,
    ])]
}

async fn restart(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let path = workload::api_path(on.call)?;
    let (server, object) = get_from_any_server(on.cluster, &path).await?;
    // Use the step's start time, so that a retry does not restart the workload again.
    let at = on.call.started_at.to_string();
    let change = |object: &Json| {
        ensure_rolling_update(object).map_err(Failure::before_any_change)?;
        let annotations = &object["spec"]["template"]["metadata"]["annotations"];
        let wanted = json!({"spec": {"template": {"metadata": {"annotations": {RESTARTED_AT_ANNOTATION: at}}}}});
        Ok((annotations[RESTARTED_AT_ANNOTATION] != at.as_str()).then_some(wanted))
    };
    server.patch_with_retry(&path, object, change).await?;
    Ok(CallSuccess::new([], true))
}

/// Fails if a change to the workload's template would not replace its pods.
fn ensure_rolling_update(object: &Json) -> Result<(), Failure> {
    let spec = &object["spec"];
    let waits = ["updateStrategy", "strategy"].iter().any(|key| spec[*key]["type"] == "OnDelete");
    let why = match (waits, spec["paused"] == true) {
        (true, _) => "its update strategy is OnDelete",
        (false, true) => "its rollout is paused",
        (false, false) => return Ok(()),
    };
    Err(Failure::new(ErrorKind::Invalid, format!("the workload cannot be restarted: {why}")))
}

/// The `DaemonSet` names of well-known network plugins.
const NETWORK_PLUGIN_NAMES: &[&str] = &[
    "antrea-agent",
    "aws-node",
    "azure-cns",
    "calico-node",
    "canal",
    "cilium",
    "kindnet",
    "kube-flannel",
    "kube-flannel-ds",
    "kube-ovn-cni",
    "kube-router",
    "ovnkube-node",
    "rke2-canal",
    "weave-net",
];
/// The namespaces in which well-known network plugins are installed. In other namespaces, anyone could create a
/// `DaemonSet` with a plugin's name.
const NETWORK_PLUGIN_NAMESPACES: &[&str] = &[
    "calico-system",
    "cilium",
    "cilium-system",
    "kube-flannel",
    "kube-ovn",
    "kube-system",
    "openshift-ovn-kubernetes",
    "ovn-kubernetes",
];
const KUBE_PROXY_NAME: &str = "kube-proxy";

pub(in crate::kubernetes::actions) fn find_network_daemon_sets_action() -> Action {
    let also =
        "The names of additional DaemonSets that belong to the pod network, in any namespace.";
    let spec = ActionSpec::read_only(
        "kubernetes.network",
        "Finds the DaemonSets of the pod network: those of well-known CNI plugins, followed by kube-proxy.",
    )
    .with_args(vec![optional_arg("also", ArgType::list(ArgType::Text), also)])
    .with_output(Type::record([
        ("names", Type::list(Type::Str)),
        ("namespaces", Type::map(Type::Str)),
        ("at", Type::Time),
    ]))
    .needs_permissions(&[RequiredRbacRule::new("apps", "daemonsets", &["list"])]);
    Action::new(spec, find_network_daemon_sets)
}

async fn find_network_daemon_sets(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let (_, mut sets) = get_from_any_server(on.cluster, "/apis/apps/v1/daemonsets").await?;
    let sets = sets["items"].as_array_mut().map_or_default(std::mem::take);
    Ok(CallSuccess {
        output: select_network_daemon_sets(
            &sets,
            &extra_daemon_set_names(on.call),
            on.call.started_at,
        )?,
        changed: false,
    })
}

fn extra_daemon_set_names(call: &Call) -> Vec<&str> {
    let names = call.args.get("also").and_then(Value::as_list).into_iter().flatten();
    names.filter_map(Value::as_str).collect()
}

/// Selects the pod network's `DaemonSet`s, each with its namespace.
fn select_network_daemon_sets(sets: &[Json], also: &[&str], at: Time) -> Result<Value, Failure> {
    let found = sets.iter().filter_map(|set| {
        let name = set["metadata"]["name"].as_str()?;
        let space = set["metadata"]["namespace"].as_str()?;
        let is_usual = (NETWORK_PLUGIN_NAMES.contains(&name) || name == KUBE_PROXY_NAME)
            && NETWORK_PLUGIN_NAMESPACES.contains(&space);
        (is_usual || also.contains(&name)).then_some((name, space))
    });
    let mut found: Vec<(&str, &str)> = found.collect();
    found.sort_unstable_by_key(|(name, _)| (*name == KUBE_PROXY_NAME, *name));
    if let Some([(name, first), (_, other)]) = found.windows(2).find(|two| two[0].0 == two[1].0) {
        let message = format!(
            "the namespaces {first} and {other} both have a DaemonSet {name}. Restart the correct one manually"
        );
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    let names = found.iter().map(|(name, _)| Value::str(*name)).collect();
    let namespaces = Value::map(found.iter().map(|(name, space)| (*name, Value::str(*space))));
    Ok(Value::map([
        ("names", Value::list(names)),
        ("namespaces", namespaces),
        ("at", Value::Time(at.0)),
    ]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only existing network `DaemonSet`s are found, and lookalikes are ignored.
    /// Covers requirements C14, C(k) (tests/README.md).
    #[test]
    fn finds_only_known_network_daemonsets() {
        let set = |name: &str, space: &str| json!({"metadata": {"name": name, "namespace": space}});
        let sets = [
            set("kube-proxy", "kube-system"),
            set("node-exporter", "monitoring"),
            set("calico-node", "calico-system"),
            set("calico-node-logs", "x"),
            set("own-cni", "net"),
            set("calico-node", "tenant"),
        ];
        assert_eq!(
            select_network_daemon_sets(&sets, &["calico-node"], Time(0)).unwrap_err().kind,
            ErrorKind::Conflict
        );
        let names = |also: &[&str]| {
            let network = select_network_daemon_sets(&sets, also, Time(0)).unwrap().to_json();
            (network["names"].clone(), network["namespaces"]["calico-node"].clone())
        };
        assert_eq!(names(&[]), (json!(["calico-node", "kube-proxy"]), json!("calico-system")));
        assert_eq!(names(&["own-cni"]).0, json!(["calico-node", "own-cni", "kube-proxy"]));
    }

    #[test]
    fn refuses_restart_that_cannot_roll() {
        assert!(
            ensure_rolling_update(&json!({"spec": {"updateStrategy": {"type": "RollingUpdate"}}}))
                .is_ok()
        );
        for spec in [json!({"updateStrategy": {"type": "OnDelete"}}), json!({"paused": true})] {
            assert!(
                ensure_rolling_update(&json!({"spec": spec}))
                    .unwrap_err()
                    .message
                    .contains("restarted")
            );
        }
    }
}
