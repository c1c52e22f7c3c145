//! What keeps a member from joining, whoever manages it.

use std::time::Duration;

use crate::host::storage::{files, mounts};
use quorate_domain::inventory::Member;

/// How long a disk is waited for, which may hang.
const DISK: Duration = Duration::from_secs(3);

/// What speaks against one that has this `--name`, and `--force-new-cluster` at this place.
pub(in crate::host) fn objection(
    member: &Member,
    name: Option<String>,
    forces: Option<String>,
) -> Option<String> {
    if let Some(place) = forces {
        // without data etcd passes over the flag
        return Some(format!(
            "it has --force-new-cluster ({place}), so a restart would remove every other member. Remove the flag"
        ));
    }
    // a join names it as the inventory does, and an etcd ends that does not find itself named
    let name = name.filter(|name| name != member.name.as_str())?;
    Some(format!(
        "it is started with --name={name}, which differs from the inventory. Set `name: {name}` in \
        `etcd.members`"
    ))
}

/// Why one that does not run as root could not make its data.
pub(super) async fn shut_out(member: &Member) -> Option<String> {
    let dir = member.data_dir.clone();
    let is_bare = files::looked(&member.data_dir, DISK, move |_| Ok(mounts::awaits_volume(&dir)));
    is_bare.await.ok()?.then(|| {
        let dir = member.data_dir.display();
        format!("{dir} is owned by root, and its volume in /etc/fstab is not mounted. Mount the volume, or remove it \
            from /etc/fstab")
    })
}
