//! The `MachineHealthCheck`s of Cluster API.
//!
//! They are only read: a mark on the machine keeps them from that one, and each shows that it has seen the mark
//! by no longer listing the machine among its targets. What one found until then is still acted on.

use serde_json::Value as Json;

use super::{
    checks::{Check, conditions, covers, says},
    subject::{Subject, annotation, shown},
};
use crate::domain::rules::action::{ErrorKind, Failure};

/// Those that cover a machine, and the machine as it is after them: a check writes on its machines first, and its
/// own status last.
async fn covering(machine: &Subject) -> Result<(Vec<Json>, Json), Failure> {
    let (namespace, _) = machine.path.rsplit_once("/machines/").expect("it is that of a machine");
    let mut checks = match machine.server.list(&format!("{namespace}/machinehealthchecks")).await {
        Err(refusal) if refusal.is_absent() => Vec::new(),
        checks => checks?,
    };
    let now = machine.server.get(&machine.path).await?;
    checks.retain(|check| {
        check["spec"]["clusterName"] == now["spec"]["clusterName"] && covers(check, &now)
    });
    Ok((checks, now))
}

/// One that counts the machine, and replaces none because too many are unhealthy. It does not count one with the
/// mark, and might then replace all the others.
pub(super) async fn holding_back(machine: &Subject) -> Result<Option<String>, Failure> {
    let (checks, _) = covering(machine).await?;
    let holds_back = |check: &&Json| {
        says(check, "RemediationAllowed", "False")
            && has_too_many(check)
            && is_target(check, machine.name())
            && !is_paused(check)
    };
    Ok(checks.iter().find(holds_back).map(name))
}

/// Whether that is why it holds back, and some are left without ours. It says the same below a range.
fn has_too_many(check: &Json) -> bool {
    let (spec, status) = (&check["spec"], &check["status"]);
    let range = spec["remediation"]["triggerIf"]["unhealthyInRange"].as_str();
    let range = range.or(spec["unhealthyRange"].as_str());
    let most = range.and_then(|range| range.split_once('-')?.1.trim_end_matches(']').parse().ok());
    let healthy = status["currentHealthy"].as_i64().unwrap_or_default();
    status["expectedMachines"].as_i64().is_none_or(|all| all - healthy > most.unwrap_or(0).max(1))
}

/// Those that cover a machine which has the mark. Fails where Cluster API is at work on it.
pub(super) async fn ask(machine: &Subject) -> Result<Vec<Check>, Failure> {
    let (checks, now) = covering(machine).await?;
    if let Some(why) = is_remediated(&now, &checks) {
        let names: Vec<String> = checks.iter().map(name).collect();
        let by = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        let message = format!("Cluster API works on the node's machine: {why}{by}");
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    let told = |name, doubt: Option<&str>| Check {
        name,
        healer: "cluster-api",
        doubt: doubt.map(str::to_owned),
    };
    let owner = (is_asked_for(&now) && has_given_up(&now)).then(|| {
        let doubt = "says that it cannot replace it, and will once it can";
        told(format!("the owner of {}", shown("Machine", &now)), Some(doubt))
    });
    let checks = checks.iter().map(|check| told(name(check), doubt(check, machine.name())));
    Ok(checks.chain(owner).collect())
}

fn name(check: &Json) -> String {
    shown("MachineHealthCheck", check)
}

fn is_paused(object: &Json) -> bool {
    says(object, "Paused", "True") || annotation(object, "cluster.x-k8s.io/paused").is_some()
}

/// Whether its owner was asked for another one. The request may outlast the illness, and is void then.
fn is_asked_for(machine: &Json) -> bool {
    says(machine, "OwnerRemediated", "False") && !says(machine, "HealthCheckSucceeded", "True")
}

/// As the owner of the only control plane does.
fn has_given_up(machine: &Json) -> bool {
    conditions(machine)
        .any(|one| one["type"] == "OwnerRemediated" && one["reason"] == "CannotBeRemediated")
}

/// Why a machine is being repaired or taken away.
fn is_remediated(machine: &Json, checks: &[Json]) -> Option<&'static str> {
    if machine["metadata"]["deletionTimestamp"].is_string() {
        return Some("it is being deleted");
    }
    if is_paused(machine) {
        return Some("somebody has paused it, as for a move of its cluster");
    }
    if is_asked_for(machine) && !has_given_up(machine) {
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
    if is_paused(check) {
        return None;
    }
    if check["status"]["observedGeneration"] != check["metadata"]["generation"] {
        return Some("has no status for what it is now");
    }
    is_target(check, machine).then_some("still has the machine among its targets")
}

fn is_target(check: &Json, machine: &str) -> bool {
    check["status"]["targets"].as_array().into_iter().flatten().any(|one| one == machine)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Rows: E26.
    #[test]
    fn only_one_that_holds_back_for_too_many_could_be_let_loose() {
        let range = json!({"remediation": {"triggerIf": {"unhealthyInRange": "[3-5]"}}});
        for (spec, unhealthy, expected) in [
            (&json!({}), 1, false),
            (&json!({}), 2, true),
            (&range, 2, false),
            (&range, 6, true),
            (&json!({"unhealthyRange": "[3-5]"}), 2, false),
        ] {
            let status = json!({"expectedMachines": 9, "currentHealthy": 9 - unhealthy});
            let check = json!({"spec": spec, "status": status});
            assert_eq!(has_too_many(&check), expected, "{check}");
        }
        assert!(has_too_many(&json!({})), "one that does not say how many may");
    }
}
