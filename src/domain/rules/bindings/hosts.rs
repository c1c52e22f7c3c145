//! The variable `hosts`. The cell adds `power` and `keep_off`.

use std::sync::Arc;

use super::record::{extend, map, records};
use crate::{
    etcd::probe::evidence::EtcdEvidence,
    host::{
        evidence::{HostObservation, HostReadings},
        power::PowerState,
    },
    rules::expr::Value,
};

records! {
    HOST = fn host_value(reachable: bool, free_bytes: Option<u64>, services: Option<Value>) {
        /// Whether quorate could connect to the host. Never unknown. False does not prove that the host is down.
        reachable: Bool => reachable;
        /// The state that the host's power controller reported within the last two minutes. It is read while the host
        /// does not answer.
        power: Word(PowerState::LABELS);
        /// For an etcd host with `power` that does not answer: whether it must stay off, because its member was given
        /// up, or its node is cordoned or out of service.
        keep_off: Bool;
        /// The host's free disk space, in bytes.
        free_bytes: Int => free_bytes;
        service: Map(&Record(SERVICE)) => services;
    }

    SERVICE = fn service_value(has_process: bool) {
        /// Whether the service is running. Unknown while it is starting or stopping.
        running: Bool => has_process;
    }
}

/// Builds the variable `hosts` from an etcd probe.
pub(crate) fn hosts_value(evidence: &EtcdEvidence) -> Value {
    let hosts = evidence.hosts.iter();
    Value::map(
        hosts.map(|(name, it)| (name.as_str(), host_value(it.reachable, it.free_bytes, None))),
    )
}

/// Adds the results of the host service probes to the variable `hosts`. The etcd probe's `free_bytes` takes precedence.
pub(crate) fn hosts_with_services(hosts: Option<&Value>, readings: &HostReadings) -> Value {
    let mut all = hosts.and_then(Value::as_map).cloned().unwrap_or_default();
    for (name, reading) in readings {
        let services = reading.value().map(|host| {
            // Omit a service that is starting or stopping and has no process: it is neither up nor down.
            let settled = host
                .services
                .iter()
                .filter(|(_, it)| it.process.is_some() || !it.is_starting_or_stopping);
            map(settled.map(|(name, it)| (name.as_str(), service_value(it.process.is_some()))))
        });
        let has_free_bytes =
            all.get(name.as_str()).is_some_and(|it| it.get("free_bytes").is_some());
        let free_bytes =
            reading.value().filter(|_| !has_free_bytes).and_then(HostObservation::min_free_bytes);
        let probed = host_value(reading.has_answered(), free_bytes, services);
        match all.get_mut(name.as_str()) {
            Some(host) => extend(host, probed),
            None => drop(all.insert(name.as_str().into(), probed)),
        }
    }
    Value::Map(Arc::new(all))
}
