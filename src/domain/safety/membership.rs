//! Checks around changes to a cluster that has a quorum.

use super::{SafetyCheckInput, SafetyCheckResult, refuse};
use crate::rules::action::ChangeScope;

pub(super) fn check_quorum_preserved(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let (member, etcd) = (facts.subject_member(), facts.etcd_judgement()?);
    let state = facts.member_state(member)?;
    let voters = etcd.voters.len();
    if !state.voter || state.alive == Some(false) || etcd.lacks_quorum() {
        return Ok(());
    }
    if !etcd.has_quorum() {
        let cause = format!("The quorum may depend on {member}: {}", etcd.reason);
        let hung = facts.observation()?.hung_voters();
        let is_in_hung_majority =
            hung.len() >= voters.div_ceil(2) && hung.iter().any(|name| name.as_str() == member);
        return if state.follows == Some(false) || is_in_hung_majority {
            Ok(())
        } else {
            Err(facts.inconclusive(&cause))
        };
    }
    let mut following = 0;
    for voter in facts.voters()?.filter(|voter| *voter != member) {
        let other = facts.member_state(voter)?;
        following += usize::from(
            other.follows == Some(true)
                && (!other.quiesced || facts.client_port_responds(voter)?),
        );
    }
    let is_healthy = state.follows == Some(true) && following + 1 == voters;
    if following > voters / 2 || (voters <= 2 && is_healthy) {
        return Ok(());
    }
    refuse(format!(
        "Stopping {member} would lose the quorum: only {following} of the {voters} voters would be left. Bring another \
         member back first"
    ))
}

pub(super) fn check_not_a_voter(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let (member, etcd, run) = (facts.subject_member(), facts.etcd_judgement()?, facts.run);
    let state = facts.member_state(member)?;
    // Once this run has created a new cluster, the member's probed state still describes the old one. It then cannot
    // show that the member's data is safe to move aside.
    let is_state_current = facts.has_host_access() && run.built_cluster_id.is_none();
    if etcd.voters.is_empty() {
        let problem = if etcd.lacks_quorum() {
            "the cluster has no quorum"
        } else {
            "no member lists the voters"
        };
        let cause = format!("{member} may be a voter, and {problem}: {}", etcd.reason);
        return if is_state_current && state.follows == Some(false) {
            Ok(())
        } else {
            Err(facts.inconclusive(&cause))
        };
    }
    let is_yet_to_be_removed = is_state_current
        && state.permanence.is_some()
        && !run.has_changed(|changes| changes == ChangeScope::Membership);
    if is_yet_to_be_removed || !facts.voters()?.any(|voter| voter == member) {
        return Ok(());
    }
    refuse(format!(
        "{member} is a voter, so its data is left alone. If someone has added it back, run `quorate abandon {} \
         --reason '…'`. Otherwise the playbook must remove the member first",
        run.id.short()
    ))
}

pub(super) fn check_single_cluster(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let etcd = facts.etcd_judgement()?;
    if etcd.is_unknown() {
        return Err(
            facts.inconclusive(&format!("There may be more than one cluster: {}", etcd.reason))
        );
    }
    Ok(())
}

pub(super) fn check_no_force_flag(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let etcd = facts.etcd_judgement()?;
    for (name, state) in &etcd.members {
        let is_sole_voter = etcd.voters == [name.clone()];
        let is_subject = state.id.is_some() && state.id == facts.subject.id;
        if let Some(flag_source) = state.forces.as_ref().filter(|_| is_sole_voter || is_subject) {
            return refuse(format!(
                "{name} has --force-new-cluster ({flag_source}), so its next start would remove every other member. \
                 Remove the flag and restart it"
            ));
        }
    }
    Ok(())
}

pub(super) fn check_joiner_empty(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let member = facts.subject_member();
    if facts.service(member)?.is_known_without_data() {
        return Ok(());
    }
    refuse(format!(
        "{member} has data, so it would start as a separate cluster instead of joining. Find out whether that data has \
         writes you need. Then stop {member} and move the data aside, or run etcd-rejoin-member"
    ))
}
