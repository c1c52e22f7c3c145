//! The variables of expressions, such as `etcd`, `hosts`, `cluster`, `api`, `nodes` and `ledger`.
//!
//! Each field is declared once, with its description, type and value: see `record`. An unknown reading is omitted, so
//! that accessing it evaluates to *unknown*.

mod cluster;
pub(crate) mod derived;
mod etcd;
mod hosts;
mod incident;
mod kubernetes;
pub(super) mod record;

use std::{cell::Cell, collections::BTreeMap, sync::Arc};

pub use self::cluster::cluster_value;
use self::record::{Field, fields};
pub(crate) use self::{
    etcd::{etcd_value, loss_value, set_killed_members},
    hosts::{hosts_value, hosts_with_services},
    incident::{alert_value, ledger_value, run_value, signal_value},
    kubernetes::{api_value, nodes_value},
};
use super::expr::{Expr, HostLookup, Value, Variables};
use crate::{base::time::Time, inventory::Cluster};

/// The root variables, in the order of the reference. [`super::vocabulary`] says which expressions can use each.
pub(super) const VARIABLES: &[Field] = fields! {
    /// The time of this evaluation.
    now: Time;
    /// The cluster's entry in the inventory. Available in all expressions.
    cluster: Record(cluster::CLUSTER);
    /// In responses: the value of a label listed in `subject`.
    subject: Named(&Str);
    /// In responses with `about: host`, except in `spec.when`: the name of the subject's host.
    host: Str;
    /// In responses, except in `spec.when`: the latest result of a query in `queries`.
    queries: Named(&Double);
    /// In responses: the state of the matching alerts, by signal name.
    signals: Named(&Record(incident::SIGNAL));
    /// In responses: the repair history of the incident's subject.
    ledger: Record(incident::LEDGER);
    /// In responses, except in `spec.when`: the voters that have not followed the leader for the whole grace
    /// period.
    away: List(&Str);
    /// In responses, except in `spec.when`: the inventory members that are not in the cluster and may have been
    /// removed on purpose. No response adds them.
    removed_members: List(&Str);
    /// In responses about etcd, except in `spec.when`: the voters that are down, and whose last start during the
    /// present fault failed because of their data: an isolated copy did not open either. If no copy could be tried,
    /// etcd's error decides. While the others have quorum, it also lists those whose data was replaced.
    damaged_members: List(&Str);
    /// The result of the last etcd probe. Like `nodes`, `api` and `hosts`, it is available everywhere except in a
    /// response's `spec.when`.
    etcd: Record(etcd::ETCD);
    /// The Kubernetes nodes. Their status is unknown while no API server answers.
    nodes: Map(&Record(kubernetes::NODE));
    api: Record(kubernetes::API);
    hosts: Map(&Record(hosts::HOST));
    run: Record(incident::RUN);
    alert: Record(incident::ALERT);
    /// In playbooks: the parameters, by name, with their declared types.
    params: Record(&[]);
    /// In playbooks: `steps.NAME.output` is the output of an earlier step. A call has `output.STEP`. A loop has
    /// `output[ITEM].STEP`, the list `failed`, and `why[ITEM]` and `kind[ITEM]` for each failed item. Steps inside
    /// a loop see the items that have finished so far.
    steps: Record(&[]);
    /// In `undo` and `finally`: `self.output` is the output of the enclosing step, and `self.changed` is whether
    /// that step changed anything.
    self: Record(&[]);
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

/// Variables for evaluating a condition without probe results: at most `cluster` and `params` have values.
struct StaticBindings<'p> {
    cluster: Option<&'p Value>,
    params: Option<&'p Value>,
    /// Whether the evaluation has read any other variable or the time, in which case its result proves nothing.
    has_read_unbound: Cell<bool>,
}

impl StaticBindings<'_> {
    fn record_unbound_access(&self) -> Option<Value> {
        self.has_read_unbound.set(true);
        None
    }

    fn is_provably_false(&self, when: &Expr) -> bool {
        when.eval_bool(self) == Ok(false) && !self.has_read_unbound.get()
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
        self.has_read_unbound.set(true);
        0
    }
}

/// Whether `cluster` and `params` alone make a condition false, whatever the other variables will be.
pub fn is_statically_false(cluster: &Value, params: &Value, when: &Expr) -> bool {
    StaticBindings {
        cluster: Some(cluster),
        params: Some(params),
        has_read_unbound: Cell::new(false),
    }
    .is_provably_false(when)
}

/// Whether `cluster` and `params` alone give an expression its value.
pub(crate) fn is_static(cluster: &Value, params: &Value, expr: &Expr) -> bool {
    let bindings = StaticBindings {
        cluster: Some(cluster),
        params: Some(params),
        has_read_unbound: Cell::new(false),
    };
    expr.eval(&bindings).is_ok() && !bindings.has_read_unbound.get()
}

/// Whether a condition is false without reading any variable, like `false && …`.
pub fn is_always_false(when: &Expr) -> bool {
    StaticBindings { cluster: None, params: None, has_read_unbound: Cell::new(false) }
        .is_provably_false(when)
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
