//! The `MachineHealthCheck`s of Cluster API.
//!
//! Each is paused as a whole, and says when it has seen that. What it found until then is still acted on.
//!
//! The annotation `skip-remediation` would keep it from one machine only, and is not used: a check does not count such
//! a machine, so one that holds back because too many are unhealthy would go on to replace the others.

use serde_json::Value as Json;

use super::{
    checks::{Check, Doubt, covers},
    marks::{mark, unmark},
    subject::{Subject, annotation, shown},
};
use crate::{
    domain::{
        inventory::Cluster,
        rules::action::{ErrorKind, Failure, Verbs},
    },
    targets::kubernetes::objects::{Server, find_above},
};

const PAUSED: (&str, &str) = ("cluster.x-k8s.io/paused", "");
/// What it takes to pause them and to read a machine.
pub(super) const VERBS: [Verbs; 2] = [
    Verbs {
        group: GROUP,
        resource: "machinehealthchecks",
        name: None,
        verbs: &["get", "list", "patch"],
    },
    Verbs { group: GROUP, resource: "machines", name: None, verbs: &["get"] },
];
const GROUP: &str = "cluster.x-k8s.io";
const HEALER: &str = "cluster-api";

async fn all_of(server: &Server) -> Result<Vec<Subject>, Failure> {
    let (group, all) = server.list_custom(GROUP, "machinehealthchecks").await?;
    let subject = |object| Subject::listed(server, &group, "machinehealthchecks", object);
    all.into_iter().map(subject).collect()
}

/// All there are, of whichever cluster: a node that is gone, or came anew, names its own no more.
pub(super) async fn all(cluster: &Cluster) -> Result<Vec<Subject>, Failure> {
    all_of(&find_above(cluster, "/version").await?.0).await
}

/// Pauses those of a machine's cluster that are such; each as it is then.
async fn pause(
    machine: &Subject,
    run: &str,
    such: impl Fn(&Json) -> bool,
) -> Result<Vec<Json>, Failure> {
    let cluster =
        |of: &Json| [&of["metadata"]["namespace"], &of["spec"]["clusterName"]].map(Json::clone);
    let mut paused = Vec::new();
    for check in all_of(&machine.server).await? {
        if cluster(&check.object) == cluster(&machine.object) && such(&check.object) {
            paused.push(mark(&check, &[PAUSED], run).await?);
        }
    }
    Ok(paused)
}

/// Pauses all those of a machine's cluster.
pub(super) async fn ask_all(machine: &Subject, run: &str) -> Result<Vec<Check>, Failure> {
    Ok(pause(machine, run, |_| true).await?.iter().map(told).collect())
}

/// Pauses those that cover a machine. Fails where Cluster API is at work on it.
pub(super) async fn ask(machine: &Subject, run: &str) -> Result<Vec<Check>, Failure> {
    let checks = pause(machine, run, |check| covers(check, &machine.object)).await?;
    // after them: a check writes on its machines first, and its own status last
    let now = machine.server.get(&machine.path).await?;
    if let Some(why) = is_remediated(&now, &checks) {
        let names: Vec<String> = checks.iter().map(name).collect();
        let by = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        let message = format!("Cluster API works on the node's machine: {why}{by}");
        return Err(Failure::new(ErrorKind::Conflict, message));
    }
    let owner = refusal_of_owner(&now).map(|why| Check {
        name: format!("the owner of {}", shown("Machine", &now)),
        healer: HEALER,
        doubt: Some(Doubt::Lasting(format!("was asked to replace it, and says {why:?}"))),
    });
    Ok(checks.iter().map(told).chain(owner).collect())
}

/// Takes back this run's pauses. One that fails keeps no other from it.
pub(super) async fn give_back(cluster: &Cluster, run: &str) -> Result<bool, Failure> {
    let mut results = Vec::new();
    for check in all(cluster).await? {
        results.push(unmark(&check, run).await);
    }
    results.into_iter().try_fold(false, |changed, one| Ok(changed | one?))
}

fn name(check: &Json) -> String {
    shown("MachineHealthCheck", check)
}

fn told(check: &Json) -> Check {
    let doubt =
        (!says(check, "Paused", "True")).then(|| Doubt::Passing("has not seen its pause".into()));
    Check { name: name(check), healer: HEALER, doubt }
}

/// All that an object has: in version v1beta1 the newer ones stand apart.
fn conditions(object: &Json) -> impl Iterator<Item = &Json> {
    let status = &object["status"];
    let lists = [&status["conditions"], &status["v1beta2"]["conditions"]];
    lists.into_iter().filter_map(Json::as_array).flatten()
}

fn says(object: &Json, condition: &str, status: &str) -> bool {
    conditions(object).any(|one| one["type"] == condition && one["status"] == status)
}

/// Whether its owner was asked for another one. The request may outlast the illness, and is void then.
fn is_asked_for(machine: &Json) -> bool {
    says(machine, "OwnerRemediated", "False") && !says(machine, "HealthCheckSucceeded", "True")
}

/// Why its owner does not replace it, in its own words: it may be the only control plane, or etcd may need it.
fn refusal_of_owner(machine: &Json) -> Option<&str> {
    let refusal = conditions(machine)
        .find(|one| one["type"] == "OwnerRemediated" && one["reason"] == "CannotBeRemediated")?;
    is_asked_for(machine).then(|| refusal["message"].as_str().unwrap_or_default())
}

/// Why a machine is being repaired or taken away.
fn is_remediated(machine: &Json, checks: &[Json]) -> Option<&'static str> {
    if machine["metadata"]["deletionTimestamp"].is_string() {
        return Some("it is being deleted");
    }
    if says(machine, "Paused", "True") || annotation(machine, PAUSED.0).is_some() {
        return Some("somebody has paused it, as for a move of its cluster");
    }
    if is_asked_for(machine) && refusal_of_owner(machine).is_none() {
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
