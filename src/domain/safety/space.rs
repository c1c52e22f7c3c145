//! Checks of disk space and quotas.

use super::{SafetyCheckInput, SafetyCheckResult, SafetyRead, refuse};
use crate::base::text;

pub(super) fn check_enough_disk_space(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let member = facts.subject_member();
    if let Some(bytes) = facts.subject.database {
        return check_database_fits(facts, bytes);
    }
    // A rebuild also needs space beside the data, for the restored directory.
    let field = if facts.run.plan.is_rebuild() { "enough" } else { "backups_enough" };
    if facts.read(SafetyRead::Space(member.to_owned(), None))?[field] == true {
        return Ok(());
    }
    refuse(format!(
        "{member} lacks the disk space that `etcd.backups.min_free` requires, or its backup disk is read-only. Free some \
         space, or point `etcd.backups.dir` at another disk"
    ))
}

pub(super) fn check_joiner_disk_space(facts: &SafetyCheckInput<'_>) -> SafetyCheckResult {
    let member = facts.subject_member();
    let bytes = match facts.subject.database {
        Some(bytes) => Some(bytes),
        // Let the check pass if the database size cannot be read from etcd. The same fault also fails the membership
        // change, which has its own retries.
        None => facts
            .try_read(SafetyRead::Database)?
            .as_ref()
            .ok()
            .and_then(|space| space["bytes"].as_i64()),
    };
    let Some(bytes) = bytes.filter(|bytes| *bytes > 0) else { return Ok(()) };
    check_database_fits(facts, bytes)?;
    let Some(quota) = facts.service(member)?.0["quota"].as_i64().filter(|quota| bytes > *quota)
    else {
        return Ok(());
    };
    // One member over its quota makes the whole cluster refuse writes. If a NOSPACE alarm is already active, adding the
    // member makes nothing worse.
    if facts.etcd_judgement()?.alarms.as_ref().is_some_and(|alarms| alarms.contains("NOSPACE")) {
        return Ok(());
    }
    refuse(format!(
        "{member} has a quota of {} but the database is {}, so the cluster would refuse writes. Give {member} the \
         same --quota-backend-bytes as the other members",
        text::bytes(quota.unsigned_abs()),
        text::bytes(bytes.unsigned_abs())
    ))
}

fn check_database_fits(facts: &SafetyCheckInput<'_>, bytes: i64) -> SafetyCheckResult {
    let member = facts.subject_member();
    let space = facts.read(SafetyRead::Space(member.to_owned(), Some(bytes)))?;
    space["lacks"].as_str().map_or(Ok(()), |shortage| {
        refuse(format!(
            "{member} cannot hold the database: {shortage}. Free some space on that disk"
        ))
    })
}
