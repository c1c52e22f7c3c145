//! Builds the values of the expression variables, such as `etcd`, `hosts`, `cluster`, `api`, `nodes` and `ledger`.
//!
//! An unknown reading is omitted, so that accessing it evaluates to *unknown*. While the API server is unresponsive,
//! all node fields that can change are omitted.

use std::{cell::Cell, collections::BTreeMap, sync::Arc};

use super::expr::{Expr, HostLookup, Value, Variables};
use crate::{
    alert::labels::Labels,
    api_server::verdict::{self as servers, Judgement as Servers},
    base::{id::EtcdId, time::Time},
    etcd::{
        health::certificate::{CertificateHolder, renewal_due_by_member},
        probe::evidence::EtcdEvidence,
        recovery::loss::Loss,
        verdict::{Judgement, MemberState},
    },
    host::evidence::HostReadings,
    incident::backoff::Ledger,
    inventory::{Cluster, platform::PlatformCapability},
    node::{
        conditions::NodeCondition,
        verdict::{Judgement as Nodes, NodeState, NodeVerdict},
    },
};

/// The variables of an evaluation, and the context that its functions need.
#[derive(Clone, Debug)]
pub struct Bindings {
    /// The root variables, by name.
    pub values: BTreeMap<String, Value>,
    /// The inventory, for `hosts.of_member`.
    pub cluster: Arc<Cluster>,
    /// The value of `now`.
    pub now: Time,
}

impl Variables for Bindings {
    fn root(&self, name: &str) -> Option<Value> {
        self.values.get(name).cloned()
    }

    fn host_of(&self, kind: HostLookup, name: &str) -> Option<Value> {
        match kind {
            HostLookup::Member => {
                self.cluster.member(name).map(|member| Value::str(member.host.as_str()))
            }
            HostLookup::Node => self.values.get("nodes")?.get(name)?.get("host").cloned(),
        }
    }

    fn now(&self) -> i64 {
        self.now.0
    }
}

/// Variables for evaluating a condition without probe results: at most `cluster` and `params` have values. `more` is
/// set if the evaluation reads any other variable or the time, in which case its result proves nothing.
struct StaticBindings<'p> {
    cluster: Option<&'p Value>,
    params: Option<&'p Value>,
    more: Cell<bool>,
}

impl StaticBindings<'_> {
    fn record_unbound_access(&self) -> Option<Value> {
        self.more.set(true);
        None
    }

    fn is_provably_false(&self, when: &Expr) -> bool {
        when.eval_bool(self) == Ok(false) && !self.more.get()
    }
}

impl Variables for StaticBindings<'_> {
    fn root(&self, name: &str) -> Option<Value> {
        let given = match name {
            "params" => self.params,
            "cluster" => self.cluster,
            _ => None,
        };
        given.cloned().or_else(|| self.record_unbound_access())
    }

    fn host_of(&self, _: HostLookup, _: &str) -> Option<Value> {
        self.record_unbound_access()
    }

    fn now(&self) -> i64 {
        self.more.set(true);
        0
    }
}

/// Whether `cluster` and `params` alone make a condition false, whatever the other variables will be.
pub fn is_statically_false(cluster: &Value, params: &Value, when: &Expr) -> bool {
    StaticBindings { cluster: Some(cluster), params: Some(params), more: Cell::new(false) }
        .is_provably_false(when)
}

/// Whether `cluster` and `params` alone give an expression its value.
pub(crate) fn is_static(cluster: &Value, params: &Value, expr: &Expr) -> bool {
    let bindings =
        StaticBindings { cluster: Some(cluster), params: Some(params), more: Cell::new(false) };
    expr.eval(&bindings).is_ok() && !bindings.more.get()
}

/// Whether a condition is false without reading any variable, like `false && …`.
pub fn is_always_false(when: &Expr) -> bool {
    StaticBindings { cluster: None, params: None, more: Cell::new(false) }.is_provably_false(when)
}

/// Builds the variable `cluster` from the inventory entry.
pub fn cluster_value(cluster: &Cluster) -> Value {
    let labels = cluster.labels.iter().map(|(n, v)| (n.as_str(), Value::str(v.as_str())));
    let hosts = cluster.hosts.iter().map(|(name, host)| {
        let named = |field, value: &Option<String>| Some((field, Value::str(value.as_deref()?)));
        let plane = Some(("control_plane", Value::Bool(host.control_plane)));
        let fields = [named("address", &host.address), named("zone", &host.zone), plane];
        (name.as_str(), Value::map(fields.into_iter().flatten()))
    });
    let bucket =
        cluster.etcd.backups.s3.iter().map(|s3| ("bucket", Value::str(s3.bucket.as_str())));
    let platform = [
        ("layout", Value::str(cluster.etcd.layout())),
        ("capabilities", capabilities_value(cluster.etcd.capabilities())),
    ];
    Value::map([
        ("name", Value::str(cluster.name.as_str())),
        ("labels", Value::map(labels)),
        ("mode", Value::str(cluster.mode.label())),
        (
            "triggers",
            Value::list(cluster.triggers.words().iter().copied().map(Value::str).collect()),
        ),
        ("has_power", Value::Bool(cluster.has_power())),
        ("etcd", Value::map(bucket.chain(platform))),
        ("hosts", Value::map(hosts)),
    ])
}

