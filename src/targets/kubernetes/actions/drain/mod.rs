//! `kubernetes.drain` evicts a node's pods within their disruption budgets.
//!
//! Every pod is checked before any is evicted. If a budget or an admission webhook refuses an eviction, the drain
//! repeats it until the step times out, and the error names the obstacle. Pods of an unresponsive kubelet never
//! terminate. They are reported but not force-deleted, because they may still be running.
//!
//! A retry continues the same drain: the timeout runs from the first try, and the drain remembers whether the node was
//! cordoned then.

pub(super) mod check;
pub(super) mod own_pod;
mod pods;
pub(super) mod single_pod;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream};
use jiff::Timestamp;
use serde_json::json;

use self::pods::{ALLOW_VALUES, DrainDecision, DrainPod};
use super::nodes::{
    cordon::is_cordoned,
    subject::{
        FetchedObject, arg_or_placeholder, format_kubectl_command, node_arg, partial_work_failure,
        uid_arg,
    },
};
use crate::{
    dispatch::{
        action::{Action, ActionContext, optional_arg},
        deadline,
    },
    kubernetes::objects::{KubeObjectClient, KubeRequestError, validate_object_name},
};
use quorate_domain::{
    base::text,
    rules::{
        action::{
            ActionSpec, ArgSpec, ArgType, Call, CallSuccess, ChangeScope, ErrorKind, Failure,
            OnResume, RequiredRbacRule, string_list,
        },
        expr::{Type, Value},
    },
};

/// The number of concurrent evictions.
const EVICTION_CONCURRENCY: usize = 8;
/// The interval between checks of the remaining pods, as in kubectl.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before retrying a blocked eviction, as in kubectl.
const EVICTION_RETRY_DELAY: Duration = Duration::from_secs(5);
/// The drain gives up this long before the step's deadline, so that its error can name the blocking budgets.
const DEADLINE_MARGIN: Duration = Duration::from_secs(8);
/// The most pods that an error message lists.
const LISTED_PODS_MAX: usize = 5;

pub(super) const REQUIRED_PERMISSIONS: &[RequiredRbacRule] = &[
    RequiredRbacRule::new("", "nodes", &["get"]),
    RequiredRbacRule::new("", "pods", &["list"]),
    RequiredRbacRule::new("", "pods/eviction", &["create"]),
    RequiredRbacRule::new("apps", "daemonsets", &["get"]),
];

/// The `allow` argument.
pub(super) fn allow_arg() -> ArgSpec {
    let help = "Kinds of pods that may be evicted although something is lost: `unmanaged` (no controller recreates them) and `emptydir` (their local data is deleted).";
    optional_arg("allow", ArgType::list(ArgType::Word(ALLOW_VALUES)), help)
}

pub(super) fn action() -> Action {
    let approved = "UIDs of pods that are evicted even if `allow` does not cover them, as `kubernetes.check_drain` returns them.";
    let approved = optional_arg("approved", ArgType::list(ArgType::Text), approved);
    let overdue = "What a pod does that is still Terminating on a ready node two minutes after its grace period: \
        `fail` the drain (default), or count as `stuck`. A refused eviction always fails the drain.";
    let overdue = optional_arg("overdue", ArgType::Word(&["fail", "stuck"]), overdue);
    let spec = ActionSpec::new(
        "kubernetes.drain",
        ChangeScope::Nodes,
        OnResume::Rerun,
        "Evicts a node's pods within their disruption budgets, and waits until they are gone. DaemonSet pods, \
         static pods and quorate's own pod are not evicted. `stuck` lists the pods that remain Terminating because the node's \
         kubelet is not working.",
    )
    .with_args(vec![node_arg(), uid_arg(), allow_arg(), approved, overdue])
    .disrupts_node()
    .with_output(Type::record([
        ("uid", Type::Str),
        ("evicted", Type::Int),
        ("stuck", Type::list(Type::Str)),
    ]))
    .needs_permissions(REQUIRED_PERMISSIONS)
    .with_timeout(Duration::from_mins(10))
    .writes_survive_rollback();
    Action::new(spec, drain_node).with_before_state(read_before_state).with_commands(commands)
}

