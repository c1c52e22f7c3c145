//! Decides which snapshots stay on a member's host.
//!
//! Each repair attempt takes new snapshots, which would eventually fill the disk. Beyond the newest few, a snapshot is
//! removed if a newer one of the same cluster has at least its revision. A snapshot stays if its run also made a backup
//! copy of the member's data, because that run began to make changes.

use std::{fs, path::Path};

use crate::host::storage::{
    database::snapshot_revision,
    files::{exists, remove_created_path, sorted_dir_entries, write_atomic},
    paths::MemberRunPaths,
};
use quorate_domain::{base::id::EtcdId, rules::action::Failure};

/// The number of snapshots kept per member.
const SNAPSHOTS_PER_MEMBER: usize = 3;
/// The file beside a snapshot that records its cluster ID and revision.
const METADATA_FILE: &str = "snapshot.holds";

/// Records the cluster ID and revision of this run's verified snapshot, and removes those that it supersedes.
pub(in crate::etcd) fn record_and_prune(
    places: &MemberRunPaths,
    cluster: EtcdId,
    revision: i64,
) -> Result<(), Failure> {
    let own = places.backup_dir();
    write_atomic(&own.join(METADATA_FILE), &format!("{cluster} {revision}\n"))?;
    let (Some(all), Some(member)) = (own.parent().and_then(Path::parent), own.file_name()) else {
        return Ok(());
    };
    let mut older = Vec::new();
    for run in sorted_dir_entries(all)? {
        let dir = run.join(member);
        if dir != own && is_superseded(&dir, cluster, revision) && !exists(&dir.join("backup"))? {
            older.push(dir);
        }
    }
    // Run IDs sort by time.
    for dir in older.iter().rev().skip(SNAPSHOTS_PER_MEMBER - 1) {
        remove_created_path(&dir.join("snapshot.db"))?;
        remove_created_path(&dir.join(METADATA_FILE))?;
    }
    Ok(())
}

/// Whether the snapshot in `dir` is known to be of this cluster and at or below this revision.
fn is_superseded(dir: &Path, cluster: EtcdId, revision: i64) -> bool {
    read_metadata(dir).is_some_and(|(of, at)| of == cluster && at <= revision)
}

/// The revision that was recorded when this run's snapshot was verified. `None` if there is no record, as for a backup,
/// or if the file now has another revision.
pub(in crate::etcd) fn verified_revision(places: &MemberRunPaths) -> Option<i64> {
    let (_, recorded) = read_metadata(places.backup_dir())?;
    snapshot_revision(&places.snapshot()).filter(|found| *found == recorded)
}

/// The recorded cluster ID and revision of the snapshot in `dir`.
fn read_metadata(dir: &Path) -> Option<(EtcdId, i64)> {
    let text = fs::read_to_string(dir.join(METADATA_FILE)).ok()?;
    let (cluster, revision) = text.trim().split_once(' ')?;
    Some((EtcdId::parse(cluster)?, revision.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{missing_tools, mk_cluster};
    use quorate_domain::base::id::RunId;

    #[test]
    fn verified_revision_needs_matching_record() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = mk_cluster(dir.path(), &[1, 2, 3], missing_tools());
        let places =
            MemberRunPaths::new(&cluster, &cluster.etcd.members[0], RunId(uuid::Uuid::nil()));
        fs::create_dir_all(places.backup_dir()).unwrap();
        let at_revision_9 = include_bytes!("../../../../tests/fixtures/etcd-snapshot.db");
        fs::write(places.snapshot(), at_revision_9).unwrap();
        assert_eq!(verified_revision(&places), None, "no record");
        record_and_prune(&places, EtcdId(7), 8).unwrap();
        assert_eq!(verified_revision(&places), None, "the record of another snapshot");
        record_and_prune(&places, EtcdId(7), 9).unwrap();
        assert_eq!(verified_revision(&places), Some(9));
        fs::write(places.snapshot(), "damaged").unwrap();
        assert_eq!(verified_revision(&places), None, "an unreadable snapshot");
    }

    /// Covers requirement E15 (tests/README.md).
    #[test]
    fn superseded_snapshots_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = mk_cluster(dir.path(), &[1, 2, 3], missing_tools());
        let run = |number: u128| {
            let run = RunId(uuid::Uuid::from_u128(number));
            MemberRunPaths::new(&cluster, &cluster.etcd.members[0], run)
        };
        let take = |number: u128, of: u64, revision: i64| {
            let places = run(number);
            fs::create_dir_all(places.backup_dir()).unwrap();
            fs::write(places.snapshot(), "x").unwrap();
            record_and_prune(&places, EtcdId(of), revision).unwrap();
        };
        take(1, 7, 100);
        fs::create_dir(run(1).backup_dir().join("backup")).unwrap();
        take(2, 7, 900);
        take(3, 8, 100);
        for number in 4..10 {
            take(number, 7, 100);
        }
        let left = (1..10).filter(|number| run(*number).snapshot().exists());
        // The snapshots that remain: run 1 also backed up the data directory, run 2 has a higher revision, run 3 is of
        // another cluster, and runs 7 to 9 are the newest.
        assert_eq!(left.collect::<Vec<_>>(), [1, 2, 3, 7, 8, 9]);
    }
}
