//! Checks that keep a rebuild from creating a second writable cluster.

use super::{SafetyCheckInput, SafetyCheckResult, SafetyRead, UnmetCheck, refuse};
use crate::{
    base::id::MemberName,
    etcd::probe::evidence::Permanence,
    rules::{action::Role, playbook::model::StepKind},
};

pub(super) fn check_others_fenced(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    check_no_voter_runs_without_host(facts)?;
    let history = facts.history;
    let mut members = other_voters(facts);
    // When restoring a backup, the member chosen to receive it must be fenced too, until the restored data is in place.
    if history.is_from_backup() && history.restored_member().is_none() {
        members.extend(history.survivor());
    }
    check_fenced(facts, members)
}

/// Requires that each member is stopped, masked and without data, or attested on a host that never answered.
pub(super) fn check_fenced(facts: &SafetyCheckInput<'_>, members: Vec<&str>) -> SafetyCheckResult {
    let history = facts.history;
    if !facts.has_host_access() {
        return members.into_iter().try_for_each(|member| check_pod_fenced(facts, member));
    }
    let mut readable = Vec::new();
    for member in &members {
        if facts.is_reachable(member)? || history.has_done(Role::MoveOut, member) {
            readable.push(*member);
        }
    }
    facts.prefetch(readable.iter().map(|member| SafetyRead::Service((*member).to_owned())))?;
    members.into_iter().try_for_each(|member| {
        if readable.contains(&member) {
            check_service_fenced(facts, member)
        } else {
            check_attested_off(facts, member)
        }
    })
}

/// Requires that the fences still hold. An unreachable host is left to the gate that looks for a second cluster.
pub(super) fn check_still_fenced(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let history = facts.history;
    let mut fenced = Vec::new();
    for member in other_voters(facts) {
        if history.has_done(Role::MoveOut, member)
            && !history.has_done(Role::AddLearner, member)
            && facts.is_reachable(member)?
        {
            // An operator may have added it to the new cluster.
            let etcd = facts.etcd_judgement()?;
            let is_listed = etcd.voters_current && facts.member_state(member)?.started.is_some();
            fenced.extend((!is_listed).then_some(member));
        }
    }
    facts.prefetch(fenced.iter().map(|member| SafetyRead::Service((*member).to_owned())))?;
    fenced.into_iter().try_for_each(|member| check_service_fenced(facts, member))
}

/// The old voters apart from the survivor.
pub(super) fn other_voters<'a>(facts: &SafetyCheckInput<'a>) -> Vec<&'a str> {
    let (history, survivor) = (facts.history, facts.history.survivor());
    let mut members: Vec<_> =
        match history.survivor_choice_field("others").and_then(|others| others.as_array()) {
            Some(others) => {
                let voters = others.iter().chain(history.survivor_choice_field("member"));
                voters.filter_map(|name| name.as_str()).collect()
            }
            None => facts.run.plan.members.iter().map(MemberName::as_str).collect(),
        };
    members.retain(|member| Some(*member) != survivor);
    members
}

fn check_service_fenced(facts: &SafetyCheckInput<'_>, member: &str) -> SafetyCheckResult {
    let service = facts.service(member)?;
    let was_fenced = facts.history.has_done(Role::MoveOut, member);
    // A host's report that the member is not running is trusted only if that host has seen the process while the member
    // was serving (`is_process_trusted`). Otherwise the member's peer port must be closed too.
    let peer_port_shows_life =
        service.has_flag("answers") && !facts.member_state(member)?.is_process_trusted;
    let problem = if service.has_flag("running") {
        "is running"
    } else if peer_port_shows_life || facts.client_port_responds(member)? {
        "still answers, so it may not run on the host that the inventory names"
    } else if !was_fenced && facts.is_attested(member)? && !has_host_answered(facts, member) {
        return Ok(()); // Its host came back after the others were fenced.
    } else if !service.is_known_without_data() {
        "has data"
    } else if !service.is_masked().unwrap_or_else(|| facts.history.has_masked(member)) {
        "is not masked"
    } else {
        return Ok(());
    };
    refuse(if was_fenced {
        format!(
            "{member} was fenced but {problem}. It could form a second cluster. Find out who is working on it, and \
             check its `host` and `peer` in the inventory"
        )
    } else {
        format!(
            "{member} is not fenced: it {problem}. It could form a second cluster. The playbook must mask it, stop it \
             and move its data aside, as the phase `fence-others` does"
        )
    })
}