/// Builds a map from an alert's labels or annotations.
pub(crate) fn labels_value(labels: &Labels) -> Value {
    Value::map(labels.iter().map(|(name, value)| (name, Value::str(value))))
}

/// Builds the value of `cluster.etcd.capabilities`.
pub(super) fn capabilities_value(capabilities: &[PlatformCapability]) -> Value {
    Value::list(capabilities.iter().map(|one| Value::str(one.label())).collect())
}

/// Builds the variable `etcd` from the verdict, the survivor and the expected loss.
pub fn etcd_value(judgement: &Judgement, survivor: Option<&str>, loss: Option<&Loss>) -> Value {
    let members =
        judgement.members.iter().map(|(name, state)| (name.as_str(), member_value(state)));
    let mut fields = vec![
        ("verdict", Value::str(judgement.quorum.label())),
        ("reason", Value::str(judgement.reason.as_str())),
        ("members", Value::map(members)),
    ];
    if judgement.is_unknown() {
        fields.remove(0); // An unknown verdict is absent, like any other unknown reading.
    }
    fields.extend(judgement.known_quorum().map(|has| ("has_quorum", Value::Bool(has))));
    if !judgement.voters.is_empty() {
        let voters = judgement.voters.iter().map(|name| Value::str(name.as_str()));
        fields.push(("voters", Value::list(voters.collect())));
    }
    if let Some(alarms) = &judgement.alarms {
        let kinds = alarms.iter().map(|kind| Value::str(kind.as_str()));
        fields.push(("alarms", Value::list(kinds.collect())));
    }
    fields.extend(judgement.committed.map(|(revision, index, term)| {
        (
            "committed",
            Value::map([
                ("revision", Value::Int(revision)),
                ("index", saturating_int_value(index)),
                ("term", saturating_int_value(term)),
            ]),
        )
    }));
    let text = |id: EtcdId| Value::str(id.to_string());
    fields.extend(judgement.cluster_id.map(|id| ("id", text(id))));
    let given_up = judgement.given_up.iter();
    let given_up =
        given_up.map(|(of, id)| Value::map([("cluster", text(*of)), ("member", text(*id))]));
    fields.push(("given_up", Value::list(given_up.collect())));
    fields.extend(survivor.map(|name| ("survivor", Value::str(name))));
    if let Some(loss) = loss {
        let window = loss.window.span().map(|span| {
            let span = i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
            ("window", Value::Duration(span))
        });
        fields.push(("loss", Value::map(loss_bounds(loss).chain(window))));
    }
    Value::map(fields)
}

/// Builds the field `etcd.certificates`. `None` if no certificate was read.
pub(crate) fn certificates_value(evidence: &EtcdEvidence) -> Option<Value> {
    let all = &evidence.certificates;
    if all.is_empty() {
        return None;
    }
    let by_member = renewal_due_by_member(all, evidence.at);
    let members = |wanted: bool| {
        let found = by_member.iter().filter(|(_, is_due)| **is_due == wanted);
        Value::list(found.map(|(name, _)| Value::str(name.as_str())).collect())
    };
    let expired = || all.iter().filter(|one| one.until <= evidence.at).map(|one| &one.holder);
    Some(Value::map([
        ("due", members(true)),
        ("current", members(false)),
        ("expired", Value::Bool(expired().any(|holder| *holder != CertificateHolder::Other))),
        ("own_expired", Value::Bool(expired().any(|holder| *holder == CertificateHolder::Quorate))),
    ]))
}

/// The fields `lower` and, if it is known, `upper`.
pub(crate) fn loss_bounds(loss: &Loss) -> impl Iterator<Item = (&'static str, Value)> {
    let upper = loss.upper.max_revisions().map(|upper| ("upper", saturating_int_value(upper)));
    [("lower", saturating_int_value(loss.lower))].into_iter().chain(upper)
}

fn saturating_int_value(n: u64) -> Value {
    Value::Int(i64::try_from(n).unwrap_or(i64::MAX))
}