async fn read_before_state(on: ActionContext<'_>) -> Result<Value, Failure> {
    let cordoned = Value::Bool(is_cordoned(&FetchedObject::read_node(on).await?.object));
    let began = Value::Int(Timestamp::now().as_millisecond());
    Ok(Value::map([("cordoned", cordoned), ("began_ms", began)]))
}

async fn drain_node(on: ActionContext<'_>, before: &Value) -> Result<CallSuccess, Failure> {
    let spent = time_already_spent(before);
    let subject = FetchedObject::read_node(on).await.map_err(Failure::before_any_change)?;
    let drained = DrainProgress::select_pods(&subject, on.call).await;
    let mut drained = drained.map_err(Failure::before_any_change)?;
    drained.was_cordoned |= before.get("cordoned") == Some(&Value::Bool(true));
    let (all, stuck) = (drained.left.len(), drained.evict_until_done(on, spent).await);
    let stuck = stuck.map_err(|failure| match drained.evicted {
        0 if drained.is_in_doubt => failure,
        0 => failure.before_any_change(),
        some => partial_work_failure(
            &format!("the drain evicted {}", text::count(some, "pod")),
            failure,
        ),
    })?;
    let count = i64::try_from(all).unwrap_or(i64::MAX);
    let fields = [
        ("uid", Value::str(subject.uid())),
        ("evicted", Value::Int(count)),
        ("stuck", string_list(stuck)),
    ];
    Ok(CallSuccess::new(fields, all > 0))
}

fn commands(on: ActionContext<'_>) -> Vec<String> {
    let allowed = string_list_arg(on.call, "allow");
    let has_approved = !string_list_arg(on.call, "approved").is_empty();
    let flags = [("unmanaged", "--force"), ("emptydir", "--delete-emptydir-data")];
    let flags = flags.into_iter().filter(|(word, _)| has_approved || allowed.contains(word));
    let node = arg_or_placeholder(on.call, "node", "<node>");
    let words = ["drain", node, "--ignore-daemonsets"];
    let words: Vec<&str> = words.into_iter().chain(flags.map(|(_, flag)| flag)).collect();
    vec![format_kubectl_command(&words)]
}

/// How much of the step's time earlier attempts have used.
fn time_already_spent(before: &Value) -> Duration {
    let began = before.get("began_ms").and_then(Value::as_int);
    let spent = began.and_then(|at| u64::try_from(Timestamp::now().as_millisecond() - at).ok());
    Duration::from_millis(spent.unwrap_or_default())
}

/// The items of a list argument.
pub(super) fn string_list_arg<'c>(call: &'c Call, argument: &str) -> Vec<&'c str> {
    let words = call.args.get(argument).and_then(Value::as_list).into_iter().flatten();
    words.filter_map(Value::as_str).collect()
}

/// The state of a drain in progress.
struct DrainProgress {
    server: KubeObjectClient,
    node: String,
    /// True if the node was cordoned when the drain began. If so, uncordoning it stops the drain.
    was_cordoned: bool,
    /// The pods still on the node, by UID, because a new pod may reuse a name.
    left: BTreeMap<String, DrainPod>,
    /// The UIDs of the pods that were evicted, or that someone else has deleted.
    evicting: BTreeSet<String>,
    /// The number of pods evicted by this attempt.
    evicted: usize,
    /// Whether an eviction got no clear answer, and so may have succeeded.
    is_in_doubt: bool,
    /// By pod UID: why the last eviction request failed, and when it was made.
    blocked: BTreeMap<String, (String, Instant)>,
}

