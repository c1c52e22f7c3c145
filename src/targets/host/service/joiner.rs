//! Settings of its own with which a member must not join, whoever manages it.

use crate::domain::inventory::Member;

/// What speaks against one that has this `--name`, and `--force-new-cluster` at this place.
pub(in crate::targets::host) fn objection(
    member: &Member,
    name: Option<String>,
    forces: Option<String>,
) -> Option<String> {
    if let Some(place) = forces {
        // without data etcd passes over the flag
        return Some(format!(
            "it has --force-new-cluster ({place}), and once restarted would throw all others out: take that out"
        ));
    }
    // a join names it as the inventory does, and an etcd ends that does not find itself named
    let name = name.filter(|name| name != member.name.as_str())?;
    Some(format!("it is started with --name={name}: write `name: {name}` in `etcd.members`"))
}
