//! Checks that a member which loses its data would not start a new, empty cluster.

use std::time::Duration;

use super::platform_of;
use crate::host::{process::member_flags, storage::files};
use quorate_domain::{inventory::Member, rules::action::Failure};

/// The problem and its remedy, if the member starts with `initial-cluster-state=new`, which is etcd's default.
///
/// The service's settings decide if they can be read. Otherwise the running process shows how it is started.
pub(crate) async fn bootstrap_problem(
    member: &Member,
    limit: Duration,
) -> Result<Option<String>, Failure> {
    let platform = platform_of(&member.service);
    let (joins, remedy) = if let Some(joins) = platform.joins_at_next_start(limit).await? {
        (Some(joins), "")
    } else {
        let Some(process) = super::running_process(member, limit).await? else { return Ok(None) };
        let read = move |_: &_| Ok(member_flags::joins_existing_cluster(&process));
        let at = member.data_dir.join("member");
        let joins = files::blocking_read_with_timeout(&at, limit, read).await?;
        (joins, ", then restart the members one at a time")
    };
    Ok((joins == Some(false)).then(|| {
        format!(
            "{} starts with initial-cluster-state=new, so members that lose their data can form an empty cluster that \
             accepts writes. Set initial-cluster-state=existing {}{remedy}. A member that has its data ignores the setting.",
            member.name,
            platform.settings_location()
        )
    }))
}