/// The outcome of an eviction request.
pub(super) enum EvictionOutcome {
    /// The API server accepted the eviction.
    Taken,
    /// The pod no longer exists.
    Gone,
    /// The eviction was refused for now, for example by a disruption budget or an admission webhook.
    Blocked(String),
    /// There was no clear response, so the pod may or may not have been evicted.
    Unclear(String),
}

pub(super) async fn list_node_pods(
    server: &KubeObjectClient,
    node: &str,
) -> Result<Vec<DrainPod>, Failure> {
    let path = format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}");
    let unreadable = |error: serde_json::Error| {
        Failure::new(ErrorKind::Other, format!("cannot parse a pod on {node}: {error}"))
    };
    let pods = server.list(&path).await?.into_iter();
    pods.map(|pod| serde_json::from_value(pod).map_err(unreadable)).collect()
}

/// The namespace and name of each of these pods' `DaemonSet`s that still exists.
pub(super) async fn existing_daemon_sets<'p>(
    server: &KubeObjectClient,
    pods: &'p [DrainPod],
) -> Result<BTreeSet<(&'p str, &'p str)>, Failure> {
    let mut there = BTreeSet::new();
    for (namespace, set) in pods.iter().filter_map(DrainPod::daemon_set).collect::<BTreeSet<_>>() {
        let path = format!(
            "/apis/apps/v1/namespaces/{}/daemonsets/{}",
            validate_object_name(namespace)?,
            validate_object_name(set)?
        );
        match server.get(&path).await {
            Ok(_) => drop(there.insert((namespace, set))),
            Err(refusal) if refusal.is_not_found() => {}
            Err(refusal) => return Err(refusal.into()),
        }
    }
    Ok(there)
}

impl DrainProgress {
    /// Selects the pods to evict. Fails before any eviction if a pod is risky to evict, unless the `allow` argument
    /// accepts that risk or the `approved` argument lists the pod.
    async fn select_pods(subject: &FetchedObject, call: &Call) -> Result<Self, Failure> {
        let (allowed, approved) =
            (string_list_arg(call, "allow"), string_list_arg(call, "approved"));
        let node = subject.name();
        let server = subject.server.clone();
        let pods = list_node_pods(&server, validate_object_name(node)?).await?;
        let there = existing_daemon_sets(&server, &pods).await?;
        let (mut left, mut refused) = (BTreeMap::new(), Vec::new());
        for pod in &pods {
            let is_approved = approved.contains(&pod.metadata.uid.as_str());
            match pod.drain_decision(if is_approved { ALLOW_VALUES } else { &allowed }, &there) {
                DrainDecision::Goes => drop(left.insert(pod.metadata.uid.clone(), pod.clone())),
                DrainDecision::Stays => {}
                DrainDecision::NeedsWord(word, why) => {
                    refused.push(format!("{} ({why}: `allow: [{word}]`)", pod.namespaced_name()));
                }
            }
        }
        if !refused.is_empty() {
            let message = format!(
                "no pods were evicted from {node}, because `allow` does not cover {}",
                abbreviate_list(&refused)
            );
            return Err(Failure::new(ErrorKind::RefusedByGuard, message));
        }
        let evicting = left.values().filter(|pod| pod.is_terminating());
        let evicting = evicting.map(|pod| pod.metadata.uid.clone()).collect();
        let was_cordoned = is_cordoned(&subject.object);
        let (node, blocked) = (node.to_owned(), BTreeMap::new());
        Ok(Self {
            server,
            node,
            was_cordoned,
            left,
            evicting,
            evicted: 0,
            is_in_doubt: false,
            blocked,
        })
    }

