//! Checks that keep a repair from discarding good data, or spreading bad data, after a `CORRUPT` alarm.

use super::{SafetyCheckInput, SafetyCheckResult, SafetyRead, UnmetCheck, refuse};
use crate::{
    etcd::health::alarm::CORRUPT,
    rules::action::{Call, Catalogue, ErrorKind, Role},
};

/// Requires a voter that is removed for corruption to be the only one that differs from a majority.
///
/// A voter that is permanently lost or never started has no data to compare, and may be removed. `no-corrupt-voter`
/// then keeps its replacement from copying corrupt data.
pub(super) fn check_hash_majority(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let has_compared = facts.history.all().any(|attempt| attempt.role == Some(Role::FindCorrupt));
    if !has_compared && !is_alarm_raised(facts)? {
        return Ok(());
    }
    let subject = facts.subject;
    let found = facts.etcd_judgement()?.members.iter().find(|(name, state)| match subject.id {
        Some(id) => state.id == Some(id),
        None => name.as_str() == facts.subject_member(),
    });
    let Some((name, state)) = found else {
        return Err(facts.inconclusive("The member to remove is not a known member"));
    };
    if !state.voter || state.permanence.is_some() || state.started == Some(false) {
        return Ok(());
    }
    match corrupt_member(facts)? {
        Some(corrupt) if corrupt == name.as_str() => Ok(()),
        Some(corrupt) => refuse(format!(
            "{name} has the same data as the majority, so it is not removed. The corrupt member is {corrupt}"
        )),
        None => refuse(format!("All voters have the same data, so {name} is not removed")),
    }
}

/// Requires all voters to agree while the alarm is raised. Without the alarm, clients would write on top of corrupt
/// data. A new member copies the leader, which could give corrupt data a majority.
pub(super) fn check_no_corrupt_voter(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    // A rebuilt cluster has only its survivor's data. Its alarm came with the snapshot.
    if facts.run.built_cluster_id.is_some() || !is_alarm_raised(facts)? {
        return Ok(());
    }
    let Some(corrupt) = corrupt_member(facts)? else { return Ok(()) };
    refuse(format!(
        "{corrupt} has different data from the other voters. Replace it first, with \
         `quorate run etcd-replace-corrupt-member --cluster {} --reason '…'`",
        facts.cluster.name
    ))
}

/// Why a call cannot be made from `undo` or `finally`, where no check applies. `None` if it can.
pub(crate) fn cleanup_refusal(call: &Call, catalogue: &Catalogue) -> Option<&'static str> {
    let role = catalogue.get(call.action.as_str()).and_then(|spec| spec.role);
    (role == Some(Role::DisarmAlarm) && call.text("alarm") == Some(CORRUPT)).then_some(
        "CORRUPT is not disarmed in `undo` or `finally`. Make it a step, so that the voters are compared first",
    )
}

fn is_alarm_raised(facts: &SafetyCheckInput<'_>) -> Result<bool, UnmetCheck> {
    let alarms = facts.etcd_judgement()?.alarms.as_ref();
    let alarms = alarms.ok_or_else(|| facts.inconclusive("No member reports etcd's alarms"))?;
    Ok(alarms.contains(CORRUPT))
}

/// The corrupt voter according to fresh hashes. `None` if all voters agree.
fn corrupt_member<'a>(facts: &SafetyCheckInput<'a>) -> Result<Option<&'a str>, UnmetCheck> {
    let output = facts.try_read(SafetyRead::Hashes)?.as_ref().map_err(|failure| {
        if failure.may_be_transient() || failure.kind == ErrorKind::Moved {
            facts.inconclusive(&format!("The voters could not be compared: {}", failure.message))
        } else {
            UnmetCheck::Unreadable(failure.clone())
        }
    })?;
    let member = output["member"].as_str();
    let member = member.ok_or_else(|| facts.inconclusive("The comparison gave no result"))?;
    Ok((!member.is_empty()).then_some(member))
}
