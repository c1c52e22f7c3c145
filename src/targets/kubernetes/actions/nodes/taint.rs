//! `kubernetes.taint` and `kubernetes.untaint`.
//!
//! A node's taints are one list that does not record who added them. The list is replaced only if the node has not
//! changed since it was read. An annotation records which taints quorate added, and only those are removed.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use futures::future::join_all;
use serde_json::{Value as Json, json};

use super::subject::{
    FetchedObject, arg_or_placeholder, format_kubectl_command, node_arg, owner_annotation_value,
    parse_owner_annotation, uid_arg,
};
use crate::{
    dispatch::action::{Action, ActionContext, done_without_output, optional_arg, required_arg},
    net::liveness,
};
use quorate_domain::{
    host::machines::OUT_OF_SERVICE_TAINT,
    node::others::CLOUD_SHUTDOWN_TAINT,
    rules::{
        action::{
            ActionSpec, ArgSpec, ArgType, Call, CallSuccess, ChangeScope, ErrorKind, Failure,
            OnResume, RequiredRbacRule, Role,
        },
        expr::Type,
    },
};

/// The annotation that records which run added each taint, as the JSON `{"KEY:EFFECT": "RUN"}`.
const TAINTED_BY_ANNOTATION: &str = "quorate.dev/tainted-by";
/// The most node addresses to test, because a kubelet can report any number.
const ADDRESSES_MAX: usize = 8;
/// The connect timeout, enough for three attempts by the kernel.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const EFFECTS: &[&str] = &["NoSchedule", "PreferNoSchedule", "NoExecute"];
const REQUIRED_PERMISSIONS: &[RequiredRbacRule] =
    &[RequiredRbacRule::new("", "nodes", &["get", "patch"])];

fn taint_args() -> Vec<ArgSpec> {
    vec![
        node_arg(),
        required_arg("key", ArgType::Text, "The taint's key."),
        optional_arg("value", ArgType::Text, "The taint's value. Empty by default."),
        required_arg(
            "effect",
            ArgType::Word(EFFECTS),
            "The taint's effect on pods that do not tolerate it.",
        ),
    ]
}

/// The taint that a call's arguments describe.
struct RequestedTaint<'c> {
    key: &'c str,
    value: &'c str,
    effect: &'c str,
}

impl<'c> RequestedTaint<'c> {
    fn from_call(call: &'c Call) -> Self {
        let text = |name| call.text(name).unwrap_or_default();
        Self { key: text("key"), value: text("value"), effect: text("effect") }
    }

    /// Whether `other` has the same key and effect. A node can have only one such taint.
    fn has_same_key_and_effect(&self, other: &Json) -> bool {
        other["key"] == self.key && other["effect"] == self.effect
    }

    fn matches_exactly(&self, other: &Json) -> bool {
        self.has_same_key_and_effect(other)
            && other["value"].as_str().unwrap_or_default() == self.value
    }

    /// The taint's key in the ownership annotation.
    fn ownership_key(&self) -> String {
        format!("{}:{}", self.key, self.effect)
    }

    fn to_kubectl_syntax(&self) -> String {
        let value = if self.value.is_empty() { "" } else { "=" };
        format!("{}{value}{}:{}", self.key, self.value, self.effect)
    }
}

fn taints(node: &Json) -> Vec<Json> {
    node["spec"]["taints"].as_array().cloned().unwrap_or_default()
}

fn taints_patch(taints: &[Json], ours: &BTreeMap<String, String>) -> Json {
    json!({"metadata": {"annotations": {TAINTED_BY_ANNOTATION: owner_annotation_value(ours)}}, "spec": {"taints": taints}})
}

pub(in crate::kubernetes::actions) fn taint_node_action() -> Action {
    let off = "Who or what confirmed that the machine is powered off: a person, or its power controller. \
        Required for the out-of-service taint, unless the cloud provider reports the machine as shut down.";
    let mut args = taint_args();
    args.extend([uid_arg(), optional_arg("off", ArgType::Text, off)]);
    let spec = ActionSpec::new(
        "kubernetes.taint",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Adds a taint to a node. Fails if the node has the same taint with a different value.",
    )
    .with_args(args)
    .with_output(Type::record([("uid", Type::Str)]))
    .undone_by("kubernetes.untaint")
    .with_role(Role::Taint)
    .disrupts_node()
    .needs_permissions(REQUIRED_PERMISSIONS);
    Action::new(spec, taint_node).with_commands(taint_node_commands)
}

