//! The variables of a response's expressions, from what the cell knows.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    base::time::Time,
    cell::{Cell, KubernetesObservation, input::QueryResult},
    etcd::probe::observation::Observation,
    incident::{backoff::Subject, correlation::Signal},
    rules::{
        bindings::{self, Bindings, derived},
        expr::{EvalError, Value},
        response::{RepairComponent, Response},
    },
};

/// For each of the response's `signals` (its named alert matchers), the state of the subject's matching alerts.
pub(in crate::cell) fn subject_signals(
    cell: &Cell,
    subject: &Subject,
    response: &Response,
    now: Time,
) -> Vec<Signal> {
    cell.signals.signals(subject, response, now)
}

/// The variables of a response's expressions.
pub fn response_bindings(
    cell: &Cell,
    subject: &Subject,
    signals: &[Signal],
    now: Time,
) -> Bindings {
    let mut values = BTreeMap::new();
    let labels =
        subject.labels.iter().map(|(name, value)| (name.as_str(), Value::str(value.as_str())));
    let cluster = [("cluster", Value::str(subject.cluster.as_str()))];
    values.insert("subject".into(), Value::map(labels.chain(cluster)));
    values.insert("cluster".into(), cluster_variable(cell));
    let signals =
        signals.iter().map(|signal| (signal.name.as_str(), bindings::signal_value(signal, now)));
    values.insert("signals".into(), Value::map(signals));
    let ledger = cell.state.ledgers.get(subject).cloned().unwrap_or_default();
    let open_loss = cell.state.oldest_unacknowledged_loss().is_some();
    values.insert("ledger".into(), bindings::ledger_value(&ledger, open_loss, now));
    if let Some(probe) = cell.last_observation() {
        add_etcd_variables(&mut values, probe);
        let grace = cell.response(subject.response.as_str()).map(|response| response.grace.r#for);
        let absent_voters = cell.probes.voters_absent_for(grace.unwrap_or_default(), now);
        values.insert("away".into(), Value::list(absent_voters.map(Value::str).collect()));
        let removed = cell.removed_members(&probe.judgement).map(|name| Value::str(name.as_str()));
        let response = cell.response(subject.response.as_str());
        let is_of_etcd = response.is_some_and(|response| response.about == RepairComponent::Etcd);
        let damaged = if is_of_etcd { cell.damaged_members() } else { BTreeMap::new() };
        let damaged = damaged.into_keys().map(|name| Value::str(name.as_str()));
        values.insert("damaged_members".into(), Value::list(damaged.collect()));
        values.insert("removed_members".into(), Value::list(removed.collect()));
    }
    add_node_variables(&mut values, cell);
    add_power_variables(&mut values, cell, now);
    if let Some(sample) = cell.fresh_sample(subject, now) {
        values.insert("queries".into(), queries_variable(&sample.results));
    }
    if cell
        .response(subject.response.as_str())
        .is_some_and(|one| one.about == RepairComponent::Host)
        && let Ok(host) = cell.host_of_subject(subject)
    {
        values.insert("host".into(), Value::str(host.as_str()));
    }
    Bindings { values, cluster: cell.inventory().clone(), now }
}

/// The variable `cluster`.
pub(in crate::cell) fn cluster_variable(cell: &Cell) -> Value {
    match &cell.cached_cluster_variable {
        Some((cached_for, value)) if Arc::ptr_eq(cached_for, cell.inventory()) => value.clone(),
        Some(_) | None => bindings::cluster_value(cell.inventory()),
    }
}

/// The variable `queries`. A query without a value is absent.
pub(in crate::cell) fn queries_variable(results: &[QueryResult]) -> Value {
    Value::map(results.iter().filter_map(|(query, result)| {
        Some((query.name.as_str(), Value::Double(*result.as_ref().ok()?)))
    }))
}

/// Adds the variables `etcd` and `hosts` from a probe.
pub(in crate::cell) fn add_etcd_variables(
    values: &mut BTreeMap<String, Value>,
    probe: &Observation,
) {
    values.insert("etcd".into(), bindings::etcd_value(&probe.judgement, Some(probe)));
    values.insert("hosts".into(), bindings::hosts_value(&probe.evidence));
    derived::add_to(values);
}

/// Adds the variables `api` and `nodes`, and the hosts' services, from the last node probe.
pub(in crate::cell) fn add_node_variables(values: &mut BTreeMap<String, Value>, cell: &Cell) {
    let hosts = cell
        .last_kubernetes_observation()
        .map(|seen| &seen.hosts)
        .filter(|hosts| !hosts.is_empty());
    if let Some(seen) = hosts {
        let hosts = bindings::hosts_with_services(values.get("hosts"), seen);
        values.insert("hosts".into(), hosts);
    }
    let seen = cell.last_kubernetes_observation().map(KubernetesObservation::expression_values);
    values.extend(seen.into_iter().flatten().map(|(name, value)| (name.clone(), value.clone())));
    if cell.last_kubernetes_observation().is_some() {
        derived::add_to(values);
    }
}

/// Adds the power state to each host in the variable `hosts`. Call this after the other variables have been added.
pub(in crate::cell) fn add_power_variables(
    values: &mut BTreeMap<String, Value>,
    cell: &Cell,
    now: Time,
) {
    let mut readings = cell.recent_power_readings(now).peekable();
    let Some(Value::Map(hosts)) = values.get_mut("hosts").filter(|_| readings.peek().is_some())
    else {
        return;
    };
    let hosts = Arc::make_mut(hosts);
    for (name, reading) in readings {
        if let (Some(Value::Map(fields)), Some(state)) =
            (hosts.get_mut(name.as_str()), reading.state())
        {
            Arc::make_mut(fields).insert("power".into(), Value::str(state.label()));
        }
    }
    for name in cell.unreachable_member_hosts() {
        if let (Some(Value::Map(fields)), Some(probe)) =
            (hosts.get_mut(name.as_str()), cell.last_observation())
        {
            let is_kept_off = cell.machines().is_kept_off(name.as_str(), &probe.judgement);
            Arc::make_mut(fields).insert("keep_off".into(), Value::Bool(is_kept_off));
        }
    }
    derived::add_to(values);
}

/// Why an evaluation has no value, as a clause.
pub(in crate::cell) fn no_value_reason(error: &EvalError) -> String {
    match error {
        EvalError::Unknown { path, .. } => format!("{path} is not known"),
        EvalError::Error { .. } | EvalError::Reply { .. } | EvalError::CostLimitExceeded => {
            missing_reading_or_error(error)
        }
    }
}

/// The missing reading or the error that stopped an evaluation.
pub(in crate::cell) fn missing_reading_or_error(error: &EvalError) -> String {
    match error {
        EvalError::Unknown { path, .. } => path.clone(),
        EvalError::Error { message, .. } | EvalError::Reply { message, .. } => message.clone(),
        EvalError::CostLimitExceeded => "the expression is too expensive".into(),
    }
}
