//! Checks before a machine is switched off, switched on or rebooted, and before its node is marked as out of service.

use uuid::Uuid;

use super::{SafetyCheckInput, SafetyCheckResult, SafetyRead, UnmetCheck, refuse};
use crate::{
    base::{id::HostName, text},
    host::{machines::MappingTrust, power::PowerState},
    inventory::power::Power,
    node::verdict::NodeVerdict,
    rules::action::Role,
};

impl<'a> SafetyCheckInput<'a> {
    /// The host that the check is about: the one that the step names, or else that of its node.
    fn subject_host(&self) -> Option<&'a str> {
        self.subject.host.as_deref().or_else(|| {
            let state = self.machines.nodes?.nodes.get(self.subject.node.as_deref()?)?;
            state.host.as_ref().map(HostName::as_str)
        })
    }

    /// Waits until the nodes have been probed once, because discovered hosts are unknown until then.
    fn require_known_nodes(&self) -> SafetyCheckResult {
        if self.cluster.kubernetes.is_some() && self.servers.is_none() {
            self.nodes.ok_or(UnmetCheck::NeedsNodes)?;
        }
        Ok(())
    }

    fn power_of(&self, host: &str) -> Result<Power, UnmetCheck> {
        self.require_known_nodes()?;
        self.machines.power_of(host).ok_or_else(|| {
            UnmetCheck::Violated(format!("{host} has no power control. Set `power` for it"))
        })
    }

    fn has_member_on(&self, host: &'a str) -> bool {
        self.machines.runs_etcd(self.machines.place_of(host))
    }

    /// Whether a host's controller reports it as off now. `None` if it has no controller, or that does not answer.
    pub(super) fn is_powered_off(&self, host: &str) -> Result<Option<bool>, UnmetCheck> {
        if self.machines.power_of(host).is_none() {
            return Ok(None);
        }
        let status = self.try_read(SafetyRead::Power(host.to_owned()))?.as_ref().ok();
        Ok(status.map(|status| status["state"] == PowerState::Off.label()))
    }
}

pub(super) fn check_right_machine(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let host = facts.subject_host().unwrap_or_default();
    let power = facts.power_of(host)?;
    if power.may_erase_disks() && facts.has_member_on(host) {
        return refuse(format!(
            "{host} runs an etcd member, and stopping a cloud instance erases its local disks. If its disks are \
             persistent, set `persistent_disks: true` in its `power`"
        ));
    }
    // A `require` step can come before the approval request, which then says that the machine is not identified.
    if is_identified(facts, host, &power)?
        || facts.run.approval.is_some()
        || !facts.subject.is_action
    {
        return Ok(());
    }
    refuse(format!(
        "Nothing shows that the power controller of {host} belongs to it, so an operator must approve. Add an \
         `approve` step, or check the mapping and set `verified: true` in its `power`"
    ))
}

/// Whether a controller is known to switch this host. Fails if it may switch another machine.
fn is_identified(
    facts: &SafetyCheckInput<'_>,
    host: &str,
    power: &Power,
) -> Result<bool, UnmetCheck> {
    let status = facts.read(SafetyRead::Power(host.to_owned()))?;
    let reported = status["system_uuid"].as_str().and_then(|id| Uuid::parse_str(id).ok());
    match facts.machines.mapping_trust(host, power, reported) {
        MappingTrust::Wrong(why) => Err(UnmetCheck::Violated(format!(
            "The power controller of {host} may belong to another machine: {why}. Correct its `power`, then run \
             `quorate doctor`"
        ))),
        trust @ (MappingTrust::Trusted | MappingTrust::Unidentified) => {
            Ok(trust == MappingTrust::Trusted)
        }
    }
}

pub(super) fn check_host_expendable(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let host = facts.subject_host().unwrap_or_default();
    facts.require_known_nodes()?;
    let node = facts.machines.node_of(host).map(|(_, state)| &state.node);
    let protection = facts.read(SafetyRead::Protection(host.to_owned()))?;
    let quorate_boot_id =
        protection["own_boot_id"].as_str().and_then(|id| Uuid::parse_str(id).ok());
    let runs_quorate =
        quorate_boot_id.is_some() && node.is_some_and(|node| node.boot_id == quorate_boot_id);
    if let Some(why) =
        protection["reason"].as_str().or(runs_quorate.then_some("quorate runs on it"))
    {
        return refuse(format!("{host} is never switched off or rebooted, because {why}"));
    }
    let is_control_plane = node.is_some_and(|node| node.control_plane);
    if facts.cluster.has_etcd() && (facts.has_member_on(host) || is_control_plane) {
        check_quorum_without_host(facts, host)?;
    }
    if is_control_plane || facts.cluster.hosts.get(host).is_some_and(|host| host.control_plane) {
        check_other_api_server(facts, host)?;
    }
    Ok(())
}

