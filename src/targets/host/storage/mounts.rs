//! Checks that a member's data can be renamed, before a run changes anything.
//!
//! A repair moves data only by renaming it, which fails for a mount point or across devices. The repair is refused only
//! if a rename is certain to fail. A missing or unreadable directory is ignored here, because the probe of the data
//! directory reports it.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use futures::future::join_all;
use rustix::fs::{AtFlags, CWD, StatVfsMountFlags, StatxFlags, statvfs, statx};

use super::{
    files::{blocking_read_with_timeout, sorted_dir_entries},
    paths::MemberRunPaths,
};
use quorate_domain::{
    base::{
        id::{MemberName, RunId},
        text,
    },
    inventory::{Cluster, Member},
};

/// The mount and device that hold a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MountLocation {
    /// The mount ID; `None` before Linux 5.8.
    mount: Option<u64>,
    device: (u32, u32),
}

/// A function that finds the mount and device that hold a path. Its `bool` says whether to follow a final symlink.
type MountLocator<'l> = &'l dyn Fn(&Path, bool) -> Option<MountLocation>;

/// A message with the cause and the remedy for each of these members whose data cannot be renamed.
pub(crate) async fn rename_obstacles(
    cluster: &Cluster,
    members: &[&Member],
    limit: Duration,
) -> Vec<String> {
    let found = members.iter().map(|one| {
        // Use a nil run ID, because only the member's own paths are needed.
        let places = MemberRunPaths::new(cluster, one, RunId(uuid::Uuid::nil()));
        let name = one.name.clone();
        blocking_read_with_timeout(&one.data_dir, limit, move |_| {
            Ok(member_rename_obstacles(&name, &places, &locate_mount))
        })
    });
    join_all(found).await.into_iter().flat_map(Result::unwrap_or_default).collect()
}

/// The disk space in MB that a new member needs, because it creates two WAL files at once.
pub(in crate::host) const NEW_WAL_MB: u64 = 128;

/// Why etcd could not create new data in a member's directories: their file system is read-only or too full.
pub(crate) fn unwritable_reason(places: &MemberRunPaths) -> Option<String> {
    [&places.data_dir].into_iter().chain(&places.wal_dir).find_map(|dir| {
        let found = dir.ancestors().find_map(|dir| statvfs(dir).ok())?;
        let (dir, free) = (dir.display(), found.f_bavail.saturating_mul(found.f_frsize));
        if found.f_flag.contains(StatVfsMountFlags::RDONLY) {
            return Some(format!("{dir} is on a read-only file system"));
        }
        let needed = NEW_WAL_MB * 1_000_000;
        (free < needed).then(|| {
            let (free, needed) = (text::bytes(free), text::bytes(needed));
            format!("{dir} has {free} free, but a new WAL alone needs {needed}")
        })
    })
}

/// Whether the file system that holds, or would hold, this directory is read-only.
pub(crate) fn is_read_only(dir: &Path) -> bool {
    let found = dir.ancestors().find_map(|dir| statvfs(dir).ok());
    found.is_some_and(|found| found.f_flag.contains(StatVfsMountFlags::RDONLY))
}

/// Whether a directory holds no data, but may have an owner that keeps etcd from writing to it. That is the case for a
/// mount point, and for a root-owned directory that only this member uses (`is_own`), unless its volume is unmounted.
pub(in crate::host) fn is_empty_mount_or_root_dir(dir: &Path, is_own: bool) -> bool {
    let both =
        locate_mount(dir, false).zip(dir.parent().and_then(|parent| locate_mount(parent, true)));
    let is_no_data = |entry: &PathBuf| entry.ends_with("lost+found") || entry.ends_with(".quorate");
    ((is_own && is_owned_by_root(dir) && !is_on_unmounted_volume(dir))
        || both.is_some_and(|(here, around)| here != around))
        && sorted_dir_entries(dir).is_ok_and(|all| all.iter().all(is_no_data))
}

fn is_owned_by_root(dir: &Path) -> bool {
    dir.metadata().is_ok_and(|found| found.uid() == 0 && found.gid() == 0)
}