/// Refuses while a voter without a host shows a sign of life. No step can read its data or fence it.
pub(super) fn check_no_voter_runs_without_host(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let members = facts.cluster.etcd.members.iter();
    for member in members.filter(|one| !one.has_host()) {
        let state = facts.etcd_judgement()?.members.get(&member.name);
        if state.is_some_and(|state| state.voter && state.may_run) {
            return refuse(format!(
                "The voter {} still runs, and has no host on which quorate could read or fence it. It may have the \
                 newest data. Add it to `etcd.members`, or stop it and attest it",
                member.name
            ));
        }
    }
    Ok(())
}

/// Requires an attestation for a member whose host is unreachable, and no sign that the host is still on.
pub(super) fn check_attested_off(facts: &SafetyCheckInput<'_>, member: &str) -> SafetyCheckResult {
    let host = &facts.member_state(member)?.host;
    if facts.client_port_responds(member)? || facts.member_state(member)?.may_run {
        return refuse(format!(
            "{member} still answers but cannot be fenced, because its host {host} is unreachable. An attestation does \
             not cover a running member. Stop it or restore quorate's access to {host}"
        ));
    }
    if !facts.is_attested(member)? {
        return refuse(format!(
            "{member} cannot be fenced, because its host {host} is unreachable. Restore access, or power the host off \
             and run {}",
            facts.attest_command(member)
        ));
    }
    match facts.is_powered_off(host.as_str())? {
        Some(true) if facts.history.has_attempted_on_host(Role::PowerOff, host.as_str()) => {
            return Ok(());
        }
        Some(false) => {
            return refuse(format!(
                "{member} is not fenced: the power controller of its host {host} does not report it as off, so it \
                 could form a second cluster. Switch the host off, or correct its `power`"
            ));
        }
        None if facts.history.has_tried_power_off(member, host.as_str()) => {
            return refuse(format!(
                "{member} is not fenced: the power controller of its host {host} has stopped answering, so the host \
                 may still be on. Switch it off. The next attempt requests approval again"
            ));
        }
        Some(true) | None => {}
    }
    // Refuse despite the attestation if the host answered earlier in this run, because it may still be on. The operator
    // may have meant only that the member's disk is lost, and the approver was not told to power the host off.
    if has_host_answered(facts, member) {
        return refuse(format!(
            "{member} is not fenced, and its host {host} answered earlier in this run, so it could form a second \
             cluster. Restore quorate's access to {host} or power it off. The next attempt requests approval again"
        ));
    }
    Ok(())
}

/// Whether the member's host may have been reachable earlier in this run: a step was attempted for the member, or an
/// approval request lists it as reachable.
fn has_host_answered(facts: &SafetyCheckInput<'_>, member: &str) -> bool {
    let run = facts.run;
    let mut approvals = run.steps.iter().filter(|(path, _)| {
        run.plan.step(path).is_some_and(|step| matches!(step.kind, StepKind::Approve(_)))
    });
    let includes_member = |names: &Vec<serde_json::Value>| names.iter().any(|name| name == member);
    facts.history.of_member(member).next().is_some()
        || run
            .approval_request
            .as_ref()
            .is_some_and(|(_, request)| request.reachable.contains(member))
        || approvals.any(|(_, step_run)| {
            step_run
                .output()
                .and_then(|out| out["reachable"].as_array())
                .is_some_and(includes_member)
        })
}

fn check_pod_fenced(facts: &SafetyCheckInput<'_>, member: &str) -> SafetyCheckResult {
    let history = facts.history;
    // A pod whose data the run saved in a snapshot has old data to move aside. A restore from a backup takes no
    // snapshots, so in that case assume old data unless the pod's volume is known not to exist.
    let has_volume =
        || history.output(Role::OpenVolume, member).is_none_or(|open| open["there"] == true);
    let may_have_data =
        history.has_done(Role::Snapshot, member) || (history.is_from_backup() && has_volume());
    let problem = if !facts.run.keeps_down(&member.into()) {
        "it was not removed from the StatefulSet"
    } else if facts.client_port_responds(member)? {
        "it still answers"
    } else if may_have_data && !history.has_done(Role::MoveOut, member) {
        "its data was not moved aside"
    } else {
        return Ok(());
    };
    refuse(format!(
        "{member} is not fenced: {problem}. It could form a second cluster. Check that nobody else scales the \
         StatefulSet, and that the playbook has the steps of the phase `fence-pods`"
    ))
}