fn check_quorum_without_host<'a>(facts: &SafetyCheckInput<'a>, host: &'a str) -> SafetyCheckResult {
    let etcd = facts.etcd_judgement()?;
    let host_voters = facts.machines.voters_at(facts.machines.place_of(host), etcd);
    let voters = etcd.members.iter().filter(|(_, state)| state.voter);
    let (on_host, others): (Vec<_>, Vec<_>) =
        voters.partition(|(it, _)| host_voters.names.contains(it));
    let names = if host_voters.is_assumed {
        "a possible voter".into()
    } else {
        text::list(&host_voters.names)
    };
    if on_host.iter().all(|(_, state)| state.permanence.is_some() && state.alive != Some(true)) {
        return Ok(());
    }
    if etcd.has_quorum() {
        let remaining =
            others.iter().filter(|(_, it)| it.follows == Some(true) && !it.quiesced).count();
        if remaining > etcd.voters.len() / 2 {
            return Ok(());
        }
        return refuse(format!(
            "etcd needs {names} on {host} for its quorum: only {remaining} of the {} voters would be left. Bring \
             another member back first",
            etcd.voters.len()
        ));
    }
    if !etcd.lacks_quorum() {
        let cause = format!("The quorum may depend on {names} on {host}: {}", etcd.reason);
        return Err(facts.inconclusive(&cause));
    }
    if facts.subject.is_action && facts.run.approval.is_none() {
        return refuse(format!(
            "{host} may only be cut off from quorate, and {names} may be part of a healthy majority, so an operator \
             must approve. Add an `approve` step"
        ));
    }
    Ok(())
}

fn check_other_api_server(facts: &SafetyCheckInput<'_>, host: &str) -> SafetyCheckResult {
    if facts.cluster.kubernetes.is_none() {
        return Ok(());
    }
    facts.nodes.ok_or(UnmetCheck::NeedsNodes)?;
    let Some(api_servers) = facts.servers else {
        return Err(facts.inconclusive("The API servers could not be probed"));
    };
    let is_other_ready = api_servers.servers.iter().any(|server| {
        server.host.as_ref().is_some_and(|other| other.as_str() != host)
            && server.status.is_ready() == Some(true)
    });
    if is_other_ready || !api_servers.is_answering() {
        return Ok(());
    }
    refuse(format!(
        "{host} may run the last API server that is ready. Bring another one back first, and check that the other \
         control plane hosts have `control_plane: true`"
    ))
}

pub(super) fn check_fenced_node_down(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    facts.nodes.ok_or(UnmetCheck::NeedsNodes)?;
    let host = facts.subject_host().unwrap_or_default();
    let Some((node, state)) = facts.machines.node_of(host) else { return Ok(()) };
    match state.verdict {
        NodeVerdict::Ready => refuse(format!("{node} is ready again, so it is not switched off")),
        NodeVerdict::Unknown => Err(facts.inconclusive(&format!("The state of {node} is unknown"))),
        NodeVerdict::NotReady | NodeVerdict::Unreachable | NodeVerdict::Excluded => Ok(()),
    }
}

pub(super) fn check_machine_off(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    facts.require_known_nodes()?;
    let Some(host) = facts.subject_host() else { return Ok(()) };
    let run_tried_power_off = facts.history.has_attempted_on_host(Role::PowerOff, host);
    match facts.is_powered_off(host)? {
        Some(false) => refuse(format!(
            "The power controller of {host} does not report it as off, so its volumes are not detached. Check who \
             switched it on"
        )),
        None if run_tried_power_off => Err(UnmetCheck::Unknown(format!(
            "The power controller of {host} does not confirm that it is off. Run `quorate doctor` to see why"
        ))),
        Some(true) | None => Ok(()),
    }
}

pub(super) fn check_attested_off(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let node = facts.subject.node.as_deref().unwrap_or_default();
    let is_attested = facts.run.attested_node().is_some_and(|name| name.as_str() == node);
    if !is_attested || facts.run.approval.is_none() {
        return refuse(format!(
            "Nobody has attested that {node} is off. The playbook must have one node, and an `approve` step before \
             this check"
        ));
    }
    let nodes = facts.nodes.ok_or(UnmetCheck::NeedsNodes)?;
    match nodes.and_then(|nodes| nodes.nodes.get(node)) {
        Some(state) if state.is_kubelet_unresponsive() => check_machine_off(facts),
        Some(state) if state.verdict != NodeVerdict::Unknown => {
            refuse(format!("The kubelet of {node} reports again, so its attestation has ended"))
        }
        Some(_) | None => Err(facts.inconclusive(&format!("The state of {node} is unknown"))),
    }
}

pub(super) fn check_may_power_on(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let host = facts.subject_host().unwrap_or_default();
    is_identified(facts, host, &facts.power_of(host)?)?;
    if facts.has_member_on(host)
        && let Some(why) = facts.machines.member_reason_to_stay_off(host, facts.etcd_judgement()?)
    {
        return refuse(format!(
            "{host} stays off, because {why}. Its old data could form a second cluster. Switch it on yourself once \
             etcd cannot start there"
        ));
    }
    if facts.machines.may_be_out_of_service(host) {
        // The last probe may predate the run's own removal of the taint.
        facts.nodes.ok_or(UnmetCheck::NeedsNodes)?;
        return Err(UnmetCheck::Unknown(format!(
            "{host} stays off, because its node may have the out-of-service taint. Remove the taint first"
        )));
    }
    let run_tried_power_off = facts.history.has_attempted_on_host(Role::PowerOff, host);
    if !run_tried_power_off
        && facts.run.incident.is_some()
        && facts.machines.is_under_maintenance(host)
    {
        return refuse(format!(
            "{host} stays off, because its node is cordoned or under maintenance. Switch it on when that work is done"
        ));
    }
    Ok(())
}
