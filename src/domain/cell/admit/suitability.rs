//! Decides which playbooks can work on a cluster's platform, and explains why others cannot.

use std::collections::BTreeSet;

use crate::{
    base::text,
    inventory::Cluster,
    rules::{
        Rules,
        action::{Catalogue, Role},
        expr::Variables,
        playbook::{
            model::{ActionCall, DestructionLevel, Playbook, Step, StepKind, nested_steps},
            needs::{is_for_pods, tests_platform},
            params::ParamType,
        },
        response::{RepairComponent, Rung},
    },
};

/// Why the playbook cannot work on a cluster of this kind, as the rest of a sentence that starts with its name.
pub(in crate::cell) fn why_unsuitable(
    playbook: &Playbook,
    cluster: &Cluster,
    catalogue: &Catalogue,
) -> Option<String> {
    why_layout_is_unsuitable(playbook, cluster).or_else(|| {
        let why = cluster.etcd.why_incapable(&playbook.platform_needs(catalogue))?;
        let advice = if cluster.etcd.stateful_set().is_some() {
            "The playbooks for a StatefulSet have names that end in `-statefulset` or `-pod`"
                .to_owned()
        } else {
            doctor_advice(cluster)
        };
        Some(format!("{why}. {advice}"))
    })
}

fn why_layout_is_unsuitable(playbook: &Playbook, cluster: &Cluster) -> Option<String> {
    let (name, calls) = (&cluster.name, playbook.action_calls());
    if !cluster.has_etcd() && calls.iter().any(|call| call.action.starts_with("etcd.")) {
        return Some(format!("needs etcd, but {name} has no `etcd` section"));
    }
    if cluster.etcd.stateful_set().is_none() {
        let why = format!("is for etcd in a StatefulSet, but {name} has another layout");
        return calls_without_layout_check(&playbook.steps, is_for_pods).then_some(why);
    }
    // Host actions can reach a pod's volume once a step has opened it.
    let opens_volumes = calls.into_iter().any(is_for_pods);
    let why = format!("needs the hosts of the members, but {name} runs etcd in a StatefulSet");
    (!opens_volumes && calls_without_layout_check(&playbook.steps, is_for_hosts)).then_some(why)
}

/// Whether the playbook is for Kubernetes, and the cluster is plain etcd.
pub(in crate::cell) fn lacks_kubernetes_for(playbook: &Playbook, cluster: &Cluster) -> bool {
    cluster.kubernetes.is_none()
        && cluster.etcd.stateful_set().is_none()
        && is_for_kubernetes(playbook)
}

/// Whether the playbook is for k3s, takes a node, or always acts on Kubernetes.
fn is_for_kubernetes(playbook: &Playbook) -> bool {
    playbook.name.as_str().starts_with("k3s-")
        || playbook.params.iter().any(|param| param.required && matches!(param.ty, ParamType::Node))
        || always_uses_kubernetes(&playbook.steps)
}

/// Whether a step without a condition uses the Kubernetes API, or a host's Kubernetes `service`. Hooks do not count.
fn always_uses_kubernetes(steps: &[Step]) -> bool {
    let uses = |call: &ActionCall| {
        call.action.starts_with("kubernetes.")
            || (call.action.starts_with("host.") && call.args.contains_key("service"))
    };
    steps.iter().filter(|step| !step.is_hook && step.when.is_none()).any(|step| {
        matches!(&step.kind, StepKind::Action(call) if uses(call))
            || nested_steps(step).is_some_and(always_uses_kubernetes)
    })
}

fn is_for_hosts(call: &ActionCall) -> bool {
    call.action.starts_with("host.") && call.args.contains_key("member")
}

/// Whether the steps make a call that satisfies `is_match` without first testing the platform in an `expect` or a
/// `when`.
fn calls_without_layout_check(steps: &[Step], is_match: fn(&ActionCall) -> bool) -> bool {
    steps
        .iter()
        .take_while(
            |step| !matches!(&step.kind, StepKind::Expect { that, .. } if tests_platform(that)),
        )
        .filter(|step| !step.when.as_ref().is_some_and(tests_platform))
        .any(|step| {
            matches!(&step.kind, StepKind::Action(call) if is_match(call))
                || nested_steps(step)
                    .is_some_and(|inner| calls_without_layout_check(inner, is_match))
        })
}

