//! Checks that keep a repair from discarding writes unnoticed.

use super::{
    SafetyCheckInput, SafetyCheckResult, SafetyRead, UnmetCheck, facts::ServiceReading, refuse,
};
use crate::{
    base::id::MemberName,
    etcd::probe::evidence::Permanence,
    rules::action::{ChangeScope, ErrorKind, Role},
    run::state::StepStatus,
};

/// Requires the survivor to have data, without which it would start an empty cluster. This reads the host instead of
/// relying on the journal, because a playbook's own script may have restored the data.
pub(super) fn check_data_in_place(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let Some(survivor) = facts.history.survivor() else { return Ok(()) };
    if facts.has_host_access() && facts.service(survivor)?.has_data() {
        return Ok(());
    }
    refuse(format!(
        "{survivor} has no data, so it would start an empty cluster. The playbook must put the restored data in \
         place first, with `etcd.data_in`"
    ))
}

/// Requires the members' WALs to be unchanged since the run read them. A WAL that has grown shows that the cluster had
/// a quorum again, and the run's snapshots lack those writes.
pub(super) fn check_wals_unchanged(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let history = facts.history;
    let mut members: Vec<&str> =
        history.members_with_moved_data().chain(history.survivor()).collect();
    members.sort_unstable();
    members.dedup();
    members.retain(|member| match history.restored_member() {
        // Skip the restored member: its original WAL was checked before the restored data replaced it.
        Some(restored) => *member != restored,
        None => facts.subject.member.as_deref().is_none_or(|subject| subject == *member),
    });
    let mut positions = Vec::new();
    for member in members {
        if let Some(position) = history.wal_position(member) {
            positions.push((member, position));
        } else if history.has_done(Role::Snapshot, member) {
            return refuse(format!(
                "The WAL position of {member} was not recorded with its snapshot, so later writes cannot be ruled out. \
                 The next attempt records it"
            ));
        }
    }
    facts.prefetch(positions.iter().map(|(member, _)| SafetyRead::Wal((*member).to_owned())))?;
    for (member, before) in positions {
        let current = facts.read(SafetyRead::Wal(member.to_owned()))?;
        if ["index", "term", "member_id"].iter().any(|field| current[field] != before[field]) {
            return refuse(format!(
                "{member} was written to after it was read, so the cluster had a quorum. Check whether someone else is \
                 repairing it. The next attempt reads {member} again"
            ));
        }
    }
    Ok(())
}

/// Requires that a rebuild overlooks no data: existing data must have been read, and missing data must really be gone.
/// If the step names a member, checks only that member. Otherwise checks all members when etcd runs in pods, and each
/// reachable voter that seems to have no data when it runs on hosts.
pub(super) fn check_data_accounted_for(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    super::fencing::check_no_voter_runs_without_host(facts)?;
    if !facts.has_host_access() {
        let members = facts.run.plan.members.iter().map(MemberName::as_str);
        let is_subject = |member: &&str| {
            facts.subject.member.as_deref().is_none_or(|subject| subject == *member)
        };
        return members.filter(is_subject).try_for_each(|member| check_pod_was_read(facts, member));
    }
    if let Some(member) = facts.subject.member.as_deref() {
        let service = facts.service(member)?;
        return if service.has_data() {
            check_data_was_read(facts, member)
        } else {
            check_data_really_gone(facts, member, service)
        };
    }
    let mut members = Vec::new();
    for voter in facts.established_voters()? {
        if facts.is_reachable(voter)? && !facts.has_data(voter)? {
            members.push(voter);
        }
    }
    facts.prefetch(members.iter().map(|member| SafetyRead::Service((*member).to_owned())))?;
    for member in members {
        match facts.try_read(SafetyRead::Service(member.to_owned()))? {
            // The data directory of a member that hangs is not inspected, so its data is unknown, not missing.
            Ok(service) if service["data"].is_null() && service["repointed"].is_null() => {}
            Ok(service) => check_data_really_gone(facts, member, ServiceReading(service))?,
            Err(failure)
                if facts.member_state(member)?.permanence == Some(Permanence::DataGone) =>
            {
                return refuse(format!(
                    "The data of {member} seems lost, but its service could not be read to confirm that: {}. If the \
                     data is lost, run {}",
                    failure.message.trim_end_matches('.'),
                    facts.attest_command(member)
                ));
            }
            Err(_) => {}
        }
    }
    Ok(())
}

/// Requires an attestation if data that seems to be missing may only have been moved. A leftover database or WAL can
/// still hold writes. A unit that someone else has masked no longer shows which data directory it uses.
fn check_data_really_gone(
    facts: &SafetyCheckInput<'_>,
    member: &str,
    service: ServiceReading<'_>,
) -> SafetyCheckResult {
    let sign = if let Some(why) = service.string_field("repointed") {
        why
    } else if service.has_data() {
        return Ok(());
    } else if service.has_flag("database") {
        "its database is there"
    } else if service.string_field("owner").is_some() {
        "its WAL is there"
    } else if service.has_flag("concealed") {
        "someone has masked its unit"
    } else {
        return Ok(());
    };
    if facts.is_attested(member)? {
        return Ok(());
    }
    refuse(format!(
        "The data of {member} may only have been moved: {sign}. If so, correct `data_dir` and `wal_dir`. If it is lost, \
         run {}",
        facts.attest_command(member)
    ))
}

