//! Checks of disk space and quotas.

use super::{Facts, Outcome, Read, refuse};
use crate::base::text;

pub(super) fn enough_space(facts: &Facts<'_>) -> Outcome {
    let member = facts.member();
    if let Some(bytes) = facts.subject.database {
        return holds_database(facts, bytes);
    }
    // A rebuild also needs space beside the data, for the restored directory.
    let field = if facts.run.plan.is_rebuild() { "enough" } else { "backups_enough" };
    if facts.read(Read::Space(member.to_owned(), None))?[field] == true {
        return Ok(());
    }
    refuse(format!(
        "{member} lacks the disk space that `etcd.backups.min_free` requires, or its backup disk is read-only. Free some \
         space, or point `etcd.backups.dir` at another disk"
    ))
}

pub(super) fn joiner_fits(facts: &Facts<'_>) -> Outcome {
    let member = facts.member();
    let bytes = match facts.subject.database {
        Some(bytes) => Some(bytes),
        // Whatever prevents this reading also fails the membership change, which has its own retries.
        None => {
            facts.try_read(Read::Database)?.as_ref().ok().and_then(|space| space["bytes"].as_i64())
        }
    };
    let Some(bytes) = bytes.filter(|bytes| *bytes > 0) else { return Ok(()) };
    holds_database(facts, bytes)?;
    let Some(quota) = facts.service(member)?.0["quota"].as_i64().filter(|quota| bytes > *quota)
    else {
        return Ok(());
    };
    // One member over its quota makes the whole cluster refuse writes, unless it already does.
    if facts.etcd()?.alarms.as_ref().is_some_and(|alarms| alarms.contains("NOSPACE")) {
        return Ok(());
    }
    refuse(format!(
        "{member} has a quota of {} but the database is {}, so the cluster would refuse writes. Give {member} the \
         same --quota-backend-bytes as the other members",
        text::bytes(quota.unsigned_abs()),
        text::bytes(bytes.unsigned_abs())
    ))
}

fn holds_database(facts: &Facts<'_>, bytes: i64) -> Outcome {
    let member = facts.member();
    let space = facts.read(Read::Space(member.to_owned(), Some(bytes)))?;
    space["lacks"].as_str().map_or(Ok(()), |lacks| {
        refuse(format!("{member} cannot hold the database: {lacks}. Free some space on that disk"))
    })
}