/// Sentences that say what any of these rungs needs and quorate cannot do on the cluster.
pub(in crate::cell) fn skipped_rungs_note(
    rungs: &[Rung],
    known: &dyn Variables,
    cluster: &Cluster,
) -> Option<String> {
    let missing: BTreeSet<_> =
        rungs.iter().flat_map(|rung| rung.missing_capabilities(known)).collect();
    let missing: Vec<_> =
        missing.into_iter().map(|it| format!("cannot {}", it.ability())).collect();
    // With `etcd.agents`, the note would wrongly say that quorate cannot start or stop members.
    (!missing.is_empty() && cluster.etcd.member_agents().is_none()).then(|| {
        format!(
            "With the layout `{}`, quorate {}, so it skipped some playbooks. {}.",
            cluster.etcd.layout(),
            text::list(missing),
            doctor_advice(cluster)
        )
    })
}

fn doctor_advice(cluster: &Cluster) -> String {
    format!("Run `quorate doctor {}` to see which repairs are available", cluster.name)
}

/// The warning for a cluster on which nothing can confirm that an unresponsive member is down.
pub fn second_source_warning(cluster: &Cluster) -> Option<&'static str> {
    let has_no_source = cluster.has_etcd()
        && cluster.etcd.capabilities().is_empty()
        && cluster.prometheus.is_none();
    has_no_source.then_some(
        "`prometheus` is not set, so a member that stops answering stays `unknown`, and a loss of quorum is not \
         confirmed. Add `prometheus` to the cluster's entry before an outage.",
    )
}

/// Lists the playbooks of the etcd responses that can work on the cluster, and those that host access would add.
/// Playbooks that need power control or Kubernetes are left out unless that is configured. A playbook that only takes a
/// backup is listed if it needs no parameters and works on every platform. `None` for a cluster without etcd.
pub fn describe_etcd_repairs(
    cluster: &Cluster,
    rules: &Rules,
    catalogue: &Catalogue,
) -> Option<String> {
    if !cluster.has_etcd() {
        return None;
    }
    let responses = rules.responses.values().filter(|one| one.about == RepairComponent::Etcd);
    let rungs: BTreeSet<_> =
        responses.flat_map(|one| &one.ladder).map(|rung| &rung.playbook).collect();
    let switches_power = |call: &ActionCall| {
        let role = catalogue.get(call.action.as_str()).and_then(|spec| spec.role);
        matches!(role, Some(Role::PowerOn))
    };
    let (mut available, mut need_host_access) = (Vec::new(), Vec::new());
    for playbook in rules.playbooks.values() {
        let is_about_power = playbook.destroys == DestructionLevel::Nothing
            && playbook.action_calls().into_iter().any(switches_power);
        let is_backup = playbook.destroys == DestructionLevel::Nothing
            && playbook.action_calls().iter().any(|call| call.traits.has_measurements);
        let is_listed = if is_backup {
            playbook.may_be_scheduled()
                && playbook.platform_needs(catalogue).capabilities.is_empty()
        } else {
            rungs.contains(&playbook.name)
        };
        let lacks_power = is_about_power && !cluster.has_power();
        if !is_listed || lacks_power || lacks_kubernetes_for(playbook, cluster) {
            continue;
        }
        if why_unsuitable(playbook, cluster, catalogue).is_none() {
            available.push(&playbook.name);
        } else if !calls_without_layout_check(&playbook.steps, is_for_pods) {
            need_host_access.push(&playbook.name);
        }
    }
    let available = format!("Available: {}.", text::list(available));
    Some(if need_host_access.is_empty() {
        available
    } else {
        format!("{available} Host access would add {}.", text::list(need_host_access))
    })
}