    /// Evicts and waits until all pods are gone, or only pods that can never terminate remain. Returns those stuck
    /// pods.
    async fn evict_until_done(
        &mut self,
        on: ActionContext<'_>,
        spent: Duration,
    ) -> Result<Vec<String>, Failure> {
        let began = Instant::now();
        loop {
            let node = FetchedObject::read_node(on).await?;
            if self.was_cordoned && !is_cordoned(&node.object) {
                let message = format!("someone uncordoned {}, so the drain was stopped", self.node);
                return Err(Failure::new(ErrorKind::Conflict, message));
            }
            self.evict().await?;
            let there = list_node_pods(&self.server, &self.node).await?;
            let mut ours =
                there.iter().filter_map(|pod| Some((pod, self.left.get(&pod.metadata.uid)?)));
            let are_overdue = ours.all(|(pod, at_first)| {
                pod.is_termination_overdue(
                    Timestamp::now(),
                    (!at_first.is_terminating()).then(|| began.elapsed()),
                )
            });
            // A webhook may go on refusing the eviction of a pod that its operator has deleted.
            let terminating = there.iter().filter(|pod| pod.is_terminating());
            self.evicting.extend(terminating.map(|pod| pod.metadata.uid.clone()));
            let there: BTreeSet<&str> = there.iter().map(|pod| pod.metadata.uid.as_str()).collect();
            self.left.retain(|uid, _| there.contains(uid.as_str()));
            if self.left.is_empty() {
                return Ok(Vec::new());
            }
            let all_evicting = self.left.keys().all(|uid| self.evicting.contains(uid));
            // The remaining pods will never terminate if the kubelet is unresponsive. The same holds if the node is not
            // ready and they are long past their grace period, as when the container runtime is broken.
            let is_broken =
                node.ready_status() == "False" || on.call.text("overdue") == Some("stuck");
            let never_go = node.ready_status() == "Unknown" || (is_broken && are_overdue);
            if all_evicting && never_go {
                return Ok(self.left.values().map(DrainPod::namespaced_name).collect());
            }
            // Give up on overdue pods even if the node shows as ready: while the controller manager is down, a node
            // with a dead kubelet stays ready.
            if are_overdue
                || deadline::effect_time_remaining()
                    .is_some_and(|left| left < DEADLINE_MARGIN + spent)
            {
                return Err(self.timeout_failure());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Evicts the remaining pods, as far as their disruption budgets allow.
    async fn evict(&mut self) -> Result<(), Failure> {
        let is_due = |uid: &String| {
            let blocked = self
                .blocked
                .get(uid)
                .is_some_and(|(_, since)| since.elapsed() < EVICTION_RETRY_DELAY);
            !self.evicting.contains(uid) && !blocked
        };
        let due: Vec<DrainPod> =
            self.left.iter().filter(|(uid, _)| is_due(uid)).map(|(_, pod)| pod.clone()).collect();
        let server = &self.server;
        let answers = stream::iter(due).map(|pod| async move {
            let answer = evict(server, &pod, EvictionMode::Real).await;
            (pod.metadata.uid, answer)
        });
        let answers: Vec<_> = answers.buffer_unordered(EVICTION_CONCURRENCY).collect().await;
        self.evicted += answers
            .iter()
            .filter(|(_, outcome)| matches!(outcome, Ok(EvictionOutcome::Taken)))
            .count();
        self.is_in_doubt |= answers.iter().any(|(_, outcome)| match outcome {
            Ok(answer) => matches!(answer, EvictionOutcome::Unclear(_)),
            Err(failure) => failure.may_be_transient(),
        });
        for (uid, answer) in answers {
            match answer? {
                EvictionOutcome::Taken => drop(self.evicting.insert(uid)),
                EvictionOutcome::Gone => drop(self.left.remove(&uid)),
                EvictionOutcome::Blocked(why) | EvictionOutcome::Unclear(why) => {
                    self.blocked.insert(uid, (why, Instant::now()));
                }
            }
        }
        Ok(())
    }

    /// The failure for a drain that took too long, naming the remaining pods and their budgets.
    fn timeout_failure(&self) -> Failure {
        let left = self.left.iter().map(|(uid, pod)| match self.blocked.get(uid) {
            Some((why, _)) if !self.evicting.contains(uid) => {
                format!("{} ({why})", pod.namespaced_name())
            }
            Some(_) | None => format!("{} (still Terminating)", pod.namespaced_name()),
        });
        let left: Vec<String> = left.collect();
        let is_blocked = self.left.keys().any(|uid| !self.evicting.contains(uid));
        let kind = if is_blocked { ErrorKind::RefusedByGuard } else { ErrorKind::Timeout };
        let message = format!(
            "the drain gave up with {} still on {}: {}",
            text::count(left.len(), "pod"),
            self.node,
            abbreviate_list(&left)
        );
        Failure::new(kind, message)
    }
}

/// Lists the first few items and counts the rest.
fn abbreviate_list(all: &[String]) -> String {
    let more = all.len().saturating_sub(LISTED_PODS_MAX);
    let listed = all[..all.len() - more].join("; ");
    if more == 0 { listed } else { format!("{listed}; and {more} more") }
}

/// Whether an eviction takes effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum EvictionMode {
    Real,
    /// The server checks permissions, disruption budgets and admission webhooks, and changes nothing.
    DryRun,
}

/// Requests the eviction of exactly this pod, identified by its UID.
pub(super) async fn evict(
    server: &KubeObjectClient,
    pod: &DrainPod,
    kind: EvictionMode,
) -> Result<EvictionOutcome, Failure> {
    let meta = &pod.metadata;
    let (namespace, own) =
        (validate_object_name(&meta.namespace)?, validate_object_name(&meta.name)?);
    let eviction = json!({
        "apiVersion": "policy/v1", "kind": "Eviction",
        "metadata": {"name": own, "namespace": namespace},
        "deleteOptions": {"preconditions": {"uid": meta.uid}},
    });
    let query = if kind == EvictionMode::DryRun { "?dryRun=All" } else { "" };
    let path = format!("/api/v1/namespaces/{namespace}/pods/{own}/eviction{query}");
    let refusal = match server.create(&path, &eviction).await {
        // If two disruption budgets cover a pod, its eviction is refused in the body of a successful response.
        Ok(status) if status["status"] == "Failure" => {
            let message =
                status["message"].as_str().unwrap_or("the API server gave no reason").to_owned();
            let message = format!("{namespace}/{own} cannot be evicted: {message}");
            return Err(Failure::new(ErrorKind::RefusedByGuard, message));
        }
        Ok(_) => return Ok(EvictionOutcome::Taken),
        Err(refusal) => refusal,
    };
    // Some webhooks refuse every eviction, and take it as the signal for their operator to move the pod.
    if let Some(message) = refusal.webhook_refusal() {
        return Ok(EvictionOutcome::Blocked(message.to_owned()));
    }
    match refusal.code() {
        404 => Ok(EvictionOutcome::Gone),
        // The pod was replaced, its budget changed or the server is busy. The next pod list shows the outcome.
        409 => Ok(EvictionOutcome::Blocked(refusal.failure.message)),
        0 | 503 | 504 => Ok(EvictionOutcome::Unclear(refusal.failure.message)),
        429 => Ok(EvictionOutcome::Blocked(status_cause_message(&refusal, "DisruptionBudget"))),
        403 if refusal.has_cause("NamespaceTerminating") => {
            Ok(EvictionOutcome::Blocked("its namespace is being deleted".into()))
        }
        _ => Err(refusal.into()),
    }
}

/// The message of the status cause with this reason, which is the only place that names the budget.
fn status_cause_message(refusal: &KubeRequestError, reason: &str) -> String {
    let details = refusal.status.as_ref().and_then(|status| status.details.as_ref());
    let mut causes = details.into_iter().flat_map(|details| &details.causes);
    let cause = causes.find(|cause| cause.reason == reason);
    cause.map_or_else(|| refusal.failure.message.clone(), |cause| cause.message.clone())
}
