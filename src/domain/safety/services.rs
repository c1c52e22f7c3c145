//! Checks before a service is taken down.

use super::{
    SafetyCheckInput, SafetyCheckResult, SafetyRead, UnmetCheck, facts::ServiceReading, refuse,
};
use crate::{
    node::{conditions::Remedy, verdict::NodeVerdict},
    rules::action::Role,
};

pub(super) fn check_restartable(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let member = facts.subject_member();
    let service = facts.service(member)?;
    let obstacle = if !facts.run.plan.is_rebuild() {
        restart_obstacle(service)
    } else if facts.history.survivor() != Some(member) {
        copy_obstacle(service)
    } else if facts.history.is_from_backup() {
        let unmounted = facts.member_state(member)?.unmounted.as_deref();
        service
            .string_field("unstartable")
            .or(service.string_field("unwritable"))
            .or(unmounted)
            .map(str::to_owned)
    } else {
        let Some(why) = survivor_obstacle(facts, service) else { return Ok(()) };
        return refuse(format!(
            "The survivor {member} could not be started again: {why}. Fix that, or move its data aside so that the \
             next best member is chosen"
        ));
    };
    obstacle.map_or(Ok(()), |why| {
        refuse(format!("{member} could not be started again: {why}. Fix that first"))
    })
}

pub(super) fn restart_obstacle(service: ServiceReading<'_>) -> Option<String> {
    if let Some(flag_source) = service.string_field("forces") {
        Some(format!(
            "it runs with --force-new-cluster ({flag_source}), so its next start would remove the other members"
        ))
    } else if let Some(what) = service.string_field("deleted") {
        Some(format!("its {what} has been deleted, so its process may hold the only copy"))
    } else if service.string_field("hangs_on") == Some("disk") {
        Some(
            "it is waiting for its disk, and a restart would wait too (see the host's kernel log)"
                .into(),
        )
    } else if service.has_flag("masked") && service.string_field("left_by").is_none() {
        Some("someone has masked it".into())
    } else {
        service.string_field("unstartable").map(str::to_owned)
    }
}

/// Why a member must not be stopped so that its data can be copied.
fn copy_obstacle(service: ServiceReading<'_>) -> Option<String> {
    let is_running = service.has_flag("running");
    if service.is_known_without_data() {
        None
    } else if is_running && service.has_flag("concealed") {
        Some("someone has masked its unit".into())
    } else {
        let is_relevant = is_running || service.string_field("repointed").is_none();
        service.string_field("unstartable").filter(|_| is_relevant).map(str::to_owned)
    }
}

/// The reason, if any, why the survivor would fail to start again after a stop. A restart by this run hides earlier
/// crashes, so those are taken from the run's first reading of the service.
fn survivor_obstacle(facts: &SafetyCheckInput<'_>, current: ServiceReading<'_>) -> Option<String> {
    let first = facts.history.completed(Role::ReadService, facts.subject_member()).next();
    let first = first.and_then(|attempt| attempt.step_run.output()).map_or(current, ServiceReading);
    let why =
        if let Some(why) = current.string_field("unstartable").or(first.string_field("failed")) {
            why
        } else if first.has_flag("crashing") {
            "it keeps crashing (see its log)"
        } else if current.has_flag("concealed") && !first.has_flag("concealed") {
            "someone has masked it since it was read"
        } else {
            return None;
        };
    Some(why.to_owned())
}

/// Requires that no member without data can start while the last survivor is stopped.
///
/// A member without data exits at startup only because a running member tells it that the cluster already exists. While
/// no member answers, two members without data can form an empty cluster under the old IDs, with no authentication.
pub(super) fn check_no_empty_bootstrap(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let member_to_stop = facts.subject.member.as_deref();
    if let Some(member) = member_to_stop {
        let service = facts.service(member)?;
        if !service.has_flag("running") || service.is_known_without_data() {
            return Ok(());
        }
        for voter in facts.voters()?.filter(|voter| *voter != member) {
            let state = facts.member_state(voter)?;
            if state.is_proven_idle == Some(false) && !state.quiesced {
                return Ok(());
            }
        }
    }
    let (mut reachable, mut unreachable, mut may_any_be_up) = (Vec::new(), Vec::new(), false);
    // Skip voters that have never started. They have no old ID to reuse, and one alone is not a quorum of the cluster
    // that it was added to.
    for voter in facts.established_voters()? {
        let state = facts.member_state(voter)?;
        may_any_be_up |= state.alive != Some(false);
        if Some(voter) != member_to_stop
            && !state.serving
            && !state.host.as_str().is_empty()
            && !facts.has_data(voter)?
        {
            if facts.is_reachable(voter)? { reachable.push(voter) } else { unreachable.push(voter) }
        }
    }
    facts.prefetch(reachable.iter().map(|member| SafetyRead::Service((*member).to_owned())))?;
    for member in reachable {
        let service = facts.service(member)?;
        if (service.has_flag("running") || service.has_flag("maskable"))
            && service.is_known_without_data()
        {
            return refuse(format!(
                "{member} has no data and can start, so it could form an empty cluster while a survivor is stopped. \
                 Stop and mask it"
            ));
        }
    }
    for member in unreachable.into_iter().filter(|_| may_any_be_up) {
        if !cannot_start_empty(facts, member)? {
            return refuse(format!(
                "The host of {member} did not answer. Without data, {member} could form an empty cluster while a \
                 survivor is stopped, so do not stop one yourself. If the host is lost, power it off and run {}",
                facts.attest_command(member)
            ));
        }
    }
    Ok(())
}

/// Whether a member on an unreachable host is sure not to start with an empty data directory. That holds if it is
/// already running, the run keeps it down, or it is attested as lost. An attestation is ignored if the member's port
/// refuses connections, which shows that the host is on.
fn cannot_start_empty(facts: &SafetyCheckInput<'_>, member: &str) -> Result<bool, UnmetCheck> {
    let state = facts.member_state(member)?;
    Ok(state.alive == Some(true)
        || facts.run.keeps_down(&member.into())
        || (!state.is_address_vacant && facts.is_attested(member)?))
}

pub(super) fn check_node_still_down(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let node = facts.subject.node.as_deref().unwrap_or_default();
    let nodes = facts.nodes.ok_or(UnmetCheck::NeedsNodes)?;
    let state = nodes.and_then(|nodes| nodes.nodes.get(node));
    match state.map(|state| state.verdict) {
        _ if state.is_some_and(|state| state.remedy() == Remedy::Replace) => Ok(()),
        Some(NodeVerdict::Ready) => refuse(format!(
            "{node} is ready again, so it is not replaced. If it should go anyway, remove it with your own tools"
        )),
        None | Some(NodeVerdict::Unknown) => {
            Err(facts.inconclusive(&format!("The state of {node} is unknown")))
        }
        Some(_) => Ok(()),
    }
}