async fn taint_node(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let subject = FetchedObject::read_node(on).await?;
    let taint = RequestedTaint::from_call(on.call);
    if taint.key == OUT_OF_SERVICE_TAINT {
        ensure_powered_off(&subject, on.call.text("off"))
            .await
            .map_err(Failure::before_any_change)?;
    }
    let run = on.call.run.to_string();
    let is_done = parse_owner_annotation(&subject.object, TAINTED_BY_ANNOTATION)
        .get(&taint.ownership_key())
        == Some(&run);
    let put = |node: &Json| add_taint_patch(node, &taint, &run);
    let changed =
        subject.server.patch_with_retry(&subject.path, subject.object.clone(), put).await?;
    Ok(CallSuccess { output: subject.uid_output(), changed: changed || is_done })
}

fn taint_node_commands(on: ActionContext<'_>) -> Vec<String> {
    let (node, taint) = (
        arg_or_placeholder(on.call, "node", "<node>"),
        RequestedTaint::from_call(on.call).to_kubectl_syntax(),
    );
    let off = on.call.text("off").map_or_default(|off| format!(" [off: {off:?}]"));
    vec![format!("{}{off}", format_kubectl_command(&["taint", "nodes", node, &taint]))]
}

/// The patch that adds the taint, or `None` if the node already has it.
fn add_taint_patch(
    node: &Json,
    taint: &RequestedTaint<'_>,
    run: &str,
) -> Result<Option<Json>, Failure> {
    let (mut taints, mut ours) =
        (taints(node), parse_owner_annotation(node, TAINTED_BY_ANNOTATION));
    if let Some(there) = taints.iter().find(|there| taint.has_same_key_and_effect(there)) {
        if taint.matches_exactly(there) {
            return Ok(None);
        }
        let value = there["value"].as_str().unwrap_or_default();
        let message = format!(
            "the node already has the taint {} with the value {value:?}",
            taint.ownership_key()
        );
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    let mut new = json!({"key": taint.key, "effect": taint.effect});
    if !taint.value.is_empty() {
        new["value"] = json!(taint.value);
    }
    taints.push(new);
    ours.insert(taint.ownership_key(), run.to_owned());
    Ok(Some(taints_patch(&taints, &ours)))
}

/// Fails unless the cloud provider, or the operator or power controller named in `off`, confirms that the machine is
/// off. If it still runs, detaching its volumes can give a disk two writers. A lack of response is not enough. Any
/// confirmation is rejected if the kubelet still reports, and `off` also if anything responds at the node's address.
async fn ensure_powered_off(subject: &FetchedObject, off: Option<&str>) -> Result<(), Failure> {
    let refused = |why: &str| {
        let message = format!(
            "the taint {OUT_OF_SERVICE_TAINT} is only for a machine that is powered off, but {why}"
        );
        Err(Failure::new(ErrorKind::RefusedByGuard, message))
    };
    if subject.ready_status() != "Unknown" {
        return refused("the node's kubelet is responding");
    }
    if is_shut_down(&subject.object) {
        return Ok(());
    }
    if off.is_none_or(|off| off.trim().is_empty()) {
        return refused(
            "neither the cloud provider nor an operator has confirmed that. Check the machine's power state, and set \
             `off` to the name of the person who checked",
        );
    }
    find_responding_address(&subject.object).await.map_or(Ok(()), |address| {
        refused(&format!(
            "something responds at the node's address {address}, so its machine may still run. If it does, restart its \
             kubelet. Otherwise check that the right machine was switched off, and that no firewall responds in its place"
        ))
    })
}

fn is_shut_down(node: &Json) -> bool {
    taints(node).iter().any(|taint| taint["key"] == CLOUD_SHUTDOWN_TAINT)
}

/// A node address at which something responds. `None` if the cloud reports the machine as off, because the address may
/// then belong to another.
pub(in crate::kubernetes) async fn find_responding_address(node: &Json) -> Option<IpAddr> {
    if is_shut_down(node) {
        return None;
    }
    let addresses = node["status"]["addresses"].as_array().into_iter().flatten();
    let own = addresses.filter(|entry| entry["type"] == "InternalIP");
    let own: Vec<IpAddr> =
        own.filter_map(|entry| entry["address"].as_str()?.parse().ok()).collect();
    let tries: Vec<_> = own.into_iter().take(ADDRESSES_MAX).map(address_if_responding).collect();
    join_all(tries).await.into_iter().flatten().next()
}

async fn address_if_responding(address: IpAddr) -> Option<IpAddr> {
    liveness::responds(&address.to_string(), CONNECT_TIMEOUT).await.then_some(address)
}

pub(in crate::kubernetes::actions) fn untaint_node_action() -> Action {
    let spec = ActionSpec::new(
        "kubernetes.untaint",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Removes a taint that this run added to a node. Taints added by anyone else are kept.",
    )
    .with_args(taint_args())
    .needs_permissions(REQUIRED_PERMISSIONS);
    Action::new(spec, untaint_node)
        .with_commands(untaint_node_commands)
        .with_command_condition("this run added it")
}

async fn untaint_node(on: ActionContext<'_>) -> Result<CallSuccess, Failure> {
    let Some(subject) = FetchedObject::read_node_if_exists(on).await? else {
        return Ok(done_without_output(false));
    };
    let (taint, run) = (RequestedTaint::from_call(on.call), on.call.run.to_string());
    let take_off = |node: &Json| Ok(remove_taint_patch(node, &taint, &run));
    let object = subject.object.clone();
    Ok(done_without_output(subject.server.patch_with_retry(&subject.path, object, take_off).await?))
}

fn untaint_node_commands(on: ActionContext<'_>) -> Vec<String> {
    let (node, taint) = (
        arg_or_placeholder(on.call, "node", "<node>"),
        RequestedTaint::from_call(on.call).to_kubectl_syntax(),
    );
    vec![format_kubectl_command(&["taint", "nodes", node, &format!("{taint}-")])]
}

/// The patch that removes the taint, or `None` if this run did not add it.
fn remove_taint_patch(node: &Json, taint: &RequestedTaint<'_>, run: &str) -> Option<Json> {
    let (mut taints, mut ours) =
        (taints(node), parse_owner_annotation(node, TAINTED_BY_ANNOTATION));
    if ours.get(&taint.ownership_key()).map(String::as_str) != Some(run) {
        return None;
    }
    ours.remove(&taint.ownership_key());
    // A taint whose value has changed now belongs to someone else.
    taints.retain(|there| !taint.matches_exactly(there));
    Some(taints_patch(&taints, &ours))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_TAINT: RequestedTaint<'static> =
        RequestedTaint { key: "a/b", value: "x", effect: "NoExecute" };

    /// Taints are a single list, and other parties' entries must keep all of their fields.
    /// Covers requirement E26 (tests/README.md).
    #[test]
    fn changes_only_own_taints() {
        let foreign =
            json!({"key": "c", "effect": "NoExecute", "timeAdded": "2026-01-02T03:04:05Z"});
        let node = json!({"spec": {"taints": [foreign]}});
        let with = add_taint_patch(&node, &SAMPLE_TAINT, "r1").unwrap().unwrap();
        let new = json!({"key": "a/b", "value": "x", "effect": "NoExecute"});
        assert_eq!(with["spec"]["taints"], json!([foreign, new]));
        assert!(add_taint_patch(&with, &SAMPLE_TAINT, "r1").unwrap().is_none(), "it has it");
        assert!(remove_taint_patch(&with, &SAMPLE_TAINT, "r2").is_none(), "another run's");
        let without = remove_taint_patch(&with, &SAMPLE_TAINT, "r1").unwrap();
        assert_eq!(without["spec"]["taints"], json!([foreign]));
        assert_eq!(without["metadata"]["annotations"][TAINTED_BY_ANNOTATION], Json::Null);
        // Someone changed the taint's value.
        let mut theirs = with;
        theirs["spec"]["taints"][1]["value"] = json!("y");
        assert_eq!(
            add_taint_patch(&theirs, &SAMPLE_TAINT, "r1").unwrap_err().kind,
            ErrorKind::Conflict
        );
        assert_eq!(
            remove_taint_patch(&theirs, &SAMPLE_TAINT, "r1").unwrap()["spec"],
            theirs["spec"]
        );
        // An operator's taint with the same key and value.
        let persons = json!({"spec": {"taints": [new]}});
        assert!(
            add_taint_patch(&persons, &SAMPLE_TAINT, "r1").unwrap().is_none()
                && remove_taint_patch(&persons, &SAMPLE_TAINT, "r1").is_none()
        );
    }
}