/// Whether a directory is owned by root and lies on an unmounted fstab volume. Root's ownership keeps a non-root etcd
/// from creating empty data there before the volume is mounted.
pub(in crate::host) fn is_on_unmounted_volume(dir: &Path) -> bool {
    fs::read_to_string("/etc/fstab").is_ok_and(|table| has_unmounted_fstab_entry(&table, dir))
        && is_owned_by_root(dir)
}

/// Whether this fstab(5) has a volume for the directory that is not mounted.
fn has_unmounted_fstab_entry(table: &str, dir: &Path) -> bool {
    let entries = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    let mut points = entries.filter_map(|line| line.split_whitespace().nth(1));
    points.any(|point| dir.starts_with(point) && !may_be_mount_point(Path::new(point)))
}

/// Whether the path is a mount point. True if that cannot be determined.
pub(super) fn may_be_mount_point(path: &Path) -> bool {
    let both =
        locate_mount(path, false).zip(path.parent().and_then(|parent| locate_mount(parent, true)));
    // Compare devices only for directories, because a file on an overlay has the device of its layer.
    both.is_none_or(|(here, around)| {
        are_known_and_different(here.mount, around.mount)
            || (path.is_dir() && here.device != around.device)
    })
}

fn locate_mount(path: &Path, follow: bool) -> Option<MountLocation> {
    let flags = if follow { AtFlags::empty() } else { AtFlags::SYMLINK_NOFOLLOW };
    let wanted = StatxFlags::BASIC_STATS | StatxFlags::MNT_ID;
    let stat = statx(CWD, path, flags, wanted).ok()?;
    let told = stat.stx_mask & StatxFlags::MNT_ID.bits() != 0;
    Some(MountLocation {
        mount: told.then_some(stat.stx_mnt_id),
        device: (stat.stx_dev_major, stat.stx_dev_minor),
    })
}

fn member_rename_obstacles(
    name: &MemberName,
    places: &MemberRunPaths,
    look: MountLocator<'_>,
) -> Vec<String> {
    let homes = places.data_parts("old").into_iter().map(|part| part.home);
    homes.filter_map(|home| rename_obstacle(name, places, &home, look)).collect()
}

/// Why renaming `home` into the `.quorate` directory beside it would fail.
fn rename_obstacle(
    name: &MemberName,
    places: &MemberRunPaths,
    home: &Path,
    look: MountLocator<'_>,
) -> Option<String> {
    let (here, parent) = (look(home, false)?, home.parent()?);
    let around = look(parent, true)?;
    let beside = parent.join(".quorate");
    let path = home.display();
    let is_wal = places.wal_dir.as_deref() == Some(home);
    let why = if are_known_and_different(here.mount, around.mount) {
        "is a mount point".to_owned()
    } else if here.device != around.device {
        format!("is on a different device from {}", parent.display())
    } else if look(&beside, true).is_some_and(|there| there != here) {
        return Some(format!(
            "{name}: {} is on a different file system from {path}, so a repair cannot rename {path} into it. Remove \
             that mount or link",
            beside.display()
        ));
    } else {
        return None;
    };
    let instead = if is_wal {
        let inner: PathBuf = home.join("wal");
        format!(
            "Stop {name}, move its WAL into a subdirectory such as {}, and set both --wal-dir and `wal_dir` in the \
             inventory to that path",
            inner.display()
        )
    } else {
        format!("Stop {name} and mount that file system at {} instead", parent.display())
    };
    Some(format!(
        "{name}: {path} {why}, so a repair cannot rename it into {}. {instead}",
        beside.display()
    ))
}

