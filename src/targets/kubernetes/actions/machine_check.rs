//! The `MachineHealthCheck`s of Cluster API.
//!
//! They are only read: a mark on the machine keeps them from that one, and each shows that it has seen the mark
//! by no longer listing the machine among its targets. What one found until then is still acted on.

use serde_json::Value as Json;

use super::{
    checks::{Check, covers, says},
    subject::{Subject, annotation},
};
use crate::domain::rules::action::{ErrorKind, Failure};

/// Those that cover a machine which has the mark. Fails where Cluster API is at work on it.
pub(super) async fn ask(machine: &Subject) -> Result<Vec<Check>, Failure> {
    let (namespace, _) = machine.path.rsplit_once("/machines/").expect("it is that of a machine");
    let mut checks = match machine.server.list(&format!("{namespace}/machinehealthchecks")).await {
        Err(refusal) if refusal.is_absent() => Vec::new(),
        checks => checks?,
    };
    // after them: a check writes on its machines first, and its own status last
    let now = machine.server.get(&machine.path).await?;
    checks.retain(|check| {
        check["spec"]["clusterName"] == now["spec"]["clusterName"] && covers(check, &now)
    });
    if let Some(why) = is_remediated(&now, &checks) {
        let names: Vec<String> = checks.iter().map(name).collect();
        let by = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        let message = format!("Cluster API works on the node's machine: {why}{by}");
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    let told = |check| Check {
        name: name(check),
        healer: "cluster-api",
        doubt: doubt(check, machine.name()).map(str::to_owned),
    };
    Ok(checks.iter().map(told).collect())
}

fn name(check: &Json) -> String {
    let [namespace, name] =
        ["namespace", "name"].map(|key| check["metadata"][key].as_str().unwrap_or_default());
    format!("MachineHealthCheck {namespace}/{name}")
}

/// Why a machine is being repaired or taken away.
fn is_remediated(machine: &Json, checks: &[Json]) -> Option<&'static str> {
    if machine["metadata"]["deletionTimestamp"].is_string() {
        return Some("it is being deleted");
    }
    if says(machine, "Paused", "True") || annotation(machine, "cluster.x-k8s.io/paused").is_some() {
        return Some("somebody has paused it, as for a move of its cluster");
    }
    if says(machine, "OwnerRemediated", "False") {
        return Some("its health check has asked for another one");
    }
    // `ExternallyRemediated` does not tell: v1beta1 lacks it, and nobody has to take it back afterwards
    let hands_on = |check: &Json| {
        let spec = &check["spec"];
        spec["remediation"]["templateRef"].is_object() || spec["remediationTemplate"].is_object()
    };
    (says(machine, "HealthCheckSucceeded", "False") && checks.iter().any(hands_on))
        .then_some("it has failed a health check that has another controller repair it")
}

fn doubt(check: &Json, machine: &str) -> Option<&'static str> {
    // its targets stand still meanwhile, and it finds the mark when it goes on
    if says(check, "Paused", "True") {
        return None;
    }
    if check["status"]["observedGeneration"] != check["metadata"]["generation"] {
        return Some("has no status for what it is now");
    }
    let mut targets = check["status"]["targets"].as_array().into_iter().flatten();
    targets.any(|one| one == machine).then_some("still has the machine among its targets")
}