fn member_value(state: &MemberState) -> Value {
    let mut fields = vec![
        ("host", Value::str(state.host.as_str())),
        ("serving", Value::Bool(state.serving)),
        ("held", Value::Bool(state.quiesced)),
        ("earned", Value::Bool(state.is_process_trusted)),
        ("closed", Value::Bool(state.closed)),
        ("may_run", Value::Bool(state.may_run)),
    ];
    fields.extend(state.learner.map(|learner| ("learner", Value::Bool(learner))));
    fields.extend(state.started.map(|started| ("started", Value::Bool(started))));
    fields.extend(state.id.map(|id| ("id", Value::str(id.to_string()))));
    fields.extend(state.alive.map(|alive| ("alive", Value::Bool(alive))));
    fields.extend(state.is_proven_idle.map(|quiet| ("quiet", Value::Bool(quiet))));
    fields.extend(state.leader.map(|leader| ("leader", Value::Bool(leader))));
    fields.extend(state.follows.map(|follows| ("follows", Value::Bool(follows))));
    fields.extend(state.revision.map(|revision| ("revision", Value::Int(revision))));
    fields.extend(state.data.map(|data| ("data", Value::str(data.label()))));
    fields.extend(state.unmounted.as_ref().map(|why| ("unmounted", Value::str(why.as_str()))));
    fields.extend(state.forces.as_ref().map(|place| ("forces", Value::str(place.as_str()))));
    fields.extend(state.address_conflict.as_ref().map(|by| ("taken", Value::str(by.as_str()))));
    fields.extend(state.replaced.as_ref().map(|why| ("replaced", Value::str(why.as_str()))));
    fields.extend(state.permanence.map(|class| ("permanence", Value::str(class.label()))));
    if let Some(storage) = state.storage {
        fields.push(("size_bytes", Value::Int(storage.size_bytes)));
        fields.extend(storage.used_bytes.map(|bytes| ("used_bytes", Value::Int(bytes))));
        fields.extend(storage.quota_bytes.map(|bytes| ("quota_bytes", Value::Int(bytes))));
        let free = storage.disk_free_bytes.and_then(|bytes| i64::try_from(bytes).ok());
        fields.extend(free.map(|bytes| ("disk_free_bytes", Value::Int(bytes))));
        fields.extend(storage.fsync.mean_ms.map(|ms| ("fsync_ms", Value::Int(ms))));
        fields.extend(storage.commit.mean_ms.map(|ms| ("commit_ms", Value::Int(ms))));
    }
    Value::map(fields)
}

/// Builds the variable `hosts`, with each host's reachability and free space.
pub fn hosts_value(evidence: &EtcdEvidence) -> Value {
    Value::map(evidence.hosts.iter().map(|(name, host)| {
        let mut fields = vec![("reachable", Value::Bool(host.reachable))];
        fields.extend(host.free_bytes.map(|bytes| ("free_bytes", saturating_int_value(bytes))));
        (name.as_str(), Value::map(fields))
    }))
}

/// Adds the results of the host service probes to the variable `hosts`.
pub fn hosts_with_services(hosts: Option<&Value>, seen: &HostReadings) -> Value {
    let mut all = hosts.and_then(Value::as_map).cloned().unwrap_or_default();
    for (name, reading) in seen {
        let before = all.get(name.as_str()).and_then(Value::as_map).cloned();
        let mut fields = before.unwrap_or_default();
        fields.insert("reachable".into(), Value::Bool(reading.has_answered()));
        if let Some(host) = reading.value() {
            // Omit a service that is starting or stopping and has no process: it is neither up nor down.
            let settled = host.services.iter();
            let settled = settled.filter(|(_, seen)| seen.process.is_some() || !seen.changes);
            let service = settled.map(|(name, seen)| {
                let running = Value::Bool(seen.process.is_some());
                (name.as_str(), Value::map([("running", running)]))
            });
            fields.insert("service".into(), Value::map(service));
            if let Some(free) = host.min_free_bytes() {
                fields.entry("free_bytes".into()).or_insert(saturating_int_value(free));
            }
        }
        all.insert(name.as_str().into(), Value::Map(Arc::new(fields)));
    }
    Value::Map(Arc::new(all))
}

/// Builds the variable `api` from the verdict on the API servers.
pub fn api_value(judgement: &Servers, nodes: Option<&Nodes>) -> Value {
    let servers = judgement.servers.iter().filter_map(|server| {
        // An `Unreached` server is ready when probed from its own host, but quorate cannot reach it, as can happen
        // behind a load balancer. Count it as ready, so that it is not restarted or waited for in vain.
        let is_ready_there = (server.status == servers::ApiServerStatus::Unreached).then_some(true);
        let ready = server.status.is_ready().or(is_ready_there);
        let ready = ready.map(|ready| ("ready", Value::Bool(ready)));
        let host = server.host.as_ref()?;
        let is_kept_away = nodes.is_some_and(|nodes| nodes.is_host_handled_externally(host));
        let host = ("host", Value::str(host.as_str()));
        Some(Value::map([host, ("kept_away", Value::Bool(is_kept_away))].into_iter().chain(ready)))
    });
    let servers: Vec<Value> = servers.collect();
    let verdict =
        Some(judgement.verdict).filter(|verdict| *verdict != servers::ApiServerVerdict::Unknown);
    let verdict = verdict.map(|verdict| ("verdict", Value::str(verdict.label())));
    // Without known control plane hosts, none was probed, so the list is unknown instead of empty.
    let servers = Some(servers).filter(|all| !all.is_empty());
    Value::map(verdict.into_iter().chain(servers.map(|all| ("servers", Value::list(all)))))
}