pub(super) fn check_quorum_still_lost(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let etcd = facts.etcd_judgement()?;
    let is_from_backup = facts.history.is_from_backup();
    for voter in facts.voters()?.filter(|_| is_from_backup) {
        if facts.member_state(voter)?.permanence.is_none() {
            return refuse(format!(
                "The voter {voter} is alive or may come back, and has newer data than any backup. Rebuild from it with \
                 {}, or use etcd-roll-back if the cluster has a quorum. If it is lost, run {}",
                if facts.has_host_access() {
                    "etcd-rebuild-hosts"
                } else {
                    "etcd-rebuild-statefulset"
                },
                facts.attest_command(voter)
            ));
        }
    }
    if etcd.is_unknown() {
        return Err(facts.inconclusive(&format!("Quorum may no longer be lost: {}", etcd.reason)));
    }
    if etcd.is_lost() == Some(true) || (is_from_backup && etcd.voters.len() == 1) {
        return Ok(());
    }
    refuse(format!(
        "Quorum is not lost: the cluster is {}. Run `quorate why {}` to see whether it needs another repair",
        etcd.quorum, facts.cluster.name
    ))
}

pub(super) fn check_start_is_irreversible(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    if facts.subject.is_irreversible || facts.run.point_of_no_return.is_some() {
        return Ok(());
    }
    refuse(
        "The playbook starts the restored member before its point of no return, so a rollback could discard new \
         writes. Mark the start `irreversible: true`",
    )
}

/// Requires that the old members that could return are not a majority. A forced rebuild keeps the cluster ID, so such a
/// majority would form a second cluster that nothing distinguishes from the rebuilt one.
pub(super) fn check_force_is_safe(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let history = facts.history;
    let survivor = history.survivor().unwrap_or(facts.subject_member());
    if facts.has_host_access() {
        if let Some(flag_source) = facts.service(survivor)?.string_field("forces") {
            return refuse(format!(
                "{survivor} is started with --force-new-cluster ({flag_source}), so each restart would remove the \
                 members that joined since. Remove the flag first"
            ));
        }
        if history.survivor_choice_field("peers").is_some_and(|peers| peers[survivor] == "") {
            return refuse(format!(
                "{survivor} has moved to another address, and a forced rebuild would keep the old one. Use \
                 etcd-rebuild-hosts instead"
            ));
        }
    }
    let mut may_return = Vec::new();
    for voter in facts.voters()?.filter(|voter| *voter != survivor) {
        if !is_data_gone_or_fenceable(facts, voter)? {
            may_return.push(voter);
        }
    }
    if may_return.len() <= facts.etcd_judgement()?.voters.len() / 2 {
        return Ok(());
    }
    let remedy = if facts.has_host_access() {
        "Make their hosts reachable and mount their volumes. If the data was deleted, revoke the attestation with \
         `quorate attest --revoke`, so that the host can confirm it. Otherwise use etcd-rebuild-hosts"
    } else {
        "Delete their retained volumes, or rebuild without `force`"
    };
    refuse(format!(
        "{} could return with old data and form a second cluster that takes writes under the same ID. {remedy}",
        may_return.join(" and ")
    ))
}

/// Whether a voter's old data is gone, or the run can move it aside. False for data on an unmounted volume, which can
/// come back.
fn is_data_gone_or_fenceable(
    facts: &SafetyCheckInput<'_>,
    voter: &str,
) -> Result<bool, UnmetCheck> {
    let (history, permanence) = (facts.history, facts.member_state(voter)?.permanence);
    if !facts.has_host_access() {
        return Ok(
            history.has_done(Role::OpenVolume, voter) || permanence == Some(Permanence::DiskGone)
        );
    }
    let has_fenced = history.all().any(|attempt| attempt.role == Some(Role::MoveOut));
    let can_move_data = if has_fenced {
        history.has_done(Role::MoveOut, voter)
    } else {
        facts.is_reachable(voter)?
    };
    Ok(can_move_data && (facts.has_data(voter)? || permanence == Some(Permanence::DataGone)))
}