/// Requires that the run has tried to read a member's data. A failed read is enough, because the approval request
/// reports it. Data that appeared after the reads would be moved aside without anyone knowing of it.
fn check_data_was_read(facts: &SafetyCheckInput<'_>, member: &str) -> SafetyCheckResult {
    let choice_order =
        facts.history.survivor_choice_step().map_or(usize::MAX, |choice| choice.step_run.order);
    let was_read = facts.history.of_member(member).any(|attempt| match attempt.role {
        Some(Role::Snapshot | Role::ReadWal) => true,
        Some(Role::ReadService) => {
            attempt.step_run.order < choice_order
                && attempt
                    .step_run
                    .output()
                    .is_none_or(|output| !ServiceReading(output).is_known_without_data())
        }
        _ => false,
    });
    if was_read {
        return Ok(());
    }
    refuse(format!(
        "{member} has data that this run has not read, and that may hold newer writes. If the data appeared during the \
         run, the next attempt reads it. Otherwise the playbook must snapshot every member that has data"
    ))
}

/// Refuses a rebuild if the run has no snapshot of this member's pod for a reason that an operator can fix, such as
/// blocked network access. That member may have the newest data.
fn check_pod_was_read(facts: &SafetyCheckInput<'_>, member: &str) -> SafetyCheckResult {
    // A roll-back needs only one member's data, and `state-kept` compares it with the other members' WALs.
    let read = if facts.run.plan.is_roll_back() { Role::ReadWal } else { Role::Snapshot };
    if facts.history.has_done(read, member) {
        return Ok(());
    }
    let member_steps = facts
        .run
        .steps
        .iter()
        .filter(|(path, _)| path.segs().iter().any(|seg| seg.item.as_deref() == Some(member)));
    let failure = { member_steps }.find_map(|(_, step_run)| {
        if let StepStatus::Failed { failure, last: true } = &step_run.status {
            Some(failure)
        } else {
            None
        }
    });
    let cause = failure
        .map_or("the playbook took no snapshot", |failure| failure.message.trim_end_matches('.'));
    if failure.is_some_and(|failure| failure.kind == ErrorKind::RefusedByGuard) {
        return refuse(format!(
            "{member} could not be read: {cause}. If its copy could not be isolated, allow `unshare` in the seccomp \
             profile of the StatefulSet's template, with updateStrategy OnDelete"
        ));
    }
    if failure.is_none_or(crate::rules::action::Failure::may_be_transient)
        && facts.member_state(member)?.serving
    {
        return refuse(format!(
            "{member} is serving but could not be read: {cause}. Allow pods with the label \
             app.kubernetes.io/name=quorate-volume to reach the members' client ports"
        ));
    }
    Ok(())
}

/// Refuses to start a voter whose data has been replaced since it last served. Without a quorum, the next election
/// decides which data the cluster keeps. Replaced data on any other voter then blocks the start too, unless that voter
/// is considered permanently lost.
pub(super) fn check_data_not_replaced(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let (member, etcd) = (facts.subject_member(), facts.etcd_judgement()?);
    for voter in facts.voters()? {
        let state = facts.member_state(voter)?;
        let is_given_up = state.permanence.is_some() && facts.has_data(voter)?;
        let Some(why) = state.data_replaced_reason.as_ref() else { continue };
        if voter == member || !(etcd.has_quorum() || is_given_up) {
            return refuse(format!(
                "{voter} must not vote: {why}. If someone is restoring the cluster, let them start it. Otherwise stop \
                 {voter}, move its data aside, and run `quorate run etcd-start-members --cluster {} --reason '…'`",
                facts.cluster.name
            ));
        }
    }
    let Some(ids_in_data) = facts.service(member)?.0["lists"].as_array() else { return Ok(()) };
    let others = etcd.members.iter().filter(|(name, state)| state.voter && name.as_str() != member);
    let other_voter_ids: Vec<_> =
        others.filter_map(|(_, state)| Some(state.id?.to_string())).collect();
    if other_voter_ids.is_empty()
        || !facts.member_state(member)?.voter
        || ids_in_data.iter().any(|id| other_voter_ids.iter().any(|voter_id| id == voter_id))
    {
        return Ok(());
    }
    let cluster = &facts.cluster.name;
    refuse(format!(
        "The data of {member} lists none of the other voters, as after a --force-new-cluster, so each side may have \
         writes that the other lacks. To keep its data, start it by hand. Otherwise keep it from starting, run \
         `quorate attest {cluster} {member} --gone --despite-data --reason '…'`, then \
         `quorate run etcd-start-members --cluster {cluster} --override backoff --reason '…'`"
    ))
}

pub(super) fn check_members_agree(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let since_last_change = facts.history.all().rev().take_while(|attempt| {
        let traits = &attempt.call.traits;
        !traits.returns_member_to_service && traits.changes != ChangeScope::Membership
    });
    let mut comparisons = since_last_change.filter(|attempt| attempt.role == Some(Role::Compare));
    let comparison = match (
        comparisons.find_map(|attempt| attempt.step_run.output()),
        facts.run.built_cluster_id,
    ) {
        (Some(output), _) => output,
        (None, Some(cluster_id)) => {
            facts.try_read(SafetyRead::Comparison(cluster_id))?.as_ref().map_err(|failure| {
                facts.inconclusive(&format!(
                    "The members could not be compared: {}",
                    failure.message
                ))
            })?
        }
        (None, None) => {
            return Err(UnmetCheck::Violated(
                "The members were not compared. Add an `etcd.compare` step".into(),
            ));
        }
    };
    if comparison["equal"] == true
        && (comparison["sentinel_read"] == true || facts.run.built_cluster_id.is_none())
    {
        return Ok(());
    }
    refuse(
        "The members differ, or the voters are not the ones that this run added. Stop the clients, and compare the \
         members with `etcdctl endpoint hashkv`",
    )
}