/// Builds the variable `nodes`, a map by node name.
pub fn nodes_value(judgement: &Nodes) -> Value {
    let is_read = judgement.read_error.is_none();
    Value::map(
        judgement.nodes.iter().map(|(name, state)| (name.as_str(), node_value(state, is_read))),
    )
}

fn node_value(state: &NodeState, is_read: bool) -> Value {
    let NodeState { verdict, since, lease_fresh, renewed_twice_since, host, node, .. } = state;
    let mut fields = vec![("control_plane", Value::Bool(node.control_plane))];
    fields.extend(node.zone.as_ref().map(|zone| ("zone", Value::Str(zone.clone()))));
    fields.extend(host.as_ref().map(|host| ("host", Value::str(host.as_str()))));
    fields.extend(lease_fresh.map(|fresh| ("lease_fresh", Value::Bool(fresh))));
    fields.extend(renewed_twice_since.map(|at| ("renewed_twice_since", Value::Time(at.0))));
    fields.extend(state.recovered_at.map(|at| ("recovered_at", Value::Time(at.0))));
    fields.extend(
        state.stuck_pods.as_ref().map(|pods| {
            ("stuck_pods", Value::list(pods.iter().cloned().map(Value::Str).collect()))
        }),
    );
    if is_read {
        fields.push(("cordoned", Value::Bool(node.cordoned)));
        fields.extend(node.labels.as_ref().map(|labels| ("labels", labels.to_value())));
        fields.push(("deleting", Value::Bool(node.deleting)));
        let conditions = node.conditions.iter().map(|one| (&*one.name, condition_value(one)));
        fields.push(("conditions", Value::map(conditions)));
    }
    if *verdict != NodeVerdict::Unknown {
        fields.push(("verdict", Value::str(verdict.label())));
        fields.push(("ready", Value::Bool(*verdict == NodeVerdict::Ready)));
        fields.push(("runtime_down", Value::Bool(state.is_runtime_down())));
        fields.push(("since", Value::Time(since.0)));
        let problems = state.problems.iter().map(|problem| Value::Str(problem.name.clone()));
        fields.push(("problems", Value::list(problems.collect())));
        fields.push(("remedy", Value::str(state.remedy().label())));
    }
    Value::map(fields)
}

fn condition_value(condition: &NodeCondition) -> Value {
    let known = [
        ("status", Value::str(condition.status())),
        ("reason", Value::Str(condition.reason.clone())),
    ];
    Value::map(known.into_iter().chain(condition.since.map(|at| ("since", Value::Time(at.0)))))
}

/// Builds the variable `ledger` from a subject's repair history.
pub fn ledger_value(ledger: &Ledger, open_loss: bool, now: Time) -> Value {
    let in_incident = ledger.attempts_since_unhealthy();
    let mut fields = vec![
        ("attempts", saturating_int_value(ledger.total_attempts())),
        ("incident_attempts", Value::Int(i64::try_from(in_incident).unwrap_or(i64::MAX))),
        ("open_loss", Value::Bool(open_loss)),
    ];
    fields.extend(ledger.last_success().map(|at| ("last_success", Value::Time(at.0))));
    fields.extend(ledger.unhealthy_since.map(|since| {
        let span = i64::try_from(now.since(since).as_millis()).unwrap_or(i64::MAX);
        ("unhealthy_for", Value::Duration(span))
    }));
    Value::map(fields)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::expr::{Schema, Type};

    #[test]
    fn only_params_rule_out_steps_early() {
        let params = Type::record([("force", Type::Bool)]);
        let steps = Type::record([("a", Type::record([("output", Type::Int)]))]);
        let schema = Schema::default().with("params", params).with("steps", steps);
        let is_out = |when: &str| {
            let params = Value::map([("force", Value::Bool(false))]);
            is_statically_false(&Value::Null, &params, &Expr::compile(when, &schema).unwrap())
        };
        assert!(is_out("params.force"));
        assert!(!is_out("!params.force"));
        assert!(!is_out("has(steps.a.output)"), "it may be there by then");
    }
}