fn are_known_and_different(a: Option<u64>, b: Option<u64>) -> bool {
    a.zip(b).is_some_and(|(a, b)| a != b)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{missing_tools, mk_cluster};

    fn mount_location(mount: u64, device: u32) -> MountLocation {
        MountLocation { mount: Some(mount), device: (8, device) }
    }

    /// The rename obstacles reported for a sample cluster in which the paths in `elsewhere` have the given locations,
    /// and all other paths share one mount. m2 has a separate WAL directory, `/log/m2`.
    fn reported_obstacles(elsewhere: &[(&str, MountLocation)]) -> Vec<String> {
        let mut cluster = mk_cluster(Path::new("/x"), &[1, 2, 3, 4, 5, 6], missing_tools());
        cluster.etcd.members[1].wal_dir = Some("/log/m2".into());
        let look = |path: &Path, _: bool| {
            let found = elsewhere.iter().find(|(one, _)| path == Path::new(one));
            let plain = (!path.ends_with(".quorate")).then_some(mount_location(1, 1));
            found.map(|(_, lies)| *lies).or(plain)
        };
        let all = cluster.etcd.members.iter().flat_map(|one| {
            let places = MemberRunPaths::new(&cluster, one, RunId(uuid::Uuid::nil()));
            member_rename_obstacles(&one.name, &places, &look)
        });
        all.collect()
    }

    /// Covers requirement E15 (tests/README.md).
    #[test]
    fn rename_obstacle_reports_cause_and_remedy() {
        assert_eq!(reported_obstacles(&[]), [] as [String; 0]);
        let cases = [
            ("/log/m2", mount_location(2, 1), "/log/m2 is a mount point, so"),
            (
                "/log/m2",
                MountLocation { mount: None, ..mount_location(0, 2) },
                "is on a different device from /log",
            ),
            ("/log/.quorate", mount_location(3, 1), "/log/.quorate is on a different file system"),
            ("/x/m2/data/member", mount_location(2, 2), "/x/m2/data/member is a mount point, so"),
        ];
        for (path, lies, told) in cases {
            let said = reported_obstacles(&[(path, lies)]);
            assert_eq!(said.len(), 1, "{said:?}");
            assert!(said[0].starts_with("m2: ") && said[0].contains(told), "{said:?}");
        }
        let wal = &reported_obstacles(&[("/log/m2", mount_location(2, 2))])[0];
        assert!(wal.contains("/log/m2/wal") && wal.contains("`wal_dir`"), "{wal}");
        let member = &reported_obstacles(&[("/x/m2/data/member", mount_location(2, 2))])[0];
        assert!(member.contains("mount that file system at /x/m2/data instead"), "{member}");
    }

    /// Covers requirement E7 (tests/README.md).
    #[test]
    fn fstab_reveals_unmounted_volume() {
        let dir = tempfile::tempdir().unwrap();
        let entry = format!("/dev/sdb {} ext4", dir.path().display());
        assert!(has_unmounted_fstab_entry(&entry, &dir.path().join("data")));
        assert!(!has_unmounted_fstab_entry(&format!("/dev/sda / ext4\n#{entry}"), dir.path()));
        assert!(!has_unmounted_fstab_entry("proc /proc proc", Path::new("/proc")));
    }

    #[tokio::test]
    async fn ordinary_paths_can_be_renamed() {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = mk_cluster(dir.path(), &[1, 2, 3, 4, 5, 6], missing_tools());
        fs::create_dir_all(dir.path().join("m1/data/member")).unwrap();
        fs::create_dir_all(dir.path().join("m1/data/.quorate/run_x/old")).unwrap();
        // A link to another file system is itself renamed.
        std::os::unix::fs::symlink("/proc", dir.path().join("log")).unwrap();
        cluster.etcd.members[0].wal_dir = Some(dir.path().join("log"));
        let asked = async |cluster: &Cluster| {
            let all: Vec<&Member> = cluster.etcd.members.iter().collect();
            rename_obstacles(cluster, &all, Duration::from_secs(9)).await
        };
        assert_eq!(asked(&cluster).await, [] as [String; 0]);
        // `/proc` is a different file system from the root.
        cluster.etcd.members[0].wal_dir = Some("/proc".into());
        let refused = asked(&cluster).await;
        assert!(refused[0].contains("m1: /proc is a mount point, so"), "{refused:?}");
    }
}
